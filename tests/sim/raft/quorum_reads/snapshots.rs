//! A round confirms the reads at timestamps that were issued before it began.

use super::routes::{ReadRoute, Reader};
use super::{cut_off, depose_unnoticed, move_oracle, prepare, unissued_timestamp, with_cluster};
use futures_util::future::join_all;
use pinion_client::Zone;
use pinion_runtime::sleep;
use pinion_shard::testing;
use pinion_txn::Key;
use pinion_types::Timestamp;
use std::time::Duration;

const ROUTES: [ReadRoute; 2] = [ReadRoute::TxnGet, ReadRoute::TxnSharedGet];

async fn read_repeatedly(reader: &Reader<'_>, at: Timestamp, times: usize) {
    for route in ROUTES.into_iter().cycle().take(times) {
        assert_eq!(reader.read(route, b"k", at).await.unwrap(), "k", "{route:?}");
    }
}

/// Whether each route gives an answer.
async fn answers(reader: &Reader<'_>, at: Timestamp) -> Vec<bool> {
    join_all(ROUTES.map(async |route| reader.read(route, b"k", at).await.is_some())).await
}

#[test]
fn repeated_reads_of_a_snapshot_take_no_rounds() {
    with_cluster(1, &[1; 3], true, async |cluster, client| {
        let reader = prepare(cluster, client, &[b"k".to_vec()]).await;
        move_oracle(cluster, client).await;
        let oracle = Reader::connect(&cluster.stores[2]).await;
        let rounds = || testing::read_rounds(&cluster.stores[0].shards()[0]);
        for _ in 0..3 {
            // The leader has not seen this timestamp.
            let at = oracle.timestamp().await.unwrap();
            let before = rounds();
            read_repeatedly(&reader, at, 200).await;
            assert!(rounds() - before < 25, "{} rounds", rounds() - before);
        }
    });
}

#[test]
fn the_round_of_the_oracle_confirms_the_regions_of_its_core() {
    with_cluster(1, &[1; 3], true, async |cluster, client| {
        let reader = prepare(cluster, client, &[b"k".to_vec()]).await;
        let rounds = || testing::read_rounds(&cluster.stores[0].shards()[0]);
        let before = rounds();
        for _ in 0..100 {
            read_repeatedly(&reader, reader.timestamp().await.unwrap(), 2).await;
        }
        assert!(rounds() - before < 150, "{} rounds", rounds() - before);
    });
}

#[test]
fn the_round_of_the_oracle_does_not_confirm_a_region_without_a_quorum() {
    with_cluster(1, &[1; 3], true, async |cluster, client| {
        let reader = prepare(cluster, client, &[b"k".to_vec()]).await;
        let stored = Key::new(b"k").stored().to_vec();
        for follower in &cluster.stores[1..] {
            let shard = &follower.shards()[0];
            let peer = testing::peers(shard).into_iter().find(|it| it.region.contains(&stored));
            testing::doubt(shard, peer.unwrap().region.id);
        }
        let at = reader.timestamp().await.unwrap();
        assert_eq!(reader.read(ReadRoute::TxnSharedGet, b"k", at).await, None);
    });
}

#[test]
fn no_round_confirms_an_invented_timestamp_for_later_reads() {
    with_cluster(1, &[1; 3], true, async |cluster, client| {
        let reader = prepare(cluster, client, &[b"k".to_vec()]).await;
        let issued = reader.timestamp().await.unwrap();
        let invented = unissued_timestamp(&reader).await;
        read_repeatedly(&reader, invented, 30).await;
        cut_off(cluster, 1);
        assert_eq!(answers(&reader, issued).await, [true; 2]);
        assert_eq!(answers(&reader, invented).await, [false; 2]);
    });
}

#[test]
fn a_failed_round_confirms_no_timestamp() {
    with_cluster(1, &[1; 3], true, async |cluster, client| {
        let reader = prepare(cluster, client, &[b"k".to_vec()]).await;
        move_oracle(cluster, client).await;
        read_repeatedly(&reader, reader.timestamp().await.unwrap(), 2).await;
        let at = reader.timestamp().await.unwrap();
        cut_off(cluster, 1);
        // The first round fails after 100 ms, and the lease lasts longer.
        let reads = [0, 200].map(async |ms| {
            sleep(Duration::from_millis(ms)).await;
            answers(&reader, at).await
        });
        assert_eq!(join_all(reads).await.concat(), [false; 4]);
    });
}

#[test]
fn a_deposed_leader_answers_only_at_a_confirmed_timestamp() {
    with_cluster(1, &[1; 3], true, async |cluster, client| {
        let reader = prepare(cluster, client, &[b"k".to_vec()]).await;
        let at = reader.timestamp().await.unwrap();
        let later = unissued_timestamp(&reader).await;
        read_repeatedly(&reader, at, 2).await;
        depose_unnoticed(cluster, Zone::Transactional).await;
        read_repeatedly(&reader, at, 2).await;
        let newest = reader.read(ReadRoute::TxnNewest, b"k", at);
        let (newest, later) = futures_util::join!(newest, answers(&reader, later));
        assert_eq!((newest, later), (None, vec![false; 2]));
        // The new leader has committed above the snapshot, so the answers were right.
        let mut values = Vec::new();
        for store in &cluster.stores[1..] {
            values.extend(Reader::connect(store).await.read(ReadRoute::TxnGet, b"k", at).await);
        }
        assert_eq!(values, ["k"]);
    });
}
