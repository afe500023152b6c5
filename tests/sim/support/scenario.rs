//! A cluster of five stores, on which a test drives one region step by step.

mod peers;

use super::cluster::{Cluster, Store};
use super::seeds;
use super::store::{QUORUM_READS, limits};
use pinion_capnp::client::{Client, ClientError};
use pinion_capnp::{Context, PeerChange, PeerChangeKind, RawCall, RawReply, RawRequest, admin};
use pinion_runtime::sim::{Config, run};
use pinion_shard::{ShardLimits, testing};
use pinion_types::key::Zone;
use pinion_types::{ColumnFamily, Epoch, Region, RegionId, StoreId};
use std::time::Duration;

pub(crate) const FAMILY: ColumnFamily = ColumnFamily::Default;
pub(crate) const STORES: usize = 5;
/// How long anything may take that is asked for.
pub(crate) const WITHIN: Duration = Duration::from_secs(5);
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(20);

/// A cluster whose raw region has a voter on each of five stores.
pub(crate) struct Scenario<'a> {
    pub(crate) cluster: &'a Cluster<'a>,
    pub(crate) region: RegionId,
}

/// Runs a scenario once for each seed, on stores that give their regions so many voters; 0 leaves
/// them as they are.
pub(crate) fn run_with_replicas(
    seeds: std::ops::Range<u64>,
    replicas: usize,
    scenario: impl AsyncFn(Scenario<'_>) + Send + Sync,
) {
    run_with_limits(seeds, ShardLimits { replicas, ..limits() }, scenario);
}

/// The same, on stores with other limits.
pub(crate) fn run_with_limits(
    seeds: std::ops::Range<u64>,
    limits: ShardLimits,
    scenario: impl AsyncFn(Scenario<'_>) + Send + Sync,
) {
    run_prepared(seeds, limits, || (), scenario);
}

/// The same, with a function that runs on each seed's thread before the stores start.
pub(crate) fn run_prepared(
    seeds: std::ops::Range<u64>,
    limits: ShardLimits,
    prepare: fn(),
    scenario: impl AsyncFn(Scenario<'_>) + Send + Sync,
) {
    for seed in seeds::fixed(seeds) {
        run(Config::new(seed), |simulation| {
            // Every scenario must hold with lease reads too.
            QUORUM_READS.set(QUORUM_READS.get() && seed % 2 == 0);
            prepare();
            let cluster = Cluster::start_with(simulation, &[1; STORES], limits);
            cluster.wait_for_voters(limits.replicas.max(1));
            simulation.block_on(async {
                let region = region_of(&cluster, b"k1").expect("a region has the key");
                let prepared = Scenario { cluster: &cluster, region };
                for index in 0..STORES {
                    prepared.change(index, PeerChangeKind::AddVoter).await;
                }
                // Scenarios about links need them from the start.
                let shards = || cluster.stores.iter().flat_map(Store::shards);
                let know_all = || shards().all(|it| testing::stores_reached(&it) == STORES - 1);
                prepared.wait_for("links between all stores", || know_all().then_some(())).await;
                scenario(prepared).await;
            });
        });
    }
}

/// The region that a leader has a key in.
pub(crate) fn region_of(cluster: &Cluster<'_>, key: &[u8]) -> Option<RegionId> {
    let stored = Zone::Raw.stored(key);
    let mut peers =
        cluster.stores.iter().flat_map(Store::shards).flat_map(|shard| testing::peers(&shard));
    peers.find(|peer| peer.serves && peer.region.contains(&stored)).map(|peer| peer.region.id)
}

impl Scenario<'_> {
    /// The index of the store that leads a region, of those for which `counts`.
    pub(crate) fn leader_among(
        &self,
        region: RegionId,
        counts: impl Fn(usize) -> bool,
    ) -> Option<usize> {
        let leads = |store: &Store| {
            let mut peers = store.shards().into_iter().flat_map(|shard| testing::peers(&shard));
            peers.any(|peer| peer.region.id == region && peer.serves)
        };
        (0..STORES).filter(|index| counts(*index)).find(|index| leads(&self.cluster.stores[*index]))
    }

    pub(crate) async fn wait_for<T>(&self, what: &str, mut is_so: impl FnMut() -> Option<T>) -> T {
        let begun = pinion_runtime::now();
        loop {
            if let Some(found) = is_so() {
                return found;
            }
            assert!(begun.elapsed() < WITHIN, "{what} in time");
            pinion_runtime::sleep(LOOK_EVERY).await;
        }
    }

    pub(crate) async fn leader(&self) -> usize {
        self.wait_for("a leader", || self.leader_among(self.region, |_| true)).await
    }

    /// Asks the leader until it does it.
    pub(crate) async fn ask<T>(
        &self,
        what: &str,
        ask: impl AsyncFn(&Client) -> Result<T, ClientError>,
    ) -> T {
        let begun = pinion_runtime::now();
        loop {
            let client = self.cluster.client(self.leader().await).await.with_timeout(WITHIN);
            match ask(&client).await {
                Ok(done) => return done,
                Err(error) => assert!(begun.elapsed() < 4 * WITHIN, "{what}: {error}"),
            }
            pinion_runtime::sleep(LOOK_EVERY).await;
        }
    }

    pub(crate) async fn change(&self, index: usize, kind: PeerChangeKind) {
        let changes = [PeerChange { store: Store::id(index), kind }];
        self.ask("a change of peers", async |client| {
            client.ask(&admin::ChangePeers { region: self.region, changes: changes.to_vec() }).await
        })
        .await;
    }

    pub(crate) async fn transfer(&self, to: StoreId) {
        self.ask("a transfer", async |client| {
            client.ask(&admin::TransferLeader { region: self.region, to }).await
        })
        .await;
    }

    /// The same scenario of the region that has a key by now.
    pub(crate) async fn half_with(&self, key: &[u8]) -> Self {
        let region =
            self.wait_for("a leader of the key's region", || region_of(self.cluster, key)).await;
        Self { region, cluster: self.cluster }
    }

    /// A region as its leader knows it.
    pub(crate) async fn region_at(&self, id: RegionId) -> Region {
        let index = self.wait_for("its leader", || self.leader_among(id, |_| true)).await;
        let page = self
            .cluster
            .client(index)
            .await
            .ask(&admin::Regions { start: Vec::new(), limit: 0 })
            .await
            .unwrap();
        page.regions
            .into_iter()
            .find(|info| info.region.id == id)
            .expect("its leader has it")
            .region
    }

    /// Does a call on a region's leader, as one who knows the region in an epoch.
    pub(crate) async fn call_region(
        &self,
        id: RegionId,
        epoch: Option<Epoch>,
        call: RawCall,
    ) -> Result<RawReply, ClientError> {
        let index = self.wait_for("its leader", || self.leader_among(id, |_| true)).await;
        let context = Some(Box::new(Context { region: id, epoch, ..Context::default() }));
        self.cluster
            .client(index)
            .await
            .call(&RawRequest { context, ..RawRequest::new(call) })
            .await
    }

    pub(crate) async fn put(&self, key: &[u8], value: &[u8]) {
        self.ask("a put", async |client| client.put(FAMILY, key, value, None).await).await;
    }

    pub(crate) async fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.ask("a get", async |client| client.get(FAMILY, key).await)
            .await
            .map(|value| value.to_vec())
    }

    /// Parts some stores from the others.
    pub(crate) fn part(&self, side: impl Fn(usize) -> bool) {
        for (index, store) in self.cluster.stores.iter().enumerate() {
            for (other, there) in self.cluster.stores.iter().enumerate() {
                if side(index) != side(other) {
                    self.cluster.simulation.block(&store.host, &there.host);
                }
            }
        }
    }
}
