//! Splits of regions: requested by an administrator or because of a region's size, proposed to the
//! region's peers, and applied on each of them.

use crate::cluster::system_region::ClusterCall;
use crate::core::Core;
use crate::core::checks;
use crate::core::mailbox::NoAnswer;
use crate::error::ShardError;
use crate::records::command::NewRegion;
use crate::records::meta::Meta;
use crate::records::metadata;
use crate::region_changes::RegionChanges;
use crate::region_changes::split_flush::flush_replicas;
use crate::replica::{Applying, Peer, PeerHistory, Proposal};
use pinion_capnp::RegionInfo;
use pinion_capnp_server::link::MarkBorders;
use pinion_engine::NewTree;
use pinion_scheduler::merge::SplitCause;
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::key::Zone;
use pinion_types::map::HashSet;
use pinion_types::small_map::SmallMap;
use pinion_types::{CoreId, LogIndex, Outcome, PeerId, Refusal, Region, RegionId};
use std::rc::Rc;
use std::time::Duration;

/// The most keys that one call may split at.
const SPLIT_KEYS_MAX: usize = 256;
/// How long a caller should wait before it splits a region that is moving.
const RETRY_AFTER: Duration = Duration::from_millis(100);

impl RegionChanges {
    /// Splits the regions that contain these callers' keys, at the keys. Then distributes the new
    /// regions over the cores.
    pub(crate) async fn split_at(
        &self,
        zone: Zone,
        keys: Vec<Vec<u8>>,
    ) -> Result<Vec<RegionInfo>, Refusal> {
        if keys.is_empty() || keys.len() > SPLIT_KEYS_MAX {
            return Err(Refusal::invalid(format!(
                "a split takes 1 to {SPLIT_KEYS_MAX} keys, not {}",
                keys.len()
            )));
        }
        let mut by_region: SmallMap<(CoreId, RegionId), Vec<Vec<u8>>> = SmallMap::new();
        let mut kept = Vec::new();
        for key in keys {
            let stored = zone.stored_start(&key);
            let router = self.core.router();
            let route = router.find(&stored).ok_or(Refusal::NoRegionForKey)?;
            if route.region.start == stored {
                kept.push(route.region.id);
                continue;
            }
            checks::key_in_region_exclusive(&route.region, &stored)?;
            by_region.entry((route.core, route.region.id)).or_default().push(stored);
        }
        if let Some(first) = kept.first() {
            if !by_region.is_empty() {
                return Err(metadata::begins_there_already(*first));
            }
            // A border that a store has made by itself stays from now on. Any other is refused.
            let marks = MarkBorders { regions: kept.clone(), cause: None };
            self.cluster.ask_system_region(ClusterCall::MarkBorders(marks)).await?;
        }
        let mut made = Vec::new();
        for ((core, region), mut keys) in by_region {
            keys.cold_sort();
            keys.dedup();
            made.extend(self.split_on(core, region, keys).await?);
        }
        self.spread(&made).await;
        let ids: Vec<RegionId> = made.iter().map(|info| info.region.id).chain(kept).collect();
        Ok(self
            .core
            .all_regions()
            .await?
            .into_iter()
            .filter(|info| ids.contains(&info.region.id))
            .collect())
    }

    async fn split_on(
        &self,
        core: CoreId,
        region: RegionId,
        keys: Vec<Vec<u8>>,
    ) -> Result<Vec<RegionInfo>, Refusal> {
        let split =
            async move |changes: RegionChanges| changes.split_here(region, keys, None).await;
        self.core.call(core, split).await.map_err(NoAnswer::for_write)?
    }

