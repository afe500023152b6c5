//! Sends a call to a new keeper, before it passes a waiter or before a held lease runs out.
//!
//! A new keeper waits 1.5 s for the waiters of the former one. An ordinary call may need 2 s to
//! give up a store that has lost power: one for the direct connection, and one for a tunnel.

use super::line::PAUSE;
use crate::{Cluster, Error, Zone};
use futures_util::future::{Either, select};
use pinion_capnp::Client as Connection;
use pinion_capnp::calls::admin::FindRegion;
use pinion_runtime::{now, sleep};
use pinion_txn::lease::line::WAIT_MAX;
use std::pin::pin;
use std::time::Duration;

/// A keeper that lives has normally answered by then. The repeated call gets at least as long.
const OVERDUE_AFTER: Duration = WAIT_MAX.saturating_add(PAUSE);

/// Makes a call. If it is overdue, it is made again as soon as some store leads the system region.
pub(super) async fn at_keeper<T>(
    cluster: &Cluster,
    call: impl AsyncFn(&Cluster) -> Result<T, Error>,
) -> Result<T, Error> {
    // A confined client's store makes the call for it.
    if cluster.is_confined() {
        return call(cluster).await;
    }
    let begun = now();
    let overdue = async {
        sleep(OVERDUE_AFTER).await;
        while !Box::pin(find_keeper(cluster)).await {
            sleep(PAUSE).await;
        }
    };
    if let Either::Left((answer, _)) = select(pin!(call(cluster)), pin!(overdue)).await {
        return answer;
    }
    let left = cluster.options.call_timeout.saturating_sub(begun.elapsed());
    call(&cluster.with_timeout(left.max(OVERDUE_AFTER))).await
}

/// Asks all stores at once, and returns whether one of them leads the system region.
async fn find_keeper(cluster: &Cluster) -> bool {
    let find = FindRegion { stored_key: vec![Zone::System.prefix()] };
    let ask = async |connection: &Connection| connection.ask(&find).await;
    let answers = cluster.ask_around(ask, |info| info.is_leader).await.unwrap_or_default();
    let Some((store, info)) = answers.into_iter().find(|(_, info)| info.is_leader) else {
        return false;
    };
    cluster.known.cache.borrow_mut().insert(info.region, Some(store));
    true
}
