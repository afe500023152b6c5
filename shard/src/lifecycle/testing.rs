//! Functions for tests: the state of every peer, the logical content of its tree, and a start that
//! founds a cluster first.

use crate::core::mailbox::CorePort;
use crate::error::ShardError;
use crate::frontend::services::admin::StoreAdmin;
use crate::lifecycle::Shard;
use crate::lifecycle::found::found;
use crate::lifecycle::join::Join;
use crate::options::ShardLimits;
use crate::records::garbage::GarbageFilter;
use crate::replica::Proposal;
use futures_util::future::LocalBoxFuture;
use pinion_capnp_server::{AdminService, RawService};
use pinion_engine::EngineOptions;
use pinion_engine::batch::WriteBatch;
use pinion_engine::tree::{CompactionFilter as _, IterOptions, Verdict, Watermarks};
use pinion_runtime::fs;
use pinion_types::{
    ColumnFamily, CoreId, Epoch, LogIndex, PeerId, Refusal, Region, RegionId, Term,
};
use std::rc::Rc;
use std::time::Duration;

pub use crate::core::checks;
pub use crate::driver::invariants::check_invariants_while_running;
pub use crate::monitor::memory::NetworkMemory;
pub use crate::replica::witness::{Applied, witness_applied_entries};

/// How often a core checks whether core 0 has founded the cluster.
const LOOK_EVERY: Duration = Duration::from_micros(100);

/// Starts a core of a store. If `join` names no store, the store's first start founds a cluster, as
/// `pinion init` does. A file beside the data directory says that this was done.
///
/// # Errors
/// Those of [`found`] and of [`Shard::start`].
pub fn start(
    options: EngineOptions,
    limits: ShardLimits,
    port: CorePort,
    join: &Join,
) -> LocalBoxFuture<'_, Result<Shard, ShardError>> {
    Box::pin(found_and_start(options, limits, port, join))
}

async fn found_and_start(
    options: EngineOptions,
    limits: ShardLimits,
    port: CorePort,
    join: &Join,
) -> Result<Shard, ShardError> {
    if join.stores.is_empty() {
        let done = options.data_dir.with_extension("founded");
        let failed = |error| pinion_engine::Error::io(&done, error);
        while !fs::exists(&done).await.map_err(failed)? {
            if options.core != CoreId(0) {
                pinion_runtime::sleep(LOOK_EVERY).await;
                continue;
            }
            match found(options.clone(), None).await {
                Ok(_) | Err(ShardError::IsMember { .. } | ShardError::IsJoining) => {}
                Err(error) => return Err(error),
            }
            fs::write_atomically(&done, b"").await.map_err(failed)?;
        }
    }
    Shard::start(options, limits, port, join).await
}

/// The state of a peer.
#[derive(Clone, Debug)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a fact of its own that a checker asks for"
)]
pub struct PeerState {
    /// The region as the peer knows it.
    pub region: Region,
    /// The peer's own id.
    pub own: PeerId,
    /// Whether it leads.
    pub is_leader: bool,
    /// Whether it leads and may execute calls.
    pub serves: bool,
    /// Whether it is uninitialized: it knows nothing of its region yet.
    pub is_uninitialized: bool,
    /// Whether its configuration is joint.
    pub is_joint: bool,
    /// Whether the region's list of peers says the same as Raft's configuration.
    pub members_agree: bool,
    /// Whether a separate task is applying an entry.
    pub is_applying: bool,
    /// Whether a snapshot is replacing its tree.
    pub is_installing: bool,
    /// Whether it may have forgotten what it promised.
    pub is_doubted: bool,
    /// Its term.
    pub term: Term,
    /// The last entry that is applied.
    pub applied: LogIndex,
    /// Whether it has nothing to propose, write or apply.
    pub is_drained: bool,
    /// The state as text, for people.
    pub text: String,
}

/// How many entries the core has read for other members after it had compacted them.
pub fn retained_entries_sent(shard: &Shard) -> u64 {
    shard.cluster.catch_up().entries_sent()
}

/// Every peer of a core, in the order of the regions' ids.
pub fn peers(shard: &Shard) -> Vec<PeerState> {
    let state = |peer: &Rc<crate::replica::Peer>| PeerState {
        region: peer.region().clone(),
        own: peer.peer().id,
        is_leader: peer.is_leader(),
        serves: peer.serves(),
        is_uninitialized: peer.is_uninitialized(),
        is_joint: peer.is_joint(),
        members_agree: peer.members_agree(),
        is_applying: peer.is_applying(),
        is_installing: peer.is_installing(),
        is_doubted: peer.is_doubted(),
        term: peer.term(),
        applied: peer.applied().0,
        is_drained: peer.is_drained(),
        text: peer.state(),
    };
    shard.core.peers().iter().map(state).collect()
}

