//! Applying the entries that need more than the memtable: splits, changes of members, compactions
//! of the log, and conditions whose key is on disk.

use super::merge::Merger;
use crate::error::ShardError;
use crate::region_changes::RegionChanges;
use crate::replica::{Applying, Peer, SlowEntry};
use pinion_types::{LogIndex, Outcome, Term};
use std::rc::Rc;

impl RegionChanges {
    pub(crate) async fn apply_slow(
        &self,
        peer: &Rc<Peer>,
        slow: SlowEntry,
    ) -> Result<(), ShardError> {
        match slow {
            SlowEntry::CompareAndSwap(applying, command) => {
                peer.apply_condition_slowly(applying, command, self.core.engine().patience()).await
            }
            SlowEntry::Split(applying, new) => self.apply_split(peer, applying, new).await,
            SlowEntry::Merge(applying, entry) => {
                Box::pin(Merger(self.clone()).apply(peer, applying, entry)).await
            }
            SlowEntry::Change(applying, change) => {
                self.cluster.apply_change(peer, applying, &change)
            }
            SlowEntry::Compact(applying, index, term) => {
                self.apply_compaction(peer, applying, index, term);
                Ok(())
            }
        }
    }

    /// Compacts the log of this store's peer.
    pub(crate) fn compact_here(&self, peer: &Peer, index: LogIndex, term: Term) {
        let meta = peer.encoded_meta();
        self.core.engine().compact_log(peer.id(), index, term, meta);
        peer.compacted();
    }

    /// Applies a committed compaction of the log.
    fn apply_compaction(&self, peer: &Rc<Peer>, applying: Applying, index: LogIndex, term: Term) {
        self.compact_here(peer, index, term);
        peer.wrote(applying.position);
        Peer::answer(applying, || Outcome::Done);
        peer.finish_slow();
    }
}
