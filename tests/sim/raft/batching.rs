//! Work that no caller waits for is done in batches: the applying on followers, and cleanups.

use crate::support::client::{Client, begin, connect};
use crate::support::cluster::Cluster;
use crate::support::single_store::alone;
use futures_util::future::{Either, join_all, select};
use pinion_client::{Changes, Zone};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{now, sleep};
use pinion_shard::testing::{self, PeerState};
use pinion_txn::Key;
use std::pin::pin;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Makes a region for each of the keys `a`, `m` and `z`.
async fn split(client: &Client) {
    client.split_in(Zone::Transactional, &[b"m".to_vec(), b"z".to_vec()]).await.unwrap();
    sleep(SECOND).await;
}

/// Commits a new key in each of the first two regions. The cleanups follow later.
async fn commit(client: &Client, number: u8) {
    let transaction = begin(client).await;
    for region in *b"am" {
        transaction.put(&[region, number], b"value").unwrap();
    }
    transaction.commit().await.unwrap();
}

fn first_peer(shard: &pinion_shard::Shard) -> PeerState {
    let mut peers = testing::peers(shard).into_iter();
    peers.find(|peer| peer.region.contains(Key::new(b"a").stored())).unwrap()
}

#[test]
fn followers_leave_out_short_locks_and_end_with_the_leaders_records() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[1; 3]);
        cluster.wait_for_voters(3);
        simulation.block_on(async {
            let client = connect(&cluster).await;
            split(&client).await;
            for number in 0..80 {
                commit(&client, number).await;
            }
            sleep(SECOND).await;
            let mut replicas = Vec::new();
            for shard in cluster.stores.iter().flat_map(crate::support::cluster::Store::shards) {
                let region = first_peer(&shard).region.id;
                let records = testing::records(&shard, region).await.unwrap();
                replicas.push((testing::operations_written(&shard, region), records));
            }
            replicas.sort_by_key(|(operations, _)| *operations);
            // A key takes a lock, its removal, and a version.
            assert_eq!(replicas[2].0, 3 * 80, "the leader");
            assert!(replicas[1].0 < 2 * 80, "a follower has written {}", replicas[1].0);
            assert!(replicas.iter().all(|(_, records)| *records == replicas[2].1));
            assert_eq!(replicas[2].1.len(), 80);
        });
    });
}

#[test]
fn a_cleanup_waits_one_period_on_an_idle_core_and_two_on_a_busy_one() {
    alone(async |there| {
        let client = &there.client;
        split(client).await;
        let cleanup_ms = async |number| {
            commit(client, number).await;
            let begun = now();
            client.finish_cleanups().await.unwrap();
            begun.elapsed().as_millis()
        };
        let idle_ms = cleanup_ms(0).await;
        assert!((20..40).contains(&idle_ms), "after {idle_ms} ms");
        let traffic = async {
            for _ in 0..1000 {
                client.atomic_write(Changes::default().put(b"z", b"")).await.unwrap();
                sleep(Duration::from_millis(1)).await;
            }
        };
        let (cleanup, traffic) = (pin!(cleanup_ms(1)), pin!(traffic));
        let Either::Left((busy_ms, _)) = select(cleanup, traffic).await else {
            panic!("the cleanup waits for as long as other regions are written");
        };
        assert!((40..60).contains(&busy_ms), "after {busy_ms} ms");
    });
}

/// The calls, the entries on one store, and the messages and frames of Raft.
fn costs(cluster: &Cluster<'_>) -> [u64; 4] {
    let peers = testing::peers(&cluster.stores[0].shards()[0]);
    let mut sums = [0, peers.iter().map(|peer| peer.applied.0).sum(), 0, 0];
    for shard in cluster.stores.iter().flat_map(crate::support::cluster::Store::shards) {
        sums[0] += testing::calls_admitted(&shard);
        sums[2] += testing::messages_sent(&shard).0;
        sums[3] += testing::messages_sent(&shard).1;
    }
    sums
}

#[test]
fn the_cleanups_of_transfers_need_few_entries_of_their_own() {
    const CALLERS: u8 = 64;
    const ROUNDS: u8 = 16;
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[1; 3]);
        cluster.wait_for_voters(3);
        simulation.block_on(async {
            let client = connect(&cluster).await;
            let borders: Vec<_> = (1..CALLERS).map(|first| vec![first]).collect();
            client.split_in(Zone::Transactional, &borders).await.unwrap();
            sleep(10 * SECOND).await;
            let transfers = async |caller| {
                for round in 1..=ROUNDS {
                    let transaction = begin(&client).await;
                    for region in [caller + round, caller + 2 * round] {
                        let key = [region % CALLERS, caller, round, 0].repeat(5);
                        transaction.get(&key).await.unwrap();
                        transaction.put(&key, &[round; 100]).unwrap();
                    }
                    transaction.commit().await.unwrap();
                }
            };
            let mut sums = Vec::new();
            // The first pass makes the accounts.
            for _ in 0..2 {
                join_all((0..CALLERS).map(transfers)).await;
                client.finish_cleanups().await.unwrap();
                sleep(SECOND / 4).await;
                sums.push(costs(&cluster));
            }
            let count = u64::from(CALLERS) * u64::from(ROUNDS);
            let [calls, entries, messages, frames] =
                std::array::from_fn(|kind| (sums[1][kind] - sums[0][kind]) * 100 / count);
            println!(
                "100 transfers: {calls} calls, {entries} entries, \
                 {messages} messages in {frames} frames"
            );
            // A transfer has two prewrites and two cleanups.
            assert!((1..300).contains(&entries));
        });
    });
}
