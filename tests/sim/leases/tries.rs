//! Tries for a free lock, behind waiters that live, are paused or have died.

use super::{HOUR, SECOND};
use crate::support::client::{Client, connect_with_retries, with_two_regions};
use crate::support::cluster::Cluster;
use crate::support::leases::enter;
use crate::support::regions::move_leader;
use pinion_client::{LockObstacle, LockOptions, Zone};
use pinion_runtime::sim::Host;
use pinion_runtime::time::timeout;
use pinion_runtime::{sleep, spawn};
use pinion_txn::lease::wait_queue::SILENCE_BEFORE_TRY_MAX;
use pinion_types::CoreId;
use std::time::Duration;

const KEY: &[u8] = b"a";
/// After this time a try passes a waiter whose last call was on its way.
const SILENCE: Duration = SILENCE_BEFORE_TRY_MAX.saturating_add(Duration::from_millis(100));

fn options() -> LockOptions {
    LockOptions::default().ttl(HOUR)
}

/// Takes the lock and releases it, or returns the obstacle.
async fn try_for(client: &Client, wait: Duration) -> Result<(), LockObstacle> {
    let lock = client.lock_or_obstacle(KEY, options().wait(wait)).await.unwrap()?;
    lock.release().await.unwrap();
    Ok(())
}

/// Starts a waiter on a host of its own. It holds the lock for a second, with its name as value.
async fn start_waiter(cluster: &Cluster<'_>, name: &'static str) -> Host {
    let (host, store) = (cluster.simulation.add_host(name), cluster.stores[0].address());
    drop(host.spawn_core(CoreId(0), async move {
        let client = connect_with_retries(&[store]).await;
        let lock = client.lock(KEY, options().value(name.as_bytes())).await.unwrap();
        sleep(SECOND).await;
        lock.release().await.unwrap();
    }));
    sleep(SECOND).await;
    host
}

async fn next_holder(client: &Client) -> Vec<u8> {
    loop {
        if let Some(leader) = client.leader(KEY).await.unwrap() {
            return leader.value.to_vec();
        }
        sleep(SECOND / 100).await;
    }
}

/// As redisson/redisson#4595 and #1353.
#[test]
fn a_try_and_the_end_of_a_wait_pass_all_dead_waiters_after_two_seconds() {
    with_two_regions(async |cluster, client| {
        let (holder, mut hosts) = (client.lock(KEY, options()).await.unwrap(), Vec::new());
        for name in ["1", "2", "3", "4", "5"] {
            hosts.push(start_waiter(cluster, name).await);
        }
        hosts.iter().for_each(Host::crash);
        assert_eq!(try_for(client, Duration::ZERO).await, Err(LockObstacle::Holder));
        holder.release().await.unwrap();
        assert_eq!(try_for(client, Duration::ZERO).await, Err(LockObstacle::Waiters));
        assert_eq!(try_for(client, SILENCE).await, Ok(()));
        assert_eq!(try_for(client, Duration::ZERO).await, Ok(()));
    });
}

#[test]
fn no_try_passes_a_waiter_that_lives_behind_a_dead_one() {
    with_two_regions(async |cluster, client| {
        let holder = client.lock(KEY, options()).await.unwrap();
        let dead = start_waiter(cluster, "dead").await;
        start_waiter(cluster, "alive").await;
        // As redisson/redisson#3004: a long wait does not make a waiter silent.
        sleep(60 * SECOND).await;
        dead.crash();
        holder.release().await.unwrap();
        let tries = async {
            loop {
                assert_eq!(try_for(client, Duration::ZERO).await, Err(LockObstacle::Waiters));
                sleep(SECOND / 20).await;
            }
        };
        timeout(8 * SECOND, Box::pin(tries)).await;
        assert_eq!(next_holder(client).await, b"alive");
    });
}

#[test]
fn a_paused_waiter_that_a_try_has_passed_stays_before_later_waiters() {
    with_two_regions(async |cluster, client| {
        let holder = client.lock(KEY, options()).await.unwrap();
        let paused = start_waiter(cluster, "paused").await;
        paused.pause();
        holder.release().await.unwrap();
        sleep(SILENCE).await;
        assert_eq!(try_for(client, Duration::ZERO).await, Ok(()));
        start_waiter(cluster, "later").await;
        assert_eq!(client.leader(KEY).await, Ok(None));
        paused.resume();
        assert_eq!(next_holder(client).await, b"paused");
    });
}

#[test]
fn the_first_call_of_a_client_of_0_3_0_is_a_try() {
    with_two_regions(async |_, client| {
        let dead = client.grant_lease(HOUR).await.unwrap();
        let late = client.grant_lease(HOUR).await.unwrap();
        assert_eq!(enter(client, KEY, dead).await, Ok(true));
        assert_eq!(enter(client, KEY, late).await, Ok(false));
        sleep(SILENCE).await;
        assert_eq!(enter(client, KEY, late).await, Ok(true));
    });
}

#[test]
fn a_try_at_a_new_keeper_waits_for_the_waiters_of_the_former_one() {
    with_two_regions(async |cluster, client| {
        for is_alive in [true, false] {
            let holder = client.lock(KEY, options()).await.unwrap();
            let waiter = start_waiter(cluster, if is_alive { "alive" } else { "dead" }).await;
            waiter.pause();
            holder.release().await.unwrap();
            move_leader(client, &[Zone::System.prefix()]).await;
            let (trying, once) = (client.clone(), options().wait(Duration::ZERO).value(b"try"));
            let tried = spawn(async move { trying.lock(KEY, once).await });
            sleep(SECOND / 2).await;
            if is_alive {
                waiter.resume();
            }
            let holder = timeout(5 * SECOND, next_holder(client)).await.unwrap();
            assert_eq!(holder, if is_alive { &b"alive"[..] } else { b"try" });
            drop(tried.await);
        }
    });
}
