//! Applying committed entries: at once if possible, in a separate task if an entry needs the disk,
//! and later if the memtables are full or the entries may wait in the core's [`Backlog`].
//!
//! If this store leads a region, its writers wait for space before they propose. If it follows,
//! other stores propose, and a slow disk would let the entries fill the memory. So committed
//! entries stay in the log until there is space. When the log's entries in memory reach
//! [`ENTRIES_FACTOR`] times their budget, a region with entries to apply accepts no more. Its
//! leader sends them again later, or sends a snapshot. Applying the waiting entries needs only this
//! store's disk, so it always goes on.

use crate::driver::Driver;
use crate::driver::backlog::Backlog;
use crate::replica::{Peer, SlowEntry};
use pinion_engine::Engine;
use pinion_raft::Message;
use std::rc::Rc;
use std::time::Duration;

/// Bytes of entries that are applied before the memtables are checked for space again.
const APPLY_BYTES_MAX: usize = 64 << 10;
/// The log's entries in memory may reach this many times their budget before a region that is
/// behind accepts no more entries.
const ENTRIES_FACTOR: usize = 2;
/// How often a follower that waits for compaction looks whether it may go on.
const DEBT_LOOK_EVERY: Duration = Duration::from_millis(20);

/// A leader's writers wait before they propose, so only a follower waits here.
fn waits_for_compaction(engine: &Engine, peer: &Peer) -> bool {
    !peer.is_leader() && engine.has_too_much_debt(peer.id())
}

impl Driver {
    /// Applies the committed entries of peers, or adds them to the backlog. Queues the peers that
    /// have more work.
    pub(super) fn apply_all(&self, peers: &[Rc<Peer>]) {
        let backlog = &self.backlog;
        let may_wait = !self.core.shutdown().is_ending() && !self.holds_too_many_entries();
        let budget = self.core.engine().options().log.cache_bytes / 2;
        for peer in peers {
            let waits =
                || peer.put_off_applying().is_some_and(|new| backlog.add(peer.id(), new, budget));
            if peer.can_apply() && !(may_wait && waits()) {
                backlog.remove(peer.id());
                self.apply(peer);
            }
            self.core.work_queue().enqueue_if_busy(peer);
        }

        if backlog.begin_timer() {
            pinion_runtime::spawn(self.clone().apply_backlog());
        }
    }

    /// Ends the backlog's periods, for as long as entries wait.
    async fn apply_backlog(self) {
        let backlog = &self.backlog;
        loop {
            pinion_runtime::sleep(Backlog::PERIOD).await;
            backlog.end_period();
            while let Some(regions) = backlog.take_due() {
                // If the core has stopped, the next start applies the entries from the log.
                if self.core.shutdown().is_stopping() {
                    return;
                }
                self.core.work_queue().read_clock();
                let peers = regions.into_iter().filter_map(|region| self.core.peer(region));
                self.apply_each(&peers.collect::<Vec<_>>());
                pinion_runtime::after_ready_tasks().await;
            }
            if !backlog.begin_timer() {
                return;
            }
        }
    }

    fn apply_each(&self, peers: &[Rc<Peer>]) {
        for peer in peers.iter().filter(|peer| peer.can_apply()) {
            self.apply(peer);
        }
    }

    /// Applies a peer's committed entries. An entry that needs the disk is applied in a separate
    /// task.
    pub(crate) fn apply(&self, peer: &Rc<Peer>) {
        // An entry must be in the log before it is in the tree, and a core that has failed no
        // longer writes its log.
        if !peer.is_driven() || self.core.has_failed() {
            return;
        }
        let mut applied = Ok(None);
        while matches!(applied, Ok(None)) && peer.can_apply() {
            if !self.core.engine().has_memtable_space(!peer.is_leader()) {
                self.apply_later(peer);
                break;
            }
            if waits_for_compaction(self.core.engine(), peer) {
                self.apply_later(peer);
                break;
            }
            applied = peer.apply_queued(APPLY_BYTES_MAX, self.core.work_queue().now());
        }
        match applied {
            Ok(None) => self.after_applying(peer),
            Ok(Some(slow)) => {
                if matches!(slow, SlowEntry::Split(..) | SlowEntry::Merge(..)) {
                    // The new regions need the votes of the followers, which must split first. A
                    // merge waits for all followers.
                    peer.announce_commit();
                    self.core.work_queue().enqueue_if_busy(peer);
                }
                let (driver, peer) = (self.clone(), peer.clone());
                pinion_runtime::spawn(async move {
                    match driver.changes.apply_slow(&peer, slow).await {
                        Ok(()) => driver.apply(&peer),
                        Err(error) => {
                            // The following entries must not be applied without this one. A core
                            // that stops leaves all of them to the next start.
                            if error.is_damage() {
                                peer.finish_slow();
                            }
                            driver.core.fail_peer(&peer, &error);
                        }
                    }
                });
            }
            Err(error) => self.core.fail_peer(peer, &error),
        }
    }

