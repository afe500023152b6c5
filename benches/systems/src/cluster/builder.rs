//! Starts the stores of a cluster. Every benchmark starts its stores here.

use super::Cluster;
use crate::callgrind;
use crate::server::{PATIENCE, Server, found, free_port, fresh, pinned};
use crate::{metrics, stores};
use anyhow::{Context, Result, bail};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Tries to start a store on consecutive ports. A port after the free one may be taken.
const STARTS_MAX: usize = 3;

/// The options of a cluster that is not started yet.
#[derive(Clone)]
pub(crate) struct Builder {
    pinion: PathBuf,
    stores: Vec<StoreOptions>,
    splits_by_load: bool,
}

/// The options of one store.
#[derive(Clone)]
pub(crate) struct StoreOptions {
    pub(crate) program: PathBuf,
    pub(crate) flags: Vec<String>,
    pub(crate) listen: Listen,
    /// Runs the store under Callgrind, which writes its counts to this path.
    pub(crate) callgrind: Option<PathBuf>,
    cores: usize,
    cpu: Option<usize>,
    /// The text of its settings file.
    settings: String,
    has_status: bool,
}

/// The ports of a store's cores.
#[derive(Clone)]
pub(crate) enum Listen {
    /// Each core takes any free port.
    Any,
    /// The cores take consecutive ports, to which a store of several cores can return.
    Consecutive,
    /// The first core has this address.
    At(String),
}

impl Builder {
    /// So many stores of one unpinned core. `pinion` is their program, and administers them.
    pub(crate) fn new(pinion: &Path, store_count: usize) -> Self {
        let store = StoreOptions {
            program: pinion.to_owned(),
            flags: Vec::new(),
            listen: Listen::Any,
            callgrind: None,
            cores: 1,
            cpu: None,
            settings: String::new(),
            has_status: false,
        };
        Self { pinion: pinion.to_owned(), stores: vec![store; store_count], splits_by_load: false }
    }

    /// Changes the options of each store, which `change` gets with its index.
    pub(crate) fn each(mut self, change: impl Fn(usize, &mut StoreOptions)) -> Self {
        for (index, store) in self.stores.iter_mut().enumerate() {
            change(index, store);
        }
        self
    }

    /// Adds flags of `pinion server`.
    pub(crate) fn flags(self, flags: &[&str]) -> Self {
        self.each(|_, store| store.flags.extend(flags.iter().map(|&flag| flag.to_owned())))
    }

    pub(crate) fn cores(self, cores: usize) -> Self {
        self.each(|_, store| store.cores = cores)
    }

    /// Keeps all threads of the stores on one processor.
    pub(crate) fn pinned(self, cpu: usize) -> Self {
        self.each(|_, store| store.cpu = Some(cpu))
    }

    /// Gives each store a settings file with this text.
    pub(crate) fn settings(self, text: &str) -> Self {
        self.each(|_, store| text.clone_into(&mut store.settings))
    }

    /// Gives each store a status port, so that its metrics can be read.
    pub(crate) fn with_status(self) -> Self {
        self.each(|_, store| store.has_status = true)
    }

    /// Lets a new cluster split regions by load, as a user's does. By default it keeps them.
    pub(crate) fn splitting_by_load(self) -> Self {
        Self { splits_by_load: true, ..self }
    }

    /// Empties `directory`, and starts a new cluster in it.
    pub(crate) fn start(self, directory: &Path) -> Result<Cluster> {
        fresh(directory)?;
        self.open(directory)
    }

    /// Starts the stores on the data in `directory`. If the first has none, it founds a cluster,
    /// and this waits until every region has its voters.
    pub(crate) fn open(self, directory: &Path) -> Result<Cluster> {
        let first_data = data_directory(directory, 0);
        let is_new = !first_data.exists();
        if is_new {
            found(&self.stores.first().context("a cluster needs a store")?.program, &first_data)?;
        }
        let mut cluster = Cluster {
            pinion: self.pinion,
            directory: directory.to_owned(),
            options: Vec::new(),
            servers: Vec::new(),
            addresses: Vec::new(),
            status_addresses: Vec::new(),
        };
        for store in self.stores {
            cluster.add(store)?;
        }
        if is_new {
            if !self.splits_by_load {
                stores::keep_regions(&cluster.pinion, &cluster.addresses[0])?;
            }
            cluster.wait_until_whole()?;
        }
        Ok(cluster)
    }
}

impl Cluster {
    /// Lets one more store join, with the options of the last one.
    pub(crate) fn add_store(&mut self) -> Result<()> {
        self.add(self.options.last().context("the cluster has no store")?.clone())
    }

    /// Starts a stopped store at its old addresses, and waits until it serves.
    pub(crate) fn restart(&mut self, index: usize) -> Result<()> {
        self.servers[index] = self.launch(index, &self.addresses[index], None)?;
        Ok(())
    }

    fn add(&mut self, store: StoreOptions) -> Result<()> {
        if store.has_status {
            self.status_addresses.push(metrics::free_address()?);
        }
        let index = self.options.len();
        self.options.push(store);
        let join = self.addresses.first().map(String::as_str);
        let server = match &self.options[index].listen {
            Listen::Any => self.launch(index, "127.0.0.1:0", join)?,
            Listen::At(address) => self.launch(index, address, join)?,
            Listen::Consecutive => self.launch_on_consecutive_ports(index, join)?,
        };
        self.addresses.push(server.addresses()[0].clone());
        self.servers.push(server);
        Ok(())
    }

    fn launch_on_consecutive_ports(&self, index: usize, join: Option<&str>) -> Result<Server> {
        for _ in 0..STARTS_MAX {
            match self.launch(index, &format!("127.0.0.1:{}", free_port()?), join) {
                Ok(server) => return Ok(server),
                Err(error) => eprintln!("warning: {error:#}"),
            }
        }
        bail!("a store does not start")
    }

    fn launch(&self, index: usize, listen: &str, join: Option<&str>) -> Result<Server> {
        let store = &self.options[index];
        let program = &store.program;
        let mut command = match store.cpu {
            Some(cpu) => pinned(cpu, program),
            None => Command::new(program),
        };
        command.args(["server", "--cores", &store.cores.to_string(), "--cpus", "none"]);
        // Stores that are stopped or overloaded on purpose would bury the results in warnings.
        command.args(["--log-level", "error", "--listen", listen]).args(&store.flags);
        command.arg("--data-dir").arg(data_directory(&self.directory, index));
        if !store.settings.is_empty() {
            let file = self.directory.join(format!("{index}.toml"));
            std::fs::write(&file, &store.settings)?;
            command.arg("--config").arg(file);
        }
        if let Some(status) = self.status_addresses.get(index) {
            command.args(["--status", status]);
        }
        if let Some(first) = join {
            command.args(["--join", first]);
        }
        if let Some(counts) = &store.callgrind {
            command = callgrind::wrap(&command, counts);
        }
        let mut server = Server::launch(&mut command)?;
        server.wait_until_ready(PATIENCE)?;
        Ok(server)
    }
}

/// The data directory of a store of the cluster in `directory`. Its parent may be a mount point.
pub(crate) fn data_directory(directory: &Path, index: usize) -> PathBuf {
    directory.join(format!("{index}/data"))
}
