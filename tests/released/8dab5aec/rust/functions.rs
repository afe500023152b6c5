//! The client's new public functions. Those that take a closure are in program.rs.

use super::super::uses::{resolves, resolves_on_any_thread, returns, some, yields};
use bytes::Bytes;
use futures_util::future::{BoxFuture, LocalBoxFuture};
use futures_util::stream::BoxStream;
use pinion_capnp::txn::hosted::Begin;
use pinion_capnp::txn::{Found, InRegion};
use pinion_client::security::table::Change;
use pinion_client::security::{Certificate, Gate, Rights, Table};
use pinion_client::{
    At, Blocking, BlockingSnapshot, BlockingTransaction, CallTimes, Changes, Client, ClientBuilder,
    ClockReport, Cluster, ColumnFamily, Commit, Commits, Credentials, Error, Event, EventKind,
    Footprint, Identity, Load, LoadError, LoadOptions, MergeRegions, MoveToCore, Operation,
    Options, RawCall, RawCursor, RawCursorPage, RawReply, Refusal, RegionInfo, Relayed, Results,
    Rule, RuleCheck, RuleOptions, Scan, ScanIter, ScanStream, SecurityState, SendSnapshot,
    SendTransaction, SendWatcher, Snapshot, StoreId, StoreLoad, ThinClient, ThinTransaction,
    Timestamp, Transaction, TxnOptions, TxnPage, TxnRange, TxnScan, UnmetRule, WatchBatch,
    WatchFrom, WatchRange, Watcher, uncovered_ranges,
};
use pinion_runtime::Instant;
use pinion_txn::compute::Edit;
use pinion_txn::{Key, Mutation};
use pinion_types::Region;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

type Result<T, E = Error> = std::result::Result<T, E>;

functions! { returns, Blocking {
    begin(&Blocking, TxnOptions) -> Result<BlockingTransaction>;
    snapshot(&Blocking, At) -> Result<BlockingSnapshot>;
    snapshot_within(&Blocking, Duration) -> Result<BlockingSnapshot>;
    bulk_load(&Blocking, LoadOptions, Vec<(String, Bytes)>) -> Result<usize, LoadError>;
    scan_iter(&Blocking, Scan) -> ScanIter<'static>;
    watch(&Blocking, &WatchRange, WatchFrom) -> Result<SendWatcher>;
    change_access(&Blocking, Change) -> Result<Table>;
    identity(&Blocking) -> Result<Identity>;
    security(&Blocking, StoreId) -> Result<SecurityState>;
    store_load(&Blocking, StoreId) -> Result<StoreLoad>;
    rule_options(&Blocking, RuleOptions) -> Result<Vec<RuleOptions>>;
    rule_check(&Blocking) -> Result<RuleCheck>;
    merge(&Blocking, MergeRegions) -> Result<RegionInfo>;
    move_to_core(&Blocking, StoreId, MoveToCore) -> Result<RegionInfo>;
    clock_report(&Blocking) -> Result<ClockReport>;
    delete_txn_range(&Blocking, &[u8], &[u8]) -> Result<u64>;
}}

functions! { returns, BlockingSnapshot {
    read_ts(&BlockingSnapshot) -> Timestamp;
    set_from_replicas(&mut BlockingSnapshot, bool) -> ();
    get(&BlockingSnapshot, &[u8]) -> Result<Option<Bytes>>;
    batch_get(&BlockingSnapshot, &[Vec<u8>]) -> Result<Vec<Option<Bytes>>>;
    scan(&BlockingSnapshot, TxnRange) -> ScanIter;
}}

functions! { returns, BlockingTransaction {
    start_ts(&BlockingTransaction) -> Timestamp;
    put(&BlockingTransaction, &[u8], &[u8]) -> Result<()>;
    delete(&BlockingTransaction, &[u8]) -> Result<()>;
    check(&BlockingTransaction, &[u8]) -> Result<()>;
    compute(&BlockingTransaction, &[u8], Operation) -> Result<()>;
    lock(&BlockingTransaction, &[Vec<u8>]) -> Result<Vec<Option<Bytes>>>;
    set_serializable(&BlockingTransaction, bool) -> ();
    set_pessimistic(&BlockingTransaction, bool) -> ();
    set_from_replicas(&BlockingTransaction, bool) -> ();
    commit(BlockingTransaction) -> Result<Timestamp>;
    rollback(BlockingTransaction) -> ();
    get(&BlockingTransaction, &[u8]) -> Result<Option<Bytes>>;
    batch_get(&BlockingTransaction, &[Vec<u8>]) -> Result<Vec<Option<Bytes>>>;
    scan(&BlockingTransaction, TxnRange) -> ScanIter;
}}

