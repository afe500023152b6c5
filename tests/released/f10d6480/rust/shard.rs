//! All public items of `pinion_shard`, with the hidden ones.

use super::super::uses::{resolves, returns, some, yields};
use bytes::{Bytes, TryGetError};
use futures_util::future::LocalBoxFuture;
use pinion_capnp::admin::AdminService;
use pinion_capnp::interface::AnswerOf;
use pinion_capnp::link::LinkService;
use pinion_capnp::server::{AnswerRoom, Pool, TakenRoom};
use pinion_capnp::txn::hosted::Host;
use pinion_capnp::txn::{InRegion, TxnCommand};
use pinion_capnp::watch::Next;
use pinion_capnp::{Limits, RawAnswer, RawRequest, RawService, TxnAnswer, TxnService};
use pinion_client::{Cluster, Error};
use pinion_engine::batch::WriteBatch;
use pinion_engine::tree::CompactionFilter;
use pinion_engine::{Engine, EngineOptions, StagedMerge};
use pinion_runtime::Instant;
use pinion_runtime::net::TcpListener;
use pinion_security::Gate;
use pinion_shard::cluster::own_client;
use pinion_shard::core::admission::{Admission, Admitted};
use pinion_shard::core::forwarding::{self, Forward, Forwarder, Permit};
use pinion_shard::core::health::{CoreHealth, StoreHealth};
use pinion_shard::core::mailbox::{self, CorePort};
use pinion_shard::core::metrics::{self, CallKind, CoreReport, Measured, Metrics, Sample, Times};
use pinion_shard::core::router::{Route, Router};
use pinion_shard::core::waits::Waits;
use pinion_shard::core::{Shard, checks};
use pinion_shard::error::ShardError;
use pinion_shard::lifecycle::found;
use pinion_shard::lifecycle::join::Join;
use pinion_shard::options::{AcceptLimits, AdmissionLimits, RaftTiming, Retention, ShardLimits};
use pinion_shard::records::command::{
    self, Body, Command, CommandsBuilder, CompareAndSwap, Header, MalformedEntry, NewRegion,
};
use pinion_shard::records::garbage::GarbageFilter;
use pinion_shard::records::identity::Identity;
use pinion_shard::records::log_positions::{Doubts, LogPositions};
use pinion_shard::records::merge::MergeEntry;
use pinion_shard::records::meta::{MalformedMeta, Meta};
use pinion_shard::records::structures::{MalformedStructure, Structures, Tombstone};
use pinion_shard::records::value::{self, Envelope, Opened};
use pinion_shard::services::admin::StoreAdmin;
use pinion_shard::testing::{self, Content, PeerMark, PeerState, Record};
use pinion_shard::{
    MemoryLimit, NetworkMemory, Places, ScrubOptions, SharedRate, TransferLimits, probes,
};
use pinion_txn::DamagedRecord;
use pinion_types::lives::{Lives, Told};
use pinion_types::{
    ColumnFamily, CoreId, Epoch, EpochCheck, HasRegion, LogIndex, PeerId, Refusal, Region,
    RegionId, RegionMap, StoreId, Term,
};
use std::cell::Ref;
use std::fmt::Debug;
use std::future::Ready;
use std::ops::Deref;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

#[expect(unused_imports, reason = "second paths, and modules without items")]
mod paths {
    use pinion_shard::cluster::membership;
    use pinion_shard::lifecycle::start;
    use pinion_shard::region_changes::relocate;
    use pinion_shard::services::{checks, raw};
    use pinion_shard::{
        AcceptLimits, AdmissionLimits, CorePort, Join, RaftTiming, Shard, ShardError, ShardLimits,
        StoreAdmin, found, mailbox_bytes, ports,
    };
}

