//! How a cluster begins: it is founded on purpose, stores join it by one list that is right
//! everywhere, and a client that was told its id calls no other one.

use super::cluster::{cluster, wait_until};
use super::process::{Server, assert_refused, found, run, scratch, server, text};
use super::scheduler::wait_for;
use std::path::Path;

/// Addresses of the loopback network that no other process uses. `incarnation` changes all of them.
fn address(store: usize, incarnation: u8) -> String {
    let process = std::process::id() % (250 * 250);
    format!("127.{}.{}.{}:27{incarnation}07", 1 + process / 250, 1 + process % 250, store + 10)
}

pub(crate) fn addresses(incarnation: u8) -> [String; 3] {
    [0, 1, 2].map(|store| address(store, incarnation))
}

pub(crate) fn is_whole(status: &serde_json::Value) -> bool {
    let is_empty = |name: &str| status[name].as_array().is_some_and(Vec::is_empty);
    status["stores"] == 3
        && is_empty("stores_down")
        && is_empty("regions_without_leader")
        && is_empty("regions_with_few_voters")
}

/// Starts three stores at the same time, all with the same options.
pub(crate) fn start_all(home: &Path, listen: &[String; 3], more: &[&str]) -> Vec<Server> {
    std::thread::scope(|scope| {
        let start =
            |store: usize| Server::start_at(&home.join(store.to_string()), &listen[store], more);
        let starting: Vec<_> = (0..3).map(|store| scope.spawn(move || start(store))).collect();
        starting.into_iter().map(|store| store.join().unwrap()).collect()
    })
}

#[test]
fn an_empty_directory_becomes_no_cluster_by_itself() {
    let home = scratch();
    let store = home.path().join("store");
    let begin = |more: &[&str]| server(&store, "127.0.0.1:0", more).output().unwrap();
    assert_refused(&begin(&[]), 3, &["belongs to no cluster", "pinion init", "--join"]);
    assert!(!store.exists(), "a refused start leaves nothing behind");
    std::fs::create_dir(&store).unwrap();
    assert_refused(&begin(&[]), 3, &["belongs to no cluster", "not mounted"]);
    assert_eq!(std::fs::read_dir(&store).unwrap().count(), 0);

    let id = found(&store);
    let init = || run(&["init", "--data-dir", store.to_str().unwrap()]);
    assert_refused(&init(), 3, &["store 1 of cluster", &id, "nothing was changed"]);
    let running = Server::start(&store, &[]);
    assert_refused(&init(), 3, &["in use by another process"]);
    assert!(running.raw(&["put", "k", "v"]).status.success());
    let status = text(&cluster(&running, "status").stdout);
    assert!(status.contains(&id), "{status}");

    // The disk is replaced: the address is still that of a member.
    let address = running.address.clone();
    assert!(running.stop().success());
    std::fs::remove_dir_all(&store).unwrap();
    assert_refused(&server(&store, &address, &[]).output().unwrap(), 3, &["its disk was replaced"]);

    // The log of core 0 is lost, and says no more whose the data is.
    let half = home.path().join("half");
    let running = Server::start(&half, &["--config", &small_memtables(home.path())]);
    let value = "v".repeat(1 << 16);
    for key in 0..40 {
        assert!(running.raw(&["put", &key.to_string(), &value]).status.success());
    }
    assert!(running.stop().success());
    std::fs::remove_dir_all(half.join("cores")).unwrap();
    let begin = |more: &[&str]| server(&half, "127.0.0.1:0", more).output().unwrap();
    assert_refused(&begin(&[]), 3, &["holds data", "core 0"]);
    let init = run(&["init", "--data-dir", half.to_str().unwrap()]);
    assert_refused(&init, 3, &["holds data", "core 0"]);
}

/// The path of a file with settings by which a few writes become a table.
fn small_memtables(home: &Path) -> String {
    let file = home.join("small.toml");
    std::fs::write(&file, "[tree]\nmemtable_size = \"256K\"\n").unwrap();
    file.to_str().unwrap().to_owned()
}

