//! The calls of an administrator, and the client's own rights.

use super::{Cluster, delegate};
use crate::admin::{Remains, Survivors, Verdict};
use crate::{Error, Identity, Zone};
use pinion_capnp::admin::{
    self, AskCalendar, ChangeAccess, ChangeRules, ChangeSetting, CheckChange, ClientList, Drain,
    DrainStore, Explained, LabelStore, ListClients, MaintenanceState, MergeRegions, MoveToCore,
    OracleState, RecordRestore, Rule, RuleCheck, RuleOptions, Scatter, SchedulerState,
    SecurityState, SettingState, SplitCause, Spread, StoreLoad, Usage, UsageReport,
};
use pinion_capnp::txn::{AskClocks, ClockReport, GcBarrier, GetSafePoints, SafePointsReport};
use pinion_capnp::{PeerChange, RegionInfo, StoreInfo, StoreRecord};
use pinion_security::table::Change;
use pinion_security::{Access, Quota, Table, UserLimit};
use pinion_types::time::Calendar;
use pinion_types::{RegionId, StoreId, TimeBounds, Timestamp};
use std::ops::Range;

impl Cluster {
    delegate! {
        awaiting:

        /// Who this client is, and what it may do.
        calls.identity() -> Result<Identity, Error>;

        /// How a store is secured. It is asked once.
        admin.security(store: StoreId) -> Result<SecurityState, Error>;

        /// The cluster's stores, in order of their ids, whether or not they can be reached.
        router.stores() -> Result<Vec<StoreRecord>, Error>;

        /// Asks a store for its id, version and uptime. Fails if the store cannot be reached.
        admin.store(store: StoreId) -> Result<StoreInfo, Error>;

        /// Takes a store out of the cluster: its peers move to other stores, as far as there are
        /// any. A store that is started again before it is empty belongs to the cluster again.
        /// After that it serves nothing any more.
        admin.remove_store(store: StoreId) -> Result<(), Error>;

        /// Fails if the store is unknown, or if no other store of the cluster answers. Clients have
        /// no address of a store that has left, so they could reach no region then.
        admin.check_removal(store: StoreId) -> Result<(), Error>;

        /// Every region of the cluster, in order of the keys: as its leader has it, else as the
        /// member does that knows most.
        calls.regions() -> Result<Vec<RegionInfo>, Error>;

        /// The region that a raw key is in, as its leader has it.
        admin.region(key: &[u8]) -> Result<RegionInfo, Error>;

        /// Splits regions at callers' keys, one region after the other in order of their keys, each
        /// at all of its keys or not at all: what was split before a refusal stays so. The regions
        /// made and changed, in order of their keys.
        admin.split_in(zone: Zone, keys: &[Vec<u8>]) -> Result<Vec<RegionInfo>, Error>;

        /// Merges two neighbouring regions. If their replicas are on different stores, those of the
        /// smaller one move first. Returns the merged region, which has the id of the left one.
        admin.merge(call: MergeRegions) -> Result<RegionInfo, Error>;

        /// Changes who keeps a region: all changes or none. The region after that. May be asked
        /// again after an error, and then goes on.
        admin.change_peers(region: RegionId, changes: &[PeerChange]) -> Result<RegionInfo, Error>;

        /// Makes a region's peer on a store its leader, and waits until it serves. If another peer
        /// wins the election, the transfer is repeated until the call times out.
        admin.transfer_leader(region: RegionId, to: StoreId) -> Result<(), Error>;

        /// Moves a store's replica of a region to another core of that store, while the region
        /// serves. The store leaves it there for an hour. Returns the region as that store has it.
        admin.move_to_core(store: StoreId, call: MoveToCore) -> Result<RegionInfo, Error>;

        /// Changes the scheduler's rules for ranges of keys, if that is asked for. All of them.
        /// Regions have to be split where a rule begins or ends: see [`Self::split_in`].
        admin.rules(change: ChangeRules) -> Result<Vec<Rule>, Error>;

        /// The rules, and the stores that have to meet them: see [`RuleCheck::unmet`].
        admin.rule_check() -> Result<RuleCheck, Error>;

        /// Fails if a change would, and changes nothing. About how many regions would move because
        /// of it.
        admin.check_change(change: CheckChange) -> Result<u64, Error>;

        /// About how many bytes and keys one replica of each range `[start, end)` holds, raw and
        /// transactional keys together. An empty end is no end.
        admin.estimate(ranges: &[(Vec<u8>, Vec<u8>)]) -> Result<Vec<Usage>, Error>;

        /// The same for the keys with each prefix.
        admin.estimate_prefixes(prefixes: &[Vec<u8>]) -> Result<Vec<Usage>, Error>;

        /// What the stores that answer have, whether or not the regions can serve.
        admin.remains() -> Result<Remains, Error>;

        /// Fails if [`Self::recover`] would refuse, and changes nothing.
        admin.check_recovery(lost: &[StoreId]) -> Result<(), Error>;

        /// Lets a store read its file of settings again. Returns the outcome as JSON.
        #[doc(hidden)]
        admin.reload(store: StoreId, dry_run: bool) -> Result<String, Error>;

        /// The connections of a store that match. With `closes`, the store closes them.
        #[doc(hidden)]
        admin.store_clients(store: StoreId, request: &ListClients, closes: bool)
            -> Result<ClientList, Error>;

        /// Asks the `present` stores for their faults, and judges the regions. Stores that are not
        /// among them count as absent.
        #[doc(hidden)]
        admin.judge_health(present: &[StoreId], regions: &[RegionInfo]) -> Verdict;

        /// Why the borders were made at which these regions begin; `None` for one that stays. With
        /// `set`, they first get that cause.
        #[doc(hidden)]
        admin.border_causes(regions: &[RegionId], set: Option<SplitCause>)
            -> Result<Vec<Option<SplitCause>>, Error>;

        /// The regions of which one store has a replica.
        #[doc(hidden)]
        admin.regions_on(store: StoreId) -> Result<Vec<RegionInfo>, Error>;

        /// Has a store do a step with which a replica gets rid of damaged tables.
        #[doc(hidden)]
        admin.repair_replica(step: &admin::RepairRequest) -> Result<admin::RepairAnswer, Error>;

        /// The cluster's time, by which raw keys and tokens expire. Every user may ask.
        #[doc(hidden)]
        admin.time() -> Result<TimeBounds, Error>;

        /// The estimates, with what is missing from them, and a sample for each `sample_bytes`.
        #[doc(hidden)]
        admin.usage_report(ranges: Vec<Range<Vec<u8>>>, sample_bytes: u64)
            -> Result<UsageReport, Error>;

        /// The estimate of a quota's prefix without what a compaction could remove now. With that,
        /// the prefix takes `bytes`.
        #[doc(hidden)]
        admin.estimate_live(quota: &Quota, bytes: u64) -> Result<Usage, Error>;

        /// The limit that applies to this client. It is asked for once.
        #[doc(hidden)]
        calls.own_limit() -> Result<UserLimit, Error>;

        /// Refuses a range that the client has no right to. It sends ranges in parts, and the
        /// stores would do the permitted ones.
        #[doc(hidden)]
        calls.check_permitted(access: Access, start: &[u8], end: &[u8]) -> Result<(), Error>;
    }

