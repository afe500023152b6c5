//! The state of the store's scrub, for calls and metrics. Only core 0 uses it.

use crate::core::metrics::Samples;
use crate::records::scrub::ScrubRecord;
use pinion_capnp::admin::ScrubState;
use pinion_types::Refusal;
use std::cell::{Cell, RefCell};
use std::time::Duration;

#[derive(Default)]
pub(crate) struct ScrubProgress {
    pub(crate) is_on: Cell<bool>,
    /// Whether a pass should begin before it is due.
    pub(crate) is_requested: Cell<bool>,
    pub(crate) record: RefCell<ScrubRecord>,
    /// Counters since the start of the process.
    pub(crate) passes: Cell<u64>,
    pub(crate) read_bytes: Cell<u64>,
    pub(crate) damaged_tables: Cell<u64>,
}

impl ScrubProgress {
    pub(crate) fn request(&self) -> Result<(), Refusal> {
        if !self.is_on.get() {
            return Err(Refusal::InvalidArgument("the scrub is off: scrub.rate is 0".to_owned()));
        }
        self.is_requested.set(true);
        Ok(())
    }

    pub(crate) fn state(&self) -> ScrubState {
        let (record, mut state) = (self.record.borrow(), ScrubState::default());
        state.is_on = self.is_on.get();
        state.is_running = state.is_on && (record.pass.is_some() || self.is_requested.get());
        state.read_bytes = record.pass.as_ref().map_or(0, |pass| pass.read_bytes);
        state.last_ended = (record.ended_ms > 0).then(|| Duration::from_millis(record.ended_ms));
        state.damaged_tables = record.damaged_tables;
        state
    }

    pub(super) fn add_samples(&self, samples: &mut Samples) {
        for (name, help, count) in [
            ("scrub_passes_total", "Passes of the scrub that have ended", &self.passes),
            ("scrub_read_bytes_total", "Bytes that the scrub has read", &self.read_bytes),
            ("scrub_damaged_tables_total", "Damaged tables that it found", &self.damaged_tables),
        ] {
            samples.count(name, help, count.get());
        }
        let ended = usize::try_from(self.record.borrow().ended_ms / 1000).unwrap_or(usize::MAX);
        let help = "Unix time at which a pass of the scrub last ended; 0 if none has";
        samples.level("scrub_last_pass_timestamp_seconds", help, ended);
    }
}
