//! Watches: what they deliver across changes of regions, and what they tell readers who are late.

mod campaign;
mod history;
mod merges;
mod quiet;

use crate::support::client::{Client, connect, put, with_client_of, with_two_regions};
use crate::support::cluster::{Cluster, Store};
use crate::support::store::limits;
use futures_util::future::join_all;
use futures_util::join;
use pinion_capnp::txn::{Header, InRegion};
use pinion_capnp::watch::{Position, WAIT_MAX};
use pinion_client::{
    BALANCE_OFF_FOR, ChangeSetting, ColumnFamily, Commits, Error, Event, EventKind, MergeRegions,
    MoveToCore, Operations, RegionInfo, Timestamp, TxnRefusal, WatchFrom, WatchRange, Watcher,
    Zone,
};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{now, sleep};
use pinion_shard::ShardLimits;
use pinion_txn::command::{CommitPath, Prewrite};
use pinion_txn::{Change, Key, Mutation};
use pinion_types::CoreId;
use std::collections::BTreeSet;
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;

async fn watch_now(client: &Client, range: WatchRange) -> Watcher {
    client.watch(&range, WatchFrom::Now).await.unwrap()
}

async fn events_of(watcher: &mut Watcher, count: usize) -> Vec<Event> {
    let (mut events, begun) = (Vec::new(), now());
    while events.len() < count {
        assert!(begun.elapsed() < Duration::from_mins(1), "only {} events have come", events.len());
        events.extend(watcher.poll(Duration::MAX).await.unwrap().events);
    }
    events
}

fn value_of(event: &Event) -> Option<&[u8]> {
    if let EventKind::Put(value) = &event.kind { Some(value) } else { None }
}

async fn regions_in(client: &Client, zone: Zone) -> Vec<RegionInfo> {
    let mut regions = client.regions().await.unwrap();
    regions.retain(|info| info.region.start.first() == Some(&zone.prefix()));
    regions
}

/// Splits a zone at `m`, moves a leader to another store and core, and merges the parts again.
async fn reshape(client: &Client, zone: Zone) {
    let rest = || sleep(Duration::from_millis(300));
    client.split_in(zone, &[b"m".into()]).await.unwrap();
    rest().await;
    let [left, right] = &regions_in(client, zone).await[..] else { panic!("two regions") };
    let (region, store) = (right.region.id, Store::id(2));
    client.transfer_leader(region, store).await.unwrap();
    for core in [0, 1].map(CoreId) {
        rest().await;
        client.move_to_core(store, MoveToCore { region, core, dry_run: false }).await.unwrap();
    }
    rest().await;
    client.merge(MergeRegions { regions: [left.region.id, region], dry_run: false }).await.unwrap();
}

#[test]
fn raw_changes_come_once_and_in_order_while_regions_change() {
    (1..=8).for_each(watch_while_regions_change);
}

fn watch_while_regions_change(seed: u64) {
    const ROUNDS: u16 = 300;
    crate::support::client::with_client_by(seed, limits(), async |_, client| {
        // A leader that the scheduler moves right after a compaction may lack the last entries.
        let off = ChangeSetting { name: BALANCE_OFF_FOR.into(), value: Some(3600) };
        client.settings(off).await.unwrap();
        let mut watcher = watch_now(client, WatchRange::raw(b"", b"")).await;
        let writes = async {
            for round in 0..ROUNDS {
                for key in [b"a", b"z"] {
                    client.put(FAMILY, key, &round.to_be_bytes(), None).await.unwrap();
                }
                client.put(ColumnFamily::Lock, b"a", b"", None).await.unwrap();
                sleep(Duration::from_millis(10)).await;
            }
        };
        let events = events_of(&mut watcher, 2 * usize::from(ROUNDS));
        let (events, (), ()) = join!(events, writes, reshape(client, Zone::Raw));
        for key in [b"a", b"z"] {
            let values = events.iter().filter(|event| event.key == key).filter_map(value_of);
            assert!(values.eq((0..ROUNDS).map(u16::to_be_bytes)), "{events:?}");
        }
        assert_eq!(watcher.poll(Duration::MAX).await.unwrap().events, []);
    });
}

