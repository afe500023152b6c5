//! From the records that a start reads to the log's index.
//!
//! Records count in the order of their sequences, which is not that of the files. They are
//! collected by stream, one segment at a time, without the hard states that are superseded.

use super::LogState;
use super::format::{ReadBody, ReadRecord};
use super::gaps::{LogGaps, Trail};
use super::slots::{RecordLocation, Slot, Slots};
use super::stream::{Latest, Stream};
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::{LogIndex, RegionId};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The longest hole that gets slots. The entries before a longer one count as missing too.
const HOLE_ENTRIES_MAX: u64 = 1 << 20;

/// The records that were read so far.
#[derive(Default)]
pub(super) struct Replay(BTreeMap<RegionId, Records>);

/// Those of one stream. All but entries are listed as sequence, group and body.
#[derive(Default)]
struct Records {
    entries: Vec<(LogIndex, Slot)>,
    hard_state: Option<(u64, u64, ReadBody)>,
    others: Vec<(u64, u64, ReadBody)>,
    trail: Trail,
}

impl Replay {
    /// Adds a record. Groups come in the order of their numbers.
    pub(super) fn add(&mut self, record: ReadRecord, group: u64) {
        let records = self.0.entry(record.stream).or_default();
        records.trail.add(&record, group);
        let ReadRecord { sequence, body, .. } = record;
        match body {
            ReadBody::Entry { index, term, kind, offset, len, is_whole } => {
                let [offset, len] = [offset, len].map(|it| it.try_into().expect("a group fits"));
                let location = RecordLocation { group, offset, len };
                records.entries.push((index, Slot { term, kind, sequence, location, is_whole }));
            }
            ReadBody::HardState { .. } => {
                if records.hard_state.as_ref().is_none_or(|(there, ..)| *there <= sequence) {
                    records.hard_state = Some((sequence, group, body));
                }
            }
            _ => records.others.push((sequence, group, body)),
        }
    }

    pub(super) fn finish(self, gaps: LogGaps) -> LogState {
        let mut state = LogState::default();
        for (id, Records { mut entries, hard_state, mut others, trail }) in self.0 {
            if trail.may_end_in(&gaps) {
                state.damage.open_ends.insert(id);
            }
            // A record that was written again counts where it stands last: the location that is
            // kept longest. A damaged entry counts only if there is no whole one.
            others.extend(hard_state);
            others.cold_sort_by_key(|(sequence, group, _)| (*sequence, Reverse(*group)));
            others.dedup_by_key(|(sequence, ..)| *sequence);
            entries.sort_by_key(|(_, it)| (it.sequence, !it.is_whole, Reverse(it.location.group)));
            entries.dedup_by_key(|(_, slot)| slot.sequence);
            let mut compactions = Vec::new();
            for (sequence, group, body) in others {
                if matches!(body, ReadBody::Adopt { .. } | ReadBody::Remove) {
                    entries.retain(|(_, slot)| slot.sequence > sequence);
                    compactions.clear();
                } else if let ReadBody::Compact { index, term } = body {
                    compactions.push((index, term));
                }
                state.replay(id, sequence, group, body);
            }
            if let Some((_, last)) = entries.last() {
                let stream = state.streams.entry(id).or_default();
                stream.sequence = stream.sequence.max(last.sequence);
                stream.slots = slots_of(entries, &gaps);
                let first = stream.slots.first();
                stream.before_slots = compactions.into_iter().rfind(|it| it.0.next() == first);
            }
        }
        state.damage.gaps = gaps;
        state
    }
}

/// The entries that lead up to the last one without a hole. Those before a hole were released, and
/// a later entry takes the place of all from its position on. In a log with gaps, a hole may be
/// lost entries instead, and gets damaged slots.
fn slots_of(mut entries: Vec<(LogIndex, Slot)>, gaps: &LogGaps) -> Slots {
    let mut lowest = LogIndex(u64::MAX);
    entries.reverse();
    entries.retain(|(index, _)| {
        let counts = *index < lowest;
        lowest = lowest.min(*index);
        counts
    });
    let distance_max = if gaps.found.is_empty() { 1 } else { HOLE_ENTRIES_MAX };
    let unbroken =
        entries.chunk_by(|later, earlier| later.0.0 - earlier.0.0 <= distance_max).next();
    let mut slots = Slots::default();
    for (index, slot) in unbroken.unwrap_or_default().iter().rev() {
        slots.fill_to(*index);
        slots.put(*index, *slot);
    }
    slots
}

impl LogState {
    fn replay(&mut self, id: RegionId, sequence: u64, group: u64, body: ReadBody) {
        if let ReadBody::Structure(payload) = body {
            self.structure_sequence = sequence;
            self.structures.push((sequence, group, payload));
            return;
        }
        let stream = self.streams.entry(id).or_default();
        stream.sequence = sequence;
        match body {
            ReadBody::HardState { term, vote, commit } => {
                stream.hard_state = Latest { value: (term, vote, commit), sequence, group };
            }
            ReadBody::Compact { index, term } => {
                stream.compacted = Latest { value: (index, term), sequence, group };
            }
            ReadBody::Edit(payload) => stream.edits.push_back((sequence, group, payload)),
            ReadBody::Adopt { generation } => {
                let generation = Latest { value: generation, sequence, group };
                *stream = Stream { sequence, generation, ..Stream::default() };
            }
            ReadBody::Remove => {
                self.streams.remove(&id);
                self.removed.insert(id, sequence);
            }
            ReadBody::Entry { .. } | ReadBody::Structure(_) => {}
        }
    }
}
