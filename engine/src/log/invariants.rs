//! Checks of the log's invariants.

use super::Log;
use super::format::BLOCK;
use super::stream::Stream;
use pinion_types::{LogIndex, RegionId};

impl Log {
    #[inline]
    pub(crate) fn check_invariants(&self) {
        let writer = self.0.writer.borrow();
        writer.check_invariants();
        self.check_segments_in_order();
        let state = self.0.state.borrow();
        state.cache.check_invariants();
        for (id, stream) in &state.streams {
            stream.check_invariants(*id, writer.last_group());
        }
        assert!(
            state.structures.iter().map(|it| it.0).chain([state.structure_sequence]).is_sorted(),
            "structure records are in the order of their sequences"
        );
    }

    /// The last entry of a stream that the log may have dropped.
    #[inline]
    pub(crate) fn released_through(&self, id: RegionId) -> LogIndex {
        self.with(id, |stream| stream.entries_released).unwrap_or_default()
    }

    #[inline]
    fn check_segments_in_order(&self) {
        let segments = self.0.segments.borrow();
        let live = || segments.live.iter();
        let spare = segments.spare.as_ref().map(|spare| spare.number);
        assert!(
            live().map(|segment| segment.number).chain(spare).is_sorted_by(|a, b| a < b),
            "segments are used in the order of their numbers"
        );
        assert!(
            live().map(|segment| segment.first_group).is_sorted(),
            "a later segment has later groups"
        );
        for segment in live() {
            assert!(segment.number <= segments.last_number, "no number is given twice");
            assert!(segment.end.is_multiple_of(BLOCK as u64), "a group begins on a block");
        }
    }
}

impl Stream {
    #[inline]
    fn check_invariants(&self, id: RegionId, last_group: u64) {
        let edits = self.edits.iter().map(|edit| edit.0);
        assert!(edits.clone().is_sorted_by(|a, b| a < b), "region {id}: edits are in order");
        let latest = [self.generation.sequence, self.hard_state.sequence, self.compacted.sequence];
        assert!(
            edits.chain(latest).all(|sequence| sequence <= self.sequence),
            "region {id}: no record is ahead of its stream's sequence"
        );
        assert!(
            self.entries_released <= self.compacted.value.0,
            "region {id}: only compacted entries are released"
        );
        if let Some(last) = self.slots.get(self.slots.end().previous()) {
            assert!(last.location.group <= last_group, "region {id}: an entry is in a known group");
        }
        self.slots.check_invariants();
    }
}
