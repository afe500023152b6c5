//! Clients that read their answers keep their connections, however many calls they have in flight.

use crate::support::hosts::connect;
use crate::support::store::{CONNECTIONS_BYTES_MAX, Incarnation, PORT};
use futures_util::future::join_all;
use pinion_capnp::{Client, Scan};
use pinion_runtime::sim::{Config, run};
use pinion_types::ColumnFamily;

const FAMILY: ColumnFamily = ColumnFamily::Default;
const VALUE: &[u8] = &[7; 20_000];
const CONNECTIONS: usize = 20;
const KEYS: u8 = 32;

/// Each connection makes a call for each key at once. The keys take more than the cache.
fn crowd(call: impl AsyncFn(&Client, &[u8]) + Sync) {
    run(Config::new(1), |simulation| {
        CONNECTIONS_BYTES_MAX.set(8 << 20);
        let host = simulation.add_host("store");
        assert!(Incarnation::begin(&host, 1).wait(simulation, &host));
        simulation.block_on(async {
            let (cluster, keys) = (connect(&host).await, (0..KEYS).collect::<Vec<_>>());
            for key in keys.chunks(1) {
                cluster.put(FAMILY, key, VALUE, None).await.unwrap();
            }
            let of_connection = async |_| {
                let client = Client::connect(host.address(PORT)).await.unwrap();
                join_all(keys.chunks(1).map(|key| call(&client, key))).await;
            };
            join_all((0..CONNECTIONS).map(of_connection)).await;
        });
    });
}

#[test]
fn scans_whose_bounds_exceed_the_pool_are_all_answered() {
    crowd(async |client, key| {
        let scan = Scan { start: key.to_vec(), limit: 1, ..Scan::default() };
        assert_eq!(client.scan(scan).await.unwrap().pairs.len(), 1);
    });
}

#[test]
fn puts_that_exceed_the_pool_are_all_done() {
    crowd(async |client, key| client.put(FAMILY, key, VALUE, None).await.unwrap());
}

#[test]
fn gets_whose_values_exceed_the_pool_are_all_answered() {
    crowd(async |client, key| assert_eq!(client.get(FAMILY, key).await.unwrap().unwrap(), VALUE));
}
