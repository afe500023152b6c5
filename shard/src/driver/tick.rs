//! The clock of the core's Raft nodes.

use crate::core::Shard;

/// A peer without a leader asks whether it is still a member after this many times the least
/// election timeout. By then, a group that can elect a leader has one.
const INQUIRE_ELECTIONS: u32 = 5;

impl Shard {
    /// Ticks every peer that has other members, until the core stops.
    pub(crate) async fn tick(self) {
        let election_ticks = u32::try_from(self.0.limits.raft.election_ticks).unwrap_or(u32::MAX);
        let inquire_ticks = election_ticks.saturating_mul(INQUIRE_ELECTIONS);
        loop {
            pinion_runtime::sleep(self.0.limits.raft.tick).await;
            for peer in self.peers() {
                let rests = peer.is_alone() && peer.is_leader();
                if !rests && !peer.is_silent() && !peer.is_passive() {
                    peer.tick();
                    if peer.is_forgotten(inquire_ticks) {
                        self.inquire(&peer);
                    }
                    if peer.has_work() && peer.takes_turns() {
                        self.enqueue(&peer);
                    }
                }
            }
        }
    }
}
