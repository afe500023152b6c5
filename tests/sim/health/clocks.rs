//! One wrong clock: it changes no time to live, and its store gives its leaders away.

use crate::support::client::{Client, begin, connect, with_client_of};
use crate::support::cluster::{Cluster, Store};
use crate::support::hosts::RAW_REGION;
use crate::support::store::limits;
use futures_util::future::join_all;
use pinion_capnp::{Context, RawCall, RawReply, RawRequest, ReadFrom};
use pinion_client::{At, MoveToCore, Remaining};
use pinion_runtime::sim::{Config, Host, run};
use pinion_runtime::{Instant, now, sleep};
use pinion_shard::{ShardLimits, testing};
use pinion_types::health::Cause;
use pinion_types::{ColumnFamily, CoreId, StoreId};
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);
/// The index of the store whose clock is wrong.
const WRONG: usize = 2;

/// Moves a wall clock by a day.
fn jump(host: &Host, is_forward: bool) {
    if is_forward { host.put_wall_clock_forward(DAY) } else { host.put_wall_clock_back(DAY) }
}

/// A key that was written with a time to live.
struct ExpiringKey {
    name: &'static [u8],
    ends: Instant,
}

impl ExpiringKey {
    async fn put(client: &Client, name: &'static [u8], ttl: Duration) -> Self {
        client.put(FAMILY, name, b"v", Some(ttl)).await.unwrap();
        Self { name, ends: now() + ttl }
    }

    /// Fails if the key is gone or would go early. Returns how late it would go.
    async fn lateness(&self, client: &Client) -> Duration {
        let left = client.time_to_live(FAMILY, self.name).await.unwrap();
        let Remaining::For(left) = left else { panic!("{:?}: {left:?}", self.name) };
        assert!(now() + left + SECOND > self.ends, "{:?} has only {left:?} left", self.name);
        (now() + left).since(self.ends)
    }

    async fn check(&self, client: &Client) {
        let late = self.lateness(client).await;
        assert!(late < 2 * SECOND, "{:?} is {late:?} late", self.name);
    }
}

async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let begun = now();
    while !holds().await {
        assert!(begun.elapsed() < Duration::from_mins(2), "it does not come to this: {what}");
        sleep(SECOND / 10).await;
    }
}

async fn lead_from(client: &Client, index: usize) {
    for info in client.regions().await.unwrap() {
        let leads = async || client.transfer_leader(info.region.id, Store::id(index)).await.is_ok();
        until("a transfer", leads).await;
    }
}

fn leads(store: &Store) -> bool {
    store.shards().iter().flat_map(testing::peers).any(|peer| peer.is_leader)
}

/// The stores that `status` would show with a wrong clock.
async fn unhealthy(client: &Client) -> Vec<StoreId> {
    let (stores, regions) = ([0, 1, 2].map(Store::id), client.regions().await.unwrap());
    let faults = client.judge_health(&stores, &regions).await.faults.into_iter();
    faults.filter(|fault| fault.cause == Cause::Clock).map(|fault| fault.store).collect()
}

#[test]
fn a_jump_of_the_leaders_clock_changes_no_time_to_live() {
    for (is_forward, is_one_down) in [(true, false), (false, false), (true, true), (false, true)] {
        with_client_of(limits(), async |cluster, client| {
            lead_from(client, WRONG).await;
            let before = ExpiringKey::put(client, b"before", HOUR).await;
            if is_one_down {
                cluster.cut_power(0);
                sleep(10 * SECOND).await;
            }
            jump(&cluster.stores[WRONG].host, is_forward);
            let during = ExpiringKey::put(client, b"during", HOUR).await;
            ExpiringKey::put(client, b"short", 5 * SECOND).await;
            for _ in 0..10 {
                before.check(client).await;
                during.check(client).await;
                sleep(SECOND).await;
            }
            assert_eq!(client.get(FAMILY, b"short").await.unwrap(), None);
        });
    }
}

