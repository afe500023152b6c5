//! Stores within a user's process, for tests and benchmarks.

mod error;
mod ready;
mod stores;

pub use error::Error;

use crate::config::{Config, Io};
use crate::server::TemporaryStore;
use pinion_client::Client;
use pinion_console::size::Size;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use stores::Stores;

/// Stores of one cluster at most.
const STORES_MAX: usize = 16;
/// How long the start of each store may take, and then the replication of the first regions.
const START_MAX: Duration = Duration::from_mins(2);
/// The default memory of a store, for each of its cores.
const MEMORY_PER_CORE_BYTES: u64 = 256 << 20;

/// A running cluster of one or more stores, on threads of this process.
///
/// The stores listen on free ports of 127.0.0.1 and keep their data in temporary directories, so
/// several clusters can run at once. Dropping this stops them and removes their data. Starting and
/// stopping block the calling thread; they need no executor, and work within one.
#[must_use = "dropping this stops the stores"]
pub struct Embedded {
    // Fields are dropped in order, so the client goes before its stores.
    client: Client,
    addresses: Vec<SocketAddr>,
    stores: Stores,
}

impl Embedded {
    /// Starts one store with the defaults of [`Builder`].
    pub fn store() -> Result<Self, Error> {
        Self::builder().start()
    }

    /// Starts a cluster of 1 to 16 stores with the defaults of [`Builder`].
    pub fn cluster(stores: usize) -> Result<Self, Error> {
        Self::builder().stores(stores).start()
    }

    /// Lets the caller choose the settings.
    pub fn builder() -> Builder {
        Builder { stores: 1, cores: 1, memory_bytes: None, io: Io::Portable, temp_dir: None }
    }

    /// A connected client. Its clones do not keep the stores running.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The address of the first store, which is all that a client needs.
    pub fn address(&self) -> SocketAddr {
        self.addresses[0]
    }

    /// One address of each store.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Stops the stores and removes their data. Unlike a drop, it returns a store's failure.
    pub fn stop(mut self) -> Result<(), Error> {
        drop(self.client);
        self.stores.stop()
    }
}

impl fmt::Debug for Embedded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Embedded").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

/// The settings of an [`Embedded`] cluster. No `PINION_` variable and no file changes them.
#[derive(Clone, Debug)]
#[must_use = "nothing runs before `start`"]
pub struct Builder {
    stores: usize,
    cores: usize,
    memory_bytes: Option<u64>,
    io: Io,
    temp_dir: Option<PathBuf>,
}

impl Builder {
    /// The number of stores, 1 to 16. Default 1.
    pub fn stores(self, stores: usize) -> Self {
        Self { stores, ..self }
    }

    /// The cores of each store, 1 to 256. Default 1. Each is a thread that is not pinned.
    pub fn cores(self, cores: usize) -> Self {
        Self { cores, ..self }
    }

    /// The memory that each store may take: at least 64 MiB a core. Default 256 MiB a core, or less
    /// if the stores would take more than half of the machine's memory.
    pub fn memory_bytes(self, bytes: u64) -> Self {
        Self { memory_bytes: Some(bytes), ..self }
    }

    /// How the stores do their input and output. Default [`Io::Portable`], which needs no
    /// io_uring, no direct I/O and no locked memory.
    pub fn io(self, io: Io) -> Self {
        Self { io, ..self }
    }

    /// An existing directory in which the stores make theirs. Default [`std::env::temp_dir`].
    pub fn temp_dir(self, parent: impl Into<PathBuf>) -> Self {
        Self { temp_dir: Some(parent.into()), ..self }
    }

    /// Starts the stores, and waits until every region has a leader and all its voters.
    ///
    /// # Errors
    /// When a setting is out of range, or a store cannot start. Nothing is left behind then.
    pub fn start(&self) -> Result<Embedded, Error> {
        self.check()?;
        let parent = self.temp_dir.clone().unwrap_or_else(std::env::temp_dir);
        let (mut stores, mut addresses) = (Stores::default(), Vec::new());
        for _ in 0..self.stores {
            let config = self.config(addresses.first().copied());
            addresses.push(stores.add(config, &parent, START_MAX)?);
        }
        let client = ready::connect(&addresses, self.config(None).replicas, START_MAX)?;
        Ok(Embedded { client, addresses, stores })
    }

    fn check(&self) -> Result<(), Error> {
        let mut problems = match (self.cores, self.memory_bytes) {
            // To a server, 0 means a share of the whole machine.
            (0, _) => vec!["cores is 0: a store has at least one core".to_owned()],
            (_, Some(0)) => vec!["memory is 0: leave it out for the default".to_owned()],
            _ => self.config(None).problems(),
        };
        if !(1..=STORES_MAX).contains(&self.stores) {
            problems.push(format!("stores is {}: 1 to {STORES_MAX} are allowed", self.stores));
        }
        if problems.is_empty() { Ok(()) } else { Err(Error::Settings(problems.join("; "))) }
    }

    fn config(&self, join: Option<SocketAddr>) -> Config {
        let mut config = Config { cores: self.cores, io: self.io, ..TemporaryStore::config(join) };
        config.stores_in_process = self.stores.max(1) as u64;
        let usual = Size(MEMORY_PER_CORE_BYTES.saturating_mul(self.cores as u64));
        let share = Size(pinion_runtime::resources::memory_bytes() / 2 / config.stores_in_process);
        config.memory = self.memory_bytes.map_or(usual.min(share).max(config.memory_min()), Size);
        config
    }
}
