//! When a core's large writes go to the disk in pieces; see [`crate::fs::favour_small_io`].

use crate::Instant;
use std::cell::Cell;
use std::marker::PhantomData;
use std::time::Duration;

/// Bytes of a large write that go to the disk at a time while small ones are favoured, and the
/// pause after them. A device without durable single writes flushes its whole cache for each synced
/// write, which takes as long as there is data in it.
pub(crate) const PIECE_BYTES: usize = 64 << 10;
pub(crate) const PIECE_PAUSE: Duration = Duration::from_millis(1);
/// A thread that only completes a write gives the processor back sooner than this.
const LONG_YIELD: Duration = Duration::from_micros(500);
/// Long yields take one part in so many of a core's time, unless the machine has paused.
const LONG_YIELDS_PART: u32 = 10;
const YIELD_PAUSE_MAX: Duration = Duration::from_millis(100);

thread_local! {
    /// Before this time the core keeps its processor.
    static YIELDS_FROM: Cell<Instant> = const { Cell::new(Instant::from_nanos(0)) };
    /// Until when small reads and writes are favoured.
    pub(crate) static FAVOURED_UNTIL: Cell<Instant> = const { Cell::new(Instant::from_nanos(0)) };
    /// Until when large writes are not slowed down for them.
    pub(crate) static HURRIED_UNTIL: Cell<Instant> = const { Cell::new(Instant::from_nanos(0)) };
    /// The [`Hurry`] guards that exist.
    static HURRIES: Cell<usize> = const { Cell::new(0) };
}

/// Has the effect of [`hurry_large_writes`](crate::fs::hurry_large_writes) until it is dropped.
pub struct Hurry(PhantomData<*const ()>);

impl Hurry {
    /// Begins on this core.
    pub fn begin() -> Self {
        HURRIES.set(HURRIES.get() + 1);
        Self(PhantomData)
    }
}

impl Drop for Hurry {
    fn drop(&mut self) {
        HURRIES.set(HURRIES.get() - 1);
    }
}

/// Whether callers wait for the core's background work.
pub(crate) fn is_hurried() -> bool {
    HURRIES.get() > 0 || crate::now() < HURRIED_UNTIL.get()
}

/// Lets other threads have the processor, unless callers wait for background work. A busy process
/// keeps it for a slice of the kernel's scheduler, whatever its priority, so yields then pause.
pub(crate) fn yield_processor() {
    let begun = crate::now();
    if !is_hurried() && begun >= YIELDS_FROM.get() {
        std::thread::yield_now();
        YIELDS_FROM.set(begun + yield_pause(begun.elapsed()));
    }
}

/// The time from the start of a yield that took so long to the next one.
fn yield_pause(took: Duration) -> Duration {
    match took < LONG_YIELD {
        true => Duration::ZERO,
        false => (took * LONG_YIELDS_PART).min(YIELD_PAUSE_MAX),
    }
}

/// Whether a write of `bytes` that is not synced, and that begins at `begun`, goes in pieces.
pub(crate) fn goes_in_pieces(bytes: usize, begun: Instant) -> bool {
    bytes > PIECE_BYTES
        && HURRIES.get() == 0
        && (HURRIED_UNTIL.get()..FAVOURED_UNTIL.get()).contains(&begun)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_yield_to_a_busy_process_makes_yields_pause() {
        let pause = |micros| yield_pause(Duration::from_micros(micros)).as_millis();
        assert_eq!([50, 3000, 5_000_000].map(pause), [0, 30, 100]);
    }

    #[test]
    fn large_writes_go_whole_until_the_last_hurry_ends() {
        FAVOURED_UNTIL.set(Instant::from_nanos(2));
        let is_paced = || goes_in_pieces(1 << 20, Instant::from_nanos(1));
        for _hurry in [Hurry::begin(), Hurry::begin()] {
            assert!(!is_paced());
        }
        assert!(is_paced());
    }
}
