//! Puts the events of a transactional watch together again.

use pinion_capnp::watch::{Event, WatchBatch};
use pinion_types::Timestamp;
use std::collections::BTreeMap;

/// Turns the batches of one watch into whole transactions, each once and in the order of their
/// commits. It keeps the events that are above the mark, so a program that starts anew
/// goes on [after that mark](pinion_capnp::watch::WatchFrom::After), and not from a position.
#[derive(Debug, Default)]
pub struct Commits {
    /// By `commit_ts` and `start_ts`, and by key.
    pending: BTreeMap<(Timestamp, Timestamp), BTreeMap<Vec<u8>, Event>>,
    mark: Timestamp,
}

/// A transaction's changes within the watched range.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Commit {
    /// When it was committed. Transactions that share this have no key in common.
    pub commit_ts: Timestamp,
    /// Its start. The changes outside of transactions that share `commit_ts` all have 0.
    pub start_ts: Timestamp,
    /// Its changes, in the order of their keys.
    pub events: Vec<Event>,
}

impl Commits {
    /// Takes the next batch, and returns the transactions that its mark completes.
    pub fn push(&mut self, batch: WatchBatch) -> Vec<Commit> {
        for event in batch.events.into_iter().filter(|event| event.commit_ts > self.mark) {
            let changes = self.pending.entry((event.commit_ts, event.start_ts)).or_default();
            changes.insert(event.key.clone(), event);
        }
        self.mark = self.mark.max(batch.mark);
        let later = self.pending.split_off(&(self.mark.next(), Timestamp::ZERO));
        let complete = std::mem::replace(&mut self.pending, later).into_iter();
        complete
            .map(|((commit_ts, start_ts), events)| Commit {
                commit_ts,
                start_ts,
                events: events.into_values().collect(),
            })
            .collect()
    }
}
