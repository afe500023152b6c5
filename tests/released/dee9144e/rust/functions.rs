//! Every public function of the client. Those that take a closure are in program.rs.

use super::super::uses::{resolves, resolves_on_any_thread, returns, some, yields};
use bytes::Bytes;
use pinion_capnp::Operation;
use pinion_client::{
    At, Atomicity, Blocking, ChangeRules, ChangeSetting, Changes, CheckChange, Client, Cluster,
    ColumnFamily, Condition, Drain, DrainStore, Error, Explained, GcBarrier, LabelStore, LockInfo,
    OperationResult, Operations, Options, OracleState, Page, Pairs, PeerChange, Placement, RawCall,
    RawReply, Refusal, RegionId, RegionInfo, RegionRemains, Remaining, Remains, Results, Rule,
    SafePointsReport, Scan, Scatter, SchedulerState, SettingState, Snapshot, Spread, StoreId,
    StoreInfo, StoreRecord, Timestamp, Transaction, TxnOptions, TxnOutcome, TxnScan, Version, Zone,
};
use pinion_scheduler::StepKind;
use pinion_types::{Epoch, EpochCheck, Peer, PeerRole, Region};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

type Result<T> = std::result::Result<T, Error>;

functions! { returns, Blocking {
    stores(&Blocking) -> Result<Vec<StoreRecord>>;
    store(&Blocking, StoreId) -> Result<StoreInfo>;
    regions(&Blocking) -> Result<Vec<RegionInfo>>;
    region(&Blocking, &[u8]) -> Result<RegionInfo>;
    split_in(&Blocking, Zone, &[Vec<u8>]) -> Result<Vec<RegionInfo>>;
    split(&Blocking, &[Vec<u8>]) -> Result<Vec<RegionInfo>>;
    change_peers(&Blocking, RegionId, &[PeerChange]) -> Result<RegionInfo>;
    transfer_leader(&Blocking, RegionId, StoreId) -> Result<()>;
    timestamp_oracle(&Blocking) -> Result<OracleState>;
    scheduler(&Blocking) -> Result<SchedulerState>;
    explain_region(&Blocking, RegionId) -> Result<Explained>;
    drain_store(&Blocking, DrainStore) -> Result<Drain>;
    settings(&Blocking, ChangeSetting) -> Result<Vec<SettingState>>;
    rules(&Blocking, ChangeRules) -> Result<Vec<Rule>>;
    label_store(&Blocking, LabelStore) -> Result<()>;
    cancel_operator(&Blocking, RegionId) -> Result<()>;
    scatter(&Blocking, Scatter) -> Result<Spread>;
    check_change(&Blocking, CheckChange) -> Result<u64>;
    get(&Blocking, ColumnFamily, &[u8]) -> Result<Option<Bytes>>;
    put(&Blocking, ColumnFamily, &[u8], &[u8], Option<Duration>) -> Result<()>;
    delete(&Blocking, ColumnFamily, &[u8]) -> Result<()>;
    compare_and_swap(&Blocking, ColumnFamily, &[u8], Option<&[u8]>, &[u8], Option<Duration>)
        -> Result<(bool, Option<Bytes>)>;
    time_to_live(&Blocking, ColumnFamily, &[u8]) -> Result<Remaining>;
    batch(&Blocking, Operations) -> Result<Results>;
    run_batch(&Blocking, Operations, Atomicity) -> Result<Results>;
    batch_get(&Blocking, ColumnFamily, &[Vec<u8>]) -> Result<Results>;
    batch_put(&Blocking, Operations) -> Result<()>;
    batch_delete(&Blocking, ColumnFamily, &[Vec<u8>]) -> Result<()>;
    scan(&Blocking, Scan) -> Result<Page>;
    delete_range(&Blocking, ColumnFamily, &[u8], &[u8]) -> Result<()>;
    atomic_write(&Blocking, Changes) -> Result<Timestamp>;
    timestamp(&Blocking) -> Result<Timestamp>;
    txn_outcome(&Blocking, Timestamp, &[u8]) -> Result<Option<Timestamp>>;
    finish_cleanups(&Blocking) -> Result<()>;
}}

functions! { returns, Changes {
    put(Changes, &[u8], &[u8]) -> Changes;
    delete(Changes, &[u8]) -> Changes;
    put_if(Changes, Condition, &[u8], &[u8]) -> Changes;
    delete_if(Changes, Condition, &[u8]) -> Changes;
    check(Changes, Condition, &[u8]) -> Changes;
}}

