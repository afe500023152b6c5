//! What an administrator asks of a store, and a store of the cluster that it joins.

use crate::Refusal;
use crate::convert::{DecodeError, list_length, read_addresses, text, write_addresses};
use crate::generated::admin_capnp as schema;
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;
use crate::number_methods;
use pinion_types::StoreId;
use std::time::Duration;

pub use pinion_scheduler::load::{HotKey, Load};
pub use pinion_scheduler::merge::SplitCause;
pub use pinion_scheduler::plan::{Share, Spread};
pub use pinion_scheduler::rules::{RuleCheck, UnmetRule};
pub use pinion_scheduler::settings::{BALANCE_OFF_FOR, SPLIT_BY_LOAD, Unit as SettingUnit};
pub use pinion_scheduler::{Placement, Rule};
pub use pinion_types::{PeerChange, PeerChangeKind, StoreRecord};

mod access;
mod backups;
mod borders;
mod check;
mod client;
mod clients;
mod gc_holders;
mod health;
mod load;
mod lost_logs;
mod maintenance;
mod merge;
mod oracle;
mod raw_cursor;
mod recover;
mod regions;
mod repair;
mod restores;
mod rule_options;
mod rules;
mod scatter;
mod scheduler;
mod settings;
mod store_settings;
mod stores;
mod time;
mod transactions;
mod usage;
pub use access::{AskSecurity, ChangeAccess, SecurityState};
pub use backups::RecordBackup;
pub use borders::BorderCauses;
pub use check::CheckChange;
pub use clients::client_name;
pub use clients::{ClientInfo, ClientList, ClientOrder, CloseClients, ListClients};
pub use gc_holders::{AskGcHolders, GcHolder};
pub use health::{AskHealth, HealthReport};
pub use load::{AskLoad, CallTimes, CoreLoad, ReplicaLoad, StoreLoad};
pub use load::{read_load, write_load};
pub use lost_logs::{AskStandings, Introduce, Introduced, Standing};
pub use maintenance::{AskMaintenance, MaintenanceState, OversizedRegion, ScrubState, StartScrub};
pub use merge::{MergeRegions, MoveToCore};
pub use oracle::{AskOracle, OracleState, StoreClock};
pub use raw_cursor::{OpenRawCursor, OpenedRawCursor, RawCursorId, RawCursorPage, ReadRawCursor};
pub use recover::{Recover, RecoverStep};
pub use regions::{
    ChangePeers, FindRegion, RegionInfo, RegionPage, Regions, Split, TransferLeader,
};
pub use regions::{read_changes, write_changes};
pub use repair::{RepairAnswer, RepairRequest, RepairStep, StoredPairs, TableDamage};
pub use restores::RecordRestore;
pub use rule_options::RuleOptions;
pub use rules::ChangeRules;
pub use scatter::Scatter;
pub use scheduler::{
    AskScheduler, CancelOperator, DefectInfo, Drain, DrainStore, ExplainRegion, Explained,
    OperatorInfo, SchedulerState, StorePlacement,
};
pub use settings::{ChangeSetting, LabelStore, SettingState};
pub use store_settings::{AskStoreSettings, Reload, SettingsReport};
pub use stores::{Announce, AwaitStores, JoinRequest, Joined, Stores, StoresUpdate, has_wait};
pub use time::{AskCalendar, AskTime};
pub use transactions::{ContendedKey, TxnCounts};
pub use usage::Usage;
pub use usage::{AskUsage, UsageReport};

