//! A peer takes the state in its memory along to another core, so that the other members
//! notice no more than a pause.
//!
//! The leader's clock and latches for transactions stay behind. The new peer begins them as a new
//! leader does, above a fresh timestamp.

use super::Peer;
use super::feed::FeedHandover;
use super::group::PeerLocations;
use super::hibernation::Offer;
use pinion_engine::log::Log;
use pinion_raft::tracker::ProgressState;
use pinion_types::LogIndex;

/// The state of a silent peer, for its successor on another core.
pub(crate) struct Handover {
    node: pinion_raft::Handover,
    locations: PeerLocations,
    offers: Vec<Offer>,
    feed: FeedHandover,
    merged_at: LogIndex,
}

impl Peer {
    /// `None` if the Raft node has work left.
    pub(crate) fn handover(&self) -> Option<Handover> {
        Some(Handover {
            node: self.node.borrow().handover()?,
            locations: self.locations.borrow().clone(),
            offers: self.hibernation.offers.borrow().clone(),
            feed: self.feed.remembered(),
            merged_at: self.merged_at.get(),
        })
    }

    /// Continues in the role of the peer on the old core. This peer has just been opened.
    pub(crate) fn take_over(&self, handover: Handover) {
        self.roster.role_changed.notify();
        self.feed.take_over(handover.feed);
        self.merged_at.set(handover.merged_at);
        self.locations.replace(handover.locations);
        self.hibernation.offers.replace(handover.offers);
        if !self.node.borrow_mut().take_over(handover.node) {
            log::warn!("region {}: its peer starts as a follower on the new core", self.id);
        }
    }

    /// The successor answers for the offers to hibernating followers. To revoke them here would
    /// wake all regions of those stores.
    pub(crate) fn handed_over(&self) {
        self.hibernation.offers.take();
    }

    /// Whether this leader sends a snapshot. A move would make it begin again.
    pub(crate) fn sends_snapshot(&self) -> bool {
        let node = self.node.borrow();
        node.tracker().progress.iter().any(|(_, member)| member.state == ProgressState::Snapshot)
    }

    /// The last entry that need not move. A leader takes along what its followers lack, as far as
    /// that fits into `bytes_max`; they would otherwise need snapshots. It does the same for
    /// watches.
    pub(crate) fn left_behind_through(&self, log: &Log, bytes_max: u64) -> LogIndex {
        let (first, applied) = (log.first_index(self.id), self.applied().0);
        let fits = |matched: &LogIndex| {
            matched.next() >= first
                && *matched < applied
                && log.entry_bytes(self.id, matched.next(), applied.next()) <= bytes_max
        };
        let region = self.region();
        let lagging = region.peers.iter().map(|member| self.matched(member.id)).filter(fits);
        let mut unread = self.feed.compactable_through().max(first.previous()).min(applied);
        while unread < applied && !fits(&unread) {
            unread = LogIndex(unread.0.midpoint(applied.0 + 1));
        }
        lagging.chain([unread]).min().filter(|_| self.is_leader()).unwrap_or(applied)
    }
}
