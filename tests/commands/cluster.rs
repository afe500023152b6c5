//! Three real stores: joining, what is refused, and a leader that is killed under writes.

use super::process::{PINION, Server, assert_refused, run, scratch, server_of, text};
use pinion_client::{Client, ColumnFamily, Options};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const FAMILY: ColumnFamily = ColumnFamily::Default;

/// Three stores; every region has a voter on each.
pub(crate) fn three(home: &Path) -> Vec<Server> {
    three_with(home, &[])
}

/// The same with more options for each.
pub(crate) fn three_with(home: &Path, more: &[&str]) -> Vec<Server> {
    three_of(PINION, home, more)
}

/// The same of another version of the program.
pub(crate) fn three_of(program: &str, home: &Path, more: &[&str]) -> Vec<Server> {
    let start = |number: usize, more: &[&str]| {
        let directory = home.join(number.to_string());
        Server::begin(server_of(program, &directory, "127.0.0.1:0", more))
    };
    let founded = Command::new(program).args(["init", "--data-dir"]).arg(home.join("1")).output();
    assert!(founded.unwrap().status.success());
    let mut servers = vec![start(1, more)];
    for number in 2..=3 {
        let joins = ["--join", &servers[0].address.clone()];
        servers.push(start(number, &[&joins, more].concat()));
    }
    wait_until(&servers[0].address, |status| {
        status["stores"] == 3
            && status["regions_with_few_voters"].as_array().is_some_and(Vec::is_empty)
    });
    servers
}

