//! The interface `Admin` of a core. Most calls go on to the coordinator, or to the part that owns
//! their subject.

mod clients;
pub(crate) mod counters;
mod enroll;
mod maintenance;
mod txn_load;

use self::txn_load::TxnLoad;
use crate::cluster::leader_transfer;
use crate::cluster::system_region::{ClusterCall, ClusterReply};
use crate::core::Core;
use crate::core::mailbox::NoAnswer;
use crate::frontend::raw::cursors;
use crate::frontend::services::CoreServices;
use crate::records::formats::FormatSet;
use crate::region_changes::{load, relocate};
use crate::repair::table_repair;
use futures_util::future::{LocalBoxFuture, join};
use pinion_capnp::admin::{
    Announce, AskCalendar, AskGcHolders, AskHealth, AskLoad, AskMaintenance, AskOracle,
    AskScheduler, AskSecurity, AskStandings, AskStoreSettings, AskTime, AskUsage, AwaitStores,
    BorderCauses, CancelOperator, ChangeAccess, ChangePeers, ChangeRules, ChangeSetting,
    CheckChange, ClientList, CloseClients, Drain, DrainStore, ExplainRegion, Explained, FindRegion,
    GcHolder, HealthReport, Info, Introduce, Introduced, JoinRequest, Joined, LabelStore,
    ListClients, MaintenanceState, MergeRegions, MoveToCore, OpenRawCursor, OpenedRawCursor,
    OracleState, RawCursorPage, ReadRawCursor, RecordBackup, RecordRestore, Recover, RegionInfo,
    RegionPage, Regions, Reload, RepairAnswer, RepairRequest, Rule, RuleOptions, Scatter,
    SchedulerState, SecurityState, SettingState, SettingsReport, Split, SplitCause, Spread,
    Standing, StartScrub, Statistics, StoreInfo, StoreLoad, Stores, StoresUpdate, TransferLeader,
    UsageReport,
};
use pinion_capnp::identity::{Enroll, Enrolled};
use pinion_capnp_server::{AdminService, CallContext};
use pinion_runtime::Instant;
use pinion_runtime::time::timeout;
use pinion_security::Table;
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::time::Calendar;
use pinion_types::{CoreId, PeerChange, Refusal, RegionId, StoreRecord, TimeBounds};
use std::rc::Rc;

/// Knows the store's settings and their file, which a core does not. It answers in JSON.
pub trait SettingsSource {
    /// The settings in effect.
    fn describe(&self) -> String;

    /// Reads the file again, and says what has changed.
    fn reload(&self, dry_run: bool) -> LocalBoxFuture<'_, Result<String, Refusal>>;
}

/// Serves an administrator's calls on one core.
#[derive(Clone)]
pub(crate) struct StoreAdmin {
    services: CoreServices,
    version: &'static str,
    addresses: Rc<[String]>,
    started: Instant,
    /// The core whose port the caller has connected to.
    port: CoreId,
}

impl StoreAdmin {
    /// `addresses` are where the store listens, in the order of its cores.
    pub(crate) fn new(
        services: CoreServices,
        version: &'static str,
        addresses: Rc<[String]>,
    ) -> Self {
        let started = pinion_runtime::now();
        Self { port: services.core.id(), services, version, addresses, started }
    }

    pub(crate) fn on_port_of(&self, port: CoreId) -> Self {
        Self { port, ..self.clone() }
    }
}

impl AdminService for StoreAdmin {
    async fn regions(&self, Regions { start, limit }: Regions) -> Result<RegionPage, Refusal> {
        let all = self.services.core.all_regions().await?;
        let mut rest = all.into_iter().filter(|info| info.region.start >= start);
        let limit = if limit == 0 { usize::MAX } else { limit as usize };
        let regions = rest.by_ref().take(limit).collect();
        Ok(RegionPage { regions, resume: rest.next().map(|info| info.region.start) })
    }

    async fn split(&self, Split { keys, zone }: Split) -> Result<Vec<RegionInfo>, Refusal> {
        self.services.changes.split_at(zone, keys).await
    }

    fn info(&self, _: Info) -> impl Future<Output = Result<StoreInfo, Refusal>> {
        std::future::ready(Ok(StoreInfo {
            store: self.services.core.store(),
            cluster: self.services.core.cluster_id(),
            version: self.version.to_owned(),
            cores: u16::try_from(self.addresses.len()).expect("cores are counted in u16"),
            addresses: self.addresses.to_vec(),
            uptime: self.started.elapsed(),
            replicas: u16::try_from(self.services.core.limits().replicas).unwrap_or(u16::MAX),
        }))
    }

