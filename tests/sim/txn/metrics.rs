//! What the stores count of transactions, of old versions and of backups.

use crate::support::client::{
    Client, begin, parse, put, with_client_of, with_gateways, with_two_regions,
};
use crate::support::cluster::{Cluster, Store};
use crate::support::convergence::CHECKER;
use crate::support::regions::{move_leader, until_leaders_stay};
use crate::support::store::limits;
use futures_util::future::join_all;
use futures_util::join;
use pinion_client::{Changes, ContendedKey, GcBarrier, ThinClient, Transaction, TxnOptions, Zone};
use pinion_runtime::{now, sleep};
use pinion_shard::{Measured, ShardLimits};
use pinion_txn::Key;
use std::cell::Cell;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
/// How long a try works between its read and its commit.
const WORK: Duration = Duration::from_millis(20);

/// The values of a metric on all cores, for the labels that end with `label`.
fn values(cluster: &Cluster<'_>, name: &str, label: &str) -> Vec<Measured> {
    let cores = cluster.stores.iter().flat_map(Store::shards);
    let samples = cores.flat_map(|core| core.report().samples).filter(|it| it.name == name);
    let is_meant = |it: Option<(&str, &str)>| it.is_none_or(|(_, value)| value.ends_with(label));
    samples.filter(|it| is_meant(it.label)).map(|it| it.value).collect()
}

fn count(cluster: &Cluster<'_>, name: &str, label: &str) -> u64 {
    let count = |value| match value {
        Measured::Count(count) => count,
        Measured::Times { counts, .. } => counts.iter().sum(),
        Measured::Level(_) => panic!("{name} is a gauge"),
    };
    values(cluster, name, label).into_iter().map(count).sum()
}

fn level(cluster: &Cluster<'_>, name: &str) -> f64 {
    let level = |value| if let Measured::Level(level) = value { level } else { panic!("{name}") };
    values(cluster, name, "").into_iter().map(level).sum()
}

/// The same by each store's own monotonic clock, which differs from the test's after a restart.
async fn level_on_hosts(cluster: &Cluster<'_>, name: &'static str) -> f64 {
    let mut sum = 0.0;
    for store in &cluster.stores {
        for shard in store.shards() {
            let report = store.host.spawn_core(CHECKER, async move { shard.report() });
            for sample in report.await.unwrap().samples.iter().filter(|it| it.name == name) {
                let Measured::Level(level) = sample.value else { panic!("{name}") };
                sum += level;
            }
        }
    }
    sum
}

/// The time of all committed transactions together.
fn total_time(cluster: &Cluster<'_>) -> Duration {
    let sum = |value| if let Measured::Times { sum, .. } = value { sum } else { Duration::ZERO };
    values(cluster, "txn_seconds", "").into_iter().map(sum).sum()
}

async fn contended_keys(client: &Client) -> Vec<ContendedKey> {
    let mut keys = Vec::new();
    for index in 0..3 {
        keys.extend(client.store_load(Store::id(index)).await.unwrap().contended_keys);
    }
    ContendedKey::ranked(keys, 10)
}

/// Runs 16 workers that each `increment` the key `z` and write a key of their own in the other
/// region. It returns its tries. Then checks that the metrics say what the workers have seen.
async fn check_workers(
    cluster: &Cluster<'_>,
    client: &Client,
    increment: impl AsyncFn(&[u8]) -> u64,
) {
    const WORKERS: u8 = 16;
    const ROUNDS: u8 = 3;
    let retries = Cell::new(0);
    let time = Cell::new(Duration::ZERO);
    let work = async |worker| {
        for _ in 0..ROUNDS {
            let begun = now();
            let tries = increment(&[b'a', worker]).await;
            retries.update(|sum| sum + tries - 1);
            time.update(|sum| sum + begun.elapsed());
        }
    };
    join_all((0..WORKERS).map(work)).await;
    // An async commit of the Rust client counts with its cleanup.
    sleep(SECOND).await;
    assert_eq!(count(cluster, "txn_commits_total", ""), u64::from(WORKERS * ROUNDS));
    assert!(retries.get() >= u64::from(WORKERS));
    assert_eq!(count(cluster, "txn_retries_total", ""), retries.get());
    assert_eq!(count(cluster, "txn_aborts_total", "_conflict"), retries.get());
    let share = total_time(cluster).div_duration_f64(time.get());
    assert!((0.9..=1.0).contains(&share), "the stores have seen {share} of the time");
    let keys = contended_keys(client).await;
    assert_eq!(keys[0].key, Key::new(b"z").stored());
    assert!(keys[0].conflicts > 0 && keys[0].lock_waits > 0 && keys[0].waited > WORK, "{keys:?}");
}

#[test]
fn leaders_count_each_transaction_of_the_rust_client_once() {
    with_two_regions(async |cluster, client| {
        let increment = async |own: &[u8]| {
            let tries = Cell::new(0);
            let work = async |transaction: &Transaction| {
                tries.update(|tries| tries + 1);
                let next = parse(transaction.get(b"z").await?.as_deref()) + 1;
                sleep(WORK).await;
                transaction.put(own, b"")?;
                transaction.put(b"z", next.to_string().as_bytes())
            };
            client.transact(TxnOptions::default(), work).await.unwrap();
            tries.get()
        };
        check_workers(cluster, client, increment).await;
    });
}

