//! Changes and inspects the peers of a scenario's region.
//!
//! A peer is looked for where it would be: among those of its store's cores, and in the store's
//! directory. A peer's data is read from that peer alone.

use super::{FAMILY, LOOK_EVERY, Scenario, WITHIN};
use crate::support::cluster::Store;
use pinion_capnp::{
    Context, PeerChangeKind, RawCall, RawReply, RawRequest, ReadFrom, RegionInfo, admin,
};
use pinion_shard::testing::{self, PeerState};
use pinion_types::{LogIndex, Peer, PeerRole, Region, StoreId};
use std::collections::BTreeSet;
use std::time::Duration;

impl Scenario<'_> {
    pub(crate) async fn add(&self, index: usize) {
        self.change(index, PeerChangeKind::AddVoter).await;
    }

    pub(crate) async fn remove(&self, index: usize) {
        self.change(index, PeerChangeKind::Remove).await;
    }

    pub(crate) async fn lead_from(&self, index: usize) {
        self.transfer(Store::id(index)).await;
        self.wait_for("the new leader", || self.leader_among(self.region, |there| there == index))
            .await;
    }

    /// The region as its leader knows it.
    pub(crate) async fn region(&self) -> Region {
        let page = self
            .ask("the regions", async |client| {
                client.ask(&admin::Regions { start: Vec::new(), limit: 0 }).await
            })
            .await;
        let is_asked_for = |info: &RegionInfo| info.region.id == self.region;
        page.regions.into_iter().find(is_asked_for).expect("its leader has it").region
    }

    /// Demands that the region's voters are on these stores, and nobody else is a member.
    pub(crate) async fn demand_voters(&self, indexes: &[usize]) {
        let region = self.region().await;
        let stores: BTreeSet<StoreId> = region.peers.iter().map(|peer| peer.store).collect();
        assert_eq!(stores, indexes.iter().map(|index| Store::id(*index)).collect());
        assert!(region.peers.iter().all(|peer| peer.role == PeerRole::Voter), "{:?}", region.peers);
    }

    /// The member on a store.
    pub(crate) async fn member(&self, index: usize) -> Peer {
        self.region().await.peer_on(Store::id(index)).expect("it is a member")
    }

    /// What a store's own peer says of a key, once it can say what is newest.
    pub(crate) async fn get_on(&self, index: usize, key: &[u8]) -> Option<Vec<u8>> {
        let client = self.cluster.client(index).await;
        let context =
            Context { region: self.region, read_from: ReadFrom::Replica, ..Context::default() };
        let call = RawCall::Get { family: FAMILY, key: key.to_vec() };
        let request = RawRequest { context: Some(Box::new(context)), ..RawRequest::new(call) };
        let begun = pinion_runtime::now();
        loop {
            match client.call(&request).await {
                Ok(RawReply::Value(value)) => return value.map(|value| value.to_vec()),
                Ok(other) => panic!("a read was answered with {other:?}"),
                Err(error) => assert!(
                    begun.elapsed() < WITHIN,
                    "store {index} answers: {error}\n{}",
                    self.states()
                ),
            }
            pinion_runtime::sleep(LOOK_EVERY).await;
        }
    }

    /// The state of the region's peers, a line for each.
    fn states(&self) -> String {
        let shards = self.cluster.stores.iter().flat_map(Store::shards);
        let peers = shards.flat_map(|shard| testing::peers(&shard));
        peers.filter(|peer| peer.region.id == self.region).map(|peer| peer.text + "\n").collect()
    }

    pub(crate) async fn demand_on(&self, index: usize, pairs: &[(&[u8], &[u8])]) {
        for (key, value) in pairs {
            assert_eq!(
                self.get_on(index, key).await.as_deref(),
                Some(*value),
                "on store {}",
                Store::id(index)
            );
        }
    }

    /// Waits until a store has nothing of the region: no peer, no file.
    pub(crate) async fn demand_nothing_on(&self, index: usize) {
        let store = &self.cluster.stores[index];
        let directory = format!("/store/regions/{}", self.region);
        let is_of_region = |path: &str| {
            path.strip_prefix(&directory)
                .is_some_and(|rest| rest.starts_with('/') || rest.starts_with('.'))
        };
        self.wait_for("the removed store lets go of everything", || {
            let mut peers = store.shards().into_iter().flat_map(|shard| testing::peers(&shard));
            let has_peer = peers.any(|peer| peer.region.id == self.region);
            let has_files = store.host.files().iter().any(|(path, _)| is_of_region(path));
            (!has_peer && !has_files).then_some(())
        })
        .await;
    }

    /// Waits until a store's peer is in a state that passes soon.
    pub(crate) async fn meet(&self, index: usize, is_so: impl Fn(&PeerState) -> bool) {
        let begun = pinion_runtime::now();
        loop {
            let shards = self.cluster.stores[index].shards();
            let mut peers = shards.iter().flat_map(testing::peers);
            if peers.any(|peer| peer.region.id == self.region && is_so(&peer)) {
                return;
            }
            assert!(begun.elapsed() < 4 * WITHIN, "the peer comes to that state in time");
            pinion_runtime::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Snapshots that a store's regions have begun with, or gone on from.
    pub(crate) fn installed(&self, index: usize) -> u64 {
        let shards = self.cluster.stores[index].shards();
        shards.iter().map(|shard| shard.engine().statistics().snapshots_installed).sum()
    }

    /// The applied index of the region's peer on a store.
    pub(crate) fn applied_on(&self, index: usize) -> LogIndex {
        let shards = self.cluster.stores[index].shards();
        let mut peers = shards.iter().flat_map(testing::peers);
        peers.find(|peer| peer.region.id == self.region).expect("it is a member").applied
    }
}
