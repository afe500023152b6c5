//! Stores on volumes with caps, and a store whose volume is slow.

use crate::support::client::{Client, connect};
use crate::support::cluster::Cluster;
use crate::support::latency::SLOW_DISK;
use crate::support::logger::logged_during;
use crate::support::scenario::FAMILY;
use futures_util::future::{join_all, select};
use pinion_client::{Changes, Operations, TxnOptions, Zone};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{now, random_u64, sleep};
use std::pin::pin;
use std::time::Duration;

const MS: Duration = Duration::from_millis(1);
const CORES: u8 = 8;
const OPERATIONS_PER_SECOND: u64 = 3000;
const BYTES_PER_SECOND: u64 = 125 << 20;
/// Each pair fills a block, and those of a core take four times its cache.
const KEYS_OF_CORE: u8 = 255;
const VALUE: [u8; 4100] = [7; 4100];
const READERS: usize = 1024;
const MEASURED_SECONDS: u64 = 4;

fn keys() -> impl Iterator<Item = [u8; 2]> {
    (1..=CORES).flat_map(|region| (0..KEYS_OF_CORE).map(move |number| [region, number]))
}

fn random_key() -> [u8; 2] {
    let [region, number, ..] = random_u64().to_le_bytes();
    [1 + region % CORES, number % KEYS_OF_CORE]
}

fn borders() -> Vec<Vec<u8>> {
    (1..=CORES).map(|region| vec![region]).collect()
}

/// Makes 50 puts a second for so long, and returns their times in ascending order.
async fn put_times(client: &Client, seconds: u64) -> Vec<Duration> {
    let put = async |number: u64| {
        sleep(Duration::from_millis(20 * number)).await;
        let begun = now();
        client.put(FAMILY, b"\0written", b"value", None).await.unwrap();
        begun.elapsed()
    };
    let mut times = join_all((0..50 * seconds).map(put)).await;
    times.sort();
    times
}

/// Lets many callers `read` what `load` has written, beside a rare writer.
fn check_beside_readers(load: impl AsyncFn(&Client) + Sync, read: impl AsyncFn(&Client) + Sync) {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[CORES.into()]);
        simulation.block_on(async {
            let host = &cluster.stores[0].host;
            let writer = connect(&cluster).await;
            let reader = connect(&cluster).await;
            load(&reader).await;
            sleep(2000 * MS).await;
            host.set_io_latency(MS * 7 / 10..MS * 9 / 10);
            host.set_disk_caps(OPERATIONS_PER_SECOND, BYTES_PER_SECOND);
            let measure = async {
                // The limit needs time to adapt.
                put_times(&writer, 3).await;
                let reads_before = host.io_counts().reads;
                let times = put_times(&writer, MEASURED_SECONDS).await;
                let reads = (host.io_counts().reads - reads_before) / MEASURED_SECONDS;
                let p99 = times[times.len() * 99 / 100];
                println!("the p99 of puts is {p99:?}, beside {reads} reads a second");
                assert!(p99 <= 30 * MS, "{p99:?}");
                assert!(reads >= OPERATIONS_PER_SECOND * 7 / 10, "{reads}");
            };
            let read_for_ever = async |_| loop {
                read(&reader).await;
            };
            select(pin!(measure), join_all((0..READERS).map(read_for_ever))).await;
        });
    });
}

#[test]
fn raw_gets_leave_space_for_the_log() {
    let load = async |client: &Client| {
        client.split(&borders()).await.unwrap();
        for key in keys() {
            let mut put = Operations::default();
            put.put(FAMILY, &key, &VALUE, None);
            assert_eq!(client.batch(put).await.unwrap().first_error(), None);
        }
    };
    check_beside_readers(load, async |client| {
        assert_eq!(client.get(FAMILY, &random_key()).await.unwrap().unwrap(), VALUE[..]);
    });
}

#[test]
fn transactional_gets_leave_space_for_the_log() {
    let load = async |client: &Client| {
        client.split_in(Zone::Transactional, &borders()).await.unwrap();
        for key in keys() {
            client.atomic_write(Changes::default().put(&key, &VALUE)).await.unwrap();
        }
    };
    check_beside_readers(load, async |client| {
        let transaction = client.begin(TxnOptions::default()).await.unwrap();
        assert_eq!(transaction.get(&random_key()).await.unwrap().unwrap(), VALUE[..]);
    });
}

#[test]
fn the_log_names_a_store_whose_disk_is_much_slower_than_the_others() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[1; 3]);
        cluster.wait_for_voters(3);
        simulation.block_on(async {
            let client = connect(&cluster).await;
            cluster.stores[2].host.set_io_latency(SLOW_DISK);
            let lines = logged_during(async { drop(put_times(&client, 15).await) }).await;
            let named: Vec<_> = lines.iter().filter(|it| it.contains("slower disk")).collect();
            assert!(matches!(named[..], [line] if line.starts_with("store 3 ")), "{lines:?}");
            let stores = client.scheduler().await.unwrap().stores;
            assert_eq!(stores[2].condition, "slow");
        });
    });
}
