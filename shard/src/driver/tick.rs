//! The clock of the core's Raft nodes.

use crate::core::Shard;
use crate::core::liveness::WOKEN_PER_TICK;
use crate::replica::Peer;
use std::rc::Rc;

/// A peer without a leader asks whether it is still a member after this many times the least
/// election timeout. By then, a group that can elect a leader has one.
const INQUIRE_ELECTIONS: u32 = 5;

impl Shard {
    /// Ticks the peers that are awake, and sends the store's signs of life.
    pub(crate) async fn tick(self) {
        // After a start all peers are awake. They begin to tick at the rate at which peers wake.
        for ticked_max in (WOKEN_PER_TICK..).step_by(WOKEN_PER_TICK) {
            pinion_runtime::pause(self.0.limits.raft.tick).await;
            self.0.budgets.memory.tick(&self);
            let signs = self.0.liveness.tick(&self);
            let awake = self.0.regions.awake();
            for (done, peer) in awake.iter().take(ticked_max).enumerate() {
                if let Some(next) = awake.get(done + 1) {
                    pinion_runtime::prefetch_all(&**next);
                }
                self.tick_peer(peer);
            }
            // The turn that sends the heartbeats is queued first, so both share a frame.
            for (store, liveness) in signs {
                if let Some(link) = self.link(store) {
                    link.send_liveness(liveness);
                }
            }
        }
    }

    fn tick_peer(&self, peer: &Rc<Peer>) {
        let election_ticks = self.0.limits.raft.election_ticks;
        if peer.takes_turns() && !self.has_failed() {
            // A follower may have caught up since the last entry was applied.
            self.compact_if_due(peer);
            // Other leaders do that with their heartbeats.
            if peer.is_alone() {
                self.0.links.catch_up.review(self, peer);
            }
        }
        peer.release_buffers();
        peer.tick_quiet(election_ticks);
        let rests = peer.is_asleep() || (peer.is_alone() && peer.is_leader());
        if rests || peer.is_silent() || peer.is_passive() {
            return;
        }
        peer.tick();
        let election_ticks = u32::try_from(election_ticks).unwrap_or(u32::MAX);
        if peer.is_forgotten(election_ticks.saturating_mul(INQUIRE_ELECTIONS)) {
            self.inquire(peer);
        }
        self.0.turns.enqueue_if_busy(peer);
    }
}
