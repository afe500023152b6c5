//! Parses a line of the shell. Its commands are those of `pinion txn` and `pinion raw`.

use crate::cli::lease::LeaseCommand;
use crate::cli::raw::RawCommand;
use crate::cli::shell::{BeginArguments, Line, ShellCommand};
use crate::cli::spelling::lenient;
use crate::cli::txn::TxnCommand;
use crate::commands::txn::Step;
use crate::commands::{raw, txn};
use anyhow::{anyhow, bail, ensure};
use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, Command, CommandFactory as _, FromArgMatches as _};
use pinion_client::TxnRange;
use pinion_console::text::words;
use pinion_console::text::{Notation, excerpt};
use pinion_types::ColumnFamily;

/// What a line asks for, with its keys and values as bytes.
pub(super) enum Statement {
    Begin(BeginArguments),
    Lock(Vec<u8>),
    LockFree(TxnRange),
    Lease(LeaseCommand),
    Commit,
    Rollback,
    /// A step that means something only in a transaction.
    Within(Step),
    Txn(txn::TxnRequest),
    Raw(ColumnFamily, raw::RawRequest),
    Help(String),
    Exit,
}

impl Statement {
    /// Whether it commits a change, if no transaction is open afterwards.
    pub(super) fn may_write(&self) -> bool {
        match self {
            Self::Commit
            | Self::Txn(txn::TxnRequest::Run(_) | txn::TxnRequest::DeleteRange(..)) => true,
            Self::Lease(command) => {
                matches!(command, LeaseCommand::Revoke { .. } | LeaseCommand::Proclaim { .. })
            }
            Self::Raw(_, request) => request.is_write(),
            _ => false,
        }
    }

    /// Whether it reads or writes through the open transaction.
    pub(super) fn uses_transaction(&self) -> bool {
        match self {
            Self::Lock(_)
            | Self::LockFree(_)
            | Self::Within(_)
            | Self::Txn(txn::TxnRequest::Run(_)) => true,
            Self::Txn(txn::TxnRequest::Get { at, .. } | txn::TxnRequest::Scan { at, .. }) => {
                at.is_default()
            }
            _ => false,
        }
    }

    /// Refuses a statement that makes no sense in a transaction, or outside of one.
    pub(super) fn check_context(&self, is_in_transaction: bool) -> anyhow::Result<()> {
        match (self, is_in_transaction) {
            (Self::Begin(_), true) => {
                bail!("a transaction is open already; commit or rollback first")
            }
            (
                Self::Commit | Self::Rollback | Self::Within(_) | Self::Lock(_) | Self::LockFree(_),
                false,
            ) => {
                bail!("no transaction is open; `begin` opens one")
            }
            (Self::Raw(_, request), true) if request.is_write() => {
                bail!("a raw write cannot be part of a transaction; commit or rollback first")
            }
            (Self::Txn(txn::TxnRequest::DeleteRange(..)), true) => {
                bail!("delete-range cannot be part of a transaction; commit or rollback first")
            }
            (Self::Lease(LeaseCommand::Revoke { .. }), true) => {
                bail!("a revocation cannot be part of a transaction; commit or rollback first")
            }
            (Self::Lease(LeaseCommand::Proclaim { .. }), true) => {
                bail!("proclaim cannot be part of a transaction; commit or rollback first")
            }
            _ => Ok(()),
        }
    }
}

/// Parses lines.
pub(super) struct Parser {
    grammar: Command,
    pub(super) notation: Notation,
}

impl Parser {
    pub(super) fn new(notation: Notation) -> Self {
        Self { grammar: grammar(), notation }
    }

