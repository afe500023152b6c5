//! Large values in records of their own: what they cost, when they go, and reads that miss them.

use super::{WITHIN, short_retention, write};
use crate::support::client::{Client, begin, connect, read, with_client_of};
use crate::support::cluster::Cluster;
use crate::support::follower_reads::{is_sent_to_leader, leader, on_follower};
use crate::support::prewrites::blind_prewrite;
use crate::support::regions::until_leaders_stay;
use crate::support::single_store::{alone, alone_with};
use crate::support::store::{FULL_SIZE, limits};
use pinion_capnp::txn::{GetKeys, Header, InRegion, ScanKeys};
use pinion_client::{
    At, Changes, Error, EventKind, GcBarrier, Timestamp, TxnRange, TxnRefusal, WatchFrom,
    WatchRange, Zone,
};
use pinion_engine::batch::WriteBatch;
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{now, random_u64, sleep};
use pinion_shard::{Shard, ShardLimits, testing};
use pinion_txn::command::{BatchRollback, CommitPath, Prewrite};
use pinion_txn::record::NewVersion;
use pinion_txn::value::ValueRef;
use pinion_txn::{Change, Key, Mutation};
use pinion_types::{ColumnFamily, CoreId, RegionId};
use std::time::Duration;

const LARGE: usize = 64 << 10;
/// A core that no store has. A flush must run on the store's host.
const FLUSHER: CoreId = CoreId(100);

fn noise() -> Vec<u8> {
    (0..LARGE / 8).flat_map(|_| random_u64().to_le_bytes()).collect()
}

/// The core that leads the region of the key `a`, and that region.
fn leading(cluster: &Cluster<'_>) -> (Shard, RegionId) {
    let (region, index) = leader(cluster);
    let mut shards = cluster.stores[index].shards().into_iter();
    (shards.find(|shard| shard.engine().tree(region).is_some()).unwrap(), region)
}

async fn flush(cluster: &Cluster<'_>) {
    for shard in cluster.stores[0].shards() {
        for peer in testing::peers(&shard) {
            let engine = shard.engine().clone();
            let flushed = async move { engine.flush_region(peer.region.id).await };
            cluster.stores[0].host.spawn_core(FLUSHER, flushed).await.unwrap().unwrap();
        }
    }
}

/// Waits until the tables of each store take little more space than so many values.
async fn wait_for_space(cluster: &Cluster<'_>, values: usize) {
    let deadline = now() + Duration::from_mins(1);
    for store in &cluster.stores {
        let tables = || store.host.files().into_iter().filter(|(path, _)| path.contains(".sst"));
        let bytes = || tables().map(|(_, bytes)| bytes).sum::<u64>();
        while bytes() > (values * LARGE * 115 / 100) as u64 {
            assert!(now() < deadline, "{} bytes stay for {values} values", bytes());
            sleep(Duration::from_secs(1)).await;
        }
    }
}

async fn hold(client: &Client, ttl_ms: u64) -> Timestamp {
    let ts = client.timestamp().await.unwrap();
    client.set_gc_barrier(GcBarrier { owner: "backup".to_owned(), ts, ttl_ms }).await.unwrap();
    ts
}

#[test]
fn a_value_is_logged_once_and_not_read_for_its_key() {
    run(Config::new(1), |simulation| {
        FULL_SIZE.set(true);
        let cluster = Cluster::start_with(simulation, &[1], limits());
        simulation.block_on(async {
            let (client, store) = (connect(&cluster).await, &cluster.stores[0]);
            client.split_in(Zone::Transactional, &[vec![1]]).await.unwrap();
            sleep(WITHIN).await;
            let (host, value) = (&store.host, noise());
            let replay_bytes = || store.shards()[0].engine().log().replay_bytes();
            let before = replay_bytes();
            for number in (0..8).chain(0..8) {
                let transaction = begin(&client).await;
                (0..4).for_each(|side| transaction.put(&[side, number], &value).unwrap());
                transaction.commit().await.unwrap();
            }
            client.finish_cleanups().await.unwrap();
            let percent = (replay_bytes() - before) * 100 / (64 * LARGE as u64);
            assert!((100..115).contains(&percent), "the log has {percent} % of the values' bytes");
            flush(&cluster).await;
            let snapshot = client.snapshot(At::Now).await.unwrap();
            let (range, before) = (TxnRange::new(&[1], &[4]), host.io_counts().reads);
            let keys = snapshot.scan_page(&range.clone().keys_only(true)).await.unwrap();
            assert_eq!(keys.pairs.len(), 24);
            assert!(host.io_counts().reads - before <= 3, "the keys fit one block");
            for is_reverse in [false, true] {
                let range = range.clone().reverse(is_reverse).bytes_max(3 * LARGE);
                let page = snapshot.scan_page(&range).await.unwrap();
                assert!(page.pairs.iter().map(|pair| &pair.value[..]).eq([&value[..]; 3]));
            }
        });
    });
}

