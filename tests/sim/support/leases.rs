//! Calls that attach keys to leases, and that queue for locks.

use super::client::Client;
use futures_util::future::join_all;
use pinion_client::{Error, LeaseId, Transaction, TxnOptions};
use pinion_txn::lease::wait_queue::QueueCall;
use std::time::Duration;

/// Grants leases with one key each.
pub(crate) async fn rent(
    client: &Client,
    prefix: &str,
    count: usize,
    ttl: Duration,
) -> (Vec<LeaseId>, Vec<String>) {
    let (mut ids, keys) =
        (Vec::new(), (0..count).map(|it| format!("{prefix}{it}")).collect::<Vec<_>>());
    for keys in keys.chunks(100) {
        let new = join_all(keys.iter().map(async |_| client.grant_lease(ttl).await.unwrap())).await;
        let put = async |it: &Transaction| {
            keys.iter().zip(&new).try_for_each(|(key, id)| it.put_leased(key.as_bytes(), b"v", *id))
        };
        client.transact(TxnOptions::default(), put).await.unwrap();
        ids.extend(new);
    }
    client.finish_cleanups().await.unwrap();
    (ids, keys)
}

pub(crate) async fn put_leased(
    client: &Client,
    keys: &[impl AsRef<[u8]>],
    lease: LeaseId,
) -> Result<(), Error> {
    let put = async |it: &Transaction| {
        keys.iter().try_for_each(|key| it.put_leased(key.as_ref(), b"v", lease))
    };
    client.transact(TxnOptions::default(), put).await
}

/// Enters a line with one call, and returns whether the lease is first.
pub(crate) async fn enter(client: &Client, key: &[u8], id: LeaseId) -> Result<bool, Error> {
    let line = QueueCall { key: key.to_vec(), waiting: vec![id], ..QueueCall::default() };
    Ok(client.queue_call(line).await?.remove(0)?.is_first)
}
