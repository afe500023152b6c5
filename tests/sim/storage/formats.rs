//! The stored formats of a cluster, and the refusal of stores that do not know them.

use crate::support::cluster::{Cluster, Store};
use pinion_capnp::admin::Info;
use pinion_capnp::{JoinRequest, KNOWN_FORMATS, LinkHello};
use pinion_capnp_server::link::{Frame, LinkClient};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::sleep;
use pinion_shard::Shard;
use pinion_shard::records::formats::FormatSet;
use pinion_types::CoreId;
use std::time::Duration;

/// The formats that releases 0.2.0 and 0.3.0 know, and the end of the list of those that they lack.
const TOO_OLD: [(u64, &str); 2] = [(0, "archive_checksums,limits)"), (0b1_1111, "(limits)")];

fn with_cluster(stores: usize, test: impl AsyncFnOnce(&Cluster<'_>) + Send) {
    let seed = crate::support::seeds::from_environment("PINION_SIM_FROM").unwrap_or(1);
    run(Config::new(seed), |simulation| {
        let cluster = Cluster::start(simulation, &vec![2; stores]);
        if stores > 1 {
            cluster.wait_for_voters(stores.min(3));
        }
        simulation.block_on(test(&cluster));
    });
}

/// The formats that all cores of a store write.
fn written(store: &Store) -> FormatSet {
    let of = |shard: &Shard| FormatSet::matching(|it| shard.engine().formats().is_allowed(it));
    let sets: Vec<_> = store.shards().iter().map(of).collect();
    assert!(sets.iter().all(|set| *set == sets[0]), "{sets:?}");
    sets[0]
}

#[test]
fn a_store_that_lacks_a_format_cannot_join() {
    with_cluster(1, async |cluster| {
        let client = cluster.client(0).await;
        let request = JoinRequest::new(7, vec!["10.9.9.9:1".to_owned()]);
        for (known, lacking) in TOO_OLD {
            let old = JoinRequest { known_formats: known, ..request.clone() };
            let said = client.ask(&old).await.unwrap_err().to_string();
            assert!(said.contains("the new store is too old") && said.contains(lacking), "{said}");
        }
        client.ask(&request).await.unwrap();
    });
}

#[test]
fn a_store_that_lacks_a_format_gets_no_link() {
    with_cluster(3, async |cluster| {
        let info = cluster.client(1).await.ask(&Info).await.unwrap();
        let open = async |known_formats| {
            let hello = LinkHello {
                cluster: info.cluster,
                from: info.store,
                from_core: CoreId(0),
                to: Store::id(0),
                addresses: info.addresses.clone(),
                known_formats,
            };
            LinkClient::connect(cluster.stores[0].address(), &hello).await
        };
        for (known, lacking) in TOO_OLD {
            let said = open(known).await.err().unwrap().to_string();
            assert!(said.contains("store 2 is too old") && said.contains(lacking), "{said}");
        }
        // A store of 0.5.0 begins each connection with an empty frame.
        open(KNOWN_FORMATS).await.unwrap().ask(&Frame::default()).await.unwrap();
    });
}

#[test]
fn each_store_keeps_the_formats_alone_and_on_other_cores() {
    with_cluster(4, async |cluster| {
        sleep(Duration::from_secs(1)).await;
        assert!(cluster.stores.iter().all(|store| written(store) == FormatSet::ALL));
        (0..4).for_each(|index| cluster.cut_power(index));
        for (index, cores) in [1, 3, 1, 2].into_iter().enumerate() {
            cluster.restart(index, cores).await;
            assert_eq!(written(&cluster.stores[index]), FormatSet::ALL);
            cluster.cut_power(index);
        }
    });
}
