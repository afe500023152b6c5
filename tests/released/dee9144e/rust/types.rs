//! Every public type of the client, and the types of their fields.

use super::super::uses::{returns, some};
use bytes::Bytes;
use pinion_capnp::Operation;
use pinion_client::{
    At, Atomicity, BALANCE_OFF_FOR, Blocking, ChangePeers, ChangeRules, ChangeSetting, Changes,
    CheckChange, Client, ClientError, Cluster, ColumnFamily, Condition, DefectInfo, Drain,
    DrainStore, Error, Explained, GcBarrier, LabelStore, LockInfo, OperationKind, OperationResult,
    Operations, OperatorInfo, Options, OracleState, Page, Pairs, PeerChange, PeerChangeKind,
    Placement, RawCall, RawReply, Refusal, RegionId, RegionInfo, RegionRemains, Remaining, Remains,
    Results, Rule, SafePointsReport, Scan, Scatter, SchedulerState, SettingState, SettingUnit,
    Share, Spread, StoreClock, StoreId, StoreInfo, StorePlacement, StoreRecord, Timestamp,
    TransferLeader, TxnOptions, TxnOutcome, TxnRefusal, TxnScan, Version, Zone,
};
use pinion_types::{CoreId, Epoch, LogIndex, Peer, PeerId, PeerRole, Region, Term};
use std::collections::BTreeMap;
use std::fmt::{Debug, Display, LowerHex};
use std::hash::Hash;
use std::net::SocketAddr;
use std::time::Duration;

structs! {
    ChangePeers { region: RegionId, changes: Vec<PeerChange> }
    ChangeSetting { name: String, value: Option<u64> }
    DefectInfo { region: RegionId, what: String }
    Drain {
        is_draining: bool, regions: u64, leaders: u64, used_bytes: u64,
        without_place: Vec<RegionId>,
    }
    DrainStore { store: StoreId, cancel: bool, dry_run: bool, allow_partial: bool }
    Epoch { conf_ver: u64, version: u64 }
    Explained {
        placement: Placement, defect: String, operator: Option<OperatorInfo>,
        stores: Vec<(StoreId, String)>,
    }
    GcBarrier { owner: String, ts: Timestamp, ttl_ms: u64 }
    LabelStore { store: StoreId, labels: BTreeMap<String, String> }
    LockInfo {
        key: Vec<u8>, primary: Vec<u8>, start_ts: Timestamp, ttl_ms: u64, min_commit_ts: Timestamp,
        is_async: bool,
    }
    Operation { family: ColumnFamily, key: &'static [u8], kind: OperationKind<'static> }
    OperatorInfo {
        region: RegionId, reason: String, from: Placement, to: Placement, age: Duration,
        ending: String,
    }
    Options {
        cluster: Option<u64>, call_timeout: Duration, admin_timeout: Duration, calls_max: usize,
        name: String,
    }
    OracleState {
        store: StoreId, now_ms: u64, bound_ms: u64, last: Timestamp, issued: u64,
        clocks: Vec<StoreClock>,
    }
    Page { pairs: Pairs, resume: Option<Vec<u8>> }
    Peer { id: PeerId, store: StoreId, role: PeerRole }
    PeerChange { store: StoreId, kind: PeerChangeKind }
    Region { id: RegionId, start: Vec<u8>, end: Vec<u8>, epoch: Epoch, peers: Vec<Peer> }
    RegionInfo {
        region: Region, core: CoreId, leader: Option<Peer>, term: Term, applied: LogIndex,
        approximate_size_bytes: u64, approximate_keys: u64, peers_pending: Vec<PeerId>,
        is_leader: bool, waits_for_voters: bool, is_damaged: bool,
    }
    RegionRemains {
        region: Region, has_majority: bool, newest: (StoreId, PeerId), keys: (Vec<u8>, Vec<u8>),
    }
    Rule {
        name: String, start: Vec<u8>, end: Vec<u8>, replicas: Option<usize>, voters: Option<usize>,
        apart_by: Option<String>, on: BTreeMap<String, String>,
        leaders_on: BTreeMap<String, String>,
    }
    SafePointsReport { txn: Timestamp, gc: Timestamp, barriers: Vec<GcBarrier> }
    Scan {
        family: ColumnFamily, start: Vec<u8>, end: Vec<u8>, limit: usize, bytes_max: usize,
        reverse: bool, keys_only: bool,
    }
    Scatter { start: Vec<u8>, end: Vec<u8>, dry_run: bool }
    SchedulerState {
        store: StoreId, is_complete: bool, stores: Vec<StorePlacement>,
        operators: Vec<OperatorInfo>, ended: Vec<OperatorInfo>, defects: Vec<DefectInfo>,
        defects_count: u64,
    }
    SettingState { name: String, value: u64, default: u64, unit: SettingUnit, about: String }
    Share { replicas: u64, leaders: u64 }
    Spread { regions: usize, scattering: usize, stores: BTreeMap<StoreId, Share> }
    StoreClock { store: StoreId, ahead_ms: i64 }
    StoreInfo {
        store: StoreId, cluster: u64, version: String, cores: u16, addresses: Vec<String>,
        uptime: Duration, replicas: u16,
    }
    StorePlacement {
        store: StoreId, state: String, condition: String, silence: Duration, capacity_bytes: u64,
        used_bytes: u64, regions: u64, leaders: u64, labels: BTreeMap<String, String>,
        shortages: Vec<String>,
    }
    StoreRecord { id: StoreId, addresses: Vec<String>, version: u64, is_removed: bool }
    TransferLeader { region: RegionId, to: StoreId }
    TxnOptions { strict: bool, timeout: Duration, tries_max: u32, lock_wait: Duration }
    TxnScan { start: Vec<u8>, end: Vec<u8>, limit: usize }
    Version { commit_ts: Timestamp, value: Option<Bytes> }
}

