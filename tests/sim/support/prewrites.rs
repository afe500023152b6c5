//! Prewrites that a test sends by itself, without a transaction of the client.

use super::cluster::{Cluster, Store};
use bytes::Bytes;
use pinion_client::Timestamp;
use pinion_txn::command::{CommitPath, Prewrite};
use pinion_txn::{Change, Condition, Key, Mutation};

/// The prewrite of a transaction that has read nothing. The first key is its primary key.
pub(crate) fn blind_prewrite(start_ts: Timestamp, keys: &[&[u8]], path: CommitPath) -> Prewrite {
    Prewrite {
        start_ts,
        read_ts: None,
        observed_ts: Timestamp::ZERO,
        primary: Key::new(keys[0]),
        ttl_ms: 60_000,
        mutations: keys.iter().map(|key| put(key, None)).collect(),
        path,
    }
}

pub(crate) fn put(key: &[u8], condition: Option<Condition>) -> Mutation {
    let change = Change::Put(Bytes::from_static(b"value"));
    Mutation { condition, ..Mutation::new(Key::new(key), change) }
}

/// A prewrite of a client that will be gone, whose locks live for an hour.
pub(crate) fn prewrite(start_ts: Timestamp, primary: &[u8], keys: &[&[u8]]) -> Prewrite {
    let put =
        |key: &&[u8]| Mutation::new(Key::new(key), Change::Put(bytes::Bytes::from_static(b"1")));
    Prewrite {
        start_ts,
        read_ts: Some(start_ts),
        observed_ts: Timestamp::ZERO,
        primary: Key::new(primary),
        ttl_ms: 3_600_000,
        mutations: keys.iter().map(put).collect(),
        path: CommitPath::TwoPhase,
    }
}

/// Makes a prewrite at whichever store leads its region.
pub(crate) async fn lock(cluster: &Cluster<'_>, prewrite: Prewrite) {
    for address in cluster.stores.iter().map(Store::address) {
        let connection = pinion_capnp::Client::connect(address).await.unwrap();
        let call = pinion_capnp::txn::InRegion {
            header: pinion_capnp::txn::Header::default(),
            command: prewrite.clone(),
        };
        if let Ok(done) = connection.ask_txn(&call).await {
            done.unwrap();
            return;
        }
    }
    panic!("no store leads the keys' region");
}
