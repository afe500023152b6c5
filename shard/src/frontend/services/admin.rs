//! The calls of an administrator: list regions, split them, change their members.

use crate::cluster::leader_transfer;
use crate::cluster::system_region::{ClusterCall, ClusterReply};
use crate::core::mailbox::NoAnswer;
use crate::core::{Shard, counters, health, load};
use crate::frontend::services::{clients, maintenance, raw_cursor, tunnel};
use crate::records::formats::FormatSet;
use crate::region_changes::relocate;
use crate::repair::mend;
use pinion_capnp::admin::{
    AdminService, Announce, AskHealth, AskLoad, AskMaintenance, AskOracle, AskScheduler,
    AskSecurity, AskStandings, AskStoreSettings, CancelOperator, ChangeAccess, ChangePeers,
    ChangeRules, ChangeSetting, CheckChange, Drain, DrainStore, ExplainRegion, Explained,
    FindRegion, HealthReport, Info, Introduce, Introduced, JoinRequest, Joined, LabelStore,
    MaintenanceState, MergeRegions, MoveToCore, OpenRawCursor, OpenedRawCursor, OracleState,
    RawCursorPage, ReadRawCursor, Recover, RegionInfo, RegionPage, Regions, Reload, Rule,
    RuleOptions, Scatter, SchedulerState, SecurityState, SettingState, SettingsReport, Split,
    Spread, Standing, StartScrub, Statistics, StoreInfo, StoreLoad, Stores, TransferLeader,
};
use pinion_capnp::admin::{AskUsage, UsageReport};
use pinion_capnp::admin::{BorderCauses, Mend, Mended, RecordRestore, SplitCause};
use pinion_capnp::admin::{ClientList, CloseClients, ListClients};
use pinion_capnp::identity::{Enroll, Enrolled};
use pinion_capnp::server::AnswerRoom;
use pinion_runtime::Instant;
use pinion_security::Table;
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::{CoreId, PeerChange, Refusal, RegionId, StoreId, StoreRecord};
use std::rc::Rc;

/// Serves an administrator's calls on one core.
#[derive(Clone)]
pub struct StoreAdmin {
    shard: Shard,
    version: &'static str,
    addresses: Rc<[String]>,
    started: Instant,
    estimates: Rc<super::usage::UserTurns>,
    /// The core whose port the caller has connected to.
    port: CoreId,
}

impl StoreAdmin {
    /// `addresses` are where the store listens, in the order of its cores.
    pub fn new(shard: Shard, version: &'static str, addresses: Rc<[String]>) -> Self {
        let (started, estimates) = (pinion_runtime::now(), Rc::default());
        Self { port: shard.core(), shard, version, addresses, started, estimates }
    }

    pub(super) fn on_port_of(&self, port: CoreId) -> Self {
        Self { port, ..self.clone() }
    }

    async fn take_in(
        &self,
        call: JoinRequest,
        id: Option<StoreId>,
        known: FormatSet,
    ) -> Result<Joined, Refusal> {
        let (shard, JoinRequest { token, addresses }) = (&self.shard, call);
        match shard.cluster_call(ClusterCall::Join { token, addresses, id, known }).await? {
            ClusterReply::Joined(store) => {
                let stores = shard.all_stores().await?;
                // The new store opens links at once.
                shard.learn_stores(&stores);
                Ok(Joined { cluster: shard.cluster(), store, stores })
            }
            _ => Err(Refusal::Internal("a join was answered with something else".to_owned())),
        }
    }
}

impl AdminService for StoreAdmin {
    async fn regions(&self, Regions { start, limit }: Regions) -> Result<RegionPage, Refusal> {
        let all = self.shard.all_regions().await?;
        let mut rest = all.into_iter().filter(|info| info.region.start >= start);
        let limit = if limit == 0 { usize::MAX } else { limit as usize };
        let regions = rest.by_ref().take(limit).collect();
        Ok(RegionPage { regions, resume: rest.next().map(|info| info.region.start) })
    }

