//! Stores of their real size on a fast network, and the sums of their work.

use crate::support::cluster::{Cluster as Stores, Store};
use crate::support::store::{FULL_SIZE, PORT, QUORUM_READS, WITH_GATEWAYS, limits};
use futures_util::future::join_all;
use pinion_capnp::client::Client;
use pinion_client::{Cluster, Options, Zone};
use pinion_runtime::sim::{Config, Host, meter, run};
use pinion_runtime::{now, sleep};
use pinion_shard::{AdmissionLimits, Shard, ShardLimits, testing};
use pinion_sim as allocator;
use pinion_types::{PeerRole, StoreId};
use std::cell::Cell;
use std::net::SocketAddr;
use std::time::Duration;

/// The connections of a load, as in `cargo xtask bench regions`.
pub(super) const CONNECTIONS: usize = 4;

/// The work of all stores for one operation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Counts {
    pub(super) allocations: f64,
    pub(super) tasks: f64,
    /// Each entry counts once, not once for each replica.
    pub(super) entries: f64,
    pub(super) syncs: f64,
    pub(super) frames: f64,
    pub(super) inserts: f64,
    /// Those of clients count too.
    pub(super) packets: f64,
}

impl Counts {
    fn named(self) -> [(&'static str, f64); 6] {
        [
            ("allocations", self.allocations),
            ("tasks", self.tasks),
            ("entries", self.entries),
            ("syncs", self.syncs),
            ("frames", self.frames),
            ("index inserts", self.inserts),
        ]
    }

    /// The mean of several runs.
    pub(super) fn mean(runs: &[Self]) -> Self {
        let count = f64::from(u32::try_from(runs.len()).unwrap());
        let mean = |field: fn(&Self) -> f64| runs.iter().map(field).sum::<f64>() / count;
        Self {
            allocations: mean(|run| run.allocations),
            tasks: mean(|run| run.tasks),
            entries: mean(|run| run.entries),
            syncs: mean(|run| run.syncs),
            frames: mean(|run| run.frames),
            inserts: mean(|run| run.inserts),
            packets: mean(|run| run.packets),
        }
    }

    /// The bounds are in the order of the fields.
    #[track_caller]
    pub(super) fn assert_within(self, bounds: [f64; 6]) {
        for ((name, count), bound) in self.named().into_iter().zip(bounds) {
            assert!(count <= bound, "{count:.3} {name} for an operation; the bound is {bound}");
        }
    }
}

/// A cluster and its clients.
pub(super) struct TestBed {
    shards: Vec<Shard>,
    pub(super) hosts: Vec<Host>,
    /// Our client, which sends each call to its leader.
    pub(super) ours: Vec<Cluster>,
    /// Connections to the first store. Their calls have the bytes of a stock library's.
    pub(super) stock: Vec<Client>,
    /// The first store's address.
    pub(super) address: SocketAddr,
}

/// The key of a record. Records are spread evenly over the regions.
pub(super) fn key(record: u64) -> Vec<u8> {
    key_at(record.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// The key at a position of the key space.
pub(super) fn key_at(position: u64) -> Vec<u8> {
    format!("user{position:016x}").into_bytes()
}

impl TestBed {
    /// Runs `test` on stores of one core, with the leaders of a zone's regions spread over them.
    pub(super) fn run<T: Send>(
        stores: usize,
        zone: Zone,
        regions: u64,
        test: impl AsyncFn(&Self) -> T + Sync,
    ) -> T {
        Self::run_with_cores((stores, 1), zone, regions, test)
    }

    /// The same with so many cores in each store.
    pub(super) fn run_with_cores<T: Send>(
        layout: (usize, u16),
        zone: Zone,
        regions: u64,
        test: impl AsyncFn(&Self) -> T + Sync,
    ) -> T {
        Self::run_cluster(1, || {}, layout, zone, regions, async |bed, _| test(bed).await)
    }

    /// The same twice: with lease reads and the first bounds, and with quorum reads and the second.
    pub(super) fn run_with_both_reads<B: Copy + Sync>(
        layout: (usize, u16),
        zone: Zone,
        regions: u64,
        bounds: [B; 2],
        test: impl AsyncFn(&Self, B) + Sync,
    ) {
        for (has_quorum_reads, bounds) in [false, true].into_iter().zip(&bounds) {
            println!("with {} reads", if has_quorum_reads { "quorum" } else { "lease" });
            let prepare = || QUORUM_READS.set(has_quorum_reads);
            let test = async |bed: &Self, _: &mut Stores<'_>| test(bed, *bounds).await;
            Self::run_cluster(1, prepare, layout, zone, regions, test);
        }
    }

    /// The same for a test that stops or adds stores. `prepare` runs before the stores start.
    pub(super) fn run_cluster<T: Send>(
        seed: u64,
        prepare: impl Fn() + Sync,
        (stores, cores): (usize, u16),
        zone: Zone,
        regions: u64,
        test: impl AsyncFn(&Self, &mut Stores<'_>) -> T + Sync,
    ) -> T {
        let micros = Duration::from_micros;
        let config = Config {
            io_latency: micros(150)..micros(250),
            network_delay: micros(30)..micros(80),
            socket_buffer_bytes: 1 << 20,
            short_transfer_percent: 0,
            ..Config::new(seed)
        };
        run(config, |simulation| {
            meter::run_steadily();
            FULL_SIZE.set(true);
            WITH_GATEWAYS.set(true);
            prepare();
            let limits = ShardLimits {
                admission: AdmissionLimits { calls_max: 8192, bytes_max: 64 << 20 },
                log_entries_max: 10_000,
                log_bytes_max: 64 << 20,
                ..limits()
            };
            let mut cluster = Stores::start_with(simulation, &vec![cores; stores], limits);
            let hosts = cluster.stores.iter().map(|store| store.host.clone()).collect();
            let shards = cluster.stores.iter().flat_map(Store::shards).collect();
            simulation.block_on(async {
                let bed = Self::connect(hosts, shards).await;
                bed.spread(stores, zone, regions).await;
                test(&bed, &mut cluster).await
            })
        })
    }

    async fn connect(hosts: Vec<Host>, shards: Vec<Shard>) -> Self {
        let (mut ours, mut stock, address) = (Vec::new(), Vec::new(), hosts[0].address(PORT));
        for _ in 0..CONNECTIONS {
            ours.push(Cluster::connect(&[address], Options::default()).await.unwrap());
            stock.push(Client::connect(address).await.unwrap());
        }
        Self { shards, hosts, ours, stock, address }
    }

    async fn spread(&self, stores: usize, zone: Zone, regions: u64) {
        let client = &self.ours[0];
        let lacks_voters = |peer: &testing::PeerState| {
            peer.region.peers.iter().filter(|it| it.role == PeerRole::Voter).count() < stores
        };
        let first_store = &self.shards[..self.shards.len() / stores];
        while first_store.iter().flat_map(testing::peers).any(|peer| lacks_voters(&peer)) {
            sleep(Duration::from_millis(100)).await;
        }
        let borders: Vec<_> = (0..regions).map(|it| key_at(u64::MAX / regions * it)).collect();
        client.split_in(zone, &borders).await.unwrap();
        sleep(Duration::from_secs(1)).await;
        let all = client.regions().await.unwrap();
        for (info, store) in all.iter().zip((1..=stores as u64).cycle()) {
            client.transfer_leader(info.region.id, StoreId(store)).await.unwrap();
        }
        sleep(Duration::from_secs(1)).await;
    }

    /// Gives each core the smallest cache.
    pub(super) fn shrink_caches(&self) {
        self.shards.iter().for_each(|shard| shard.engine().cache().set_budget(0));
    }

    /// The blocks that all cores have read from disk.
    pub(super) fn cache_misses(&self) -> u64 {
        self.shards.iter().map(|shard| shard.engine().cache().stats().misses).sum()
    }

    /// The past versions that transactions have read in search of their own commit.
    pub(super) fn past_versions_searched(&self) -> u64 {
        self.shards.iter().map(testing::past_versions_searched).sum()
    }

    /// The entries that watches have decoded on all cores.
    pub(super) fn entries_read_by_watches(&self) -> u64 {
        self.shards.iter().map(testing::entries_read_by_watches).sum()
    }

    /// Runs `operation` with a connection's index and each number below `count`. The
    /// connections have `callers` operations in flight together.
    pub(super) async fn load(
        &self,
        count: u64,
        callers: usize,
        operation: impl AsyncFn(usize, u64),
    ) {
        let next = Cell::new(0);
        let caller = async |caller| {
            while next.get() < count {
                operation(caller % CONNECTIONS, next.replace(next.get() + 1)).await;
            }
        };
        join_all((0..callers).map(caller)).await;
    }

    /// Like [`load`](Self::load), but warms up first, and prints the work for an operation.
    #[expect(clippy::cast_precision_loss, reason = "the counts are small")]
    pub(super) async fn count(
        &self,
        name: &str,
        (count, callers): (u64, usize),
        operation: impl AsyncFn(usize, u64),
    ) -> Counts {
        self.load(count / 2, callers, &operation).await;
        let (before, begun) = (self.sums(), now());
        allocator::begin_sampling(
            crate::support::seeds::from_environment("PINION_SIM_SITES").unwrap_or(0),
        );
        self.load(count, callers, &operation).await;
        let (after, each) = (self.sums(), |sum: u64| sum as f64 / count as f64);
        let [allocations, tasks, entries, syncs, frames, inserts, packets] =
            std::array::from_fn(|kind| each(after[kind] - before[kind]));
        let counts = Counts { allocations, tasks, entries, syncs, frames, inserts, packets };
        let line = counts.named().map(|(name, count)| format!("{count:.3} {name}")).join(", ");
        let rate = count as f64 / begun.elapsed().as_secs_f64();
        println!("{name}: {line}, {packets:.3} packets; {rate:.0} in a simulated second");
        for (allocations, site) in allocator::sites().into_iter().take(60) {
            println!("{:10.3} {site}", each(allocations));
        }
        counts
    }

    fn sums(&self) -> [u64; 7] {
        let sum = |of: fn(&Shard) -> u64| self.shards.iter().map(of).sum::<u64>();
        let led = |shard: &Shard| {
            testing::peers(shard).iter().filter(|it| it.is_leader).map(|it| it.applied.0).sum()
        };
        [
            allocator::allocations(),
            meter::tasks(),
            sum(led),
            sum(|shard| shard.engine().log().durable_through()),
            sum(|shard| testing::messages_sent(shard).1),
            pinion_engine::index_inserts(),
            meter::packets(),
        ]
    }
}
