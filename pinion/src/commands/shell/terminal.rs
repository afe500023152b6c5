//! The shell at a terminal.
//!
//! The line editor blocks, so it has a thread of its own. The client goes on meanwhile: it renews
//! the locks of the open transaction, and finds keys for completion.

use super::completion::{Completion, KeyQuestion};
use super::session::Session;
use super::statement::{Parser, Statement};
use anyhow::Context as _;
use pinion_console::failure::warn;
use pinion_console::signals::Signals;
use pinion_console::text::{name, printable};
use rustyline::error::ReadlineError;
use rustyline::history::FileHistory;
use rustyline::{CompletionType, Config, Editor};
use signal_hook::consts::SIGINT;
use std::io::ErrorKind;
use std::path::PathBuf;

const HISTORY_LINES_MAX: usize = 1000;

/// The editor's thread sends these to the session.
pub(super) enum EditorEvent {
    /// The answer to a prompt.
    Input(rustyline::Result<String>),
    Keys(KeyQuestion),
}

/// Asks for lines and runs them, until the user ends the shell.
pub(super) async fn run(
    session: &mut Session,
    mut parser: Parser,
    history: Option<PathBuf>,
) -> anyhow::Result<()> {
    let signals = Signals::catch(&[SIGINT])?;
    let (prompts, events) = start_editor(history, &parser)?;
    warn("`help` lists the commands, and Ctrl-D ends the shell");
    let mut was_warned = false;
    loop {
        prompts.send(session.prompt()).context("the line editor has ended")?;
        let input = loop {
            match events.recv_async().await.context("the line editor has ended")? {
                EditorEvent::Input(input) => break input,
                EditorEvent::Keys(question) => question.answer(session).await,
            }
        };
        // A Ctrl-C that came too late for the last command is not meant for the next one.
        signals.take();
        let wants_end = match input {
            Ok(text) => run_lines(session, &mut parser, &text, &signals).await,
            Err(ReadlineError::Eof) => true,
            Err(ReadlineError::Interrupted) => false,
            Err(ReadlineError::Io(error)) if error.kind() == ErrorKind::InvalidData => {
                warn("the line is not UTF-8; write other bytes as \\xNN");
                false
            }
            Err(error) => return Err(error).context("cannot read from the terminal"),
        };
        if wants_end && (was_warned || !session.is_in_transaction()) {
            return Ok(());
        }
        if wants_end {
            warn("a transaction is open; commit it, or exit again to roll it back");
        }
        was_warned = wants_end;
    }
}

/// Runs a typed line, or pasted lines up to the first that fails. Returns whether one is `exit`.
async fn run_lines(
    session: &mut Session,
    parser: &mut Parser,
    text: &str,
    signals: &Signals,
) -> bool {
    let mut lines = text.trim_end().split(['\n', '\r']);
    while let Some(line) = lines.next() {
        let done = match parser.parse(line.as_bytes()) {
            Ok(None) => Ok(()),
            Ok(Some(Statement::Exit)) => return true,
            Ok(Some(statement)) => session.run_or_cancel(statement, signals).await,
            Err(error) => Err(error),
        };
        if let Err(error) = done {
            warn(printable(format!("{error:#}").as_bytes()));
            if lines.next().is_some() {
                warn(format_args!("the lines after `{}` were not run", printable(line.as_bytes())));
            }
            break;
        }
    }
    false
}

/// Starts the editor's thread. It answers each prompt with one [`EditorEvent::Input`].
fn start_editor(
    history: Option<PathBuf>,
    parser: &Parser,
) -> anyhow::Result<(flume::Sender<String>, flume::Receiver<EditorEvent>)> {
    let ((prompts, prompted), (sender, events)) = (flume::bounded::<String>(1), flume::bounded(1));
    let config = Config::builder()
        .completion_type(CompletionType::List)
        .history_ignore_space(true)
        .behavior(rustyline::Behavior::PreferTerm)
        .max_history_size(HISTORY_LINES_MAX)?;
    let mut editor = Editor::<Completion, FileHistory>::with_config(config.build())?;
    editor.set_helper(Some(Completion::new(parser.notation, sender.clone())));
    let mut history = History::open(history, &mut editor);
    let edit = move || {
        for prompt in prompted {
            let input = editor.readline(&prompt);
            if let Ok(line) = &input {
                history.add(line, &mut editor);
            }
            if sender.send(EditorEvent::Input(input)).is_err() {
                return;
            }
        }
    };
    let thread = std::thread::Builder::new().name("editor".to_owned());
    thread.spawn(edit).context("cannot start the line editor")?;
    Ok((prompts, events))
}

/// The file of typed lines, while it can be used.
struct History(Option<PathBuf>);

impl History {
    fn open(path: Option<PathBuf>, editor: &mut Editor<Completion, FileHistory>) -> Self {
        let path = path.or_else(|| Some(std::env::home_dir()?.join(".pinion_history")));
        let mut history = Self(path.filter(|path| path.as_os_str() != "none"));
        history.try_with(|path| match editor.load_history(path) {
            Err(ReadlineError::Io(error)) if error.kind() == ErrorKind::NotFound => Ok(()),
            loaded => loaded,
        });
        history
    }

    fn add(&mut self, line: &str, editor: &mut Editor<Completion, FileHistory>) {
        // The editor would show a recalled control character as it is.
        let is_text = !line.contains(|it: char| it.is_control() && !it.is_ascii_whitespace());
        if is_text && matches!(editor.add_history_entry(line), Ok(true)) {
            self.try_with(|path| editor.append_history(path));
        }
    }

    fn try_with(&mut self, work: impl FnOnce(&PathBuf) -> rustyline::Result<()>) {
        if let Some(path) = &self.0
            && let Err(error) = work(path)
        {
            let path = name(&path.to_string_lossy());
            warn(format_args!("warning: the history is not kept in {path}: {error}"));
            self.0 = None;
        }
    }
}
