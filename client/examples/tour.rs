//! Keys that expire, a watch, a scan and transactions: `tour HOST:PORT…`

use pinion_client::{At, Bytes, Client, ColumnFamily, Scan, TxnOptions, WatchFrom, WatchRange};
use std::time::Duration;

fn main() -> anyhow::Result<()> {
    let connected = Client::builder(std::env::args().skip(1)).connect_blocking()?;
    let client = connected.blocking();
    let (start, end) = (b"session/".to_vec(), b"session0".to_vec());
    let mut watcher = client.watch(&WatchRange::raw(&start, &end), WatchFrom::Now)?;
    for key in [b"session/0", b"session/1", b"session/2"] {
        client.put(ColumnFamily::Default, key, b"open", Some(Duration::from_mins(1)))?;
    }
    let mut seen = 0;
    while seen < 3 {
        for event in watcher.next_blocking()?.events {
            println!("changed {}", event.key.escape_ascii());
            seen += 1;
        }
    }
    for pair in client.scan_iter(Scan { start, end, ..Scan::default() }) {
        let (key, value) = pair?;
        println!("{} {}", key.escape_ascii(), value.escape_ascii());
    }
    let (alice, bob) = (b"account/alice", b"account/bob");
    for _ in 0..100 {
        client.transact_with(TxnOptions::default(), |txn| {
            txn.put(alice, (balance(txn.get(alice)?)? - 1).to_string().as_bytes())?;
            txn.put(bob, (balance(txn.get(bob)?)? + 1).to_string().as_bytes())?;
            anyhow::Ok(())
        })?;
    }
    let snapshot = client.snapshot(At::Now)?;
    println!("alice {}, bob {}", balance(snapshot.get(alice)?)?, balance(snapshot.get(bob)?)?);
    Ok(())
}

fn balance(value: Option<Bytes>) -> anyhow::Result<i64> {
    value.map_or(Ok(100), |text| Ok(str::from_utf8(&text)?.parse()?))
}
