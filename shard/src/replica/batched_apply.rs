//! Applying many small entries of a follower as one write batch.
//!
//! The tree gets the state after the last entry in one step, and never has the states in between.
//! So a lock that one of the entries writes and a later one removes is left out altogether.

use super::states::{Busy, Lifecycle};
use super::{Peer, is_transactional};
use crate::error::ShardError;
use crate::records::command::{self, Header};
use pinion_engine::batch::{BatchView, Operation, WriteBatch};
use pinion_raft::{Entry, Role};
use pinion_txn::Key;
use pinion_types::{ColumnFamily, EpochCheck};

/// A larger entry gains less from others than its copy costs.
const SMALL_BYTES_MAX: usize = 8 << 10;

impl Peer {
    /// Lets the entries wait that were committed since the last call, and returns their bytes.
    /// `None` if they are large, are not plain writes, or somebody may be waiting for them.
    pub(crate) fn put_off_applying(&self) -> Option<usize> {
        // The stores learn of each other from the system region, which is the first one.
        let may_wait = (self.lifecycle.get(), self.busy.get()) == (Lifecycle::Active, Busy::Idle)
            && self.node.borrow().soft_state().role == Role::Follower
            && !self.region().start.is_empty()
            && self.has_no_callers()
            && self.reads.borrow().is_empty();
        if !may_wait {
            return None;
        }
        let queue = self.to_apply.borrow();
        let new = queue.iter().rev().take_while(|entry| entry.index > self.put_off_through.get());
        let bytes = new.map(|entry| small_writes(entry).map(|_| entry.data.len()));
        let bytes = bytes.sum::<Option<usize>>()?;
        self.put_off_through.set(queue.back()?.index);
        Some(bytes)
    }

    fn has_no_callers(&self) -> bool {
        self.proposed.borrow().is_empty() && !self.has_lock_waiters()
    }

    /// Applies the small writes at the front of the queue, until their size reaches `bytes_max`.
    /// Returns their bytes; `None` if there are fewer than two, and nothing was done.
    pub(super) fn apply_together(&self, bytes_max: usize) -> Result<Option<usize>, ShardError> {
        let queue = self.to_apply.borrow();
        if queue.len() < 2 || !self.has_no_callers() {
            return Ok(None);
        }
        let epoch = self.region().epoch;
        let (mut batches, mut count, mut bytes) = (Vec::new(), 0, 0);
        let mut stamp = pinion_types::RegionStamp::default();
        for (entry, (header, writes)) in queue.iter().map_while(|it| Some((it, small_writes(it)?)))
        {
            if bytes >= bytes_max || !header.epoch.matches(epoch, EpochCheck::Version) {
                break;
            }
            if let Some(next) = queue.get(count + 1) {
                pinion_runtime::prefetch_all(&next.data[..next.data.len().min(SMALL_BYTES_MAX)]);
            }
            for batch in writes {
                batches.push(WriteBatch::decode(batch)?);
            }
            count += 1;
            bytes += entry.data.len();
            stamp = header.stamp.max(stamp);
        }
        if count < 2 {
            return Ok(None);
        }
        let last = &queue[count - 1];
        let position = (last.index, last.term);
        assert!(
            last.index.0 == self.applied.get().0.0 + count as u64,
            "entries are applied one after the other"
        );
        self.show_to_witness(queue.range(..count));
        let has_lock = |key: &Key| self.with_locks(|locks| locks.get(key).is_some());
        let merged = merge(&batches, bytes, is_transactional(&self.region()).then_some(has_lock));
        drop(queue);
        self.to_apply.borrow_mut().drain(..count);
        self.take_stamp(stamp);
        self.tree.borrow().write(&merged, position);
        self.follow_locks(merged.view())?;
        self.tell_readers(merged.view(), position.0);
        self.wrote(position);
        Ok(Some(bytes))
    }
}

/// The header and the write batches of a small entry that has nothing else.
pub(super) fn small_writes(entry: &Entry) -> Option<(Header, impl Iterator<Item = &[u8]>)> {
    let is_small = !entry.kind.is_conf_change() && entry.data.len() <= SMALL_BYTES_MAX;
    is_small.then(|| command::decode_writes(&entry.data)).flatten()
}