    async fn split(&self, Split { keys, zone }: Split) -> Result<Vec<RegionInfo>, Refusal> {
        self.shard.split_at(zone, keys).await
    }

    async fn info(&self, _: Info) -> Result<StoreInfo, Refusal> {
        Ok(StoreInfo {
            store: self.shard.0.store,
            cluster: self.shard.cluster(),
            version: self.version.to_owned(),
            cores: u16::try_from(self.addresses.len()).expect("cores are counted in u16"),
            addresses: self.addresses.to_vec(),
            uptime: self.started.elapsed(),
            replicas: u16::try_from(self.shard.0.limits.replicas).unwrap_or(u16::MAX),
        })
    }

    async fn statistics(&self, _: Statistics) -> Result<String, Refusal> {
        let statistics = async |shard: Shard| shard.statistics();
        let mut lines = self.shard.call(self.port, statistics).await.map_err(NoAnswer::for_read)?;
        lines.extend(counters::lines(&self.shard).await);
        lines.cold_sort();
        Ok(lines.join("\n") + "\n")
    }

    async fn stores(&self, _: Stores) -> Result<Vec<StoreRecord>, Refusal> {
        self.shard.all_stores().await
    }

    async fn join(&self, call: JoinRequest) -> Result<Joined, Refusal> {
        self.take_in(call, None, FormatSet::KNOWN).await
    }

    async fn join_as(&self, store: StoreId, call: JoinRequest) -> Result<Joined, Refusal> {
        self.take_in(call, Some(store), FormatSet::KNOWN).await
    }

    async fn join_knowing(
        &self,
        store: Option<StoreId>,
        call: JoinRequest,
        formats: u64,
    ) -> Result<Joined, Refusal> {
        self.take_in(call, store, FormatSet(formats)).await
    }

    async fn enroll(&self, call: Enroll) -> Result<Enrolled, Refusal> {
        super::enroll::enroll(&self.shard, call).await
    }

    async fn access(&self, ChangeAccess(change): ChangeAccess) -> Result<Table, Refusal> {
        self.shard.at_coordinator(async move |it| it.change_access(&change).await).await
    }

    async fn security(&self, _: AskSecurity) -> Result<SecurityState, Refusal> {
        Ok(self.shard.0.security.gate.as_ref().map(SecurityState::of).unwrap_or_default())
    }

    async fn maintenance(&self, _: AskMaintenance) -> Result<MaintenanceState, Refusal> {
        maintenance::state(&self.shard).await
    }

    async fn health(&self, call: AskHealth) -> Result<HealthReport, Refusal> {
        let ticket = if call.wants_ticket { tunnel::give_ticket(&self.shard).await } else { None };
        let faults = health::report(&self.shard);
        let mut report = HealthReport { faults, ticket, ..HealthReport::default() };
        self.shard.0.transport.tell_clock(&mut report);
        Ok(report)
    }

    async fn clients(&self, request: ListClients) -> Result<ClientList, Refusal> {
        Ok(clients::serve(&self.shard, request, None).await)
    }

    async fn close_clients(
        &self,
        CloseClients(request): CloseClients,
        room: &AnswerRoom,
    ) -> Result<ClientList, Refusal> {
        Ok(clients::serve(&self.shard, request, Some(room)).await)
    }

    async fn scrub(&self, _: StartScrub) -> Result<(), Refusal> {
        maintenance::start_scrub(&self.shard).await
    }

    async fn store_settings(&self, _: AskStoreSettings) -> Result<SettingsReport, Refusal> {
        Ok(SettingsReport(self.shard.0.live.source()?.describe()))
    }

    async fn reload(&self, call: Reload) -> Result<SettingsReport, Refusal> {
        self.shard.0.live.source()?.reload(call.dry_run).await.map(SettingsReport)
    }

    async fn announce(&self, call: Announce) -> Result<(), Refusal> {
        // The list of addresses is empty if the store leaves the cluster.
        let Announce { store, addresses, .. } = call;
        self.shard.cluster_call(ClusterCall::Announce { store, addresses }).await.map(drop)
    }

