//! What a core does for stores that are behind: for which of them it keeps entries, and how many
//! pieces of old entries it has on their way.

use crate::cluster::ClusterState;
use crate::core::Core;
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
    limits: Cell<Option<Retention>>,
    /// The stores that the scheduler has declared down.
    down: RefCell<Vec<StoreId>>,
    window: Semaphore<PIECES_MAX>,
    /// Compacted entries that were read for members.
    entries_sent: Cell<u64>,
}

impl CatchUp {
    /// The limits of the log's archive, if it has one.
    pub(crate) fn limits(&self) -> Option<Retention> {
        self.limits.get()
    }

    pub(crate) fn set_limits(&self, limits: Option<Retention>) {
        self.limits.set(limits);
    }

    pub(crate) fn count_sent(&self, entries: usize) {
        self.entries_sent.update(|count| count + entries as u64);
    }

    pub(crate) fn entries_sent(&self) -> u64 {
        self.entries_sent.get()
    }

    /// Waits until another piece may be read.
    pub(crate) async fn permit(&self) -> SemaphorePermit {
        self.window.acquire().await
    }

    /// Lets a leader find out what its members lack.
    pub(crate) fn review(&self, core: &Core, peer: &Peer) {
        if let Some(limits) = self.retention().filter(|_| peer.is_leader()) {
            peer.retain_as_leader(core.engine().log(), &limits, |it| self.is_down(core, it));
        }
    }

    /// Lets a follower learn it from a message.
    pub(crate) fn hear(&self, core: &Core, peer: &Peer, message: &Message) {
        if let Some(limits) = self.retention() {
            peer.retain_as_follower(core.engine().log(), &limits, message);
        }
    }

    /// Whether a peer keeps entries for a member that is away or far behind. They would not move
    /// with it to another core.
    pub(crate) fn depends_on(&self, core: &Core, peer: &Peer) -> bool {
        let is_away = |member: &pinion_types::Peer| {
            member.store != core.store()
                && !core.transport().reachability().is_live(member.store)
                && !self.is_down(core, member.store)
        };
        let is_behind = peer.needed_from().is_some_and(|from| {
            let log = core.engine().log();
            from < log.first_index(peer.id())
                || log.entries_cached(peer.id(), from, peer.applied().0.next(), 0).is_none()
        });
        self.retention().is_some() && (is_behind || peer.region().peers.iter().any(is_away))
    }

    /// Takes the scheduler's list of the stores that are down, on all cores.
    pub(crate) fn learn_down(&self, core: &Core, down: Vec<StoreId>) {
        if *self.down.borrow() == down || self.retention().is_none() {
            return;
        }
        core.tell_all(move |cluster: &ClusterState| {
            cluster.catch_up.down.replace(down.clone());
            // A hibernating leader must tell its followers.
            let retains = |peer: &Rc<Peer>| {
                peer.is_leader() && peer.needed_from().is_some_and(|from| from <= peer.applied().0)
            };
            for peer in cluster.core.peers().into_iter().filter(retains) {
                cluster.core.enqueue(&peer);
            }
        });
    }

    fn retention(&self) -> Option<Retention> {
        self.limits.get().filter(|limits| limits.bytes_max > 0)
    }

    fn is_down(&self, core: &Core, store: StoreId) -> bool {
        self.down.borrow().contains(&store) || core.transport().stores().has_left(store)
    }
}
