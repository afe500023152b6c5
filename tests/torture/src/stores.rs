//! The servers of a campaign. They share one medium, so a failure hits all of them at once.

use anyhow::{Context, Result};
use pinion_client::{Cluster, Options};
use pinion_harness::server::{Server, found_with, free_port};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// How long a start may take. A restart replays at most about a second's worth of log; checks and
/// mounts come on top.
const START_MAX: Duration = Duration::from_mins(1);
/// How long a clean stop may take.
const STOP_MAX: Duration = Duration::from_mins(1);

/// How servers are started.
#[derive(Clone, Debug)]
pub(crate) struct Launch {
    /// The program `pinion`.
    pub(crate) program: PathBuf,
    /// The file of settings, unless the arguments name another.
    pub(crate) settings: PathBuf,
    /// Further arguments of `pinion server`.
    pub(crate) arguments: Vec<String>,
    /// The folder for each store's standard error.
    pub(crate) logs: PathBuf,
}

/// The stores of one cluster, in the order of their ids.
pub(crate) struct Stores {
    launch: Launch,
    pub(crate) data_dirs: Vec<PathBuf>,
    listen: Vec<String>,
    running: BTreeMap<usize, Server>,
    /// The index of the store that is not started.
    pub(crate) away: Option<usize>,
}

impl Stores {
    /// Founds a cluster in `folder`, and starts its stores.
    pub(crate) fn found(launch: &Launch, folder: &Path, count: usize) -> Result<Self> {
        // Several stores keep their addresses. Outgoing connections take no port of these hosts.
        let listen = (0..count).map(|index| match count {
            1 => Ok("127.0.0.1:0".to_owned()),
            _ => Ok(format!("127.0.0.{}:{}", 2 + index, free_port()?)),
        });
        let mut stores = Self {
            launch: launch.clone(),
            data_dirs: (1..=count).map(|id| folder.with_extension(id.to_string())).collect(),
            listen: listen.collect::<Result<_>>()?,
            running: BTreeMap::new(),
            away: None,
        };
        found_with(&launch.program, &stores.data_dirs[0], &launch.settings)?;
        for index in 0..count {
            stores.launch_one(index)?;
            stores.wait_until_ready()?;
        }
        Ok(stores)
    }

    /// Starts the stores that are not away, and does not wait for them.
    pub(crate) fn launch(&mut self) -> Result<()> {
        let away = self.away;
        (0..self.listen.len()).filter(|it| Some(*it) != away).try_for_each(|it| self.launch_one(it))
    }

    /// Kills one store. The others run on.
    pub(crate) fn send_away(&mut self, index: usize) -> Result<()> {
        self.away = Some(index);
        self.running.remove(&index).context("the store does not run")?.kill()
    }

    /// The folders with the logs of the stores that run.
    pub(crate) fn log_folders(&self) -> Vec<PathBuf> {
        self.running.keys().map(|index| self.data_dirs[*index].join("cores")).collect()
    }

    /// Starts the store that is away, and waits until it is ready.
    pub(crate) fn bring_back(&mut self) -> Result<()> {
        let index = self.away.take().context("no store is away")?;
        self.launch_one(index)?;
        self.wait_until_ready().map(drop)
    }

    fn launch_one(&mut self, index: usize) -> Result<()> {
        let Launch { program, settings, arguments, logs } = &self.launch;
        let log = logs.join(format!("store-{}.log", index + 1));
        let mut command = Command::new(program);
        command.args(["server", "--listen", &self.listen[index], "--cpus", "none", "--data-dir"]);
        command.arg(&self.data_dirs[index]).args(arguments);
        command.env("PINION_CONFIG", settings).env("PINION_STATUS", "127.0.0.1:0");
        if index > 0 {
            command.args(["--join", &self.listen[0]]);
        }
        command.stderr(File::options().create(true).append(true).open(log)?);
        self.running.insert(index, Server::launch(&mut command)?);
        Ok(())
    }

    /// Waits until the servers say that they are ready. Returns the time that the slowest took.
    pub(crate) fn wait_until_ready(&mut self) -> Result<Duration> {
        anyhow::ensure!(self.are_ready_within(START_MAX)?, "a start takes over {START_MAX:?}");
        Ok(self.running.values().map(Server::start_took).max().unwrap_or_default())
    }

    /// Whether all are ready so long after their launch.
    pub(crate) fn are_ready_within(&mut self, time: Duration) -> Result<bool> {
        let failed = || format!("a start failed (see the logs in {})", self.launch.logs.display());
        for server in self.running.values_mut() {
            if !server.is_ready_within(time).with_context(failed)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The addresses of all cores that run.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.running.values().flat_map(Server::addresses).cloned().collect()
    }

    /// A client whose calls outlast elections.
    pub(crate) async fn connect(&self) -> Result<Cluster> {
        let addresses: Result<Vec<_>, _> = self.addresses().iter().map(|it| it.parse()).collect();
        Ok(Cluster::connect(&addresses?, Options::default()).await?.with_timeout(START_MAX))
    }

    pub(crate) fn check_running(&mut self) -> Result<()> {
        self.running.values_mut().try_for_each(Server::check_running)
    }

    pub(crate) fn kill(&mut self) -> Result<()> {
        std::mem::take(&mut self.running).into_values().try_for_each(|mut server| server.kill())
    }

    pub(crate) fn stop(&mut self) -> Result<()> {
        std::mem::take(&mut self.running)
            .into_values()
            .try_for_each(|mut server| server.stop_within(STOP_MAX))
    }
}
