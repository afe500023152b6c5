//! Up to which timestamp a follower answers reads of transactional keys by itself.
//!
//! The state belongs to one range and one tree. After a split, a merge or a snapshot the follower
//! begins anew.

use super::Peer;
use pinion_runtime::mailbox::oneshot;
use pinion_types::Timestamp;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// What a follower knows for its reads, and the reads that wait for the leader's answer.
#[derive(Default)]
pub(crate) struct ClosedTimestamp {
    /// The version of the region's epoch.
    pub(crate) version: u64,
    /// The tree has every version at or below this timestamp, or the lock that becomes it.
    pub(crate) read_ts: Cell<Timestamp>,
    /// The GC safe point at some time after this state began. The tree's watermark says what was
    /// removed since then, but not what an earlier incarnation or the sender of a snapshot has
    /// removed.
    pub(crate) gc_safe_point: Cell<Option<Timestamp>>,
    pub(crate) waiting: RefCell<Vec<WaitingRead>>,
    /// Whether a question is under way.
    pub(crate) is_asking: Cell<bool>,
}

/// A read that waits for the next question to the leader.
pub(crate) struct WaitingRead {
    pub(crate) read_ts: Timestamp,
    pub(crate) issued_ts: Timestamp,
    /// Is dropped when the question has ended, however it has.
    pub(crate) _ended: oneshot::Sender<()>,
}

impl Peer {
    /// The state for the present range and tree.
    pub(crate) fn closed(&self) -> Rc<ClosedTimestamp> {
        let version = self.region().epoch.version;
        let present = &mut self.reads.borrow_mut().closed;
        present.take_if(|closed| closed.version != version);
        present
            .get_or_insert_with(|| {
                Rc::new(ClosedTimestamp { version, ..ClosedTimestamp::default() })
            })
            .clone()
    }
}