    async fn statistics(&self, _: Statistics) -> Result<String, Refusal> {
        let statistics = async |services: CoreServices| services.statistics();
        let mut lines =
            self.services.core.call(self.port, statistics).await.map_err(NoAnswer::for_read)?;
        lines.extend(counters::lines(&self.services).await);
        lines.cold_sort();
        Ok(lines.join("\n") + "\n")
    }

    async fn stores(&self, _: Stores) -> Result<Vec<StoreRecord>, Refusal> {
        self.services.all_stores().await
    }

    async fn await_stores(&self, call: AwaitStores) -> Result<StoresUpdate, Refusal> {
        let transport = self.services.core.transport();
        let changed = transport.stores().until_changed_from(call.known_version);
        let has_changed = timeout(call.wait, changed).await.is_some();
        if !has_changed && transport.reachability().is_cut_off() {
            // This store would not hear of a change, so the caller should wait at another one.
            return Err(Refusal::CutOff);
        }
        Ok(if has_changed {
            let stores = self.services.known_stores();
            StoresUpdate { version: transport.stores().version(), stores }
        } else {
            StoresUpdate { version: call.known_version, stores: Vec::new() }
        })
    }

    async fn join(&self, call: JoinRequest) -> Result<Joined, Refusal> {
        let JoinRequest { token, addresses, known_formats, certified_id: id } = call;
        let known = FormatSet(known_formats);
        let services = &self.services;
        match services
            .cluster
            .cluster_call(ClusterCall::Join { token, addresses, id, known })
            .await?
        {
            ClusterReply::Joined(store) => {
                let stores = services.all_stores().await?;
                // The new store opens links at once.
                services.cluster.learn_stores(&stores);
                Ok(Joined { cluster: services.core.cluster_id(), store, stores })
            }
            _ => Err(Refusal::Internal("a join was answered with something else".to_owned())),
        }
    }

    async fn enroll(&self, call: Enroll) -> Result<Enrolled, Refusal> {
        enroll::enroll(&self.services, call).await
    }

    async fn access(&self, ChangeAccess(change): ChangeAccess) -> Result<Table, Refusal> {
        self.services.cluster.at_coordinator(async move |it| it.change_access(&change).await).await
    }

    fn security(&self, _: AskSecurity) -> impl Future<Output = Result<SecurityState, Refusal>> {
        std::future::ready(Ok(self.services.core.gate().map_or_default(SecurityState::of)))
    }

    async fn maintenance(&self, _: AskMaintenance) -> Result<MaintenanceState, Refusal> {
        maintenance::state(&self.services).await
    }

    async fn health(&self, call: AskHealth) -> Result<HealthReport, Refusal> {
        let ticket = if call.wants_ticket {
            maintenance::give_ticket(&self.services.core).await
        } else {
            None
        };
        let faults = maintenance::own_faults(&self.services.core);
        let mut report = HealthReport { faults, ticket, ..HealthReport::default() };
        self.services.core.transport().tell_clock(&mut report);
        Ok(report)
    }

    async fn clients(&self, request: ListClients) -> Result<ClientList, Refusal> {
        Ok(clients::serve(&self.services, request, None).await)
    }

    async fn close_clients(
        &self,
        CloseClients(request): CloseClients,
        call_context: &CallContext,
    ) -> Result<ClientList, Refusal> {
        Ok(clients::serve(&self.services, request, Some(call_context)).await)
    }

    async fn scrub(&self, _: StartScrub) -> Result<(), Refusal> {
        maintenance::start_scrub(&self.services.core).await
    }

    fn store_settings(
        &self,
        _: AskStoreSettings,
    ) -> impl Future<Output = Result<SettingsReport, Refusal>> {
        let source = self.services.settings_source();
        std::future::ready(source.map(|source| SettingsReport(source.describe())))
    }

    async fn reload(&self, call: Reload) -> Result<SettingsReport, Refusal> {
        self.services.settings_source()?.reload(call.dry_run).await.map(SettingsReport)
    }

    async fn announce(&self, call: Announce) -> Result<(), Refusal> {
        // The list of addresses is empty if the store leaves the cluster.
        let Announce { store, addresses, .. } = call;
        self.services
            .cluster
            .cluster_call(ClusterCall::Announce { store, addresses })
            .await
            .map(drop)
    }

    async fn change_peers(&self, call: ChangePeers) -> Result<RegionInfo, Refusal> {
        let ChangePeers { region, changes } = call;
        self.services.cluster.hold_region(region).await;
        let change =
            async move |services: CoreServices| services.change_peers_here(region, &changes).await;
        self.services
            .core
            .call(self.services.core.core_of(region), change)
            .await
            .map_err(NoAnswer::for_write)?
    }

