//! The running stores of an embedded cluster.

use super::error::Error;
use crate::config::Config;
use crate::server::{Process, TemporaryStore};
use futures_util::FutureExt as _;
use pinion_runtime::mailbox::oneshot;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;

/// Stores that stop together, at the latest when this is dropped.
#[derive(Default)]
pub(super) struct Stores {
    running: Vec<TemporaryStore>,
    /// A store stops when its sender is dropped.
    stops: Vec<oneshot::Sender<()>>,
}

impl Stores {
    /// Starts a store in a new directory under `parent`, and returns its address once it serves.
    pub(super) fn add(
        &mut self,
        config: Config,
        parent: &Path,
        timeout: Duration,
    ) -> Result<SocketAddr, Error> {
        let directory = TempDir::with_prefix_in("pinion-embedded-", parent)
            .map_err(|error| Error::Store(format!("cannot make its directory: {error}")))?;
        let (stop, stopped) = oneshot::channel();
        let stopped = Box::pin(stopped.map(|_| "its owner has stopped it"));
        let (store, ready) =
            TemporaryStore::start(config, directory, Process::Foreign, stopped, timeout)
                .map_err(Error::of_store)?;
        self.running.push(store);
        self.stops.push(stop);
        match ready {
            Some(ready) => Ok(ready.address),
            None => self.stop().and(Err(Error::NotReady(timeout))),
        }
    }

    /// Stops all stores, and waits until their directories are gone.
    pub(super) fn stop(&mut self) -> Result<(), Error> {
        self.stops.clear();
        TemporaryStore::end_all(std::mem::take(&mut self.running)).map_err(Error::of_store)
    }
}

impl Drop for Stores {
    fn drop(&mut self) {
        if let Err(error) = self.stop() {
            // A test seldom has a logger, and this may be why it has failed.
            pinion_console::failure::warn(error);
        }
    }
}
