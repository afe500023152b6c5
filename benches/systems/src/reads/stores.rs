//! The stores of one program in `bench reads`, and what they use for a client's work.

use super::Bench;
use crate::cluster::{Builder, Cluster};
use crate::cost::Cost;
use crate::load::Client;
use crate::server::{PATIENCE, Server};
use crate::shell;
use crate::usage::{Counters, process_io};
use anyhow::{Result, ensure};
use pinion_capnp::Client as Connection;
use pinion_harness::figures::figure;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The processors of a single store and of its client.
const STORE_CPU: usize = 0;
const CLIENT_CPU: usize = 1;
/// An idle store writes less between two looks.
const IDLE_WRITTEN_BYTES_MAX: f64 = 1e6;

pub(super) struct Stores {
    pub(super) cluster: Cluster,
    pub(super) client: Client,
    /// It is removed after the stores have ended.
    folder: TempDir,
}

impl Stores {
    /// A new store. It and its client have one processor each.
    pub(super) fn one(bench: &Bench, program: &Path, memory_mib: u32, keys: u32) -> Result<Self> {
        Self::start_in(new_folder(bench)?, bench, program, memory_mib, keys.into())
    }

    /// A new cluster of three stores, whose leaders stay in place.
    pub(super) fn three(bench: &Bench, program: &Path, memory_mib: u32, keys: u32) -> Result<Self> {
        let folder = new_folder(bench)?;
        let flags = ["--memory", &format!("{memory_mib}M")];
        let cluster = Builder::new(program, 3).flags(&flags).start(&data_in(&folder))?;
        cluster.stop_balancing()?;
        let client = cluster.client(bench.client(), keys.into());
        Ok(Self { cluster, client, folder })
    }

    /// Stops a single store, and starts each program on a copy of its data.
    pub(super) fn copy_for_each_program(
        mut self,
        bench: &Bench,
        memory_mib: u32,
    ) -> Result<Vec<(&'static str, Self)>> {
        self.cluster.servers[0].stop_within(PATIENCE)?;
        let mut folders = vec![self.folder];
        for _ in 1..bench.programs().len() {
            let copy = new_folder(bench)?;
            shell::run(
                shell::command("cp", ["--archive"]).arg(data_in(&folders[0])).arg(copy.path()),
            )?;
            shell::run(shell::command("sync", ["--file-system"]).arg(copy.path()))?;
            folders.push(copy);
        }
        let start = |((name, program), folder)| {
            Ok((name, Self::start_in(folder, bench, program, memory_mib, self.client.keys)?))
        };
        bench.programs().into_iter().zip(folders).map(start).collect()
    }

    fn start_in(
        folder: TempDir,
        bench: &Bench,
        program: &Path,
        memory_mib: u32,
        keys: u64,
    ) -> Result<Self> {
        let store = Builder::new(bench.client(), 1).pinned(STORE_CPU);
        let store = store.each(|_, store| program.clone_into(&mut store.program));
        let store = store.flags(&["--memory", &format!("{memory_mib}M")]);
        let cluster = store.open(&data_in(&folder))?;
        let client = Client { cpu: Some(CLIENT_CPU), ..cluster.client(bench.client(), keys) };
        Ok(Self { cluster, client, folder })
    }

    /// Runs a command of `pinion` that must succeed.
    pub(super) fn pinion(&self, line: &str) -> Result<()> {
        let mut command = std::process::Command::new(&self.client.pinion);
        command.args(line.split(' ')).env("PINION_CONNECT", &self.cluster.addresses[0]);
        shell::output(&mut command).map(drop)
    }

    /// Lets `work` use a new connection to the first store.
    pub(super) fn on_connection<T: 'static>(
        &self,
        work: impl AsyncFnOnce(Connection) -> Result<T> + 'static,
    ) -> Result<T> {
        let address = self.cluster.addresses[0].parse()?;
        pinion_runtime::executor::block_on(async move {
            work(Connection::connect(address).await?.with_timeout(PATIENCE)).await
        })?
    }

    /// Runs `pinion bench` with these arguments. The cost includes the flushes and compactions
    /// that the stores make until they are idle again.
    pub(super) fn cost_of(&self, client: &Client, line: &str) -> Result<Cost> {
        let mut command = client.command(line)?;
        command.args(["--no-load", "--seed", &fastrand::u32(..).to_string()]);
        let counters = || Counters::read(&self.cluster.servers, std::process::id());
        let (before, read_before) = (counters()?, self.io_bytes("read_bytes:")?);
        let printed = shell::output(&mut command)?;
        self.wait_until_idle()?;
        ensure!(figure(&printed, "/not_found")? == 0.0, "some keys were missing: {printed}");
        let operations = figure(&printed, "/operations")?;
        let usage = counters()?.for_each_of(&before, operations);
        let read_bytes = (self.io_bytes("read_bytes:")? - read_before) / operations;
        Ok(Cost { read_bytes, usage, ..Cost::parse(&printed)? })
    }

    /// A store that waits for its disk takes no processor time, so it must not write either.
    pub(super) fn wait_until_idle(&self) -> Result<()> {
        loop {
            let before = self.io_bytes("write_bytes:")?;
            self.cluster.servers.iter().try_for_each(Server::wait_until_idle)?;
            if self.io_bytes("write_bytes:")? - before < IDLE_WRITTEN_BYTES_MAX {
                return Ok(());
            }
        }
    }

    fn io_bytes(&self, counter: &str) -> Result<f64> {
        self.cluster.servers.iter().map(|server| process_io(server.id(), counter)).sum()
    }

    /// The flags of `pinion bench` for scans of so many pairs.
    pub(super) fn scans_of(&self, pairs: u32) -> Result<Vec<String>> {
        let file = self.folder.path().join("scans.toml");
        std::fs::write(&file, format!("scan_length = {pairs}\n[mix]\nscan = 1\n"))?;
        Ok(vec!["--workload-file".to_owned(), file.display().to_string()])
    }
}

fn new_folder(bench: &Bench) -> Result<TempDir> {
    crate::data_folder(bench.arguments.directory.as_deref())
}

fn data_in(folder: &TempDir) -> PathBuf {
    folder.path().join("data")
}