    async fn change_peers(&self, call: ChangePeers) -> Result<RegionInfo, Refusal> {
        let ChangePeers { region, changes } = call;
        self.shard.hold_region(region).await;
        let change = async move |shard: Shard| shard.change_peers_here(region, &changes).await;
        self.shard.call(self.shard.core_of(region), change).await.map_err(NoAnswer::for_write)?
    }

    async fn transfer_leader(&self, call: TransferLeader) -> Result<(), Refusal> {
        let TransferLeader { region, to } = call;
        self.shard.hold_region(region).await;
        let transfer = async move |shard: Shard| {
            shard.end_step(region);
            leader_transfer::elect(&shard, region, to).await
        };
        self.shard.call(self.shard.core_of(region), transfer).await.map_err(NoAnswer::for_read)?
    }

    async fn region(&self, FindRegion { stored_key }: FindRegion) -> Result<RegionInfo, Refusal> {
        let route =
            self.shard.router().find(&stored_key).map(|route| (route.core, route.region.id));
        let (core, id) = route.ok_or(Refusal::NoRegionForKey)?;
        let describe = async move |shard: Shard| {
            shard.peer(id).filter(|it| !it.is_uninitialized()).map(|it| shard.describe_peer(&it))
        };
        let found = self.shard.call(core, describe).await.map_err(NoAnswer::for_read)?;
        if let Some(info) = found.filter(|info| info.region.contains(&stored_key)) {
            return Ok(info);
        }
        // The region has just moved or split.
        let regions = self.shard.all_regions().await?;
        let found = regions.into_iter().find(|info| info.region.contains(&stored_key));
        found.ok_or(Refusal::NoRegionForKey)
    }

    async fn introduce(&self, call: Introduce) -> Result<Introduced, Refusal> {
        self.shard.check_receiver(call.cluster, call.to)?;
        self.shard.hear_positions(call).await
    }

    async fn standings(&self, call: AskStandings) -> Result<Vec<Standing>, Refusal> {
        self.shard.check_receiver(call.cluster, call.to)?;
        Ok(self.shard.standings(&call.regions).await)
    }

    async fn timestamp_oracle(&self, _: AskOracle) -> Result<OracleState, Refusal> {
        self.shard.at_coordinator(async move |it| it.describe_oracle().await).await
    }

    async fn scheduler(&self, _: AskScheduler) -> Result<SchedulerState, Refusal> {
        self.shard.at_coordinator(async move |it| it.describe_scheduler().await).await
    }

    async fn explain_region(&self, call: ExplainRegion) -> Result<Explained, Refusal> {
        self.shard.at_coordinator(async move |it| it.explain_region(call.0).await).await
    }

    async fn drain_store(&self, call: DrainStore) -> Result<Drain, Refusal> {
        self.shard.at_coordinator(async move |it| it.drain_store(call).await).await
    }

    async fn settings(&self, change: ChangeSetting) -> Result<Vec<SettingState>, Refusal> {
        self.shard.at_coordinator(async move |it| it.change_setting(change).await).await
    }

    async fn label_store(&self, call: LabelStore) -> Result<(), Refusal> {
        self.shard.at_coordinator(async move |it| it.label_store(call).await).await
    }

    async fn rules(&self, change: ChangeRules) -> Result<Vec<Rule>, Refusal> {
        self.shard.at_coordinator(async move |it| it.change_rules(change).await).await
    }

    async fn rule_options(&self, options: RuleOptions) -> Result<Vec<RuleOptions>, Refusal> {
        self.shard.at_coordinator(async move |it| it.change_rule_options(options).await).await
    }

    async fn load(&self, _: AskLoad) -> Result<StoreLoad, Refusal> {
        let uptime = self.started.elapsed();
        let described = self.shard.call(CoreId(0), load::describe).await;
        let mut load = described.map_err(NoAnswer::for_read)?;
        load.uptime = uptime;
        Ok(load)
    }

    async fn recover(&self, call: Recover) -> Result<(), Refusal> {
        self.shard.recover(call).await
    }