/// One batch with the effect of all `batches`, which have about `bytes` bytes. In a transactional
/// region, `has_lock` says whether a key is locked before them.
fn merge(
    batches: &[BatchView<'_>],
    bytes: usize,
    has_lock: Option<impl Fn(&Key) -> bool>,
) -> WriteBatch {
    let operations = || batches.iter().flatten();
    let is_range = |operation| matches!(operation, Operation::DeleteRange { .. });
    // The changes of locks move behind all others, which a range deletion does not allow.
    let has_lock = has_lock.filter(|_| !operations().any(is_range));
    let (mut merged, mut locks) = (WriteBatch::with_capacity(bytes), Vec::new());
    for operation in operations() {
        match (has_lock.as_ref().and_then(|_| lock_change(operation)), operation) {
            (Some(change), _) => locks.push(change),
            (_, Operation::Put { family, key, value }) => merged.put(family, key, value),
            (_, Operation::Delete { family, key }) => merged.delete(family, key),
            (_, Operation::DeleteRange { family, start, end }) => {
                merged.delete_range(family, start, end);
            }
        }
    }
    // The sort is stable, so the last change of each lock stays the last.
    locks.sort_by(|a, b| a.0.cmp(&b.0));
    for (key, lock) in locks.chunk_by(|a, b| a.0 == b.0).filter_map(<[_]>::last) {
        match lock {
            Some(lock) => merged.put(ColumnFamily::Lock, key.stored(), lock),
            None if has_lock.as_ref().is_some_and(|has_lock| has_lock(key)) => {
                merged.delete(ColumnFamily::Lock, key.stored());
            }
            None => {}
        }
    }
    merged
}

/// The key and its new lock, if the operation writes or removes a lock.
fn lock_change(operation: Operation<'_>) -> Option<(Key, Option<&[u8]>)> {
    let (stored, lock) = match operation {
        Operation::Put { family: ColumnFamily::Lock, key, value } => (key, Some(value)),
        Operation::Delete { family: ColumnFamily::Lock, key } => (key, None),
        _ => return None,
    };
    // The key of an outcome record ends with a timestamp.
    let (key, None) = Key::parse(stored)? else { return None };
    Some((key, lock))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_runtime::{random_u64, sim};
    use pinion_types::Timestamp;
    use std::collections::BTreeMap;

    type State = BTreeMap<(u8, Vec<u8>), Vec<u8>>;

    fn play(state: &mut State, batch: &WriteBatch) {
        for operation in &batch.view() {
            match operation {
                Operation::Put { family, key, value } => {
                    state.insert((family.as_byte(), key.to_vec()), value.to_vec());
                }
                Operation::Delete { family, key } => {
                    state.remove(&(family.as_byte(), key.to_vec()));
                }
                Operation::DeleteRange { family, .. } => {
                    state.retain(|(of, _), _| *of != family.as_byte());
                }
            }
        }
    }

    fn merged(before: &State, batches: &[WriteBatch]) -> WriteBatch {
        let has_lock =
            |key: &Key| before.contains_key(&(ColumnFamily::Lock.as_byte(), key.stored().to_vec()));
        merge(&batches.iter().map(WriteBatch::view).collect::<Vec<_>>(), 0, Some(has_lock))
    }

    fn random_batch() -> WriteBatch {
        let mut batch = WriteBatch::new();
        for _ in 0..=random_u64() % 3 {
            let key = Key::new(&(random_u64() % 3).to_le_bytes());
            let stored = match random_u64() % 4 {
                0 => key.at(Timestamp(7)),
                _ => key.stored().to_vec(),
            };
            let family = if random_u64().is_multiple_of(3) {
                ColumnFamily::Write
            } else {
                ColumnFamily::Lock
            };
            match random_u64() % 41 {
                0 => batch.delete_range(family, b"", b""),
                1..=20 => batch.delete(family, &stored),
                _ => batch.put(family, &stored, &random_u64().to_le_bytes()),
            }
        }
        batch
    }

    #[test]
    fn a_merged_batch_has_the_effect_of_its_parts() {
        sim::run(sim::Config::new(1), |simulation| {
            simulation.block_on(async {
                let mut state = State::new();
                for round in 0..2000 {
                    let batches: Vec<_> = (0..2 + round % 5).map(|_| random_batch()).collect();
                    let mut at_once = state.clone();
                    play(&mut at_once, &merged(&state, &batches));
                    for batch in &batches {
                        play(&mut state, batch);
                    }
                    assert_eq!(at_once, state, "{batches:?}");
                }
            });
        });
    }

    #[test]
    fn a_lock_that_comes_and_goes_is_not_written() {
        let key = Key::new(b"a");
        let mut batches = [WriteBatch::new(), WriteBatch::new()];
        batches[0].put(ColumnFamily::Lock, key.stored(), b"lock");
        batches[1].delete(ColumnFamily::Lock, key.stored());
        assert!(merged(&State::new(), &batches).is_empty());
    }
}
