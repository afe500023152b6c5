//! A client that knows one store, and nothing of regions.

use super::cluster::{cluster, three};
use super::process::{scratch, text};
use pinion_capnp::{Client as Connection, ClientError, Refusal, Scan};
use pinion_client::ColumnFamily;

const FAMILY: ColumnFamily = ColumnFamily::Default;

/// Puts a value under each letter through one store, and scans all regions for them.
fn put_and_scan(address: &str, value: u8) {
    let address = address.parse().unwrap();
    pinion_runtime::executor::block_on(async move {
        let (connection, value) = (Connection::connect(address).await.unwrap(), [value]);
        for letter in b'a'..=b'z' {
            // The gateway may not have noticed yet that a leader is dead.
            while let Err(error) = connection.put(FAMILY, &[letter], &value, None).await {
                assert_eq!(error, ClientError::Refused(Refusal::Undetermined));
            }
        }
        let (mut scan, mut values) = (Scan { limit: 100, ..Scan::default() }, Vec::new());
        loop {
            let page = connection.scan(scan.clone()).await.unwrap();
            values.extend(page.pairs.iter().map(|(_, value)| value[0]));
            let Some(resume) = page.resume else { break };
            scan.start = resume;
        }
        assert_eq!(values, [value[0]; 26]);
    })
    .unwrap();
}

#[test]
fn plain_calls_work_through_every_store_and_after_the_death_of_one() {
    let home = scratch();
    let mut servers = three(home.path());
    let split = cluster(&servers[0], "split d g j m p s v");
    assert!(split.status.success(), "{}", text(&split.stderr));
    for (value, server) in (0..).zip(&servers) {
        put_and_scan(&server.address, value);
    }
    drop(servers.remove(0));
    put_and_scan(&servers[0].address, 9);
}
