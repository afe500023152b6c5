//! Holds, the retention and reads by age while the wall clocks of all stores are wrong.

use super::write;
use crate::support::client::{Client, with_client_of};
use crate::support::cluster::Cluster;
use crate::support::store::limits;
use futures_util::future::join_all;
use pinion_capnp::txn::ClockReport;
use pinion_client::{At, Error, GcBarrier};
use pinion_runtime::sim::Host;
use pinion_runtime::{now, sleep};
use pinion_shard::ShardLimits;
use std::time::Duration;

const DAY: Duration = Duration::from_hours(24);
const SECOND: Duration = Duration::from_secs(1);

fn retention(seconds: u32) -> ShardLimits {
    ShardLimits { retention: SECOND * seconds, ..limits() }
}

/// Cuts the power of all stores, and starts them with clocks that are so much further ahead.
async fn restart(cluster: &Cluster<'_>, ahead: Duration) {
    let indexes = 0..cluster.stores.len();
    indexes.clone().for_each(|index| cluster.cut_power(index));
    set_clocks(cluster, |host| host.put_wall_clock_forward(ahead));
    join_all(indexes.map(|index| cluster.restart(index, cluster.stores[index].cores.get()))).await;
}

fn set_clocks(cluster: &Cluster<'_>, set: impl Fn(&Host)) {
    cluster.stores.iter().for_each(|store| set(&store.host));
}

async fn value(client: &Client, at: At) -> Result<Vec<u8>, Error> {
    Ok(client.snapshot(at).await?.get(b"k").await?.unwrap_or_default().to_vec())
}

#[test]
fn one_start_with_wrong_clocks_moves_no_timestamp_and_is_reported() {
    with_client_of(retention(60), async |cluster, client| {
        let first = write(client, b"k", Some(b"old")).await;
        restart(cluster, DAY).await;
        sleep(5 * SECOND).await;
        write(client, b"k", Some(b"new")).await;
        assert_eq!(client.clock_report().await.unwrap().offsets.len(), cluster.stores.len());
        set_clocks(cluster, |host| host.put_wall_clock_back(DAY));
        sleep(10 * SECOND).await;
        assert!(client.timestamp().await.unwrap() < first.plus_ms(60_000));
        assert_eq!(value(client, At::Timestamp(first)).await.unwrap(), b"old");
        let refused = value(client, At::Age(30 * SECOND)).await.unwrap_err().to_string();
        assert!(refused.contains("clocks were set"), "{refused}");
        let report = client.clock_report().await.unwrap();
        let signs: Vec<_> = report.jumps.iter().map(|jump| jump.by_ms.signum()).collect();
        assert_eq!((signs, report.offsets), (vec![1, -1], vec![]));
    });
}

#[test]
fn a_jump_that_timestamps_follow_ends_no_hold_and_no_retention() {
    with_client_of(retention(100), async |cluster, client| {
        write(client, b"k", Some(b"held")).await;
        let held = client.timestamp().await.unwrap();
        let barrier = GcBarrier { owner: "backup".to_owned(), ts: held, ttl_ms: 150_000 };
        client.set_gc_barrier(barrier).await.unwrap();
        restart(cluster, DAY).await;
        sleep(80 * SECOND).await;
        assert!(write(client, b"k", Some(b"new")).await > held.plus_ms(86_400_000));
        let changed = now();
        assert!(client.safe_points().await.unwrap().txn < held, "the retention covers it");
        set_clocks(cluster, |host| host.put_wall_clock_back(DAY));
        sleep(50 * SECOND).await;
        // The oracle is a day ahead now, and runs slowly.
        assert_eq!(value(client, At::Age(changed.elapsed() + SECOND)).await.unwrap(), b"held");
        assert_eq!(value(client, At::Age(49 * SECOND)).await.unwrap(), b"new");
        restart(cluster, Duration::ZERO).await;
        let points = client.safe_points().await.unwrap();
        assert_eq!(points.txn, held);
        assert!((10_000..40_000).contains(&points.barriers[0].ttl_ms), "{points:?}");
        sleep(55 * SECOND).await;
        let points = client.safe_points().await.unwrap();
        assert!(points.txn > held && points.barriers.is_empty(), "{points:?}");
    });
}

#[test]
fn idle_time_before_a_restart_is_no_jump_of_the_clocks() {
    with_client_of(retention(600), async |cluster, client| {
        write(client, b"k", Some(b"old")).await;
        sleep(10 * SECOND).await;
        write(client, b"k", Some(b"new")).await;
        let changed = now();
        for _ in 0..2 {
            sleep(45 * SECOND).await;
            restart(cluster, Duration::ZERO).await;
        }
        sleep(5 * SECOND).await;
        assert_eq!(value(client, At::Age(changed.elapsed() + SECOND)).await.unwrap(), b"old");
        let age = changed.elapsed().saturating_sub(SECOND);
        assert_eq!(value(client, At::Age(age)).await.unwrap(), b"new");
        assert_eq!(client.clock_report().await.unwrap(), ClockReport::default());
    });
}
