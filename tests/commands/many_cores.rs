//! The connections to one address of a store with several cores.

use super::process::{Server, run, scratch, server};
use pinion_capnp::Client as Connection;
use pinion_capnp::admin::{AskLoad, CallTimes};
use pinion_client::ColumnFamily;
use pinion_security::Credentials;
use std::time::{Duration, Instant};

/// The calls that each core has taken from its connections.
async fn calls(connection: &Connection) -> Vec<u64> {
    let cores = connection.ask(&AskLoad).await.unwrap().cores;
    cores.iter().map(|core| core.calls.iter().map(CallTimes::count).sum()).collect()
}

#[test]
fn plain_clients_are_spread_and_routing_ones_stay_on_both_machines_and_with_tls() {
    for (io, is_secure) in
        [("auto", false), ("auto", true), ("portable", false), ("portable", true)]
    {
        let home = scratch();
        let [data, certs] = ["data", "certs"].map(|name| home.path().join(name));
        let mut init = vec!["init", "--data-dir", data.to_str().unwrap()];
        if is_secure {
            init.extend(["--secure", "--certs", certs.to_str().unwrap()]);
        }
        assert!(run(&init).status.success());
        let credentials =
            if is_secure { Credentials::open(certs).unwrap() } else { Credentials::default() };
        let more = ["--cores", "3", "--io", io];
        let store = Server::begin(server(&data, "127.0.0.1:0", &more));
        let address = store.address.parse().unwrap();
        pinion_runtime::executor::block_on(async move {
            let (begun, routing) = (Instant::now(), credentials.clone().routing());
            let observer = Connection::connect_with(address, &routing).await.unwrap();
            // A client or a core that the machine has paused changes where a connection lands.
            loop {
                let (before, mut open) = (calls(&observer).await, Vec::new());
                for credentials in [&credentials, &routing].repeat(6) {
                    let connection = Connection::connect_with(address, credentials).await.unwrap();
                    connection.put(ColumnFamily::Default, b"key", b"value", None).await.unwrap();
                    open.push(connection);
                }
                let after = calls(&observer).await;
                let counts: Vec<_> =
                    after.iter().zip(before).map(|(now, then)| now - then).collect();
                if counts == [8, 2, 2] {
                    return;
                }
                assert!(begun.elapsed() < Duration::from_mins(1), "{io}, {is_secure}: {counts:?}");
            }
        })
        .unwrap();
    }
}
