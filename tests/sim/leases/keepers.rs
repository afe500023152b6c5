//! How soon a new keeper serves.

use super::{HOUR, SECOND};
use crate::support::client::{Client, with_client_by};
use crate::support::cluster::{Cluster, Store};
use crate::support::store::limits;
use pinion_client::{Options, Zone, lease_record};
use pinion_runtime::{now, sleep};
use pinion_shard::testing;
use pinion_txn::Key;

/// The index of a running store that serves a stored key.
fn leader_of(cluster: &Cluster<'_>, stored: &[u8]) -> Option<usize> {
    cluster.stores.iter().position(|store| {
        let mut peers = store.shards().into_iter().flat_map(|shard| testing::peers(&shard));
        peers.any(|peer| peer.serves && peer.region.contains(stored))
    })
}

/// The elections decide whether the keeper could meet the dead store, so this takes several seeds.
#[test]
fn a_new_keeper_does_not_wait_for_a_dead_leader_of_the_records() {
    (1..=10).for_each(lose_keeper_and_records);
}

fn lose_keeper_and_records(seed: u64) {
    with_client_by(seed, limits(), async |cluster, client| {
        let id = client.grant_lease(HOUR).await.unwrap();
        let records = Key::new(&lease_record::Record::Epoch.key());
        let (system, records) = (&[Zone::System.prefix()][..], records.stored());
        let lead = async |stored: &[u8], index: usize| {
            let mut regions = client.regions().await.unwrap().into_iter();
            let region = regions.find(|info| info.region.contains(stored)).unwrap().region;
            client.transfer_leader(region.id, Store::id(index)).await.unwrap();
        };
        lead(records, 0).await;
        // As a keeper, each store learns that the first one leads the records.
        for index in [1, 2, 0] {
            lead(system, index).await;
            assert!(client.keep_alive(&[id]).await.unwrap()[0].is_ok());
        }
        assert_eq!([system, records].map(|it| leader_of(cluster, it)), [Some(0); 2]);

        cluster.cut_power(0);
        while [system, records].iter().any(|it| leader_of(cluster, it).is_none()) {
            sleep(SECOND / 100).await;
        }
        let (keeper, elected) = (leader_of(cluster, system).unwrap(), now());
        // This client has cached no leader.
        let address = cluster.stores[keeper].address();
        let client = Client::connect(&[address], Options::default()).await.unwrap();
        assert!(client.keep_alive(&[id]).await.unwrap()[0].is_ok());
        assert!(elected.elapsed() < SECOND, "it served after {:?}", elected.elapsed());
    });
}
