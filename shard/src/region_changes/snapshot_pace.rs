//! How fast a snapshot is sent: within its rate, and more gently while the core serves callers.
//!
//! A synced write of the log waits for every chunk that the disk got before it. So with callers the
//! chunks are small, and the stream rests between them.

use pinion_runtime::Instant;
use std::time::Duration;

/// Bytes of a chunk, and of one that is sent beside callers. Too small: more calls. Too large: both
/// cores and both disks are busy with a chunk while callers wait.
const CHUNK_BYTES: usize = 256 << 10;
pub(super) const SMALL_CHUNK_BYTES: usize = 64 << 10;
/// Bytes of a chunk without a bound on the rate. A busy disk takes requests in turn, so a stream's
/// share of it grows with its chunks.
const LARGE_CHUNK_BYTES: usize = 1 << 20;
/// If every chunk takes longer than this, the receiver is far away or its disk is slow to answer.
/// Small chunks would then take as long as large ones.
const NEAR: Duration = Duration::from_millis(2);
/// Beside callers a core sends nothing after each chunk for so many times as long as the chunk
/// took. Fewer: callers wait longer, above all where stores share processors or a disk. More: a
/// lost replica is replaced later.
const RESTS: u32 = 2;
/// The longest rest. A receiver gives up a snapshot that stands still for long.
const REST_MAX: Duration = Duration::from_secs(1);
/// For how long after a call the core counts as serving callers.
const CALLERS_FOR: Duration = Duration::from_millis(50);

/// The pace of one stream.
pub(super) struct Pace {
    bytes_per_second: u64,
    callers_until: Instant,
    /// The time of the fastest chunk.
    fastest: Duration,
}

impl Pace {
    /// With a rate of 0 the stream goes as fast as it can, beside callers too.
    pub(super) fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second, callers_until: Instant::default(), fastest: Duration::MAX }
    }

    /// Notes that the core has served a call.
    pub(super) fn note_callers(&mut self, now: Instant) {
        if self.bytes_per_second > 0 {
            self.callers_until = now + CALLERS_FOR;
        }
    }

    /// Bytes of the next chunk.
    pub(super) fn chunk_bytes(&self, now: Instant) -> usize {
        match now < self.callers_until && self.fastest < NEAR {
            true => SMALL_CHUNK_BYTES,
            false if self.bytes_per_second == 0 => LARGE_CHUNK_BYTES,
            false => CHUNK_BYTES,
        }
    }

    /// The pause after a chunk that was sent at `begun`, by one of the core's `streams`.
    pub(super) fn pause(
        &mut self,
        bytes: usize,
        begun: Instant,
        took: Duration,
        streams: usize,
    ) -> Duration {
        self.fastest = self.fastest.min(took);
        let nanos = (bytes as u64 * 1_000_000_000).checked_div(self.bytes_per_second);
        let for_rate = Duration::from_nanos(nanos.unwrap_or(0)).saturating_sub(took);
        if begun >= self.callers_until {
            return for_rate;
        }
        // Streams that run at the same time share what is left to them.
        let rests = (RESTS + 1).saturating_mul(u32::try_from(streams).unwrap_or(u32::MAX)) - 1;
        for_rate.max(took.saturating_mul(rests).min(REST_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pause in milliseconds after 1,000 bytes that took `ms`, and the size of the next chunk.
    fn after(rate: u64, has_callers: bool, ms: u64, streams: usize) -> (u128, usize) {
        let (mut pace, now) = (Pace::new(rate), Instant::default());
        if has_callers {
            pace.note_callers(now);
        }
        let pause = pace.pause(1000, now, Duration::from_millis(ms), streams);
        (pause.as_millis(), pace.chunk_bytes(now))
    }

    #[test]
    fn a_stream_keeps_its_rate_and_rests_for_callers() {
        assert_eq!(after(100_000, false, 1, 1), (9, CHUNK_BYTES));
        assert_eq!(after(100_000, true, 1, 1), (9, SMALL_CHUNK_BYTES));
        assert_eq!(after(1 << 30, true, 1, 2), (5, SMALL_CHUNK_BYTES));
        assert_eq!(after(1 << 30, true, 10, 1), (20, CHUNK_BYTES), "a receiver far away");
        assert_eq!(after(0, true, 1, 1), (0, LARGE_CHUNK_BYTES), "no bound");
    }
}