/// Hands the table of the methods of [`Admin`] to a macro: see [`interface`](crate::interface).
#[macro_export]
macro_rules! admin_methods {
    ($expand:ident, $header:tt) => {
        $expand! {
            $header
            /// The store's regions, in the order of their keys.
            @0 regions(Regions) { need: Regions, audit: never };
            /// Splits the regions that own the keys, at the keys. The regions made and changed.
            @1 split(Split) { need: Admin, audit: split };
            /// Who the store is.
            @2 info(Info) { need: Login, audit: never };
            /// Counters and gauges of the store: one `name value` a line, sorted by name.
            @3 statistics(Statistics) { need: Monitor, audit: never };
            /// The cluster's stores, in the order of their ids.
            @4 stores(Stores) or await_stores(AwaitStores) if has_wait
                { need: Login, cancel: Always, audit: never };
            /// Makes the caller a store of the cluster. A second call with the same token gives the
            /// same answer.
            @5 join(JoinRequest) { need: Store, audit: join };
            /// Notes where the cores of a store listen now.
            @6 announce(Announce) { need: StoreOrAdmin, audit: always };
            /// Changes who keeps a region: all changes or none. The region after that.
            @7 change_peers(ChangePeers) { need: Admin, audit: always };
            /// Makes the region's peer on another store its leader.
            @8 transfer_leader(TransferLeader) { need: Admin, audit: always };
            /// The region that a stored key is in.
            @9 region(FindRegion) { need: Regions, audit: never };
            /// Another store says how far its logs are. Whether they hold all that it has told
            /// before.
            @10 introduce(Introduce) { need: Store, audit: never };
            /// How the store's peers of some regions stand.
            @11 standings(AskStandings) { need: StoreOrAdmin, audit: never };
            /// The state of the timestamp oracle, if the store leads the system region.
            @12 timestamp_oracle(AskOracle) { need: Monitor, audit: never };
            /// What the scheduler knows and does. Only the store that leads the system region
            /// answers this call and those that follow.
            @13 scheduler(AskScheduler) { need: Monitor, audit: never };
            /// Why a region is where it is.
            @14 explain_region(ExplainRegion) { need: Monitor, audit: never };
            /// Moves all replicas of a store to other stores, or ends that.
            @15 drain_store(DrainStore) { need: Admin, audit: always };
            /// Ends what the scheduler does with a region.
            @16 cancel_operator(CancelOperator) { need: Admin, audit: always };
            /// Changes a setting of the scheduler, if one is named. All of them.
            @17 settings(ChangeSetting) { need: Monitor, audit: setting };
            /// Says where a store stands.
            @18 label_store(LabelStore) { need: StoreOrAdmin, audit: always };
            /// A step with which the cluster goes on without stores that are lost.
            @19 recover(Recover) { need: Admin, audit: always };
            /// Changes the scheduler's rules for ranges of keys. All of them.
            @20 rules(ChangeRules) { need: Monitor, audit: rules };
            /// Spreads the regions of a range of keys, or only says how they are spread.
            @21 scatter(Scatter) { need: Admin, audit: always };
            /// Refuses what the change itself would be refused for, and changes nothing. About how
            /// many regions would move because of it.
            @22 check_change(CheckChange) { need: Admin, audit: never };
            /// A store reports the load of its own cores and replicas.
            @23 load(AskLoad) { need: Monitor, audit: never };
            /// Sets the options of a rule, if one is named. Those of all rules.
            @24 rule_options(RuleOptions) { need: Monitor, audit: rule_options };
            /// Merges two neighbouring regions.
            @25 merge(MergeRegions) { need: Admin, audit: always };
            /// Moves the store's replica of a region to another core.
            @26 move_to_core(MoveToCore) { need: Admin, audit: always };
            /// Pins the raw keys of a range within one region, as they are now.
            @27 open_raw_cursor(OpenRawCursor) { need: Admin, audit: raw_cursor };
            /// Reads the next page of those keys.
            @28 read_raw_cursor(ReadRawCursor, call_context)
                { need: Admin, hold: Long, audit: never };
            /// Changes users, roles or tokens. All of them, if the store leads the system region.
            @29 access(ChangeAccess) { need: Admin, audit: access };
            /// How the store is secured.
            @30 security(AskSecurity) { need: Monitor, audit: never };
            /// The state of the store's scrub, and why its writers are slowed.
            @31 maintenance(AskMaintenance) { need: Monitor, audit: never };
            /// Lets the store begin a pass of its scrub.
            @32 scrub(StartScrub) { need: Admin, audit: always };
            /// The faults that the store knows of first hand.
            @33 health(AskHealth) { need: Monitor, audit: never };
            /// Why borders of regions were made. It can also give them a cause.
            @34 borders(BorderCauses) { need: Admin, audit: borders };
            /// Adds or removes the record of an unfinished restore, if one is named. All of them.
            @35 restores(RecordRestore) { need: Monitor, audit: restore };
            /// A step with which the store's replica of a region gets rid of damaged tables.
            @36 mend(RepairRequest) { need: Admin, audit: mend };
            /// The connections of the store's cores.
            @37 clients(ListClients) { need: Monitor, audit: never };
            /// Closes connections, but not the caller's.
            @38 close_clients(CloseClients, call_context) { need: Admin, audit: close_clients };
            /// The settings that are in effect on the store.
            @39 store_settings(AskStoreSettings) { need: Monitor, audit: never };
            /// Lets the store read its file of settings again.
            @40 reload(Reload) { need: Admin, audit: always };
            /// Estimates how much some ranges of keys hold in the whole cluster.
            @41 usage(AskUsage) { need: SomeKey(Read), counted: Usage, audit: never };
            /// Records that a backup is complete, if the store leads the system region.
            @42 record_backup(RecordBackup) { need: Admin, audit: always };
            /// Lists the holders that keep old versions, if the store leads the system region.
            @43 gc_holders(AskGcHolders) { need: Monitor, audit: never };
            /// The cluster's time, as the store knows it.
            @44 time(AskTime) { need: Login, audit: never };
            /// When the timestamps were issued, if the store leads the system region.
            @45 calendar(AskCalendar) { need: Monitor, audit: never };
        }
    };
}

