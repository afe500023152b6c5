//! `pinion shell`: raw calls and transactions, typed at a terminal or read from a script.
//!
//! A line is cut into [words](pinion_console::text::words), parsed into a [`statement`], and run by
//! the [`session`].

mod completion;
mod script;
mod session;
mod statement;
mod terminal;

use crate::cli::shell::ShellArguments;
use pinion_console::connection::block_on;
use pinion_console::signals::{Signals, die_of};
use pinion_console::text::Notation;
use session::Session;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use statement::Parser;
use std::io::IsTerminal as _;
use std::path::Path;
use std::process::ExitCode;

/// Runs the mode.
pub(crate) fn run(arguments: &ShellArguments) -> anyhow::Result<ExitCode> {
    let notation = if arguments.hex { Notation::Hex } else { Notation::Escaped };
    let mut parser = Parser::new(notation);
    let script = match &arguments.script {
        None if std::io::stdin().is_terminal() => None,
        path => Some(script::read(path.as_deref().unwrap_or(Path::new("-")), &mut parser)?),
    };
    let arguments = arguments.clone();
    block_on(async move {
        let mut session = Session::open(arguments.connection, notation).await?;
        // At a terminal, Ctrl-C cancels only one statement.
        let ends: &[i32] =
            if script.is_some() { &[SIGINT, SIGTERM, SIGHUP] } else { &[SIGTERM, SIGHUP] };
        let signals = Signals::delay(ends)?;
        let work = async {
            match script {
                Some(script) => script.run(&mut session).await,
                None => terminal::run(&mut session, parser, arguments.history).await,
            }
        };
        let ended = signals.cancel(Box::pin(work)).await;
        session.close().await;
        match signals.take().map_or(ended, Err) {
            Ok(ended) => ended.map(|()| ExitCode::SUCCESS),
            Err(signal) => die_of(signal),
        }
    })
}