functions! { returns, CallTimes {
    count(&CallTimes) -> u64;
}}

functions! { returns, Changes {
    compute(Changes, &[u8], Operation) -> Changes;
}}

functions! { resolves_on_any_thread, Client {
    snapshot(&Client, At) -> Result<SendSnapshot>;
    snapshot_within(&Client, Duration) -> Result<SendSnapshot>;
    begin(&Client, TxnOptions) -> Result<SendTransaction>;
    watch(&Client, &WatchRange, WatchFrom) -> Result<SendWatcher>;
    change_access(&Client, Change) -> Result<Table>;
    identity(&Client) -> Result<Identity>;
    security(&Client, StoreId) -> Result<SecurityState>;
    store_load(&Client, StoreId) -> Result<StoreLoad>;
    rule_options(&Client, RuleOptions) -> Result<Vec<RuleOptions>>;
    rule_check(&Client) -> Result<RuleCheck>;
    merge(&Client, MergeRegions) -> Result<RegionInfo>;
    move_to_core(&Client, StoreId, MoveToCore) -> Result<RegionInfo>;
    clock_report(&Client) -> Result<ClockReport>;
    delete_txn_range(&Client, &[u8], &[u8]) -> Result<u64>;
}}

functions! { returns, Client {
    builder([&str; 1]) -> ClientBuilder;
    scan_stream(&Client, Scan) -> ScanStream<'static>;
}}

functions! { resolves_on_any_thread, ClientBuilder {
    connect(ClientBuilder) -> Result<Client>;
}}

functions! { returns, ClientBuilder {
    options(ClientBuilder, Options) -> ClientBuilder;
    credentials(ClientBuilder, Credentials) -> ClientBuilder;
    connect_blocking(ClientBuilder) -> Result<Client>;
}}

functions! { resolves, Cluster {
    change_access(&Cluster, Change) -> Result<Table>;
    identity(&Cluster) -> Result<Identity>;
    security(&Cluster, StoreId) -> Result<SecurityState>;
    store_load(&Cluster, StoreId) -> Result<StoreLoad>;
    rule_options(&Cluster, RuleOptions) -> Result<Vec<RuleOptions>>;
    rule_check(&Cluster) -> Result<RuleCheck>;
    message_bytes_max(&Cluster) -> Result<Option<usize>>;
    merge(&Cluster, MergeRegions) -> Result<RegionInfo>;
    move_to_core(&Cluster, StoreId, MoveToCore) -> Result<RegionInfo>;
    raw_cursor(&Cluster, &[u8], &[u8]) -> Result<RawCursor>;
    clock_report(&Cluster) -> Result<ClockReport>;
    delete_txn_range(&Cluster, &[u8], &[u8]) -> Result<u64>;
    delete_txn_page(&Cluster, &[u8], &[u8], Duration) -> Result<(u64, Option<Vec<u8>>)>;
    write_all(&Cluster, &[Mutation], Duration, Duration) -> Result<Timestamp>;
    edit_all(&Cluster, &[Edit], Duration, Duration) -> Result<Timestamp>;
    snapshot_within(&Cluster, Duration) -> Result<Snapshot>;
    watch(&Cluster, &WatchRange, WatchFrom) -> Result<Watcher>;
}}

functions! { returns, Cluster {
    check_is_monitor(&Cluster) -> Result<()>;
    certificate(&Cluster) -> Option<Certificate>;
    connect_with(&[SocketAddr], Options, Credentials) -> LocalBoxFuture<'_, Result<Cluster>>;
    limit_gathered_bytes(&Cluster, usize) -> ();
    limit_batch_get_bytes(&Cluster, usize) -> ();
}}

functions! { returns, Commits {
    push(&mut Commits, WatchBatch) -> Vec<Commit>;
}}

functions! { returns, Event {
    new(Vec<u8>, EventKind) -> Event;
    byte_len(&Event) -> usize;
}}

functions! { returns, Footprint {
    byte_len(&Footprint) -> usize;
}}

functions! { returns, Load {
    has_calls(Load) -> bool;
    replica_us(Load) -> u64;
}}

functions! { returns, LoadOptions {
    family(LoadOptions, ColumnFamily) -> LoadOptions;
    ttl(LoadOptions, Duration) -> LoadOptions;
    batch_bytes_max(LoadOptions, usize) -> LoadOptions;
    batch_pairs_max(LoadOptions, usize) -> LoadOptions;
}}

