//! How fast a snapshot is sent: within its rate, and more gently while the core serves callers.
//!
//! A synced write of the log waits for every chunk that the disk got before it. So with callers the
//! chunks are small, and the stream rests between them.
//!
//! The window grows while chunks are answered within two round trips, and shrinks otherwise. So it
//! fills a long way, but builds no queue on a narrow one, where the link's other calls would wait.

use crate::region_changes::transfers::WINDOW_CHUNKS_MAX;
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
pub(super) const NEAR: Duration = Duration::from_millis(2);
/// Beside callers a core sends nothing after each chunk for so many times as long as the chunk
/// took. Fewer: callers wait longer, above all where stores share processors or a disk. More: a
/// lost replica is replaced later.
const RESTS: u32 = 2;
/// The longest rest. A receiver gives up a snapshot that stands still for long.
const REST_MAX: Duration = Duration::from_secs(1);
/// For how long after a call the core counts as serving callers.
const CALLERS_FOR: Duration = Duration::from_millis(50);
/// A low rate of the store is cut into so many chunks a second, so that all its streams keep going.
const STORE_CHUNKS_PER_SECOND_MIN: u64 = 64;

/// The pace of one stream.
pub(super) struct Pace {
    bytes_per_second: u64,
    chunk_bytes_max: usize,
    round_trip: Duration,
    /// Chunks that fill the way to the receiver and back.
    window: usize,
    callers_until: Instant,
    /// The time of the fastest chunk.
    fastest: Duration,
    last_answer: Instant,
    /// When the rate allows the next chunk, and when the rests do.
    due_by_rate: Instant,
    due_by_rests: Instant,
}

impl Pace {
    /// With a rate of 0 the stream goes as fast as it can, beside callers too.
    pub(super) fn new(
        bytes_per_second: u64,
        store_rate: Option<u64>,
        round_trip: Duration,
    ) -> Self {
        Self {
            bytes_per_second,
            chunk_bytes_max: chunk_bytes_max(store_rate),
            round_trip,
            window: 1,
            callers_until: Instant::default(),
            fastest: Duration::MAX,
            last_answer: Instant::default(),
            due_by_rate: Instant::default(),
            due_by_rests: Instant::default(),
        }
    }

    /// Changes the rates for the next chunks.
    pub(super) fn set_rates(&mut self, bytes_per_second: u64, store_rate: Option<u64>) {
        self.bytes_per_second = bytes_per_second;
        self.chunk_bytes_max = chunk_bytes_max(store_rate);
    }

    /// Notes that the core has served a call.
    pub(super) fn note_callers(&mut self, now: Instant) {
        if self.bytes_per_second > 0 {
            self.callers_until = now + CALLERS_FOR + 2 * self.travel_time();
        }
    }

    /// Bytes of the next chunk.
    pub(super) fn chunk_bytes(&self, now: Instant) -> usize {
        let bytes = match now < self.callers_until && self.fastest < NEAR {
            true => SMALL_CHUNK_BYTES,
            false if self.bytes_per_second == 0 => LARGE_CHUNK_BYTES,
            false => CHUNK_BYTES,
        };
        bytes.min(self.chunk_bytes_max)
    }

    /// Chunks that may be in flight: the window, and one that the receiver writes.
    pub(super) fn chunks_max(&self, now: Instant) -> usize {
        let spares_callers = now < self.callers_until && self.travel_time().is_zero();
        if spares_callers { 1 } else { self.window + 1 }
    }

    /// When the next chunk may leave.
    pub(super) fn due(&self) -> Instant {
        self.due_by_rate.max(self.due_by_rests)
    }

    pub(super) fn note_sent(&mut self, bytes: usize, now: Instant) {
        let nanos = (bytes as u64 * 1_000_000_000).checked_div(self.bytes_per_second);
        self.due_by_rate = now + Duration::from_nanos(nanos.unwrap_or(0));
    }

