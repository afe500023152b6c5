//! How much of its Raft log a leader keeps, and for which followers.
//!
//! If the log were compacted past the index of a snapshot in transfer, that snapshot would be
//! useless: its receiver would need another one at once. So the log that follows the latest
//! snapshot is kept until the receivers have caught up. It is not kept longer than the snapshot
//! itself, which is deleted when nobody has needed it for half a minute. The kept part has its own
//! bounds, so that a receiver which is slower than the region's writers does not fill the disk.

use super::Peer;
use pinion_engine::log::Log;
use pinion_raft::Storage;
use pinion_types::{LogIndex, PeerId, Term};
use std::cell::Cell;

/// The log may grow to this many times its normal size for a slow follower.
const SLOW_FACTOR: u64 = 4;
/// A compaction removes at least one part in so many of the log. It is an entry itself, so frequent
/// small compactions would be wasteful.
const LEAST_PART: u64 = 8;
/// The log may grow to this many times its normal number of entries for the receivers of a
/// snapshot. Too small: a region with many small entries is sent again and again. Too large: memory
/// for the index of the log, 24 bytes an entry.
const FILL_ENTRIES_FACTOR: u64 = 16;
/// For the receivers of a snapshot the log may grow by this many times the snapshot's bytes beyond
/// the bound for slow followers. So the region may be written this many times faster than its
/// snapshot is sent. Too small: a region with many writes is sent again and again. Too large: disk
/// space.
const FILL_BYTES_FACTOR: u64 = 2;

/// Between ticks, the log is measured when it has grown by one part in so many of a bound.
const MEASURED_PART: u64 = 16;

/// The entries and bytes that were applied since the log was last measured.
#[derive(Default)]
pub(super) struct Growth(Cell<(u64, u64)>);

impl Growth {
    pub(super) fn add_entry(&self, len: usize) {
        self.0.update(|(entries, bytes)| (entries + 1, bytes + len as u64));
    }
}

/// Whether the log is about to be compacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Compaction {
    /// No.
    None,
    /// A compaction is proposed, and not applied yet.
    Proposed,
    /// Raft refused the proposal. It may be made again after the next tick.
    Refused,
}

impl Peer {
    /// Whether [`Self::compaction_due`] should be asked before the next tick.
    pub(crate) fn has_grown(&self, entries_max: u64, bytes_max: u64) -> bool {
        let (entries, bytes) = self.growth.0.get();
        entries >= entries_max / MEASURED_PART || bytes >= bytes_max / MEASURED_PART
    }

    /// Returns the position to compact the log through, if this peer leads and the applied entries
    /// exceed `entries_max` or `bytes_max`. Followers that can be reached are waited for until the
    /// log is [`SLOW_FACTOR`] times as long; then they get a snapshot. Receivers of a snapshot are
    /// waited for until the log reaches [`FILL_ENTRIES_FACTOR`] times as many entries, or exceeds
    /// the bytes by [`FILL_BYTES_FACTOR`] times the snapshot's. Returns the position once, until
    /// that compaction is applied.
    pub(crate) fn compaction_due(
        &self,
        log: &Log,
        entries_max: u64,
        bytes_max: u64,
    ) -> Option<(LogIndex, Term)> {
        self.growth.0.take();
        let (first, applied) = (log.first_index(self.id), self.applied.get().0);
        // A replica from an older backup has no tables for the merge. It needs a snapshot.
        let merged_at = self.merged_at.get();
        if merged_at >= first
            && self.slowest_match().min(self.feed.compactable_through()) >= merged_at
        {
            return self.compaction_through(first, merged_at);
        }
        let entries = applied.0.saturating_sub(first.0);
        let bytes = log.entry_bytes(self.id, first, applied.next());
        let is_over = |factor: u64| {
            entries > entries_max.saturating_mul(factor)
                || (bytes > bytes_max.saturating_mul(factor) && entries > 1)
        };
        self.snapshots.forget_filled(|peer| {
            let matched = self.matched(peer);
            matched.0.saturating_add(entries_max) < applied.0
                || log.entry_bytes(self.id, matched.next(), applied.next()) > bytes_max
        });
        if !is_over(1) || !self.is_leader() {
            return None;
        }
        let slowest = if is_over(SLOW_FACTOR) { applied } else { self.slowest_match() };
        let filled = self.filled_through(first, |snapshot_bytes| {
            let bytes_max = bytes_max.saturating_mul(SLOW_FACTOR);
            entries <= entries_max.saturating_mul(FILL_ENTRIES_FACTOR)
                && bytes
                    <= bytes_max.saturating_add(snapshot_bytes.saturating_mul(FILL_BYTES_FACTOR))
        });
        let mut through =
            applied.min(slowest).min(filled).min(self.unread(first, is_over(SLOW_FACTOR)));
        // The readers of the leader before may be on their way to this one.
        let middle = LogIndex(first.0.midpoint(applied.0));
        if !self.is_alone() && log.term(self.id, middle) != Some(self.term()) {
            through = through.min(middle);
        }
        if through.0 < first.0 + entries / LEAST_PART {
            return None;
        }
        self.compaction_through(first, through)
    }

