//! A real store under load splits its region, and `cluster hot` shows the parts on both cores.

use super::cluster::cluster;
use super::process::{Server, assert_refused, scratch, text};
use pinion_client::{Client, ColumnFamily, Options};
use serde_json::Value;
use std::time::{Duration, Instant};

fn printed(server: &Server, command: &str) -> Vec<Value> {
    let output = cluster(server, &format!("{command} --output json"));
    assert!(output.status.success(), "{command}: {}", text(&output.stderr));
    text(&output.stdout).lines().map(|line| line.parse().unwrap()).collect()
}

pub(crate) fn splits_raw_keys(server: &Server) -> bool {
    let settings = printed(server, "config");
    settings.iter().find(|setting| setting["name"] == "split_by_load").unwrap()["value"] == 1
}

#[test]
fn a_busy_region_is_split_over_both_cores_and_shows_its_hot_key() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &["--cores", "2", "--memory", "256M"]);
    // So the test does not depend on how fast the machine is.
    printed(&server, "config set split_load 1%");
    let client = Client::connect_blocking(&[server.address.parse().unwrap()], Options::default());
    let (client, begun) = (client.unwrap(), Instant::now());
    let mut keys: Vec<Vec<u8>> = (0..70).map(|number| format!("key{number}").into()).collect();
    keys.resize(100, b"hot\x1b".to_vec());
    loop {
        for _ in 0..200 {
            let results = client.blocking().batch_get(ColumnFamily::Default, &keys).unwrap();
            assert_eq!(results.first_error(), None);
        }
        let hot = printed(&server, "hot");
        if [0, 1].iter().all(|core| hot.iter().any(|region| region["core"] == *core))
            && text(&cluster(&server, "hot").stdout).contains("raw:hot\\x1b (")
        {
            break;
        }
        assert!(begun.elapsed() < Duration::from_mins(1), "{hot:?}");
    }
    assert!(splits_raw_keys(&server));
    assert_eq!(printed(&server, "hot --limit 1").len(), 1);
    assert_refused(&cluster(&server, "config set split_load 0%"), 3, &["from 1 to 100"]);
    assert_eq!(printed(&server, "rules set a --no-split-by-load")[0]["no_split_by_load"], true);
    assert_eq!(printed(&server, "rules set a")[0]["no_split_by_load"], false);
}