#[test]
fn a_store_with_a_wrong_clock_is_unhealthy_and_leads_nothing_until_it_is_right() {
    for is_forward in [true, false] {
        with_client_of(limits(), async |cluster, client| {
            let store = &cluster.stores[WRONG];
            lead_from(client, WRONG).await;
            jump(&store.host, is_forward);
            until("it gives its leaders away", async || !leads(store)).await;
            sleep(15 * SECOND).await;
            assert_eq!(unhealthy(client).await, [Store::id(WRONG)]);
            let region = client.regions().await.unwrap()[0].region.id;
            let refused = client.transfer_leader(region, Store::id(WRONG)).await.unwrap_err();
            assert!(refused.to_string().contains("clock of store 3"), "{refused}");
            assert!(!leads(store));

            jump(&store.host, !is_forward);
            until("it is healthy", async || unhealthy(client).await.is_empty()).await;
            lead_from(client, WRONG).await;
        });
    }
}

#[test]
fn a_store_that_has_just_started_with_a_wrong_clock_gets_no_leader() {
    with_client_of(limits(), async |cluster, client| {
        lead_from(client, 0).await;
        // The start meets the probes at different moments.
        for tenths in 0..5 {
            sleep(2 * SECOND + SECOND / 10 * tenths).await;
            cluster.cut_power(WRONG);
            jump(&cluster.stores[WRONG].host, true);
            cluster.restart(WRONG, 2).await;
            let refused = client.transfer_leader(RAW_REGION, Store::id(WRONG)).await.unwrap_err();
            assert!(refused.to_string().contains("clock of store 3"), "{refused}");
            jump(&cluster.stores[WRONG].host, false);
        }
    });
}

/// Starts two stores of a cluster that was down. The one with the wrong clock has the longer log,
/// so it leads, and nobody can tell which clock is right.
#[test]
fn a_leader_that_has_not_heard_the_time_expires_nothing_early() {
    for is_forward in [true, false] {
        with_client_of(limits(), async |cluster, client| {
            lead_from(client, WRONG).await;
            cluster.cut_power(1);
            let before = ExpiringKey::put(client, b"before", HOUR).await;
            cluster.cut_power(0);
            cluster.cut_power(WRONG);
            // The regions' stamps are behind by this time.
            sleep(60 * SECOND).await;
            jump(&cluster.stores[WRONG].host, is_forward);
            join_all([1, WRONG].map(|index| cluster.restart(index, 2))).await;
            before.lateness(client).await;
            let during = ExpiringKey::put(client, b"during", HOUR).await;
            assert!(leads(&cluster.stores[WRONG]));

            cluster.restart(0, 2).await;
            sleep(5 * SECOND).await;
            before.check(client).await;
            during.lateness(client).await;
            ExpiringKey::put(client, b"after", HOUR).await.check(client).await;
        });
    }
}

#[test]
fn a_store_that_restarts_with_a_wrong_clock_takes_the_time_of_the_only_other_one() {
    for is_forward in [true, false] {
        with_client_of(limits(), async |cluster, client| {
            let key = ExpiringKey::put(client, b"k", HOUR).await;
            sleep(2 * SECOND).await;
            cluster.cut_power(0);
            cluster.cut_power(WRONG);
            jump(&cluster.stores[WRONG].host, is_forward);
            cluster.restart(WRONG, 2).await;
            let knows = async || cluster.stores[WRONG].has_wrong_clock();
            until("it finds its clock wrong", knows).await;
            key.check(client).await;
            ExpiringKey::put(client, b"new", HOUR).await.check(client).await;
        });
    }
}

#[test]
fn a_wrong_clock_leaves_no_trace_in_the_regions_of_a_core_that_is_gone() {
    with_client_of(limits(), async |cluster, client| {
        let key = ExpiringKey::put(client, b"k", HOUR).await;
        let to_second_core = MoveToCore { region: RAW_REGION, core: CoreId(1), dry_run: false };
        client.move_to_core(Store::id(WRONG), to_second_core).await.unwrap();
        cluster.stop(WRONG).await;
        jump(&cluster.stores[WRONG].host, true);
        cluster.restart(WRONG, 1).await;
        jump(&cluster.stores[WRONG].host, false);
        lead_from(client, WRONG).await;
        key.check(client).await;
    });
}

