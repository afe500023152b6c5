//! The calls of an administrator, and the client's own rights.

use super::Cluster;
use crate::admin::{Remains, Survivors, Verdict};
use crate::error::Error;
use pinion_capnp::admin::{
    self, AskCalendar, ChangeAccess, ChangeRules, ChangeSetting, CheckChange, ClientList, Drain,
    DrainStore, Explained, LabelStore, ListClients, MaintenanceState, MergeRegions, MoveToCore,
    OracleState, RecordRestore, Rule, RuleCheck, RuleOptions, Scatter, SchedulerState,
    SecurityState, SettingState, SplitCause, Spread, StoreLoad, Usage, UsageReport,
};
use pinion_capnp::identity::Identity;
use pinion_capnp::txn::{AskClocks, ClockReport, GcBarrier, GetSafePoints, SafePointsReport};
use pinion_capnp::{PeerChange, RegionInfo, StoreInfo, StoreRecord};
use pinion_security::table::Change;
use pinion_security::{Access, Quota, Table, UserLimit};
use pinion_types::key::Zone;
use pinion_types::time::Calendar;
use pinion_types::{RegionId, StoreId, TimeBounds, Timestamp};
use std::ops::Range;

impl Cluster {
    /// Who this client is, and what it may do.
    pub async fn identity(&self) -> Result<Identity, Error> {
        self.calls().identity().await
    }

    /// Changes users, roles, tokens, limits or quotas, and returns all of them. The change then
    /// holds on every store that the leader of the system region reaches.
    pub async fn change_access(&self, change: Change) -> Result<Table, Error> {
        self.admin().administer(!matches!(change, Change::None), &ChangeAccess(change)).await
    }

    /// How a store is secured. It is asked once.
    pub async fn security(&self, store: StoreId) -> Result<SecurityState, Error> {
        self.admin().security(store).await
    }

    /// Fails if the client had no right to read the cluster's state when it last connected. It asks
    /// no store, so it also works while stores are away.
    pub fn check_is_monitor(&self) -> Result<(), Error> {
        self.calls().check_is_monitor()
    }

    /// The cluster's stores, in order of their ids, whether or not they can be reached.
    pub async fn stores(&self) -> Result<Vec<StoreRecord>, Error> {
        self.router().stores().await
    }