/// What of a peer has changed when an observer has something to look at. It costs less than the
/// whole state, for those who look every few milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerFingerprint {
    region: RegionId,
    own: PeerId,
    epoch: Epoch,
    term: Term,
    is_leader: bool,
    is_joint: bool,
    is_uninitialized: bool,
}

/// A fingerprint for each peer of a core, in the order of the regions' ids.
pub fn fingerprints(shard: &Shard) -> Vec<PeerFingerprint> {
    let fingerprint = |peer: &Rc<crate::replica::Peer>| PeerFingerprint {
        region: peer.region().id,
        own: peer.peer().id,
        epoch: peer.region().epoch,
        term: peer.term(),
        is_leader: peer.is_leader(),
        is_joint: peer.is_joint(),
        is_uninitialized: peer.is_uninitialized(),
    };
    shard.core.peers().iter().map(fingerprint).collect()
}

/// Whether the store has learned from another one that its logs went back: it then begins the list
/// of its incarnations anew. To be asked of core 0.
pub fn went_back(shard: &Shard) -> bool {
    shard.core.repair().positions().get().incarnations.first > 0
}

/// The files that the store of these cores has set aside.
pub fn files_set_aside(shards: &[Shard]) -> u64 {
    shards.iter().map(|shard| shard.core.repair().set_aside().get().files).sum()
}

/// Whether the core's peer of a region is hibernating: it gets no ticks.
pub fn is_hibernating(shard: &Shard, region: RegionId) -> bool {
    shard.core.peer(region).is_some_and(|peer| peer.is_hibernating())
}

/// The number of operations that were written to the tree of the core's peer of a region.
pub fn operations_written(shard: &Shard, region: RegionId) -> u64 {
    shard.core.peer(region).map_or(0, |peer| peer.tree().last_sequence())
}

/// The number of other stores that the core may send messages to.
pub fn stores_reached(shard: &Shard) -> usize {
    let others = shard.core.transport().stores().others().into_iter();
    others.filter(|store| shard.core.transport().links().is_introduced(*store)).count()
}

/// How many rounds of quorum reads the core has begun.
pub fn read_rounds(shard: &Shard) -> u64 {
    shard.reads.rounds_begun()
}

/// How often a peer of the core has hibernated.
pub fn hibernation_count(shard: &Shard) -> u64 {
    shard.core.regions().roster().last_number()
}

/// The messages that the core has sent to other stores, and the calls that carried them.
pub fn messages_sent(shard: &Shard) -> (u64, u64) {
    shard.core.transport().links().messages_sent()
}

/// The past versions that transactions have read in vain on a core, in search of their own commit.
pub fn past_versions_searched(shard: &Shard) -> u64 {
    shard.core.regions().roster().recent_commits.versions_read()
}

/// The entries that watches have decoded at a core's present peers.
pub fn entries_read_by_watches(shard: &Shard) -> u64 {
    shard.core.peers().iter().map(|peer| peer.feed.entries_read()).sum()
}

/// How many ranges a core tracks between the calls of their watches.
pub fn ranges_kept_for_watches(shard: &Shard) -> usize {
    shard.frontend.watches().recent_ranges().count()
}

/// Doubts the core's peer of a region, as damage does. The peer stops without a message.
pub fn doubt(shard: &Shard, region: RegionId) {
    if let Some(peer) = shard.core.peer(region) {
        shard.core.doubt_damaged(&peer);
    }
}

/// Moves a region of this core to another core, even the system region. Returns whether it has.
pub fn move_region(shard: &Shard, region: RegionId, to: CoreId) -> LocalBoxFuture<'_, bool> {
    Box::pin(async move { shard.changes.move_region(region, to).await.is_ok() })
}

/// The connections that a core serves.
pub fn connections(shard: &Shard) -> usize {
    shard.frontend.connections().pool().map_or(0, |pool| pool.len())
}

/// The calls in progress on a core.
pub fn calls(shard: &Shard) -> usize {
    shard.core.admission().calls()
}

/// The bytes of the calls in progress on a core.
pub fn bytes_admitted(shard: &Shard) -> usize {
    shard.core.admission().bytes()
}

/// The calls that a core has forwarded so far.
pub fn calls_forwarded(shard: &Shard) -> u64 {
    shard.frontend.gateway().forwarding().forwarded()
}

/// Bytes of the core's budget that large forwarded answers have taken.
pub fn answer_bytes_forwarded(shard: &Shard) -> usize {
    shard.frontend.gateway().answer_bytes()
}

/// The calls that a core has admitted so far.
pub fn calls_admitted(shard: &Shard) -> u64 {
    shard.core.admission().admitted()
}

/// The regions that a core has split because of their size.
pub fn regions_split(shard: &Shard) -> u64 {
    shard.changes.size_splits()
}

/// How often a core has found files gone.
pub fn file_losses(shard: &Shard) -> u64 {
    shard.core.repair().files().losses()
}

