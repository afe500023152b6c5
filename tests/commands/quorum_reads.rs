//! The setting `raft.reads` on real stores.

use super::cluster::{region, three_with};
use super::process::{run, scratch, text};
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