    async fn mend(&self, call: Mend) -> Result<Mended, Refusal> {
        mend::serve(&self.shard, call).await
    }

    async fn scatter(&self, call: Scatter) -> Result<Spread, Refusal> {
        self.shard.at_coordinator(async move |it| it.scatter(call).await).await
    }

    async fn merge(&self, call: MergeRegions) -> Result<(), Refusal> {
        self.shard.at_coordinator(async move |it| it.merge(call).await).await
    }

    async fn borders(&self, call: BorderCauses) -> Result<Vec<Option<SplitCause>>, Refusal> {
        self.shard.at_coordinator(async move |it| it.border_causes(call).await).await
    }

    async fn restores(&self, call: RecordRestore) -> Result<Vec<String>, Refusal> {
        self.shard.at_coordinator(async move |it| it.record_restore(call).await).await
    }

    async fn usage(&self, call: AskUsage) -> Result<UsageReport, Refusal> {
        super::usage::estimate(&self.shard, &self.estimates, call).await
    }

    async fn move_to_core(&self, call: MoveToCore) -> Result<RegionInfo, Refusal> {
        relocate::by_hand(&self.shard, call).await
    }

    async fn open_raw_cursor(&self, call: OpenRawCursor) -> Result<OpenedRawCursor, Refusal> {
        raw_cursor::open(&self.shard, call).await
    }

    async fn read_raw_cursor(
        &self,
        call: ReadRawCursor,
        room: &AnswerRoom,
    ) -> Result<RawCursorPage, Refusal> {
        raw_cursor::read(&self.shard, call, room).await
    }

    async fn check_change(&self, change: CheckChange) -> Result<u64, Refusal> {
        self.shard.check_change(change).await
    }

    async fn cancel_operator(&self, call: CancelOperator) -> Result<(), Refusal> {
        self.shard.at_coordinator(async move |it| it.cancel_operator(call.0).await).await
    }
}

impl Shard {
    /// The core's statistics as lines of text, each `name value`.
    fn statistics(&self) -> Vec<String> {
        let engine = &self.0.engine;
        let cache = engine.cache().stats();
        vec![
            format!("admission_calls {}", self.0.admission.calls()),
            format!("cache {cache:?}"),
            format!("core {}", self.0.core),
            format!("engine {:?}", engine.statistics()),
            format!("held_back {}", self.times_held_back()),
            format!("log_live_bytes {}", engine.log().live_bytes()),
            format!("memtable_bytes {}", engine.memtable_bytes()),
            format!("pressure {:.3}", engine.pressure()),
            format!("regions {}", self.peers().len()),
            format!("regions_merged {}", self.0.regions.merges.merged.get()),
            format!("merges_rolled_back {}", self.0.regions.merges.rolled_back.get()),
            format!("regions_split {}", self.0.metrics.regions_split.get()),
        ]
    }

    /// All stores of the cluster, in the order of their ids. If the system region cannot be asked,
    /// this store's own copy of the list.
    async fn all_stores(&self) -> Result<Vec<StoreRecord>, Refusal> {
        if let Ok(ClusterReply::Stores(records)) = self.cluster_call(ClusterCall::Stores).await {
            return Ok(records);
        }
        let mut records = self.0.transport.stores().records();
        let addresses = self.0.transport.stores().own_addresses();
        records.push(StoreRecord { id: self.0.store, addresses, ..StoreRecord::default() });
        records.cold_sort_by_key(|record| record.id);
        Ok(records)
    }

    /// Changes the members of a region that this core has.
    pub(crate) async fn change_peers_here(
        &self,
        region: RegionId,
        changes: &[PeerChange],
    ) -> Result<RegionInfo, Refusal> {
        self.end_step(region);
        self.change_members(region, changes).await?;
        // A step that has begun meanwhile was planned without this change.
        self.end_step(region);
        let peer = self.peer(region).ok_or(Refusal::RegionNotFound(region))?;
        Ok(self.describe_peer(&peer))
    }
}