/// The merges that leaders on a core have applied, and those that they have rolled back.
pub fn merges(shard: &Shard) -> [u64; 2] {
    [shard.changes.merges().merged(), shard.changes.merges().rolled_back()]
}

/// The value records that a core's peers have written, and those that sweeps have deleted.
pub fn value_records(shard: &Shard) -> [u64; 2] {
    let roster = shard.core.regions().roster();
    [roster.values_written.get(), roster.values_swept.get()]
}

/// The leaders that have left a core for another one.
pub fn leaders_moved(shard: &Shard) -> u64 {
    shard.changes.departures().leaders_moved()
}

/// Whether the core's peer of a region is frozen for a merge.
pub fn is_merging(shard: &Shard, region: RegionId) -> bool {
    shard.core.peer(region).is_some_and(|peer| peer.is_merging())
}

/// Proposes writes to a region that this core leads, as they are. Fails if it does not.
///
/// # Errors
/// As a call is refused.
pub fn write(
    shard: &Shard,
    region: RegionId,
    batch: WriteBatch,
) -> LocalBoxFuture<'_, Result<(), Refusal>> {
    Box::pin(async move {
        let peer = shard.cluster.leading(region)?;
        let basis = peer.basis();
        shard.proposer.propose(&peer, basis, Proposal::Write(batch.into_bytes())).await.map(drop)
    })
}

/// A record of a region's tree: family, stored key, value.
pub type Record = (ColumnFamily, Vec<u8>, Vec<u8>);

/// Every record of a region's tree. None if the region is not on this core.
pub fn records(
    shard: &Shard,
    region: RegionId,
) -> LocalBoxFuture<'_, Result<Vec<Record>, ShardError>> {
    Box::pin(read_records(shard, region))
}

async fn read_records(shard: &Shard, region: RegionId) -> Result<Vec<Record>, ShardError> {
    let Some(peer) = shard.core.peer(region) else { return Ok(Vec::new()) };
    let (start, end) = (peer.region().start.clone(), peer.region().end.clone());
    let mut records = Vec::new();
    for family in ColumnFamily::ALL {
        let mut iterator = peer.tree().iter(family, &start, &end, IterOptions::default());
        iterator.seek_to_first().await?;
        while iterator.is_valid() {
            records.push((family, iterator.key().to_vec(), iterator.value().to_vec()));
            iterator.next().await?;
        }
    }
    Ok(records)
}

/// The content of a region's tree: a checksum and the number of pairs for each column family.
/// `None` if the region is not on this core. Versions that compaction removes some day do not
/// count, because each replica does so at another time.
pub fn content(shard: &Shard, region: RegionId) -> LocalBoxFuture<'_, Result<Content, ShardError>> {
    Box::pin(read_content(shard, region))
}

/// A checksum and the number of pairs, for each column family of a region that is there.
pub type Content = Option<Vec<(u32, u64)>>;

async fn read_content(shard: &Shard, region: RegionId) -> Result<Content, ShardError> {
    let Some(peer) = shard.core.peer(region) else { return Ok(None) };
    let (start, end) = (peer.region().start.clone(), peer.region().end.clone());
    let mut contents = Vec::new();
    for family in ColumnFamily::ALL {
        let mut hasher = crc32fast::Hasher::new();
        let mut pairs = 0;
        let mut iterator = peer.tree().iter(family, &start, &end, IterOptions::default());
        iterator.seek_to_first().await?;
        while iterator.is_valid() {
            let (key, value) = (iterator.key(), iterator.value());
            let some_day = Watermarks { applied: u64::MAX, flushed: u64::MAX };
            if GarbageFilter.judge(family, key, value, some_day) == Verdict::Keep {
                for part in [key, value] {
                    hasher.update(&(part.len() as u64).to_le_bytes());
                    hasher.update(part);
                }
                pairs += 1;
            }
            iterator.next().await?;
        }
        contents.push((hasher.finalize(), pairs));
    }
    Ok(Some(contents))
}

/// How many regions this core has split because of their load.
pub fn regions_split_by_load(shard: &Shard) -> u64 {
    shard.changes.load().splits()
}

/// How often committed entries of a core had to wait for space in the memtables.
pub fn times_held_back(shard: &Shard) -> u64 {
    shard.driver.times_held_back()
}

/// The memory that a core holds for the network now.
pub fn network_memory(shard: &Shard) -> NetworkMemory {
    shard.monitor.network_memory()
}

/// The interface `Raw` of a core, without a connection.
pub fn raw_service(shard: &Shard) -> impl RawService + use<> {
    shard.frontend.services().clone()
}

/// The interface `Admin` of a core, without a connection. The store has no addresses.
pub fn admin_service(shard: &Shard) -> impl AdminService + use<> {
    StoreAdmin::new(shard.frontend.services().clone(), "test", Rc::from([]))
}
