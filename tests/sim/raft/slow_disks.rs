//! Stores whose disks are slower than their regions are written.

use crate::support::cluster::{Cluster, Store};
use crate::support::latency::{SLOW_DISK, USUAL_DISK};
use crate::support::scenario::{FAMILY, LOOK_EVERY, Scenario, run_prepared, run_with_replicas};
use crate::support::store::{AMPLE_RETENTION, RETENTION, limits};
use futures_util::future::{join_all, select};
use pinion_capnp::{Atomicity, Operation, OperationKind, Operations, RawCall, RawRequest, admin};
use pinion_runtime::sim::{Config, run};
use pinion_shard::{ShardLimits, testing};
use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

const SEEDS: std::ops::Range<u64> = 1..4;
/// What is written meanwhile: several times what the follower's memtables and its log may hold.
const CALLERS: usize = 16;
const VALUES: usize = 192;
const VALUE_BYTES: usize = 16 << 10;
/// Bytes that are applied before the memtables are looked at again, and an entry more.
const SLICE_BYTES: usize = (64 << 10) + 2 * CALLERS * VALUE_BYTES;
/// Bytes that a leader sends ahead of what its follower has said that it has.
const BYTES_ON_THEIR_WAY: usize = 8 << 20;
/// Values that are several times as much as Raft hands out for applying before it hears that
/// something was applied.
const LARGE_VALUES: usize = 96;
const LARGE_BYTES: usize = 100 << 10;
const CAUGHT_UP_WITHIN: Duration = Duration::from_mins(1);

/// What a follower has held at most.
#[derive(Default)]
struct PeakMemory {
    memtable_bytes: Cell<usize>,
    entry_bytes: Cell<usize>,
    log_bytes: Cell<u64>,
    times_held_back: Cell<u64>,
}

impl Scenario<'_> {
    async fn write_much(&self) {
        let client = self.cluster.client(self.leader().await).await.with_timeout(CAUGHT_UP_WITHIN);
        let value = vec![7; VALUE_BYTES];
        let write = async |caller: usize| {
            for number in 0..VALUES {
                let key = format!("k{caller}-{number}");
                client.put(FAMILY, key.as_bytes(), &value, None).await.unwrap();
            }
        };
        join_all((0..CALLERS).map(write)).await;
    }

    async fn watch(&self, index: usize, held: &PeakMemory, ends: &Cell<bool>) {
        while !ends.get() {
            for shard in self.cluster.stores[index].shards() {
                let engine = shard.engine();
                held.memtable_bytes.set(held.memtable_bytes.get().max(engine.memtable_bytes()));
                held.entry_bytes.set(held.entry_bytes.get().max(engine.log().cached_bytes()));
                held.log_bytes.set(held.log_bytes.get().max(engine.log().live_bytes()));
                held.times_held_back.set(testing::times_held_back(&shard));
            }
            pinion_runtime::sleep(Duration::from_millis(1)).await;
        }
    }
}

#[test]
fn more_than_raft_hands_out_at_once_is_applied_whenever_there_is_space() {
    for seed in crate::support::seeds::fixed(SEEDS) {
        run(Config::new(seed), |simulation| {
            let cluster = Cluster::start(simulation, &[1]);
            simulation.block_on(async {
                let store = &cluster.stores[0];
                store.host.set_io_latency(SLOW_DISK);
                let client = cluster.client(0).await.with_timeout(CAUGHT_UP_WITHIN);
                // All at once, so that none waits for admission before it is proposed; and nothing
                // else happens in the region.
                let value = vec![7; LARGE_BYTES];
                let put = async |number: usize| {
                    client.put(FAMILY, format!("k{number}").as_bytes(), &value, None).await
                };
                let written = join_all((0..LARGE_VALUES).map(put)).await;
                let refused = written.into_iter().find_map(Result::err);
                assert_eq!(refused, None);
                assert!(
                    testing::times_held_back(&store.shards()[0]) > 0,
                    "there was room for all of it"
                );
            });
        });
    }
}

