//! A restored cluster merges where its source would.

use super::{Client, SECOND, fill, key, with_cluster};
use crate::support::destination::MemoryDestination;
use crate::support::store::limits;
use pinion_backup::{CreateOptions, Destination, RestoreOptions};
use pinion_client::{ColumnFamily, Zone};
use pinion_runtime::sleep;
use pinion_shard::ShardLimits;

async fn starts(client: &Client) -> Vec<Vec<u8>> {
    client.regions().await.unwrap().iter().map(|info| info.region.start.clone()).collect()
}

#[test]
fn the_borders_that_a_store_has_made_go_after_a_restore_and_the_others_stay() {
    let small = ShardLimits { region_split_bytes: 16 << 10, ..limits() };
    let (files, by_hand) = with_cluster(1, (&[1], small), async |_, client| {
        // The region from the second key on stays empty.
        client.split_in(Zone::Raw, &[key(20), key(900)]).await.unwrap();
        let by_hand = starts(client).await;
        fill(client, 0..100).await;
        for _ in 0..600 {
            if starts(client).await.len() >= by_hand.len() + 4 {
                break;
            }
            sleep(SECOND).await;
        }
        let memory = MemoryDestination::default();
        let destination = Destination::new(memory.clone());
        pinion_backup::create(client, &destination, CreateOptions::default(), &drop).await.unwrap();
        (memory.0.take(), by_hand)
    });
    let large = ShardLimits { region_split_bytes: 64 << 20, ..limits() };
    with_cluster(1, (&[1], large), async |_, client| {
        let options = RestoreOptions::default();
        pinion_backup::restore(client, &MemoryDestination::of(&files), &options, &drop)
            .await
            .unwrap();
        assert!(starts(client).await.len() >= by_hand.len() + 4, "the restore splits first");
        for _ in 0..120 {
            if starts(client).await.len() <= by_hand.len() {
                break;
            }
            sleep(SECOND).await;
        }
        sleep(20 * SECOND).await;
        assert_eq!(starts(client).await, by_hand);
        assert_eq!(super::raw(client, ColumnFamily::Default).await.len(), 100);
    });
}
