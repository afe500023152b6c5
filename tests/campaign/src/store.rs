//! One store's process: started, killed, paused, stopped; and whether it died by itself.

use crate::network::{self, within};
use anyhow::{Context, Result};
use pinion_harness::server::{Server, found_with};
use rustix::process::Signal;
use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long a start may take.
const START_MAX: Duration = Duration::from_secs(30);
/// How long a clean stop may take.
const STOP_MAX: Duration = Duration::from_secs(30);
/// A store: its directory, and the process when there is one.
pub struct Store {
    /// Which host it is on; its id in the cluster, too.
    pub number: u8,
    /// The namespace of that host.
    space: String,
    program: PathBuf,
    directory: PathBuf,
    process: Option<Server>,
}

impl Store {
    /// A store in a namespace, never started, with these settings and all of its files in
    /// `directory`.
    pub(crate) fn new(
        number: u8,
        space: String,
        program: &Path,
        settings: &str,
        directory: PathBuf,
    ) -> Result<Self> {
        std::fs::create_dir_all(&directory)?;
        std::fs::write(directory.join("pinion.toml"), settings)?;
        Ok(Self { number, space, program: program.to_owned(), directory, process: None })
    }

    /// Where its data is.
    pub fn data(&self) -> PathBuf {
        self.directory.join("data")
    }

    /// What it has logged, over all its incarnations.
    pub fn log(&self) -> PathBuf {
        self.directory.join("log")
    }

    /// Starts the process; see [`Store::wait_until_ready`].
    pub fn start(&mut self, join: Option<u8>) -> Result<()> {
        assert!(self.process.is_none(), "store {} runs already", self.number);
        let program = self.program.to_str().context("the program's path is UTF-8")?;
        if join.is_none() && !self.data().exists() {
            found_with(&self.program, &self.data(), &self.directory.join("pinion.toml"))?;
        }
        let log = File::options().create(true).append(true).open(self.log())?;
        let mut command = within(&self.space, program, &["server", "--config"]);
        command.arg(self.directory.join("pinion.toml")).arg("--data-dir").arg(self.data());
        command.args(["--listen", &network::listener(self.number).to_string()]);
        // The network is the campaign's own. Earlier releases refuse the flag, but ignore this.
        command.env("PINION_INSECURE", "true");
        if let Some(join) = join {
            command.args(["--join", &network::listener(join).to_string()]);
        }
        // A group of its own: what interrupts the campaign does not reach it.
        self.process = Some(Server::launch(command.process_group(0).stderr(log))?);
        Ok(())
    }

    /// Waits until a process that was started says that it serves.
    pub fn wait_until_ready(&mut self) -> Result<()> {
        let process = self.process.as_mut().context("the store was not started")?;
        process.wait_until_ready(START_MAX).with_context(|| self.describe())
    }

    /// Fails when the process has ended by itself.
    pub fn check_running(&mut self) -> Result<()> {
        self.process.as_mut().map_or(Ok(()), Server::check_running).with_context(|| self.describe())
    }

    /// Kills the process with -9 and waits for its end.
    pub fn kill(&mut self) -> Result<()> {
        self.check_running()?;
        self.process.take().as_mut().map_or(Ok(()), Server::kill)
    }

    /// Whether there is a process.
    pub fn runs(&self) -> bool {
        self.process.is_some()
    }

    /// SIGSTOP.
    pub fn pause(&self) -> Result<()> {
        self.signal(Signal::STOP)
    }

    /// SIGCONT.
    pub fn resume(&self) -> Result<()> {
        self.signal(Signal::CONT)
    }

    /// SIGTERM; the process must end in time, and with success.
    pub fn stop(&mut self) -> Result<()> {
        let mut process = self.process.take().context("the store does not run")?;
        process.stop_within(STOP_MAX).with_context(|| self.describe())
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        self.process.as_ref().context("the store does not run")?.signal(signal)
    }

    fn describe(&self) -> String {
        format!("store {} (see {})", self.number, self.log().display())
    }
}
