//! Sends a call to a new keeper, before it passes a waiter or before a held lease runs out.
//!
//! A new keeper waits 1.5 s for the waiters of the former one. An ordinary call may need 2 s to
//! give up a store that has lost power: one for the direct connection, and one for a tunnel.

use super::LeaseClient;
use super::lock_queues::PAUSE;
use crate::{Error, Zone};
use futures_util::future::{Either, select};
use pinion_capnp::Client as Connection;
use pinion_capnp::admin::FindRegion;
use pinion_runtime::time::timeout;
use pinion_runtime::{compiled_once, now, sleep};
use pinion_txn::Key;
use pinion_txn::lease::record::Record;
use pinion_txn::lease::wait_queue::WAIT_MAX;
use std::pin::pin;
use std::time::Duration;

/// A keeper that lives has normally answered by then. The repeated call gets at least as long.
const OVERDUE_AFTER: Duration = WAIT_MAX.saturating_add(PAUSE);

/// How often a new keeper asks for a leader while some store is silent: for as long as a call to
/// that store would take.
const SEARCHES_MAX: usize = 10;

impl LeaseClient {
    /// Finds the leaders of the timestamps and of the leases' records. A new keeper does so first,
    /// because the cached ones may have failed together with the former keeper.
    #[compiled_once(?Send)]
    pub(crate) async fn find_leaders_of_leases(&self) {
        let records = Key::new(&Record::Epoch.key());
        for stored_key in [&[Zone::System.prefix()][..], records.stored()] {
            for _ in 0..SEARCHES_MAX {
                if timeout(PAUSE, find_leader(self, stored_key)).await.is_some() {
                    break;
                }
            }
        }
    }
}

/// Makes a call. If it is overdue, it is made again as soon as some store leads the system region.
pub(super) async fn at_keeper<T>(
    leases: &LeaseClient,
    call: impl AsyncFn(&LeaseClient) -> Result<T, Error>,
) -> Result<T, Error> {
    if !leases.follows_keeper() {
        return call(leases).await;
    }
    let begun = now();
    let overdue = async {
        sleep(OVERDUE_AFTER).await;
        while !find_leader(leases, &[Zone::System.prefix()]).await {
            sleep(PAUSE).await;
        }
    };
    if let Either::Left((answer, _)) = select(pin!(call(leases)), pin!(overdue)).await {
        return answer;
    }
    let left = leases.calls().timeout().saturating_sub(begun.elapsed());
    call(&leases.with_timeout(left.max(OVERDUE_AFTER))).await
}

/// Asks all stores at once, and returns whether one of them leads the region of a key.
#[compiled_once(?Send)]
async fn find_leader(leases: &LeaseClient, stored_key: &[u8]) -> bool {
    let find = FindRegion { stored_key: stored_key.to_vec() };
    let ask = async |connection: &Connection| connection.ask(&find).await;
    let answers = leases.router().ask_around(ask, |info| info.is_leader).await.unwrap_or_default();
    let Some((store, info)) = answers.into_iter().find(|(_, info)| info.is_leader) else {
        return false;
    };
    leases.router().note_region(info.region, Some(store));
    true
}