    /// Changes users, roles, tokens, limits or quotas, and returns all of them. The change then
    /// holds on every store that the leader of the system region reaches.
    pub async fn change_access(&self, change: Change) -> Result<Table, Error> {
        self.admin().administer(!matches!(change, Change::None), &ChangeAccess(change)).await
    }

    /// Fails if the client had no right to read the cluster's state when it last connected. It asks
    /// no store, so it also works while stores are away.
    pub fn check_is_monitor(&self) -> Result<(), Error> {
        self.calls().check_is_monitor()
    }

    /// Asks a store what its cores and replicas do. Fails if the store cannot be reached.
    pub async fn store_load(&self, store: StoreId) -> Result<StoreLoad, Error> {
        self.admin().ask_store(store, &admin::AskLoad).await
    }

    /// Asks a store for the state of its scrub, and why its writers are slowed.
    pub async fn maintenance(&self, store: StoreId) -> Result<MaintenanceState, Error> {
        self.admin().ask_store(store, &admin::AskMaintenance).await
    }

    /// Lets a store begin a pass of its scrub: now, or after the pass that is under way.
    pub async fn scrub(&self, store: StoreId) -> Result<(), Error> {
        self.admin().ask_store(store, &admin::StartScrub).await
    }

    /// Moves all replicas of a store to other stores, or ends that. The answer says what is still
    /// there.
    pub async fn drain_store(&self, call: DrainStore) -> Result<Drain, Error> {
        self.admin().administer(!call.dry_run, &call).await
    }

    /// Says where a store stands. Voters of a region are kept apart by it.
    pub async fn label_store(&self, call: LabelStore) -> Result<(), Error> {
        self.admin().administer(true, &call).await
    }

    /// Splits regions at raw keys; see [`Self::split_in`].
    pub async fn split(&self, keys: &[Vec<u8>]) -> Result<Vec<RegionInfo>, Error> {
        self.split_in(Zone::Raw, keys).await
    }

    /// What the scheduler knows of the stores, what is wrong with regions, and what it does.
    pub async fn scheduler(&self) -> Result<SchedulerState, Error> {
        self.admin().administer(false, &admin::AskScheduler).await
    }