    async fn transfer_leader(&self, call: TransferLeader) -> Result<(), Refusal> {
        let TransferLeader { region, to } = call;
        self.services.cluster.hold_region(region).await;
        let transfer = async move |services: CoreServices| {
            services.agent.end_step(region);
            leader_transfer::elect(&services.cluster, region, to).await
        };
        self.services
            .core
            .call(self.services.core.core_of(region), transfer)
            .await
            .map_err(NoAnswer::for_read)?
    }

    async fn region(&self, FindRegion { stored_key }: FindRegion) -> Result<RegionInfo, Refusal> {
        let route = self
            .services
            .core
            .router()
            .find(&stored_key)
            .map(|route| (route.core, route.region.id));
        let (core, id) = route.ok_or(Refusal::NoRegionForKey)?;
        let describe = async move |core: Core| {
            core.peer(id).filter(|it| !it.is_uninitialized()).map(|it| core.describe_peer(&it))
        };
        let found = self.services.core.call(core, describe).await.map_err(NoAnswer::for_read)?;
        if let Some(info) = found.filter(|info| info.region.contains(&stored_key)) {
            return Ok(info);
        }
        // The region has just moved or split.
        let regions = self.services.core.all_regions().await?;
        let found = regions.into_iter().find(|info| info.region.contains(&stored_key));
        found.ok_or(Refusal::NoRegionForKey)
    }

    async fn introduce(&self, call: Introduce) -> Result<Introduced, Refusal> {
        self.services.repairer.check_receiver(call.cluster, call.to)?;
        self.services.repairer.hear_positions(call).await
    }

    async fn standings(&self, call: AskStandings) -> Result<Vec<Standing>, Refusal> {
        self.services.repairer.check_receiver(call.cluster, call.to)?;
        Ok(self.services.repairer.standings(&call.regions).await)
    }

    async fn timestamp_oracle(&self, _: AskOracle) -> Result<OracleState, Refusal> {
        self.services.cluster.at_coordinator(async move |it| it.describe_oracle().await).await
    }

    async fn scheduler(&self, _: AskScheduler) -> Result<SchedulerState, Refusal> {
        self.services.cluster.at_coordinator(async move |it| it.describe_scheduler().await).await
    }

    async fn explain_region(&self, call: ExplainRegion) -> Result<Explained, Refusal> {
        self.services.cluster.at_coordinator(async move |it| it.explain_region(call.0).await).await
    }

    async fn drain_store(&self, call: DrainStore) -> Result<Drain, Refusal> {
        self.services.cluster.at_coordinator(async move |it| it.drain_store(call).await).await
    }

    async fn settings(&self, change: ChangeSetting) -> Result<Vec<SettingState>, Refusal> {
        self.services.cluster.at_coordinator(async move |it| it.change_setting(change).await).await
    }

    async fn label_store(&self, call: LabelStore) -> Result<(), Refusal> {
        self.services.cluster.at_coordinator(async move |it| it.label_store(call).await).await
    }

    async fn rules(&self, change: ChangeRules) -> Result<Vec<Rule>, Refusal> {
        self.services.cluster.at_coordinator(async move |it| it.change_rules(change).await).await
    }

    async fn rule_options(&self, options: RuleOptions) -> Result<Vec<RuleOptions>, Refusal> {
        self.services
            .cluster
            .at_coordinator(async move |it| it.change_rule_options(options).await)
            .await
    }

    async fn load(&self, _: AskLoad) -> Result<StoreLoad, Refusal> {
        let uptime = self.started.elapsed();
        let described = self.services.core.call(CoreId(0), load::describe);
        let (described, txns) = join(described, TxnLoad::of(&self.services)).await;
        let mut load = described.map_err(NoAnswer::for_read)?;
        load.uptime = uptime;
        txns.add_to(&mut load);
        Ok(load)
    }

    async fn recover(&self, call: Recover) -> Result<(), Refusal> {
        self.services.repairer.recover(call).await
    }

    async fn mend(&self, call: RepairRequest) -> Result<RepairAnswer, Refusal> {
        table_repair::serve(&self.services.repairer, call).await
    }

    async fn scatter(&self, call: Scatter) -> Result<Spread, Refusal> {
        self.services.cluster.at_coordinator(async move |it| it.scatter(call).await).await
    }

    async fn merge(&self, call: MergeRegions) -> Result<(), Refusal> {
        self.services.cluster.at_coordinator(async move |it| it.merge(call).await).await
    }

    async fn borders(&self, call: BorderCauses) -> Result<Vec<Option<SplitCause>>, Refusal> {
        self.services.cluster.at_coordinator(async move |it| it.border_causes(call).await).await
    }