    /// `None` for a blank line or a comment.
    pub(super) fn parse(&mut self, line: &[u8]) -> anyhow::Result<Option<Statement>> {
        let mut words = words::split(line)?;
        let Some(first) = words.first() else { return Ok(None) };
        // Only the parser's own `help` takes further commands.
        let names = match first.to_ascii_lowercase().as_str() {
            "help" => words.len(),
            "raw" | "lease" => 2,
            _ => 1,
        };
        let is_name = |word: &&mut String| !word.starts_with('-');
        words.iter_mut().take(names).filter(is_name).for_each(|name| name.make_ascii_lowercase());
        // The parser would take `a/get` and `get.x` for paths of the program `get`.
        ensure!(words[0].bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'-'), {
            unknown(&words[0], None)
        });
        let matches = self.grammar.try_get_matches_from_mut(&words);
        match matches.and_then(|matches| Line::from_arg_matches(&matches)) {
            Ok(line) => self.statement(line.command).map(Some),
            Err(error) if is_help(&error) => Ok(Some(Statement::Help(error.to_string()))),
            Err(error) => Err(anyhow!(explain(&error, &words[0]))),
        }
    }

    fn statement(&self, command: ShellCommand) -> anyhow::Result<Statement> {
        let notation = self.notation;
        Ok(match command {
            ShellCommand::Begin(options) => Statement::Begin(options),
            ShellCommand::Lock { key } => Statement::Lock(notation.argument(&key)?),
            ShellCommand::LockFree { range, limit } => {
                let (start, end) = notation.range(&range)?;
                Statement::LockFree(TxnRange::new(&start, &end).limit(limit.into()))
            }
            ShellCommand::DemandLock { key, fence } => {
                Statement::Within(Step::DemandLock(notation.argument(&key)?, fence))
            }
            ShellCommand::DemandLease { id } => Statement::Within(Step::DemandLease(id)),
            ShellCommand::Lease { command: LeaseCommand::KeepAlive { ids, .. } } => {
                Statement::Lease(LeaseCommand::KeepAlive { ids, once: true })
            }
            ShellCommand::Lease { command } => {
                crate::commands::lease::check(&command, notation)?;
                Statement::Lease(command)
            }
            ShellCommand::Commit => Statement::Commit,
            ShellCommand::Rollback => Statement::Rollback,
            ShellCommand::Exit => Statement::Exit,
            ShellCommand::Check { key } => Statement::Within(Step::Check(notation.argument(&key)?)),
            ShellCommand::Txn(TxnCommand::Run(_))
            | ShellCommand::Raw { command: RawCommand::BatchPut(_), .. } => {
                bail!("the shell reads no files; use `pinion txn run` or `pinion raw batch-put`")
            }
            ShellCommand::Txn(TxnCommand::Get { exact: true, .. })
            | ShellCommand::Raw { command: RawCommand::Get { exact: true, .. }, .. } => {
                bail!("the shell prints only text; use --exact on the command line")
            }
            ShellCommand::Txn(command) => Statement::Txn(txn::TxnRequest::new(&command, notation)?),
            ShellCommand::Raw { family, command } => {
                Statement::Raw(family, raw::RawRequest::new(&command, family, notation)?)
            }
        })
    }
}

/// The commands of a line, without what only the command line offers.
pub(super) fn grammar() -> Command {
    fn adapt(command: Command) -> Command {
        let is_hidden = matches!(command.get_name(), "run" | "batch-put");
        let command = match command.get_name() {
            "keep-alive" => command.about("Prolongs leases once"),
            _ => command,
        };
        command.hide(is_hidden).mut_subcommands(adapt).mut_args(adapt_argument)
    }
    fn adapt_argument(argument: Arg) -> Arg {
        let takes_value = argument.get_action().takes_values();
        match argument.get_id().as_str() {
            "exact" | "once" => argument.hide(true),
            "value" => argument.help("The value"),
            _ => argument,
        }
        .allow_negative_numbers(takes_value)
    }
    adapt(lenient(Line::command()))
}

fn is_help(error: &clap::Error) -> bool {
    error.kind() == ErrorKind::DisplayHelp
}