functions! { returns, Operation {
    add(i64) -> Operation;
    add_within(i64, RangeInclusive<i64>) -> Operation;
    append(&[u8]) -> Operation;
    max(i64) -> Operation;
    min(i64) -> Operation;
    byte_len(&Operation) -> usize;
}}

functions! { resolves, RawCursor {
    next_page(&mut RawCursor, u32) -> Result<Option<RawCursorPage>>;
}}

functions! { returns, RawCursor {
    end(&RawCursor) -> &[u8];
}}

functions! { returns, RawCursorPage {
    with_capacity(ColumnFamily, usize) -> RawCursorPage;
    push(&mut RawCursorPage, &[u8], &[u8], Option<u64>) -> ();
    size_bytes(&RawCursorPage) -> usize;
}}

functions! { yields, RawCursorPage {
    pairs(&RawCursorPage) -> (&[u8], &[u8], Option<u64>);
}}

functions! { returns, Results {
    reserve(&mut Results, usize) -> ();
}}

functions! { returns, RuleCheck {
    unmet(&RuleCheck) -> Vec<UnmetRule>;
    unmet_in(&RuleCheck, &[&Region]) -> Vec<UnmetRule>;
    rule_for(&RuleCheck, &Region) -> Option<&Rule>;
    allows(&RuleCheck, &Rule, StoreId) -> bool;
    prefers(&RuleCheck, &Rule, StoreId) -> bool;
}}

functions! { returns, RuleOptions {
    new(&str) -> RuleOptions;
    split_by_load(RuleOptions, bool) -> RuleOptions;
}}

functions! { returns, SecurityState {
    of(&Gate) -> SecurityState;
}}

functions! { resolves_on_any_thread, SendSnapshot {
    get(&SendSnapshot, &[u8]) -> Result<Option<Bytes>>;
    batch_get(&SendSnapshot, &[Vec<u8>]) -> Result<Vec<Option<Bytes>>>;
}}

functions! { returns, SendSnapshot {
    read_ts(&SendSnapshot) -> Timestamp;
    set_from_replicas(&mut SendSnapshot, bool) -> ();
    scan(&SendSnapshot, TxnRange) -> ScanStream<'static>;
}}

functions! { resolves_on_any_thread, SendTransaction {
    get(&SendTransaction, &[u8]) -> Result<Option<Bytes>>;
    batch_get(&SendTransaction, &[Vec<u8>]) -> Result<Vec<Option<Bytes>>>;
    commit(SendTransaction) -> Result<Timestamp>;
    compute(&SendTransaction, &[u8], Operation) -> Result<()>;
    lock(&SendTransaction, &[Vec<u8>]) -> Result<Vec<Option<Bytes>>>;
}}

functions! { returns, SendTransaction {
    start_ts(&SendTransaction) -> Timestamp;
    scan(&SendTransaction, TxnRange) -> ScanStream;
    put(&SendTransaction, &[u8], &[u8]) -> Result<()>;
    delete(&SendTransaction, &[u8]) -> Result<()>;
    check(&SendTransaction, &[u8]) -> Result<()>;
    set_serializable(&SendTransaction, bool) -> ();
    set_pessimistic(&SendTransaction, bool) -> ();
    set_from_replicas(&SendTransaction, bool) -> ();
    rollback(SendTransaction) -> ();
}}

functions! { resolves_on_any_thread, SendWatcher {
    next(&mut SendWatcher) -> Result<WatchBatch>;
}}

functions! { returns, SendWatcher {
    next_blocking(&mut SendWatcher) -> Result<WatchBatch>;
    mark(&SendWatcher) -> Timestamp;
    position(&SendWatcher) -> &[u8];
}}

functions! { resolves, Snapshot {
    versions(&Snapshot, &[Key]) -> Result<Vec<Found>>;
    scan_page(&Snapshot, &TxnRange) -> Result<TxnPage>;
}}

functions! { returns, Snapshot {
    set_from_replicas(&Snapshot, bool) -> ();
    with_deadline(Snapshot, Instant) -> Snapshot;
}}

functions! { resolves, ThinClient {
    connect(SocketAddr, Duration) -> Result<ThinClient>;
    connect_with(SocketAddr, Duration, &Credentials) -> Result<ThinClient>;
    call(&ThinClient, RawCall) -> Result<RawReply>;
    atomic_write(&ThinClient, Changes) -> Result<Timestamp>;
}}