#[test]
fn a_gateway_counts_each_of_its_transactions_once() {
    with_gateways(async |cluster, client| {
        client.split_in(Zone::Transactional, &[b"m".into()]).await.unwrap();
        until_leaders_stay(client).await;
        let thin = ThinClient::connect(cluster.stores[1].address(), 10 * SECOND).await.unwrap();
        let increment = async |own: &[u8]| {
            let transaction = thin.begin().unwrap();
            let mut tries = 1;
            loop {
                let [value] = transaction.get([b"z"]).await.unwrap();
                sleep(WORK).await;
                transaction.put(own, b"");
                transaction.put(b"z", (parse(value.as_deref()) + 1).to_string().as_bytes());
                if transaction.try_commit().await.is_ok() {
                    return tries;
                }
                transaction.restart();
                tries += 1;
            }
        };
        check_workers(cluster, client, increment).await;
        assert!(count(cluster, "call_seconds", "forwarded_txn_read") >= 48);

        // A transaction that is dropped is no abort, and an atomic write is a commit.
        let counts = || ["txn_commits_total", "txn_aborts_total"].map(|it| count(cluster, it, ""));
        let [commits, aborts] = counts();
        thin.begin_with(|it| it.is_pessimistic = true).unwrap().get([b"y"]).await.unwrap();
        thin.atomic_write(Changes::default().put(b"a", b"").put(b"y", b"")).await.unwrap();
        put(client, b"y", b"").await;
        sleep(SECOND).await;
        assert_eq!(counts(), [commits + 2, aborts]);
    });
}

#[test]
fn a_failed_validation_and_a_deadlock_are_counted() {
    with_two_regions(async |cluster, client| {
        for is_overtaken in [false, true] {
            let transaction = begin(client).await;
            transaction.set_serializable(true);
            transaction.get(b"z").await.unwrap();
            if is_overtaken {
                put(client, b"z", b"").await;
            }
            transaction.put(b"a", b"").unwrap();
            assert_eq!(transaction.commit().await.is_err(), is_overtaken);
        }
        sleep(SECOND).await;
        assert_eq!(count(cluster, "txn_commits_total", ""), 2);
        assert_eq!(count(cluster, "txn_aborts_total", "read_conflict"), 1);

        let lock = async |first: &[u8], second: &[u8]| {
            let transaction = begin(client).await;
            transaction.lock(&[first]).await.unwrap();
            sleep(10 * WORK).await;
            transaction.lock(&[second]).await.is_ok()
        };
        let (one, other) = join!(lock(b"b", b"y"), lock(b"y", b"b"));
        assert_ne!(one, other);
        assert_eq!(count(cluster, "txn_deadlocks_total", ""), 1);
        // Each has asked for its key many times.
        assert_eq!(count(cluster, "txn_lock_waits_total", ""), 2);
    });
}

#[test]
fn a_new_coordinator_knows_the_holder_of_the_safe_point_and_the_last_backup() {
    with_client_of(ShardLimits { retention: 2 * SECOND, ..limits() }, async |cluster, client| {
        let earlier = client.timestamp().await.unwrap();
        sleep(10 * SECOND).await;
        let ts = client.timestamp().await.unwrap();
        let barrier = |ttl_ms| GcBarrier { owner: "dump".to_owned(), ts, ttl_ms };
        client.set_gc_barrier(barrier(60_000)).await.unwrap();
        assert!(!client.gc_holders().await.unwrap()[0].is_long);
        assert!(level(cluster, "backup_age_seconds") <= 0.0);
        client.record_backup(ts).await.unwrap();
        client.record_backup(earlier).await.unwrap();
        client.record_backup(ts.plus_ms(60_000)).await.unwrap_err();

        move_leader(client, &[Zone::System.prefix()]).await;
        sleep(10 * SECOND).await;
        let age_ms = client.timestamp().await.unwrap().physical_ms() - ts.physical_ms();
        let age = Duration::from_millis(age_ms).as_secs_f64();
        for name in ["gc_safe_point_age_seconds", "backup_age_seconds"] {
            assert!((level(cluster, name) - age).abs() < 1.0, "{name} is not {age}");
        }
        let holders = client.gc_holders().await.unwrap();
        assert_eq!((holders.len(), &*holders[0].owner, holders[0].is_long), (1, "dump", true));

        client.set_gc_barrier(barrier(0)).await.unwrap();
        sleep(10 * SECOND).await;
        assert_eq!(client.gc_holders().await.unwrap(), []);
        assert!(level(cluster, "gc_safe_point_age_seconds") < 5.0);
    });
}

#[test]
fn a_downtime_ages_the_last_backup_but_not_the_safe_point() {
    const DOWNTIME: Duration = Duration::from_hours(12);
    with_client_of(ShardLimits { retention: 2 * SECOND, ..limits() }, async |cluster, client| {
        let ts = client.timestamp().await.unwrap();
        let barrier = GcBarrier { owner: "dump".to_owned(), ts, ttl_ms: 600_000 };
        client.set_gc_barrier(barrier).await.unwrap();
        client.record_backup(ts).await.unwrap();
        sleep(10 * SECOND).await;
        (0..3).for_each(|index| cluster.cut_power(index));
        sleep(DOWNTIME).await;
        join_all((0..3).map(|index| cluster.restart(index, 2))).await;
        // The timestamps jump after a minute.
        sleep(80 * SECOND).await;
        client.timestamp().await.unwrap();
        let age = level_on_hosts(cluster, "gc_safe_point_age_seconds").await;
        assert!((70.0..100.0).contains(&age), "{age} s");
        assert!(client.gc_holders().await.unwrap()[0].age < 100 * SECOND);
        assert!(level_on_hosts(cluster, "backup_age_seconds").await > DOWNTIME.as_secs_f64());
    });
}