    /// Splits a region of this core at stored keys. A split without a cause is an administrator's.
    pub(crate) async fn split_here(
        &self,
        region: RegionId,
        keys: Vec<Vec<u8>>,
        cause: Option<SplitCause>,
    ) -> Result<Vec<RegionInfo>, Refusal> {
        let peer = splittable(&self.core, region, &keys)?;
        if peer.is_leader() {
            flush_replicas(&self.core, &peer).await?;
        }
        // The region may have changed meanwhile.
        let peer = splittable(&self.core, region, &keys)?;
        let space = self.core.engine().check_space_for_split(region, &keys);
        space.map_err(|error| ShardError::from(error).refusal())?;
        let basis = peer.basis();
        let peers = peer.region().peers.len() as u64;
        let first = self.cluster.allocate_ids((1 + peers) * keys.len() as u64).await?;
        let new: Vec<NewRegion> = keys
            .into_iter()
            .zip((first..).step_by(usize::try_from(1 + peers).expect("a region has few peers")))
            .map(|(start, id)| NewRegion {
                id: RegionId(id),
                peers: (1..=peers).map(|offset| PeerId(id + offset)).collect(),
                start,
            })
            .collect();
        let ids: Vec<RegionId> = new.iter().map(|region| region.id).chain([region]).collect();
        if cause.is_some() {
            let marks = MarkBorders { regions: ids[..new.len()].to_vec(), cause };
            self.cluster.ask_system_region(ClusterCall::MarkBorders(marks)).await?;
        }
        self.proposer.propose(&peer, basis, Proposal::Split(new)).await?;
        Ok(ids
            .into_iter()
            .filter_map(|id| self.core.peer(id))
            .map(|peer| self.core.describe_peer(&peer))
            .collect())
    }

    /// Applies a committed split. The region keeps the part on the left. Each new region gets its
    /// tree in the same group of log records.
    pub(crate) async fn apply_split(
        &self,
        peer: &Rc<Peer>,
        applying: Applying,
        new: Vec<NewRegion>,
    ) -> Result<(), ShardError> {
        if !can_divide(&peer.region(), &new) {
            peer.refuse(applying);
            peer.finish_slow();
            return Ok(());
        }
        let core = &self.core;
        let position = applying.position;
        let (parent, children) = divide(&peer.region(), &new);
        let with_new_end = peer.merge_state().split_in(parent.epoch.version);
        let (mut trees, mut had_peers) = (Vec::new(), HashSet::default());
        for region in &children {
            let own = region
                .peer_on(core.store())
                .expect("the child has a peer on each store of its parent")
                .id;
            if !self.prepare_child(region.id, own).await? {
                log::debug!("core {}: region {} is here without its split", core.id(), region.id);
                continue;
            }
            if core.peer(region.id).is_some() {
                had_peers.insert(region.id);
            }
            // Until the split is applied, no message may create a peer of the new region: not here,
            // and on no other core, which learns sooner that the old region is smaller than where
            // the new one is.
            core.regions().begin_transition(region.id);
            core.settle(region.id);
            let stamp = peer.meta_of(region).stamp;
            let meta = Meta { region: region.clone(), stamp, changed_at: LogIndex(0), own };
            let is_last = region.end == peer.region().end;
            let merges = if is_last { peer.merge_state() } else { with_new_end };
            trees.push(NewTree::of_split(region, meta.encode_with(merges)));
        }
        let kept = Meta { changed_at: position.0, ..peer.meta_of(&parent) };
        let kept = NewTree::of_split(&parent, kept.encode_with(with_new_end));
        log::debug!("core {}: region {} is split at entry {}", core.id(), peer.id(), position.0);
        let split = async || {
            let narrowed = || {
                peer.set_merge_state(with_new_end);
                peer.set_region(parent.clone(), position);
            };
            let (kept, trees) = (kept.clone(), trees.clone());
            core.engine().split(peer.id(), position, kept, trees, narrowed).await
        };
        let what = format_args!("region {}: its split", peer.id());
        let patience = core.engine().patience();
        let recovered = patience.wait_for(what, || core.shutdown().is_ending(), split).await?;
        core.announce(peer);
        for region in recovered {
            // The store may already have had a peer that waited for a snapshot. Such a peer may
            // have promised not to vote, although its data is new.
            let (id, is_new) = (region.id, !had_peers.contains(&region.id));
            let past = if is_new { PeerHistory::None } else { PeerHistory::Unknown };
            let child = self.recover_peer(region, past).await?;
            core.regions().end_transition(id);
            // If the store has forgotten what the old region's peer promised, then also what this
            // one did.
            if core.repair().doubts().is_listed(peer.id(), peer.peer().id) {
                core.repair().doubts().list(id, child.peer().id);
            }
            if peer.feed.is_watched() {
                child.note_reader(child.applied().0);
            }
            core.begin_peer(&child);
            core.deliver_early_request(id);
            // The other stores do not know the new region yet. The leader of the old one is the
            // most likely to be elected.
            if peer.is_leader() && !child.is_doubted() {
                child.lead();
                core.enqueue(&child);
            }
        }
        Peer::answer(applying, || Outcome::Done);
        peer.finish_slow();
        Ok(())
    }
}

