//! A store on a thread of this process, in a directory that is removed when the store has ended.

use super::run::{Announce, Process, StopSignal, found, run};
use crate::config::ports::StatusAddress;
use crate::config::{Config, Cpus};
use anyhow::{Context as _, Result, anyhow};
use std::net::SocketAddr;
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::Duration;
use tempfile::TempDir;

/// A store of the demo, or an embedded one.
pub struct TemporaryStore(JoinHandle<Result<()>>);

/// A store that serves.
pub struct Ready {
    pub line: String,
    /// Where core 0 listens.
    pub address: SocketAddr,
    pub status: Option<SocketAddr>,
}

impl TemporaryStore {
    /// Settings for a store that shares its machine: free ports, and no pinned cores. Without
    /// `join`, the store founds a cluster.
    pub fn config(join: Option<SocketAddr>) -> Config {
        let listen = SocketAddr::from(([127, 0, 0, 1], 0));
        let status = Some(StatusAddress::Exact(listen));
        let mut config = Config { listen, status, cpus: Cpus::None, ..Config::default() };
        config.join.0.extend(join.map(|address| address.to_string()));
        config
    }

    /// Starts a store that runs until `stop`, and waits for it. It is not ready if it has ended,
    /// or if `timeout` has passed.
    pub fn start(
        mut config: Config,
        directory: TempDir,
        process: Process,
        stop: StopSignal,
        timeout: Duration,
    ) -> Result<(Self, Option<Ready>)> {
        directory.path().clone_into(&mut config.data_dir);
        let (tell, ready) = mpsc::channel();
        let announce: Announce = Box::new(move |line, addresses, status| {
            // The caller may have stopped waiting; ignore the error.
            let _ = tell.send(Ready { line: line.to_owned(), address: addresses[0], status });
        });
        let thread = std::thread::Builder::new().name("store".to_owned()).spawn(move || {
            if config.join.is_empty() {
                found(&config, None)?;
            }
            run(&config, process, stop, announce)?;
            directory.close().context("cannot remove the data directory")
        });
        Ok((Self(thread.context("cannot start a thread")?), ready.recv_timeout(timeout).ok()))
    }

    /// Whether the store has stopped or failed.
    pub fn has_ended(&self) -> bool {
        self.0.is_finished()
    }

    /// Waits for the end of all `stores`, and returns the first error.
    pub fn end_all(stores: Vec<Self>) -> Result<()> {
        let ended: Vec<_> = stores.into_iter().map(|store| store.0.join()).collect();
        ended.into_iter().try_for_each(|ended| ended.map_err(|_| anyhow!("a store panicked"))?)
    }
}
