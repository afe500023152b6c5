//! A run of `pinion bench` that lasts while something else is done.

use crate::load::Client;
use crate::server::{PATIENCE, Server};
use crate::stores;
use anyhow::{Context, Result};
use rustix::process::Signal;
use serde_json::Value;
use std::path::Path;
use std::process::Stdio;
use tempfile::TempDir;

pub(super) struct Background {
    process: Server,
    reports: TempDir,
}

impl Background {
    /// Returns when the run has begun to measure. Its files get a folder in `parent`.
    pub(super) fn start(client: &Client, line: &str, parent: &Path) -> Result<Self> {
        let reports = TempDir::new_in(parent)?;
        let mut command = client.command(&format!("{line} --no-load --duration 1h --name run"))?;
        command.arg("--reports").arg(reports.path()).stdout(Stdio::null());
        command.stderr(std::fs::File::create(reports.path().join("said"))?);
        let run = Self { process: Server::spawn(&mut command)?, reports };
        let has_begun = || run.reports.path().join("run/latency.hlog").exists();
        stores::wait("the caller measures", has_begun).with_context(|| run.said())?;
        Ok(run)
    }

    /// Ends the run when its calls are answered, and returns its summary.
    pub(super) fn finish(mut self) -> Result<Value> {
        self.process.signal(Signal::INT)?;
        self.process.wait_for_end(PATIENCE)?;
        let summary = std::fs::read(self.reports.path().join("run/summary.json"));
        Ok(serde_json::from_slice(&summary.with_context(|| self.said())?)?)
    }

    fn said(&self) -> String {
        let said = std::fs::read_to_string(self.reports.path().join("said")).unwrap_or_default();
        format!("pinion bench said: {said}")
    }
}
