//! The new modules, which offer items of the crate's root under a second path.

#![expect(unused_imports, reason = "the imports are the test")]

use pinion_client::administration::{
    BALANCE_OFF_FOR, CallTimes, ChangePeers, ChangeRules, ChangeSetting, CheckChange, ClockJump,
    ClockReport, CoreLoad, DefectInfo, Drain, DrainStore, Explained, GcBarrier, HotKey, Identity,
    LabelStore, Load, MaintenanceState, MergeRegions, MoveToCore, OperatorInfo, OracleState,
    PeerChange, PeerChangeKind, Placement, RegionId, RegionInfo, RegionRemains, Remains,
    ReplicaLoad, Rule, RuleCheck, RuleOptions, SPLIT_BY_LOAD, SafePointsReport, Scatter,
    SchedulerState, ScrubState, SecurityState, SettingState, SettingUnit, Share, Spread,
    StoreClock, StoreId, StoreInfo, StoreLoad, StorePlacement, StoreRecord, TransferLeader,
    UnmetRule, Zone, uncovered_ranges,
};
use pinion_client::advanced::{
    Atomicity, ClientError, Cluster, Deadlock, Footprint, LockInfo, OperationKind, RawCall,
    RawCursor, RawCursorPage, RawReply, Relayed, Snapshot, ThinClient, ThinTransaction,
    Transaction, TxnOutcome, TxnPage, TxnPair, TxnScan, Version, Watcher, WireError,
};