functions! { resolves_on_any_thread, Client {
    connect(&[SocketAddr], Options) -> Result<Client>;
    stores(&Client) -> Result<Vec<StoreRecord>>;
    store(&Client, StoreId) -> Result<StoreInfo>;
    regions(&Client) -> Result<Vec<RegionInfo>>;
    region(&Client, &[u8]) -> Result<RegionInfo>;
    split_in(&Client, Zone, &[Vec<u8>]) -> Result<Vec<RegionInfo>>;
    split(&Client, &[Vec<u8>]) -> Result<Vec<RegionInfo>>;
    change_peers(&Client, RegionId, &[PeerChange]) -> Result<RegionInfo>;
    transfer_leader(&Client, RegionId, StoreId) -> Result<()>;
    timestamp_oracle(&Client) -> Result<OracleState>;
    scheduler(&Client) -> Result<SchedulerState>;
    explain_region(&Client, RegionId) -> Result<Explained>;
    drain_store(&Client, DrainStore) -> Result<Drain>;
    settings(&Client, ChangeSetting) -> Result<Vec<SettingState>>;
    rules(&Client, ChangeRules) -> Result<Vec<Rule>>;
    label_store(&Client, LabelStore) -> Result<()>;
    cancel_operator(&Client, RegionId) -> Result<()>;
    scatter(&Client, Scatter) -> Result<Spread>;
    check_change(&Client, CheckChange) -> Result<u64>;
    get(&Client, ColumnFamily, &[u8]) -> Result<Option<Bytes>>;
    put(&Client, ColumnFamily, &[u8], &[u8], Option<Duration>) -> Result<()>;
    delete(&Client, ColumnFamily, &[u8]) -> Result<()>;
    compare_and_swap(&Client, ColumnFamily, &[u8], Option<&[u8]>, &[u8], Option<Duration>)
        -> Result<(bool, Option<Bytes>)>;
    time_to_live(&Client, ColumnFamily, &[u8]) -> Result<Remaining>;
    batch(&Client, Operations) -> Result<Results>;
    run_batch(&Client, Operations, Atomicity) -> Result<Results>;
    batch_get(&Client, ColumnFamily, &[Vec<u8>]) -> Result<Results>;
    batch_put(&Client, Operations) -> Result<()>;
    batch_delete(&Client, ColumnFamily, &[Vec<u8>]) -> Result<()>;
    scan(&Client, Scan) -> Result<Page>;
    delete_range(&Client, ColumnFamily, &[u8], &[u8]) -> Result<()>;
    atomic_write(&Client, Changes) -> Result<Timestamp>;
    timestamp(&Client) -> Result<Timestamp>;
    txn_outcome(&Client, Timestamp, &[u8]) -> Result<Option<Timestamp>>;
    finish_cleanups(&Client) -> Result<()>;
}}

functions! { returns, Client {
    connect_blocking(&[SocketAddr], Options) -> Result<Client>;
    blocking(&Client) -> Blocking;
    id(&Client) -> u64;
}}

