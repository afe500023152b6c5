//! Holds one core's reads to the limit of its volume.
//!
//! A log may be slow for reasons of its own, such as a device that flushes its cache for each
//! sync. So a core may always have as many reads in flight as the disk answers quickly.

use super::{INTERVAL, READS_MAX, Volume, nanos};
use pinion_runtime::{Instant, Notify, Semaphore, now, spawn};
use std::cell::{Cell, OnceCell};
use std::rc::Rc;
use std::time::Duration;

/// Reads that take no longer are not why a write has waited.
const QUICK_READ: Duration = Duration::from_millis(2);
/// A core whose disk needs no limit ignores it for so long, and saves the task of each read.
const EXEMPT_FOR: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(crate) struct ReadWindow {
    volume: OnceCell<Volume>,
    in_flight: Cell<u64>,
    /// Its holder is the next read to begin.
    line: Semaphore<1>,
    ended: Notify,
    /// How many reads the disk answers quickly. `None` until that is measured.
    quick_reads: Cell<Option<u64>>,
    exempt_until: Cell<Instant>,
    interval: Cell<Interval>,
}

/// The reads that have ended since a moment.
#[derive(Clone, Copy, Default)]
struct Interval {
    begun: Instant,
    count: u64,
    total: Duration,
    in_flight_max: u64,
}

impl ReadWindow {
    pub(crate) fn follow(&self, volume: Volume) {
        self.volume.get_or_init(|| volume);
    }

    /// Notes that a call is about to read. Returns whether it must go through [`Self::run`].
    #[inline]
    pub(crate) fn announce_read(&self) -> bool {
        self.volume.get().inspect(|volume| volume.note_read());
        self.limit().is_some() && now() >= self.exempt_until.get()
    }

    /// The reads that the core may have in flight. `None` for no limit.
    pub(crate) fn reads_max(&self) -> Option<u64> {
        Some(self.limit()?.max(self.quick_reads.get()?)).filter(|reads| *reads < READS_MAX)
    }

    /// Runs a read in its turn, unless this future is dropped before that.
    ///
    /// The read has a task, because a call that its connection has paused would keep its turn.
    pub(crate) async fn run<T: 'static>(
        self: &Rc<Self>,
        read: impl Future<Output = T> + 'static,
    ) -> T {
        let caller = Rc::new(());
        let wanted = Rc::downgrade(&caller);
        let window = self.clone();
        let task = spawn(async move {
            window.wait_for_turn().await;
            if wanted.strong_count() == 0 {
                return None;
            }
            window.announce_read();
            let begun = now();
            window.in_flight.update(|reads| reads + 1);
            let result = read.await;
            window.end(begun);
            Some(result)
        });
        let result = task.await;
        drop(caller);
        result.expect("only a read without a caller is skipped")
    }

    #[inline]
    fn limit(&self) -> Option<u64> {
        self.volume.get()?.reads_max()
    }

    async fn wait_for_turn(&self) {
        let _first = self.line.acquire().await;
        while self.reads_max().is_some_and(|reads| self.in_flight.get() >= reads) {
            self.volume.get().inspect(|volume| volume.note_waiting_read());
            self.ended.notified().await;
        }
    }

    fn end(&self, begun: Instant) {
        let in_flight = self.in_flight.replace(self.in_flight.get() - 1);
        self.ended.notify();
        let ended = now();
        let mut interval = self.interval.take();
        if interval.count == 0 {
            interval.begun = ended;
        }
        interval.count += 1;
        interval.total += ended.since(begun);
        interval.in_flight_max = interval.in_flight_max.max(in_flight);
        if ended.since(interval.begun) < INTERVAL {
            return self.interval.set(interval);
        }
        // By Little's law, the time of a read grows at most in proportion to the reads in flight.
        let mean_nanos = (nanos(interval.total) / interval.count).max(1);
        let quick_reads = interval.in_flight_max * nanos(QUICK_READ) / mean_nanos;
        self.quick_reads.set(Some(quick_reads));
        if quick_reads >= READS_MAX {
            self.exempt_until.set(ended + EXEMPT_FOR);
        }
    }
}
