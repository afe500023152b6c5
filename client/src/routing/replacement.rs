//! Tells a cluster that was replaced from one that is away.
//!
//! A client passes over the stores of another cluster, so its calls run out of time either way.

use super::Router;
use super::pool::{STEP_MAX, dial};
use crate::{Error, RegionId};
use pinion_runtime::cold::join_all;
use pinion_runtime::{Instant, compiled_once, now};
use pinion_types::small_map::SmallSet;
use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

/// How long an answer counts. While calls fail, the client asks its addresses more often than this.
const RECENT_FOR: Duration = Duration::from_secs(5);

/// The last store of another cluster that has answered: its address, its cluster, and when.
#[derive(Clone, Default)]
pub(crate) struct OtherStore(Rc<Cell<Option<(SocketAddr, u64, Instant)>>>);

impl OtherStore {
    pub(crate) fn note(&self, address: SocketAddr, cluster: u64) {
        self.0.set(Some((address, cluster, now())));
    }
}

impl Router {
    /// Replaces a timeout by [`Error::OtherCluster`] if only stores of another cluster answer.
    pub(crate) fn explain(&self, error: Error) -> Error {
        match (&error, self.inner.dialer.other_store.0.get()) {
            (Error::TimedOut { .. }, Some((address, actual, answered)))
                if answered.elapsed() < RECENT_FOR && !self.pool.has_open_connection() =>
            {
                Error::OtherCluster { address, requested: self.id(), actual }
            }
            _ => error,
        }
    }
}

/// Returns an error if the client reaches a store of another cluster, and none of its own. To a
/// watch, a restored or recovered cluster would otherwise look like an outage that never ends.
#[compiled_once(?Send)]
pub(crate) async fn find_replacement(router: &Router) -> Option<Error> {
    let known = &router.inner;
    let mut addresses: SmallSet<_> = known.seeds.addresses().into_iter().collect();
    for store in known.stores.borrow().stores() {
        addresses.extend(known.stores.borrow().first_address(store, RegionId(0)));
    }
    let ask = async |address| {
        let (_, info) = dial(address, None, STEP_MAX, &known.dialer).await.ok()?;
        Some((address, info.cluster))
    };
    let answers: Vec<_> =
        join_all(addresses.into_iter().map(ask)).await.into_iter().flatten().collect();
    let (&(address, actual), requested) = (answers.first()?, router.id());
    let is_gone = answers.iter().all(|(_, id)| *id != requested);
    is_gone.then_some(Error::OtherCluster { address, requested, actual })
}
