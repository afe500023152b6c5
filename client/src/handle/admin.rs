//! Estimates of sizes, and the calls of an administrator.

use super::handles;
use crate::{
    ChangeRules, ChangeSetting, CheckChange, ClockReport, Drain, DrainStore, Explained, Identity,
    LabelStore, MaintenanceState, MergeRegions, MoveToCore, OracleState, PeerChange, RegionId,
    RegionInfo, Rule, RuleCheck, RuleOptions, Scatter, SchedulerState, SecurityState, SettingState,
    Spread, StoreId, StoreInfo, StoreLoad, StoreRecord, Usage, Zone,
};
use pinion_security::Table;
use pinion_security::table::Change;

handles! {
    //! # Sizes of ranges

    /// About how many bytes and keys one replica of each range `[start, end)` holds, raw and
    /// transactional keys together. An empty end is no end. The ranges may overlap, and the client
    /// needs the right to read them. It needs no scan, write or quorum; see [`Usage::is_complete`].
    estimate(ranges: &[(Vec<u8>, Vec<u8>)] => ranges.to_vec(), &ranges) -> Vec<Usage>;
    /// The same for the keys with each prefix.
    estimate_prefixes(prefixes: &[Vec<u8>] => prefixes.to_vec(), &prefixes) -> Vec<Usage>;
}

handles! {
    //! # Administration: users and security

    /// Changes users, roles, tokens, limits or quotas; see
    /// [`Cluster::change_access`](crate::Cluster::change_access).
    change_access(change: Change => change, change) -> Table;
    /// Who this client is, and what it may do.
    identity() -> Identity;
    /// How a store is secured.
    security(store: StoreId => store, store) -> SecurityState;
}

handles! {
    //! # Administration: stores, regions and the scheduler

    /// The cluster's stores, in order of their ids, whether or not they can be reached.
    stores() -> Vec<StoreRecord>;
    /// Asks a store for its id, version and uptime. Fails if the store cannot be reached.
    store(store: StoreId => store, store) -> StoreInfo;
    /// Asks a store what its cores and replicas do. Fails if the store cannot be reached.
    store_load(store: StoreId => store, store) -> StoreLoad;
    /// Asks a store for the state of its scrub, and why its writers are slowed.
    maintenance(store: StoreId => store, store) -> MaintenanceState;
    /// Lets a store begin a pass of its scrub: now, or after the pass that is under way.
    scrub(store: StoreId => store, store) -> ();
    /// Every region of the cluster, in order of the keys.
    regions() -> Vec<RegionInfo>;
    /// The region that a raw key is in, as its leader has it.
    region(key: &[u8] => key.to_vec(), &key) -> RegionInfo;
    /// Splits regions at callers' keys. The regions made and changed.
    split_in(zone: Zone => zone, zone, keys: &[Vec<u8>] => keys.to_vec(), &keys) -> Vec<RegionInfo>;
    /// Splits regions at raw keys. The regions made and changed.
    split(keys: &[Vec<u8>] => keys.to_vec(), &keys) -> Vec<RegionInfo>;
    /// Changes who keeps a region: all changes or none. The region after that.
    change_peers(
        region: RegionId => region, region,
        changes: &[PeerChange] => changes.to_vec(), &changes
    ) -> RegionInfo;
    /// Makes a region's peer on a store its leader, and waits until it serves.
    transfer_leader(region: RegionId => region, region, to: StoreId => to, to) -> ();
    /// How the timestamp oracle stands.
    timestamp_oracle() -> OracleState;
    /// Problems with the stores' wall clocks; see
    /// [`Cluster::clock_report`](crate::Cluster::clock_report).
    clock_report() -> ClockReport;
    /// What the scheduler knows of the stores, what is wrong with regions, and what it does.
    scheduler() -> SchedulerState;
    /// Why a region is where it is.
    explain_region(region: RegionId => region, region) -> Explained;
    /// Moves all replicas of a store to other stores, or ends that.
    drain_store(call: DrainStore => call, call) -> Drain;
    /// Changes a setting of the scheduler, if one is named. All of them.
    settings(change: ChangeSetting => change, change) -> Vec<SettingState>;
    /// Changes the scheduler's rules for ranges of keys, if that is asked for. All of them.
    rules(change: ChangeRules => change, change) -> Vec<Rule>;
    /// Sets the options of a rule, if one is named. Returns those of all rules.
    rule_options(options: RuleOptions => options, options) -> Vec<RuleOptions>;
    /// The rules, and the stores that have to meet them: see [`RuleCheck::unmet`].
    rule_check() -> RuleCheck;
    /// Says where a store stands. Voters of a region are kept apart by it.
    label_store(call: LabelStore => call, call) -> ();
    /// Ends what the scheduler does with a region.
    cancel_operator(region: RegionId => region, region) -> ();
    /// Spreads the regions of a range of keys over the stores, or only says how they are spread.
    scatter(call: Scatter => call, call) -> Spread;
    /// Fails if a change would, and changes nothing. About how many regions would move because of
    /// it.
    check_change(change: CheckChange => change, change) -> u64;
}

handles! {
    //! # Administration: merges and cores

    /// Merges two neighbouring regions. The merged region, which has the id of the left one.
    merge(call: MergeRegions => call, call) -> RegionInfo;
    /// Moves a store's replica of a region to another core of that store.
    move_to_core(store: StoreId => store, store, call: MoveToCore => call, call) -> RegionInfo;
}