functions! { resolves, Cluster {
    stores(&Cluster) -> Result<Vec<StoreRecord>>;
    store(&Cluster, StoreId) -> Result<StoreInfo>;
    regions(&Cluster) -> Result<Vec<RegionInfo>>;
    region(&Cluster, &[u8]) -> Result<RegionInfo>;
    split(&Cluster, &[Vec<u8>]) -> Result<Vec<RegionInfo>>;
    split_in(&Cluster, Zone, &[Vec<u8>]) -> Result<Vec<RegionInfo>>;
    change_peers(&Cluster, RegionId, &[PeerChange]) -> Result<RegionInfo>;
    transfer_leader(&Cluster, RegionId, StoreId) -> Result<()>;
    remove_store(&Cluster, StoreId) -> Result<()>;
    check_removal(&Cluster, StoreId) -> Result<()>;
    timestamp_oracle(&Cluster) -> Result<OracleState>;
    scheduler(&Cluster) -> Result<SchedulerState>;
    explain_region(&Cluster, RegionId) -> Result<Explained>;
    drain_store(&Cluster, DrainStore) -> Result<Drain>;
    settings(&Cluster, ChangeSetting) -> Result<Vec<SettingState>>;
    rules(&Cluster, ChangeRules) -> Result<Vec<Rule>>;
    label_store(&Cluster, LabelStore) -> Result<()>;
    cancel_operator(&Cluster, RegionId) -> Result<()>;
    scatter(&Cluster, Scatter) -> Result<Spread>;
    check_change(&Cluster, CheckChange) -> Result<u64>;
    connect(&[SocketAddr], Options) -> Result<Cluster>;
    get(&Cluster, ColumnFamily, &[u8]) -> Result<Option<Bytes>>;
    put(&Cluster, ColumnFamily, &[u8], &[u8], Option<Duration>) -> Result<()>;
    delete(&Cluster, ColumnFamily, &[u8]) -> Result<()>;
    compare_and_swap(&Cluster, ColumnFamily, &[u8], Option<&[u8]>, &[u8], Option<Duration>)
        -> Result<(bool, Option<Bytes>)>;
    time_to_live(&Cluster, ColumnFamily, &[u8]) -> Result<Remaining>;
    call(&Cluster, RawCall) -> Result<RawReply>;
    batch(&Cluster, Operations) -> Result<Results>;
    batch_get(&Cluster, ColumnFamily, &[Vec<u8>]) -> Result<Results>;
    batch_put(&Cluster, Operations) -> Result<()>;
    batch_delete(&Cluster, ColumnFamily, &[Vec<u8>]) -> Result<()>;
    run_batch(&Cluster, Operations, Atomicity) -> Result<Results>;
    scan(&Cluster, Scan) -> Result<Page>;
    delete_range(&Cluster, ColumnFamily, &[u8], &[u8]) -> Result<()>;
    remains(&Cluster) -> Result<Remains>;
    recover(&Cluster, &[StoreId]) -> Result<Cluster>;
    check_recovery(&Cluster, &[StoreId]) -> Result<()>;
    begin(&Cluster, TxnOptions) -> Result<Transaction>;
    atomic_write(&Cluster, Changes) -> Result<Timestamp>;
    txn_outcome(&Cluster, Timestamp, &[u8]) -> Result<Option<Timestamp>>;
    locks(&Cluster, Timestamp, usize) -> Result<Vec<LockInfo>>;
    resolve(&Cluster, &LockInfo) -> Result<TxnOutcome>;
    roll_back_key(&Cluster, &LockInfo) -> Result<()>;
    finish_cleanups(&Cluster) -> Result<()>;
    snapshot(&Cluster, At) -> Result<Snapshot>;
    timestamp(&Cluster) -> Result<Timestamp>;
    timestamps(&Cluster, u32) -> Result<RangeInclusive<Timestamp>>;
    safe_points(&Cluster) -> Result<SafePointsReport>;
    set_gc_barrier(&Cluster, GcBarrier) -> Result<SafePointsReport>;
    history(&Cluster, &[u8], usize) -> Result<Vec<Version>>;
}}

functions! { returns, Cluster {
    id(&Cluster) -> u64;
    busy_count(&Cluster) -> u64;
    with_timeout(&Cluster, Duration) -> Cluster;
    with_own_connections(&Cluster) -> Cluster;
}}

functions! { returns, ColumnFamily {
    as_byte(ColumnFamily) -> u8;
    from_byte(u8) -> Option<ColumnFamily>;
    name(ColumnFamily) -> &'static str;
    from_name(&str) -> Option<ColumnFamily>;
}}

functions! { returns, Epoch {
    matches(Epoch, Epoch, EpochCheck) -> bool;
    is_stale(Epoch, Epoch) -> bool;
}}

functions! { returns, Error {
    is_undetermined(&Error) -> bool;
    is_retryable(&Error) -> bool;
}}

functions! { returns, LockInfo {
    is_expired(&LockInfo, Timestamp) -> bool;
}}

functions! { returns, Operations {
    with_capacity(usize, usize) -> Operations;
    get(&mut Operations, ColumnFamily, &[u8]) -> ();
    put(&mut Operations, ColumnFamily, &[u8], &[u8], Option<Duration>) -> ();
    delete(&mut Operations, ColumnFamily, &[u8]) -> ();
    push(&mut Operations, Operation) -> ();
    len(&Operations) -> usize;
    is_empty(&Operations) -> bool;
    size_bytes(&Operations) -> usize;
    at(&Operations, usize) -> Operation;
}}

functions! { yields, Operations {
    iter(&Operations) -> Operation;
}}

functions! { returns, Pairs {
    with_capacity(usize, usize) -> Pairs;
    push(&mut Pairs, &[u8], &[u8]) -> ();
    len(&Pairs) -> usize;
    is_empty(&Pairs) -> bool;
    size_bytes(&Pairs) -> usize;
}}

functions! { yields, Pairs {
    iter(&Pairs) -> (&[u8], &[u8]);
}}

functions! { returns, PeerRole {
    is_voter_incoming(PeerRole) -> bool;
    is_voter_outgoing(PeerRole) -> bool;
}}

