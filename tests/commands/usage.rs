//! `pinion cluster usage` on a real store.

use super::cluster::cluster;
use super::process::{Server, assert_refused, scratch, text};
use super::shortages::noise;
use pinion_client::{Changes, Client, ColumnFamily, Operations};

/// The prefixes that the command prints, and its total of keys.
pub(super) fn rows(server: &Server, options: &str) -> String {
    let output = cluster(server, format!("usage --output json {options}").trim_end());
    assert!(output.status.success(), "{options}: {}", text(&output.stderr));
    let row = |line: &str| {
        let row: serde_json::Value = line.parse().unwrap();
        match row["row"].as_str().unwrap() {
            "total" => format!("total={}", row["keys"]),
            other => row["prefix"].as_str().unwrap_or(other).to_owned(),
        }
    };
    text(&output.stdout).lines().map(row).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_largest_prefixes_are_found_in_memtables_and_in_tables() {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &["--cores", "2"]);
    assert_eq!(rows(&server, ""), "total=0");
    let mut puts = Operations::default();
    for (prefix, count) in [("logs/eu/", 3000), ("logs/us/", 1000), ("user:", 500), ("\x1b[2J", 2)]
    {
        for number in 0..count {
            let key = format!("{prefix}{number}");
            puts.put(ColumnFamily::Default, key.as_bytes(), &noise(number, 100), None);
        }
    }
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::builder([server.address.clone()]).connect().await.unwrap();
        client.batch_put(puts).await.unwrap();
        client
            .atomic_write(Changes::default().put(b"accounts/ada", &noise(0, 5000)))
            .await
            .unwrap();
    });
    assert_eq!(rows(&server, ""), r"logs/ user: accounts/ \x1b[2J total=4503");
    assert_eq!(rows(&server, "--depth 2 --limit 3"), "logs/ logs/eu/ logs/us/ other total=4503");
    assert!(rows(&server, "logs/").starts_with("logs/eu/ logs/us/ total="));
    assert!(rows(&server, "6c --hex --delimiter 67").starts_with("6c6f67 total="));

    // A split writes the memtables to tables, which both regions then share.
    for split in ["split logs/eu/2", "split --txn b"] {
        assert!(cluster(&server, split).status.success());
    }
    let table = text(&cluster(&server, "usage").stdout);
    let ends = table.lines().map(|line| line.split_whitespace().skip(3).collect::<Vec<_>>());
    let ends: Vec<_> = ends.map(|words| words.join(" ")).collect();
    let expected = ["raw logs/", "raw user:", "txn accounts/", r"raw \x1b[2J", "both (total)"];
    assert_eq!(ends[1..], expected, "{table}");
    assert_refused(&cluster(&server, "usage --hex zz"), 2, &["hexadecimal"]);
    assert_refused(&cluster(&server, "usage --depth 0"), 2, &["--depth"]);
}
