//! How long the callers of a region wait while it is split.

use crate::support::client::{Client, connect};
use crate::support::cluster::{Cluster, Store};
use crate::support::scenario::FAMILY;
use crate::support::store::{FULL_SIZE, limits};
use futures_util::join;
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{now, random_u64, sleep};
use pinion_shard::{ShardLimits, testing};
use std::cell::Cell;
use std::time::Duration;

const MS: Duration = Duration::from_millis(1);
/// A flush of so many values takes about a second.
const VALUES: u8 = 128;
const VALUE_BYTES: usize = 32 << 10;
const DISK_LATENCY: std::ops::Range<Duration> = MS..Duration::from_micros(1100);
const DISK_BYTES_PER_SECOND: u64 = 4 << 20;

/// Three stores whose raw region is led by the first, and has all its values in memtables.
fn with_full_memtables(test: impl AsyncFnOnce(&Cluster<'_>, &Client) + Send) {
    run(Config::new(1), |simulation| {
        FULL_SIZE.set(true);
        let limits = ShardLimits { log_entries_max: 1 << 20, log_bytes_max: 1 << 30, ..limits() };
        let cluster = Cluster::start_with(simulation, &[1; 3], limits);
        cluster.wait_for_voters(3);
        simulation.block_on(async {
            let client = connect(&cluster).await;
            let region = client.region(b"a").await.unwrap().region.id;
            client.transfer_leader(region, Store::id(0)).await.unwrap();
            for number in 0..VALUES {
                let words = (0..VALUE_BYTES / 8).flat_map(|_| random_u64().to_le_bytes());
                client.put(FAMILY, &[number], &words.collect::<Vec<_>>(), None).await.unwrap();
            }
            sleep(1000 * MS).await;
            test(&cluster, &client).await;
        });
    });
}

/// Splits at `border`, and returns the longest time without a leader for the keys after it.
async fn longest_without_leader(cluster: &Cluster<'_>, client: &Client, border: u8) -> Duration {
    let is_done = Cell::new(false);
    let split = async {
        client.split(&[vec![border]]).await.unwrap();
        sleep(2000 * MS).await;
        is_done.set(true);
    };
    let watch = async {
        let mut longest = Duration::ZERO;
        while !is_done.get() {
            let begun = now();
            // A get does not wait for the log, which shares the disk with the flushes.
            assert_eq!(client.get(FAMILY, &[border, 1]).await.unwrap(), None);
            longest = longest.max(begun.elapsed());
            sleep(5 * MS).await;
        }
        longest
    };
    let longest = join!(split, watch).1;
    assert!(testing::peers(&cluster.stores[0].shards()[0]).len() > 3, "the region is split");
    longest
}

#[test]
fn a_split_with_full_memtables_stops_callers_no_longer_than_one_with_empty_ones() {
    with_full_memtables(async |cluster, client| {
        for store in &cluster.stores {
            store.host.set_io_latency(DISK_LATENCY);
            store.host.set_disk_caps(100_000, DISK_BYTES_PER_SECOND);
        }
        let full = longest_without_leader(cluster, client, VALUES / 2).await;
        let empty = longest_without_leader(cluster, client, VALUES / 4).await;
        println!("the longest wait is {full:?} with full memtables, and {empty:?} with empty ones");
        assert!(full <= 3 * empty, "{full:?} against {empty:?}");
    });
}

#[test]
fn a_follower_that_has_just_frozen_does_not_delay_a_split() {
    with_full_memtables(async |cluster, client| {
        let leader = cluster.client(0).await;
        cluster.stores[2].host.pause();
        let begun = now();
        leader.ask(&pinion_capnp::admin::Split::raw(vec![vec![VALUES / 2]])).await.unwrap();
        assert!(begun.elapsed() < 2000 * MS, "{:?}", begun.elapsed());
        assert!(client.get(FAMILY, &[VALUES - 1]).await.unwrap().is_some());
    });
}

#[test]
fn followers_that_flush_very_slowly_do_not_prevent_a_split() {
    with_full_memtables(async |cluster, client| {
        for store in &cluster.stores[1..] {
            store.host.set_disk_caps(100_000, DISK_BYTES_PER_SECOND / 5);
        }
        let patient = client.with_timeout(Duration::from_mins(1));
        assert_eq!(patient.split(&[vec![VALUES / 2]]).await.unwrap().len(), 2);
        assert!(patient.get(FAMILY, &[VALUES - 1]).await.unwrap().is_some());
    });
}