#[test]
fn a_wrong_clock_of_the_system_regions_leader_ends_no_lease_lock_or_snapshot() {
    let limits = ShardLimits { retention: 60 * SECOND, ..limits() };
    for is_forward in [true, false] {
        with_client_of(limits, async |cluster, client| {
            let write = async |value: &[u8]| {
                let transaction = begin(client).await;
                transaction.put(b"k", value).unwrap();
                transaction.commit().await.unwrap()
            };
            lead_from(client, WRONG).await;
            cluster.cut_power(0);
            sleep(3 * SECOND).await;
            jump(&cluster.stores[WRONG].host, is_forward);
            // This is the cluster's first timestamp.
            let old = write(b"old").await;
            let right_ms = pinion_runtime::wall_clock().as_millis();
            assert!(right_ms.abs_diff(old.physical_ms().into()) < 5000, "{old} at {right_ms} ms");
            let lease = client.grant_lease(40 * SECOND).await.unwrap();
            let locker = begin(client).await;
            locker.lock(&["locked"]).await.unwrap();
            write(b"new").await;
            sleep(5 * SECOND).await;
            locker.put(b"locked", b"v").unwrap();
            locker.commit().await.unwrap();
            sleep(15 * SECOND).await;
            client.describe_lease(lease).await.unwrap();
            let snapshot = client.snapshot(At::Timestamp(old)).await.unwrap();
            assert_eq!(snapshot.get(b"k").await.unwrap().as_deref(), Some(&b"old"[..]));
            assert_eq!(client.clock_report().await.unwrap().jumps, []);
        });
    }
}

#[test]
fn a_machine_that_was_paused_catches_up_with_the_time() {
    with_client_of(limits(), async |cluster, client| {
        let store = &cluster.stores[WRONG];
        lead_from(client, WRONG).await;
        let before = ExpiringKey::put(client, b"before", HOUR).await;
        ExpiringKey::put(client, b"short", 10 * SECOND).await;
        store.host.pause_with_clocks();
        // Its clock will not be far enough off to count as wrong.
        sleep(20 * SECOND).await;
        cluster.cut_power(0);
        store.host.resume();
        sleep(8 * SECOND).await;
        lead_from(client, WRONG).await;
        assert_eq!(client.get(FAMILY, b"short").await.unwrap(), None);
        before.check(client).await;
        let after = ExpiringKey::put(client, b"after", HOUR).await;
        lead_from(client, 1).await;
        after.check(client).await;
    });
}

#[test]
fn a_follower_with_a_wrong_clock_hides_and_removes_nothing() {
    with_client_of(limits(), async |cluster, client| {
        let store = &cluster.stores[WRONG];
        lead_from(client, 0).await;
        let key = ExpiringKey::put(client, b"k", HOUR).await;
        jump(&store.host, true);
        for shard in store.shards() {
            let flush = async move {
                for peer in testing::peers(&shard) {
                    shard.engine().flush_region(peer.region.id).await.unwrap();
                }
            };
            store.host.spawn_core(crate::support::convergence::CHECKER, flush).await.unwrap();
        }
        let context =
            Context { region: RAW_REGION, read_from: ReadFrom::Replica, ..Context::default() };
        let call = RawCall::Get { family: FAMILY, key: b"k".to_vec() };
        let get = RawRequest { context: Some(Box::new(context)), ..RawRequest::new(call) };
        let follower = cluster.client(WRONG).await;
        // Several rounds of garbage collection.
        for _ in 0..30 {
            assert!(matches!(follower.call(&get).await, Ok(RawReply::Value(Some(_)))));
            sleep(SECOND).await;
        }
        jump(&store.host, false);
        lead_from(client, WRONG).await;
        key.check(client).await;
    });
}

#[test]
fn with_two_stores_a_jump_of_one_clock_changes_no_time_to_live() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[2; 2]);
        simulation.block_on(async {
            let client = connect(&cluster).await;
            sleep(5 * SECOND).await;
            lead_from(&client, 0).await;
            let key = ExpiringKey::put(&client, b"k", HOUR).await;
            jump(&cluster.stores[0].host, true);
            key.check(&client).await;
            sleep(5 * SECOND).await;
            key.check(&client).await;
            assert!(cluster.stores[0].has_wrong_clock() && !cluster.stores[1].has_wrong_clock());
        });
    });
}