    /// Returns the position to compact the log through because the core's log exceeds its bound by
    /// `bytes_past`: everything that is applied. What the receivers of a snapshot need is kept
    /// until the excess is [`FILL_BYTES_FACTOR`] times the snapshot's bytes. Without an excess,
    /// followers that can be reached are waited for too. Returns the position once, until that
    /// compaction is applied.
    pub(crate) fn compaction_past_bound(
        &self,
        log: &Log,
        bytes_past: u64,
    ) -> Option<(LogIndex, Term)> {
        let first = log.first_index(self.id);
        let filled = match self.is_leader() {
            true if bytes_past == 0 => {
                self.slowest_match().min(self.filled_through(first, |_| true))
            }
            true => self.filled_through(first, |bytes| {
                bytes_past <= bytes.saturating_mul(FILL_BYTES_FACTOR)
            }),
            false => LogIndex(u64::MAX),
        };
        let through = self.applied.get().0.min(filled).min(self.unread(first, bytes_past > 0));
        self.compaction_through(first, through)
    }

    /// The index through which watches allow a compaction. If the log is too long, they keep at
    /// most its later half.
    fn unread(&self, first_index: LogIndex, is_too_long: bool) -> LogIndex {
        let middle = LogIndex(first_index.0.midpoint(self.applied.get().0.0));
        self.feed.compactable_through().max(if is_too_long { middle } else { LogIndex(0) })
    }

    /// The lowest index that all receivers of the latest snapshot have, or will have when it has
    /// arrived. A receiver that the log no longer reaches does not count. No bound if `may_wait`
    /// refuses a snapshot of this size.
    fn filled_through(&self, first_index: LogIndex, may_wait: impl Fn(u64) -> bool) -> LogIndex {
        let everything = LogIndex(u64::MAX);
        match self.snapshots.latest() {
            Some((index, bytes, receivers)) if may_wait(bytes) => {
                let filled = |peer| self.matched(peer).max(index);
                match receivers {
                    Some(receivers) => {
                        let filled = receivers.iter().map(|receiver| filled(receiver.peer));
                        filled.filter(|through| through.next() >= first_index).min()
                    }
                    None if index.next() < first_index => None,
                    // The snapshot was not sent yet. It is meant for one of the members that are
                    // behind it.
                    None => self.region.borrow().peers.iter().map(|member| filled(member.id)).min(),
                }
                .unwrap_or(everything)
            }
            _ => everything,
        }
    }

    /// The index up to which a member has the log. No bound for a peer that is no member.
    pub(crate) fn matched(&self, peer: PeerId) -> LogIndex {
        let node = self.node.borrow();
        node.tracker()
            .progress
            .get(peer)
            .map_or(LogIndex(u64::MAX - 1), |progress| progress.matched)
    }

    fn compaction_through(
        &self,
        first_index: LogIndex,
        through: LogIndex,
    ) -> Option<(LogIndex, Term)> {
        // Raft may still ask for entries that were not reported to it as applied.
        let node = self.node.borrow();
        let through = through.min(node.applied());
        if through < first_index {
            return None;
        }
        let term = node.storage().term(through).ok()?;
        if self.compaction.get() != Compaction::None {
            return None;
        }
        self.compaction.set(Compaction::Proposed);
        Some((through, term))
    }

    /// The outcome of a proposed compaction is not known any more.
    pub(super) fn forget_compaction(&self) {
        self.compaction.set(Compaction::None);
    }

    /// The log was compacted.
    pub(crate) fn compacted(&self) {
        self.compaction.set(Compaction::None);
    }
}