    async fn restores(&self, call: RecordRestore) -> Result<Vec<String>, Refusal> {
        self.services.cluster.at_coordinator(async move |it| it.record_restore(call).await).await
    }

    async fn record_backup(&self, RecordBackup(ts): RecordBackup) -> Result<(), Refusal> {
        self.services.cluster.at_coordinator(async move |it| it.record_backup(ts).await).await
    }

    async fn gc_holders(&self, _: AskGcHolders) -> Result<Vec<GcHolder>, Refusal> {
        self.services.cluster.at_coordinator(async move |it| it.list_gc_holders().await).await
    }

    fn time(&self, _: AskTime) -> impl Future<Output = Result<TimeBounds, Refusal>> {
        std::future::ready(self.services.core.transport().clock().checked_bounds())
    }

    async fn calendar(&self, _: AskCalendar) -> Result<Calendar, Refusal> {
        self.services.cluster.at_coordinator(async move |it| it.calendar().await).await
    }

    async fn usage(&self, call: AskUsage) -> Result<UsageReport, Refusal> {
        self.services.estimator.estimate(call).await
    }

    async fn move_to_core(&self, call: MoveToCore) -> Result<RegionInfo, Refusal> {
        relocate::by_hand(&self.services.changes, call).await
    }

    async fn open_raw_cursor(&self, call: OpenRawCursor) -> Result<OpenedRawCursor, Refusal> {
        cursors::open(&self.services.raw, call).await
    }

    async fn read_raw_cursor(
        &self,
        call: ReadRawCursor,
        call_context: &CallContext,
    ) -> Result<RawCursorPage, Refusal> {
        cursors::read(&self.services.core, call, call_context).await
    }

    async fn check_change(&self, change: CheckChange) -> Result<u64, Refusal> {
        self.services.agent.check_change(change).await
    }

    async fn cancel_operator(&self, call: CancelOperator) -> Result<(), Refusal> {
        self.services.cluster.at_coordinator(async move |it| it.cancel_operator(call.0).await).await
    }
}

impl CoreServices {
    /// Lets the core answer the calls about the store's settings.
    pub(crate) fn set_settings_source(&self, source: Rc<dyn SettingsSource>) {
        self.settings.get_or_init(|| source);
    }

    fn settings_source(&self) -> Result<&dyn SettingsSource, Refusal> {
        let source = self.settings.get().map(Rc::as_ref);
        source.ok_or_else(|| Refusal::invalid("this store does not know its settings"))
    }

    /// The core's statistics as lines of text, each `name value`.
    fn statistics(&self) -> Vec<String> {
        let engine = self.core.engine();
        let cache = engine.cache().stats();
        vec![
            format!("admission_calls {}", self.core.admission().calls()),
            format!("cache {cache:?}"),
            format!("core {}", self.core.id()),
            format!("engine {:?}", engine.statistics()),
            format!("held_back {}", self.driver.times_held_back()),
            format!("log_live_bytes {}", engine.log().live_bytes()),
            format!("memtable_bytes {}", engine.memtable_bytes()),
            format!("pressure {:.3}", engine.pressure()),
            format!("regions {}", self.core.peers().len()),
            format!("regions_merged {}", self.changes.merges().merged()),
            format!("merges_rolled_back {}", self.changes.merges().rolled_back()),
            format!("regions_split {}", self.changes.size_splits()),
        ]
    }

    /// All stores of the cluster, in the order of their ids. If the system region cannot be asked,
    /// this store's own copy of the list.
    async fn all_stores(&self) -> Result<Vec<StoreRecord>, Refusal> {
        if let Ok(ClusterReply::Stores(records)) =
            self.cluster.cluster_call(ClusterCall::Stores).await
        {
            return Ok(records);
        }
        Ok(self.known_stores())
    }

    /// This core's copy of the list of stores, in the order of their ids.
    fn known_stores(&self) -> Vec<StoreRecord> {
        let mut records = self.core.transport().stores().records();
        let addresses = self.core.transport().stores().own_addresses();
        records.push(StoreRecord { id: self.core.store(), addresses, ..StoreRecord::default() });
        records.cold_sort_by_key(|record| record.id);
        records
    }

    /// Changes the members of a region that this core has.
    async fn change_peers_here(
        &self,
        region: RegionId,
        changes: &[PeerChange],
    ) -> Result<RegionInfo, Refusal> {
        self.agent.end_step(region);
        self.cluster.change_members(region, changes).await?;
        // A step that has begun meanwhile was planned without this change.
        self.agent.end_step(region);
        let peer = self.core.peer(region).ok_or(Refusal::RegionNotFound(region))?;
        Ok(self.core.describe_peer(&peer))
    }
}