/// The parser's message, without its advice for the command line.
fn explain(error: &clap::Error, command: &str) -> String {
    if let Some(name) = error.get(ContextKind::InvalidSubcommand) {
        let similar = error.get(ContextKind::SuggestedSubcommand).map(ToString::to_string);
        return unknown(&name.to_string(), similar.as_deref());
    }
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        return format!("`{command}` needs a command; `help {command}` lists them");
    }
    let text = error.to_string();
    let is_advice = |line: &str| line.starts_with("For more") || line.starts_with("tip: to pass");
    let is_kept = |line: &&str| !line.is_empty() && !is_advice(line);
    let lines: Vec<_> = text.lines().map(str::trim).filter(is_kept).collect();
    let mut message = lines.join("; ").replace(":; ", ": ").replace("; Usage:", "; usage:");
    let takes_words = error.get(ContextKind::Usage).is_some_and(|it| it.to_string().contains('<'));
    if error.kind() == ErrorKind::UnknownArgument && takes_words {
        message += "; a key or a value with spaces or a leading - needs quotes";
    }
    message.trim_start_matches("error: ").to_owned()
}

fn unknown(name: &str, similar: Option<&str>) -> String {
    let name = excerpt(name.as_bytes());
    match similar.and_then(|names| names.rsplit(", ").next()) {
        Some(similar) => format!("{name} is not a command; did you mean `{similar}`?"),
        None => format!("{name} is not a command; `help` lists them"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Bytes and words that mean something to the parser.
    const PIECES: [&[u8]; 26] = [
        b" ",
        b" ",
        b"\t",
        b"\"",
        b"'",
        b"\\",
        b"\\x",
        b"#",
        b";",
        b"-",
        b"--",
        b"=",
        b"5",
        b"a",
        b"\x1b",
        b"\0",
        b"\xff",
        b"\xc2\x9b",
        b"\xe2\x80\x9c",
        b"\xe2\x80\x8d",
        b"put ",
        b"raw ",
        b"scan ",
        b"--prefix",
        b"help ",
        b"\n",
    ];

    fn random_text(random: &mut fastrand::Rng) -> Vec<u8> {
        (0..random.usize(..8)).flat_map(|_| PIECES[random.usize(..PIECES.len())]).copied().collect()
    }

    #[test]
    fn the_grammar_is_consistent() {
        grammar().debug_assert();
    }

    #[test]
    fn quotes_are_advised_only_where_they_help() {
        let message = |line: &str| {
            Parser::new(Notation::Escaped).parse(line.as_bytes()).err().unwrap().to_string()
        };
        assert!(!message("begin serializable").contains("quotes"));
        let dashed = message("put a -bc");
        assert!(dashed.contains("leading - needs quotes") && !dashed.contains("-- -b"), "{dashed}");
    }

    #[test]
    fn any_key_and_value_can_be_written() {
        let mut parser = Parser::new(Notation::Escaped);
        for seed in 0..500 {
            let mut random = fastrand::Rng::with_seed(seed);
            let key = [random_text(&mut random), b"k".to_vec()].concat();
            let value = random_text(&mut random);
            let shown = Notation::Escaped.show(&value).replace('"', "\\\"");
            let line = format!("put {} \"{shown}\"", words::spell(&key));
            match parser.parse(line.as_bytes()) {
                Ok(Some(Statement::Txn(txn::TxnRequest::Run(steps)))) => {
                    assert_eq!(steps, [Step::Put(key, value)], "seed {seed}: {line}");
                }
                other => panic!("seed {seed}: {line}: {:?}", other.err()),
            }
        }
    }

    #[test]
    fn any_line_is_parsed_or_gets_a_printable_message() {
        let mut parser = Parser::new(Notation::Escaped);
        for seed in 0..2000 {
            let mut random = fastrand::Rng::with_seed(seed);
            let start = ["", "put ", "scan --limit ", "raw ", "get a --age "][random.usize(..5)];
            if let Err(error) = parser.parse(&[start.into(), random_text(&mut random)].concat()) {
                let message = format!("{error:#}");
                assert!(!message.contains(char::is_control), "seed {seed}: {message:?}");
            }
        }
    }
}
