//! Learns of each change of the cluster's stores, also while the client is idle.
//!
//! All stores that a client knows may be replaced between two of its calls. So one call always
//! waits at a store for a change of the list (long polling).

use super::Router;
use super::stores::ASK_MAX;
use pinion_capnp::Client as Connection;
use pinion_capnp::admin::AwaitStores;
use pinion_runtime::{now, random_u64, sleep};
use pinion_types::{RegionId, StoreId};
use std::time::Duration;

/// How long a store holds the call. A store that falls silent is noticed after this time.
const WAIT: Duration = Duration::from_secs(5);
/// The pause between two calls. It doubles, up to [`WAIT`], while no store serves for long.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The list is fresh after connecting, and a short-lived client needs no further connection.
const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// Keeps the list of stores of the `current` router up to date. It never ends. Its call waits, so
/// the router must not have the pool of ordinary calls, where that would count as load.
pub(crate) async fn follow_stores(current: impl Fn() -> Router) {
    sleep(FIRST_PAUSE).await;
    let mut pause = PAUSE_MIN;
    loop {
        let router = current();
        for store in router.stores_to_ask() {
            let Ok((address, connection)) = router.connection(store, RegionId(0)).await else {
                continue;
            };
            let begun = now();
            router.learn_changes_on(&connection).await;
            router.pool.forget(store, address);
            if begun.elapsed() >= WAIT {
                pause = PAUSE_MIN;
            }
            break;
        }
        sleep(pause).await;
        pause = WAIT.min(2 * pause);
    }
}

impl Router {
    /// The stores that may still serve. Clients begin at different ones, so that they spread.
    fn stores_to_ask(&self) -> Vec<StoreId> {
        let mut records = self.inner.stores.borrow().records();
        records.retain(|record| !record.is_removed && !record.addresses.is_empty());
        let first = random_u64().checked_rem(records.len() as u64);
        records.rotate_left(first.and_then(|first| usize::try_from(first).ok()).unwrap_or(0));
        records.iter().map(|record| record.id).collect()
    }

    /// Returns when the store fails, falls silent or is cut off.
    async fn learn_changes_on(&self, connection: &Connection) {
        let mut call = AwaitStores { known_version: 0, wait: WAIT };
        loop {
            let answer = self.timer().until(now() + WAIT + ASK_MAX, connection.ask(&call)).await;
            let Some(Ok(update)) = answer else { return };
            for record in update.stores {
                self.inner.stores.borrow_mut().note(record);
            }
            call.known_version = update.version;
            sleep(PAUSE_MIN).await;
        }
    }
}
