//! A backup: each store is stopped and its directory copied, one after the other, while the cluster
//! is written to. Later every store starts from its copy.

use super::cluster::{cluster, wait_until};
use super::founding::{addresses, is_whole, start_all};
use super::process::{Server, found, scratch, text};
use pinion_campaign::convergence::replicas;
use pinion_client::{Client, ColumnFamily, Options};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const FAMILY: ColumnFamily = ColumnFamily::Default;
/// Keys that are written before the first copy.
const BEFORE: u32 = 200;
/// How long the cluster is written to between two steps.
const MEANWHILE: Duration = Duration::from_millis(700);
/// The order in which the stores start from their copies.
const ORDER: [usize; 3] = [1, 2, 0];

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").args(["-a", "--"]).args([from, to]).status();
    assert!(copied.unwrap().success());
}

#[test]
fn a_cluster_comes_back_from_copies_that_were_made_one_after_the_other() {
    let home = scratch();
    let directory = |store: usize| home.path().join(store.to_string());
    let kept = |store: usize| home.path().join(format!("copy-{store}"));
    let listen = addresses(4);
    let joins = ["--join", &listen.join(",")];
    found(&directory(0));
    let mut stores: Vec<Option<Server>> =
        start_all(home.path(), &listen, &joins).into_iter().map(Some).collect();
    wait_until(&listen[0], is_whole);
    let all: Vec<_> = listen.iter().map(|address| address.parse().unwrap()).collect();
    let client = Client::connect_blocking(&all, Options::default()).unwrap();
    for number in 0..BEFORE {
        client
            .blocking()
            .put(FAMILY, format!("before-{number}").as_bytes(), b"value", None)
            .unwrap();
    }

    let ends = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut written = 0_u32;
            while !ends.load(Ordering::Relaxed) {
                let key = format!("meanwhile-{written}");
                written +=
                    u32::from(client.blocking().put(FAMILY, key.as_bytes(), b"v", None).is_ok());
            }
            written
        });
        for store in 0..stores.len() {
            assert!(stores[store].take().unwrap().stop().success());
            copy(&directory(store), &kept(store));
            std::thread::sleep(MEANWHILE);
            stores[store] = Some(Server::start_at(&directory(store), &listen[store], &joins));
            wait_until(&listen[store], is_whole);
            std::thread::sleep(MEANWHILE);
        }
        ends.store(true, Ordering::Relaxed);
        assert!(writer.join().unwrap() > BEFORE, "too little was written meanwhile");
    });

    stores.clear();
    for store in ORDER {
        std::fs::remove_dir_all(directory(store)).unwrap();
        copy(&kept(store), &directory(store));
        stores.push(Some(Server::start_at(&directory(store), &listen[store], &joins)));
    }
    wait_until(&listen[0], is_whole);
    for number in 0..BEFORE {
        let value = client.blocking().get(FAMILY, format!("before-{number}").as_bytes()).unwrap();
        assert_eq!(value.as_deref(), Some(&b"value"[..]), "before-{number}");
    }
    client.blocking().put(FAMILY, b"after", b"value", None).unwrap();

    demand_equal_replicas(&client, &all, BEFORE as usize);
    let status = cluster(stores[0].as_ref().unwrap(), "status");
    assert!(!text(&status.stdout).contains("may have lost writes"), "{}", text(&status.stdout));
}

/// Waits until every region has the same in all of its replicas, more than `least` keys in all.
pub(crate) fn demand_equal_replicas(client: &Client, all: &[SocketAddr], least: usize) {
    let begun = Instant::now();
    loop {
        let regions = client.blocking().regions().unwrap();
        let (addresses, count) = (all.to_vec(), regions.len());
        // Stores are numbered in the order in which they joined, which says nothing of the list.
        let records = client.blocking().stores().unwrap();
        let listener = move |store| {
            let record = records.iter().find(|record| record.id == store);
            let address = record.and_then(|record| record.addresses.first()?.parse().ok());
            address.filter(|address| addresses.contains(address)).ok_or(anyhow::anyhow!("{store}"))
        };
        let read = async move { replicas(&regions, listener).await };
        match pinion_runtime::executor::block_on(read).unwrap() {
            Ok(pairs) => {
                assert!(pairs.len() > least, "{} keys in {count} regions", pairs.len());
                return;
            }
            Err(error) => assert!(begun.elapsed() < Duration::from_secs(20), "{error:#}"),
        }
    }
}
