//! Watches at the same position share one read of a large batch (request coalescing).
//!
//! The watchers of a range wake at the same change, and so have the same positions in the logs.
//! They form a *group* while their calls read. The leader encodes a large batch for one of them,
//! and the others take references to its values. Small batches cost less than waiting for them.
//!
//! Transactional watchers differ in their marks. A read skips the changes up to its mark, so it
//! serves only those whose marks are not lower.

use futures_util::FutureExt as _;
use futures_util::future::{LocalBoxFuture, Shared};
use pinion_capnp::watch::{Position, WatchBatch};
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::{Semaphore, SemaphorePermit};
use pinion_types::Timestamp;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

/// The groups of a core.
#[derive(Default)]
pub(in crate::frontend::gateway) struct SharedReads {
    groups: RefCell<BTreeMap<GroupKey, Weak<Group>>>,
    /// Counts the bytes of the batches that groups keep.
    kept_bytes: Semaphore,
}

/// All that decides about a batch, besides the position.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ReadOptions {
    pub(super) is_for_backup: bool,
    pub(super) hides_bounds: bool,
    pub(super) bytes_max: Option<usize>,
}

/// The options, and the position without its marks.
type GroupKey = (ReadOptions, Rc<[u8]>);

/// Ready when a read has succeeded, failed or been dropped.
type ReadEnd = Shared<LocalBoxFuture<'static, ()>>;

struct Group {
    reads: Rc<SharedReads>,
    key: GroupKey,
    /// Whether a member has had a reason to expect a large batch.
    is_large: Cell<bool>,
    /// The marks of the last read that has begun, and its end.
    reading: RefCell<Option<(Marks, ReadEnd)>>,
    kept: RefCell<Option<KeptBatch>>,
}

struct KeptBatch {
    from: Marks,
    batch: WatchBatch,
    _permit: SemaphorePermit,
}

/// The mark of each piece of a position.
#[derive(Clone)]
struct Marks(Vec<Timestamp>);

/// A call's place in its group. The group ends with its last member.
pub(super) struct Member {
    group: Rc<Group>,
    marks: Marks,
}

impl SharedReads {
    /// Adds a call to the group of its position. `None` if the watch does not follow the logs.
    pub(super) fn join(self: &Rc<Self>, options: ReadOptions, position: &[u8]) -> Option<Member> {
        let mut position = Position::decode(position).ok()?;
        if position.pieces.iter().any(|piece| piece.log.is_none() || piece.catch_up.is_some()) {
            return None;
        }
        let marks = position.pieces.iter_mut().map(|piece| std::mem::take(&mut piece.mark));
        let marks = Marks(marks.collect());
        position.is_busy = false;
        let key = (options, position.encode().into());
        let mut groups = self.groups.borrow_mut();
        let group = groups.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let group = Rc::new(Group {
                reads: self.clone(),
                key: key.clone(),
                is_large: Cell::new(false),
                reading: RefCell::new(None),
                kept: RefCell::new(None),
            });
            groups.insert(key, Rc::downgrade(&group));
            group
        });
        Some(Member { group, marks })
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.reads.groups.borrow_mut().remove(&self.key);
    }
}

impl Marks {
    /// Whether a read from these marks has all changes that one from the others has.
    fn cover(&self, others: &Self) -> bool {
        self.0.iter().zip(&others.0).all(|(own, other)| own <= other)
    }
}

impl Member {
    /// Returns another member's batch, or else the result of `read`. It waits for at most one read
    /// of another member, so a batch that cannot be shared is not read by one after the other.
    pub(super) async fn read<E>(
        &self,
        expects_large: bool,
        read: impl AsyncFnOnce() -> Result<WatchBatch, E>,
    ) -> Result<WatchBatch, E> {
        let group = &self.group;
        group.is_large.update(|is_large| is_large || expects_large);
        if let Some(batch) = self.kept_batch() {
            return Ok(batch);
        }
        if !group.is_large.get() {
            return read().await;
        }
        let reading = group.reading.borrow().clone();
        if let Some((_, ended)) = reading.filter(|(from, _)| from.cover(&self.marks)) {
            ended.await;
            if let Some(batch) = self.kept_batch() {
                return Ok(batch);
            }
        }
        let (_is_reading, ended) = oneshot::channel::<()>();
        group.reading.replace(Some((self.marks.clone(), ended.map(drop).boxed_local().shared())));
        read().await
    }

