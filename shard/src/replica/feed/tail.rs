//! The ends of the logs that merges remove.
//!
//! A merge deletes the log of its source, and compacts that of its target. Each store keeps a copy
//! of their last entries in memory, so that a raw watch which was not at their ends can go on.

use crate::records::merge::MergeEntry;
use crate::replica::Peer;
use crate::replica::storage::raft_entry;
use bytes::Bytes;
use pinion_capnp::watch::LogPosition;
use pinion_engine::log::Log;
use pinion_raft::Entry;
use pinion_types::{LogIndex, RegionId, Term};
use std::cell::RefCell;
use std::collections::VecDeque;

/// Bytes of one tail, and of all tails of a core. Too few: a merge ends the watches that are
/// behind. Too many: memory, and the merge waits while they are read.
const TAIL_BYTES_MAX: u64 = 512 << 10;
const TAILS_BYTES_MAX: u64 = 4 << 20;
/// Bytes that a tail and each of its entries count with besides their data.
const TAIL_OVERHEAD_BYTES: u64 = 4 << 10;
const ENTRY_OVERHEAD_BYTES: u64 = 64;

/// The last entries of a log before a freeze or a merge.
#[derive(Clone)]
pub(crate) struct Tail {
    /// The entry before the first one.
    before: (LogIndex, Term),
    /// The entries, each with whether it has had its effect, if that is known.
    entries: Vec<(Entry, Option<bool>)>,
    /// The version of the region's epoch after them.
    pub(crate) version: u64,
    /// The position after the freeze or the merge.
    pub(crate) end: LogPosition,
    /// The source of that merge, and the version in which it was frozen.
    source: Option<(RegionId, u64)>,
    bytes: u64,
}

/// The latest tails of a core.
#[derive(Default)]
pub(crate) struct Tails(RefCell<VecDeque<Tail>>);

impl Tail {
    /// The tail of a source that is frozen. `None` if its log cannot be read, or lacks the freeze.
    pub(crate) async fn of_source(peer: &Peer, log: &Log) -> Option<Self> {
        let mut tail = Self::read(peer, log, peer.log_end()).await?;
        loop {
            let (entry, had_effect) = tail.entries.pop()?;
            if had_effect != Some(false)
                && !entry.kind.is_conf_change()
                && let Ok(Some((header, MergeEntry::Freeze(_)))) = MergeEntry::decode(&entry.data)
            {
                tail.version = header.epoch.version;
                return Some(tail);
            }
        }
    }

    /// The tail of a target that is about to apply a merge, after which it has `version`.
    pub(crate) async fn of_target(
        peer: &Peer,
        log: &Log,
        (merge, version): ((LogIndex, Term), u64),
        source: (RegionId, u64),
    ) -> Option<Self> {
        let mut end = peer.log_end();
        (end.entry, end.version) = (merge, version);
        Some(Self { source: Some(source), ..Self::read(peer, log, end).await? })
    }

    async fn read(peer: &Peer, log: &Log, end: LogPosition) -> Option<Self> {
        let (id, high, version) = (peer.id(), peer.applied().0.next(), peer.log_end().version);
        let bytes_from = |low: LogIndex| {
            log.entry_bytes(id, low, high) + (high.0 - low.0) * ENTRY_OVERHEAD_BYTES
        };
        let mut low = log.first_index(id).min(high);
        while low < high && bytes_from(low) > TAIL_BYTES_MAX {
            low = LogIndex(low.0 + (high.0 - low.0).div_ceil(8));
        }
        let before = (low.previous(), log.term(id, low.previous())?);
        let (mut entries, mut bytes) = (Vec::new(), TAIL_OVERHEAD_BYTES);
        while low < high {
            let read = Box::pin(log.entries(id, low, high, usize::MAX)).await.ok()?;
            low = read.last()?.index.next();
            for entry in read {
                let mut entry = raft_entry(id, entry).ok()?;
                // The data may be a part of a larger buffer.
                entry.data = Bytes::copy_from_slice(&entry.data);
                bytes += entry.data.len() as u64 + ENTRY_OVERHEAD_BYTES;
                let had_effect = peer.feed.had_effect(entry.index);
                entries.push((entry, had_effect));
            }
        }
        Some(Self { before, entries, version, end, source: None, bytes })
    }

    /// The entries that a reader has to read to get from its position to the end. `None` if the
    /// tail does not lead on from there.
    pub(crate) fn after(&self, position: &LogPosition) -> Option<&[(Entry, Option<bool>)]> {
        if self.source == Some((position.region, position.version)) {
            return Some(&[]);
        }
        if position.region != self.end.region || position.version >= self.end.version {
            return None;
        }
        let entries = self.entries.iter().map(|(entry, _)| (entry.index, entry.term));
        let read = [self.before].into_iter().chain(entries).position(|it| it == position.entry)?;
        self.entries.get(read..)
    }
}

impl Tails {
    /// Keeps a tail, and forgets the oldest ones.
    pub(crate) fn keep(&self, tail: Option<Tail>) {
        let mut tails = self.0.borrow_mut();
        tails.extend(tail);
        while tails.iter().map(|tail| tail.bytes).sum::<u64>() > TAILS_BYTES_MAX {
            tails.pop_front();
        }
    }

    /// The latest tail that leads on from a position.
    pub(crate) fn find(&self, position: &LogPosition) -> Option<Tail> {
        self.0.borrow().iter().rev().find(|tail| tail.after(position).is_some()).cloned()
    }
}
