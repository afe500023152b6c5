//! Completes commands, options and keys in the line editor.

use super::session::Session;
use super::statement::grammar;
use super::terminal::EditorEvent;
use clap::Command;
use pinion_console::text::Notation;
use pinion_console::text::words;
use pinion_types::ColumnFamily;
use rustyline::completion::{Completer, Pair};
use rustyline::{Context, Helper, highlight, hint, validate};
use std::time::Duration;

/// Keys that are offered at most.
const KEYS_MAX: usize = 100;
/// How long the editor waits for keys.
const KEYS_WAIT: Duration = Duration::from_secs(1);

/// The editor's helper.
pub(super) struct Completion {
    grammar: Command,
    notation: Notation,
    events: flume::Sender<EditorEvent>,
}

/// The editor asks which keys begin with a prefix.
pub(super) struct KeyQuestion {
    /// `None` for transactional keys.
    family: Option<ColumnFamily>,
    prefix: Vec<u8>,
    reply: flume::Sender<Vec<Vec<u8>>>,
}

impl KeyQuestion {
    pub(super) async fn answer(self, session: &Session) {
        let keys = session.keys(self.family, &self.prefix, KEYS_MAX + 1).await;
        // The editor may have stopped waiting; ignore the error.
        let _ = self.reply.send(keys.unwrap_or_default());
    }
}

impl Completion {
    pub(super) fn new(notation: Notation, events: flume::Sender<EditorEvent>) -> Self {
        Self { grammar: grammar(), notation, events }
    }

    /// The words that may follow `before`, and begin with `partial`.
    fn candidates(&self, before: &[String], partial: &str) -> Vec<String> {
        let is_help = before.first().is_some_and(|word| word.eq_ignore_ascii_case("help"));
        let (mut command, mut arguments, mut is_value) = (&self.grammar, 0, false);
        for word in before.iter().skip(is_help.into()) {
            if std::mem::take(&mut is_value) {
                continue;
            }
            if let Some(name) = word.strip_prefix("--") {
                let option = command.get_arguments().find(|it| it.get_long() == Some(name));
                is_value = name == "cf" || option.is_some_and(|it| it.get_action().takes_values());
            } else if let Some(inner) = command.find_subcommand(word.to_ascii_lowercase()) {
                (command, arguments) = (inner, 0);
            } else {
                arguments += 1;
            }
        }
        let is_key = match before.last().map(String::as_str) {
            Some("--prefix" | "--start" | "--end") => true,
            _ if is_value => return Vec::new(),
            _ => command
                .get_positionals()
                .nth(arguments)
                .is_some_and(|it| matches!(it.get_id().as_str(), "key" | "start" | "end")),
        };
        let mut names: Vec<String> = if command.has_subcommands() {
            let shown = command.get_subcommands().filter(|inner| !inner.is_hide_set());
            let help = before.is_empty().then_some("help");
            shown.map(Command::get_name).chain(help).map(str::to_owned).collect()
        } else if is_key && !is_help && !partial.starts_with('-') {
            return self.keys(before, partial).unwrap_or_default();
        } else {
            let shown = command.get_arguments().filter(|argument| !argument.is_hide_set());
            shown.filter_map(|argument| Some(format!("--{}", argument.get_long()?))).collect()
        };
        names.retain(|name| name.starts_with(partial));
        names.sort();
        names.into_iter().map(|name| name + " ").collect()
    }

    fn keys(&self, before: &[String], partial: &str) -> Option<Vec<String>> {
        let named = before.iter().skip_while(|word| *word != "--cf").nth(1);
        let family = ColumnFamily::from_name(named.map_or("default", String::as_str));
        let family = family.filter(|_| before[0].eq_ignore_ascii_case("raw"));
        let prefix = self.notation.field(partial.as_bytes()).ok()?;
        let (reply, answer) = flume::bounded(1);
        self.events.try_send(EditorEvent::Keys(KeyQuestion { family, prefix, reply })).ok()?;
        let spell = |key: &Vec<u8>| match self.notation {
            Notation::Hex => self.notation.show(key),
            _ => words::spell(key),
        };
        let mut keys: Vec<_> = answer.recv_timeout(KEYS_WAIT).ok()?.iter().map(spell).collect();
        keys.sort();
        keys.dedup();
        if keys.len() > KEYS_MAX {
            // The editor inserts what all candidates begin with, and further keys may differ.
            keys.truncate(KEYS_MAX - 1);
            keys.push(partial.to_owned());
        }
        Some(keys)
    }
}

impl Completer for Completion {
    type Candidate = Pair;

    fn complete(
        &self,
        line: &str,
        position: usize,
        _: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<Pair>)> {
        let start = line[..position].rfind([' ', '\t']).map_or(0, |space| space + 1);
        let Ok(before) = words::split(&line.as_bytes()[..start]) else {
            return Ok((start, Vec::new()));
        };
        let pair = |word: String| Pair { display: word.trim_end().to_owned(), replacement: word };
        Ok((
            start,
            self.candidates(&before, &line[start..position]).into_iter().map(pair).collect(),
        ))
    }
}

impl hint::Hinter for Completion {
    type Hint = String;
}
impl highlight::Highlighter for Completion {}
impl validate::Validator for Completion {}
impl Helper for Completion {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_and_options_are_completed() {
        let completion = Completion::new(Notation::Escaped, flume::bounded(0).0);
        let offered = |before: &str, partial| {
            completion.candidates(&words::split(before.as_bytes()).unwrap(), partial).concat()
        };
        assert_eq!(offered("", "r"), "raw resolve rollback ");
        assert_eq!(offered("help raw", "d"), "delete delete-range ");
        assert_eq!(offered("raw scan", "--k"), "--keys-only ");
        assert_eq!(offered("lease", "k"), "keep-alive ");
        assert_eq!(offered("put a 1", "--l"), "--lease ");
        assert_eq!(offered("get a", "--e"), "");
    }

    #[test]
    fn keys_are_completed_after_options_and_in_ranges() {
        let (events, questions) = flume::bounded(1);
        let completion = Completion::new(Notation::Escaped, events);
        for (before, family) in [
            ("GET", None),
            ("get --replica", None),
            ("cas --expect 1", None),
            ("delete-range a", None),
            ("RAW get --cf lock", Some(ColumnFamily::Lock)),
        ] {
            let words = words::split(before.as_bytes()).unwrap();
            std::thread::scope(|scope| {
                let offered = scope.spawn(|| completion.candidates(&words, "k"));
                let Ok(EditorEvent::Keys(question)) =
                    questions.recv_timeout(Duration::from_secs(30))
                else {
                    panic!("`{before}` asks for no keys");
                };
                assert_eq!((question.family, question.prefix), (family, b"k".to_vec()));
                drop(question.reply);
                offered.join().unwrap();
            });
        }
    }
}