functions! { returns, Placement {
    new(Vec<StoreId>, Vec<StoreId>, Option<StoreId>) -> Placement;
    of(&Region, Option<StoreId>) -> Placement;
    leader(&Placement) -> Option<StoreId>;
    count(&Placement) -> usize;
    has(&Placement, StoreId) -> bool;
    has_voter(&Placement, StoreId) -> bool;
    changes_to(&Placement, &Placement) -> Vec<PeerChange>;
    next_step(&Placement, &Placement) -> Option<StepKind>;
}}

functions! { yields, Placement {
    stores(&Placement) -> StoreId;
    voters(&Placement) -> StoreId;
    learners(&Placement) -> StoreId;
}}

functions! { returns, RawCall {
    is_write(&RawCall) -> bool;
}}

functions! { returns, Refusal {
    invalid(&str) -> Refusal;
}}

functions! { returns, Region {
    contains(&Region, &[u8]) -> bool;
    contains_inclusive(&Region, &[u8]) -> bool;
    contains_exclusive(&Region, &[u8]) -> bool;
    is_joint(&Region) -> bool;
    peer_on(&Region, StoreId) -> Option<Peer>;
    has_quorum(&Region, fn(&Peer) -> bool) -> bool;
}}

functions! { returns, Remains {
    is_whole(&Remains) -> bool;
}}

functions! { yields, Remains {
    stopped(&Remains) -> &RegionRemains;
}}

functions! { returns, Results {
    new(usize) -> Results;
    done(usize) -> Results;
    set_done(&mut Results, usize) -> ();
    set_not_found(&mut Results, usize) -> ();
    set_value(&mut Results, usize, &[u8]) -> ();
    set_error(&mut Results, usize, Refusal) -> ();
    len(&Results) -> usize;
    is_empty(&Results) -> bool;
    size_bytes(&Results) -> usize;
    at(&Results, usize) -> OperationResult;
    first_error(&Results) -> Option<&Refusal>;
}}

functions! { yields, Results {
    iter(&Results) -> OperationResult;
}}

functions! { returns, Rule {
    covers(&Rule, &[u8], &[u8]) -> bool;
}}

functions! { resolves, Snapshot {
    get(&Snapshot, &[u8]) -> Result<Option<Bytes>>;
    batch_get(&Snapshot, &[Vec<u8>]) -> Result<Vec<Option<Bytes>>>;
    scan(&Snapshot, TxnScan) -> Result<Vec<(Vec<u8>, Bytes)>>;
}}

functions! { returns, Snapshot {
    read_ts(&Snapshot) -> Timestamp;
}}

functions! { returns, Timestamp {
    from_ms(u64) -> Timestamp;
    physical_ms(Timestamp) -> u64;
    logical(Timestamp) -> u64;
    next(Timestamp) -> Timestamp;
    plus_ms(Timestamp, u64) -> Timestamp;
    minus_ms(Timestamp, u64) -> Timestamp;
}}

functions! { resolves, Transaction {
    get(&Transaction, &[u8]) -> Result<Option<Bytes>>;
    batch_get(&Transaction, &[Vec<u8>]) -> Result<Vec<Option<Bytes>>>;
    scan(&Transaction, TxnScan) -> Result<Vec<(Vec<u8>, Bytes)>>;
    commit(Transaction) -> Result<Timestamp>;
}}

functions! { returns, Transaction {
    start_ts(&Transaction) -> Timestamp;
    put(&Transaction, &[u8], &[u8]) -> Result<()>;
    delete(&Transaction, &[u8]) -> Result<()>;
    check(&Transaction, &[u8]) -> Result<()>;
    rollback(Transaction) -> ();
}}

functions! { returns, Zone {
    prefix(Zone) -> u8;
    stored(Zone, &[u8]) -> Vec<u8>;
    stored_start(Zone, &[u8]) -> Vec<u8>;
    end(Zone) -> [u8; 1];
    caller_key(Zone, &[u8]) -> Option<&[u8]>;
    prefix(Zone) -> u8;
    stored(Zone, &[u8]) -> Vec<u8>;
    stored_start(Zone, &[u8]) -> Vec<u8>;
    stored_in(Zone, &[u8], &mut Vec<u8>) -> &[u8];
    end(Zone) -> [u8; 1];
    caller_key(Zone, &[u8]) -> Option<&[u8]>;
}}

const _: fn(&Condition) -> bool = |condition| condition.holds::<Bytes>(None, Timestamp::ZERO);
const _: Timestamp = Timestamp::from_ms(1).next().plus_ms(1).minus_ms(1);
