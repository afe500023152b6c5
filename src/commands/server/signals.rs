//! The signals of a store other than SIGTERM and SIGINT. By default each would end it in silence.

use anyhow::Context as _;
use pinion_common::signals::{die_of, has_default_action};
use rustix::process::Signal;
use signal_hook::consts::{
    SIGABRT, SIGALRM, SIGHUP, SIGIO, SIGPROF, SIGQUIT, SIGSYS, SIGTRAP, SIGUSR1, SIGUSR2,
    SIGVTALRM, SIGXCPU, SIGXFSZ,
};
use signal_hook::iterator::Signals;
use signal_hook::low_level::signal_name;

const SIGPWR: i32 = Signal::POWER.as_raw();
/// Notices, as from a terminal that closes or from a tool that rotates logs.
const HARMLESS: [i32; 5] = [SIGHUP, SIGUSR1, SIGUSR2, SIGIO, SIGPWR];
/// These end the process at once, with a core dump where that is their default.
const FATAL: [i32; 9] =
    [SIGQUIT, SIGABRT, SIGALRM, SIGVTALRM, SIGPROF, SIGXCPU, SIGXFSZ, SIGSYS, SIGTRAP];

/// Logs these signals from now on. It leaves out those that are ignored or have a handler, such as
/// a profiler's.
pub(in crate::commands) fn log_arrivals() -> anyhow::Result<()> {
    let signals = HARMLESS.into_iter().chain(FATAL).filter(|signal| has_default_action(*signal));
    let mut arrivals = Signals::new(signals).context("cannot receive signals")?;
    let thread = std::thread::Builder::new().name("signals".to_owned());
    thread.spawn(move || arrivals.forever().for_each(handle)).context("cannot receive signals")?;
    Ok(())
}

fn handle(signal: i32) {
    let name = signal_name(signal).map_or_else(|| format!("signal {signal}"), str::to_owned);
    if HARMLESS.contains(&signal) {
        log::info!("ignoring {name}: the store serves on, and reads its settings only at a start");
    } else {
        log::error!("ending at once: {name}");
        log::logger().flush();
        die_of(signal);
    }
}
