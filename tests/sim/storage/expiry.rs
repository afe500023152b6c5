//! Values that expire: when, whatever clocks do, and that their space comes back.

use crate::support::hosts::{RAW_REGION, connect, has_three_voters, start, wait_for};
use crate::support::store::Incarnation;
use futures_util::future::join_all;
use pinion_client::{Cluster, OperationResult};
use pinion_runtime::sim::{Config, Host, run};
use pinion_runtime::{now, sleep};
use pinion_types::{ColumnFamily, CoreId};
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;
const KEYS: u32 = 300;
/// A core of its own for what the test does on a host.
const FLUSHER: CoreId = CoreId(7);

/// Writes the region's memtable of each store to tables.
async fn flush(hosts: &[Host], incarnations: &[Incarnation]) {
    for (host, incarnation) in hosts.iter().zip(incarnations) {
        let engine = incarnation.shards()[0].engine().clone();
        let flushed =
            host.spawn_core(FLUSHER, async move { engine.flush_region(RAW_REGION).await });
        assert!(flushed.await.unwrap().is_ok());
    }
}

fn keys_in_tables(incarnation: &Incarnation) -> u64 {
    let engine = incarnation.shards()[0].engine().clone();
    let tree = engine.tree(RAW_REGION).expect("each store has the region");
    tree.state().tables.iter().map(|table| table.meta.entries).sum()
}

#[test]
fn expired_values_leave_every_disk_without_a_write() {
    run(Config::new(1), |simulation| {
        let (hosts, incarnations) = start(simulation);
        simulation.block_on(async {
            let writer = client_of(&hosts).await;
            for number in 0..KEYS {
                let (key, ttl) = (number.to_be_bytes(), Duration::from_mins(1));
                writer.put(FAMILY, &key, &[7; 500], Some(ttl)).await.unwrap();
            }
            writer.put(FAMILY, b"stays", b"value", None).await.unwrap();
            sleep(Duration::from_secs(2)).await;
            flush(&hosts, &incarnations).await;
            assert!(
                incarnations.iter().all(|incarnation| keys_in_tables(incarnation) > KEYS.into())
            );
            sleep(Duration::from_mins(2)).await;
            for incarnation in &incarnations {
                assert_eq!(keys_in_tables(incarnation), 1);
            }
            assert!(writer.get(FAMILY, b"stays").await.unwrap().is_some());
        });
    });
}

#[test]
fn a_clock_that_was_ahead_once_keeps_no_key_alive() {
    run(Config::new(2), |simulation| {
        let (hosts, _incarnations) = start(simulation);
        simulation.block_on(async {
            let writer = client_of(&hosts).await;
            let day = Duration::from_hours(24);
            for host in &hosts {
                host.put_wall_clock_forward(day);
            }
            // The cluster's time follows a step of the clocks when that has lasted.
            sleep(Duration::from_secs(8)).await;
            writer.put(FAMILY, b"any", b"value", None).await.unwrap();
            for host in &hosts {
                host.put_wall_clock_back(day);
            }
            sleep(Duration::from_secs(8)).await;
            let ttl = Duration::from_secs(10);
            writer.put(FAMILY, b"short", b"value", Some(ttl)).await.unwrap();
            sleep(Duration::from_secs(9)).await;
            assert!(writer.get(FAMILY, b"short").await.unwrap().is_some());
            sleep(Duration::from_secs(2)).await;
            assert!(writer.get(FAMILY, b"short").await.unwrap().is_none());
        });
    });
}

/// Writes the keys. Every `lasting`-th lives for a day, and the others for `ttl`.
async fn write_mixed(writer: &Cluster, value: &[u8], ttl: Duration, lasting: u32) {
    for number in 0..KEYS {
        let ttl = if number % lasting == 0 { Duration::from_hours(24) } else { ttl };
        writer.put(FAMILY, &number.to_be_bytes(), value, Some(ttl)).await.unwrap();
    }
}

/// Batches that read from disk overlap, so the tree always has a snapshot.
#[test]
fn expired_values_leave_while_batches_are_read_from_disk() {
    run(Config::new(1), |simulation| {
        let host = simulation.add_host("store");
        let incarnation = Incarnation::begin(&host, 1);
        assert!(incarnation.wait(simulation, &host));
        simulation.block_on(async {
            let (client, value) = (connect(&host).await, [7; 5000]);
            write_mixed(&client, &value, Duration::from_secs(5), 5).await;
            host.set_io_latency(Duration::from_millis(50)..Duration::from_millis(70));
            let keys: Vec<_> = (0..KEYS).step_by(5).map(|it| it.to_be_bytes().to_vec()).collect();
            let deadline = now() + Duration::from_secs(40);
            let read = async |_| {
                while keys_in_tables(&incarnation) > u64::from(KEYS / 2) {
                    assert!(now() < deadline, "{} keys stay", keys_in_tables(&incarnation));
                    let found = client.batch_get(FAMILY, &keys).await.unwrap();
                    assert!(found.iter().all(|it| it == OperationResult::Value(&value)));
                }
            };
            assert!(keys_in_tables(&incarnation) > u64::from(KEYS / 2));
            join_all((0..4).map(read)).await;
        });
    });
}

/// In other stores, expired keys have stayed in a last level that got no more writes.
#[test]
fn values_that_expire_during_a_downtime_leave_the_last_level_of_every_store() {
    run(Config::new(1), |simulation| {
        let (hosts, incarnations) = start(simulation);
        simulation.block_on(async {
            write_mixed(&client_of(&hosts).await, &[7; 2000], Duration::from_secs(10), 10).await;
            sleep(Duration::from_secs(2)).await;
            flush(&hosts, &incarnations).await;
        });
        assert!(
            incarnations.iter().all(|incarnation| keys_in_tables(incarnation) == u64::from(KEYS))
        );
        drop(incarnations);
        hosts.iter().for_each(Host::crash);
        simulation.run_for(Duration::from_secs(30));
        let restart = |host: &Host| {
            host.start();
            let incarnation = Incarnation::begin(host, 1);
            // The last store returns when the others have removed their keys.
            simulation.run_for(Duration::from_secs(20));
            incarnation
        };
        let incarnations: Vec<_> = hosts.iter().map(restart).collect();
        for incarnation in &incarnations {
            assert_eq!(keys_in_tables(incarnation), u64::from(KEYS / 10));
        }
    });
}

/// A client, once every region has three voters.
async fn client_of(hosts: &[Host]) -> Cluster {
    let cluster = connect(&hosts[0]).await;
    wait_for(&cluster, |regions| regions.iter().all(has_three_voters)).await;
    cluster
}
