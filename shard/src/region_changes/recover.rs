//! Opening the peer of a region that the engine has.

use crate::core::Core;
use crate::error::ShardError;
use crate::region_changes::RegionChanges;
use crate::replica::locks::read_locks;
use crate::replica::{Peer, PeerHistory};
use bytes::Bytes;
use pinion_engine::{RecoveredRegion, Stop};
use pinion_runtime::compiled_once;
use pinion_types::{LogIndex, RegionId};
use std::rc::Rc;

/// No entry of the system region gives out more ids.
pub(crate) const IDS_PER_ENTRY_MAX: u64 = 1 << 20;

impl RegionChanges {
    /// Opens the peer of a region that the engine has found or made. Applies the committed entries
    /// that its tree lacks, unless damage stops it.
    #[compiled_once(?Send)]
    pub(crate) async fn recover_peer(
        &self,
        found: RecoveredRegion,
        past: PeerHistory,
    ) -> Result<Rc<Peer>, ShardError> {
        let log = self.core.engine().log();
        let stop = self.core.engine().stop_of(found.id);
        let lacks_entries = self.give_up_damaged_entries(&found);
        let roster = self.core.regions().roster().clone();
        let peer =
            Peer::open(self.core.store(), log, &self.core.limits().raft, found, past, roster)
                .await?;
        log.applied(peer.id(), peer.applied().0);
        if stop == Some(Stop::Manifest) {
            self.core.stop_peer(&peer);
            return Ok(peer);
        }
        // Others may have what is lost here. Without a stop, the loss was accepted before.
        if lacks_entries && (stop.is_some() || !peer.is_alone()) {
            peer.set_lacking();
            return Ok(peer);
        }
        match self.catch_up(&peer).await {
            Err(error) if error.is_damage() => {
                if peer.is_applying() {
                    peer.finish_slow();
                }
                self.core.fail_peer(&peer, &error);
            }
            caught_up => caught_up?,
        }
        // Now the peer knows all members that its log names.
        if stop == Some(Stop::Gap) && peer.is_alone() {
            self.core.stop_peer(&peer);
        } else if stop == Some(Stop::Gap) {
            self.core.doubt_damaged(&peer);
        } else if peer.is_alone() && !peer.is_broken() {
            accept_loss(self, &peer).await?;
        }
        Ok(peer)
    }

    /// Gives up the damaged entries of a region's log. Returns whether the tables lack any. If they
    /// have all, only the log has to begin behind them, so that no follower gets an empty entry in
    /// the place of a damaged one.
    fn give_up_damaged_entries(&self, found: &RecoveredRegion) -> bool {
        let (log, region) = (self.core.engine().log(), found.id);
        let (applied, mut lacks_entries) = (found.tree.applied().0, false);
        for index in found.damaged.iter().filter(|index| **index > applied) {
            log.give_up_entry(region, *index);
            lacks_entries = true;
        }
        let in_tables = found.damaged.iter().filter(|index| **index <= applied).max();
        if let Some(index) = in_tables {
            log.give_up_retained(region, *index);
        }
        if let Some((index, term)) =
            in_tables.and_then(|index| Some((*index, log.term(region, *index)?)))
        {
            self.core.engine().compact_log(region, index, term, found.meta.clone());
        }
        lacks_entries
    }

    /// Reads what the peer keeps in memory, and applies the committed entries that its tree lacks.
    async fn catch_up(&self, peer: &Rc<Peer>) -> Result<(), ShardError> {
        let (engine, log) = (self.core.engine(), self.core.engine().log());
        peer.recover_stamp(log).await?;
        let region = peer.region().clone();
        peer.set_locks(read_locks(&peer.tree(), &region).await?);
        let mut can_flush = true;
        while peer.queue_replay(log).await? {
            while let Some(slow) = peer.apply_queued(usize::MAX, pinion_runtime::now())? {
                Box::pin(self.apply_slow(peer, slow)).await?;
            }
            log.applied(peer.id(), peer.applied().0);
            match if can_flush { engine.make_memtable_space().await } else { Ok(()) } {
                // The log's bound limits the memtables. The engine flushes them after the shortage.
                Err(error) if error.may_pass() => {
                    log::warn!("region {}: its log is replayed into memory: {error}", peer.id());
                    can_flush = false;
                }
                made => made?,
            }
        }
        Ok(())
    }
}

/// Lets the only peer of a region go on without the entries that it has given up, if there are any.
/// An administrator has asked for that, or an earlier release has done it before.
async fn accept_loss(changes: &RegionChanges, peer: &Peer) -> Result<(), ShardError> {
    let (log, id) = (changes.core.engine().log(), peer.id());
    let Some(first) = log.first_lost(id, LogIndex(0)) else { return Ok(()) };
    log::error!("region {id} goes on without its damaged entries, of which {first} is the first");
    log.accept_loss(id);
    if peer.region().start.is_empty() {
        // The lost entries may have given out ids. The first new one makes the floor durable.
        let floor = log.last_index(id).0.saturating_mul(IDS_PER_ENTRY_MAX);
        changes.cluster.ids().raise(floor);
        let changes = changes.clone();
        pinion_runtime::spawn(async move { drop(changes.cluster.allocate_ids(1).await) });
    }
    compact_past_damage(&changes.core, id, peer.encoded_meta()).await?;
    flush_past_damage(&changes.core, id).await
}

/// Lets a region's log begin behind its damaged entries, as far as they are committed. No member
/// and no watch reads them then.
pub(crate) async fn compact_past_damage(
    core: &Core,
    id: RegionId,
    meta: Bytes,
) -> Result<(), ShardError> {
    let log = core.engine().log();
    let through = log.last_damaged(id).unwrap_or_default().min(log.hard_state(id).2);
    if through >= log.first_index(id)
        && let Some(entry) = log.entries(id, through, through.next(), 0).await?.pop()
    {
        core.engine().compact_log(id, through, entry.term, meta);
    }
    Ok(())
}

/// Flushes a region, so that the next start does not need its damaged entries. In a shortage that
/// is left to a later flush.
pub(crate) async fn flush_past_damage(core: &Core, id: RegionId) -> Result<(), ShardError> {
    match core.engine().flush_region(id).await {
        Err(pinion_engine::Error::NoSuchRegion { .. }) => Ok(()),
        Err(error) if error.may_pass() => Ok(()),
        flushed => Ok(flushed?),
    }
}