pub(crate) fn wait_until(address: &str, holds: impl Fn(&serde_json::Value) -> bool) {
    let of_cluster =
        |command: &[&str]| run(&[&["cluster", "--connect", address], command].concat());
    let mut said = String::new();
    let mut few = serde_json::Value::Null;
    for _ in 0..200 {
        let output = of_cluster(&["--output", "json", "status"]);
        said = text(&output.stdout) + &text(&output.stderr);
        if let Ok(status) = serde_json::from_slice::<serde_json::Value>(&output.stdout) {
            if holds(&status) {
                return;
            }
            few = status.pointer("/regions_with_few_voters/0").cloned().unwrap_or_default();
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    // Why the scheduler does not do more.
    for more in [&["stores"][..], &["operators"], &["explain", &few.to_string()]] {
        said += &text(&of_cluster(more).stdout);
    }
    panic!("it does not come to that: {said}");
}

pub(crate) fn cluster(server: &Server, command: &str) -> std::process::Output {
    let words: Vec<&str> = command.split(' ').collect();
    run(&[&["cluster", "--connect", &server.address], &words[..]].concat())
}

/// The region of a key, as JSON.
pub(crate) fn region(server: &Server, key: &str) -> serde_json::Value {
    let output = cluster(server, &format!("region {key} --output json"));
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", text(&output.stderr)))
}

#[test]
fn what_is_put_through_one_store_is_got_through_another() {
    let home = scratch();
    let servers = three(home.path());
    assert!(servers[1].raw(&["put", "greeting", "hello"]).status.success());
    for server in &servers {
        assert_eq!(text(&server.raw(&["get", "greeting"]).stdout), "hello\n");
    }
    let split = cluster(&servers[2], "split m");
    assert_eq!(text(&split.stdout).lines().count(), 3, "{}", text(&split.stderr));
    let id = region(&servers[1], "zebra")["id"].as_u64().unwrap();
    assert!(cluster(&servers[1], &format!("transfer-leader {id} 3")).status.success());
    wait_until(&servers[0].address, |status| {
        status["regions_without_leader"].as_array().is_some_and(Vec::is_empty)
    });
    assert_eq!(region(&servers[0], "zebra")["leader_store"], 3);
    assert!(servers[0].raw(&["put", "zebra", "stripes"]).status.success());
    assert_eq!(text(&servers[1].raw(&["scan", "--keys-only"]).stdout), "greeting\nzebra\n");
    let batch = home.path().join("pairs");
    std::fs::write(&batch, "a\t1\nz\t2\n").unwrap();
    let batch = batch.to_str().unwrap();
    assert_refused(
        &servers[0].raw(&["batch-put", batch]),
        3,
        &["several regions", "nothing was written"],
    );
    assert!(servers[0].raw(&["batch-put", "--per-region", batch]).status.success());
    assert_eq!(
        text(&servers[2].raw(&["scan"]).stdout),
        "a\t1\ngreeting\thello\nz\t2\nzebra\tstripes\n"
    );

    let regions = text(&cluster(&servers[1], "regions").stdout);
    assert_eq!(regions.lines().filter(|line| line.contains("1,2,3")).count(), 4, "{regions}");
    let stores = text(&cluster(&servers[1], "stores").stdout);
    assert_eq!(stores.lines().filter(|line| line.contains(" up ")).count(), 3, "{stores}");
    // Nobody else could take the peer that moves away: the region gets it back from those who see
    // to its three.
    assert!(cluster(&servers[0], &format!("remove-peer {id} 1")).status.success());
    wait_until(&servers[0].address, |status| {
        status["regions_with_few_voters"].as_array().is_some_and(Vec::is_empty)
    });
}

#[test]
fn status_misses_the_voters_that_the_stores_allow() {
    let home = scratch();
    let settings = |replicas: u32| {
        let file = home.path().join(format!("{replicas}.toml"));
        std::fs::write(&file, format!("replicas = {replicas}\n")).unwrap();
        file.to_str().unwrap().to_owned()
    };
    let start = |name: &str, more: &[&str]| Server::start(&home.path().join(name), more);
    // The first store leads every region, and leaves its members to the operator.
    let first = start("1", &["--config", &settings(0)]);
    let few =
        |status: &serde_json::Value| status["regions_with_few_voters"].as_array().map(Vec::len);
    wait_until(&first.address, |status| status["replicas"] == 0 && few(status) == Some(0));
    let more = ["--config", &settings(3), "--join", &first.address];
    let _second = start("2", &more);
    wait_until(&first.address, |status| status["replicas"] == 3 && few(status) == Some(0));
    let _third = start("3", &more);
    wait_until(&first.address, |status| status["stores"] == 3 && few(status) == Some(3));
    let told = text(&cluster(&first, "status").stdout);
    assert!(told.contains("with fewer than 3 voters"), "{told}");
}

#[test]
fn a_second_store_comes_and_goes_and_the_third_makes_three_voters() {
    let home = scratch();
    let start = |name: &str, more: &[&str]| Server::start(&home.path().join(name), more);
    let first = start("1", &[]);
    let losable = |number: u32| {
        move |status: &serde_json::Value| {
            status["regions_with_few_voters"].as_array().is_some_and(Vec::is_empty)
                && status["stores_that_may_be_lost"] == number
        }
    };
    assert!(first.raw(&["put", "key", "value"]).status.success());
    wait_until(&first.address, losable(0));
    let second = start("2", &["--join", &first.address]);
    let peers = |role: &str| {
        let region = region(&first, "key");
        let peers = region["peers"].as_array().unwrap();
        peers.iter().filter(|peer| peer["role"] == role).count()
    };
    let has = |voters: usize, learners: usize| {
        for _ in 0..200 {
            if (peers("voter"), peers("learner")) == (voters, learners) {
                return;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        panic!("the region has {} voters, {} learners", peers("voter"), peers("learner"));
    };
    has(1, 1);
    wait_until(&first.address, losable(0));
    // It dies, and is not missed.
    drop(second);
    assert_eq!(text(&first.raw(&["get", "key"]).stdout), "value\n");
    assert!(first.raw(&["put", "key", "again"]).status.success());

    let _second = start("2", &[]);
    let _third = start("3", &["--join", &first.address]);
    has(3, 0);
    wait_until(&first.address, losable(1));
    let told = text(&cluster(&first, "status").stdout);
    assert!(told.contains("tolerates 1 failure"), "{told}");
}

#[test]
fn a_change_that_makes_no_sense_is_refused_and_nothing_is_changed() {
    let home = scratch();
    let servers = three(home.path());
    let server = &servers[0];
    let before = region(server, "a");
    let id = before["id"].as_u64().unwrap();
    let refused =
        |command: String, said: &[&str]| assert_refused(&cluster(server, &command), 3, said);
    refused(format!("add-peer {id} 9"), &["no store 9"]);
    refused(format!("remove-peer {id} 9"), &["no peer on store 9"]);
    refused(format!("transfer-leader {id} 9"), &["no peer on store 9"]);
    refused("transfer-leader 999 1".to_owned(), &["no region 999"]);
    assert!(cluster(server, "split m").status.success());
    refused("split m".to_owned(), &["begins at this key already"]);
    assert_refused(&cluster(server, &format!("move-peer {id} 2 2")), 2, &["the same store"]);
    assert_refused(&cluster(server, "add-peer one 2"), 2, &["one"]);
    assert_refused(&cluster(server, "split"), 2, &["KEYS"]);
    let lonely = run(&["cluster", "--connect", "127.0.0.1:1", "status"]);
    assert_refused(&lonely, 3, &["cannot reach a store at 127.0.0.1:1"]);
    assert_eq!(region(server, "a")["peers"], before["peers"]);
}

#[test]
fn writes_go_on_when_the_leader_is_killed_and_none_is_lost() {
    let home = scratch();
    let mut servers = three(home.path());
    let stores: Vec<_> = servers.iter().map(|server| server.address.parse().unwrap()).collect();
    let client = Client::connect_blocking(&stores, Options::default()).unwrap();
    let stop = AtomicBool::new(false);
    let leader =
        usize::try_from(region(&servers[0], "k")["leader_store"].as_u64().unwrap()).unwrap();
    let (shared, stopping) = (&client, &stop);
    let written = std::thread::scope(|scope| {
        let writers: Vec<_> =
            (0..4).map(|writer| scope.spawn(move || write(shared, writer, stopping))).collect();
        std::thread::sleep(Duration::from_secs(1));
        drop(servers.remove(leader - 1));
        std::thread::sleep(Duration::from_secs(4));
        stop.store(true, Ordering::Relaxed);
        writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect::<Vec<_>>()
    });
    let mut times: Vec<Instant> = written.iter().map(|(_, time)| *time).collect();
    times.sort();
    let longest = times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap();
    println!("{} writes; the longest time without one was {longest:?}", written.len());
    assert!(longest < Duration::from_secs(2), "no write for {longest:?}");
    let keys: Vec<_> = written.into_iter().map(|(key, _)| key).collect();
    for some in keys.chunks(1000) {
        let found = client.blocking().batch_get(FAMILY, some).unwrap();
        for (key, value) in some.iter().zip(found.iter()) {
            assert_eq!(value, pinion_client::OperationResult::Value(key), "{key:?} is lost");
        }
    }
    wait_until(&servers[0].address, |status| status["stores_down"] == serde_json::json!([leader]));
}

/// Writes one key after the other until it is told to stop: those that were acknowledged, and when.
fn write(client: &Client, writer: u32, stop: &AtomicBool) -> Vec<(Vec<u8>, Instant)> {
    let mut written = Vec::new();
    for number in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let key = format!("k{writer}-{number:06}").into_bytes();
        match client.blocking().put(FAMILY, &key, &key, None) {
            Ok(()) => written.push((key, Instant::now())),
            Err(error) => assert!(error.is_undetermined(), "{error}"),
        }
    }
    written
}

/// Puts a large value. Returns `false` if that failed and the one raw region held an election
/// meanwhile, as it does when a busy disk takes longer than the election timeout for the value.
pub(crate) fn put_in_term(
    server: &Server,
    term: &serde_json::Value,
    key: &str,
    value: &[u8],
) -> bool {
    let put = server.raw_with_input(&["put", key, "-"], value);
    if !put.status.success() {
        super::scheduler::wait_for(&text(&put.stderr), || region(server, "k")["term"] != *term);
    }
    put.status.success()
}