enums! {
    At { Now, Age(Duration), Timestamp(Timestamp) }
    Atomicity { Whole, PerRegion }
    ChangeRules { None, Set(Rule), Remove(String) }
    CheckChange {
        Peers(ChangePeers), Leader(TransferLeader), Setting(ChangeSetting), Rules(ChangeRules),
        Labels(LabelStore),
    }
    ColumnFamily { Default, Lock, Write }
    Condition { Exists, Absent, Equals(Bytes), UnchangedSince(Timestamp) }
    OperationKind { Get, Put { value: &'static [u8], ttl: Option<Duration> }, Delete }
    OperationResult { Done, NotFound, Value(&'static [u8]), Error(&'static Refusal) }
    PeerChangeKind { AddVoter, AddLearner, Remove }
    PeerRole { Voter, Learner, IncomingVoter, DemotingVoter, LeavingVoter }
    RawCall {
        Get { family: ColumnFamily, key: Vec<u8> },
        Put { family: ColumnFamily, key: Vec<u8>, value: Vec<u8>, ttl: Option<Duration> },
        Delete { family: ColumnFamily, key: Vec<u8> },
        Batch { operations: Operations, atomicity: Atomicity },
        DeleteRange { family: ColumnFamily, start: Vec<u8>, end: Vec<u8> }, Scan(Scan),
        CompareAndSwap {
            family: ColumnFamily, key: Vec<u8>, expected: Option<Vec<u8>>, value: Vec<u8>,
            ttl: Option<Duration>
        },
        TimeToLive { family: ColumnFamily, key: Vec<u8> },
    }
    RawReply {
        Value(Option<Bytes>), Done, Results(Results), Page(Page),
        Swap { swapped: bool, previous: Option<Bytes> }, TimeToLive(Remaining),
    }
    Refusal {
        NotLeader { region: RegionId, leader: Option<Peer> }, RegionNotFound(RegionId),
        KeyNotInRegion { key: Vec<u8>, region: RegionId, start: Vec<u8>, end: Vec<u8> },
        EpochNotMatch { current: Vec<Region> }, StaleCommand,
        StoreNotMatch { requested: StoreId, actual: StoreId }, ServerBusy { retry_after: Duration },
        DiskFull, InvalidArgument(String), TooLarge { what: String, limit: u64, got: u64 },
        Corruption { file: String, offset: u64, message: String }, BatchSpansRegions, TimedOut,
        ShuttingDown, Undetermined, ClusterNotMatch { requested: u64, actual: u64 },
        Internal(String),
    }
    Remaining { NotFound, Forever, For(Duration) }
    TxnOutcome { Committed(Timestamp), RolledBack, Alive }
    TxnRefusal {
        Store(Refusal), Locked(LockInfo),
        Conflict { key: Vec<u8>, start_ts: Timestamp, commit_ts: Timestamp }, Committed(Timestamp),
        RolledBack, LockNotFound(Vec<u8>), CommitTsTooLow(Timestamp), ConditionFailed(Vec<u8>),
        RefreshFailed(Vec<u8>), TooOld(Timestamp), FromFuture(Timestamp),
        TooLarge { what: String, limit: u64, got: u64 },
    }
    SettingUnit { Seconds, Milliseconds, Percent, Switch }
    Zone { System, Raw, Transactional }
    Zone { System, Raw, Transactional }
}

variants! {
    ClientError {
        Refused(Refusal), Exception(String), Unimplemented(String), Overloaded(String),
        Closed(String), Io(String), Protocol(String), TimedOut(Duration), TooManyCalls(usize),
    }
}

variants! {
    Error {
        Refused(Refusal), Undetermined(ClientError), Txn(TxnRefusal),
        TxnUndetermined { start_ts: Timestamp, primary: Vec<u8> }, SeveralRegions,
        TimedOut { after: Duration, last: ClientError },
        Unreachable { addresses: Vec<SocketAddr>, last: ClientError },
        OtherCluster { address: SocketAddr, requested: u64, actual: u64 }, Failed(ClientError),
        NoSuchRegion(RegionId), NoSuchStore(StoreId), Machine(String), Ended,
    }
}

traits! {
    [Clone]
        Cluster;
    [Clone + Debug + Default + Eq + Hash + Send + Sync]
        Region;
    [Clone + Debug + Default + Eq + Send + Sync]
        ChangePeers, ChangeRules, ChangeSetting, Changes, DefectInfo, Drain, Explained, GcBarrier,
        LabelStore, Operations, OperatorInfo, Options, OracleState, Page, Pairs, Placement,
        RegionInfo, Results, Rule, SafePointsReport, Scan, Scatter, SchedulerState, Spread,
        StoreInfo, StorePlacement, StoreRecord, TxnOptions;
    [Clone + Debug + Default + Send + Sync]
        Remains;
    [Clone + Debug + Eq + Send + Sync]
        CheckChange, Condition, RawCall, RawReply, RegionRemains, SettingState, TxnScan, Version;
    [Clone + Debug + Eq + std::error::Error + Send + Sync]
        ClientError, Error, LockInfo, Refusal, TxnRefusal;
    [Clone + Send + Sync]
        Client;
    [Copy + Debug + Default + Eq + Hash + Send + Sync]
        Epoch, Peer, PeerRole;
    [Copy + Debug + Default + Eq + Send + Sync]
        Atomicity, DrainStore, Share, TransferLeader, Zone, Zone;
    [Copy + Debug + Default + Ord + Hash + Send + Sync]
        ColumnFamily, Timestamp, RegionId, StoreId;
    [Copy + Debug + Eq + Send + Sync]
        At, Operation, OperationKind, OperationResult, PeerChange, PeerChangeKind, Remaining,
        StoreClock, TxnOutcome, SettingUnit;
    [Copy + Send + Sync]
        Blocking;
    [Display]
        ColumnFamily;
    [Display + From<u64>]
        Timestamp;
    [Display + LowerHex + From<u64>]
        RegionId, StoreId;
    [From<Refusal>]
        ClientError, Error, TxnRefusal;
    [From<std::io::Error>]
        ClientError;
}

const _: (RegionId, StoreId, Timestamp) = (RegionId(1_u64), StoreId(1_u64), Timestamp(1_u64));
const _: (u32, [Timestamp; 2]) = (Timestamp::LOGICAL_BITS, [Timestamp::ZERO, Timestamp::MAX]);
const _: (&str, [ColumnFamily; 3], Epoch) = (BALANCE_OFF_FOR, ColumnFamily::ALL, Epoch::INITIAL);
const _: fn(Remains) = |Remains { reached, missing, regions, lost_ranges, .. }| {
    returns::<[Vec<StoreId>; 2]>([reached, missing]);
    returns::<Vec<RegionRemains>>(regions);
    returns::<Vec<(Vec<u8>, Vec<u8>)>>(lost_ranges);
};
