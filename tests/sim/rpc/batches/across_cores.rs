//! A batch for all cores of a store, when a core stalls or the answer is lost.

use super::{Client, Cluster, FAMILY, connect};
use futures_util::future::join_all;
use futures_util::join;
use pinion_client::Error;
use pinion_runtime::sim::{Config, meter, run};
use pinion_runtime::{now, sleep};
use pinion_shard::testing;
use pinion_types::CoreId;
use std::time::Duration;

const CORES: u16 = 8;
/// The calls of a wave. Each has its own key.
const CALLS: u8 = 80;
const MILLISECOND: Duration = Duration::from_millis(1);
const STALL: Duration = Duration::from_millis(500);

struct CoresBed<'a> {
    cluster: &'a Cluster<'a>,
    client: Client,
    /// The keys in the order of a wave's calls, each with its core. The first core gets the batch.
    keys: Vec<([u8; 1], CoreId)>,
}

impl CoresBed<'_> {
    fn run(test: impl AsyncFnOnce(&CoresBed<'_>) + Send) {
        let quick = Duration::from_micros(50)..Duration::from_micros(100);
        let config = Config { network_delay: quick.clone(), io_latency: quick, ..Config::new(1) };
        run(config, |simulation| {
            let cluster = Cluster::start(simulation, &[CORES]);
            simulation.block_on(async {
                let administrator = connect(&cluster).await;
                let borders: Vec<_> = (5..CALLS).step_by(5).map(|first| vec![first]).collect();
                administrator.split(&borders).await.unwrap();
                sleep(Duration::from_secs(3)).await;
                let mut keys = Vec::new();
                for key in (0..CALLS).map(|first| [first]) {
                    keys.push((key, administrator.region(&key).await.unwrap().core));
                }
                let bed = CoresBed { cluster: &cluster, client: connect(&cluster).await, keys };
                bed.warm_up().await;
                test(&bed).await;
            });
        });
    }

    async fn warm_up(&self) {
        for is_write in [true, false, true] {
            self.wave(is_write).await;
        }
        let before = meter::packets();
        self.wave(false).await;
        assert!(meter::packets() - before < u64::from(CORES), "the gets have left in no list");
    }

    /// Gets or puts all keys at once. Returns each call's core, time and result.
    async fn wave(&self, is_write: bool) -> Vec<(CoreId, Duration, Result<(), Error>)> {
        let begun = now();
        let call = async |(key, core): &([u8; 1], CoreId)| {
            let result = if is_write {
                self.client.put(FAMILY, key, key, None).await
            } else {
                self.client.get(FAMILY, key).await.map(|value| assert_eq!(value.unwrap(), key[..]))
            };
            (*core, begun.elapsed(), result)
        };
        join_all(self.keys.iter().map(call)).await
    }

    /// Stalls a core, and starts a wave at once and another one later. Returns the longest time of
    /// the calls for other cores in each.
    async fn delays_of_a_stall(&self, stalled: CoreId, is_write: bool) -> [Duration; 2] {
        let (host, before) = (&self.cluster.stores[0].host, self.written());
        host.pause_core(stalled);
        let wave_after = async |pause| {
            sleep(pause).await;
            let calls = self.wave(is_write).await;
            assert!(calls.iter().all(|(.., result)| result.is_ok()));
            calls.iter().filter(|call| call.0 != stalled).map(|call| call.1).max().unwrap()
        };
        let resume = async {
            sleep(STALL).await;
            host.resume();
        };
        let (first, second, ()) = join!(wave_after(Duration::ZERO), wave_after(STALL / 5), resume);
        assert_eq!(self.written() - before, 2 * u64::from(CALLS) * u64::from(is_write));
        [first, second]
    }

    /// The operations that were written to the regions of the keys.
    fn written(&self) -> u64 {
        let shards = self.cluster.stores[0].shards();
        let of_core = |shard| {
            let peers = testing::peers(shard);
            let raw = peers.iter().filter(|peer| peer.region.start.starts_with(b"r"));
            raw.map(|peer| testing::operations_written(shard, peer.region.id)).sum::<u64>()
        };
        shards.iter().map(of_core).sum()
    }

    fn first_core(&self) -> CoreId {
        self.keys[0].1
    }

    fn other_core(&self) -> CoreId {
        self.keys.iter().map(|key| key.1).find(|core| *core != self.first_core()).unwrap()
    }
}

#[test]
fn a_stalled_core_delays_one_batch_by_its_patience() {
    CoresBed::run(async |bed| {
        for is_write in [false, true] {
            let [first, second] = bed.delays_of_a_stall(bed.other_core(), is_write).await;
            assert!(first < 25 * MILLISECOND && second < 5 * MILLISECOND, "{first:?}, {second:?}");
        }
    });
}

#[test]
fn gets_leave_the_batch_of_a_stalled_core() {
    CoresBed::run(async |bed| {
        let [first, second] = bed.delays_of_a_stall(bed.first_core(), false).await;
        assert!(first < 50 * MILLISECOND && second < 5 * MILLISECOND, "{first:?}, {second:?}");
    });
}

#[test]
fn a_stalled_core_holds_one_batch_of_writes_and_each_is_done_once() {
    CoresBed::run(async |bed| {
        let [first, second] = bed.delays_of_a_stall(bed.first_core(), true).await;
        assert!(first >= STALL && second < 5 * MILLISECOND, "{first:?}, {second:?}");
    });
}

/// The answer waits for a stalled core when the connections are cut.
#[test]
fn the_gets_of_a_lost_batch_are_repeated_and_its_writes_are_not() {
    for is_write in [false, true] {
        CoresBed::run(async |bed| {
            let (simulation, host) = (bed.cluster.simulation, &bed.cluster.stores[0].host);
            let before = bed.written();
            host.pause_core(bed.other_core());
            let (calls, ()) = join!(bed.wave(is_write), async {
                sleep(5 * MILLISECOND).await;
                simulation.cut_connections(simulation.driver(), host);
                host.resume();
            });
            for (.., result) in calls {
                assert_eq!(result.err().map(|it| it.is_undetermined()), is_write.then_some(true));
            }
            sleep(STALL).await;
            assert_eq!(bed.written() - before, u64::from(CALLS) * u64::from(is_write));
        });
    }
}
