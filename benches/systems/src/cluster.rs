//! Clusters in which the keys of `pinion bench` are split into equal regions, with spread leaders.

mod builder;

pub(crate) use builder::{Builder, Listen, StoreOptions, data_directory};

use super::load::{Client, Interface};
use crate::server::Server;
use crate::{shell, stores};
use anyhow::{Context, Result};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// A store splits a region at no more keys in one call.
const SPLIT_KEYS_MAX: usize = 256;
/// The leaders count as settled if none has changed for so long.
const SETTLED_AFTER: Duration = Duration::from_millis(200);

/// The stores, in the order of their ids. A [`Builder`] starts them.
pub(super) struct Cluster {
    pinion: PathBuf,
    directory: PathBuf,
    options: Vec<StoreOptions>,
    pub(super) servers: Vec<Server>,
    pub(super) addresses: Vec<String>,
    /// Empty if the stores have no status ports.
    pub(super) status_addresses: Vec<String>,
}

impl Cluster {
    /// Waits until every region has its leader and all its voters.
    pub(super) fn wait_until_whole(&self) -> Result<()> {
        stores::wait_until_whole(&self.pinion, &self.addresses.join(","), self.servers.len())
    }

    /// The process and the address of the first store. Any others end.
    pub(super) fn into_store(mut self) -> stores::Store {
        (self.servers.swap_remove(0), self.addresses.swap_remove(0))
    }

    /// Stops the scheduler from moving leaders and replicas.
    pub(super) fn stop_balancing(&self) -> Result<()> {
        shell::output(self.command("balance", Interface::Raw).arg("off")).map(drop)
    }

    /// `pinion` as a client of all stores.
    pub(super) fn client(&self, pinion: &Path, keys: u64) -> Client {
        let status_addresses = self.status_addresses.clone();
        Client { status_addresses, ..Client::new(pinion, &self.addresses.join(","), keys) }
    }

    /// Splits the keys of one interface into `count` regions, and spreads their leaders.
    pub(super) fn split(&self, interface: Interface, count: NonZeroUsize) -> Result<()> {
        // A new region has its parent's leader. So fewer leaders have to move if large regions are
        // spread first, and then split further.
        let stride = count.get().div_ceil(SPLIT_KEYS_MAX);
        let (coarse, fine): (Vec<_>, Vec<_>) = (1..count.get()).partition(|at| at % stride == 0);
        for indexes in [coarse, fine] {
            for chunk in indexes.chunks(SPLIT_KEYS_MAX) {
                let keys = chunk.iter().map(|&index| first_key(index, count));
                shell::output(self.command("split", interface).args(keys))?;
            }
            if !indexes.is_empty() && self.servers.len() > 1 {
                shell::output(&mut self.command("scatter", interface))?;
            }
        }
        Ok(())
    }

    /// Waits until all regions have their voters, and the leaders are spread and stay in place.
    pub(super) fn settle(&self) -> Result<()> {
        let look = || spread_leaders(&self.regions().ok()?, self.servers.len());
        stores::wait("the leaders are spread and settled", || {
            let before = look();
            std::thread::sleep(SETTLED_AFTER);
            before.is_some() && before == look()
        })
    }

    /// All regions, in the order of their keys. The first one is the system region.
    pub(super) fn regions(&self) -> Result<Vec<Value>> {
        stores::regions(&self.pinion, &self.addresses.join(","))
    }

    /// Lets each store lead one region of an interface, if there are as many of them as stores.
    /// [`Self::settle`] does not ensure that, because it also counts the idle regions.
    pub(super) fn give_each_store_one(&self, interface: Interface) -> Result<()> {
        let leaders = self.leaders(interface)?;
        let stores: BTreeSet<_> = leaders.iter().map(|(_, store)| store).collect();
        if leaders.len() == self.servers.len() && stores.len() < leaders.len() {
            for (&(region, _), store) in leaders.iter().zip(1..) {
                self.transfer_leader(region, store)?;
            }
        }
        Ok(())
    }

    /// The id of each region of an interface, and the store that leads it.
    pub(super) fn leaders(&self, interface: Interface) -> Result<Vec<(u64, u64)>> {
        // The first byte of a stored key names its interface.
        let prefix = match interface {
            Interface::Raw => "72",
            Interface::Txn => "78",
        };
        let belongs = |it: &Value| it["start"].as_str().is_some_and(|hex| hex.starts_with(prefix));
        let regions = self.regions()?.into_iter().filter(belongs);
        let leaders = regions.map(|it| it["id"].as_u64().zip(it["leader_store"].as_u64()));
        leaders.collect::<Option<_>>().context("a region has no leader")
    }

    /// Waits until the region's peer on `store` is elected.
    pub(super) fn transfer_leader(&self, region: u64, store: u64) -> Result<()> {
        let ids = [region, store].map(|id| id.to_string());
        shell::output(self.command("transfer-leader", Interface::Raw).args(ids)).map(drop)
    }

    fn command(&self, name: &str, interface: Interface) -> Command {
        let mut command = Command::new(&self.pinion);
        command.args(["cluster", "--connect", &self.addresses[0], "--timeout", "5m", name]);
        command.args((interface == Interface::Txn).then_some("--txn"));
        command
    }
}

/// The first key of a region. A key of `pinion bench` is `user` and a hash of 64 bits.
pub(super) fn first_key(index: usize, count: NonZeroUsize) -> String {
    format!("user{:016x}", ((index as u128) << 64) / count.get() as u128)
}

/// The name of a row or a column with so many regions.
pub(super) fn label(count: usize) -> String {
    if count == 1 { "1 region".to_owned() } else { format!("{count} regions") }
}

/// The regions that each store leads, if all are whole and each store leads 90 % of its share.
fn spread_leaders(regions: &[Value], store_count: usize) -> Option<BTreeMap<u64, Vec<u64>>> {
    let mut leaders: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for region in regions {
        if !stores::has_voters(region, store_count) {
            return None;
        }
        leaders.entry(region["leader_store"].as_u64()?).or_default().push(region["id"].as_u64()?);
    }
    let least = regions.len() / store_count * 9 / 10;
    let is_spread = leaders.len() == store_count && leaders.values().all(|led| led.len() >= least);
    is_spread.then_some(leaders)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn regions_have_equal_parts_of_the_hashes() {
        let keys = [0, 1, 2].map(|index| first_key(index, 3.try_into().unwrap()));
        assert_eq!(keys, ["user0000000000000000", "user5555555555555555", "useraaaaaaaaaaaaaaaa"]);
    }

    #[test]
    fn every_store_must_lead_about_its_share() {
        let is_spread = |counts: [usize; 3]| {
            let led_by = |store: usize| {
                let region = json!({
                    "id": 1, "has_leader": true, "leader_store": store,
                    "peers": [1, 2, 3], "peers_pending": [],
                });
                vec![region; counts[store]]
            };
            spread_leaders(&[0, 1, 2].map(led_by).concat(), 3).is_some()
        };
        assert!(is_spread([1, 1, 1]) && is_spread([21, 22, 23]));
        assert!(!is_spread([2, 1, 0]) && !is_spread([10, 28, 28]));
    }
}