#[test]
fn a_watcher_does_not_queue_behind_thousands_of_others_that_wait() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[1]);
        simulation.block_on(async {
            let client = connect(&cluster).await;
            client.split(&[b"m".into()]).await.unwrap();
            let mut watchers = Vec::new();
            for number in 0..2000 {
                let is_written = number % 100 == 0;
                let range = WatchRange::raw_key(if is_written { b"x" } else { b"a" });
                watchers.push((is_written, watch_now(&client, range).await));
            }
            // A watcher waits only after it has read everything, the entries of the split included.
            sleep(5 * WAIT_MAX).await;
            for (_, watcher) in &mut watchers {
                watcher.read().await.unwrap();
            }
            let begun = now();
            let polls = watchers.iter_mut().map(async |(is_written, watcher)| {
                if *is_written {
                    events_of(watcher, 1).await;
                    let waited = begun.elapsed();
                    assert!(waited < WAIT_MAX, "other waits had to end first: {waited:?}");
                }
                while begun.elapsed() < WAIT_MAX {
                    watcher.poll(WAIT_MAX).await.unwrap();
                }
            });
            let write = async {
                sleep(WAIT_MAX / 4).await;
                client.put(FAMILY, b"x", b"new", None).await.unwrap();
            };
            join!(join_all(polls), write);
        });
    });
}

#[test]
fn a_late_reader_follows_a_split_and_gets_only_what_was_done() {
    with_client_of(limits(), async |_, client| {
        let mut watcher = watch_now(client, WatchRange::raw(b"b", b"y")).await;
        client.put(FAMILY, b"x", b"1", Some(Duration::from_hours(1))).await.unwrap();
        client.split(&[b"m".into(), b"w".into()]).await.unwrap();
        for expected in [b"0", b"1"] {
            client.compare_and_swap(FAMILY, b"x", Some(expected), b"2", None).await.unwrap();
        }
        client.delete_range(FAMILY, b"w", b"").await.unwrap();
        let events = events_of(&mut watcher, 3).await;
        let kinds: Vec<_> =
            events.iter().map(|it| (it.kind.clone(), it.expiry_ms.is_some())).collect();
        let put = |value: &'static str| EventKind::Put(value.into());
        let deleted = EventKind::DeleteRange(b"y".into());
        assert_eq!(kinds, [(put("1"), true), (put("2"), false), (deleted, false)]);
    });
}

#[test]
fn a_reader_of_other_keys_keeps_up_and_one_that_has_stopped_is_told() {
    with_client_of(limits(), async |_, client| {
        let mut stopped = watch_now(client, WatchRange::raw_key(b"busy")).await;
        let mut waiting = watch_now(client, WatchRange::raw_key(b"rare")).await;
        let writes = async {
            for _ in 0..10 * limits().log_entries_max {
                client.put(FAMILY, b"busy", b"", None).await.unwrap();
            }
            client.put(FAMILY, b"rare", b"1", None).await.unwrap();
        };
        assert_eq!(join!(events_of(&mut waiting, 1), writes).0[0].key, b"rare");
        assert_eq!(stopped.next().await, Err(Error::WatchLost));
    });
}

#[test]
fn large_entries_and_long_histories_come_in_bounded_batches() {
    with_client_of(ShardLimits { log_bytes_max: 64 << 20, ..limits() }, async |_, client| {
        let (value, then) = (vec![7; 10 << 10], client.timestamp().await.unwrap());
        let mut raw = watch_now(client, WatchRange::raw(b"", b"")).await;
        let mut operations = Operations::default();
        for number in 0..24 {
            operations.put(FAMILY, &[number], &value, None);
            put(client, &[number % 2], &value).await;
        }
        client.batch_put(operations).await.unwrap();
        let range = WatchRange::txn(b"", b"");
        let mut txn = client.watch(&range, WatchFrom::After(then)).await.unwrap();
        for watcher in [&mut raw, &mut txn] {
            let mut events = events_of(watcher, 1).await;
            assert!(events.len() < 20, "{}", events.len());
            events.extend(events_of(watcher, 24 - events.len()).await);
            let names: BTreeSet<_> = events.iter().map(|it| (it.commit_ts, &it.key)).collect();
            assert_eq!((events.len(), names.len()), (24, 24));
        }
    });
}

