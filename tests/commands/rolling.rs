//! A rolling restart or upgrade: the stores of a cluster stop and start, one after the other, under
//! callers who must not notice.

mod secure;

use super::cluster::{cluster, put_in_term, region, three_of, wait_until};
use super::process::{PINION, Server, run, scratch, text};
use super::scheduler::wait_for;
use pinion_client::{Client, ColumnFamily, OperationResult, Options};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;
const CALLERS: u32 = 16;
/// Rounds of calls that there must have been: else nobody could have noticed anything.
const ROUNDS_MIN: usize = 300;

/// Tells the callers to end, whichever way the test does.
struct StopGuard<'a>(&'a AtomicBool);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn no_caller_gets_an_error_while_each_store_is_restarted() {
    // `cargo xtask upgrade` names the program of an earlier commit.
    let earlier = std::env::var("PINION_EARLIER");
    restart_each(earlier.as_deref().unwrap_or(PINION), &[]);
}

#[test]
fn no_caller_gets_an_error_while_each_store_of_several_cores_is_restarted() {
    restart_each(PINION, &["--cores", "3"]);
}

/// Restarts each of three stores with these options. `earlier` is the program that they run before.
fn restart_each(earlier: &str, options: &[&str]) {
    let home = scratch();
    let mut servers = three_of(earlier, home.path(), options);
    // Regions for several cores, so that calls come to cores that do not have theirs.
    let split = run(&["cluster", "--connect", &servers[0].address, "split", "k3", "k6", "k9"]);
    assert!(split.status.success(), "{}", text(&split.stderr));
    let stores: Vec<_> = servers.iter().map(|server| server.address.parse().unwrap()).collect();
    let client = Client::connect_blocking(&stores, Options::default()).unwrap();
    let stop = AtomicBool::new(false);
    let (shared, stopping) = (&client, &stop);
    let written: Vec<_> = std::thread::scope(|scope| {
        let callers: Vec<_> = (0..CALLERS)
            .map(|caller| scope.spawn(move || call(shared, caller, stopping)))
            .collect();
        let end = StopGuard(stopping);
        for number in 1..=3 {
            let server = servers.remove(0);
            // What stops has something to hand over.
            let id = region(&server, "k")["id"].to_string();
            let transferred = cluster(&server, &format!("transfer-leader {id} {number}"));
            assert!(transferred.status.success(), "{}", text(&transferred.stderr));
            let address = server.address.clone();
            assert!(server.stop().success(), "store {number} does not end well");
            // Some come back on other ports, which the others must learn. With several cores all
            // do: the next ports may be another's.
            let listen = if number == 2 || !options.is_empty() { "127.0.0.1:0" } else { &address };
            servers.push(Server::start_at(&home.path().join(number.to_string()), listen, options));
            wait_until(&servers[0].address, |status| {
                let is_empty = |what: &str| status[what].as_array().is_some_and(Vec::is_empty);
                is_empty("stores_down")
                    && is_empty("regions_with_few_voters")
                    && is_empty("regions_without_leader")
            });
        }
        std::thread::sleep(Duration::from_secs(1));
        drop(end);
        callers.into_iter().flat_map(|caller| caller.join().unwrap()).collect()
    });
    assert!(written.len() >= ROUNDS_MIN, "{} rounds of calls are too few", written.len());
    for some in written.chunks(1000) {
        let found = client.blocking().batch_get(FAMILY, some).unwrap();
        for (key, value) in some.iter().zip(found.iter()) {
            assert_eq!(value, OperationResult::Value(key), "{key:?} is lost");
        }
    }
}

/// Writes one key after the other and reads it back, until it is told to stop; gives the keys.
/// Every call must do what it is asked for.
fn call(client: &Client, caller: u32, stop: &AtomicBool) -> Vec<Vec<u8>> {
    let mut written = Vec::new();
    for number in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let key = format!("k{caller}-{number:06}").into_bytes();
        let put = client.blocking().put(FAMILY, &key, &key, None);
        assert!(put.is_ok(), "put {number} of caller {caller}: {put:?}");
        let got = client.blocking().get(FAMILY, &key);
        let value = got.unwrap_or_else(|error| panic!("get {number} of caller {caller}: {error}"));
        assert_eq!(value.as_deref(), Some(&key[..]), "get {number} of caller {caller}");
        written.push(key);
    }
    written
}

#[test]
fn limits_are_lowered_one_store_after_the_other() {
    let home = scratch();
    let mut servers = three_of(PINION, home.path(), &[]);
    let settings = home.path().join("lower.toml");
    let lower = "[log]\nsegment_size = \"1M\"\n[limits]\nvalue_max = \"64K\"\nkey_max = \"100\"\n";
    std::fs::write(&settings, lower).unwrap();
    let (key, value) = (|number| format!("{number}{}", "k".repeat(1000)), vec![b'v'; 2 << 20]);
    for number in 1..=3 {
        // Its followers have the lower limits already, from the second round on.
        let id = region(&servers[0], "k")["id"].to_string();
        // Without a leader the client tries every store, and those with lower limits refuse.
        wait_for("the store does not lead", || {
            assert!(
                cluster(&servers[0], &format!("transfer-leader {id} {number}")).status.success()
            );
            let led = region(&servers[0], "k");
            led["leader_store"] == number
                && put_in_term(&servers[0], &led["term"], &key(number), &value)
        });
        let address = servers[0].address.clone();
        assert!(servers.remove(0).stop().success());
        let options = ["--config", settings.to_str().unwrap()];
        servers.push(Server::start_at(&home.path().join(number.to_string()), &address, &options));
        wait_until(&address, |status| status["stores_down"].as_array().is_some_and(Vec::is_empty));
    }
    assert!(!servers[0].raw(&["put", &key(4), "small"]).status.success());
    for key in [1, 2, 3].map(key) {
        assert_eq!(servers[0].raw(&["get", &key]).stdout.len(), value.len() + 1);
        assert!(servers[0].raw(&["delete", &key]).status.success());
    }
}
