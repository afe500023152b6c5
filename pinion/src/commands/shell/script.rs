//! A script of the shell. All of it is checked before its first line runs, so that a mistake or a
//! missing end changes nothing.

use super::session::Session;
use super::statement::{Parser, Statement};
use anyhow::{Context as _, bail};
use pinion_bulk::options::file::FileArguments;
use pinion_console::exit;
use pinion_console::failure::{Failure, warn};
use pinion_console::lines::Lines;
use std::path::Path;

/// The statements of a script, with the numbers of their lines.
pub(super) struct Script {
    lines: Lines,
    statements: Vec<(u64, Statement)>,
}

/// Reads a file, or standard input for `-`.
pub(super) fn read(path: &Path, parser: &mut Parser) -> Result<Script, Failure> {
    let input = FileArguments { file: path.to_owned(), ..FileArguments::default() };
    Script::parse(&input, parser)
        .map_err(|error| Failure::new(exit::USAGE, format!("{error:#}; nothing was run")))
}

impl Script {
    fn parse(input: &FileArguments, parser: &mut Parser) -> anyhow::Result<Self> {
        let mut lines = Lines::new(input.open()?, &input.name())?;
        let (mut statements, mut begun) = (Vec::new(), None);
        let mut has_warned = false;
        while let Some(line) = lines.read()? {
            let location = || lines.location(lines.number);
            let Some(statement) = parser.parse(&line).with_context(location)? else { continue };
            statement.check_context(begun.is_some()).with_context(location)?;
            if str::from_utf8(&line).is_err() && !std::mem::replace(&mut has_warned, true) {
                warn(format_args!("warning: {} is not UTF-8; its bytes are kept", location()));
            }
            match statement {
                Statement::Begin(_) => begun = Some(lines.number),
                Statement::Commit | Statement::Rollback => begun = None,
                Statement::Exit => break,
                _ => {}
            }
            statements.push((lines.number, statement));
        }
        if let Some(number) = begun {
            bail!("{}: this transaction has no `commit` and no `rollback`", lines.location(number));
        }
        Ok(Self { lines, statements })
    }

    /// Runs the statements up to the first that fails.
    pub(super) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        for (number, statement) in self.statements {
            session.run(statement).await.with_context(|| self.lines.location(number))?;
        }
        Ok(())
    }
}