const _: [usize; 2] = [ShardLimits::LOCKS_BYTES_MAX, value::ENVELOPE_BYTES_MAX];
const _: (u64, EpochCheck) = (ShardLimits::SCAN_ENTRIES_MAX, command::MEMBERS_EPOCH_CHECK);
const _: GarbageFilter = GarbageFilter;
const _: fn(usize) -> MemoryLimit = MemoryLimit;
const _: fn(String) -> MalformedStructure = MalformedStructure;
const _: fn() = || {
    returns::<RegionMap<Route>>(some::<Router>());
    returns::<(ColumnFamily, Vec<u8>, Vec<u8>)>(some::<Record>());
    returns::<Option<Vec<(u32, u64)>>>(some::<Content>());
    returns::<&dyn Forwarder>(&OwnForwarder);
};

/// Implements the traits, so that they can get no further required method.
struct OwnForwarder;

impl Forwarder for OwnForwarder {
    fn raw(&self, _: Shard, _: RawRequest) -> LocalBoxFuture<'static, RawAnswer> {
        some()
    }

    fn host(&self, _: Shard, _: AnswerRoom) -> Rc<dyn Host> {
        some()
    }

    fn watch(&self, _: Shard, _: Next, _: AnswerRoom) -> LocalBoxFuture<'_, AnswerOf<Next>> {
        some()
    }
}

impl<C: TxnCommand> Forward<C> for OwnForwarder {
    fn forward(
        &self,
        _: Shard,
        _: InRegion<C>,
        _: Option<TakenRoom>,
    ) -> LocalBoxFuture<'_, TxnAnswer<C::Answer>> {
        some()
    }
}

