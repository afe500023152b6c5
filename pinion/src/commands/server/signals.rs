//! The signals of a store. SIGTERM and SIGINT stop it. By default, the others would end it in
//! silence.

use anyhow::Context as _;
use futures_util::FutureExt as _;
use pinion_console::deadline::{Deadline, Termination, end_now};
use pinion_console::signals::{die_of, has_default_action, is_first_process};
use pinion_runtime::mailbox::oneshot;
use rustix::process::Signal;
use signal_hook::consts::{
    SIGABRT, SIGALRM, SIGHUP, SIGIO, SIGPROF, SIGQUIT, SIGSYS, SIGTRAP, SIGUSR1, SIGUSR2,
    SIGVTALRM, SIGXCPU, SIGXFSZ,
};
use signal_hook::iterator::Signals;
use signal_hook::low_level::signal_name;
use std::time::Duration;

const SIGPWR: i32 = Signal::POWER.as_raw();
/// Notices, as from a terminal that closes or from a tool that rotates logs.
const HARMLESS: [i32; 5] = [SIGHUP, SIGUSR1, SIGUSR2, SIGIO, SIGPWR];
/// These end the process at once, with a core dump where that is their default.
const FATAL: [i32; 9] =
    [SIGQUIT, SIGABRT, SIGALRM, SIGVTALRM, SIGPROF, SIGXCPU, SIGXFSZ, SIGSYS, SIGTRAP];
/// The time that the log gets for the last line of a stop that is cut short.
const LAST_LINE_WAIT: Duration = Duration::from_millis(250);

/// Resolves when SIGTERM or SIGINT arrives, and after `on_arrival`. If the process still runs
/// `limit` after the signal, it ends without waiting for anything. No other thread may exist yet.
#[expect(clippy::disallowed_methods, reason = "the thread that sleeps is no core")]
pub(in crate::commands) fn stop_requested(
    limit: Duration,
    on_arrival: fn(&str),
) -> impl Future<Output = &'static str> + Send {
    let (tell, told) = oneshot::channel();
    pinion_runtime::signal::on_stop(Box::new(move |signal| {
        let arrived = pinion_runtime::now();
        on_arrival(signal);
        // The store may have ended; ignore the error.
        let _ = tell.send(signal);
        std::thread::sleep(limit.saturating_sub(arrived.elapsed()));
        log::warn!("ending at once: the stop is not complete {limit:?} after {signal}");
        Deadline::after(LAST_LINE_WAIT, Termination::Status(0)).keep();
        log::logger().flush();
        end_now(Termination::Status(0));
    }));
    told.map(|signal| signal.unwrap_or("lost signal thread"))
}

/// Lets the kernel reap the orphans that the first process of a container inherits, such as those
/// of a health check. A store starts no process itself.
pub(super) fn reap_orphans() {
    if is_first_process() {
        // SAFETY: no handler is installed.
        unsafe { libc::signal(libc::SIGCHLD, libc::SIG_IGN) };
    }
}

/// Logs the other signals from now on. It leaves out those that are ignored or have a handler, such
/// as a profiler's.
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
        log::info!(
            "ignoring {name}: the store keeps serving; `pinion config reload` reads its settings"
        );
    } else {
        log::error!("ending at once: {name}");
        log::logger().flush();
        die_of(signal);
    }
}