/// This core's peer of a region, if the region can be split at these stored keys.
fn splittable(core: &Core, region: RegionId, keys: &[Vec<u8>]) -> Result<Rc<Peer>, Refusal> {
    let busy = Refusal::ServerBusy { retry_after: RETRY_AFTER };
    let peer = core.peer(region).filter(|peer| !peer.is_leaving()).ok_or(busy)?;
    for key in keys {
        checks::key_in_region_exclusive(&peer.region(), key)?;
    }
    Ok(peer)
}

/// Whether the new regions are parts of the region, in order, and each has keys.
fn can_divide(region: &Region, new: &[NewRegion]) -> bool {
    new.iter().all(|new| new.fits(region)) && new.is_sorted_by(|a, b| a.start < b.start)
}

/// Divides a region at the starts of the new regions. Returns what the region keeps, and the new
/// regions. All of them get the next version.
fn divide(region: &Region, new: &[NewRegion]) -> (Region, Vec<Region>) {
    let mut epoch = region.epoch;
    epoch.version += 1;
    let ends = new.iter().skip(1).map(|next| next.start.clone()).chain([region.end.clone()]);
    let children = new
        .iter()
        .zip(ends)
        .map(|(new, end)| Region {
            id: new.id,
            start: new.start.clone(),
            end,
            epoch,
            peers: region
                .peers
                .iter()
                .zip(&new.peers)
                .map(|(there, id)| pinion_types::Peer { id: *id, ..*there })
                .collect(),
        })
        .collect();
    let end = new.first().map_or_else(|| region.end.clone(), |first| first.start.clone());
    (Region { end, epoch, ..region.clone() }, children)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_types::{Epoch, Peer, StoreId};

    #[test]
    fn a_split_leaves_no_gap_and_raises_every_version() {
        let region = Region {
            id: RegionId(1),
            start: b"a".to_vec(),
            end: b"z".to_vec(),
            epoch: Epoch { conf_ver: 1, version: 4 },
            peers: (1..=2)
                .map(|id| Peer { id: PeerId(id), store: StoreId(id), ..Peer::default() })
                .collect(),
        };
        let new = |id, start: &str| {
            let peers = vec![PeerId(id + 1), PeerId(id + 2)];
            NewRegion { id: RegionId(id), peers, start: start.into() }
        };
        assert!(can_divide(&region, &[new(2, "h"), new(5, "p")]));
        for second in ["h", "c", "z"] {
            assert!(!can_divide(&region, &[new(2, "h"), new(5, second)]), "{second}");
        }
        let (left, right) = divide(&region, &[new(2, "h"), new(5, "p")]);
        let peer_stores = |region: &Region| -> Vec<_> {
            region.peers.iter().map(|peer| (peer.id.0, peer.store.0)).collect()
        };
        assert_eq!(
            (peer_stores(&right[0]), peer_stores(&right[1])),
            (vec![(3, 1), (4, 2)], vec![(6, 1), (7, 2)])
        );
        assert_eq!((left.start.as_slice(), left.end.as_slice()), (&b"a"[..], &b"h"[..]));
        assert_eq!((right[0].start.as_slice(), right[0].end.as_slice()), (&b"h"[..], &b"p"[..]));
        assert_eq!((right[1].start.as_slice(), right[1].end.as_slice()), (&b"p"[..], &b"z"[..]));
        assert!([&left, &right[0], &right[1]].iter().all(|part| part.epoch.version == 5));
    }
}