#[test]
fn a_store_says_why_it_slows_writers_for_as_long_as_it_does() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[2]);
        simulation.block_on(async {
            let client = cluster.client(0).await.with_timeout(CAUGHT_UP_WITHIN);
            let causes = async || client.ask(&admin::AskMaintenance).await.unwrap().writers_slowed;
            assert_eq!(causes().await, [] as [String; 0]);
            cluster.stores[0].host.set_io_latency(SLOW_DISK);
            let value = vec![7; VALUE_BYTES];
            let write = async |caller: u8| {
                for number in 0..16 {
                    client.put(FAMILY, &[caller, number], &value, None).await.unwrap();
                }
            };
            let until_slowed = async {
                while causes().await.is_empty() {
                    pinion_runtime::sleep(LOOK_EVERY).await;
                }
            };
            select(join_all((0..8).map(write)), pin!(until_slowed)).await;
            let said = causes().await;
            assert!(matches!(&said[..], [cause] if cause.ends_with(" behind")), "{said:?}");
            cluster.stores[0].host.set_io_latency(USUAL_DISK);
            pinion_runtime::sleep(Duration::from_secs(15)).await;
            assert_eq!(causes().await, [] as [String; 0]);
        });
    });
}

#[test]
fn batches_whose_callers_have_gone_hold_few_large_answers_while_they_write() {
    const BATCHES: u8 = 20;
    /// A batch reads 6 MB, and a core holds two such answers.
    const GETS: usize = 750;
    const BYTES: usize = 8000;
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[1]);
        simulation.block_on(async {
            let client = cluster.client(0).await.with_timeout(CAUGHT_UP_WITHIN);
            client.put(FAMILY, b"large", &[7; BYTES], None).await.unwrap();
            let write = Duration::from_millis(100);
            cluster.stores[0].host.set_io_latency(write..write + write / 10);
            for number in 0..BATCHES {
                let mut operations = Operations::default();
                let get = Operation { family: FAMILY, key: b"large", kind: OperationKind::Get };
                (0..GETS).for_each(|_| operations.push(get));
                operations.put(FAMILY, &[number], b"", None);
                let call = RawCall::Batch { operations, atomicity: Atomicity::PerRegion };
                let request = RawRequest::new(call);
                // Closing a connection drops its calls, and frees their memory.
                let client = cluster.client(0).await;
                select(pin!(client.call(&request)), pin!(pinion_runtime::sleep(write / 50))).await;
            }
            // Each batch holds what it has read until its write is done.
            let (mut written, mut most_at_once) = (0, 0);
            let begun = pinion_runtime::now();
            while written < usize::from(BATCHES) {
                assert!(begun.elapsed() < CAUGHT_UP_WITHIN, "{written} batches were written");
                pinion_runtime::sleep(write / 10).await;
                let get = async |number| client.get(FAMILY, &[number]).await.unwrap();
                let found = join_all((0..BATCHES).map(get)).await.into_iter().flatten().count();
                most_at_once = most_at_once.max(found - std::mem::replace(&mut written, found));
            }
            assert!(most_at_once <= 2, "{most_at_once} batches were written together");
        });
    });
}

