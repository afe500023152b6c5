//! The scrub finds damage that nobody reads, and disturbs nothing else.

use crate::support::client::{Client, connect};
use crate::support::cluster::{Cluster, Store};
use crate::support::data::{fill, key};
use crate::support::observer::Observer;
use crate::support::regions::{merge, split, until};
use crate::support::store::{SCRUB, live_limits};
use crate::support::{convergence, seeds};
use pinion_client::{MoveToCore, ScrubState, Zone};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{fs, now, random_u64, sleep};
use pinion_shard::{LiveLimits, ScrubOptions, testing};
use pinion_types::{CoreId, RegionId};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_hours(24);
const KEYS: u32 = 800;
/// A pass over these keys takes about 25 s.
const RATE: u64 = 10_000;

/// Runs a test on stores of two cores, with tables in two regions.
fn with_tables(stores: usize, test: impl AsyncFnOnce(&Cluster<'_>, &Client, [RegionId; 2]) + Send) {
    run(Config::new(seeds::from_environment("PINION_SIM_FROM").unwrap_or(1)), |simulation| {
        SCRUB.set(Some(ScrubOptions { bytes_per_second: RATE, interval: INTERVAL }));
        let cluster = Cluster::start(simulation, &vec![2; stores]);
        cluster.wait_for_voters(stores);
        simulation.block_on(async {
            let client = connect(&cluster).await;
            let both = split(&client, Zone::Raw, &key(KEYS / 2)).await;
            fill(&client, 0..KEYS).await;
            sleep(30 * SECOND).await;
            test(&cluster, &client, both).await;
        });
    });
}

/// The paths and lengths of a region's tables, in the order of the scrub.
fn tables(store: &Store, region: RegionId) -> Vec<(String, u64)> {
    let tree = store.shards().iter().find_map(|shard| shard.engine().tree(region)).unwrap();
    let mut tables = tree.state().tables;
    tables.sort_by_key(|table| table.file);
    let path = |name| format!("/store/regions/{region}/{name}");
    tables.iter().map(|table| (path(table.file_name()), table.meta.file_len)).collect()
}

fn flip_a_bit(store: &Store, region: RegionId) {
    let (path, len) = tables(store, region).pop().unwrap();
    store.host.flip_bit(&path, random_u64() % len, 3).unwrap();
}

async fn state(client: &Client, index: usize) -> ScrubState {
    let ask = async || client.maintenance(Store::id(index)).await;
    until("the store answers", SECOND / 10, async || ask().await.is_ok()).await;
    ask().await.unwrap().scrub
}

async fn end_of_pass(client: &Client, index: usize) -> ScrubState {
    until("the pass ends", SECOND, async || !state(client, index).await.is_running).await;
    state(client, index).await
}

async fn pass(client: &Client, index: usize) -> ScrubState {
    client.scrub(Store::id(index)).await.unwrap();
    end_of_pass(client, index).await
}

#[test]
fn an_idle_follower_keeps_hibernating_and_its_changed_byte_is_repaired() {
    with_tables(3, async |cluster, client, [_, region]| {
        client.transfer_leader(region, Store::id(0)).await.unwrap();
        sleep(20 * SECOND).await;
        let follower = &cluster.stores[2];
        let is_hibernating =
            || follower.shards().iter().any(|shard| testing::is_hibernating(shard, region));
        let counters = || {
            let of = |shard: &pinion_shard::Shard| {
                let cache = shard.engine().cache().stats();
                (testing::hibernation_count(shard), cache.hits, cache.misses, cache.used_bytes)
            };
            follower.shards().iter().map(of).collect::<Vec<_>>()
        };
        let before = counters();
        assert_eq!(pass(client, 2).await.damaged_tables, 0);
        assert_eq!((counters(), is_hibernating()), (before, true));

        flip_a_bit(follower, region);
        let snapshots = cluster.snapshots_installed();
        assert_eq!(pass(client, 2).await.damaged_tables, 1);
        until("it is filled again", SECOND, async || cluster.snapshots_installed() > snapshots)
            .await;
        assert_eq!(pass(client, 2).await.damaged_tables, 0);
        convergence::demand(cluster, &mut Observer::default()).await;
    });
}

#[test]
fn a_pass_keeps_its_rate_goes_on_after_a_restart_and_then_waits_for_the_interval() {
    with_tables(1, async |cluster, client, both| {
        let store = &cluster.stores[0];
        let [left, right] = both.map(|it| tables(store, it).iter().map(|it| it.1).sum::<u64>());
        let begun = now();
        let first = pass(client, 0).await;
        assert!(begun.elapsed().as_secs() >= (left + right) / RATE);

        client.scrub(Store::id(0)).await.unwrap();
        until("one region is read", SECOND, async || state(client, 0).await.read_bytes >= left)
            .await;
        sleep(SECOND).await;
        cluster.stop(0).await;
        cluster.restart(0, 1).await;
        sleep(SECOND / 2).await;
        let resumed = state(client, 0).await;
        assert!(resumed.is_running && resumed.last_ended == first.last_ended, "{resumed:?}");
        // The pass has left this table behind.
        store.host.flip_bit(&tables(store, both[0])[0].0, 0, 0).unwrap();
        let second = end_of_pass(client, 0).await;
        assert!(second.last_ended > first.last_ended && second.damaged_tables == 0, "{second:?}");

        sleep(SECOND).await;
        cluster.cut_power(0);
        cluster.restart(0, 1).await;
        sleep(60 * SECOND).await;
        assert_eq!(state(client, 0).await, second);
        store.host.put_wall_clock_forward(INTERVAL);
        sleep(2 * SECOND).await;
        assert_eq!(end_of_pass(client, 0).await.damaged_tables, 1);
    });
}

#[test]
fn a_truncated_file_is_found_on_a_full_disk_and_a_restart_looks_again() {
    with_tables(1, async |cluster, client, [left, right]| {
        let store = &cluster.stores[0];
        let path = tables(store, left).remove(0).0;
        let cut = async { fs::OpenOptions::write().truncate().open(path).await.map(drop) };
        store.host.spawn_core(CoreId(99), cut).await.unwrap().unwrap();
        store.host.flip_bit(&tables(store, right)[0].0, 100, 0).unwrap();
        store.host.set_disk_size(Some(store.host.disk_used()));
        let is_known = async || client.region(&key(KEYS)).await.unwrap().is_damaged;
        assert_eq!((pass(client, 0).await.damaged_tables, is_known().await), (2, true));
        store.host.set_disk_size(None);
        sleep(10 * SECOND).await;
        cluster.stop(0).await;
        cluster.restart(0, 2).await;
        sleep(SECOND).await;
        assert_eq!((end_of_pass(client, 0).await.damaged_tables, is_known().await), (2, true));
    });
}

#[test]
fn a_region_that_gets_another_id_and_core_during_a_pass_is_not_missed() {
    with_tables(1, async |cluster, client, both| {
        // Neither the opening of a table nor a read looks at its header.
        let store = &cluster.stores[0];
        store.host.flip_bit(&tables(store, both[1])[0].0, 0, 0).unwrap();
        client.scrub(Store::id(0)).await.unwrap();
        sleep(2 * SECOND).await;
        merge(client, both).await.unwrap();
        move_about(client, both[0]).await;
        assert_eq!(end_of_pass(client, 0).await.damaged_tables, 1);
    });
}

#[test]
fn tables_that_go_away_during_their_check_are_no_damage() {
    with_tables(1, async |_, client, mut both| {
        for round in 0..6 {
            client.scrub(Store::id(0)).await.unwrap();
            sleep(SECOND * (2 + round)).await;
            fill(client, 0..KEYS).await;
            move_about(client, both[0]).await;
            merge(client, both).await.unwrap();
            both = split(client, Zone::Raw, &key(100 + 100 * round)).await;
            assert_eq!(end_of_pass(client, 0).await.damaged_tables, 0, "round {round}");
        }
    });
}

async fn move_about(client: &Client, region: RegionId) {
    for core in [0, 1].map(CoreId) {
        let call = MoveToCore { region, core, dry_run: false };
        client.move_to_core(Store::id(0), call).await.unwrap();
    }
}

#[test]
fn a_reload_slows_pauses_and_hastens_a_pass_within_a_table() {
    with_tables(1, async |cluster, client, _| {
        let run_at = async |scrub_bytes_per_second, time| {
            for shard in cluster.stores[0].shards() {
                shard.set_live_limits(LiveLimits { scrub_bytes_per_second, ..live_limits() });
            }
            sleep(time).await;
            state(client, 0).await
        };
        client.scrub(Store::id(0)).await.unwrap();
        assert!(run_at(RATE, 10 * SECOND).await.is_running);
        assert!(run_at(10, 30 * SECOND).await.is_running);
        let paused = run_at(0, 3 * SECOND).await;
        assert!(!paused.is_on && paused.read_bytes > 0);
        assert_eq!(run_at(0, 30 * SECOND).await, paused);
        assert!(run_at(10, 3 * SECOND).await.is_running);
        let ended = run_at(100 * RATE, 3 * SECOND).await;
        assert!(!ended.is_running && ended.last_ended.is_some());
    });
}
