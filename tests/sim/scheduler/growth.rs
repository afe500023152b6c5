//! A cluster that grows.

use crate::support::client::connect;
use crate::support::cluster::{Cluster, Store};
use crate::support::seeds;
use pinion_runtime::sim::{Config, run};
use pinion_shard::testing;
use pinion_types::{ColumnFamily, PeerChange, PeerChangeKind};
use std::time::Duration;

#[test]
fn a_store_that_joins_gets_peers_and_the_data_survives_the_first_store() {
    let seed = seeds::from_environment("PINION_SIM_FROM").unwrap_or(1);
    run(Config::new(seed), |simulation| {
        let mut cluster = Cluster::start(simulation, &[1]);
        simulation.block_on(async {
            let client = cluster.client(0).await;
            for number in 0..100 {
                let key = format!("key{number:03}");
                client.put(ColumnFamily::Default, key.as_bytes(), b"value", None).await.unwrap();
            }
        });
        for _ in 0..2 {
            cluster.add_store(1);
        }
        cluster.wait_for_voters(3);
        cluster.cut_power(0);
        simulation.block_on(async {
            let begun = pinion_runtime::now();
            let mut index = 1;
            let client = loop {
                let client = cluster.client(index).await;
                match client.get(ColumnFamily::Default, b"key007").await {
                    Ok(value) => {
                        assert_eq!(value.as_deref(), Some(&b"value"[..]));
                        break client;
                    }
                    Err(error) => {
                        assert!(begun.elapsed() < Duration::from_secs(5), "nobody leads: {error}");
                        index = 3 - index;
                        pinion_runtime::sleep(Duration::from_millis(50)).await;
                    }
                }
            };
            println!("a leader after {:?}", begun.elapsed());
            client.put(ColumnFamily::Default, b"key007", b"new", None).await.unwrap();
            assert_eq!(
                client.get(ColumnFamily::Default, b"key007").await.unwrap().as_deref(),
                Some(&b"new"[..])
            );
        });
    });
}

#[test]
fn a_core_that_leads_nothing_gets_a_leader_from_another_core() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[1, 2, 1]);
        cluster.wait_for_voters(3);
        simulation.block_on(async {
            let client = connect(&cluster).await;
            client.split(&(b'a'..b'f').map(|key| vec![key]).collect::<Vec<_>>()).await.unwrap();
            pinion_runtime::sleep(Duration::from_secs(8)).await;
            let peers = |core: usize| testing::peers(&cluster.stores[1].shards()[core]);
            // The scheduler leaves regions alone that were placed by hand.
            for (core, store) in [(0, Store::id(1)), (1, Store::id(0))] {
                for peer in peers(core) {
                    client.transfer_leader(peer.region.id, store).await.unwrap();
                }
            }
            pinion_runtime::sleep(Duration::from_secs(1)).await;
            let leaders =
                || [0, 1].map(|core| peers(core).iter().filter(|peer| peer.serves).count());
            let before = leaders();
            assert!(before[0] > 2 && before[1] == 0, "{before:?}");
            pinion_runtime::sleep(Duration::from_secs(15)).await;
            assert_eq!(leaders(), [before[0] - 1, 1]);
        });
    });
}

#[test]
fn a_store_that_has_just_joined_can_be_given_a_peer() {
    run(Config::new(1), |simulation| {
        let mut cluster = Cluster::start(simulation, &[1; 3]);
        cluster.wait_for_voters(3);
        let region = simulation.block_on(async {
            let client = connect(&cluster).await;
            client.transfer_leader(pinion_types::RegionId(1), Store::id(0)).await.unwrap();
            let region = client.region(b"key").await.unwrap().region.id;
            // Only the leader of the system region hears of a join at once.
            client.transfer_leader(region, Store::id(1)).await.unwrap();
            region
        });
        cluster.add_store(1);
        simulation.block_on(async {
            let add = PeerChange { store: Store::id(3), kind: PeerChangeKind::AddVoter };
            let info = connect(&cluster).await.change_peers(region, &[add]).await.unwrap();
            assert!(info.region.peer_on(add.store).is_some());
        });
    });
}
