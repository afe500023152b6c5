//! Loading entries from disk that Raft needs and that the log no longer has in memory. Followers
//! that are behind need them.

use crate::core::Shard;
use crate::error::ShardError;
use crate::replica::Peer;
use pinion_types::LogIndex;
use std::rc::Rc;
use std::time::Duration;

/// Bytes of entries that are loaded for one follower at a time. Too small: the follower waits for
/// the disk more often. Too large: the entries push newer ones out of memory.
const LOAD_BYTES_MAX: usize = 4 << 20;
/// How long no entries are loaded while damaged ones are removed from the log.
const COMPACTION_WAIT: Duration = Duration::from_secs(1);

impl Shard {
    /// Starts to load the entries that a peer's Raft node needs. Does nothing if a task loads them
    /// already; Raft asks again at every turn. After each piece the node can send it at once,
    /// before newer entries push it out of memory.
    pub(crate) fn load_entries(&self, peer: &Rc<Peer>) {
        if !peer.begins_loading() {
            return;
        }
        let (shard, peer) = (self.clone(), peer.clone());
        pinion_runtime::spawn(async move {
            let log = shard.engine().log();
            let mut after = LogIndex(0);
            while let Some((low, high)) = peer.wanted_entries(after).filter(|_| !peer.is_gone()) {
                let load = async || log.load(peer.id(), low, high, LOAD_BYTES_MAX).await;
                let what = format_args!("region {}: reading its log", peer.id());
                let is_over = || peer.is_gone() || shard.0.shutdown.is_ending();
                let loaded = shard.0.engine.patience().wait_for(what, is_over, load).await;
                // If the entries were compacted in the meantime, Raft finds out when it asks again.
                let is_moot = peer.is_gone()
                    || low < log.first_index(peer.id())
                    || high > log.last_index(peer.id()).next();
                if let (Err(error), false) = (loaded, is_moot) {
                    shard.fail_load(&peer, low, &error.into()).await;
                    break;
                }
                peer.entries_loaded();
                shard.enqueue(&peer);
                after = low;
            }
            peer.ends_loading();
        });
    }

    /// Handles an error that came when entries from `low` on were loaded.
    async fn fail_load(&self, peer: &Rc<Peer>, low: LogIndex, error: &ShardError) {
        let applied = peer.applied();
        if !error.is_damage() || !peer.is_only_voter() || low > applied.0 {
            return self.fail_peer(peer, error);
        }
        // Nobody could replace this peer, and its tree has what the entries wrote.
        log::error!("region {}: its learners get a snapshot instead: {error}", peer.id());
        self.compact_log_through(peer, Some(applied));
        pinion_runtime::sleep(COMPACTION_WAIT).await;
    }
}
