//! Monotonic time for everything that matters; wall-clock time for the one documented use, expiry
//! stamps.

use crate::dispatch::dispatch;
use crate::os;
use std::ops::{Add, Sub};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

/// The time between the moments at which a [`pause`] ends.
const PAUSE_GRID_NANOS: u64 = 50_000_000;

/// A moment on the machine's monotonic clock, in nanoseconds since the machine's start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(u64);

impl Instant {
    /// The moment `nanos` nanoseconds after the machine's start.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Nanoseconds since the machine's start.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// How long ago `earlier` was; zero when it lies ahead.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// How long ago this moment was.
    pub fn elapsed(self) -> Duration {
        now().since(self)
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// The monotonic clock's reading.
pub fn now() -> Instant {
    dispatch! {
        real => Instant(os::time::monotonic_nanos()),
        simulated(here) => Instant(here.monotonic_nanos()),
    }
}

/// Wall-clock time since the Unix epoch. It may jump either way: nothing but expiry stamps may
/// depend on it.
pub fn wall_clock() -> Duration {
    dispatch! {
        real => os::time::wall_clock(),
        simulated(here) => here.wall_clock(),
    }
}

/// The processor time that this core's thread has used. Reading it is a system call. A simulated
/// core uses none, unless its host has a capacity.
pub fn processor_time() -> Duration {
    dispatch! {
        real => os::time::cpu_time(),
        simulated(here) => here.processor_time(),
    }
}

/// Waits at least `duration`.
pub async fn sleep(duration: Duration) {
    dispatch! {
        real => crate::event_loop::time::sleep(duration).await,
        simulated(here) => here.sleep(duration).await,
    }
}

/// The pause between two rounds of periodic work. An idle core spends most of its time on waking
/// up, so pauses that are multiples of 50 ms end at common moments, up to 25 ms early or late.
/// Other pauses are exact, and so are all pauses in the simulator.
pub async fn pause(duration: Duration) {
    dispatch! {
        real => crate::event_loop::time::sleep(aligned(now(), duration)).await,
        simulated(here) => here.sleep(duration).await,
    }
}

/// The length of a pause that begins at `begun`, if it ends at the nearest of the common moments.
fn aligned(begun: Instant, duration: Duration) -> Duration {
    if duration.is_zero() || !duration.as_nanos().is_multiple_of(PAUSE_GRID_NANOS.into()) {
        return duration;
    }
    let latest = (begun + duration).0.saturating_add(PAUSE_GRID_NANOS / 2);
    Instant(latest - latest % PAUSE_GRID_NANOS).since(begun)
}

/// Returns the future's result, or `None` if it takes longer than `duration`. The future is dropped
/// then. Each call has a timer of its own; [`crate::DeadlineTimer`] is cheaper for many calls.
pub async fn timeout<T>(duration: Duration, future: impl Future<Output = T>) -> Option<T> {
    let (mut future, mut timer) = (pin!(future), pin!(sleep(duration)));
    std::future::poll_fn(|context| match future.as_mut().poll(context) {
        Poll::Ready(value) => Poll::Ready(Some(value)),
        Poll::Pending => timer.as_mut().poll(context).map(|()| None),
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_end_together_and_keep_their_rate() {
        let end_ms = |begun_ms, pause_ms| {
            let begun = Instant::default() + Duration::from_millis(begun_ms);
            (begun + aligned(begun, Duration::from_millis(pause_ms))).0 / 1_000_000
        };
        assert_eq!([end_ms(951, 50), end_ms(524, 500), end_ms(775, 200)], [1000; 3]);
        assert_eq!([end_ms(951, 0), end_ms(951, 10), end_ms(951, 70)], [951, 961, 1021]);
    }
}
