//! Snapshots on their way between stores.

use crate::core::regions::Regions;
use crate::region_changes::transfer_limits::TransferLimits;
use pinion_capnp_server::link::{RegionMessage, SnapshotChunk, SnapshotKey};
use pinion_engine::{IncomingSnapshot, RegionSnapshot};
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, Semaphore, SemaphorePermit, now};
use pinion_types::{LogIndex, Refusal, RegionId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// Snapshots that a core receives at the same time.
pub(crate) const RECEIVING_MAX: usize = 4;
/// Snapshots that a core sends at the same time. Further ones wait until Raft asks again.
pub(crate) const SENDING_MAX: usize = 2;
/// Chunks of one snapshot that are in flight at most, and their bytes. A receiver lets no more
/// wait, so a sender needs a new feature to exceed them.
pub(crate) const WINDOW_CHUNKS_MAX: usize = 32;
pub(crate) const WINDOW_BYTES_MAX: usize = 8 << 20;
/// A snapshot that has made no progress for this long may be replaced by another one.
const STILL_MAX: Duration = Duration::from_secs(30);
/// How long a snapshot must lack space before the old replica gives way. Files that are being
/// removed may free enough.
const CRAMPED_MIN: Duration = Duration::from_secs(5);

/// The snapshots that a core receives, has made, and sends.
#[derive(Default)]
pub(crate) struct SnapshotTransfers {
    incoming: RefCell<Vec<Incoming>>,
    /// The positions of the snapshots that have files here, and were not installed.
    uninstalled: RefCell<BTreeMap<RegionId, LogIndex>>,
    sending: Semaphore<SENDING_MAX>,
    /// Where snapshots are copies, a core makes one at a time.
    pub(super) copying: Semaphore<1>,
    pub(super) limits: RefCell<TransferLimits>,
    /// Bytes of the chunks that are sent and not yet acknowledged.
    pub(super) in_flight_bytes: Cell<usize>,
    /// Snapshots that fit only without the old replica, with the first and the last refusal.
    cramped: RefCell<BTreeMap<RegionId, (SnapshotKey, Instant, Instant)>>,
    /// All snapshots whose files exist on this core's disk. A peer that is gone, or has made a
    /// newer snapshot, leaves the older one here.
    made: RefCell<Vec<(RegionId, Rc<RegionSnapshot>)>>,
}

/// A snapshot that is being received.
struct Incoming {
    key: SnapshotKey,
    message: RegionMessage,
    /// `None` while a chunk is being written.
    files: Option<IncomingSnapshot>,
    /// The sizes of the chunks that wait for earlier chunks. Dropping a sender wakes its chunk.
    waiting: Vec<(usize, oneshot::Sender<()>)>,
    is_whole: bool,
    touched: Instant,
}

impl Incoming {
    /// Whether Raft has accepted this snapshot. Then its files are needed whatever the sender does.
    fn is_awaited(&self, regions: &Regions) -> bool {
        let peer = regions.peer(self.key.region);
        self.is_whole && peer.is_some_and(|peer| peer.awaits_snapshot(self.key.index))
    }
}

impl SnapshotTransfers {
    pub(crate) fn set_limits(&self, limits: TransferLimits) {
        self.limits.replace(limits);
    }

    /// Changes this core's copy of the rate that all snapshots of the store share.
    pub(crate) fn set_store_rate(&self, bytes_per_second: u64) {
        self.limits.borrow_mut().snapshot_rate.set(bytes_per_second);
    }

    pub(crate) fn in_flight_bytes(&self) -> usize {
        self.in_flight_bytes.get()
    }

    pub(crate) fn receiving(&self) -> usize {
        self.incoming.borrow().len()
    }

    /// Drops stalled snapshots and an earlier one of this region. Returns whether the core may
    /// receive a snapshot of the region now.
    pub(crate) fn free_slot(&self, region: RegionId, regions: &Regions) -> bool {
        let mut there = self.incoming.borrow_mut();
        there.retain(|incoming| {
            incoming.files.is_none()
                || incoming.is_awaited(regions)
                || (incoming.key.region != region && incoming.touched.elapsed() < STILL_MAX)
        });
        there.len() < RECEIVING_MAX && there.iter().all(|incoming| incoming.key.region != region)
    }

    /// Notes that a snapshot was refused because it fits only without the old replica.
    pub(crate) fn note_cramped(&self, key: SnapshotKey) {
        let mut cramped = self.cramped.borrow_mut();
        let first = cramped.get(&key.region).map_or_else(now, |(_, first, _)| *first);
        cramped.insert(key.region, (key, first, now()));
    }

    /// Removes and returns the snapshots that were refused so for [`CRAMPED_MIN`].
    pub(crate) fn take_cramped(&self) -> Vec<SnapshotKey> {
        let mut cramped = self.cramped.borrow_mut();
        cramped.retain(|_, (_, _, last)| last.elapsed() < STILL_MAX);
        let due = cramped.extract_if(.., |_, (_, first, last)| last.since(*first) >= CRAMPED_MIN);
        due.map(|(_, (key, ..))| key).collect()
    }

    pub(crate) fn begin_receiving(
        &self,
        key: SnapshotKey,
        message: RegionMessage,
        files: IncomingSnapshot,
    ) {
        self.cramped.borrow_mut().remove(&key.region);
        self.uninstalled.borrow_mut().insert(key.region, key.index);
        let incoming = Incoming {
            key,
            message,
            files: Some(files),
            waiting: Vec::new(),
            is_whole: false,
            touched: now(),
        };
        self.incoming.borrow_mut().push(incoming);
    }

    /// Waits until no chunk is being written, and the bytes before this one have come. Chunks may
    /// overtake each other between connections and between cores.
    pub(crate) async fn wait_until_next(&self, chunk: &SnapshotChunk) -> Result<(), Refusal> {
        while let Some(changed) = self.queue(chunk)? {
            if timeout(STILL_MAX, changed).await.is_none() {
                return Err(Refusal::TimedOut);
            }
        }
        Ok(())
    }

    /// Queues a chunk until its snapshot changes. `None` if it has nothing to wait for.
    fn queue(&self, chunk: &SnapshotChunk) -> Result<Option<oneshot::Receiver<()>>, Refusal> {
        let is_early =
            |files: &IncomingSnapshot| files.lacks_bytes_before(chunk.file, chunk.offset);
        let mut there = self.incoming.borrow_mut();
        let incoming = there.iter_mut().find(|incoming| incoming.key == chunk.key);
        let Some(incoming) = incoming.filter(|it| it.files.as_ref().is_none_or(is_early)) else {
            return Ok(None);
        };
        let bytes = incoming.waiting.iter().fold(chunk.data.len(), |sum, (bytes, _)| sum + bytes);
        if incoming.waiting.len() >= WINDOW_CHUNKS_MAX || bytes > WINDOW_BYTES_MAX {
            return Err(Refusal::invalid("too many chunks of a snapshot are in flight"));
        }
        let (wake, changed) = oneshot::channel();
        incoming.waiting.push((chunk.data.len(), wake));
        Ok(Some(changed))
    }

    /// Takes the files out of the list while a chunk is written.
    pub(crate) fn take_files(&self, key: SnapshotKey) -> Result<IncomingSnapshot, Refusal> {
        let mut there = self.incoming.borrow_mut();
        let incoming = there.iter_mut().find(|incoming| incoming.key == key);
        let files = incoming.and_then(|incoming| {
            incoming.touched = now();
            incoming.files.take()
        });
        files
            .ok_or_else(|| Refusal::invalid("there is no such snapshot on its way; offer it again"))
    }

    /// Puts the files back, unless the snapshot was dropped in the meantime.
    pub(crate) fn put_back(&self, key: SnapshotKey, files: IncomingSnapshot, is_whole: bool) {
        let mut there = self.incoming.borrow_mut();
        if let Some(incoming) = there.iter_mut().find(|incoming| incoming.key == key) {
            incoming.files = Some(files);
            incoming.is_whole |= is_whole;
            incoming.waiting.clear();
        }
    }

    /// The Raft message that came with the offer of a snapshot.
    pub(crate) fn message_of(&self, key: SnapshotKey) -> Option<RegionMessage> {
        let there = self.incoming.borrow();
        there.iter().find(|incoming| incoming.key == key).map(|incoming| incoming.message.clone())
    }

    /// Forgets an incoming snapshot, unless Raft has accepted it.
    pub(crate) fn forget(&self, key: SnapshotKey, regions: &Regions) {
        let is_kept = |incoming: &Incoming| incoming.key != key || incoming.is_awaited(regions);
        self.incoming.borrow_mut().retain(is_kept);
    }

    /// Removes and returns the files of a snapshot that has arrived whole.
    pub(crate) fn take_whole(&self, region: RegionId, index: LogIndex) -> Option<IncomingSnapshot> {
        let mut there = self.incoming.borrow_mut();
        let at = there.iter().position(|incoming| {
            incoming.key.region == region && incoming.key.index == index && incoming.is_whole
        });
        let files = there.remove(at?).files;
        self.uninstalled.borrow_mut().remove(&region);
        files
    }

    /// Forgets the snapshots that their peers have overtaken by the log. Returns their regions,
    /// whose received files are of no use.
    pub(crate) fn take_overtaken(&self, regions: &Regions) -> Vec<RegionId> {
        let (mut there, mut overtaken) = (self.incoming.borrow_mut(), Vec::new());
        self.uninstalled.borrow_mut().retain(|region, index| {
            let Some(peer) = regions.peer(*region) else { return false };
            let is_in_use = |incoming: &Incoming| {
                incoming.key.region == *region
                    && (incoming.files.is_none()
                        || incoming.is_awaited(regions)
                        || incoming.touched.elapsed() < STILL_MAX)
            };
            if peer.applied().0 < *index || there.iter().any(is_in_use) {
                return true;
            }
            there.retain(|incoming| incoming.key.region != *region);
            overtaken.push(*region);
            false
        });
        overtaken
    }

    pub(crate) fn sending(&self) -> usize {
        self.sending.taken()
    }

    /// How many snapshots the scheduler should let a store send at this rate each. More would all
    /// be slow, and their logs would have to be kept for long. Twice as many as the store's rate
    /// has space for are allowed, because snapshots rest beside callers.
    pub(crate) fn useful_sends(&self, bytes_per_second: u64) -> u32 {
        let Some(of_store) = self.limits.borrow().snapshot_rate.bytes_per_second() else {
            return u32::MAX;
        };
        let at_full_rate = of_store.checked_div(bytes_per_second).unwrap_or(u64::MAX).max(1);
        u32::try_from(at_full_rate.saturating_mul(2)).unwrap_or(u32::MAX)
    }

    /// Counts a transfer until the result is dropped. Returns `None` if too many are under way.
    pub(crate) fn begin_sending(&self) -> Option<SemaphorePermit> {
        self.sending.try_acquire()
    }

    /// The number of snapshots that have files on this core.
    pub(crate) fn made(&self) -> usize {
        self.made.borrow().len()
    }

    pub(crate) fn add_made(&self, region: RegionId, files: Rc<RegionSnapshot>) {
        self.made.borrow_mut().push((region, files));
    }

    /// Lets the peers forget the snapshots that were not needed for `kept_for`.
    pub(crate) fn forget_unused(&self, kept_for: Duration, regions: &Regions) {
        for peer in self.made.borrow().iter().filter_map(|(region, _)| regions.peer(*region)) {
            peer.snapshots().forget_unused(kept_for);
        }
    }

    /// Removes and returns the snapshots that are neither the latest of a peer nor being sent.
    pub(crate) fn take_unneeded(&self) -> Vec<RegionSnapshot> {
        let mut made = self.made.borrow_mut();
        let unneeded = made.extract_if(.., |(_, files)| Rc::strong_count(files) == 1);
        unneeded.filter_map(|(_, files)| Rc::into_inner(files)).collect()
    }
}
