//! Three stores, of which the first leads all regions.

use super::Bench;
use crate::cluster::{Builder, Cluster, StoreOptions, first_key};
use crate::load::{Client, Interface};
use crate::shell;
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
    /// Starts a store with each program. `change` gets each store's index and options.
    pub(super) fn start_with(
        bench: &Bench<'_>,
        programs: [&Path; STORES],
        flags: &[&str],
        change: impl Fn(usize, &mut StoreOptions),
    ) -> Result<Self> {
        let directory = crate::data_folder(bench.arguments.directory.as_deref())?;
        let client = bench.client().to_owned();
        let stores = Builder::new(&client, STORES).flags(flags).each(change);
        let stores = stores.each(|index, store| programs[index].clone_into(&mut store.program));
        let cluster = stores.start(directory.path())?;
        cluster.stop_balancing()?;
        let trio = Self { cluster, client, _directory: directory };
        trio.gather_leaders()?;
        Ok(trio)
    }

    /// The same without changes.
    pub(super) fn start(
        bench: &Bench<'_>,
        programs: [&Path; STORES],
        flags: &[&str],
    ) -> Result<Self> {
        Self::start_with(bench, programs, flags, |_, _| ())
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
