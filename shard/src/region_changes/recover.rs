//! Opening the peer of a region that the engine has.

use crate::core::Shard;
use crate::error::ShardError;
use crate::replica::locks::read_locks;
use crate::replica::{Past, Peer};
use pinion_engine::RecoveredRegion;
use pinion_runtime::compiled_once;
use std::rc::Rc;

/// The damaged entries of a region's log that its tables lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Lost {
    Nothing,
    Writes,
    /// The region may have members that this store does not know.
    ChangeOfMembers,
}

impl Shard {
    /// Opens the peer of a region that the engine has found or made. Applies the committed entries
    /// that its tree lacks.
    #[compiled_once(?Send)]
    pub(crate) async fn recover_peer(
        &self,
        found: RecoveredRegion,
        past: Past,
    ) -> Result<Rc<Peer>, ShardError> {
        let log = self.0.engine.log();
        let lost = self.give_up_damaged_entries(&found);
        let roster = self.0.regions.roster().clone();
        let peer = Peer::open(self.0.store, log, &self.0.limits.raft, found, past, roster).await?;
        log.applied(peer.id(), peer.applied().0);
        // Others may have what is lost here.
        let is_broken = || match lost {
            Lost::Nothing => false,
            Lost::Writes => !peer.is_alone(),
            Lost::ChangeOfMembers => true,
        };
        if !is_broken() {
            match self.catch_up(&peer).await {
                Err(error) if error.is_damage() => {
                    if peer.is_applying() {
                        peer.finish_slow();
                    }
                    self.fail_peer(&peer, &error);
                }
                caught_up => caught_up?,
            }
        }
        // Now the peer knows all members that its log names.
        if is_broken() {
            peer.set_broken();
            self.doubt_damaged(&peer);
        } else if lost != Lost::Nothing {
            log.accept_loss(peer.id());
        }
        Ok(peer)
    }

    /// Gives up the damaged entries of a region's log. Returns what the tables lack of them. If
    /// they have all, only the log has to begin behind them, so that no follower gets an empty
    /// entry in the place of a damaged one.
    fn give_up_damaged_entries(&self, found: &RecoveredRegion) -> Lost {
        let (log, region) = (self.0.engine.log(), found.id);
        let (applied, mut lost) = (found.tree.applied().0, Lost::Nothing);
        for index in &found.damaged {
            let kind = log.give_up_entry(region, *index);
            if *index > applied {
                lost = lost.max(match kind {
                    Some(0) => Lost::Writes,
                    _ => Lost::ChangeOfMembers,
                });
                log::error!(
                    "region {region}: entry {index} of the log is damaged. If no other store has \
                     the region, what it wrote is lost"
                );
            }
        }
        let in_tables = found.damaged.iter().filter(|index| **index <= applied).max();
        if let Some((index, term)) =
            in_tables.and_then(|index| Some((*index, log.term(region, *index)?)))
        {
            self.0.engine.compact_log(region, index, term, found.meta.clone());
        }
        lost
    }

    /// Reads what the peer keeps in memory, and applies the committed entries that its tree lacks.
    async fn catch_up(&self, peer: &Rc<Peer>) -> Result<(), ShardError> {
        let (engine, log) = (&self.0.engine, self.0.engine.log());
        peer.recover_stamp(log).await?;
        let region = peer.region().clone();
        peer.set_locks(read_locks(&peer.tree(), &region).await?);
        let mut can_flush = true;
        while peer.queue_replay(log).await? {
            while let Some(slow) = peer.apply_queued(usize::MAX, pinion_runtime::now())? {
                Box::pin(self.apply_slow(peer, slow)).await?;
            }
            log.applied(peer.id(), peer.applied().0);
            match if can_flush { engine.make_room().await } else { Ok(()) } {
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