    /// Keeps a large batch of `bytes` for the other members, if the core's groups then keep at most
    /// `bytes_max`. Call it in the poll in which [`Self::read`] ends, before those that wait run.
    pub(super) fn share(&self, batch: &WatchBatch, bytes: usize, bytes_max: usize) {
        let mut kept = self.group.kept.borrow_mut();
        let is_alone = Rc::strong_count(&self.group) == 1;
        if is_alone || kept.as_ref().is_some_and(|kept| kept.from.cover(&self.marks)) {
            return;
        }
        *kept = None;
        let kept_bytes = &self.group.reads.kept_bytes;
        if kept_bytes.taken() + bytes <= bytes_max {
            let (from, batch) = (self.marks.clone(), batch.clone());
            *kept = Some(KeptBatch { from, batch, _permit: kept_bytes.take(bytes) });
        }
    }

    /// The group's batch, if this member may have it. Its own mark does not go back.
    fn kept_batch(&self) -> Option<WatchBatch> {
        let kept = self.group.kept.borrow();
        let batch = &kept.as_ref().filter(|kept| kept.from.cover(&self.marks))?.batch;
        let mark = self.marks.0.iter().copied().min()?;
        // Raw keys have neither marks nor timestamps.
        if mark > Timestamp::ZERO && batch.events.iter().any(|event| event.commit_ts <= mark) {
            return None;
        }
        let mut position = Position::decode(&batch.position).ok()?;
        for piece in &mut position.pieces {
            piece.mark = piece.mark.max(mark);
        }
        Some(WatchBatch::new(batch.events.clone(), position.mark(), position.encode()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_capnp::watch::{Event, EventKind, Keys, LogPosition, Piece};
    use pinion_types::{LogIndex, RegionId, Term};

    const OPTIONS: ReadOptions =
        ReadOptions { is_for_backup: false, hides_bounds: false, bytes_max: None };

    fn position(index: u64, mark: u64) -> Vec<u8> {
        let mut piece = Piece::new(b"xa", b"xb", Timestamp(mark));
        piece.log = Some(LogPosition::after((LogIndex(index), Term(1)), RegionId(1), b"x"));
        Position::new(1, Keys::Transactional, piece).encode()
    }

    #[test]
    fn a_batch_goes_only_to_those_who_lack_exactly_its_changes() {
        let reads = Rc::<SharedReads>::default();
        let join = |options, index, mark| reads.join(options, &position(index, mark)).unwrap();
        let [reader, later] = [10, 15].map(|mark| join(OPTIONS, 5, mark));
        let mut event = Event::new(b"a".to_vec(), EventKind::Delete);
        event.commit_ts = Timestamp(20);
        let batch = |mark| WatchBatch::new(vec![event.clone()], Timestamp(mark), position(6, mark));
        reader.share(&batch(10), 2, 1);
        assert_eq!(later.kept_batch(), None, "it is over the bound");
        reader.share(&batch(10), 1, 1);
        assert_eq!(later.kept_batch(), Some(batch(15)));
        assert_eq!(join(OPTIONS, 5, 9).kept_batch(), None, "the read may have skipped a change");
        assert_eq!(join(OPTIONS, 5, 20).kept_batch(), None, "it has had the change");
        assert_eq!(join(OPTIONS, 4, 15).kept_batch(), None);
        assert_eq!(join(ReadOptions { hides_bounds: true, ..OPTIONS }, 5, 15).kept_batch(), None);
        drop((reader, later));
        assert!(reads.groups.borrow().is_empty() && reads.kept_bytes.taken() == 0);
    }
}
