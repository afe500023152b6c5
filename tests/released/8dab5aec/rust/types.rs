//! The client's new public types and variants.

use super::super::uses::{returns, some};
use bytes::Bytes;
use futures_util::stream::FusedStream;
use pinion_capnp::watch::Keys;
use pinion_client::security::{Mode, Rights};
use pinion_client::{
    BlockingSnapshot, BlockingTransaction, CallTimes, ClientBuilder, ClientError, ClockJump,
    ClockReport, ColumnFamily, Commit, Commits, ComputeError, CoreLoad, Deadlock, Error, Event,
    EventKind, Footprint, HotKey, Identity, Load, LoadError, LoadOptions, MergeRegions, MoveToCore,
    Operation, RawCursorPage, RegionId, Relayed, ReplicaLoad, Rule, RuleCheck, RuleOptions,
    SPLIT_BY_LOAD, ScanIter, ScanStream, SecurityState, SendSnapshot, SendTransaction, SendWatcher,
    StoreClock, StoreId, StoreLoad, ThinClient, Timestamp, TxnPage, TxnPair, TxnRange, TxnScan,
    UnmetRule, WatchBatch, WatchFrom, WatchRange, WireError,
};
use pinion_scheduler::Settings;
use pinion_types::CoreId;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::time::Duration;

type Result<T, E = Error> = std::result::Result<T, E>;

fields! {
    CallTimes { call: String, buckets: Vec<u64>, sum: Duration }
    ClockReport { jumps: Vec<ClockJump>, offsets: Vec<StoreClock> }
    Commit { commit_ts: Timestamp, start_ts: Timestamp, events: Vec<Event> }
    CoreLoad {
        core: CoreId, is_stalled: bool, busy_us: u64, processor_us: u64, calls: Vec<CallTimes>,
    }
    Event {
        key: Vec<u8>, kind: EventKind, expiry_ms: Option<u64>, start_ts: Timestamp,
        commit_ts: Timestamp,
    }
    HotKey { key: Vec<u8>, percent: u8 }
    Load { processor_us: u64, serving_us: u64, reads: u64, writes: u64 }
    LoadError { written: usize, error: Error }
    RawCursorPage { family: ColumnFamily, is_last: bool }
    ReplicaLoad {
        region: RegionId, core: CoreId, is_leader: bool, load: Load, hot_key: Option<HotKey>,
    }
    RuleCheck {
        rules: Vec<Rule>, stores: BTreeMap<StoreId, BTreeMap<String, String>>, settings: Settings,
    }
    RuleOptions { name: String, no_split_by_load: bool }
    SecurityState {
        mode: Mode, is_exposed: bool, plain_connections: u64,
        certificate_expires: Option<Duration>, authority_expires: Option<Duration>, issuer: String,
        authorities: u32, signs: bool,
    }
    StoreLoad {
        store: StoreId, uptime: Duration, bucket_ends: Vec<Duration>, cores: Vec<CoreLoad>,
        replicas: Vec<ReplicaLoad>,
    }
    UnmetRule { name: String, why: String }
    WatchBatch { events: Vec<Event>, mark: Timestamp, position: Vec<u8> }
    WatchRange { keys: Keys, start: Vec<u8>, end: Vec<u8> }
}

structs! {
    ClockJump { by_ms: i64, ago_ms: u64, is_at_start: bool }
    Deadlock { key: Vec<u8>, cycle: Vec<Timestamp> }
    Identity { name: String, rights: Rights }
    MergeRegions { regions: [RegionId; 2], dry_run: bool }
    MoveToCore { region: RegionId, core: CoreId, dry_run: bool }
    TxnPage { pairs: Vec<TxnPair>, resume: Option<Vec<u8>> }
    TxnPair { key: Vec<u8>, value: Bytes, commit_ts: Timestamp }
}

enums! {
    Keys { Raw(ColumnFamily), Transactional }
}

variants! {
    ClientError { Denied(String), Tls(String) }
}

variants! {
    ComputeError { NotANumber(Vec<u8>), OutOfBounds { key: Vec<u8>, value: i64, amount: i64 } }
}

variants! {
    Error {
        Resolve { name: String, reason: String }, Panicked(String), Compute(ComputeError),
        Deadlock(Deadlock), WatchLost, Denied(String),
    }
}

variants! {
    EventKind { Put(Bytes), Delete, DeleteRange(Vec<u8>) }
}

variants! {
    Operation { Add(i64, RangeInclusive<i64>), Append(Bytes), Max(i64), Min(i64) }
}

variants! {
    Relayed { Read, Write, Rollback }
}

variants! {
    WatchFrom { Now, After(Timestamp), Position(Vec<u8>) }
}

traits! {
    [Default]
        LoadOptions;
    [From<ComputeError> + From<WireError>]
        Error;
    [From<TxnScan>]
        TxnRange;
    [FusedStream<Item = Result<(Vec<u8>, Bytes)>> + Send + Unpin]
        ScanStream;
    [Iterator<Item = Result<(Vec<u8>, Bytes)>> + Send]
        ScanIter;
    [Clone]
        ThinClient;
    [Clone + Debug + Default + Eq + Send + Sync]
        CallTimes, ClockReport, CoreLoad, HotKey, RawCursorPage, ReplicaLoad, RuleOptions,
        SecurityState, StoreLoad, TxnPage, TxnPair, WatchBatch;
    [Clone + Debug + Default + Send + Sync]
        RuleCheck;
    [Clone + Debug + Eq + Send + Sync]
        Commit, Event, EventKind, Identity, Operation, TxnRange, UnmetRule, WatchFrom, WatchRange;
    [Clone + Debug + Eq + std::error::Error + Send + Sync]
        ComputeError, Deadlock, LoadError;
    [Clone + Debug + Send + Sync]
        ClientBuilder;
    [Clone + Send + Sync]
        BlockingSnapshot, SendSnapshot;
    [Copy + Debug + Default + Eq + Send + Sync]
        Load;
    [Copy + Debug + Eq + Send + Sync]
        ClockJump, Keys, LoadOptions, MergeRegions, MoveToCore, Relayed;
    [Debug + Default + Send + Sync]
        Commits, Footprint;
    [Send + Sync]
        BlockingTransaction, SendTransaction, SendWatcher;
}

const _: &str = SPLIT_BY_LOAD;
