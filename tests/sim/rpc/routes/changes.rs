//! The test changes the cluster in these ways while it plays the sequence.

use super::caller::{Leader, leaders};
use super::sequence::{LETTERS, SHORT_TTL};
use super::{Client, Cluster, Store};
use crate::support::scenario::{LOOK_EVERY, WITHIN};
use pinion_client::MoveToCore;
use pinion_runtime::{now, sleep};
use pinion_types::CoreId;
use std::time::Duration;

/// A change with a key concerns the region of that key.
#[derive(Debug)]
pub(super) enum Change {
    Nothing,
    Split(Vec<u8>),
    MoveToOtherCore(Vec<u8>),
    /// A lone store has nobody to take over, and changes nothing.
    TransferLeader(Vec<u8>),
    /// Kills the leader's store and starts it again, with empty caches.
    RestartLeader(Vec<u8>),
    OutliveShortTtl,
    FillDisks,
    FreeDisks,
}

impl Change {
    pub(super) fn kills_a_store(&self) -> bool {
        matches!(self, Self::RestartLeader(_))
    }
}

/// Makes a region for each letter, and spreads their leaders over the stores and their cores.
pub(super) async fn spread_regions(cluster: &Cluster<'_>, client: &Client) {
    client.split(&LETTERS.map(|letter| vec![letter])).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    for (number, letter) in (0_u16..).zip(LETTERS) {
        let region = client.region(&[letter]).await.unwrap().region.id;
        let store = Store::id(usize::from(number) % cluster.stores.len());
        client.transfer_leader(region, store).await.unwrap();
        let call = MoveToCore { region, core: CoreId(number % 2), dry_run: false };
        client.move_to_core(store, call).await.unwrap();
    }
}

/// Returns when the change is complete.
pub(super) async fn make(cluster: &Cluster<'_>, client: &Client, change: &Change) {
    let leader_of = async |key| Leader::of(&leaders(cluster).await, key).clone();
    match change {
        Change::Nothing => {}
        Change::Split(key) => drop(client.split(std::slice::from_ref(key)).await.unwrap()),
        Change::MoveToOtherCore(key) => {
            let Leader { region, store_index, core } = leader_of(key).await;
            let call = MoveToCore { region: region.id, core: CoreId(1 - core), dry_run: false };
            client.move_to_core(Store::id(store_index), call).await.unwrap();
        }
        Change::TransferLeader(key) => {
            let Leader { region, store_index, .. } = leader_of(key).await;
            let next = Store::id((store_index + 1) % cluster.stores.len());
            client.transfer_leader(region.id, next).await.unwrap();
        }
        Change::RestartLeader(key) => {
            let Leader { region, store_index, .. } = leader_of(key).await;
            sleep(Duration::from_millis(1)).await;
            cluster.end_incarnation(store_index);
            cluster.stores[store_index].host.kill();
            if cluster.stores.len() > 1 {
                assert_ne!(
                    leader_of(key).await.store_index,
                    store_index,
                    "another store was elected"
                );
            }
            cluster.restart(store_index, 2).await;
            sleep(Duration::from_secs(2)).await;
            client.transfer_leader(region.id, Store::id(store_index)).await.unwrap();
        }
        Change::OutliveShortTtl => sleep(2 * SHORT_TTL).await,
        Change::FillDisks => {
            // Compactions would free space, and the logs prepare their next segments.
            sleep(Duration::from_secs(2)).await;
            wait_for_disks(cluster, true).await;
        }
        Change::FreeDisks => {
            cluster.stores.iter().for_each(|store| store.host.set_disk_size(None));
            wait_for_disks(cluster, false).await;
        }
    }
}

async fn wait_for_disks(cluster: &Cluster<'_>, are_full: bool) {
    let begun = now();
    let shards = || cluster.stores.iter().flat_map(Store::shards);
    while shards().any(|shard| shard.engine().check_writes().is_err() != are_full) {
        // A deleted file gives space back, so a disk is filled again until its cores refuse writes.
        for store in cluster.stores.iter().filter(|_| are_full) {
            // This is less than the reserve, from which deletes are taken.
            let free_bytes = store.shards()[0].engine().options().log.segment_bytes / 4;
            store.host.set_disk_size(Some(store.host.disk_used() + free_bytes));
        }
        assert!(begun.elapsed() < 4 * WITHIN, "a core has not noticed the size of its disk");
        sleep(LOOK_EVERY).await;
    }
}
