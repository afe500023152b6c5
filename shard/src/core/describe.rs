//! The store's regions as administrators and clients see them.

use crate::core::Core;
use crate::core::mailbox::NoAnswer;
use crate::replica::Peer;
use pinion_capnp::admin::RegionInfo;
use pinion_types::Refusal;
use pinion_types::cold_sort::ColdSort as _;

impl Core {
    /// All regions of the store, in the order of their keys.
    pub(crate) async fn all_regions(&self) -> Result<Vec<RegionInfo>, Refusal> {
        let mut regions = self.regions_by_core().await?;
        // The cores are asked in turn. A region that moves meanwhile is in no answer, or in two.
        if regions.len() < self.router().iter().count() {
            regions = self.regions_by_core().await?;
        }
        Ok(regions)
    }

    async fn regions_by_core(&self) -> Result<Vec<RegionInfo>, Refusal> {
        let mut regions = self.describe();
        for other in self.other_cores() {
            let described = self.call(other, async |core: Core| core.describe()).await;
            regions.extend(described.map_err(NoAnswer::for_read)?);
        }
        regions.cold_sort_by(|a, b| a.region.start.cmp(&b.region.start));
        regions.dedup_by_key(|info| info.region.id);
        Ok(regions)
    }

    /// All regions of this core that it knows. Of an uninitialized peer not even the keys are
    /// known: whoever looks for a key would take it for the peer of every key.
    pub(crate) fn describe(&self) -> Vec<RegionInfo> {
        let peers = self.peers();
        let known = peers.iter().filter(|peer| !peer.is_uninitialized());
        known.map(|peer| self.describe_peer(peer)).collect()
    }

    pub(crate) fn describe_peer(&self, peer: &Peer) -> RegionInfo {
        let size = peer.tree().size();
        RegionInfo {
            region: peer.region().clone(),
            core: self.id,
            leader: peer.leader(),
            term: peer.term(),
            applied: peer.tree().applied().0,
            approximate_size_bytes: size.bytes(),
            approximate_keys: size.keys,
            peers_pending: peer.pending(),
            is_leader: peer.is_leader(),
            waits_for_voters: peer.is_doubted(),
            is_damaged: peer.tree().is_damaged() || peer.is_broken(),
        }
    }
}
