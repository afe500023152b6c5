//! Counts the instructions that stores run in user space.
//!
//! Callgrind counts them, because most virtual machines have no hardware counters. It needs
//! portable I/O, and makes the stores many times slower.

use crate::server::{Server, output};
use crate::setup;
use anyhow::{Context, Result, ensure};
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// The folder in which Callgrind writes the counts of some stores.
pub(super) struct Callgrind(TempDir);

impl Callgrind {
    pub(super) fn install() -> Result<()> {
        setup::debian(&["valgrind"])
    }

    pub(super) fn new(directory: Option<&Path>) -> Result<Self> {
        crate::data_folder(directory).map(Self)
    }

    /// The path for the counts of the store with this index.
    pub(super) fn counts(&self, index: usize) -> PathBuf {
        self.0.path().join(index.to_string())
    }

    /// The instructions of all stores since the last call.
    pub(super) fn take_instructions(&self, stores: &[Server]) -> Result<f64> {
        let processes = stores.iter().map(|server| server.id().to_string());
        output(Command::new("callgrind_control").arg("--dump").args(processes))?;
        let mut totals = Vec::new();
        for entry in std::fs::read_dir(&self.0)? {
            let path = entry?.path();
            // The file without a number is for the end of the process.
            if path.extension().is_some() {
                let total = total_of(&std::fs::read_to_string(&path)?);
                totals.push(total.with_context(|| format!("{} has no total", path.display()))?);
                std::fs::remove_file(path)?;
            }
        }
        ensure!(totals.len() == stores.len(), "Callgrind has written {} dumps", totals.len());
        Ok(totals.iter().sum())
    }
}

/// The command of a store under Callgrind, which writes to the path `counts`.
pub(super) fn wrap(store: &Command, counts: &Path) -> Command {
    let mut command = Command::new("valgrind");
    command.args(["--quiet", "--tool=callgrind", "--fair-sched=yes"]);
    command.arg(format!("--callgrind-out-file={}", counts.display()));
    command.arg(store.get_program()).args(store.get_args()).args(["--io", "portable"]);
    command
}

fn total_of(dump: &str) -> Option<f64> {
    dump.lines().rev().find_map(|line| line.strip_prefix("totals:"))?.trim().parse().ok()
}