#[test]
fn a_cold_scan_reads_each_group_of_blocks_once() {
    run(Config::new(1), |simulation| {
        FULL_SIZE.set(true);
        let cluster = Cluster::start_with(simulation, &[1], limits());
        simulation.block_on(async {
            let (client, host) = (connect(&cluster).await, &cluster.stores[0].host);
            let puts = (0..61_u8).fold(Changes::default(), |all, it| all.put(&[it], &[it; 5000]));
            client.atomic_write(puts).await.unwrap();
            flush(&cluster).await;
            let snapshot = client.snapshot(At::Now).await.unwrap();
            let range = TxnRange::new(&[0], &[61]).bytes_max(8 * LARGE);
            let before = host.io_counts().reads;
            let page = snapshot.scan_page(&range).await.unwrap();
            let reads = host.io_counts().reads - before;
            assert_eq!(page.pairs.len(), 61);
            assert!(page.pairs.iter().all(|pair| pair.value[..] == [pair.key[0]; 5000]));
            assert!(reads <= 16, "{reads} reads for eight groups");
        });
    });
}

#[test]
fn held_values_stay_and_then_go_on_all_stores_after_a_split_and_restarts() {
    with_client_of(short_retention(), async |cluster, client| {
        let (old, new) = (noise(), noise());
        for key in 0..12 {
            write(client, &[key], Some(&old)).await;
        }
        let held = hold(client, 3_600_000).await;
        for key in 0..12 {
            write(client, &[key], (key % 3 > 0).then_some(&new)).await;
        }
        client.split_in(Zone::Transactional, &[vec![6]]).await.unwrap();
        for index in 0..3 {
            cluster.cut_power(index);
            cluster.restart(index, 2).await;
        }
        sleep(WITHIN).await;
        let then = client.snapshot(At::Timestamp(held)).await.unwrap();
        for key in 0..12 {
            assert!(then.get(&[key]).await.unwrap().unwrap() == old);
        }
        // The regions hibernate.
        sleep(WITHIN).await;
        hold(client, 0).await;
        wait_for_space(cluster, 8).await;
        assert!(matches!(then.get(&[1]).await, Err(Error::Txn(TxnRefusal::TooOld(_)))));
        assert_eq!(read(client, &[1]).await, Some(new));
    });
}

/// TiKV's estimate missed a few large values among many small keys (tikv/tikv#20051).
#[test]
fn a_few_values_free_their_space_beside_many_small_keys() {
    alone_with(short_retention(), async |there| {
        let (client, value) = (&there.client, noise());
        let small =
            (0..1000_u32).fold(Changes::default(), |all, it| all.put(&it.to_be_bytes(), b""));
        client.atomic_write(small).await.unwrap();
        for key in 0..20 {
            write(client, &[key], Some(&value)).await;
        }
        flush(there.cluster).await;
        // After some small changes the region is examined only now and then.
        for _ in 0..30 {
            write(client, b"small", Some(b"")).await;
            sleep(Duration::from_secs(10)).await;
        }
        let start_ts = client.timestamp().await.unwrap();
        let mutations = vec![Mutation::new(Key::new(b"a"), Change::Put(value.into()))];
        let prewrite = blind_prewrite(start_ts, &[b"a"], CommitPath::TwoPhase);
        there.ask(Prewrite { mutations, ..prewrite }).await.unwrap().unwrap();
        flush(there.cluster).await;
        there.ask(BatchRollback { start_ts, keys: vec![Key::new(b"a")] }).await.unwrap().unwrap();
        for key in [3, 9, 15] {
            write(client, &[key], None).await;
        }
        wait_for_space(there.cluster, 17).await;
    });
}

#[test]
fn replaced_values_split_a_region_only_when_they_are_very_many() {
    let limits = ShardLimits { region_split_bytes: 8 * LARGE as u64, ..limits() };
    alone_with(limits, async |there| {
        let value = noise();
        for (rounds, is_split) in [(5, false), (5, true)] {
            for key in (0..rounds).flat_map(|_| 0..4) {
                write(&there.client, &[key], Some(&value)).await;
            }
            sleep(WITHIN).await;
            assert_eq!(testing::regions_split(&there.store.shards()[0]) > 0, is_split);
        }
    });
}