#[test]
fn one_list_is_right_on_every_store_and_at_every_start() {
    let home = scratch();
    let listen = addresses(0);
    let list = listen.join(",");
    found(&home.path().join("0"));
    let stores = start_all(home.path(), &listen, &["--join", &list]);
    wait_until(&stores[1].address, is_whole);
    assert!(stores[0].raw(&["put", "key", "value"]).status.success());
    drop(stores);

    // Again with the same list; one alone starts, too.
    let first = Server::start_at(&home.path().join("1"), &listen[1], &["--join", &list]);
    drop(first);
    let stores = start_all(home.path(), &listen, &["--join", &list]);
    wait_until(&stores[2].address, is_whole);
    drop(stores);

    // All of them come back at other addresses at the same time.
    let listen = addresses(1);
    let stores = start_all(home.path(), &listen, &["--join", &listen.join(",")]);
    wait_until(&stores[2].address, is_whole);
    for store in &stores {
        assert_eq!(text(&store.raw(&["get", "key"]).stdout), "value\n");
    }
    // Each of them has announced its address by now, or is about to.
    let mut told = String::new();
    for _ in 0..100 {
        told = text(&cluster(&stores[0], "stores").stdout);
        if listen.iter().all(|address| told.contains(address)) {
            return;
        }
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
    panic!("the list keeps old addresses: {told}");
}

#[test]
fn stores_find_each_other_by_the_names_of_their_hosts() {
    let home = scratch();
    let port = |server: &Server| server.address.rsplit_once(':').unwrap().1.to_owned();
    let named = ["--advertise", "localhost"];
    let first = Server::start(&home.path().join("0"), &named);
    let list = format!("no-such-host.invalid:1,localhost:{}", port(&first));
    let more = [&named[..], &["--join", &list]].concat();
    let second = Server::start(&home.path().join("1"), &more);
    let third = Server::start(&home.path().join("2"), &more);
    wait_until(&first.address, is_whole);
    let listed = text(&cluster(&first, "stores").stdout);
    for store in [&first, &second, &third] {
        assert!(listed.contains(&format!("localhost:{}", port(store))), "{listed}");
        assert!(store.raw(&["put", "key", "value"]).status.success());
    }
}

#[test]
fn a_new_store_waits_for_a_founder_that_is_late_and_says_so() {
    let home = scratch();
    let [founder, _, _] = addresses(9);
    let early = |name: &str| {
        let log = home.path().join(format!("{name}.log"));
        let mut command = server(&home.path().join(name), "127.0.0.1:0", &["--join", &founder]);
        command.stderr(std::fs::File::create(&log).unwrap());
        let process = pinion_harness::server::Server::launch(&mut command).unwrap();
        (process, move || std::fs::read_to_string(&log).unwrap())
    };
    let ((mut patient, log), (stopped, _)) = (early("2"), early("3"));
    // The second line comes later than a store that does not wait has given up.
    let said = format!("waiting to join the cluster at {founder}: no store can be reached there");
    wait_for("the store does not say twice that it waits", || log().matches(&said).count() >= 2);
    stopped.stop().unwrap();
    let first = Server::start_at(&home.path().join("1"), &founder, &[]);
    patient.wait_until_ready(std::time::Duration::from_mins(1)).unwrap();
    wait_until(&first.address, |status| status["stores"] == 2);
}

#[test]
fn a_join_that_cannot_be_is_refused_and_leaves_the_directory_as_it_was() {
    let home = scratch();
    let founder = Server::start(&home.path().join("1"), &[]);
    let other = Server::start(&home.path().join("other"), &[]);
    let second = Server::start(&home.path().join("2"), &["--join", &founder.address]);

    let fresh = home.path().join("fresh");
    let joins = |list: &str, more: &[&str]| {
        server(&fresh, "127.0.0.1:29753", &[&["--join", list], more].concat()).output().unwrap()
    };
    assert_refused(&joins("127.0.0.1:29753", &[]), 3, &["this store's own address", "pinion init"]);
    assert_refused(&joins("nonsense", &[]), 2, &["--join", "nonsense", "HOST:PORT"]);
    let two = format!("{},{}", founder.address, other.address);
    assert_refused(&joins(&two, &[]), 3, &["belongs to cluster", &other.address]);
    let wildcard = joins(&founder.address, &["--advertise", "0.0.0.0"]);
    assert_refused(&wildcard, 3, &["can't reach this one at 0.0.0.0", "--advertise HOST"]);
    // Nothing of that sticks to the directory.
    found(&fresh);
    let alone = Server::start(&fresh, &[]);
    assert!(alone.raw(&["put", "k", "v"]).status.success());
    drop(alone);
    assert_eq!(text(&founder.raw(&["get", "k"]).stdout), "");

    // The store is known under its address, and a copy of its directory is not that store.
    wait_until(&founder.address, |status| status["stores"] == 2);
    let copy = home.path().join("copy");
    let copied = std::process::Command::new("cp")
        .arg("-r")
        .args([home.path().join("2"), copy.clone()])
        .status();
    assert!(copied.unwrap().success());
    let twin = server(&copy, "127.0.0.1:0", &[]).output().unwrap();
    assert_refused(&twin, 3, &["store 2 of this cluster runs already", &second.address]);
}

#[test]
fn a_client_calls_the_cluster_that_it_was_told_and_no_other() {
    let home = scratch();
    let (one, two) = (home.path().join("one"), home.path().join("two"));
    let ids = [found(&one), found(&two)];
    let listen = address(0, 2);
    let first = Server::start_at(&one, &listen, &[]);
    assert!(first.raw(&["--cluster-id", &ids[0], "put", "k", "v"]).status.success());
    assert_refused(
        &first.raw(&["--cluster-id", &ids[1], "get", "k"]),
        3,
        &ids.each_ref().map(|id| &id[..]),
    );
    assert_refused(&first.raw(&["--cluster-id", "x", "get", "k"]), 2, &["hexadecimal"]);

    // It was told no id, and remembers the first cluster that it found.
    let stores = [listen.parse().unwrap()];
    let options = pinion_client::Options {
        call_timeout: std::time::Duration::from_secs(2),
        ..pinion_client::Options::default()
    };
    let client = pinion_client::Client::connect_blocking(&stores, options).unwrap();
    let family = pinion_client::ColumnFamily::Default;
    assert_eq!(client.blocking().get(family, b"k").unwrap().as_deref(), Some(&b"v"[..]));
    drop(first);
    let second = Server::start_at(&two, &listen, &[]);
    let refused = client.blocking().get(family, b"k").unwrap_err().to_string();
    assert!(refused.contains("cluster"), "{refused}");
    drop(second);
    let _first = Server::start_at(&one, &listen, &[]);
    assert_eq!(client.blocking().get(family, b"k").unwrap().as_deref(), Some(&b"v"[..]));
}

#[test]
fn a_lost_disk_and_a_store_that_leaves_are_replaced() {
    let home = scratch();
    let listen = addresses(3);
    let list = listen.join(",");
    let joins = ["--join", &list];
    found(&home.path().join("0"));
    let mut stores = start_all(home.path(), &listen, &joins);
    wait_until(&stores[1].address, is_whole);
    assert!(stores[0].raw(&["put", "key", "value"]).status.success());

    // The third store that was started has any id but 1.
    drop(stores.pop());
    std::fs::remove_dir_all(home.path().join("2")).unwrap();
    stores.push(Server::start_at(&home.path().join("2"), &listen[2], &joins));
    wait_until(&stores[0].address, is_whole);
    // The lost store is shown as left only until the scheduler sees that it has no replicas.
    wait_for("the lost store is not removed", || {
        let shown = text(&cluster(&stores[0], "stores").stdout);
        (shown.matches(" removed ").count(), shown.matches(" up ").count()) == (1, 3)
    });
    assert_eq!(text(&stores[2].raw(&["get", "key"]).stdout), "value\n");

    // The first store leaves while it runs; it leads regions.
    assert_refused(&cluster(&stores[1], "remove-store 9"), 3, &["no store 9"]);
    assert!(cluster(&stores[1], "remove-store 1").status.success());
    let is_free = || {
        let regions = text(&cluster(&stores[1], "regions --output json").stdout);
        regions.lines().count() == 3
            && !regions.contains("\"store\":1,")
            && !regions.contains("\"store\":1}")
    };
    let begun = std::time::Instant::now();
    while !is_free() {
        let regions = text(&cluster(&stores[1], "regions").stdout);
        assert!(begun.elapsed().as_secs() < 30, "a region still has a peer on store 1:\n{regions}");
        std::thread::sleep(std::time::Duration::from_millis(200));
    }
    assert!(stores.remove(0).stop().success());
    assert_eq!(text(&stores[0].raw(&["get", "key"]).stdout), "value\n");
    assert!(stores[1].raw(&["put", "key", "again"]).status.success());
    // Two stores are left, and one of them has the only vote.
    wait_until(&stores[0].address, |status| {
        status["stores"] == 2
            && status["stores_down"].as_array().is_some_and(Vec::is_empty)
            && status["regions_with_few_voters"].as_array().is_some_and(Vec::is_empty)
    });
}
