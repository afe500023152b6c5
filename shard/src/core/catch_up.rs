//! What a core does for stores that are behind: for which of them it keeps entries, and how many
//! pieces of old entries it has on their way.

use crate::core::Shard;
use crate::options::Retention;
use crate::replica::Peer;
use pinion_raft::Message;
use pinion_runtime::{Semaphore, SemaphorePermit};
use pinion_types::StoreId;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// Pieces that are being read, or are not acknowledged. Too few: a store catches up slowly. Too
/// many: they overflow the queue of its link, and are read again.
const PIECES_MAX: usize = 8;

/// A core's state for the stores that are behind.
#[derive(Default)]
pub(crate) struct CatchUp {
    /// `None` if the log has no archive.
    pub(crate) limits: Cell<Option<Retention>>,
    /// The stores that the scheduler has declared down.
    down: RefCell<Vec<StoreId>>,
    window: Semaphore<PIECES_MAX>,
    /// Compacted entries that were read for members.
    pub(crate) entries_sent: Cell<u64>,
}

impl CatchUp {
    /// Waits until another piece may be read.
    pub(crate) async fn place(&self) -> SemaphorePermit {
        self.window.acquire().await
    }

    /// Lets a leader find out what its members lack.
    pub(crate) fn review(&self, shard: &Shard, peer: &Peer) {
        if let Some(limits) = self.retention().filter(|_| peer.is_leader()) {
            peer.retain_as_leader(shard.engine().log(), &limits, |it| self.is_down(shard, it));
        }
    }

    /// Lets a follower learn it from a message.
    pub(crate) fn hear(&self, shard: &Shard, peer: &Peer, message: &Message) {
        if let Some(limits) = self.retention() {
            peer.retain_as_follower(shard.engine().log(), &limits, message);
        }
    }

    /// Whether a peer keeps entries for a member that is away or far behind. They would not move
    /// with it to another core.
    pub(crate) fn depends_on(&self, shard: &Shard, peer: &Peer) -> bool {
        let is_away = |member: &pinion_types::Peer| {
            member.store != shard.store()
                && !shard.0.transport.reachability().is_live(member.store)
                && !self.is_down(shard, member.store)
        };
        let is_behind = peer.needed_from().is_some_and(|from| {
            let log = shard.engine().log();
            from < log.first_index(peer.id())
                || log.entries_cached(peer.id(), from, peer.applied().0.next(), 0).is_none()
        });
        self.retention().is_some() && (is_behind || peer.region().peers.iter().any(is_away))
    }

    /// Takes the scheduler's list of the stores that are down, on all cores.
    pub(crate) fn learn_down(&self, shard: &Shard, down: Vec<StoreId>) {
        if *self.down.borrow() == down || self.retention().is_none() {
            return;
        }
        shard.tell_all(move |shard| {
            shard.0.catch_up.down.replace(down.clone());
            // A quiet leader must tell its followers.
            let retains = |peer: &Rc<Peer>| {
                peer.is_leader() && peer.needed_from().is_some_and(|from| from <= peer.applied().0)
            };
            shard.peers().into_iter().filter(retains).for_each(|peer| shard.enqueue(&peer));
        });
    }

    fn retention(&self) -> Option<Retention> {
        self.limits.get().filter(|limits| limits.bytes_max > 0)
    }

    fn is_down(&self, shard: &Shard, store: StoreId) -> bool {
        self.down.borrow().contains(&store) || shard.0.transport.stores().has_left(store)
    }
}
