//! One wrong clock changes no token, and no key, even in a restore or after a store is removed.

use super::{DAY, FAMILY, HOUR, MINUTE, SECOND, accepts, add_token, with_admin};
use crate::support::client::Client;
use crate::support::cluster::{Cluster, Store, restart_all};
use crate::support::destination::MemoryDestination;
use crate::support::security::add_user;
use futures_util::future::join_all;
use pinion_backup::{CreateOptions, Destination, RestoreOptions, create, restore};
use pinion_client::Zone;
use pinion_runtime::{now, sleep};

/// The index of the store whose clock is wrong.
const WRONG: usize = 2;

async fn lead_from_wrong_store(admin: &Client) {
    for info in admin.regions().await.unwrap() {
        admin.transfer_leader(info.region.id, Store::id(WRONG)).await.unwrap();
    }
}

async fn until_found(cluster: &Cluster<'_>) {
    let begun = now();
    while !cluster.stores[WRONG].has_wrong_clock() {
        assert!(begun.elapsed() < MINUTE, "the cluster does not find the wrong clock");
        sleep(SECOND).await;
    }
}

#[test]
fn a_clock_that_was_found_wrong_ends_nothing_when_only_two_stores_are_left() {
    with_admin(1, async |cluster, admin| {
        let keys = ["a", "b", "c", "d", "e", "f"].map(Vec::from);
        admin.split(&keys[1..]).await.unwrap();
        for key in &keys {
            admin.put(FAMILY, key, b"v", Some(12 * HOUR)).await.unwrap();
        }
        let token = add_token(admin, "long", 12 * HOUR).await.unwrap();
        let check = async || {
            for _ in 0..10 {
                sleep(2 * SECOND).await;
                for key in &keys {
                    assert!(admin.get(FAMILY, key).await.unwrap().is_some(), "{key:?} is gone");
                }
            }
            for store in &cluster.stores[1..] {
                assert!(accepts(store.address(), &token).await);
            }
        };
        cluster.stores[WRONG].host.put_wall_clock_forward(DAY);
        until_found(cluster).await;
        sleep(5 * SECOND).await;
        cluster.cut_power(0);
        sleep(5 * SECOND).await;
        admin.remove_store(Store::id(0)).await.unwrap();
        check().await;

        // The verdict outlasts a restart of both stores.
        (1..3).for_each(|index| cluster.cut_power(index));
        join_all((1..3).map(|index| cluster.restart(index, 1))).await;
        check().await;
    });
}

#[test]
fn a_store_whose_clock_is_behind_refuses_an_expired_token() {
    with_admin(1, async |cluster, admin| {
        let store = &cluster.stores[WRONG];
        let token = add_token(admin, "brief", SECOND).await.unwrap();
        sleep(3 * SECOND).await;
        store.host.put_wall_clock_back(30 * MINUTE);
        assert!(!accepts(store.address(), &token).await, "just after the step");
        until_found(cluster).await;
        assert!(!accepts(store.address(), &token).await, "after the cluster has found the clock");
        restart_all(cluster, SECOND, &[]).await;
        assert!(!accepts(store.address(), &token).await, "after a start");
    });
}

#[test]
fn a_leader_whose_clock_is_ahead_neither_refuses_nor_deletes_a_living_token() {
    with_admin(1, async |cluster, admin| {
        let token = add_token(admin, "long", 12 * HOUR).await.unwrap();
        lead_from_wrong_store(admin).await;
        cluster.stores[WRONG].host.put_wall_clock_forward(DAY);
        // Each change of the table drops the tokens that have expired.
        add_user(admin, "other", &[], &["other/"]).await;
        for store in &cluster.stores {
            assert!(accepts(store.address(), &token).await, "at {}", store.host.name());
        }
    });
}

/// Two stores start after an outage. By the clock that is behind, the key has not expired yet.
#[test]
fn a_restore_brings_no_expired_key_back_while_the_time_is_in_doubt() {
    for (ttl, outage, behind) in [(35 * SECOND, 40 * SECOND, 28 * SECOND), (HOUR, DAY, DAY)] {
        with_admin(1, async |cluster, admin| {
            admin.put(FAMILY, b"code", b"v", Some(ttl)).await.unwrap();
            admin.put(FAMILY, b"session", b"v", Some(30 * DAY)).await.unwrap();
            let destination = Destination::new(MemoryDestination::default());
            create(admin, &destination, CreateOptions::default(), &drop).await.unwrap();
            admin.delete_all(FAMILY).await.unwrap();
            (0..3).for_each(|index| cluster.cut_power(index));
            sleep(outage).await;
            cluster.stores[WRONG].host.put_wall_clock_back(behind);
            join_all((1..3).map(|index| cluster.restart(index, 1))).await;

            let options = RestoreOptions::default().only(Zone::Raw);
            let outcome = restore(admin, &destination, &options, &drop).await;
            assert_eq!(admin.get(FAMILY, b"code").await.unwrap(), None);
            if behind == DAY {
                let said = outcome.unwrap_err().to_string();
                assert!(said.contains("cannot tell whether a key has expired"), "{said}");
                cluster.restart(0, 2).await;
                restore(admin, &destination, &options.continues(true), &drop).await.unwrap();
                assert_eq!(admin.get(FAMILY, b"code").await.unwrap(), None);
            } else {
                outcome.unwrap();
            }
            assert!(admin.get(FAMILY, b"session").await.unwrap().is_some());
        });
    }
}
