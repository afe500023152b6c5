//! Three stores, of which the first leads all regions.

use super::Bench;
use crate::cluster::{Cluster, first_key};
use crate::load::{Client, Interface};
use crate::server::{Server, found};
use crate::{shell, stores};
use anyhow::{Context, Result};
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

pub(super) const STORES: usize = 3;
/// The indexes of two of the stores.
pub(super) const LEADER: usize = 0;
pub(super) const GATEWAY: usize = 1;

pub(super) struct Trio {
    pub(super) cluster: Cluster,
    /// The program that makes the load.
    client: PathBuf,
    /// It is removed after the stores have ended.
    _directory: TempDir,
}

impl Trio {
    /// Starts a store with each program. `adapt` gets a store's index and its command, and must add
    /// `--listen`.
    pub(super) fn start_with(
        bench: &Bench<'_>,
        programs: [&Path; STORES],
        adapt: impl Fn(usize, Command) -> Command,
    ) -> Result<Self> {
        let directory = crate::data_folder(bench.arguments.directory.as_deref())?;
        let mut started = Vec::<stores::Store>::new();
        for (index, program) in programs.into_iter().enumerate() {
            let data = directory.path().join(index.to_string());
            let mut command = stores::server_command(program, "1", &data);
            // Stores that are overloaded on purpose would bury the results in warnings.
            command.args(["--log-level", "error"]);
            match started.first() {
                Some((_, first)) => _ = command.args(["--join", first]),
                None => found(program, &data)?,
            }
            let mut server = Server::launch(&mut adapt(index, command))?;
            server.wait_until_ready(crate::server::PATIENCE)?;
            let address = server.addresses()[0].clone();
            started.push((server, address));
        }
        let client = bench.client().to_owned();
        let first = &started[LEADER].1;
        stores::keep_regions(&client, first)?;
        shell::output(Command::new(&client).args([
            "cluster",
            "--connect",
            first,
            "balance",
            "off",
        ]))?;
        stores::wait_until_whole(&client, first, STORES)?;
        let trio = Self { cluster: Cluster::of(&client, started), client, _directory: directory };
        trio.gather_leaders()?;
        Ok(trio)
    }

    /// The same with these flags for each store.
    pub(super) fn start(
        bench: &Bench<'_>,
        programs: [&Path; STORES],
        flags: &[&str],
    ) -> Result<Self> {
        Self::start_with(bench, programs, |_, mut command| {
            command.args(flags).args(["--listen", "127.0.0.1:0"]);
            command
        })
    }

    /// Splits the keys of `pinion bench` into `count` regions. Their leaders stay together.
    pub(super) fn split(&self, interface: Interface, count: NonZeroUsize) -> Result<()> {
        let mut command = Command::new(&self.client);
        command.args(["cluster", "--connect", &self.cluster.addresses[LEADER], "split"]);
        command.args((interface == Interface::Txn).then_some("--txn"));
        shell::output(command.args((1..count.get()).map(|index| first_key(index, count))))?;
        self.gather_leaders()
    }

    /// Gives the first store all leaders. An overloaded machine may have caused elections.
    pub(super) fn gather_leaders(&self) -> Result<()> {
        let leader = LEADER as u64 + 1;
        for region in self.cluster.regions()?.iter().filter(|it| it["leader_store"] != leader) {
            let id = region["id"].as_u64().context("a region has no id")?;
            self.cluster.transfer_leader(id, leader)?;
        }
        Ok(())
    }

    pub(super) fn address(&self, index: usize) -> Result<SocketAddr> {
        Ok(self.cluster.addresses[index].parse()?)
    }

    /// `pinion bench` as a client that sends its calls to the leader.
    pub(super) fn routing_client(&self, keys: u64) -> Client {
        self.cluster.client(&self.client, keys)
    }

    /// The same as a client that sends them to the gateway.
    pub(super) fn forwarded_client(&self, keys: u64) -> Client {
        let client = Client::new(&self.client, &self.cluster.addresses[GATEWAY], keys);
        Client { flags: vec!["--through-store".to_owned()], ..client }
    }
}
