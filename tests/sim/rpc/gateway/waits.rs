//! Calls that wait for locks leave a core's permits to other calls.

use super::transactions::{begin, pipeline, put};
use super::{AdmissionLimits, Client, ShardLimits, limits, with_gateways};
use crate::support::leases::rent;
use futures_util::future::join_all;
use futures_util::join;
use pinion_capnp::client::RemoteHost;
use pinion_capnp::txn::server_txn::{Single, Step};
use pinion_client::{LeaseId, TxnOptions};
use pinion_runtime::sleep;
use pinion_txn::lease::{LeaseAction, LeaseCall};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const PERMITS: usize = 40;

fn lease(action: LeaseAction) -> Single {
    Single::Lease(LeaseCall { action, user: String::new() })
}

/// Starts a waiter for each permit of a core, each with a lease and its locked key.
fn others_get_past(wait: impl AsyncFn(&RemoteHost, LeaseId, &str) + Send + Sync) {
    let admission = AdmissionLimits { calls_max: PERMITS, ..limits().admission };
    with_gateways(1, ShardLimits { admission, ..limits() }, async |cluster, client: &Client| {
        // A store balances its cores after ten seconds, and a move would end the locks.
        sleep(15 * SECOND).await;
        let host = cluster.client(1).await.host().await.unwrap();
        let (ids, keys) = rent(client, "a", PERMITS, 60 * SECOND).await;
        let kept = client.grant_lease(60 * SECOND).await.unwrap();
        let owner = client.begin(TxnOptions::default()).await.unwrap();
        owner.lock(&keys).await.unwrap();
        let others = async {
            sleep(SECOND / 10).await;
            host.call(lease(LeaseAction::KeepAlive(vec![kept]))).await.unwrap().unwrap();
            sleep(SECOND).await;
            host.call(Single::AtomicWrite(vec![put("z", "")])).await.unwrap().unwrap();
            drop(owner);
        };
        join!(join_all(ids.iter().zip(&keys).map(|(id, key)| wait(&host, *id, key))), others);
    });
}

#[test]
fn revocations_that_wait_give_way() {
    others_get_past(async |host, id, _| drop(host.call(lease(LeaseAction::Revoke(id))).await));
}

#[test]
fn range_deletions_that_wait_give_way() {
    others_get_past(async |host, _, key| {
        drop(host.call(Single::DeleteRange(key.into(), format!("{key}!").into())).await);
    });
}

#[test]
fn restarts_wait_without_permits() {
    others_get_past(async |host, _, key| {
        let write = Step::Write(vec![put(key, "")]);
        let [_, restart] = pipeline(&begin(host), [write, Step::Restart]).await;
        restart.unwrap();
    });
}