/// Locks a key for an async commit, as a client does that is then gone.
async fn lock(cluster: &Cluster<'_>, start_ts: Timestamp, key: &[u8]) {
    let command = Prewrite {
        start_ts,
        read_ts: None,
        observed_ts: Timestamp::ZERO,
        primary: Key::new(b"a"),
        ttl_ms: 3000,
        mutations: vec![Mutation::new(Key::new(key), Change::Put("locked".into()))],
        path: CommitPath::Async { secondaries: vec!["z".into()] },
    };
    let call = InRegion { header: Header::default(), command };
    for index in 0..3 {
        if cluster.client(index).await.ask_txn(&call).await.is_ok_and(|answer| answer.is_ok()) {
            return;
        }
    }
    panic!("no store leads the region");
}

#[test]
fn a_mark_stays_below_locks_until_the_watch_has_resolved_them() {
    with_two_regions(async |cluster, client| {
        let mut watcher = watch_now(client, WatchRange::txn(b"", b"")).await;
        let start_ts = client.timestamp().await.unwrap();
        for key in [b"a", b"z"] {
            lock(cluster, start_ts, key).await;
        }
        put(client, b"b", b"later").await;
        let (mut commits, mut all) = (Commits::default(), Vec::new());
        while all.is_empty() {
            all = commits.push(watcher.next().await.unwrap());
        }
        let first = all.iter().find(|commit| commit.start_ts == start_ts);
        let keys: Vec<_> =
            first.into_iter().flat_map(|it| &it.events).map(|it| &it.key[..]).collect();
        assert_eq!(keys, [b"a", b"z"], "a mark has passed a lock");
    });
}

#[test]
fn a_watch_from_before_the_retention_is_refused() {
    let limits = ShardLimits { retention: Duration::from_secs(1), ..limits() };
    with_client_of(limits, async |_, client| {
        let then = client.timestamp().await.unwrap();
        while client.safe_points().await.unwrap().gc <= then {
            put(client, b"a", b"").await;
            sleep(Duration::from_millis(200)).await;
        }
        sleep(Duration::from_secs(5)).await;
        let range = WatchRange::txn_key(b"a");
        let mut late = client.watch(&range, WatchFrom::After(then)).await.unwrap();
        assert!(matches!(late.next().await, Err(Error::Txn(TxnRefusal::TooOld(_)))));
    });
}

#[test]
fn a_commit_of_another_client_right_after_the_beginning_is_delivered() {
    with_two_regions(async |cluster, client| {
        let other = connect(cluster).await;
        put(&other, b"a", b"before").await;
        let mut watcher = watch_now(client, WatchRange::txn(b"", b"")).await;
        put(&other, b"a", b"after").await;
        assert_eq!(value_of(&events_of(&mut watcher, 1).await[0]), Some(&b"after"[..]));
    });
}

#[test]
fn a_reader_that_is_behind_follows_its_region_to_another_core() {
    with_client_of(limits(), async |_, client| {
        crate::support::regions::until_leaders_stay(client).await;
        let mut watcher = watch_now(client, WatchRange::raw(b"", b"")).await;
        client.split(&[b"m".into()]).await.unwrap();
        client.compare_and_swap(FAMILY, b"z", None, b"1", None).await.unwrap();
        let right = regions_in(client, Zone::Raw).await.remove(1);
        let (region, store) = (right.region.id, right.leader.unwrap().store);
        for core in [0, 1].map(CoreId) {
            client.move_to_core(store, MoveToCore { region, core, dry_run: false }).await.unwrap();
        }
        assert_eq!(events_of(&mut watcher, 1).await[0].key, b"z");
    });
}

#[test]
fn a_part_of_an_entry_is_not_read_again_at_a_leader_that_lacks_the_entry() {
    with_client_of(limits(), async |_, client| {
        let range = WatchRange::raw(b"", b"");
        let mut position =
            Position::decode(&watch_now(client, range.clone()).await.position()).unwrap();
        position.pieces[0].log.as_mut().unwrap().operations = 1;
        let mut watcher =
            client.watch(&range, WatchFrom::Position(position.encode())).await.unwrap();
        assert_eq!(watcher.poll(Duration::MAX).await, Err(Error::WatchLost));
    });
}