    /// Asks a store for its id, version and uptime. Fails if the store cannot be reached.
    pub async fn store(&self, store: StoreId) -> Result<StoreInfo, Error> {
        self.admin().store(store).await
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

    /// Takes a store out of the cluster: its peers move to other stores, as far as there are any. A
    /// store that is started again before it is empty belongs to the cluster again. After that it
    /// serves nothing any more.
    pub async fn remove_store(&self, store: StoreId) -> Result<(), Error> {
        self.admin().remove_store(store).await
    }

    /// Fails if the store is unknown, or if no other store of the cluster answers. Clients have no
    /// address of a store that has left, so they could reach no region then.
    pub async fn check_removal(&self, store: StoreId) -> Result<(), Error> {
        self.admin().check_removal(store).await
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

    /// Every region of the cluster, in order of the keys: as its leader has it, else as the member
    /// does that knows most.
    pub async fn regions(&self) -> Result<Vec<RegionInfo>, Error> {
        self.calls().regions().await
    }

    /// The region that a raw key is in, as its leader has it.
    pub async fn region(&self, key: &[u8]) -> Result<RegionInfo, Error> {
        self.admin().region(key).await
    }

    /// Splits regions at raw keys; see [`Self::split_in`].
    pub async fn split(&self, keys: &[Vec<u8>]) -> Result<Vec<RegionInfo>, Error> {
        self.split_in(Zone::Raw, keys).await
    }

    /// Splits regions at callers' keys, one region after the other in order of their keys, each at
    /// all of its keys or not at all: what was split before a refusal stays so. The regions made
    /// and changed, in order of their keys.
    pub async fn split_in(&self, zone: Zone, keys: &[Vec<u8>]) -> Result<Vec<RegionInfo>, Error> {
        self.admin().split_in(zone, keys).await
    }

    /// Merges two neighbouring regions. If their replicas are on different stores, those of the
    /// smaller one move first. Returns the merged region, which has the id of the left one.
    pub async fn merge(&self, call: MergeRegions) -> Result<RegionInfo, Error> {
        self.admin().merge(call).await
    }

    /// Changes who keeps a region: all changes or none. The region after that. May be asked again
    /// after an error, and then goes on.
    pub async fn change_peers(
        &self,
        region: RegionId,
        changes: &[PeerChange],
    ) -> Result<RegionInfo, Error> {
        self.admin().change_peers(region, changes).await
    }

    /// Makes a region's peer on a store its leader, and waits until it serves. If another peer
    /// wins the election, the transfer is repeated until the call times out.
    pub async fn transfer_leader(&self, region: RegionId, to: StoreId) -> Result<(), Error> {
        self.admin().transfer_leader(region, to).await
    }

    /// Moves a store's replica of a region to another core of that store, while the region serves.
    /// The store leaves it there for an hour. Returns the region as that store has it.
    pub async fn move_to_core(
        &self,
        store: StoreId,
        call: MoveToCore,
    ) -> Result<RegionInfo, Error> {
        self.admin().move_to_core(store, call).await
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

    /// Changes the scheduler's rules for ranges of keys, if that is asked for. All of them. Regions
    /// have to be split where a rule begins or ends: see [`Self::split_in`].
    pub async fn rules(&self, change: ChangeRules) -> Result<Vec<Rule>, Error> {
        self.admin().rules(change).await
    }

    /// Sets the options of a rule, if one is named. Returns those of all rules. A rule keeps its
    /// options until it is removed.
    pub async fn rule_options(&self, options: RuleOptions) -> Result<Vec<RuleOptions>, Error> {
        self.admin().administer(!options.name.is_empty(), &options).await
    }

    /// The rules, and the stores that have to meet them: see [`RuleCheck::unmet`].
    pub async fn rule_check(&self) -> Result<RuleCheck, Error> {
        self.admin().rule_check().await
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

    /// Fails if a change would, and changes nothing. About how many regions would move because of
    /// it.
    pub async fn check_change(&self, change: CheckChange) -> Result<u64, Error> {
        self.admin().check_change(change).await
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

    /// About how many bytes and keys one replica of each range `[start, end)` holds, raw and
    /// transactional keys together. An empty end is no end.
    pub async fn estimate(&self, ranges: &[(Vec<u8>, Vec<u8>)]) -> Result<Vec<Usage>, Error> {
        self.admin().estimate(ranges).await
    }

    /// The same for the keys with each prefix.
    pub async fn estimate_prefixes(&self, prefixes: &[Vec<u8>]) -> Result<Vec<Usage>, Error> {
        self.admin().estimate_prefixes(prefixes).await
    }

    /// What the stores that answer have, whether or not the regions can serve.
    pub async fn remains(&self) -> Result<Remains, Error> {
        self.admin().remains().await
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

    /// Fails if [`Self::recover`] would refuse, and changes nothing.
    pub async fn check_recovery(&self, lost: &[StoreId]) -> Result<(), Error> {
        self.admin().check_recovery(lost).await
    }

    /// Asks a store for its settings, as JSON.
    #[doc(hidden)]
    pub async fn store_settings(&self, store: StoreId) -> Result<String, Error> {
        Ok(self.admin().ask_store(store, &admin::AskStoreSettings).await?.0)
    }

    /// Lets a store read its file of settings again. Returns the outcome as JSON.
    #[doc(hidden)]
    pub async fn reload(&self, store: StoreId, dry_run: bool) -> Result<String, Error> {
        self.admin().reload(store, dry_run).await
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

    /// The connections of a store that match. With `closes`, the store closes them.
    #[doc(hidden)]
    pub async fn store_clients(
        &self,
        store: StoreId,
        request: &ListClients,
        closes: bool,
    ) -> Result<ClientList, Error> {
        self.admin().store_clients(store, request, closes).await
    }

    /// Asks the `present` stores for their faults, and judges the regions. Stores that are not
    /// among them count as absent.
    #[doc(hidden)]
    pub async fn judge_health(&self, present: &[StoreId], regions: &[RegionInfo]) -> Verdict {
        self.admin().judge_health(present, regions).await
    }

    /// Why the borders were made at which these regions begin; `None` for one that stays. With
    /// `set`, they first get that cause.
    #[doc(hidden)]
    pub async fn border_causes(
        &self,
        regions: &[RegionId],
        set: Option<SplitCause>,
    ) -> Result<Vec<Option<SplitCause>>, Error> {
        self.admin().border_causes(regions, set).await
    }

    /// The regions of which one store has a replica.
    #[doc(hidden)]
    pub async fn regions_on(&self, store: StoreId) -> Result<Vec<RegionInfo>, Error> {
        self.admin().regions_on(store).await
    }

    /// Has a store do a step with which a replica gets rid of damaged tables.
    #[doc(hidden)]
    pub async fn repair_replica(
        &self,
        step: &admin::RepairRequest,
    ) -> Result<admin::RepairAnswer, Error> {
        self.admin().repair_replica(step).await
    }

    /// The cluster's time, by which raw keys and tokens expire. Every user may ask.
    #[doc(hidden)]
    pub async fn time(&self) -> Result<TimeBounds, Error> {
        self.admin().time().await
    }

    /// When the timestamps were issued, from the GC safe point up to this call.
    #[doc(hidden)]
    pub async fn calendar(&self) -> Result<Calendar, Error> {
        self.admin().administer(false, &AskCalendar).await
    }

    /// The estimates, with what is missing from them, and a sample for each `sample_bytes`.
    #[doc(hidden)]
    pub async fn usage_report(
        &self,
        ranges: Vec<Range<Vec<u8>>>,
        sample_bytes: u64,
    ) -> Result<UsageReport, Error> {
        self.admin().usage_report(ranges, sample_bytes).await
    }

    /// The estimate of a quota's prefix without what a compaction could remove now. With that,
    /// the prefix takes `bytes`.
    #[doc(hidden)]
    pub async fn estimate_live(&self, quota: &Quota, bytes: u64) -> Result<Usage, Error> {
        self.admin().estimate_live(quota, bytes).await
    }

    /// The limit that applies to this client. It is asked for once.
    #[doc(hidden)]
    pub async fn own_limit(&self) -> Result<UserLimit, Error> {
        self.calls().own_limit().await
    }

    /// Fails if the client had no right to make backups when it last connected. It asks no store.
    #[doc(hidden)]
    #[inline]
    pub fn check_makes_backups(&self) -> Result<(), Error> {
        self.calls().check_makes_backups()
    }

    /// Refuses a range that the client has no right to. It sends ranges in parts, and the stores
    /// would do the permitted ones.
    #[doc(hidden)]
    pub async fn check_permitted(
        &self,
        access: Access,
        start: &[u8],
        end: &[u8],
    ) -> Result<(), Error> {
        self.calls().check_permitted(access, start, end).await
    }
}
