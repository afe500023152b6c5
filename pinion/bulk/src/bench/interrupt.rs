//! SIGINT and SIGTERM during a benchmark. The first signal asks the run to stop, report and clean
//! up. The second one ends the process at once.

use super::say;
use futures_util::future::{Either, select};
use pinion_console::deadline::{Deadline, Termination};
use pinion_console::outlet::Outlet;
use pinion_console::signals::die_of;
use pinion_runtime::{now, sleep};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use std::pin::pin;
use std::sync::OnceLock;
use std::time::Duration;

/// How often the run looks for a signal. The workers never look, so a call pays nothing for it.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Signals within this time count as one: timeout(1) signals both its child and the child's group.
const REPEAT_WITHIN: Duration = Duration::from_millis(100);
/// When the first signal ends a run that is stuck. Too short: the records of a large run stay.
const STOP_MAX: Duration = Duration::from_mins(5);

static FIRST_SIGNAL: OnceLock<i32> = OnceLock::new();

/// Starts the thread that receives the signals.
pub(super) fn listen() -> std::io::Result<()> {
    let mut signals = Signals::new([SIGINT, SIGTERM])?;
    let receive = move || {
        let mut signals = signals.forever();
        let Some(first) = signals.next() else { return };
        let received = now();
        let message = "the run could not stop; its records may stay in the cluster".to_owned();
        Deadline::with_message(STOP_MAX, Termination::Signal(first), Some(message)).keep();
        // Nobody may be reading standard error.
        let output = Outlet::start();
        output.write(|| say("\npinion: stopping; a second Ctrl-C ends at once"));
        FIRST_SIGNAL.get_or_init(|| first);
        if signals.any(|_| received.elapsed() > REPEAT_WITHIN) {
            let message = "\npinion: ended at once; records of this run may stay in the cluster";
            output.write(move || say(message));
            end_process();
        }
    };
    std::thread::Builder::new().name("signals".to_owned()).spawn(receive).map(drop)
}

/// Whether a signal has arrived.
pub(super) fn has_arrived() -> bool {
    FIRST_SIGNAL.get().is_some()
}

/// Returns the future's result, or `None` if a signal arrives first.
pub(super) async fn or_signal<T>(future: impl Future<Output = T>) -> Option<T> {
    let signal = async {
        while !has_arrived() {
            sleep(LOOK_EVERY).await;
        }
    };
    match select(pin!(signal), pin!(future)).await {
        Either::Left(_) => None,
        Either::Right((result, _)) => Some(result),
    }
}

/// Ends the process by the signal that has arrived, if any. A shell stops a loop of benchmarks only
/// when its child dies of the signal.
pub(super) fn end_process() {
    if let Some(&signal) = FIRST_SIGNAL.get() {
        die_of(signal);
    }
}
