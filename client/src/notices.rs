//! A client logs its failovers, lost leases and unknown outcomes, at the level `info`.

use crate::{Error, LeaseId, StoreId};
use pinion_runtime::{Instant, now};
use pinion_types::small_map::SmallMap;
use std::cell::RefCell;
use std::fmt::Display;
use std::time::Duration;

/// Many calls meet the failure of one store. It is reported at most once in this time.
const REPEAT_AFTER: Duration = Duration::from_secs(10);

/// When each store was last reported.
#[derive(Default)]
pub(crate) struct Failovers(RefCell<SmallMap<StoreId, Instant>>);

impl Failovers {
    pub(crate) fn report(&self, store: StoreId, why: &dyn Display) {
        let mut reported = self.0.borrow_mut();
        if reported.get(&store).is_none_or(|at| at.elapsed() >= REPEAT_AFTER) {
            reported.insert(store, now());
            drop(reported);
            log::info!("failover from store {store}: {why}");
        }
    }
}

#[cold]
pub(crate) fn lost_lease(id: LeaseId) {
    log::info!("lost lease {id}");
}

/// Reports the loss of a lock whose lease may still live.
pub(crate) fn lost_lock(id: LeaseId) {
    log::info!("lost a lock of lease {id}");
}

/// Reports the error of a call, if its outcome is unknown.
#[inline]
pub(crate) fn if_undetermined(error: Option<&Error>) {
    match error.filter(|error| error.is_undetermined()) {
        // This error's text has a key, which must stay out of the log.
        Some(Error::TxnUndetermined { start_ts, .. }) => {
            log::info!("unknown outcome: the commit of transaction {start_ts}");
        }
        Some(error) => log::info!("unknown outcome: {error}"),
        None => {}
    }
}