    /// Notes the answer to a chunk of one of the core's `streams`.
    pub(super) fn note_answer(&mut self, sent: Instant, now: Instant, streams: usize) {
        let took = now.since(sent);
        self.fastest = self.fastest.min(took);
        // The second round trip allows for the jitter of a long way.
        let travel_time = 2 * self.travel_time();
        let window = if took < travel_time { self.window + 1 } else { self.window - 1 };
        self.window = window.clamp(1, WINDOW_CHUNKS_MAX - 1);
        // A chunk burdens nobody while it travels, or waits for the one before it.
        let work = now.since(self.last_answer.max(sent + travel_time));
        self.last_answer = now;
        if sent < self.callers_until {
            // Streams that run at the same time share what is left to them.
            let factor = (RESTS + 1).saturating_mul(u32::try_from(streams).unwrap_or(u32::MAX));
            let rested = self.due_by_rests.max(sent) + work.saturating_mul(factor);
            self.due_by_rests = rested.min(now + REST_MAX);
        }
    }

    /// The round trip to a receiver that is far away. That to a near one is work of the two cores.
    fn travel_time(&self) -> Duration {
        let round_trip = self.round_trip.min(self.fastest);
        if round_trip < NEAR { Duration::ZERO } else { round_trip }
    }
}

fn chunk_bytes_max(store_rate: Option<u64>) -> usize {
    let part = store_rate.unwrap_or(u64::MAX) / STORE_CHUNKS_PER_SECOND_MIN;
    let part = usize::try_from(part.next_power_of_two()).unwrap_or(usize::MAX);
    part.clamp(SMALL_CHUNK_BYTES, LARGE_CHUNK_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAR: Duration = Duration::from_millis(30);

    /// Sends 1,000 bytes that take `ms`. Returns the pause after them in milliseconds.
    fn send(pace: &mut Pace, has_callers: bool, ms: u64, streams: usize) -> u128 {
        let sent = pace.due().max(pace.last_answer);
        if has_callers {
            pace.note_callers(sent);
        }
        pace.note_sent(1000, sent);
        pace.note_answer(sent, sent + Duration::from_millis(ms), streams);
        pace.due().since(pace.last_answer).as_millis()
    }

    /// That pause for a receiver that is near, and the size of the next chunk.
    fn after(rate: u64, has_callers: bool, ms: u64, streams: usize) -> (u128, usize) {
        let mut pace = Pace::new(rate, None, Duration::ZERO);
        (send(&mut pace, has_callers, ms, streams), pace.chunk_bytes(pace.last_answer))
    }

    #[test]
    fn a_stream_keeps_its_rate_and_rests_for_callers() {
        assert_eq!(after(100_000, false, 1, 1), (9, CHUNK_BYTES));
        assert_eq!(after(100_000, true, 1, 1), (9, SMALL_CHUNK_BYTES));
        assert_eq!(after(1 << 30, true, 1, 2), (5, SMALL_CHUNK_BYTES));
        assert_eq!(after(1 << 30, true, 10, 1), (20, CHUNK_BYTES), "a slow disk");
        assert_eq!(after(0, true, 1, 1), (0, LARGE_CHUNK_BYTES), "no bound");
    }

    #[test]
    fn distance_opens_the_window_without_rests_and_a_queue_closes_it() {
        let mut pace = Pace::new(1 << 30, None, FAR);
        for (ms, pause_ms, chunks) in [(50, 0, WINDOW_CHUNKS_MAX), (100, 20, 2)] {
            (0..50).for_each(|_| assert_eq!(send(&mut pace, true, ms, 1), pause_ms));
            assert_eq!(pace.chunks_max(pace.last_answer), chunks);
        }
    }

    #[test]
    fn a_low_rate_of_the_store_makes_chunks_small() {
        let pace = Pace::new(0, Some(1 << 20), FAR);
        assert_eq!(pace.chunk_bytes(Instant::default()), SMALL_CHUNK_BYTES);
    }
}
