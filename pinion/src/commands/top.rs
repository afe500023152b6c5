//! `pinion top`: the live view of a cluster in a terminal.
//!
//! - [`terminal`]: keys, signals, and restoring the terminal;
//! - [`screen`], [`pictures`]: what is drawn;
//! - [`tables`]: the figures as text, for the screen and for a pipe.

mod pictures;
mod screen;
pub(super) mod tables;
mod terminal;

use crate::cli::TopArguments;
use pinion_console::connection::block_on;
use pinion_console::failure::warn;
use pinion_console::printer;
use pinion_console::printer::Output;
use pinion_store::view::{History, Keys, Observer};
use std::process::ExitCode;

/// Runs the mode.
pub(crate) fn run(arguments: &TopArguments) -> anyhow::Result<ExitCode> {
    let (connection, output) = (arguments.connection.clone(), arguments.connection.output);
    if !arguments.once && output == Output::Plain && terminal::is_usable() {
        terminal::run(connection)?;
        return Ok(ExitCode::SUCCESS);
    }
    let view = block_on(async move {
        let mut observer = Observer::new(connection.open().await?, Keys::Shown).await?;
        observer.next(&mut History::default()).await
    })?;
    match output {
        Output::Plain => printer::print(tables::all(&view).as_bytes())?,
        Output::Json => printer::line(&serde_json::to_vec(&view)?)?,
    }
    let members = view.stores.iter().filter(|store| !store.address.is_empty());
    let down: Vec<_> = members.filter(|store| store.state == "down").collect();
    for store in &down {
        warn(format_args!("warning: store {} does not answer", store.id));
    }
    Ok(super::listing::status(down.is_empty()))
}
