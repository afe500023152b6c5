//! Stores that were away or are slow, and catch up from what the others have kept for them.

use crate::support::cluster::{Cluster, Store};
use crate::support::observer::Observer;
use crate::support::scenario::FAMILY;
use crate::support::store::{AMPLE_RETENTION, RETENTION};
use crate::support::{convergence, seeds};
use futures_util::future::join_all;
use pinion_client::Options;
use pinion_engine::log::Log;
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{now, random_u64, sleep};
use pinion_shard::{Retention, testing};
use std::cell::Cell;
use std::time::Duration;

const AWAY: usize = 2;
const REGIONS: u64 = 8;
/// So many puts have twice the bytes of a core's log, and more entries than each region's.
const PUTS: u64 = 1000;
const VALUE_BYTES: usize = 2000;
const SOON: Duration = Duration::from_secs(5);

/// Three stores with some regions.
struct RetentionBed<'a> {
    cluster: &'a Cluster<'a>,
    snapshots_before: u64,
}

fn play(cores: u16, retention: Retention, scenario: impl AsyncFn(RetentionBed<'_>) + Send + Sync) {
    run(Config::new(seeds::from_environment("PINION_SIM_FROM").unwrap_or(1)), |simulation| {
        RETENTION.set(Some(retention));
        let cluster = Cluster::start(simulation, &[cores; 3]);
        cluster.wait_for_voters(3);
        simulation.block_on(async {
            let borders: Vec<_> = (1..REGIONS).map(|it| format!("k{it}").into_bytes()).collect();
            connect(&cluster).await.split(&borders).await.unwrap();
            sleep(SOON).await;
            let snapshots_before = cluster.snapshots_installed();
            scenario(RetentionBed { cluster: &cluster, snapshots_before }).await;
        });
    });
}

/// A new client, whose connections no power cut has broken.
async fn connect(cluster: &Cluster<'_>) -> pinion_client::Cluster {
    let stores: Vec<_> = cluster.stores.iter().map(Store::address).collect();
    pinion_client::Cluster::connect(&stores, Options::default()).await.unwrap()
}

impl RetentionBed<'_> {
    /// Puts values that do not compress, under so many keys of each region.
    async fn write(&self, puts: u64, keys: u64) {
        let client = connect(self.cluster).await;
        let caller = async |region| {
            for _ in 0..puts / REGIONS {
                let key = format!("k{region}-{:x}", random_u64() % keys);
                let words = std::iter::repeat_with(random_u64).flat_map(u64::to_le_bytes);
                let value: Vec<_> = words.take(VALUE_BYTES).collect();
                client.put(FAMILY, key.as_bytes(), &value, None).await.unwrap();
                sleep(Duration::from_millis(20)).await;
            }
        };
        join_all((0..REGIONS).map(caller)).await;
    }

    /// The most that a core's log has of something.
    fn most(&self, measure: impl Fn(&Log) -> u64) -> u64 {
        let shards = self.cluster.stores.iter().flat_map(Store::shards);
        shards.map(|shard| measure(shard.engine().log())).max().unwrap()
    }

    async fn miss_writes(&self, keys: u64) {
        self.cluster.stop(AWAY).await;
        self.write(PUTS, keys).await;
    }

    async fn start(&self, index: usize) {
        self.cluster.restart(index, self.cluster.stores[index].cores.get()).await;
    }

    async fn until_nothing_is_retained(&self, within: Duration) {
        let begun = now();
        while self.most(Log::retained_bytes) > 0 {
            assert!(begun.elapsed() < within, "{} bytes stay", self.most(Log::retained_bytes));
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Waits until all replicas are equal. Returns the snapshots that it took.
    async fn converge(&self) -> u64 {
        convergence::demand(self.cluster, &mut Observer::default()).await;
        self.until_nothing_is_retained(SOON).await;
        self.cluster.snapshots_installed() - self.snapshots_before
    }
}

#[test]
fn a_store_needs_no_snapshot_though_regions_split_and_the_others_restart() {
    for cores in [1, 2] {
        play(cores, AMPLE_RETENTION, async |bed| {
            bed.miss_writes(u64::MAX).await;
            for (index, border) in [(0, b"k3-5"), (1, b"k3-a")] {
                connect(bed.cluster).await.split(&[border.to_vec()]).await.unwrap();
                bed.write(PUTS / 4, u64::MAX).await;
                bed.cluster.cut_power(index);
                bed.start(index).await;
                sleep(SOON).await;
            }
            assert!(bed.most(Log::retained_bytes) > 1 << 19);
            assert!(bed.most(Log::replay_bytes) < 3 << 19);
            let shards = bed.cluster.stores[0].shards();
            assert!(shards.iter().any(|shard| testing::hibernation_count(shard) > 0));
            bed.start(AWAY).await;
            assert_eq!(bed.converge().await, 0, "with {cores} cores");
        });
    }
}

#[test]
fn stores_that_restart_together_begin_an_archive_for_one_that_stays_away() {
    play(1, AMPLE_RETENTION, async |bed| {
        assert_eq!(bed.most(|log| log.has_had_archive().into()), 0);
        (0..3).for_each(|index| bed.cluster.cut_power(index));
        bed.start(0).await;
        bed.start(1).await;
        sleep(SOON).await;
        bed.write(PUTS, u64::MAX).await;
        assert!(bed.most(Log::retained_bytes) > 1 << 19);
        bed.start(AWAY).await;
        assert_eq!(bed.converge().await, 0);
    });
}

#[test]
fn a_slow_store_catches_up_under_writes_within_its_bounds() {
    play(1, AMPLE_RETENTION, async |bed| {
        bed.miss_writes(u64::MAX).await;
        bed.write(2 * PUTS, u64::MAX).await;
        bed.start(AWAY).await;
        let (store, ends) = (&bed.cluster.stores[AWAY], Cell::new(false));
        store.host.set_io_latency(Duration::from_millis(5)..Duration::from_millis(15));
        let watch = async {
            while !ends.get() {
                let log = store.shards()[0].engine().log().clone();
                assert!(log.cached_bytes() < 3 << 20, "{} in memory", log.cached_bytes());
                assert!(log.replay_bytes() < 5 << 20, "{} of log", log.replay_bytes());
                sleep(Duration::from_millis(10)).await;
            }
        };
        let catch_up = async {
            bed.write(PUTS, u64::MAX).await;
            assert_eq!(bed.converge().await, 0);
            ends.set(true);
        };
        futures_util::join!(watch, catch_up);
    });
}

#[test]
fn past_a_limit_or_the_size_of_the_data_a_store_gets_snapshots() {
    for (retention, keys) in [
        (Retention { bytes_max: 256 << 10, ..AMPLE_RETENTION }, u64::MAX),
        (Retention { region_entries_max: Some(50), ..AMPLE_RETENTION }, u64::MAX),
        (Retention { region_bytes_max: Some(100_000), ..AMPLE_RETENTION }, u64::MAX),
        (Retention { is_within_replay: true, ..AMPLE_RETENTION }, u64::MAX),
        (AMPLE_RETENTION, 1),
    ] {
        play(1, retention, async |bed| {
            bed.miss_writes(keys).await;
            if keys == 1 {
                // The size of a region includes its superseded values for a while.
                bed.write(PUTS, keys).await;
            }
            sleep(SOON).await;
            bed.start(AWAY).await;
            assert!(bed.converge().await >= REGIONS, "{retention:?}");
        });
    }
}

#[test]
fn nothing_is_kept_for_a_store_that_is_down() {
    play(1, AMPLE_RETENTION, async |bed| {
        bed.miss_writes(u64::MAX).await;
        sleep(Duration::from_mins(4)).await;
        let region = connect(bed.cluster).await.region(b"k1").await.unwrap();
        assert_eq!(region.peers_pending.len(), 1, "a member so far behind must not be made leader");
        assert!(bed.most(Log::retained_bytes) > 1 << 20);
        bed.until_nothing_is_retained(Duration::from_mins(2)).await;
    });
}

#[test]
fn what_is_kept_goes_before_the_disk_refuses_writes() {
    play(1, AMPLE_RETENTION, async |bed| {
        bed.miss_writes(u64::MAX).await;
        for store in &bed.cluster.stores[..AWAY] {
            store.host.set_disk_size(Some(store.host.disk_used() + (4 << 20)));
        }
        bed.write(PUTS, u64::MAX).await;
        assert!(bed.most(Log::retained_bytes) < 1 << 20);
    });
}
