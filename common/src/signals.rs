//! Lets a signal cancel a future, so that a command can clean up.

use crate::exit;
use anyhow::Context as _;
use futures_util::future::{Either, select};
use pinion_runtime::sleep;
use signal_hook::low_level::emulate_default_handler;
use std::pin::pin;
use std::process::ExitCode;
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
    #[expect(clippy::disallowed_methods, reason = "the thread that sleeps is no core")]
    pub fn delay(signals: &[i32]) -> anyhow::Result<Self> {
        let signals: Vec<_> = signals.iter().copied().filter(|it| !is_ignored(*it)).collect();
        let mut arrivals =
            signal_hook::iterator::Signals::new(&signals).context("cannot receive signals")?;
        let end_later = move || {
            if let Some(signal) = arrivals.forever().next() {
                std::thread::sleep(DELAY_MAX);
                die_of(signal);
            }
        };
        let thread = std::thread::Builder::new().name("signals".to_owned());
        thread.spawn(end_later).context("cannot receive signals")?;
        Self::catch(&signals)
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

/// Ends the process by a signal. A shell stops a loop only if its child dies of the signal.
pub fn die_of(signal: i32) -> ExitCode {
    drop(emulate_default_handler(signal));
    ExitCode::from(exit::ERROR)
}

/// Whether the process ignores a signal, as it does SIGHUP under `nohup`.
pub fn is_ignored(signal: i32) -> bool {
    is_in_mask("SigIgn:", signal)
}

/// Whether the process neither ignores a signal nor has a handler for it.
pub fn has_default_action(signal: i32) -> bool {
    !is_ignored(signal) && !is_in_mask("SigCgt:", signal)
}

#[expect(clippy::disallowed_methods, reason = "the kernel answers from memory")]
fn is_in_mask(name: &str, signal: i32) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix(name));
    let mask = mask.and_then(|digits| u64::from_str_radix(digits.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (signal - 1)) != 0)
}