admin_methods!(number_methods, (Admin, schema::admin::Client));

/// Names the interface `Admin`.
#[derive(Clone, Copy, Debug)]
pub struct Admin;

/// Asks who the store is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Info;

impl Call for Info {
    type Params = schema::admin::info_params::Owned;
    type Answer = StoreInfo;

    fn write(&self, _: schema::admin::info_params::Builder<'_>) {}

    fn read(
        _: schema::admin::info_params::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(Self)
    }
}

/// Who a store is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreInfo {
    /// The store's id.
    pub store: StoreId,
    /// The cluster's id.
    pub cluster: u64,
    /// The program's version.
    pub version: String,
    /// How many cores serve.
    pub cores: u16,
    /// Where each core listens, in the order of the cores.
    pub addresses: Vec<String>,
    /// How long it has been serving.
    pub uptime: Duration,
    /// Voters that it gives the regions which it leads, where there are as many stores; 0 if that
    /// is left to the operator.
    pub replicas: u16,
}

impl Answer for StoreInfo {
    type Results = schema::store_info::Owned;

    fn write(&self, mut results: schema::store_info::Builder<'_>) {
        results.set_store_id(self.store.0);
        results.set_cluster_id(self.cluster);
        results.set_version(self.version.as_str());
        results.set_cores(self.cores);
        results.set_uptime_ms(u64::try_from(self.uptime.as_millis()).unwrap_or(u64::MAX));
        results.set_replicas(self.replicas);
        let addresses = results.init_addresses(list_length(self.addresses.len()));
        write_addresses(addresses, &self.addresses);
    }

    fn read(results: schema::store_info::Reader<'_>) -> Result<Result<Self, Refusal>, DecodeError> {
        Ok(Ok(Self {
            store: StoreId(results.get_store_id()),
            cluster: results.get_cluster_id(),
            version: text(results.get_version()?),
            cores: results.get_cores(),
            addresses: read_addresses(results.get_addresses()?)?,
            uptime: Duration::from_millis(results.get_uptime_ms()),
            replicas: results.get_replicas(),
        }))
    }
}

/// Asks for the store's counters and gauges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics;

impl Call for Statistics {
    type Params = schema::admin::statistics_params::Owned;
    type Answer = String;

    fn write(&self, _: schema::admin::statistics_params::Builder<'_>) {}

    fn read(
        _: schema::admin::statistics_params::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(Self)
    }
}

impl Answer for String {
    type Results = schema::admin::statistics_results::Owned;

    fn write(&self, mut results: schema::admin::statistics_results::Builder<'_>) {
        results.set_text(self.as_str());
    }

    fn read(
        results: schema::admin::statistics_results::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        Ok(Ok(text(results.get_text()?)))
    }

    fn words(&self) -> usize {
        self.len() / 8
    }
}
