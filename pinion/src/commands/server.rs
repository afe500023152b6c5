//! `pinion server`.

mod notify;
mod reloader;
pub(super) mod signals;

use crate::cli::server::ServerArguments;
use crate::cli::settings::refusal_status;
use crate::thread_limit;
use notify::notify;
use pinion_console::deadline::{self, Termination};
use pinion_console::exit;
use pinion_console::failure::Failure;
use pinion_console::outlet::Outlet;
use pinion_console::signals::die_of;
use pinion_store::config::Config;
use pinion_store::{logging, server};
use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;

/// How long a stop may take. With the last log line and the exit, that is under five seconds.
const STOP_MAX: Duration = Duration::from_millis(4700);
/// The blocks, entries or locks that a build with debug assertions checks for each step of a core.
const CHECKED_PER_STEP: usize = 1;

/// Runs the mode.
pub(crate) fn run(arguments: &ServerArguments) -> anyhow::Result<ExitCode> {
    let config = arguments.settings_for_start().and_then(Config::checked_for_start);
    let config =
        config.map_err(|error| Failure::new(refusal_status(&error), format!("{error:#}")))?;
    if config.data_dir.as_os_str().is_empty() {
        let message = "a server needs a data directory: --data-dir DIR, PINION_DATA_DIR, or \
                       data_dir in the file";
        return Err(Failure::new(exit::USAGE, message).into());
    }
    // Before any thread starts: a signal goes to whichever thread has not blocked it.
    let stop = signals::stop_requested(STOP_MAX, |signal| {
        notify(format!("STOPPING=1\nSTATUS=stopping: {signal}"));
    });
    logging::start(config.log_level, config.log_format);
    end_with_a_panic();
    pinion_shard::testing::check_invariants_while_running(CHECKED_PER_STEP);
    signals::log_arrivals()?;
    signals::reap_orphans();
    notify("STATUS=reading its data, or waiting to join its cluster".to_owned());
    let on_ready = Box::new(|ready: &str, _: &[_], _| announce(ready));
    let on_start = |settings| reloader::start(arguments, &config, settings);
    let (process, file) = (server::Process::Own, reloader::file_name(arguments));
    server::run_with_reloads(&config, process, Box::pin(stop), on_ready, file, &on_start)?;
    Ok(ExitCode::SUCCESS)
}

/// Says that the store serves. It may have no quorum: the other stores may be started after it.
fn announce(ready: &str) {
    say(&Outlet::start(), ready);
    notify("READY=1\nSTATUS=serving".to_owned());
}

/// Prints a line to standard output. A store goes on if nobody reads it.
pub(super) fn say(outlet: &Outlet, line: impl std::fmt::Display) {
    let line = line.to_string();
    // The terminal may have closed; ignore the error.
    outlet.write(move || _ = writeln!(std::io::stdout(), "{line}"));
}

/// Lets a panic end the whole process. It would end its own core alone, and the other cores would
/// serve a store that lacks a part of its regions.
fn end_with_a_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        thread_limit::end_if_reached(panic);
        deadline::decide(Termination::Signal(libc::SIGABRT));
        report(panic);
        die_of(libc::SIGABRT);
    }));
}
