//! The clock of the core's Raft nodes.

use crate::core::Core;
use crate::driver::Driver;
use crate::replica::Peer;
use pinion_capnp_server::link::Liveness;
use pinion_types::{CoreId, StoreId};
use std::rc::Rc;

/// A peer without a leader asks whether it is still a member after this many times the least
/// election timeout. By then, a group that can elect a leader has one.
const INQUIRE_ELECTIONS: u32 = 5;
/// Regions that a core wakes in one tick because of another store: 5,120 a second by default. Too
/// few: the last region waits long for a leader. Too many: the elections fill the links.
const WOKEN_PER_TICK: usize = 256;

impl Driver {
    /// Ticks the peers that are awake, and sends the store's heartbeat.
    /// `on_tick` runs before the peers get each tick.
    pub(crate) async fn tick(self, on_tick: impl Fn()) {
        // After a start all peers are awake. They begin to tick at the rate at which peers wake.
        for ticked_max in (WOKEN_PER_TICK..).step_by(WOKEN_PER_TICK) {
            pinion_runtime::pause(self.core.limits().raft.tick).await;
            self.invariants.step(&self.core);
            on_tick();
            let signs = self.tick_transport();
            let awake = self.core.regions().awake();
            for (done, peer) in awake.iter().take(ticked_max).enumerate() {
                if let Some(next) = awake.get(done + 1) {
                    pinion_runtime::prefetch_all(&**next);
                }
                self.tick_peer(peer);
            }
            // The iteration that sends the heartbeats is queued first, so both share a frame.
            for (store, liveness) in signs {
                if let Some(link) = self.core.transport().link(store) {
                    link.send_liveness(liveness);
                }
            }
        }
    }

    /// Returns the heartbeats that this core must send to other stores.
    fn tick_transport(&self) -> Vec<(StoreId, Liveness)> {
        let timeout = self.core.limits().raft.election_ticks;
        let is_due = self.core.transport().tick(timeout);
        let woken = std::iter::from_fn(|| self.core.next_to_wake()).take(WOKEN_PER_TICK);
        woken.filter_map(|region| self.core.peer(region)).for_each(|peer| self.core.enqueue(&peer));
        match self.core.id() {
            _ if !is_due || self.core.has_failed() => {}
            CoreId(0) => return self.core.transport().heartbeats(self.core.other_cores(), timeout),
            own => {
                self.core
                    .try_tell(CoreId(0), move |core: &Core| core.transport().note_running(own));
            }
        }
        Vec::new()
    }

    fn tick_peer(&self, peer: &Rc<Peer>) {
        let election_ticks = self.core.limits().raft.election_ticks;
        if peer.is_driven() && !self.core.has_failed() {
            // A follower may have caught up since the last entry was applied.
            self.compact_if_due(peer);
            // Other leaders do that with their heartbeats.
            if peer.is_alone() {
                self.cluster.catch_up().review(&self.core, peer);
            }
        }
        peer.release_buffers();
        peer.tick_hibernation(election_ticks);
        let rests = peer.is_hibernating() || (peer.is_alone() && peer.is_leader());
        if rests || peer.is_silent() || peer.is_passive() {
            return;
        }
        peer.tick();
        let election_ticks = u32::try_from(election_ticks).unwrap_or(u32::MAX);
        if peer.is_forgotten(election_ticks.saturating_mul(INQUIRE_ELECTIONS)) {
            self.cluster.inquire(peer);
        }
        self.core.work_queue().enqueue_if_busy(peer);
    }
}
