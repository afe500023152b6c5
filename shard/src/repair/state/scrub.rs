//! The state of the store's scrub. Core 0 keeps it, and the other cores use only the rate.

use crate::records::scrub::{Pass, ScrubRecord};
use pinion_capnp::admin::ScrubState;
use pinion_runtime::{Instant, wall_clock};
use pinion_types::Refusal;
use std::cell::{Cell, RefCell};
use std::num::NonZeroU64;
use std::time::Duration;

/// The first pass of a store begins so long after its start, unless the interval is shorter.
const FIRST_PASS_AFTER: Duration = Duration::from_mins(10);

#[derive(Default)]
pub(crate) struct ScrubProgress {
    /// `None` if the scrub is off.
    bytes_per_second: Cell<Option<NonZeroU64>>,
    interval: Cell<Duration>,
    /// Whether a pass should begin before it is due.
    is_requested: Cell<bool>,
    record: RefCell<ScrubRecord>,
    /// Counters since the start of the process.
    passes: Cell<u64>,
    read_bytes: Cell<u64>,
    damaged_tables: Cell<u64>,
}

impl ScrubProgress {
    pub(crate) fn set_pace(&self, bytes_per_second: u64, interval: Duration) {
        self.bytes_per_second.set(NonZeroU64::new(bytes_per_second));
        self.interval.set(interval);
    }

    /// Bytes a second, or `None` if the scrub is off.
    pub(crate) fn rate(&self) -> Option<NonZeroU64> {
        self.bytes_per_second.get()
    }

    pub(crate) fn request(&self) -> Result<(), Refusal> {
        if self.rate().is_none() {
            return Err(Refusal::InvalidArgument("the scrub is off: scrub.rate is 0".to_owned()));
        }
        self.is_requested.set(true);
        Ok(())
    }

    pub(crate) fn state(&self) -> ScrubState {
        let (record, mut state) = (self.record.borrow(), ScrubState::default());
        state.is_on = self.rate().is_some();
        state.is_running = state.is_on && (record.pass.is_some() || self.is_requested.get());
        state.read_bytes = record.pass.as_ref().map_or(0, |pass| pass.read_bytes);
        state.last_ended = (record.ended_ms > 0).then(|| Duration::from_millis(record.ended_ms));
        state.damaged_tables = record.damaged_tables;
        state
    }

    /// The name, help text and value of each counter.
    pub(crate) fn counters(&self) -> [(&'static str, &'static str, u64); 3] {
        [
            ("scrub_passes_total", "Passes of the scrub that have ended", &self.passes),
            ("scrub_read_bytes_total", "Bytes that the scrub has read", &self.read_bytes),
            ("scrub_damaged_tables_total", "Damaged tables found by scrubs", &self.damaged_tables),
        ]
        .map(|(name, help, count)| (name, help, count.get()))
    }

    pub(crate) fn record(&self) -> ScrubRecord {
        self.record.borrow().clone()
    }

    /// Continues from the record of the last run.
    pub(crate) fn resume(&self, saved: ScrubRecord) {
        // A restart forgets which tables are damaged, and they may not have been repaired.
        if saved.pass.as_ref().map_or(saved.damaged_tables, |pass| pass.damaged_tables) > 0 {
            self.is_requested.set(true);
        }
        self.record.replace(saved);
    }

    /// The pass that is under way, or a new one if it is time.
    pub(crate) fn due_pass(&self, started: Instant) -> Option<Pass> {
        self.rate()?;
        let (mut record, interval) = (self.record.borrow_mut(), self.interval.get());
        // A clock that was far ahead must not put the next pass off.
        let is_due = match record.began_ms {
            0 => started.elapsed() >= interval.min(FIRST_PASS_AFTER),
            began_ms => Duration::from_millis(wall_ms().abs_diff(began_ms)) >= interval,
        };
        if record.pass.is_none() && (self.is_requested.take() || is_due) {
            (record.began_ms, record.pass) = (wall_ms(), Some(Pass::default()));
        }
        record.pass.clone()
    }

    /// Adds to the figures of a pass, and to the counters.
    pub(crate) fn count(&self, pass: &mut Pass, read_bytes: u64, damaged_tables: u64) {
        pass.read_bytes = pass.read_bytes.saturating_add(read_bytes);
        pass.damaged_tables = pass.damaged_tables.saturating_add(damaged_tables);
        self.read_bytes.update(|bytes| bytes + read_bytes);
        self.damaged_tables.update(|tables| tables + damaged_tables);
    }

    pub(crate) fn set_pass(&self, pass: Pass) {
        self.record.borrow_mut().pass = Some(pass);
    }

    pub(crate) fn end_pass(&self, damaged_tables: u64) {
        self.passes.update(|passes| passes + 1);
        let mut record = self.record.borrow_mut();
        (record.ended_ms, record.damaged_tables, record.pass) = (wall_ms(), damaged_tables, None);
    }
}

/// The time for the record, in which 0 means never.
fn wall_ms() -> u64 {
    u64::try_from(wall_clock().as_millis()).unwrap_or(u64::MAX).max(1)
}
