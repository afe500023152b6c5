//! What `pinion cluster` says and refuses while stores are dead or have left.

use super::cluster::{cluster, put_in_term, region, three, three_with, wait_until};
use super::process::{Server, assert_refused, run, scratch, text};
use super::scheduler::wait_for;
use pinion_harness::server::free_port;
use serde_json::json;
use std::time::{Duration, Instant};

#[test]
fn status_waits_for_the_number_of_stores_that_it_is_given() {
    let home = scratch();
    let address = format!("127.0.0.1:{}", free_port().unwrap());
    let wait = |timeout: &str| {
        let status = ["cluster", "status", "--wait", "--stores", "3"];
        run(&[&status[..], &["--connect", &address, "--timeout", timeout]].concat())
    };
    assert_refused(&wait("100ms"), 3, &[&address]);
    std::thread::scope(|scope| {
        // It begins before any store listens.
        let waiter = scope.spawn(|| wait("60s"));
        let first = Server::start_at(&home.path().join("1"), &address, &[]);
        assert!(cluster(&first, "status --wait --stores 1 --timeout 60s").status.success());
        for (output, expected) in [("table", "only 1 of 3 stores"), ("json", r#""well":false"#)] {
            let status = cluster(&first, &format!("status --stores 3 --output {output}"));
            assert_eq!(status.status.code(), Some(1));
            assert!(text(&status.stdout).contains(expected), "{}", text(&status.stdout));
        }
        let join = |name: &str| Server::start(&home.path().join(name), &["--join", &address]);
        let _others = [join("2"), join("3")];
        let status = waiter.join().unwrap();
        assert!(status.status.success(), "{}{}", text(&status.stdout), text(&status.stderr));
        assert!(text(&status.stdout).contains("stores   3\n"), "{}", text(&status.stdout));
    });
}

#[test]
fn a_list_that_lacks_the_part_of_a_store_is_printed_and_exits_with_1() {
    let home = scratch();
    let first = Server::start(&home.path().join("1"), &[]);
    let second = Server::start(&home.path().join("2"), &["--join", &first.address]);
    let list = |line: &str| {
        let words: Vec<_> = line.split(' ').chain(["--connect", &first.address]).collect();
        run(&words)
    };
    let lines =
        ["cluster hot", "cluster contention", "cluster clients", "cluster settings", "top --once"];
    for line in lines {
        wait_for(line, || list(line).status.success());
    }
    drop(second);
    for line in lines {
        let listed = list(line);
        assert_refused(&listed, 1, &["store 2"]);
        assert!(!listed.stdout.is_empty(), "{line}");
    }
    // The first store knows all of these.
    for line in ["cluster regions", "cluster stores", "cluster clients --store 1"] {
        assert_refused(&list(line), 0, &[]);
    }
}

#[test]
fn a_voter_on_a_lost_disk_does_not_count() {
    let home = scratch();
    let mut servers = three(home.path());
    let (first, address) = (servers[0].address.clone(), servers[2].address.clone());
    servers.pop();
    // Store 4 takes the address of store 3, and dies before it has a voter of every region.
    drop(Server::start_at(&home.path().join("4"), &address, &["--join", &first]));
    wait_until(&first, |status| {
        let is_seen = status["stores_down"] == json!([4]);
        assert!(!is_seen || status["stores_that_may_be_lost"] == 0, "{status}");
        is_seen && status["regions_without_leader"] == json!([])
    });
}

#[test]
fn a_store_is_down_if_another_one_answers_at_its_address() {
    let home = scratch();
    let mut servers = three(home.path());
    let address = servers[2].address.clone();
    servers.truncate(1);
    let _second = Server::start_at(&home.path().join("2"), &address, &[]);
    wait_until(&address, |status| status["stores_down"] == json!([3]));
}

#[test]
fn commands_keep_their_timeout_and_the_last_running_store() {
    let home = scratch();
    let mut servers = three(home.path());
    servers.truncate(1);
    let server = &servers[0];
    for command in ["remove-store 1", "remove-store 1 --dry-run"] {
        assert_refused(&cluster(server, command), 3, &["no other store of the cluster answers"]);
    }
    wait_for("status gives no advice", || {
        let said = text(&cluster(server, "status --timeout 1s").stdout);
        said.contains("see pinion cluster recover")
    });
    let begun = Instant::now();
    assert_eq!(cluster(server, "status --wait --timeout 4s").status.code(), Some(1));
    assert!(begun.elapsed() < Duration::from_millis(7500), "{:?}", begun.elapsed());
}

#[test]
fn a_drain_that_takes_long_ends_at_its_timeout() {
    let home = scratch();
    let config = home.path().join("slow.toml");
    std::fs::write(&config, "[raft]\nsnapshot_rate = \"1M\"\n").unwrap();
    let slow = ["--config", config.to_str().unwrap()];
    let servers = three_with(home.path(), &slow);
    let mut random = pinion_workload::Random::new(1);
    let value: Vec<u8> = (0..7 << 17).flat_map(|_| random.below(1 << 63).to_le_bytes()).collect();
    wait_for("no leader stays", || {
        put_in_term(&servers[0], &region(&servers[0], "k")["term"], "key", &value)
    });
    let _fourth = Server::start(&home.path().join("4"), &["--join", &servers[0].address]);
    let drain = |more: &str| cluster(&servers[0], &format!("drain 2 {more}"));
    wait_for("the fourth store is no place", || drain("--dry-run").status.success());
    assert_refused(&drain("--timeout 2s"), 3, &["not finished within 2s"]);
}

#[test]
fn many_regions_are_recovered_at_the_same_time() {
    let home = scratch();
    let mut servers = three(home.path());
    let borders: Vec<String> = (10..40).map(|number| number.to_string()).collect();
    assert!(cluster(&servers[0], &format!("split {}", borders.join(" "))).status.success());
    wait_until(&servers[0].address, |status| status["regions"] == 33 && status["well"] == true);
    servers.truncate(1);
    // One after the other, the regions would take half a minute.
    let recovered = cluster(&servers[0], "recover --lost 2,3 --yes --timeout 20s");
    assert!(recovered.status.success(), "{}", text(&recovered.stderr));
    assert!(servers[0].raw(&["put", "25", "value"]).status.success());
}
