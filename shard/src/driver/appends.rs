//! Divides the records of an iteration into appends that the log accepts.
//!
//! Nearly always one append holds the whole iteration. If many regions catch up at once, or several
//! of the largest calls come together, the records can take more than half of a segment. A crash
//! between two appends then loses the later ones, as it may lose any write that is not
//! acknowledged. One rule must hold: no hard state in the log has a commit index above the entries
//! that are in the log with it.

use pinion_engine::log::Record;
use pinion_types::LogIndex;

/// Divides the records of an iteration into appends of at most `bytes_max`; a larger record is
/// alone in its append. The records of each peer stay together, with its hard state first. There is
/// at least one append, and all but the last are full.
pub(crate) fn in_appends(records: Vec<Record<'_>>, bytes_max: usize) -> Vec<Vec<Record<'_>>> {
    if size(&records) <= bytes_max {
        return vec![records];
    }
    let mut appends = Appends { done: Vec::new(), current: Vec::new(), bytes: 0, bytes_max };
    let mut records = records.into_iter().peekable();
    while let Some(record) = records.next() {
        let following = records.peek().and_then(first_index);
        match (record, following) {
            // The peer's entries may end up in several appends. Until the last of them is written,
            // only what was there before counts as committed.
            (Record::HardState { stream, term, vote, commit }, Some(first)) if commit >= first => {
                appends.push(Record::HardState { stream, term, vote, commit: first.previous() });
                while let Some(entry) = records.next_if(|next| first_index(next).is_some()) {
                    appends.push(entry);
                }
                appends.push(record);
            }
            _ => appends.push(record),
        }
    }
    appends.done.push(appends.current);
    appends.done
}

/// The index of an entry.
fn first_index(record: &Record<'_>) -> Option<LogIndex> {
    match record {
        Record::Entry { index, .. } => Some(*index),
        _ => None,
    }
}

fn size(records: &[Record<'_>]) -> usize {
    records.iter().map(Record::encoded_len).sum()
}

struct Appends<'a> {
    done: Vec<Vec<Record<'a>>>,
    current: Vec<Record<'a>>,
    bytes: usize,
    bytes_max: usize,
}

impl<'a> Appends<'a> {
    fn push(&mut self, record: Record<'a>) {
        let len = record.encoded_len();
        if self.bytes + len > self.bytes_max && !self.current.is_empty() {
            self.done.push(std::mem::take(&mut self.current));
            self.bytes = 0;
        }
        self.bytes += len;
        self.current.push(record);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use pinion_types::{RegionId, Term};
    use std::collections::BTreeMap;

    fn state(stream: u64, commit: u64) -> Record<'static> {
        Record::HardState {
            stream: RegionId(stream),
            term: Term(3),
            vote: 1,
            commit: LogIndex(commit),
        }
    }

    fn entry(stream: u64, index: u64, payload: &Bytes) -> Record<'_> {
        Record::Entry {
            stream: RegionId(stream),
            index: LogIndex(index),
            term: Term(3),
            kind: 0,
            payload,
        }
    }

    #[test]
    fn what_fits_is_one_append() {
        let payload = Bytes::from(vec![0; 100]);
        let records = vec![state(1, 9), entry(1, 9, &payload), state(2, 4)];
        let bytes = size(&records);
        assert_eq!(in_appends(records.clone(), bytes).len(), 1);
        assert!(in_appends(records, bytes - 1).len() > 1);
    }

    #[test]
    fn whatever_the_bound_no_append_is_over_it_and_none_ends_with_more_committed_than_there_is() {
        let payload = Bytes::from(vec![0; 100]);
        let mut records = Vec::new();
        for stream in 1..4 {
            records.push(state(stream, 14));
            records.extend((10..16).map(|index| entry(stream, index, &payload)));
        }
        for bytes_max in (200..size(&records)).step_by(50) {
            let appends = in_appends(records.clone(), bytes_max);
            assert!(appends.len() > 1);
            let (mut last, mut committed) = (BTreeMap::new(), BTreeMap::new());
            for append in &appends {
                assert!(size(append) <= bytes_max);
                for record in append {
                    match record {
                        Record::Entry { stream, index, .. } => {
                            let before = last.insert(*stream, *index).unwrap_or(LogIndex(9));
                            assert_eq!(before.next(), *index);
                        }
                        Record::HardState { stream, commit, .. } => {
                            committed.insert(*stream, *commit);
                        }
                        _ => unreachable!(),
                    }
                }
                for (stream, commit) in &committed {
                    assert!(
                        last.get(stream).copied().unwrap_or(LogIndex(9)) >= *commit,
                        "{bytes_max}"
                    );
                }
            }
            assert!(last.values().all(|index| *index == LogIndex(15)) && last.len() == 3);
            assert!(
                committed.values().all(|commit| *commit == LogIndex(14)) && committed.len() == 3
            );
        }
    }
}
