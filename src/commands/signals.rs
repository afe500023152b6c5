//! Lets a signal cancel a future, so that a command can clean up.

use anyhow::Context as _;
use futures_util::future::{Either, select};
use pinion_runtime::sleep;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The number of the last signal that has arrived, or 0.
pub(super) struct Signals(Arc<AtomicUsize>);

impl Signals {
    /// From now on, these signals do not end the process.
    pub(super) fn catch(signals: &[i32]) -> anyhow::Result<Self> {
        let arrived = Arc::new(AtomicUsize::new(0));
        for &signal in signals {
            signal_hook::flag::register_usize(signal, arrived.clone(), usize::try_from(signal)?)
                .context("cannot receive signals")?;
        }
        Ok(Self(arrived))
    }

    /// Returns the signal that has arrived, and forgets it.
    pub(super) fn take(&self) -> Option<i32> {
        i32::try_from(self.0.swap(0, Ordering::Relaxed)).ok().filter(|signal| *signal != 0)
    }

    /// Returns the future's result. If a signal arrives first, it drops the future and returns the
    /// signal.
    pub(super) async fn cancel<T>(&self, future: impl Future<Output = T>) -> Result<T, i32> {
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
