//! A user's tries for a lock. Its calls go through a store, which asks the keeper.

use super::{SECOND, with_secure};
use crate::support::client::Client;
use crate::support::security::of;
use pinion_client::{LockObstacle, LockOptions, Options};
use pinion_runtime::sleep;
use pinion_security::Kind;
use pinion_txn::lease::wait_queue::SILENCE_BEFORE_TRY_MAX;
use pinion_types::CoreId;
use std::net::SocketAddr;
use std::time::Duration;

async fn connect(store: SocketAddr) -> Client {
    Client::connect_with(&[store], Options::default(), of(Kind::Client, "app")).await.unwrap()
}

/// The waiter's host loses its power, so its store does not learn that the call has no caller.
#[test]
fn a_try_passes_a_dead_waiter_through_each_store() {
    with_secure(1, async |cluster, admin| {
        for (store, key) in cluster.stores.iter().zip(["m/1", "m/2", "m/3"]) {
            let (store, options) = (store.address(), LockOptions::default().ttl(60 * SECOND));
            let once = options.clone().wait(Duration::ZERO);
            let holder = admin.lock(key.as_bytes(), options.clone()).await.unwrap();
            let (host, user) = (cluster.simulation.add_host(key), connect(store).await);
            let _waiter = host.spawn_core(CoreId(0), async move {
                connect(store).await.lock(key.as_bytes(), options).await
            });
            sleep(5 * SECOND).await;
            host.crash();
            holder.release().await.unwrap();
            let early = user.lock_or_obstacle(key.as_bytes(), once.clone()).await.unwrap();
            assert_eq!(early.err(), Some(LockObstacle::Waiters));
            sleep(SILENCE_BEFORE_TRY_MAX + SECOND / 10).await;
            user.lock(key.as_bytes(), once).await.unwrap().release().await.unwrap();
        }
    });
}
