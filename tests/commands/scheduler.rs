//! What the scheduler does by itself, and what it is told to do: real stores that join, are lost,
//! and are drained.

use super::cluster::{cluster, region, three, wait_until};
use super::process::{Server, assert_refused, run, scratch, server, text};
use pinion_client::{Client, ColumnFamily, Options};
use serde_json::Value;
use std::time::{Duration, Instant};

mod promises;

const FAMILY: ColumnFamily = ColumnFamily::Default;
/// How long anything may take that is waited for.
const WITHIN: Duration = Duration::from_mins(1);

/// What a command of `pinion cluster` prints as JSON, a line for each thing.
fn listed(server: &Server, command: &str) -> Vec<Value> {
    let output = cluster(server, &format!("{command} --output json"));
    let lines = text(&output.stdout);
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

pub(crate) fn wait_for(what: &str, holds: impl Fn() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < WITHIN, "{what}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

fn is_healthy(status: &Value) -> bool {
    status["well"] == true && status["operators"] == 0
}

#[test]
fn stores_that_join_get_their_share_without_a_command() {
    let home = scratch();
    let start = |name: &str, more: &[&str]| {
        Server::start(&home.path().join(name), &[&["--cores", "2"], more].concat())
    };
    let first = start("1", &[]);
    let keys: Vec<String> = (0..11).map(|number| format!("k{number:02}")).collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    let split = run(&[&["cluster", "--connect", &first.address, "split"], &keys[..]].concat());
    assert!(split.status.success(), "{}", text(&split.stderr));
    let client = Client::connect_blocking(&[first.address.parse().unwrap()], Options::default());
    let client = client.unwrap();
    for number in 0..110 {
        let key = format!("k{:02}-{number}", number % 11);
        client.blocking().put(FAMILY, key.as_bytes(), &[7; 10_000], None).unwrap();
    }
    let join = ["--join", &first.address];
    let _others = [start("2", &join), start("3", &join)];
    wait_until(&first.address, |status| {
        status["stores"] == 3 && status["stores_that_may_be_lost"] == 1 && is_healthy(status)
    });
    wait_for("the leaders are not spread", || {
        let stores = listed(&first, "stores");
        let leads: Vec<u64> = stores.iter().map(|store| store["leads"].as_u64().unwrap()).collect();
        leads.iter().max().unwrap() - leads.iter().min().unwrap() <= 1
    });
    for number in 0..110 {
        let key = format!("k{:02}-{number}", number % 11);
        let found = client.blocking().get(FAMILY, key.as_bytes()).unwrap();
        assert_eq!(found.as_deref(), Some(&[7; 10_000][..]), "{key}");
    }
}

#[test]
fn a_store_that_stays_away_is_replaced_by_itself() {
    let home = scratch();
    let mut servers = three(home.path());
    let join = servers[0].address.clone();
    servers.push(Server::start(&home.path().join("4"), &["--join", &join]));
    assert!(servers[0].raw(&["put", "key", "value"]).status.success());
    let set = cluster(&servers[0], "config set store_down_after 10s");
    assert!(text(&set.stdout).contains("store_down_after   10s"), "{}", text(&set.stdout));
    // The second store has a replica of everything, or the fourth would have nothing to take over.
    drop(servers.remove(1));
    wait_until(&servers[0].address, |status| status["well"] == false);
    let status = cluster(&servers[0], "status");
    assert_eq!(status.status.code(), Some(1));
    assert!(
        text(&status.stdout).contains("store 2 has sent no heartbeat"),
        "{}",
        text(&status.stdout)
    );
    wait_for("the store is not replaced", || {
        listed(&servers[0], "regions").iter().all(|region| {
            let peers = region["peers"].as_array().unwrap();
            peers.len() == 3 && peers.iter().all(|peer| peer["store"] != 2)
        })
    });
    assert_eq!(text(&servers[2].raw(&["get", "key"]).stdout), "value\n");
    let lost = cluster(&servers[0], "remove 2 --lost");
    assert!(lost.status.success(), "{}", text(&lost.stderr));
    let healthy = cluster(&servers[0], "--timeout 30s status --wait");
    assert!(healthy.status.success(), "{}", text(&healthy.stdout));
    // If it comes back after that, it is told so.
    wait_for("the store is not removed", || listed(&servers[0], "stores")[1]["removed"] == true);
    let returned = server(&home.path().join("2"), "127.0.0.1:0", &[]).output().unwrap();
    assert_refused(&returned, 3, &["store 2 was removed from cluster", "--join"]);
    // Its files are as they were.
    let kept = run(&["inspect", home.path().join("2").to_str().unwrap(), "key", "key"]);
    assert!(text(&kept.stdout).contains("value"), "{}{}", text(&kept.stdout), text(&kept.stderr));
}

#[test]
fn a_cluster_goes_on_without_stores_that_are_lost() {
    let home = scratch();
    let mut servers = three(home.path());
    assert!(servers[0].raw(&["put", "key", "value"]).status.success());
    let whole = cluster(&servers[0], "recover");
    assert!(whole.status.success(), "{}", text(&whole.stderr));
    assert!(text(&whole.stdout).contains("nothing to recover"), "{}", text(&whole.stdout));
    assert_refused(&cluster(&servers[0], "recover --lost 2,3 --yes"), 3, &["nothing to recover"]);
    assert_refused(&cluster(&servers[0], "recover --yes"), 2, &["--lost"]);

    let lost_at = [servers[1].address.clone(), servers[2].address.clone()];
    servers.truncate(1);
    let server = &servers[0];
    let told = cluster(server, "recover");
    assert_eq!(told.status.code(), Some(1), "{}", text(&told.stderr));
    let told = text(&told.stdout);
    assert!(told.contains("3 of 3 have no majority"), "{told}");
    assert!(told.contains("recover --lost 2,3 --yes"), "{told}");
    let refused = |command: &str, said: &[&str]| assert_refused(&cluster(server, command), 3, said);
    refused("recover --lost 2 --yes", &["store 3 does not answer"]);
    refused("recover --lost 1,2,3 --yes", &["store 1 answers"]);
    refused("recover --lost 2,3,9 --yes", &["no store 9"]);
    assert!(cluster(server, "recover --lost 2,3 --yes --dry-run").status.success());

    let recovered = cluster(server, "recover --lost 2,3 --yes");
    assert!(recovered.status.success(), "{}", text(&recovered.stderr));
    assert_eq!(text(&server.raw(&["get", "key"]).stdout), "value\n");
    assert!(server.raw(&["put", "key", "new"]).status.success());
    // The lost ones come back, and are another cluster.
    let lost = [2, 3].map(|number: usize| {
        let directory = home.path().join(number.to_string());
        Server::start_at(&directory, &lost_at[number - 2], &[])
    });
    wait_for("the lost stores serve nothing", || {
        text(&lost[0].raw(&["get", "key"]).stdout) == "value\n"
    });
    assert_eq!(text(&server.raw(&["get", "key"]).stdout), "new\n");
    let others =
        ["4", "5"].map(|name| Server::start(&home.path().join(name), &["--join", &server.address]));
    wait_until(&others[0].address, |status| status["stores"] == 3 && is_healthy(status));
    assert_eq!(text(&others[1].raw(&["get", "key"]).stdout), "new\n");
    // The survivor starts with its old list, although that now leads to the other cluster.
    let address = server.address.clone();
    servers.clear();
    let survivor = Server::start_at(&home.path().join("1"), &address, &["--join", &lost_at[0]]);
    wait_for("the survivor serves", || text(&survivor.raw(&["get", "key"]).stdout) == "new\n");
}

#[test]
fn a_rule_decides_where_the_keys_of_a_prefix_are() {
    let home = scratch();
    let servers = three(home.path());
    let refused = |command: &str, said: &[&str]| {
        assert_refused(&cluster(&servers[0], command), 3, said);
    };
    refused("rules set eu --on zone=b", &["needs 3 stores with its labels, and 0 have them"]);
    refused("rules remove eu", &["no rule eu"]);
    assert!(cluster(&servers[0], "labels 2 zone=b").status.success());
    let set = cluster(&servers[0], "rules set eu --raw --prefix eu/ --replicas 1 --on zone=b");
    assert!(text(&set.stdout).contains("raw:eu/"), "{}{}", text(&set.stdout), text(&set.stderr));
    refused("rules set us --prefix eu/", &["eu and us contradict each other"]);
    let stores = |key: &str| -> Vec<u64> {
        let region = region(&servers[0], key);
        let peers = region["peers"].as_array().unwrap().iter();
        peers.map(|peer| peer["store"].as_u64().unwrap()).collect()
    };
    wait_for("the rule is not followed", || stores("eu/1") == [2]);
    // Regions are split there already, and where the next one begins.
    let again = cluster(&servers[0], "rules set eu --raw --prefix eu/ --replicas 1 --on zone=b");
    assert!(again.status.success(), "{}", text(&again.stderr));
    let next = cluster(&servers[0], "rules set next --raw --prefix eu0 --replicas 3");
    assert!(next.status.success(), "{}", text(&next.stderr));
    assert_eq!((stores("et").len(), stores("eu0").len()), (3, 3));
    assert!(servers[0].raw(&["put", "eu/1", "value"]).status.success());
    assert_eq!(text(&cluster(&servers[0], "rules remove eu").stdout).lines().count(), 2);
    wait_for("the region gets no more replicas", || stores("eu/1").len() == 3);
    assert_eq!(text(&servers[2].raw(&["get", "eu/1"]).stdout), "value\n");
}

#[test]
fn a_rule_covers_both_kinds_of_keys_unless_it_names_one() {
    let home = scratch();
    let servers = three(home.path());
    let server = &servers[0];
    let starts = |command: &str| -> Vec<String> {
        let rules = listed(server, command);
        rules.iter().map(|rule| rule["start"].as_str().unwrap().to_owned()).collect()
    };
    for lowering in ["--replicas 2", "--voters 1", "--replicas 1 --dry-run"] {
        let output = cluster(server, &format!("rules set eu --prefix eu/ {lowering}"));
        assert_refused(&output, 2, &["--raw", "--txn"]);
    }
    assert_eq!(starts("rules"), [] as [String; 0]);
    assert!(cluster(server, "labels 2 zone=eu").status.success());
    let borders = starts("rules set eu --prefix eu/ --leaders-on zone=eu");
    assert_eq!(borders, ["raw:eu/", "txn:eu/"]);
    let stores_of_prefix = |field: fn(&Value) -> Vec<u64>| -> Vec<Vec<u64>> {
        let regions = listed(server, "regions");
        // The zone's byte, and `eu/` in hexadecimal.
        let is_own = |region: &&Value| {
            region["start"].as_str().unwrap().get(2..).is_some_and(|key| key.starts_with("65752f"))
        };
        regions.iter().filter(is_own).map(field).collect()
    };
    let leader = |region: &Value| region["leader_store"].as_u64().into_iter().collect();
    wait_for("the leaders are elsewhere", || stores_of_prefix(leader) == [[2], [2]]);
    let only_there = "--prefix eu/ --replicas 1 --on zone=eu";
    assert_eq!(starts(&format!("rules set eu --raw --txn {only_there}")).len(), 2);
    let peers = |region: &Value| {
        let peers = region["peers"].as_array().unwrap().iter();
        peers.map(|peer| peer["store"].as_u64().unwrap()).collect()
    };
    wait_for("replicas are elsewhere", || stores_of_prefix(peers) == [[2], [2]]);
    // A name stands for all of its kinds, and a refused rule sets none of them.
    assert_eq!(starts(&format!("rules set eu --txn {only_there}")), ["txn:eu/"]);
    let contradicting = cluster(server, "rules set other --raw --txn --prefix eu/");
    assert_refused(&contradicting, 3, &["eu and other contradict each other"]);
    assert_eq!(starts("rules"), ["txn:eu/"]);
    assert_eq!(starts("rules set eu --prefix eu/").len(), 2);
    assert!(cluster(server, "rules remove eu").status.success());
    assert_eq!(starts("rules"), [] as [String; 0]);
}

#[test]
fn a_store_is_drained_and_removed() {
    let home = scratch();
    let mut servers = three(home.path());
    let refused = |server: &Server, command: &str, said: &[&str]| {
        assert_refused(&cluster(server, command), 3, said);
    };
    refused(&servers[0], "drain 2", &["3 regions cannot move to another store", "--allow-partial"]);
    refused(&servers[0], "drain 9", &["no store 9"]);
    refused(&servers[0], "remove 2", &["has 3 regions", "drain it first"]);
    refused(&servers[0], "explain 999", &["no region 999"]);
    // The first leaders may still be on their way to other stores.
    wait_for("region 3 is never left alone", || {
        text(&cluster(&servers[0], "cancel 3").stderr).contains("nothing is done with region 3")
    });
    refused(&servers[0], "labels 9 zone=a", &["no store 9"]);
    assert_refused(&cluster(&servers[0], "labels 2 zone"), 2, &["NAME=VALUE"]);
    assert_refused(&cluster(&servers[0], "labels 2 zone=a zone=b"), 2, &["zone is given twice"]);
    assert_refused(&cluster(&servers[0], "rules set none --replicas 0"), 2, &["--replicas"]);
    assert_refused(&cluster(&servers[0], "config set speed 9"), 2, &["no setting speed"]);
    assert_refused(&cluster(&servers[0], "config set balance 9"), 2, &["`on` or `off`"]);
    refused(&servers[0], "config set store_down_after 1s", &["from 10 to 604800, not 1"]);
    refused(&servers[0], "balance off --for 200h", &["from 0 to 604800, not 720000"]);
    let balance = |change: &str| text(&cluster(&servers[0], change).stdout);
    assert_eq!([balance("balance off"), balance("balance on")], ["off\n", "on\n"]);
    let off = balance("balance off --for 3s");
    assert!(off.starts_with("off for "), "{off}");
    wait_for("balance stays off", || balance("balance") == "on\n");

    let join = servers[0].address.clone();
    servers.push(Server::start(&home.path().join("4"), &["--join", &join]));
    wait_for("the fourth store is no place", || {
        text(&cluster(&servers[0], "drain 2 --dry-run").stdout).ends_with("MiB\n")
    });
    let drained = cluster(&servers[0], "drain 2");
    assert!(drained.status.success(), "{}", text(&drained.stderr));
    let told = text(&drained.stdout);
    assert!(told.contains("store 2: leads 0 of") && told.contains("has 0 of 3 regions"), "{told}");
    let ended = text(&cluster(&servers[0], "operators --ended").stdout);
    assert!(ended.contains("misplaced"), "{ended}");
    assert!(cluster(&servers[0], "remove 2").status.success());
    // The store ends by itself when it learns of its removal.
    assert_eq!(servers.remove(1).wait_for_end(WITHIN).code(), Some(3));
    wait_until(&servers[0].address, |status| status["stores"] == 3 && is_healthy(status));
}

#[test]
fn a_dry_run_says_what_would_happen_and_changes_nothing() {
    let home = scratch();
    let servers = three(home.path());
    let state = || {
        let shape = |region: &Value| (region["id"].clone(), region["epoch"].clone());
        let regions: Vec<_> = listed(&servers[0], "regions").iter().map(shape).collect();
        let [settings, rules] = ["config", "rules"].map(|what| listed(&servers[0], what));
        (regions, settings, rules)
    };
    let before = state();
    let said = |command: &str, said: &str| {
        let output = cluster(&servers[0], &format!("{command} --dry-run"));
        assert!(output.status.success(), "{command}: {}", text(&output.stderr));
        assert!(text(&output.stdout).contains(said), "{command}: {}", text(&output.stdout));
    };
    said("transfer-leader 3 2", "2       1,2,3");
    said("remove-peer 3 2", "1,3");
    said("split k", "region 3 would be split at raw:k");
    said("remove 2 --lost", "store 2 would be removed; it has 3 regions");
    said("remove-store 2", "store 2 would be removed; it has 3 regions");
    said("cancel-drain 2", "store 2 is not being drained");
    said("config set store_down_after 9m", "store_down_after would be 9m instead of 5m");
    said("config unset store_down_after", "would be 5m instead of 5m");
    said("balance off", "balance would be off instead of on");
    said("labels 2 zone=b", "about 0 regions would move");
    said("rules set eu --raw --prefix eu/ --replicas 1", "split at 2 keys");
    said("rules set eu --prefix eu/", "split at 4 keys");
    // The rule for all keys takes two replicas from each region.
    said("rules set all --raw --replicas 1", "about 1 regions would move");
    said("recover", "every region");
    let refused = |command: &str, said: &[&str]| {
        let output = cluster(&servers[0], &format!("{command} --dry-run"));
        assert!(!output.status.success(), "{command}: {}", text(&output.stdout));
        assert_refused(&output, 3, said);
    };
    refused("drain 2", &["3 regions cannot move to another store"]);
    refused("split ", &["region 3 begins at"]);
    refused("move-peer 3 1 2", &["has a voter on store 2 already"]);
    refused("move-peer 3 8 9", &["no peer on store 8"]);
    refused("recover --lost 2,3 --yes", &["nothing to recover"]);
    refused("add-peer 3 9", &["no store 9"]);
    refused("transfer-leader 3 9", &["no peer on store 9"]);
    refused("remove 2", &["has 3 regions", "drain it first"]);
    refused("config set store_down_after 1s", &["from 10 to 604800, not 1"]);
    refused("rules remove eu", &["no rule eu"]);
    refused("labels 9 zone=a", &["no store 9"]);
    // The scheduler spreads the leaders meanwhile, so the region may have an operator for a moment.
    wait_for("there is always an operator to cancel", || {
        let output = cluster(&servers[0], "cancel 3 --dry-run");
        if !output.status.success() {
            assert_refused(&output, 3, &["nothing is done with region 3"]);
        }
        !output.status.success()
    });
    assert_eq!(state(), before);

    assert!(cluster(&servers[0], "split b c d e f g h").status.success());
    refused("scatter m b", &["the range has no keys"]);
    let scattered = cluster(&servers[0], "scatter b i --output json");
    assert!(scattered.status.success(), "{}", text(&scattered.stderr));
    let spread: Value = serde_json::from_slice(&scattered.stdout).unwrap();
    let leads: Vec<u64> =
        (0..3).map(|store| spread["stores"][store]["leads"].as_u64().unwrap()).collect();
    assert_eq!((&spread["regions"], &spread["scattering"]), (&7.into(), &0.into()));
    assert!(leads.iter().all(|leads| [2, 3].contains(leads)), "{leads:?}");
}