    /// Why a region is where it is.
    pub async fn explain_region(&self, region: RegionId) -> Result<Explained, Error> {
        self.admin().administer(false, &admin::ExplainRegion(region)).await
    }

    /// Changes a setting of the scheduler, if one is named. All of them.
    pub async fn settings(&self, change: ChangeSetting) -> Result<Vec<SettingState>, Error> {
        self.admin().administer(!change.name.is_empty(), &change).await
    }

    /// Sets the options of a rule, if one is named. Returns those of all rules. A rule keeps its
    /// options until it is removed.
    pub async fn rule_options(&self, options: RuleOptions) -> Result<Vec<RuleOptions>, Error> {
        self.admin().administer(!options.name.is_empty(), &options).await
    }

    /// Ends what the scheduler does with a region.
    pub async fn cancel_operator(&self, region: RegionId) -> Result<(), Error> {
        self.admin().administer(true, &admin::CancelOperator(region)).await
    }

    /// Spreads the regions of a range of keys over the stores, or only says how they are spread. It
    /// goes on for some time after the answer; if the scheduler moves to another store meanwhile,
    /// it ends early.
    pub async fn scatter(&self, call: Scatter) -> Result<Spread, Error> {
        self.admin().administer(!call.dry_run, &call).await
    }

    /// How the timestamp oracle stands.
    pub async fn timestamp_oracle(&self) -> Result<OracleState, Error> {
        self.admin().administer(false, &admin::AskOracle).await
    }

    /// Recent jumps of the stores' wall clocks, and clocks that are far from the oracle's time.
    pub async fn clock_report(&self) -> Result<ClockReport, Error> {
        self.calls().ask_scheduler(&AskClocks).await
    }

    /// Which transactions and snapshots are still served, and who holds old versions.
    pub async fn safe_points(&self) -> Result<SafePointsReport, Error> {
        self.calls().ask_scheduler(&GetSafePoints).await
    }

    /// Keeps what is visible at a timestamp, for as long as the owner renews the barrier. A
    /// `ttl_ms` of 0 removes it.
    pub async fn set_gc_barrier(&self, barrier: GcBarrier) -> Result<SafePointsReport, Error> {
        self.calls()
            .change_at_system_region(true, async |connection| connection.ask_txn(&barrier).await)
            .await
    }

    /// Who keeps old versions from garbage collection: the oldest few, the oldest first.
    pub async fn gc_holders(&self) -> Result<Vec<admin::GcHolder>, Error> {
        self.admin().administer(false, &admin::AskGcHolders).await
    }

    /// Records that the backup of a timestamp is complete, for the metric of its age.
    pub async fn record_backup(&self, ts: Timestamp) -> Result<(), Error> {
        self.admin().administer(true, &admin::RecordBackup(ts)).await
    }

    /// Lets the cluster go on without stores that are lost for good. Acknowledged writes may be
    /// missing afterwards in the regions that had no majority. The stores that are left get a new
    /// cluster id, so that the lost ones can't disturb them if they come back. Without lost stores
    /// the id stays, and the regions go on that damage has stopped.
    ///
    /// # Errors
    /// If every region can serve, if a store answers that is said to be lost, or if one does not
    /// answer that is not; nothing has changed then. After another error ask again, at a store that
    /// has the new id.
    pub async fn recover(&self, lost: &[StoreId]) -> Result<Self, Error> {
        let Survivors { stores, addresses, options } = self.admin().begin_recovery(lost).await?;
        let rest =
            Self::connect_with(&addresses, options, self.router().credentials().clone()).await?;
        rest.admin().finish_recovery(stores, lost).await?;
        Ok(rest)
    }

    /// Asks a store for its settings, as JSON.
    #[doc(hidden)]
    pub async fn store_settings(&self, store: StoreId) -> Result<String, Error> {
        Ok(self.admin().ask_store(store, &admin::AskStoreSettings).await?.0)
    }

    /// Asks a store for its counters as text. Their names are not API.
    #[doc(hidden)]
    pub async fn store_statistics(&self, store: StoreId) -> Result<String, Error> {
        self.admin().ask_store(store, &admin::Statistics).await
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
        self.admin()
            .administer(!record.is_empty(), &RecordRestore::new(record, is_unfinished))
            .await
    }

    /// When the timestamps were issued, from the GC safe point up to this call.
    #[doc(hidden)]
    pub async fn calendar(&self) -> Result<Calendar, Error> {
        self.admin().administer(false, &AskCalendar).await
    }

    /// Fails if the client had no right to make backups when it last connected. It asks no store.
    #[doc(hidden)]
    #[inline]
    pub fn check_makes_backups(&self) -> Result<(), Error> {
        self.calls().check_makes_backups()
    }
}
