//! The setting `raft.reads` on real stores.

use super::cluster::{cluster, region, three_with};
use super::process::{Server, assert_refused, run, scratch, text};
use pinion_client::{Client, ColumnFamily, Options};
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;

#[test]
fn by_default_a_leader_answers_only_while_it_has_a_follower() {
    let home = scratch();
    let config = home.path().join("config.toml");
    std::fs::write(&config, "[log]\nsegment_size = \"32M\"\n").unwrap();
    let mut servers = three_with(home.path(), &["--config", config.to_str().unwrap()]);
    let stores: Vec<_> = servers.iter().map(|server| server.address.parse().unwrap()).collect();
    let options = Options { call_timeout: Duration::from_secs(5), ..Options::default() };
    let client = Client::connect_blocking(&stores, options).unwrap();
    client.blocking().put(FAMILY, b"k", b"v", None).unwrap();
    let leader = region(&servers[0], "k")["leader_store"].as_u64().unwrap();
    let _leader = servers.remove(usize::try_from(leader).unwrap() - 1);
    for follower in servers {
        assert_eq!(client.blocking().get(FAMILY, b"k").unwrap().as_deref(), Some(&b"v"[..]));
        drop(follower);
    }
    // A lease would last for half a second more.
    assert!(client.blocking().get(FAMILY, b"k").is_err());
}

#[test]
fn an_unknown_kind_of_reads_is_refused() {
    let home = scratch();
    let config = home.path().join("config.toml");
    std::fs::write(&config, "[raft]\nreads = \"safe\"\n").unwrap();
    let output = run(&["config", "check", "--config", config.to_str().unwrap()]);
    let said = text(&output.stderr);
    assert!(
        !output.status.success() && said.contains("lease") && said.contains("quorum"),
        "{said}"
    );
}

#[test]
fn the_check_and_the_status_name_lease_reads() {
    let home = scratch();
    let config = home.path().join("config.toml");
    std::fs::write(&config, "[log]\nsegment_size = \"32M\"\n[raft]\nreads = \"lease\"\n").unwrap();
    let config = config.to_str().unwrap();
    assert_refused(&run(&["config", "check", "--config", config]), 0, &["uses lease reads"]);
    let first = Server::start(&home.path().join("1"), &[]);
    assert!(!text(&cluster(&first, "status").stdout).contains("lease reads"));
    let _second =
        Server::start(&home.path().join("2"), &["--config", config, "--join", &first.address]);
    let status = cluster(&first, "status --wait --timeout 60s");
    assert!(status.status.success() && text(&status.stdout).contains("store 2 uses lease reads"));
    let status = text(&cluster(&first, "status --output json").stdout);
    assert!(status.contains(r#""stores_with_lease_reads":[2]"#), "{status}");
}

#[test]
fn the_command_for_removed_settings_deletes_what_its_error_names() {
    let home = scratch();
    let config = home.path().join("config.toml");
    let old = "[tree]\nvalue_frames = true\ncompress = false\n[raft]\nreads = \"lease\"\n";
    std::fs::write(&config, old).unwrap();
    let said = text(&run(&["config", "check", "--config", config.to_str().unwrap()]).stderr);
    let (names, command) = said.split_at(said.find("sed -i").unwrap());
    assert!(names.contains("reads = \"lease\""), "{said}");
    assert!(std::process::Command::new("sh").args(["-c", command]).status().unwrap().success());
    assert_eq!(std::fs::read_to_string(config).unwrap(), "[tree]\ncompress = false\n[raft]\n");
}
