//! How signals end a command: at once, or by cancelling a future, so that it can clean up.

use anyhow::Context as _;
use futures_util::future::{Either, select};
use libc::{SIG_DFL, SIG_IGN, SIGHUP, SIGINT, SIGQUIT, SIGTERM, sighandler_t};
use pinion_runtime::sleep;
use signal_hook::low_level::{emulate_default_handler, exit};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

const LOOK_EVERY: Duration = Duration::from_millis(50);
/// How long a delayed signal waits for the command to clean up.
const DELAY_MAX: Duration = Duration::from_secs(3);

/// The number of the last signal that has arrived, or 0.
pub struct Signals(Arc<AtomicUsize>);

impl Signals {
    /// From now on, these signals do not end the process.
    pub fn catch(signals: &[i32]) -> anyhow::Result<Self> {
        let arrived = Arc::new(AtomicUsize::new(0));
        for &signal in signals {
            signal_hook::flag::register_usize(signal, arrived.clone(), usize::try_from(signal)?)
                .context("cannot receive signals")?;
        }
        Ok(Self(arrived))
    }

    /// From now on, these signals end the process only after a short time, in which it can free
    /// its locks. They do so even if the command is stuck in a write to a pipe.
    pub fn delay(signals: &[i32]) -> anyhow::Result<Self> {
        let signals: Vec<_> = signals.iter().copied().filter(|it| !is_ignored(*it)).collect();
        Self::catch_for(&signals, DELAY_MAX)
    }

    /// From now on, these signals end the process only if it still runs after `time`.
    #[expect(clippy::disallowed_methods, reason = "the thread that sleeps is no core")]
    pub fn catch_for(signals: &[i32], time: Duration) -> anyhow::Result<Self> {
        let caught = Self::catch(signals)?;
        let mut arrivals =
            signal_hook::iterator::Signals::new(signals).context("cannot receive signals")?;
        let end_later = move || {
            if let Some(signal) = arrivals.forever().next() {
                std::thread::sleep(time);
                die_of(signal);
            }
        };
        let thread = std::thread::Builder::new().name("signals".to_owned());
        thread.spawn(end_later).context("cannot receive signals")?;
        Ok(caught)
    }

    /// Returns the signal that has arrived, and forgets it.
    pub fn take(&self) -> Option<i32> {
        i32::try_from(self.0.swap(0, Ordering::Relaxed)).ok().filter(|signal| *signal != 0)
    }

    /// Returns the future's result. If a signal arrives first, it drops the future and returns the
    /// signal.
    pub async fn cancel<T>(&self, future: impl Future<Output = T>) -> Result<T, i32> {
        let arrival = async {
            loop {
                match self.take() {
                    Some(signal) => return signal,
                    None => sleep(LOOK_EVERY).await,
                }
            }
        };
        match select(pin!(future), pin!(arrival)).await {
            Either::Left((result, _)) => Ok(result),
            Either::Right((signal, _)) => Err(signal),
        }
    }
}

/// Whether this is the first process of a PID namespace, such as a container's.
pub fn is_first_process() -> bool {
    std::process::id() == 1
}

/// Lets the signals that end any other process end the first one too. The kernel drops a signal
/// for which that process has no handler. A command may still catch or block these signals.
pub fn emulate_defaults_in_first_process() {
    if !is_first_process() {
        return;
    }
    for signal in [SIGHUP, SIGINT, SIGQUIT, SIGTERM] {
        if action(signal) == SIG_DFL {
            // SAFETY: the handler makes only calls that are safe in a handler.
            unsafe { libc::signal(signal, emulated_default()) };
        }
    }
}

#[inline(never)]
fn emulated_default() -> sighandler_t {
    #[inline(never)]
    extern "C" fn handle(signal: i32) {
        // signal-hook calls the handler that it has replaced. The command then has the signal.
        if action(signal) == emulated_default() {
            exit(128 + signal);
        }
    }
    handle as extern "C" fn(i32) as sighandler_t
}

/// Ends the process by a signal. A shell stops a loop only if its child dies of the signal.
pub fn die_of(signal: i32) -> ! {
    // The first process survives its own signals, so it takes the status that a shell would give.
    if !is_first_process() {
        drop(emulate_default_handler(signal));
    }
    exit(128 + signal)
}

/// Whether the process ignores a signal, as it does SIGHUP under `nohup`.
pub fn is_ignored(signal: i32) -> bool {
    action(signal) == SIG_IGN
}

/// Whether the process neither ignores a signal nor has a handler for it.
pub fn has_default_action(signal: i32) -> bool {
    [SIG_DFL, emulated_default()].contains(&action(signal))
}

fn action(signal: i32) -> sighandler_t {
    // SAFETY: the call changes nothing, and zeroes are a valid `sigaction`.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal, std::ptr::null(), &raw mut action);
        action.sa_sigaction
    }
}