structs! {
    AcceptLimits { connection: Limits, connections_bytes_max: usize, places: Places }
    AdmissionLimits { calls_max: usize, bytes_max: usize }
    CompareAndSwap { family: ColumnFamily, key: Bytes, expected: Option<Bytes>, new: Option<Bytes> }
    Doubts { peers: Vec<(RegionId, PeerId)>, forgotten_below: PeerId }
    Header { stamp_ms: u64, epoch: Epoch }
    Identity { cluster: u64, store: StoreId, token: u64 }
    Join { stores: Vec<String>, addresses: Vec<String> }
    LogPositions { lives: Lives, others: Vec<(StoreId, Told)>, doubts: Doubts }
    MalformedEntry { len: usize, what: &'static str }
    Meta { region: Region, stamp_ms: u64, changed_at: LogIndex, own: PeerId }
    NetworkMemory { connections: usize, links: usize, snapshots: usize }
    NewRegion { id: RegionId, peers: Vec<PeerId>, start: Vec<u8> }
    Opened { expiry_ms: Option<u64>, value_offset: usize }
    PeerState {
        region: Region, own: PeerId, is_leader: bool, serves: bool, is_uninitialized: bool,
        is_joint: bool, members_agree: bool, is_applying: bool, is_installing: bool,
        is_doubted: bool, term: Term, applied: LogIndex, is_quiet: bool, text: String,
    }
    RaftTiming { tick: Duration, election_ticks: usize, heartbeat_ticks: usize }
    Retention {
        bytes_max: u64, region_entries_max: Option<u64>, region_bytes_max: Option<u64>,
        is_within_replay: bool,
    }
    Route { region: Region, core: CoreId, generation: u64 }
    Sample {
        name: &'static str, help: &'static str, label: Option<(&'static str, &'static str)>,
        value: Measured,
    }
    ScrubOptions { bytes_per_second: u64, interval: Duration }
    ShardLimits {
        admission: AdmissionLimits, locks_bytes_max: usize, log_entries_max: u64,
        log_bytes_max: u64, scan_bytes_max: usize, scan_entries_max: u64,
        snapshot_bytes_per_second: u64, region_split_bytes: u64, region_split_keys: u64,
        replicas: usize, retention: Duration, raft: RaftTiming,
    }
    Structures { identity: Option<Identity>, tombstones: Vec<Tombstone> }
    Tombstone { region: RegionId, peer: PeerId, generation: u64 }
    TransferLimits { snapshot_rate: SharedRate, snapshots_bytes_max: usize, links_bytes_max: usize }
}

fields! {
    CoreReport {
        store: StoreId, core: CoreId, has_failed: bool, takes_calls: bool, is_stalled: bool,
        samples: Vec<Sample>, health: CoreHealth,
    }
}

enums! {
    Body { Commands(Vec<Command>), Split(Vec<NewRegion>), Compact(LogIndex, Term) }
    CallKind { RawGet, RawWrite, RawScan, RawDeleteRange, RawBatch, TxnRead, TxnWrite }
    Command { Write(Bytes), CompareAndSwap(CompareAndSwap) }
    Measured { Count(u64), Level(f64), Times { counts: Vec<u64>, sum: Duration } }
}

variants! {
    MergeEntry {
        Freeze(StagedMerge), Thaw, Fence,
        Merge { source: RegionId, version: u64, end_since: u64, end: Vec<u8> },
    }
}

variants! {
    ShardError {
        Engine(pinion_engine::Error), MalformedValue, TxnRecord(DamagedRecord),
        MalformedEntry { region: RegionId, index: LogIndex, source: MalformedEntry },
        UnknownEntryKind { region: RegionId, index: LogIndex, got: u8 },
        MalformedMeta { region: RegionId, source: MalformedMeta },
        Raft { region: RegionId, what: String }, Structure(MalformedStructure), Identity(String),
        NoCluster, IsMember { store: StoreId, cluster: u64 }, IsJoining,
        Join { stores: String, what: String }, Removed { store: StoreId, cluster: u64 },
        FactsTooLarge { limit: u64, got: u64 }, CoreStopped(CoreId),
    }
}

traits! {
    [Clone] Shard, StoreAdmin;
    [Clone + Debug + Default + Eq + Send] Doubts, LogPositions, Meta;
    [Clone + Debug + Default + Send] CoreHealth, Join, Structures, Times, TransferLimits;
    [Clone + Debug + Eq + Send] Body, Command, CompareAndSwap, MergeEntry, NewRegion, Route;
    [Clone + Debug + PartialEq + Send] Measured, Sample;
    [Clone + Debug + Send] AcceptLimits, CoreReport, Places, SharedRate, StoreHealth;
    [Clone + Eq + std::error::Error + Send] MalformedMeta, MalformedStructure;
    [Copy + Debug + Default + Eq + Send] Retention, Tombstone;
    [Copy + Debug + Default + Send] RaftTiming, Waits;
    [Copy + Debug + Eq + Send] CallKind, Header, Identity, NetworkMemory, Opened, PeerMark;
    [Copy + Debug + Send] AdmissionLimits, MemoryLimit, ScrubOptions, ShardLimits;
    [Copy + Eq + std::error::Error + Send] MalformedEntry;
    [Debug] Admission, Admitted;
    [Default] Metrics;
    [Default + Send] CommandsBuilder;
    [std::error::Error + Send] ShardError;
    [AdminService] StoreAdmin;
    [CompactionFilter] GarbageFilter;
    [Deref<Target = [u8]>] Envelope;
    [From<DamagedRecord> + From<MalformedStructure> + From<pinion_engine::Error>] ShardError;
    [From<TryGetError>] MalformedMeta;
    [FromIterator<CoreHealth>] StoreHealth;
    [HasRegion] Route;
    [LinkService + RawService + TxnService] Shard;
    [Send] CorePort;
}

functions! { returns, Admission {
    new(AdmissionLimits) -> Rc<Admission>;
    admit(&Rc<Admission>, usize) -> Option<Admitted>;
    is_half_full(&Admission) -> bool;
    calls(&Admission) -> usize;
    admitted(&Admission) -> u64;
}}

functions! { returns, Body {
    epoch_check(&Body) -> EpochCheck;
}}

functions! { returns, CommandsBuilder {
    write(&mut CommandsBuilder, &[u8]) -> ();
    compare_and_swap(&mut CommandsBuilder, &CompareAndSwap) -> ();
    count(&CommandsBuilder) -> usize;
    byte_len(&CommandsBuilder) -> usize;
    finish(&mut CommandsBuilder, Header) -> Bytes;
}}

functions! { returns, CoreHealth {
    of(&Shard) -> CoreHealth;
    set_stalled(&mut CoreHealth) -> ();
}}

functions! { returns, CorePort {
    with_gate(CorePort, Gate) -> CorePort;
    with_retention(CorePort, Option<Retention>) -> CorePort;
    waiting_for_cluster(CorePort, bool) -> CorePort;
}}

functions! { returns, CoreReport {
    of(&Shard) -> CoreReport;
    set_stalled(&mut CoreReport) -> ();
}}

functions! { returns, Identity {
    is_member(Identity) -> bool;
    encode(Identity) -> Bytes;
    decode(Bytes) -> Result<Identity, MalformedStructure>;
}}

functions! { returns, LogPositions {
    of(&LogPositions, StoreId) -> Option<&Told>;
    remember(&mut LogPositions, StoreId, Told) -> bool;
    encode(&LogPositions) -> Vec<u8>;
    decode(&[u8]) -> Option<LogPositions>;
}}

functions! { returns, MemoryLimit {
    attach(MemoryLimit, &Shard) -> ();
}}

functions! { returns, MergeEntry {
    name(&MergeEntry) -> &'static str;
    decode(&Bytes) -> Result<Option<(Header, MergeEntry)>, MalformedEntry>;
}}

functions! { returns, Meta {
    encode(&Meta) -> Bytes;
    decode(Bytes) -> Result<Meta, MalformedMeta>;
}}

functions! { resolves, Metrics {
    watch(&Metrics, Instant, Pin<&mut Ready<u8>>) -> (u8, Waits);
}}

functions! { returns, Metrics {
    accepts(&Metrics, Rc<Pool>) -> ();
    connections(&Metrics) -> Option<&Rc<Pool>>;
    arrived(&Metrics) -> Instant;
    called(&Metrics, CallKind, Instant, Option<&Refusal>, Waits) -> ();
}}

functions! { returns, NetworkMemory {
    of(&Shard) -> NetworkMemory;
}}

functions! { returns, NewRegion {
    fits(&NewRegion, &Region) -> bool;
}}

functions! { returns, Opened {
    is_expired(Opened, u64) -> bool;
}}

functions! { returns, Places {
    new(u64) -> Places;
}}

functions! { returns, RaftTiming {
    promise(&RaftTiming) -> Duration;
    drift_max(&RaftTiming) -> Duration;
}}

functions! { returns, ScrubOptions {
    start(ScrubOptions, &Shard) -> ();
}}

functions! { resolves, Shard {
    until_failed(&Shard) -> String;
}}

functions! { returns, Shard {
    check_is_the_only_one(&Shard, &[String]) -> LocalBoxFuture<'_, Result<(), ShardError>>;
    failure(&Shard) -> Option<String>;
    metrics(&Shard) -> LocalBoxFuture<'_, Vec<(CoreId, Option<Vec<Sample>>)>>;
    takes_calls(&Shard) -> bool;
    core(&Shard) -> CoreId;
    store(&Shard) -> StoreId;
    router(&Shard) -> Ref<'_, Router>;
    cluster(&Shard) -> u64;
    engine(&Shard) -> &Engine;
    times_held_back(&Shard) -> u64;
    start(EngineOptions, ShardLimits, CorePort, &Join)
        -> LocalBoxFuture<'_, Result<Shard, ShardError>>;
    accept(&Shard, TcpListener, &[String], &'static str, AcceptLimits) -> ();
    stop(&Shard) -> LocalBoxFuture<'_, Result<(), ShardError>>;
}}

functions! { returns, SharedRate {
    new(u64) -> SharedRate;
}}

functions! { returns, StoreAdmin {
    new(Shard, &'static str, Rc<[String]>) -> StoreAdmin;
}}

functions! { returns, StoreHealth {
    outages(&StoreHealth) -> Vec<String>;
    unreadiness(&StoreHealth) -> Vec<String>;
    samples(&StoreHealth) -> Vec<Sample>;
}}

functions! { returns, Structures {
    decode(&[Bytes]) -> Result<Structures, MalformedStructure>;
}}

functions! { returns, Tombstone {
    encode(Tombstone) -> Bytes;
    later(Tombstone, Tombstone) -> Tombstone;
}}

functions! { returns, TransferLimits {
    attach(TransferLimits, &Shard) -> ();
}}

functions! { returns, mod checks {
    key_in_region(&Region, &[u8]) -> Result<(), Refusal>;
    key_in_region_exclusive(&Region, &[u8]) -> Result<(), Refusal>;
    key_in_region_inclusive(&Region, &[u8]) -> Result<(), Refusal>;
    key_in_region_as_end(&Region, &[u8]) -> Result<(), Refusal>;
}}

functions! { returns, mod command {
    encode_split(Header, &[NewRegion]) -> Bytes;
    encode_compact(Header, LogIndex, Term) -> Bytes;
    encode_members(Header, &[(PeerId, StoreId)]) -> Bytes;
    decode_members(&Bytes) -> Result<(Header, Vec<(PeerId, StoreId)>), MalformedEntry>;
    decode(&Bytes) -> Result<(Header, Body), MalformedEntry>;
}}

functions! { resolves, mod forwarding {
    room_for_answer(&AnswerRoom) -> TakenRoom;
}}

functions! { returns, mod forwarding {
    admit(&Shard, usize) -> Result<Permit, Refusal>;
    admit_step(&Shard, usize, bool) -> Result<Permit, Refusal>;
    is_half_full(&Shard) -> bool;
    bytes_max(&Shard) -> usize;
    install(&Shard, Box<dyn Forwarder>) -> ();
}}

functions! { returns, mod found {
    found(EngineOptions) -> LocalBoxFuture<'static, Result<u64, ShardError>>;
}}

functions! { returns, mod mailbox {
    ports(usize) -> Vec<CorePort>;
    mailbox_bytes(usize) -> usize;
}}

functions! { yields, mod metrics {
    bucket_ends() -> Duration;
}}

functions! { returns, mod own_client {
    connect(&Shard) -> LocalBoxFuture<'_, Result<Cluster, Error>>;
}}

functions! { returns, mod probes {
    start(&Shard) -> ();
}}

functions! { returns, mod testing {
    start(EngineOptions, ShardLimits, CorePort, &Join)
        -> LocalBoxFuture<'_, Result<Shard, ShardError>>;
    retained_entries_sent(&Shard) -> u64;
    peers(&Shard) -> Vec<PeerState>;
    marks(&Shard) -> Vec<PeerMark>;
    went_back(&Shard) -> bool;
    is_asleep(&Shard, RegionId) -> bool;
    operations_written(&Shard, RegionId) -> u64;
    stores_reached(&Shard) -> usize;
    times_gone_quiet(&Shard) -> u64;
    messages_sent(&Shard) -> (u64, u64);
    go_without_frames(&Shard) -> ();
    go_without_tunnels(&Shard) -> ();
    doubt(&Shard, RegionId) -> ();
    connections(&Shard) -> usize;
    calls(&Shard) -> usize;
    bytes_admitted(&Shard) -> usize;
    calls_forwarded(&Shard) -> u64;
    calls_admitted(&Shard) -> u64;
    regions_split(&Shard) -> u64;
    merges(&Shard) -> [u64; 2];
    leaders_moved(&Shard) -> u64;
    is_merging(&Shard, RegionId) -> bool;
    write(&Shard, RegionId, WriteBatch) -> LocalBoxFuture<'_, Result<(), Refusal>>;
    records(&Shard, RegionId) -> LocalBoxFuture<'_, Result<Vec<Record>, ShardError>>;
    content(&Shard, RegionId) -> LocalBoxFuture<'_, Result<Content, ShardError>>;
    regions_split_by_load(&Shard) -> u64;
}}

functions! { returns, mod value {
    envelope(Option<u64>) -> Envelope;
    open(&[u8]) -> Option<Opened>;
}}
