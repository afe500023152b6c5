//! Loading entries from disk that Raft needs and that the log no longer has in memory. Followers
//! that are behind need them.
//!
//! Applied entries are read in pieces and sent at once, past the cache. All regions of a core share
//! one window of pieces, so a store that comes back costs the same memory with any number of them.

use crate::driver::Driver;
use crate::error::ShardError;
use crate::records::merge::MergeEntry;
use crate::replica::Peer;
use crate::replica::storage::raft_entry;
use pinion_raft::{Entry, EntryKind};
use pinion_runtime::SemaphorePermit;
use pinion_types::{LogIndex, PeerId};
use std::rc::Rc;
use std::time::Duration;

/// Bytes of entries that are loaded for one follower at a time. Too small: the follower waits for
/// the disk more often. Too large: memory, and other messages wait behind them.
const LOAD_BYTES_MAX: usize = 512 << 10;
/// How often a piece's task looks whether the piece was acknowledged.
const LOOK_EVERY: Duration = Duration::from_millis(2);
/// How long no entries are loaded while damaged ones are removed from the log.
const COMPACTION_WAIT: Duration = Duration::from_secs(1);

impl Driver {
    /// Starts to load the entries that a peer's Raft node needs. Does nothing if a task loads them
    /// already; Raft asks again at every iteration. After each piece the node can send it at once,
    /// before newer entries push it out of memory.
    pub(crate) fn load_entries(&self, peer: &Rc<Peer>) {
        if !peer.begins_loading() {
            return;
        }
        let (driver, peer) = (self.clone(), peer.clone());
        pinion_runtime::spawn(async move {
            let log = driver.core.engine().log();
            let mut after = LogIndex(0);
            while let Some((low, high)) = peer.wanted_entries(after).filter(|_| !peer.is_gone()) {
                let loaded = load_piece(&driver, &peer, low, high).await;
                // If the entries were compacted in the meantime, Raft finds out when it asks again.
                let is_moot = peer.is_gone()
                    || low < log.first_retained(peer.id())
                    || high > log.last_index(peer.id()).next();
                if let (Err(error), false) = (loaded, is_moot) {
                    driver.fail_load(&peer, low, &error).await;
                    break;
                }
                peer.entries_loaded();
                driver.core.enqueue(&peer);
                after = low;
            }
            peer.ends_loading();
        });
    }

    /// Handles an error that came when entries from `low` on were loaded.
    async fn fail_load(&self, peer: &Rc<Peer>, low: LogIndex, error: &ShardError) {
        let (log, applied) = (self.core.engine().log(), peer.applied());
        if low < log.first_index(peer.id()) {
            log::warn!("region {}: a member gets a snapshot instead: {error}", peer.id());
            log.give_up_retained(peer.id(), log.first_index(peer.id()).previous());
            return peer.entries_loaded();
        }
        if !error.is_damage() || low > applied.0 {
            return self.core.fail_peer(peer, error);
        }
        // The tree has what the entries wrote. `repair::damage` takes them out of the log.
        log::error!("region {}: a member gets a snapshot instead: {error}", peer.id());
        pinion_runtime::sleep(COMPACTION_WAIT).await;
        if !peer.is_gone() {
            peer.entries_loaded();
            self.core.enqueue(peer);
        }
    }
}

/// Reads a piece of the entries in `[low, high)`, and sends it if they are applied.
async fn load_piece(
    driver: &Driver,
    peer: &Rc<Peer>,
    low: LogIndex,
    high: LogIndex,
) -> Result<(), ShardError> {
    let (log, id, patience) =
        (driver.core.engine().log(), peer.id(), driver.core.engine().patience());
    let what = format_args!("region {id}: reading its log");
    let is_over = || peer.is_gone() || driver.core.shutdown().is_ending();
    if low > peer.applied().0 || !peer.is_leader() {
        let load = async || log.load(id, low, high, LOAD_BYTES_MAX).await;
        patience.wait_for(what, is_over, load).await?;
        return Ok(());
    }
    let permit = driver.cluster.catch_up().permit().await;
    if peer.members_at(low).is_empty() {
        return Ok(());
    }
    // Later entries could be replaced while they are read.
    let high = peer.applied().0.next();
    let read = async || log.entries_for_member(id, low, high, LOAD_BYTES_MAX).await;
    let entries = patience.wait_for(what, is_over, read).await?.into_iter();
    let entries: Vec<_> = entries.map(|entry| raft_entry(id, entry)).collect::<Result<_, _>>()?;
    let first = log.first_index(id);
    let compacted = &entries[..entries.partition_point(|entry| entry.index < first)];
    // A replica from an older backup has no tables for the merge. It needs a snapshot.
    if let Some(merge) = compacted.iter().rfind(|entry| is_merge(entry)) {
        log.give_up_retained(id, merge.index);
        return Ok(());
    }
    driver.cluster.catch_up().count_sent(compacted.len());
    let members = peer.members_at(low);
    peer.send_entries(entries);
    let within = driver.core.limits().raft.promise();
    pinion_runtime::spawn(await_answers(peer.clone(), members, low, within, permit));
    Ok(())
}

/// Keeps a piece's permit until the members have answered. A member that has too much to apply
/// drops the piece. It is probed then, so that it gets no more pieces that it would have to reject.
async fn await_answers(
    peer: Rc<Peer>,
    members: Vec<PeerId>,
    low: LogIndex,
    within: Duration,
    _permit: SemaphorePermit,
) {
    let sent = pinion_runtime::now();
    for member in members {
        while peer.awaits_answer(member, low) && sent.elapsed() < within {
            pinion_runtime::sleep(LOOK_EVERY).await;
        }
        if peer.awaits_answer(member, low) || !peer.is_reached(member) {
            peer.report_unreachable(member);
        }
    }
}

fn is_merge(entry: &Entry) -> bool {
    entry.kind == EntryKind::Normal
        && matches!(MergeEntry::decode(&entry.data), Ok(Some((_, MergeEntry::Merge { .. }))))
}
