//! The head of a queue is found in a few steps, once nobody can read its deleted jobs any more.

use super::{WITHIN, short_retention, wait_for_points, write};
use crate::support::client::{Client, begin, with_client_of};
use crate::support::cluster::Cluster;
use pinion_client::{At, GcBarrier, Scan, TxnRange};
use pinion_engine::tree::IterOptions;
use pinion_runtime::{now, sleep};
use pinion_types::key::Zone;
use pinion_types::{ColumnFamily, CoreId};
use std::time::Duration;

const JOBS: u32 = 200;
/// A core of its own for what the test does on a host.
const READER: CoreId = CoreId(7);

fn job(number: u32) -> Vec<u8> {
    format!("job/{number:04}").into_bytes()
}

/// Whether a replica walks over all keys of a zone in a few steps. So short a walk
/// finds no gap by itself.
async fn is_short(
    cluster: &Cluster<'_>,
    client: &Client,
    zone: Zone,
    family: ColumnFamily,
) -> bool {
    let start = [zone.prefix()];
    let regions = client.regions().await.unwrap();
    let id = regions.iter().find(|info| info.region.start == start).unwrap().region.id;
    for store in &cluster.stores {
        let tree = store.shards().iter().find_map(|shard| shard.engine().tree(id));
        let Some(tree) = tree else { continue };
        let walk = async move {
            let options = IterOptions { entries_max: Some(20), ..IterOptions::default() };
            let mut iterator = tree.iter(family, &start, &zone.end(), options);
            let has_keys = iterator.seek_to_first().await.unwrap();
            while iterator.next().await.unwrap() {}
            has_keys && iterator.stopped_at().is_none()
        };
        if store.host.spawn_core(READER, walk).await.unwrap() {
            return true;
        }
    }
    false
}

async fn jobs(client: &Client, at: At) -> Vec<Vec<u8>> {
    let page = client.snapshot(at).await.unwrap().scan_page(&TxnRange::new(b"", b"")).await;
    page.unwrap().pairs.into_iter().map(|pair| pair.key).collect()
}

#[test]
fn deleted_jobs_are_passed_once_no_snapshot_can_see_them() {
    with_client_of(short_retention(), async |cluster, client| {
        let adding = begin(client).await;
        (0..=JOBS).for_each(|number| adding.put(&job(number), b"job").unwrap());
        let held = adding.commit().await.unwrap();
        let barrier = |ttl_ms| GcBarrier { owner: "backup".to_owned(), ts: held, ttl_ms };
        client.set_gc_barrier(barrier(60_000)).await.unwrap();
        let deleting = begin(client).await;
        (0..JOBS).for_each(|number| deleting.delete(&job(number)).unwrap());
        deleting.commit().await.unwrap();

        wait_for_points(client, |points| points.gc == held).await;
        assert_eq!(jobs(client, At::Now).await, [job(JOBS)]);
        let all: Vec<_> = (0..=JOBS).map(job).collect();
        assert_eq!(jobs(client, At::Timestamp(held)).await, all);
        assert!(!is_short(cluster, client, Zone::Transactional, ColumnFamily::Write).await);

        client.set_gc_barrier(barrier(0)).await.unwrap();
        let deadline = now() + WITHIN;
        while !is_short(cluster, client, Zone::Transactional, ColumnFamily::Write).await {
            assert!(now() < deadline, "scans still step over the deleted jobs");
            assert_eq!(jobs(client, At::Now).await, [job(JOBS)]);
            sleep(Duration::from_millis(100)).await;
        }
        write(client, &job(JOBS / 2), Some(b"again")).await;
        assert_eq!(jobs(client, At::Now).await, [job(JOBS / 2), job(JOBS)]);
    });
}

#[test]
fn expired_jobs_are_passed_without_a_further_write() {
    with_client_of(short_retention(), async |cluster, client| {
        let (family, ttl) = (ColumnFamily::Default, Duration::from_secs(30));
        for number in 0..=JOBS {
            client.put(family, &job(number), b"job", (number < JOBS).then_some(ttl)).await.unwrap();
        }
        let count = async || {
            let scan = Scan { family, limit: 1000, ..Scan::default() };
            client.scan(scan).await.unwrap().pairs.len()
        };
        assert_eq!(count().await, JOBS as usize + 1);
        sleep(ttl).await;
        let deadline = now() + 4 * WITHIN;
        while !is_short(cluster, client, Zone::Raw, family).await {
            assert!(now() < deadline, "scans still step over the expired jobs");
            assert_eq!(count().await, 1);
            sleep(Duration::from_secs(1)).await;
        }
        client.put(family, &job(JOBS / 2), b"again", None).await.unwrap();
        assert_eq!(count().await, 2);
    });
}
