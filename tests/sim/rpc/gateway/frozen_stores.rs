//! Calls for regions whose last known leader is on a store that has frozen.

use super::{FAMILY, keys, with_gateways};
use crate::support::store::limits;
use pinion_capnp::{Client as Connection, Operations};
use pinion_runtime::{now, sleep};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Runs `write` through a store that has last heard of its leaders before one of them froze.
fn check_after_a_freeze(write: impl AsyncFn(&Connection) + Sync) {
    with_gateways(1, limits(), async |cluster, _| {
        let connection = cluster.client(0).await.with_timeout(8 * SECOND);
        write(&connection).await;
        cluster.stores[2].host.pause();
        sleep(6 * SECOND).await;
        let begun = now();
        write(&connection).await;
        assert!(begun.elapsed() < SECOND / 2, "{:?}", begun.elapsed());

        // The store is used again when it is back, and has become the leader of some regions.
        cluster.stores[2].host.resume();
        sleep(3 * SECOND).await;
        let client = super::connect(cluster).await;
        let region = client.region(b"c").await.unwrap().region.id;
        client.transfer_leader(region, super::Store::id(2)).await.unwrap();
        write(&connection).await;
    });
}

#[test]
fn no_put_goes_to_a_frozen_store() {
    check_after_a_freeze(async |connection| {
        for key in keys() {
            connection.put(FAMILY, &key, b"value", None).await.unwrap();
        }
    });
}

#[test]
fn no_batch_goes_to_a_frozen_store() {
    check_after_a_freeze(async |connection| {
        let mut puts = Operations::default();
        for key in keys() {
            puts.put(FAMILY, &key, b"value", None);
        }
        assert_eq!(connection.batch(puts).await.unwrap().first_error(), None);
    });
}

#[test]
fn no_deletion_of_a_range_goes_to_a_frozen_store() {
    check_after_a_freeze(async |connection| {
        connection.delete_range(FAMILY, b"a", b"z").await.unwrap();
    });
}
