//! What an administrator asks of a cluster; each question goes to whoever can answer it.

mod connections;
mod health;
mod merge;
mod recover;
mod restores;
mod time;
mod usage;

pub use health::Verdict;
pub use recover::{RegionRemains, Remains, uncovered_ranges};

use crate::call::{Failure, Pause, Retry, regions_of};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::routing::Entry;
use merge::remove_merged;
use pinion_capnp::admin::{
    self, ChangeRules, ChangeSetting, CheckChange, Drain, DrainStore, Explained, LabelStore,
    MaintenanceState, OracleState, Rule, RuleCheck, RuleOptions, Scatter, SchedulerState,
    SettingState, Spread, StoreLoad,
};
use pinion_capnp::interface::Method;
use pinion_capnp::{
    Client as Connection, ClientError, PeerChange, Refusal, RegionInfo, StoreInfo, StoreRecord,
};
use pinion_runtime::{compiled_once, now};
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::key::Zone;
use pinion_types::{RegionId, StoreId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// How long a store may take to answer a question about itself.
const INFO_MAX: Duration = Duration::from_secs(2);

impl Cluster {
    /// The cluster's stores, in order of their ids, whether or not they can be reached.
    pub async fn stores(&self) -> Result<Vec<StoreRecord>, Error> {
        let ask = async |connection: &Connection| connection.ask(&admin::Stores).await;
        let answers = self.ask_all(ask).await.map_err(Error::Failed)?;
        let mut stores = self.known.stores.borrow_mut();
        for record in answers.into_iter().flat_map(|(_, records)| records) {
            stores.note(record);
        }
        Ok(stores.records())
    }

    /// Asks a store for its id, version and uptime. Fails if the store cannot be reached.
    pub async fn store(&self, store: StoreId) -> Result<StoreInfo, Error> {
        self.ask_store(store, &admin::Info).await
    }

    /// Asks a store what its cores and replicas do. Fails if the store cannot be reached.
    pub async fn store_load(&self, store: StoreId) -> Result<StoreLoad, Error> {
        self.ask_store(store, &admin::AskLoad).await
    }

    /// Asks a store for the state of its scrub, and why its writers are slowed.
    pub async fn maintenance(&self, store: StoreId) -> Result<MaintenanceState, Error> {
        self.ask_store(store, &admin::AskMaintenance).await
    }

    /// Lets a store begin a pass of its scrub: now, or after the pass that is under way.
    pub async fn scrub(&self, store: StoreId) -> Result<(), Error> {
        self.ask_store(store, &admin::StartScrub).await
    }

    pub(crate) async fn ask_store<C: Method<admin::Admin>>(
        &self,
        store: StoreId,
        call: &C,
    ) -> Result<C::Answer, Error> {
        let connection = self.store_connection(store).await.map_err(Error::Failed)?;
        let info = self.known.timer.until(now() + INFO_MAX, connection.ask(call)).await;
        info.unwrap_or(Err(ClientError::TimedOut(INFO_MAX))).map_err(Error::Failed)
    }

    /// Every region of the cluster, in order of the keys: as its leader has it, else as the member
    /// does that knows most.
    pub async fn regions(&self) -> Result<Vec<RegionInfo>, Error> {
        self.learn_stores().await;
        self.retry().run(async |_| self.look_up_all().await).await
    }

    /// Every region that any store in reach has.
    #[compiled_once(?Send)]
    pub(crate) async fn every_region(&self) -> Result<Vec<RegionInfo>, Failure> {
        let ask = async |connection: &Connection| regions_of(connection).await;
        let answers = self.ask_all(ask).await;
        let answers = answers.map_err(|error| Failure::Again(error, Pause::Growing))?;
        let mut best: BTreeMap<RegionId, RegionInfo> = BTreeMap::new();
        let (mut waiting, mut damaged) = (BTreeSet::new(), BTreeSet::new());
        let rank = |info: &RegionInfo| {
            (info.is_leader, info.term, info.region.epoch.version, info.applied)
        };
        for (store, regions) in answers {
            self.known.stores.borrow_mut().note_cores(store, &regions);
            for info in regions {
                if info.waits_for_voters {
                    waiting.insert(info.region.id);
                }
                if info.is_damaged {
                    damaged.insert(info.region.id);
                }
                match best.get(&info.region.id) {
                    Some(there) if rank(there) >= rank(&info) => {}
                    _ => drop(best.insert(info.region.id, info)),
                }
            }
        }
        let mut regions: Vec<_> = best.into_values().collect();
        // Any member knows it, not only the one that is shown. Once there is a leader, it is over.
        for info in &mut regions {
            info.waits_for_voters = !info.is_leader && waiting.contains(&info.region.id);
            info.is_damaged = damaged.contains(&info.region.id);
        }
        regions.cold_sort_by(|a, b| a.region.start.cmp(&b.region.start));
        remove_merged(&mut regions);
        Ok(regions)
    }

    /// The region that a raw key is in, as its leader has it.
    pub async fn region(&self, key: &[u8]) -> Result<RegionInfo, Error> {
        let call = admin::FindRegion { stored_key: Zone::Raw.stored(key) };
        let make_try = async |retry: &Retry| {
            let entry = self.locate(&call.stored_key).await?;
            let ask = async |connection: &Connection| {
                Ok(of_leader(entry.region.id, connection.ask(&call).await?)?)
            };
            self.at_leader(&entry, false, retry, ask).await
        };
        self.retry().run(make_try).await
    }

    /// Splits regions at raw keys; see [`Self::split_in`].
    pub async fn split(&self, keys: &[Vec<u8>]) -> Result<Vec<RegionInfo>, Error> {
        self.split_in(Zone::Raw, keys).await
    }

    /// Splits regions at callers' keys, one region after the other in order of their keys, each at
    /// all of its keys or not at all: what was split before a refusal stays so. The regions made
    /// and changed, in order of their keys.
    pub async fn split_in(&self, zone: Zone, keys: &[Vec<u8>]) -> Result<Vec<RegionInfo>, Error> {
        let mut retry = Retry::new(self.options.call_timeout);
        let mut rest = keys.to_vec();
        rest.cold_sort();
        rest.dedup();
        let mut made: BTreeMap<RegionId, RegionInfo> = BTreeMap::new();
        if rest.is_empty() {
            return Err(Refusal::invalid("a split takes a key at least").into());
        }
        while !rest.is_empty() {
            let make_try = async |retry: &Retry| self.split_region(zone, &rest, retry).await;
            let (done, regions) = retry.run(make_try).await?;
            rest.drain(..done);
            made.extend(regions.into_iter().map(|info| (info.region.id, info)));
        }
        let mut made: Vec<_> = made.into_values().collect();
        made.cold_sort_by(|a, b| a.region.start.cmp(&b.region.start));
        Ok(made)
    }

    /// Splits the region of the first key, at all of the keys that are in it. How many they are,
    /// and the regions.
    #[compiled_once(?Send)]
    async fn split_region(
        &self,
        zone: Zone,
        keys: &[Vec<u8>],
        retry: &Retry,
    ) -> Result<(usize, Vec<RegionInfo>), Failure> {
        let stored: Vec<_> = keys.iter().map(|key| zone.stored_start(key)).collect();
        let entry = self.locate(&stored[0]).await?;
        // A key that is a border already goes alone: the store then keeps that border for good.
        let count = match stored[0] == entry.region.start {
            true => 1,
            false => stored.iter().take_while(|key| entry.region.contains(key)).count(),
        };
        let call = async |connection: &Connection| {
            connection.ask(&admin::Split { keys: keys[..count].to_vec(), zone }).await
        };
        let regions = self.at_leader(&entry, true, retry, call).await?;
        let mut cache = self.known.cache.borrow_mut();
        for info in &regions {
            cache.insert(info.region.clone(), entry.target(0));
        }
        Ok((count, regions))
    }

    /// Changes who keeps a region: all changes or none. The region after that. May be asked again
    /// after an error, and then goes on.
    pub async fn change_peers(
        &self,
        region: RegionId,
        changes: &[PeerChange],
    ) -> Result<RegionInfo, Error> {
        let call = async |connection: &Connection| {
            connection.ask(&admin::ChangePeers { region, changes: changes.to_vec() }).await
        };
        self.at_region(region, self.options.admin_timeout, call).await
    }

    /// Makes a region's peer on a store its leader, and waits until it serves. If another peer
    /// wins the election, the transfer is repeated until the call times out.
    pub async fn transfer_leader(&self, region: RegionId, to: StoreId) -> Result<(), Error> {
        let call = async |connection: &Connection| {
            connection.ask(&admin::TransferLeader { region, to }).await
        };
        let make_try = async |retry: &Retry| {
            let entry = self.entry_of(region).await?;
            let asked = entry.target(retry.tries);
            self.at_leader(&entry, true, retry, call).await?;
            if asked == Some(to) {
                return Ok(());
            }
            // Only the new leader can confirm that it serves.
            entry.set_leader(to);
            Err(Failure::Again(Refusal::NotLeader { region, leader: None }.into(), Pause::Growing))
        };
        self.retry().run(make_try).await
    }

    /// Takes a store out of the cluster: its peers move to other stores, as far as there are any. A
    /// store that is started again before it is empty belongs to the cluster again. After that it
    /// serves nothing any more.
    pub async fn remove_store(&self, store: StoreId) -> Result<(), Error> {
        self.check_removal(store).await?;
        let leave = admin::Announce { store, leaves: true, ..Default::default() };
        // Asked twice, it is done once.
        self.administer(true, &leave).await
    }

    /// Fails if the store is unknown, or if no other store of the cluster answers. Clients have no
    /// address of a store that has left, so they could reach no region then.
    pub async fn check_removal(&self, store: StoreId) -> Result<(), Error> {
        let known = self.stores().await?;
        if !known.iter().any(|record| record.id == store) {
            return Err(Error::NoSuchStore(store));
        }
        let stays = |record: &&StoreRecord| record.id != store && !record.addresses.is_empty();
        let mut reason = "is the cluster's only one";
        for other in known.iter().filter(stays) {
            if self.store(other.id).await.is_ok() {
                return Ok(());
            }
            reason = "stays, because no other store of the cluster answers";
        }
        Err(Refusal::invalid(format!("store {store} {reason}")).into())
    }

    /// How the timestamp oracle stands.
    pub async fn timestamp_oracle(&self) -> Result<OracleState, Error> {
        self.administer(false, &admin::AskOracle).await
    }

    /// Who keeps old versions from garbage collection: the oldest few, the oldest first.
    pub async fn gc_holders(&self) -> Result<Vec<admin::GcHolder>, Error> {
        self.administer(false, &admin::AskGcHolders).await
    }

    /// Records that the backup of a timestamp is complete, for the metric of its age.
    pub async fn record_backup(&self, ts: Timestamp) -> Result<(), Error> {
        self.administer(true, &admin::RecordBackup(ts)).await
    }

    /// What the scheduler knows of the stores, what is wrong with regions, and what it does.
    pub async fn scheduler(&self) -> Result<SchedulerState, Error> {
        self.administer(false, &admin::AskScheduler).await
    }

    /// Why a region is where it is.
    pub async fn explain_region(&self, region: RegionId) -> Result<Explained, Error> {
        self.administer(false, &admin::ExplainRegion(region)).await
    }

    /// Moves all replicas of a store to other stores, or ends that. The answer says what is still
    /// there.
    pub async fn drain_store(&self, call: DrainStore) -> Result<Drain, Error> {
        self.administer(!call.dry_run, &call).await
    }

    /// Changes a setting of the scheduler, if one is named. All of them.
    pub async fn settings(&self, change: ChangeSetting) -> Result<Vec<SettingState>, Error> {
        self.administer(!change.name.is_empty(), &change).await
    }

    /// Changes the scheduler's rules for ranges of keys, if that is asked for. All of them. Regions
    /// have to be split where a rule begins or ends: see [`Self::split_in`].
    pub async fn rules(&self, change: ChangeRules) -> Result<Vec<Rule>, Error> {
        self.administer(!matches!(change, ChangeRules::None), &change).await
    }

    /// Sets the options of a rule, if one is named. Returns those of all rules. A rule keeps its
    /// options until it is removed.
    pub async fn rule_options(&self, options: RuleOptions) -> Result<Vec<RuleOptions>, Error> {
        self.administer(!options.name.is_empty(), &options).await
    }

    /// The rules, and the stores that have to meet them: see [`RuleCheck::unmet`].
    pub async fn rule_check(&self) -> Result<RuleCheck, Error> {
        let mut check = RuleCheck::default();
        check.rules = self.rules(ChangeRules::None).await?;
        let ask = async |connection: &Connection| {
            Ok((connection.ask(&admin::AskScheduler).await?, connection.ask(&admin::Info).await?))
        };
        let (state, info) = self.at_system_region(ask).await?;
        check.settings.replicas = info.replicas.into();
        let stores = state.stores.into_iter();
        let homes = stores.filter(|there| there.state == "serving" && there.condition != "down");
        check.stores = homes.map(|there| (there.store, there.labels)).collect();
        Ok(check)
    }

    /// Says where a store stands. Voters of a region are kept apart by it.
    pub async fn label_store(&self, call: LabelStore) -> Result<(), Error> {
        self.administer(true, &call).await
    }

    /// Ends what the scheduler does with a region.
    pub async fn cancel_operator(&self, region: RegionId) -> Result<(), Error> {
        self.administer(true, &admin::CancelOperator(region)).await
    }

    /// Spreads the regions of a range of keys over the stores, or only says how they are spread. It
    /// goes on for some time after the answer; if the scheduler moves to another store meanwhile,
    /// it ends early.
    pub async fn scatter(&self, call: Scatter) -> Result<Spread, Error> {
        self.administer(!call.dry_run, &call).await
    }

    /// Fails if a change would, and changes nothing. About how many regions would move because of
    /// it.
    pub async fn check_change(&self, change: CheckChange) -> Result<u64, Error> {
        let region = match &change {
            CheckChange::Peers(call) => Some(call.region),
            CheckChange::Leader(call) => Some(call.region),
            _ => None,
        };
        let ask = async |connection: &Connection| connection.ask(&change).await;
        match region {
            Some(region) => self.at_region(region, self.options.call_timeout, ask).await,
            None => self.at_system_region(ask).await,
        }
    }

    /// Makes a call of `Admin` at the system region; see [`Self::change_at_system_region`].
    pub(crate) async fn administer<C: Method<admin::Admin>>(
        &self,
        is_change: bool,
        call: &C,
    ) -> Result<C::Answer, Error> {
        self.change_at_system_region(is_change, async |it| it.ask(call).await).await
    }

    /// Has the leader of the system region do something that may be done twice.
    pub(crate) async fn at_system_region<T>(
        &self,
        call: impl AsyncFn(&Connection) -> Result<T, ClientError>,
    ) -> Result<T, Error> {
        self.at_leader_of(&[Zone::System.prefix()], call).await
    }

    /// The same at the region of a stored key.
    pub(crate) async fn at_leader_of<T>(
        &self,
        stored: &[u8],
        call: impl AsyncFn(&Connection) -> Result<T, ClientError>,
    ) -> Result<T, Error> {
        let make_try = async |retry: &Retry| {
            self.at_leader(&self.locate(stored).await?, false, retry, &call).await
        };
        self.retry().run(make_try).await
    }

    /// Has a region's leader do something.
    async fn at_region<T>(
        &self,
        region: RegionId,
        timeout: Duration,
        call: impl AsyncFn(&Connection) -> Result<T, ClientError>,
    ) -> Result<T, Error> {
        let make_try = async |retry: &Retry| {
            self.at_leader(&self.entry_of(region).await?, true, retry, &call).await
        };
        Retry::new(timeout).run(make_try).await
    }

    #[compiled_once(?Send)]
    async fn entry_of(&self, region: RegionId) -> Result<Rc<Entry>, Failure> {
        let found = self.known.cache.borrow().of(region);
        if let Some(entry) = found {
            return Ok(entry);
        }
        self.look_up_all().await?;
        let found = self.known.cache.borrow().of(region);
        found.ok_or(Failure::Final(Error::NoSuchRegion(region)))
    }
}

#[doc(hidden)]
impl Cluster {
    /// Asks a store for its settings, as JSON.
    pub async fn store_settings(&self, store: StoreId) -> Result<String, Error> {
        Ok(self.ask_store(store, &admin::AskStoreSettings).await?.0)
    }

    /// Lets a store read its file of settings again. Returns the outcome as JSON.
    pub async fn reload(&self, store: StoreId, dry_run: bool) -> Result<String, Error> {
        let connection = self.store_connection(store).await.map_err(Error::Failed)?;
        let connection = connection.with_timeout(self.options.call_timeout);
        Ok(connection.ask(&admin::Reload { dry_run }).await.map_err(Error::Failed)?.0)
    }

    /// Asks a store for its counters as text. Their names are not API.
    pub async fn store_statistics(&self, store: StoreId) -> Result<String, Error> {
        self.ask_store(store, &admin::Statistics).await
    }
}

/// What a store says of a region, if it leads it: whoever does not says how things were for it
/// once.
fn of_leader(asked: RegionId, info: RegionInfo) -> Result<RegionInfo, Refusal> {
    match info {
        info if info.is_leader => Ok(info),
        info if info.region.id == asked => {
            Err(Refusal::NotLeader { region: asked, leader: info.leader })
        }
        // It has the key in a region that is older or newer than the one that it was asked for.
        _ => Err(Refusal::RegionNotFound(asked)),
    }
}
