//! `pinion server`.

mod notify;
pub(super) mod signals;

use crate::cli::server::ServerArguments;
use futures_util::FutureExt as _;
use notify::notify;
use pinion_common::exit;
use pinion_store::config::Config;
use pinion_store::{logging, server};
use std::io::Write as _;
use std::process::ExitCode;

/// Runs the mode.
pub(crate) fn run(arguments: &ServerArguments) -> anyhow::Result<ExitCode> {
    let config = match arguments.settings().and_then(Config::checked_for_start) {
        Ok(config) if !config.data_dir.as_os_str().is_empty() => config,
        Ok(_) => {
            eprintln!(
                "pinion: a server needs a data directory: --data-dir DIR, PINION_DATA_DIR, or \
                 data_dir in the file"
            );
            return Ok(ExitCode::from(exit::USAGE));
        }
        Err(error) => {
            eprintln!("pinion: {error:#}");
            return Ok(ExitCode::from(exit::USAGE));
        }
    };
    // Before any thread starts: a signal goes to whichever thread has not blocked it.
    let stop = pinion_runtime::signal::stop_requested()
        .inspect(|signal| notify(&format!("STOPPING=1\nSTATUS=stopping: {signal}")));
    logging::start(config.log_level, config.log_format);
    end_with_a_panic();
    signals::log_arrivals()?;
    notify("STATUS=reading its data, or waiting to join its cluster");
    let on_ready = Box::new(|ready: &str, _: &[_], _| announce(ready));
    server::run(&config, server::Process::Own, Box::pin(stop), on_ready)?;
    Ok(ExitCode::SUCCESS)
}

/// Says that the store serves. It may have no quorum: the other stores may be started after it.
fn announce(ready: &str) {
    // The terminal may have closed; ignore the error.
    let _ = writeln!(std::io::stdout(), "{ready}");
    notify("READY=1\nSTATUS=serving");
}

/// Lets a panic end the whole process. It would end its own core alone, and the other cores would
/// serve a store that lacks a part of its regions.
fn end_with_a_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::abort();
    }));
}
