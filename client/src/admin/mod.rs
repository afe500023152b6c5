//! What an administrator asks of a cluster; each question goes to whoever can answer it.

mod connections;
mod health;
mod merge;
mod recover;
mod regions;
mod route;
mod time;
mod usage;

pub use health::Verdict;
pub use recover::{RegionRemains, Remains, uncovered_ranges};

use crate::cluster::Cluster;
use crate::error::Error;
use pinion_capnp::admin::{
    self, AskSecurity, ChangeAccess, ChangeRules, ChangeSetting, Drain, DrainStore, Explained,
    LabelStore, MaintenanceState, OracleState, RecordRestore, Rule, RuleCheck, RuleOptions,
    Scatter, SchedulerState, SecurityState, SettingState, Spread, StoreLoad,
};
use pinion_capnp::interface::Method;
use pinion_capnp::txn::{GcBarrier, GetSafePoints, SafePointsReport};
use pinion_capnp::{Client as Connection, ClientError, Refusal, StoreInfo, StoreRecord};
use pinion_runtime::now;
use pinion_security::Table;
use pinion_security::table::Change;
use pinion_types::{RegionId, StoreId, Timestamp};
use std::time::Duration;

/// How long a store may take to answer a question about itself.
const INFO_MAX: Duration = Duration::from_secs(2);

impl Cluster {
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

    /// Makes a call of `Admin` at the system region; see [`Self::change_at_system_region`].
    pub(crate) async fn administer<C: Method<admin::Admin>>(
        &self,
        is_change: bool,
        call: &C,
    ) -> Result<C::Answer, Error> {
        self.change_at_system_region(is_change, async |it| it.ask(call).await).await
    }

    /// Asks a store for its settings, as JSON.
    #[doc(hidden)]
    pub async fn store_settings(&self, store: StoreId) -> Result<String, Error> {
        Ok(self.ask_store(store, &admin::AskStoreSettings).await?.0)
    }

    /// Lets a store read its file of settings again. Returns the outcome as JSON.
    #[doc(hidden)]
    pub async fn reload(&self, store: StoreId, dry_run: bool) -> Result<String, Error> {
        let connection = self.store_connection(store).await.map_err(Error::Failed)?;
        let connection = connection.with_timeout(self.options.call_timeout);
        Ok(connection.ask(&admin::Reload { dry_run }).await.map_err(Error::Failed)?.0)
    }

    /// Asks a store for its counters as text. Their names are not API.
    #[doc(hidden)]
    pub async fn store_statistics(&self, store: StoreId) -> Result<String, Error> {
        self.ask_store(store, &admin::Statistics).await
    }

    /// Changes users, roles, tokens, limits or quotas, and returns all of them. The change then
    /// holds on every store that the leader of the system region reaches.
    pub async fn change_access(&self, change: Change) -> Result<Table, Error> {
        self.administer(!matches!(change, Change::None), &ChangeAccess(change)).await
    }

    /// How a store is secured. It is asked once.
    pub async fn security(&self, store: StoreId) -> Result<SecurityState, Error> {
        let ask = async {
            let connection = self.store_connection(store).await?;
            connection.with_timeout(self.options.call_timeout).ask(&AskSecurity).await
        };
        ask.await.map_err(Error::from_failed)
    }

    /// Which transactions and snapshots are still served, and who holds old versions.
    pub async fn safe_points(&self) -> Result<SafePointsReport, Error> {
        self.ask_scheduler(&GetSafePoints).await
    }

    /// Keeps what is visible at a timestamp, for as long as the owner renews the barrier. A
    /// `ttl_ms` of 0 removes it.
    pub async fn set_gc_barrier(&self, barrier: GcBarrier) -> Result<SafePointsReport, Error> {
        self.change_at_system_region(true, async |connection| connection.ask_txn(&barrier).await)
            .await
    }

    /// Returns the record of each unfinished restore. It needs the rights of a monitor.
    #[doc(hidden)]
    pub async fn unfinished_restores(&self) -> Result<Vec<String>, Error> {
        self.record_restore("", false).await
    }

    /// Adds or removes the record of a restore. Returns all records.
    #[doc(hidden)]
    pub async fn record_restore(
        &self,
        record: &str,
        is_unfinished: bool,
    ) -> Result<Vec<String>, Error> {
        self.administer(!record.is_empty(), &RecordRestore::new(record, is_unfinished)).await
    }
}