functions! { returns, ThinClient {
    begin(&ThinClient) -> Result<ThinTransaction>;
    begin_with(&ThinClient, fn(&mut Begin)) -> Result<ThinTransaction>;
}}

functions! { resolves, ThinTransaction {
    get(&ThinTransaction, [&[u8]; 2]) -> Result<[Option<Bytes>; 2]>;
    scan(&ThinTransaction, TxnScan) -> Result<Vec<(Vec<u8>, Bytes)>>;
    commit(ThinTransaction) -> Result<Timestamp>;
    try_commit(&ThinTransaction) -> Result<Timestamp>;
}}

functions! { returns, ThinTransaction {
    put(&ThinTransaction, &[u8], &[u8]) -> ();
    compute(&ThinTransaction, &[u8], Operation) -> ();
    restart(&ThinTransaction) -> ();
}}

functions! { resolves, Transaction {
    versions(&Transaction, Vec<Key>) -> Result<Vec<Found>>;
    lock(&Transaction, &[Vec<u8>]) -> Result<Vec<Option<Bytes>>>;
    lock_versions(&Transaction, Vec<Key>) -> Result<Vec<Found>>;
    wait_for_locks(&Transaction, Vec<Key>) -> Result<()>;
    scan_page(&Transaction, &TxnRange) -> Result<TxnPage>;
    commit_or_footprint(Transaction) -> Result<Timestamp, (Error, Footprint)>;
    follow(&Transaction, Footprint) -> Result<()>;
}}

functions! { returns, Transaction {
    with_deadline(Transaction, Instant) -> Transaction;
    read_ts(&Transaction) -> Timestamp;
    set_serializable(&Transaction, bool) -> ();
    set_from_replicas(&Transaction, bool) -> ();
    compute(&Transaction, &[u8], Operation) -> Result<()>;
    edit(&Transaction, Edit) -> Result<()>;
    act_for(&Transaction, Rc<Rights>) -> ();
    writable(&Transaction, Vec<Key>) -> Vec<Key>;
    mutate(&Transaction, Mutation) -> Result<()>;
    set_pessimistic(&Transaction, bool) -> ();
    kept_bytes(&Transaction) -> usize;
    into_footprint(Transaction) -> Footprint;
}}

functions! { returns, TxnRange {
    new(&[u8], &[u8]) -> TxnRange;
    reverse(TxnRange, bool) -> TxnRange;
    keys_only(TxnRange, bool) -> TxnRange;
    limit(TxnRange, usize) -> TxnRange;
    bytes_max(TxnRange, usize) -> TxnRange;
    after(&TxnRange, &TxnPage) -> Option<TxnRange>;
}}

functions! { returns, WatchBatch {
    new(Vec<Event>, Timestamp, Vec<u8>) -> WatchBatch;
}}

functions! { returns, WatchRange {
    raw(&[u8], &[u8]) -> WatchRange;
    txn(&[u8], &[u8]) -> WatchRange;
    raw_key(&[u8]) -> WatchRange;
    txn_key(&[u8]) -> WatchRange;
    family(WatchRange, ColumnFamily) -> WatchRange;
    stored(&WatchRange) -> Result<(Vec<u8>, Vec<u8>), Refusal>;
}}

functions! { resolves, Watcher {
    next(&mut Watcher) -> Result<WatchBatch>;
    poll(&mut Watcher, Duration) -> Result<WatchBatch>;
    wait(&mut Watcher, Duration) -> bool;
    read(&mut Watcher) -> Result<WatchBatch>;
    restore_bounds(&mut Watcher) -> Result<()>;
}}

functions! { returns, Watcher {
    mark(&Watcher) -> Timestamp;
    position(&Watcher) -> Vec<u8>;
    position_within_range(&Watcher) -> Vec<u8>;
}}

const _: usize = StoreLoad::REPLICAS_MAX;
const _: fn(&[RegionInfo]) = |all| returns::<Vec<(Vec<u8>, Vec<u8>)>>(uncovered_ranges(all));

functions! { returns, Client {
    bulk_load(&Client, LoadOptions, Vec<(String, Bytes)>) -> BoxFuture<Result<usize, LoadError>>;
    bulk_load_stream(&Client, LoadOptions, BoxStream<(String, Bytes)>)
        -> BoxFuture<Result<usize, LoadError>>;
}}

functions! { resolves, Cluster {
    relay(&Cluster, &mut InRegion<pinion_txn::command::Commit>, Relayed, Instant) -> Result<()>;
}}