#[test]
fn a_lost_value_is_damage_for_gets_scans_and_watches() {
    with_client_of(limits(), async |cluster, client| {
        until_leaders_stay(client).await;
        let mut watcher = client.watch(&WatchRange::txn(b"", b""), WatchFrom::Now).await.unwrap();
        write(client, b"a", Some(&noise())).await;
        client.finish_cleanups().await.unwrap();
        let ((shard, region), mut batch) = (leading(cluster), WriteBatch::new());
        for (family, stored, _) in testing::records(&shard, region).await.unwrap() {
            if ValueRef::split(&stored).is_some() {
                batch.delete(family, &stored);
            }
        }
        testing::write(&shard, region, batch).await.unwrap();
        let snapshot = client.snapshot(At::Now).await.unwrap();
        assert!(is_sent_to_leader(&on_follower(cluster, snapshot.read_ts()).await));
        let polled = async {
            for _ in 0..100 {
                assert_eq!(watcher.poll(WITHIN).await?.events, []);
            }
            Ok(())
        };
        let scanned = snapshot.scan_page(&TxnRange::new(b"", b"")).await.map(drop);
        for result in [snapshot.get(b"a").await.map(drop), scanned, polled.await] {
            let error = result.unwrap_err().to_string();
            assert!(error.contains("damaged: its value is missing"), "{error}");
        }
    });
}

#[test]
fn a_read_whose_value_goes_while_it_waits_for_the_disk_is_too_old() {
    for is_scan in [false, true] {
        alone_with(short_retention(), async |there| {
            write(&there.client, b"a", Some(&[7; 5000])).await;
            let read_ts = there.client.timestamp().await.unwrap();
            there.client.snapshot(At::Timestamp(read_ts)).await.unwrap().get(b"b").await.unwrap();
            write(&there.client, b"a", Some(b"new")).await;
            flush(there.cluster).await;
            sleep(Duration::from_millis(330)).await;
            let (connection, header) =
                (there.cluster.client(0).await.with_timeout(2 * WITHIN), Header::default());
            let late = async {
                if is_scan {
                    let command = ScanKeys {
                        read_ts,
                        bytes_max: 1000,
                        limit: 1,
                        start: Vec::new(),
                        end: Vec::new(),
                        is_reverse: false,
                        keys_only: false,
                    };
                    return connection
                        .ask_txn(&InRegion { header, command })
                        .await
                        .unwrap()
                        .map(drop);
                }
                let command = GetKeys { keys: vec![Key::new(b"a")], read_ts: Some(read_ts) };
                connection.ask_txn(&InRegion { header, command }).await.unwrap().map(drop)
            };
            let late = there.held_by_disk(WITHIN, late).await;
            assert_eq!(testing::value_records(&there.store.shards()[0]), [1, 1], "{late:?}");
            assert!(matches!(late, Err(TxnRefusal::TooOld(_))), "{late:?}");
        });
    }
}

#[test]
fn a_watch_gets_a_value_that_a_split_has_taken_and_is_too_old_for_a_deleted_one() {
    alone_with(short_retention(), async |there| {
        let (client, value, range) = (&there.client, noise(), WatchRange::txn(b"", b""));
        let start =
            WatchFrom::Position(client.watch(&range, WatchFrom::Now).await.unwrap().position());
        let first_event = async || {
            let mut watcher = client.watch(&range, start.clone()).await?;
            for _ in 0..100 {
                if let Some(event) = watcher.poll(WITHIN).await?.events.into_iter().next() {
                    return Ok(event.kind);
                }
            }
            panic!("no event has come");
        };
        write(client, b"z", Some(&value)).await;
        client.split_in(Zone::Transactional, &[b"m".to_vec()]).await.unwrap();
        assert_eq!(first_event().await, Ok(EventKind::Put(value.into())));
        write(client, b"z", None).await;
        sleep(WITHIN).await;
        assert!(matches!(first_event().await, Err(Error::Txn(TxnRefusal::TooOld(_)))));
    });
}

#[test]
fn values_of_an_earlier_release_are_replaced_in_pieces() {
    alone(async |there| {
        let ((shard, region), old, new) = (leading(there.cluster), vec![1; 6 << 20], noise());
        let (start_ts, other_ts) = (Timestamp::ZERO, there.client.timestamp().await.unwrap());
        let head = NewVersion { start_ts, other_ts, value: Some(&old) }.head();
        let transaction = begin(&there.client).await;
        for key in [b"a", b"b", b"c"] {
            let mut batch = WriteBatch::new();
            batch.put_parts(ColumnFamily::Write, Key::new(key).stored(), [&head, &old]);
            testing::write(&shard, region, batch).await.unwrap();
            transaction.put(key, &new).unwrap();
        }
        let before = there.client.snapshot(At::Now).await.unwrap();
        transaction.commit().await.unwrap();
        assert_eq!(read(&there.client, b"c").await, Some(new));
        assert!(before.get(b"c").await.unwrap().unwrap() == old);
    });
}
