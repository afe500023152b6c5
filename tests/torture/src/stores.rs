//! How the server of a campaign is started.

use anyhow::{Context, Result};
use pinion_harness::server::Server;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// How long a start may take. A restart replays at most about a second's worth of log; checks and
/// mounts come on top.
const START_MAX: Duration = Duration::from_mins(1);
/// How long a clean stop may take.
pub(crate) const STOP_MAX: Duration = Duration::from_mins(1);

/// How servers are started.
#[derive(Clone, Debug)]
pub(crate) struct Launch {
    /// The program `pinion`.
    pub(crate) program: PathBuf,
    /// Further arguments of `pinion server`.
    pub(crate) arguments: Vec<String>,
    /// Standard error of all servers, one after the other.
    pub(crate) log: PathBuf,
}

impl Launch {
    /// Starts a server on `data_dir`, with ports of its own choice.
    pub(crate) fn start(&self, data_dir: &Path) -> Result<Server> {
        let log = File::options().create(true).append(true).open(&self.log)?;
        let mut command = Command::new(&self.program);
        command
            .args(["server", "--listen", "127.0.0.1:0", "--cpus", "none", "--data-dir"])
            .arg(data_dir);
        Server::launch(command.args(&self.arguments).stderr(log))
    }

    /// The same, and waits until the server says that it is ready.
    pub(crate) fn ready(&self, data_dir: &Path) -> Result<Server> {
        let mut server = self.start(data_dir)?;
        server.wait_until_ready(START_MAX).with_context(|| self.see_log())?;
        Ok(server)
    }

    pub(crate) fn see_log(&self) -> String {
        format!("a start failed (see {})", self.log.display())
    }
}
