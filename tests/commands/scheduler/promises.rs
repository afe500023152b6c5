//! `pinion cluster` reports success only for what has happened, and names what cannot happen.

use super::{listed, wait_for};
use crate::cluster::{cluster, region, three, wait_until};
use crate::process::{PINION, Server, assert_refused, found, scratch, server, text};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

/// The standard output and standard error of a command that succeeds.
#[track_caller]
fn done(server: &Server, command: &str) -> (String, String) {
    let output = cluster(server, command);
    assert!(output.status.success(), "{command}: {}", text(&output.stderr));
    (text(&output.stdout), text(&output.stderr))
}

#[track_caller]
fn assert_says(said: &str, part: &str) {
    assert!(said.contains(part), "{part:?} is not in {said:?}");
}

fn spawn(server: &Server, words: &str) -> Child {
    let mut command = Command::new(PINION);
    command.args(["cluster", "--timeout", "2m", "--connect", &server.address]);
    command.args(words.split(' ')).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

#[test]
fn a_rule_that_cannot_be_met_is_named_until_a_store_joins() {
    let home = scratch();
    let first = Server::start(&home.path().join("1"), &[]);
    assert_eq!(done(&first, "rules set plain --raw --prefix p").1, "");
    done(&first, "status --wait --timeout 1m");
    let why = "it needs 2 stores, and has 1 in service";
    let unmet = format!("rule two cannot be met: {why}");
    assert_says(&done(&first, "rules set two --raw --prefix t --replicas 2 --dry-run").1, &unmet);
    assert_says(&done(&first, "rules set two --raw --prefix t --replicas 2").1, &unmet);
    let status = cluster(&first, "status");
    assert_eq!(status.status.code(), Some(1));
    assert_says(&text(&status.stdout), &unmet);
    let id = region(&first, "t")["id"].clone();
    let explain = format!("explain {id}");
    wait_for("the region is not reported", || cluster(&first, &explain).status.success());
    let explained = done(&first, &explain).0;
    assert!(explained.contains(&unmet) && !explained.contains("is healthy"), "{explained}");
    for command in ["status", &explain] {
        assert_eq!(listed(&first, command)[0]["unmet_rules"], json!([{"name": "two", "why": why}]));
    }
    assert_eq!(listed(&first, "rules")[1]["unmet"], why);
    assert_eq!(listed(&first, "status")[0]["regions_against_their_rule"], json!([id]));

    let _second = Server::start(&home.path().join("2"), &["--join", &first.address]);
    done(&first, "status --wait --timeout 1m");
    assert_eq!(region(&first, "t")["peers"].as_array().unwrap().len(), 2);
    assert_says(&done(&first, "drain 2 --allow-partial --dry-run").1, &unmet);
    let warned = done(&first, "remove-store 2").1;
    assert_says(&warned, &unmet);
    assert_says(&warned, "still have a replica on store 2");
}

#[test]
fn labels_are_shown_and_erased_aloud_and_names_are_escaped() {
    let home = scratch();
    let (directory, log) = (home.path().join("1"), home.path().join("log"));
    found(&directory);
    let mut command = server(&directory, "127.0.0.1:0", &[]);
    command.stderr(std::fs::File::create(&log).unwrap());
    let store = Server::begin(command);
    done(&store, "labels 1 zone=\x1b[2J rack=7");
    assert_says(&done(&store, "stores").0, r"rack=7,zone=\x1b[2J");
    assert_eq!(listed(&store, "stores")[0]["labels"], json!({"rack": "7", "zone": "\x1b[2J"}));
    let rules = done(&store, "rules set \x1bc --raw --replicas 1 --on zone=\x1b[2J").0;
    assert!(rules.contains(r"\x1bc") && !rules.contains('\x1b'), "{rules:?}");
    assert_refused(&cluster(&store, "rules set same"), 3, &[r"rules \x1bc and same"]);
    assert_refused(&cluster(&store, "rules set two --on a=1 --on a=2"), 2, &["given twice"]);

    assert_eq!(listed(&store, "labels 1 zone=\x1b[2J")[0]["erased"], json!({"rack": "7"}));
    assert_says(&done(&store, "labels 1 --dry-run").0, r"would erase zone=\x1b[2J");
    let (said, warned) = done(&store, "labels 1");
    assert_eq!(said, "store 1: erased zone=\\x1b[2J\n");
    let unmet = r"rule \x1bc cannot be met: it needs 1 store with zone=\x1b[2J";
    assert_says(&warned, unmet);
    assert_says(&text(&cluster(&store, "status").stdout), unmet);
    assert_says(&done(&store, "transfer-leader 3 1").1, r"lacks labels that rule \x1bc asks for");
    // The unmet rule does not keep another one from being set.
    let warned = done(&store, "rules set led --txn --leaders-on zone=b").1;
    assert_says(&warned, "rule led cannot be met: its leaders need a store with zone=b");
    let logged = || std::fs::read_to_string(&log).unwrap();
    wait_for("the log names no rule", || logged().contains(r"rule \u{1b}c cannot be met"));
    assert!(!logged().contains('\x1b'));
    let oracle = &listed(&store, "tso")[0];
    assert_eq!(oracle["last_string"], oracle["last"].to_string());
}

#[test]
fn a_drain_does_not_succeed_while_replicas_are_left() {
    let home = scratch();
    let servers = three(home.path());
    assert_says(&done(&servers[0], "drain 3 --allow-partial").1, "3 regions stay on store 3");
    assert_refused(
        &cluster(&servers[0], "drain 3 --no-wait"),
        3,
        &["cannot move to another store"],
    );
    let mut drain = spawn(&servers[0], "drain 3");
    let mut progress = BufReader::new(drain.stdout.take().unwrap()).lines();
    assert_says(&progress.nth(2).expect("the drain has ended").unwrap(), "without another place");
    let _fourth = Server::start(&home.path().join("4"), &["--join", &servers[0].address]);
    assert!(drain.wait().unwrap().success());
    assert_eq!(listed(&servers[0], "stores")[2]["regions"], 0);
}

#[test]
fn a_scatter_goes_on_under_a_new_scheduler() {
    let home = scratch();
    let servers = three(home.path());
    let first = &servers[0];
    for command in ["balance off", "transfer-leader 1 1", "split b c d e f g"] {
        done(first, command);
    }
    wait_until(&first.address, |status| status["well"] == true && status["regions"] == 9);
    let scatter = spawn(first, "scatter b --output json");
    wait_for("nothing is scattered", || {
        listed(first, "scatter b --dry-run --no-wait").iter().any(|it| it["scattering"] != 0)
    });
    // The command sleeps while its scheduler is replaced and its work so far is undone.
    let pid = rustix::process::Pid::from_child(&scatter);
    rustix::process::kill_process(pid, rustix::process::Signal::STOP).unwrap();
    done(first, "transfer-leader 1 2");
    for region in &listed(first, "regions")[1..] {
        done(first, &format!("transfer-leader {} 1", region["id"]));
    }
    wait_for("the scheduler does not hear of the leaders", || {
        listed(first, "scatter b --dry-run").iter().any(|it| it["stores"][0]["leads"] == 6)
    });
    rustix::process::kill_process(pid, rustix::process::Signal::CONT).unwrap();
    let output = scatter.wait_with_output().unwrap();
    assert!(output.status.success(), "{}", text(&output.stderr));
    let spread: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!((0..3).all(|store| spread["stores"][store]["leads"] == 2), "{spread}");
}

#[test]
fn commands_say_when_they_have_no_effect() {
    let home = scratch();
    let config = home.path().join("manual.toml");
    std::fs::write(&config, "replicas = 0\n").unwrap();
    let store = Server::start(&home.path().join("1"), &["--config", config.to_str().unwrap()]);
    assert_says(&done(&store, "rules set all --raw --replicas 1").1, "`replicas` is 0");
    assert_says(&done(&store, "cancel-drain 1").1, "was not being drained");
    assert_says(&done(&store, "balance off --for 500ms --dry-run").0, "would be 1s");
    done(&store, "balance off");
    assert_refused(&cluster(&store, "balance off --for 1h"), 3, &["stays off", "balance on"]);
    assert_refused(&cluster(&store, "scatter --no-wait"), 3, &["`replicas` is 0"]);
}

#[test]
fn keys_whose_only_store_is_dead_are_named() {
    let home = scratch();
    let first = Server::start(&home.path().join("1"), &[]);
    let second = Server::start(&home.path().join("2"), &["--join", &first.address]);
    done(&first, "labels 2 zone=b");
    done(&first, "rules set one --txn --replicas 1 --on zone=b");
    wait_for("the region does not leave store 1", || listed(&first, "stores")[0]["regions"] == 2);
    wait_for("store 1 keeps its copy", || {
        let address = first.address.parse().unwrap();
        let own = pinion_runtime::executor::block_on(async move {
            let all = pinion_capnp::admin::Regions { start: Vec::new(), limit: 0 };
            pinion_capnp::Client::connect(address).await.unwrap().ask(&all).await.unwrap()
        });
        own.unwrap().regions.len() == 2
    });
    drop(second);
    let regions = cluster(&first, "regions");
    assert_refused(&regions, 1, &["no store that answers has the keys from txn: to +"]);
    assert_eq!(text(&regions.stdout).lines().count(), 3);
    assert_says(&done(&first, "remove 2 --lost").1, "pinion cluster recover");
    assert_eq!(listed(&first, "status")[0]["missing_ranges"], json!([["txn:", "+"]]));
    // Its replica cannot be replaced, so it is never shown as removed.
    wait_for("store 2 has not left", || done(&first, "stores").0.matches(" left ").count() == 1);
}