    /// Applies the peer's entries when the memtables have space, and compaction has caught up.
    fn apply_later(&self, peer: &Rc<Peer>) {
        if peer.wait_for_space() {
            self.held_back.update(|times| times + 1);
            let (driver, peer) = (self.clone(), peer.clone());
            pinion_runtime::spawn(async move {
                while waits_for_compaction(driver.core.engine(), &peer) {
                    pinion_runtime::sleep(DEBT_LOOK_EVERY).await;
                }
                driver.core.engine().wait_for_memtable_space(!peer.is_leader()).await;
                peer.stop_waiting_for_space();
                // If the core has stopped, the next start applies the entries from the log.
                if !driver.core.shutdown().is_stopping() {
                    driver.apply(&peer);
                }
            });
        }
    }

    /// The number of times that committed entries had to wait because the memtables were full.
    pub(crate) fn times_held_back(&self) -> u64 {
        self.held_back.get()
    }

    /// Whether the region accepts no more entries for now: it has entries to apply, and the log
    /// holds too many in memory, or has held them for too long. Entries that are committed without
    /// this store also wait for those of other regions, or a store that was away would take a piece
    /// for each of its regions.
    pub(crate) fn is_behind(&self, peer: &Peer, append: &Message) -> bool {
        if !self.holds_too_many_entries() {
            return peer.has_unapplied() && self.core.engine().log().is_overdue(peer.id());
        }
        let is_old = append.entries.last().is_some_and(|last| last.index <= append.commit);
        let applies = |peer: &Rc<Peer>| {
            peer.is_driven() && peer.can_apply() && !waits_for_compaction(self.core.engine(), peer)
        };
        peer.has_unapplied() || (is_old && self.core.regions().awake().iter().any(applies))
    }

    fn holds_too_many_entries(&self) -> bool {
        let engine = self.core.engine();
        engine.log().cached_bytes() > ENTRIES_FACTOR * engine.options().log.cache_bytes
    }

    /// Reports to Raft, the log and the engine how far the peer has applied its log. Raft may then
    /// have more work for it.
    fn after_applying(&self, peer: &Rc<Peer>) {
        let has_applied = peer.acknowledge_applied();
        let engine = self.core.engine();
        engine.log().applied(peer.id(), peer.tree().applied().0);
        if has_applied {
            engine.after_writes();
        }
        let (now, answered) = (self.core.work_queue().now(), peer.take_answered());
        if answered > 0 && peer.is_only_voter() {
            self.proposer.rounds().group_commit().answered(
                answered,
                now,
                engine.log().fastest_write_time(),
            );
        }
        self.core.work_queue().enqueue_if_busy(peer);
        self.proposer.rounds().note_commits(now);
        if peer.has_grown(self.core.limits().log_entries_max, self.core.limits().log_bytes_max) {
            self.compact_if_due(peer);
        }
    }

    /// Lets a leader propose to compact its log, if the log is long enough.
    pub(super) fn compact_if_due(&self, peer: &Rc<Peer>) {
        if !peer.is_leader() || peer.is_leaving() {
            return;
        }
        let (engine, limits) = (self.core.engine(), self.core.limits());
        let due = peer.compaction_due(engine.log(), limits.log_entries_max, limits.log_bytes_max);
        self.compact_log_through(peer, due);
    }
}
