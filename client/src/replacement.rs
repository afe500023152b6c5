//! Tells a cluster that was replaced from one that is away.
//!
//! A client passes over the stores of another cluster, so its calls run out of time either way.

use crate::{Cluster, Error};
use pinion_runtime::{Instant, now};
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

impl Cluster {
    /// Replaces a timeout by [`Error::OtherCluster`] if only stores of another cluster answer.
    pub(crate) fn explain(&self, error: Error) -> Error {
        match (&error, self.known.dialer.other_store.0.get()) {
            (Error::TimedOut { .. }, Some((address, actual, answered)))
                if answered.elapsed() < RECENT_FOR && !self.pool.has_open_connection() =>
            {
                Error::OtherCluster { address, requested: self.id(), actual }
            }
            _ => error,
        }
    }
}