#[test]
fn a_follower_that_flushes_slowly_holds_no_more_than_its_bounds() {
    // Otherwise the follower could get only snapshots, and never fill its memtables.
    let keep_entries = || RETENTION.set(Some(AMPLE_RETENTION));
    run_prepared(SEEDS, ShardLimits { replicas: 0, ..limits() }, keep_entries, async |scenario| {
        let (slow, spare) = (2, 4);
        scenario.lead_from(0).await;
        // Four voters are left, of which three are fast.
        scenario.remove(spare).await;
        let store = &scenario.cluster.stores[slow];
        let shard = store.shards().remove(0);
        let options = shard.engine().options();
        let (memtables, entries, log) =
            (options.memtables_bytes_max, options.log.cache_bytes, options.replay_bytes_max);
        // Both halves are written, and wait.
        scenario
            .ask("a split", async |client| {
                client.ask(&admin::Split::raw(vec![b"k5".to_vec()])).await
            })
            .await;
        scenario.half_with(b"k9").await.lead_from(0).await;
        store.host.set_io_latency(SLOW_DISK);
        let (held, ends) = (PeakMemory::default(), Cell::new(false));
        let work = async {
            scenario.write_much().await;
            assert!(shard.failure().is_none());
            ends.set(true);
        };
        futures_util::join!(work, scenario.watch(slow, &held, &ends));
        println!(
            "{} times held back; memtables {} KiB, entries {} KiB, log {} KiB",
            held.times_held_back.get(),
            held.memtable_bytes.get() >> 10,
            held.entry_bytes.get() >> 10,
            held.log_bytes.get() >> 10
        );
        assert!(held.times_held_back.get() > 0, "the follower was as fast as the others");
        assert!(held.memtable_bytes.get() <= memtables + memtables / 2 + SLICE_BYTES);
        assert!(held.entry_bytes.get() <= 2 * entries + BYTES_ON_THEIR_WAY);
        assert!(held.log_bytes.get() <= log + (2 * entries + BYTES_ON_THEIR_WAY) as u64);
        store.host.set_io_latency(USUAL_DISK);
        let begun = pinion_runtime::now();
        let half = scenario.half_with(b"k9").await;
        let differs = |scenario: &Scenario<'_>| {
            (0..spare).any(|index| scenario.applied_on(index) != scenario.applied_on(0))
        };
        while differs(&scenario) || differs(&half) {
            assert!(begun.elapsed() < CAUGHT_UP_WITHIN, "the follower stays behind");
            pinion_runtime::sleep(LOOK_EVERY).await;
        }
    });
}

#[test]
fn followers_that_compact_slowly_pile_up_no_debt_without_bound() {
    run_with_replicas(1..2, 0, async |scenario| {
        scenario.lead_from(0).await;
        for spare in [3, 4] {
            scenario.remove(spare).await;
        }
        let followers = &scenario.cluster.stores[1..3];
        for store in followers {
            store.host.set_io_latency(SLOW_DISK);
        }
        let mut highest = 0.0_f64;
        let watch = async {
            let begun = pinion_runtime::now();
            while begun.elapsed() < CAUGHT_UP_WITHIN {
                let shards = followers.iter().flat_map(Store::shards);
                let trees = shards.filter_map(|shard| shard.engine().tree(scenario.region));
                highest = trees.map(|tree| tree.write_pressure()).fold(highest, f64::max);
                pinion_runtime::sleep(LOOK_EVERY).await;
            }
        };
        select(pin!(scenario.write_much()), pin!(watch)).await;
        // Applying stops at 2. What the memtables hold then is still flushed.
        assert!((2.0..2.2).contains(&highest), "{highest}");
    });
}

#[test]
fn gets_that_wait_for_the_disk_across_a_split_lose_no_key() {
    const KEYS: usize = 1000;
    let key = |number: usize| format!("k{:03}", number * 37 % KEYS).into_bytes();
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[1]);
        simulation.block_on(async {
            let connect = async || cluster.client(0).await.with_timeout(CAUGHT_UP_WITHIN);
            let client = connect().await;
            for number in 0..KEYS {
                client.put(FAMILY, &key(number), &[7; 1000], None).await.unwrap();
            }
            pinion_runtime::sleep(Duration::from_secs(5)).await;
            let read = Duration::from_millis(10);
            cluster.stores[0].host.set_io_latency(read..read + read / 10);
            // Far more callers than the core has turns for, until the split is done.
            let is_split = Cell::new(false);
            let reader = connect().await;
            let get = async |caller| {
                for number in (caller..).take_while(|_| !is_split.get()) {
                    let found = reader.get(FAMILY, &key(number * 7)).await;
                    assert!(!matches!(found, Ok(None)), "key {number} is reported absent");
                }
            };
            let split = async {
                client.ask(&admin::Split::raw(vec![b"k500".to_vec()])).await.unwrap();
                is_split.set(true);
            };
            futures_util::join!(join_all((0..KEYS).map(get)), split);
        });
    });
}
