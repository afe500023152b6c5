//! Calls that concern the whole cluster: new ids, stores that join, the addresses of stores. The
//! leader of the system region decides. Every store accepts these calls and passes them on.
//!
//! The cluster metadata is changed by compare-and-swap, like a client's keys. So two successive
//! leaders cannot give out the same id.

use crate::cluster::join_list::is_any;
use crate::cluster::metadata::{self, MalformedMetadata, StoreEntry};
use crate::cluster::store_list::{connect, within};
use crate::core::Shard;
use crate::core::mailbox::NoAnswer;
use crate::records::command::CompareAndSwap;
use crate::records::value;
use crate::replica::{Peer, Proposal, ScanLimits};
use bytes::Bytes;
use pinion_capnp::link::CleanReport;
use pinion_capnp::txn::{GcBarrier, GetTimestamps, SafePointsReport};
use pinion_capnp::{RawReply, admin};
use pinion_runtime::net::resolve;
use pinion_scheduler::{Heartbeat, HeartbeatReply};
use pinion_types::key::Zone;
use pinion_types::{ColumnFamily, Issued, Refusal, RegionId, StoreId, StoreRecord};
use std::rc::Rc;
use std::time::Duration;

/// The most attempts to change an entry while other changes come first.
const TRIES_MAX: usize = 100;
/// The most attempts to reach the store that leads the system region.
const ASKED_MAX: usize = 40;
/// The greatest size of the list of stores, in bytes.
const METADATA_BYTES_MAX: usize = 16 << 20;
/// How long a caller should wait if nobody leads the system region.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// A new store may have the address of another one. This is how long that one may take to answer
/// that it still runs there.
const RUNNING_MAX: Duration = Duration::from_millis(500);

/// A call to the leader of the system region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ClusterCall {
    /// Returns this many new ids.
    AllocateIds(u64),
    /// A new store joins the cluster.
    Join { token: u64, addresses: Vec<String> },
    /// A store has these addresses now. Without an address, it has left the cluster.
    Announce { store: StoreId, addresses: Vec<String> },
    /// Returns all stores.
    Stores,
    /// Issues timestamps.
    Timestamps(GetTimestamps),
    /// Says where no older transaction is left.
    ReportClean(CleanReport),
    /// Sets or removes a GC barrier.
    SetBarrier(GcBarrier),
    /// Says how a store stands, and asks what it is to do.
    Heartbeat(Heartbeat),
    /// An administrator is about to change a region.
    HoldRegion(RegionId),
}

/// The answer to a [`ClusterCall`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ClusterReply {
    /// The first of the new ids.
    Ids(u64),
    /// The id of the new store.
    Joined(StoreId),
    /// The addresses are recorded.
    Announced,
    /// All stores.
    Stores(Vec<StoreRecord>),
    /// The timestamps.
    Timestamps(Issued),
    /// The safe points, after what the call has changed.
    SafePoints(SafePointsReport),
    /// What a store is to do.
    Heartbeat(HeartbeatReply),
    /// The scheduler leaves the region alone.
    Held,
}

pub(crate) type ClusterAnswer = Result<ClusterReply, Refusal>;

/// What is in the answer to a call of that kind.
impl ClusterReply {
    pub(crate) fn ids(self) -> Result<u64, Refusal> {
        match self {
            Self::Ids(first) => Ok(first),
            _ => Err(other_than("ids")),
        }
    }

    pub(crate) fn timestamps(self) -> Result<Issued, Refusal> {
        match self {
            Self::Timestamps(issued) => Ok(issued),
            _ => Err(other_than("timestamps")),
        }
    }

    pub(crate) fn safe_points(self) -> Result<SafePointsReport, Refusal> {
        match self {
            Self::SafePoints(report) => Ok(report),
            _ => Err(other_than("safe points")),
        }
    }

    pub(crate) fn heartbeat(self) -> Result<HeartbeatReply, Refusal> {
        match self {
            Self::Heartbeat(reply) => Ok(reply),
            _ => Err(other_than("steps")),
        }
    }
}

fn other_than(wanted: &str) -> Refusal {
    Refusal::Internal(format!("a call for {wanted} was answered with something else"))
}

impl Shard {
    /// Executes a cluster call if this store leads the system region. Otherwise the error names the
    /// leader.
    pub(crate) async fn cluster_call(&self, call: ClusterCall) -> ClusterAnswer {
        let core = self.router().find(&[Zone::System.prefix()]).map(|route| route.core);
        let core = core.ok_or(Refusal::RegionNotFound(RegionId(0)))?;
        let answer = self.call(core, async move |shard| shard.cluster_call_here(call).await).await;
        answer.map_err(NoAnswer::for_read)?
    }

    /// Runs something on the core that leads the system region, if this store does.
    pub(crate) async fn at_system_leader<T: Send + 'static>(
        &self,
        what: impl AsyncFnOnce(Self, Rc<Peer>) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        let (core, region) = {
            let router = self.router();
            let route = router.find(&[Zone::System.prefix()]);
            let found = route.map(|route| (route.core, route.region.id));
            found.ok_or(Refusal::RegionNotFound(RegionId(0)))?
        };
        let run = async move |shard: Self| {
            let peer = shard.leading(region)?;
            what(shard, peer).await
        };
        self.call(core, run).await.map_err(NoAnswer::for_read)?
    }

    /// Executes a cluster call on the core that has the system region.
    pub(crate) async fn cluster_call_here(&self, call: ClusterCall) -> ClusterAnswer {
        let route = self.router().find(&[Zone::System.prefix()]).map(|route| route.region.id);
        let peer = self.leading(route.ok_or(Refusal::RegionNotFound(RegionId(0)))?)?;
        match call {
            ClusterCall::AllocateIds(count) => {
                self.give_ids(&peer, count).await.map(ClusterReply::Ids)
            }
            ClusterCall::Join { token, addresses } => {
                self.enter(&peer, token, addresses).await.map(ClusterReply::Joined)
            }
            ClusterCall::Announce { store, addresses } => {
                self.note_addresses(&peer, store, addresses).await.map(|()| ClusterReply::Announced)
            }
            ClusterCall::Stores => self.stores_here(&peer).await.map(ClusterReply::Stores),
            ClusterCall::Timestamps(GetTimestamps { count }) => {
                self.issue_timestamps(&peer, count).await.map(ClusterReply::Timestamps)
            }
            ClusterCall::ReportClean(report) => {
                self.take_clean_report(&peer, report).await.map(ClusterReply::SafePoints)
            }
            ClusterCall::SetBarrier(barrier) => {
                self.set_barrier(&peer, barrier).await.map(ClusterReply::SafePoints)
            }
            ClusterCall::Heartbeat(heartbeat) => {
                self.take_heartbeat(&peer, heartbeat).await.map(ClusterReply::Heartbeat)
            }
            ClusterCall::HoldRegion(region) => {
                self.hold_region_here(&peer, region).await.map(|()| ClusterReply::Held)
            }
        }
    }

    async fn stores_here(&self, peer: &Rc<Peer>) -> Result<Vec<StoreRecord>, Refusal> {
        let entries = self.entries(peer).await?;
        let settings = self.store_settings(peer).await?;
        let record = |(id, entry): (StoreId, StoreEntry)| StoreRecord {
            is_removed: settings.get(&id).is_some_and(|of_store| of_store.removed),
            ..entry.into_record(id)
        };
        Ok(entries.into_iter().map(record).collect())
    }

    /// Returns the first of `count` new ids.
    pub(crate) async fn allocate_ids(&self, count: u64) -> Result<u64, Refusal> {
        self.ask_system_region(ClusterCall::AllocateIds(count)).await?.ids()
    }

    /// Does a call that stores may make over their links, on whichever store leads the system
    /// region. Tries again while nobody leads.
    pub(crate) async fn ask_system_region(&self, mut call: ClusterCall) -> ClusterAnswer {
        let mut refused = Refusal::ServerBusy { retry_after: RETRY_AFTER };
        for _ in 0..ASKED_MAX {
            let answer = match self.cluster_call(call.clone()).await {
                Err(Refusal::NotLeader { leader: Some(leader), .. })
                    if leader.store != self.0.store =>
                {
                    self.ask_by_link(leader.store, &call).await
                }
                // This store's peer may be silent, and not know who leads.
                Err(Refusal::RegionNotFound(_) | Refusal::NotLeader { leader: None, .. }) => {
                    self.ask_elsewhere(&call).await
                }
                answer => answer,
            };
            match answer {
                Ok(reply) => return Ok(reply),
                Err(error @ (Refusal::InvalidArgument(_) | Refusal::TooLarge { .. })) => {
                    return Err(error);
                }
                Err(error) => refused = error,
            }
            pinion_runtime::sleep(RETRY_AFTER).await;
            if let ClusterCall::ReportClean(CleanReport { clock: Some((_, ms)), .. }) = &mut call {
                // The oracle takes the reading for a fresh one.
                *ms = super::oracle::wall_ms();
            }
        }
        Err(refused)
    }

    /// Asks the other stores one after the other. This store has no peer of the system region.
    async fn ask_elsewhere(&self, call: &ClusterCall) -> ClusterAnswer {
        let mut refused = Refusal::RegionNotFound(RegionId(0));
        for store in self.0.links.stores() {
            match self.ask_by_link(store, call).await {
                Ok(reply) => return Ok(reply),
                Err(error) => refused = error,
            }
        }
        Err(refused)
    }

    async fn give_ids(&self, peer: &Rc<Peer>, count: u64) -> Result<u64, Refusal> {
        /// More than any split needs. An id is never given out again.
        const IDS_AT_ONCE_MAX: u64 = 1 << 20;
        if count > IDS_AT_ONCE_MAX {
            let what = "the number of new ids".to_owned();
            return Err(Refusal::TooLarge { what, limit: IDS_AT_ONCE_MAX, got: count });
        }
        for _ in 0..TRIES_MAX {
            let there = self.read_metadata(peer, &metadata::ids_key()).await?;
            let first = match &there {
                Some(bytes) => metadata::decode_id(bytes).map_err(|error| damaged(&error))?,
                // The first ids were given out when the cluster was founded.
                None => metadata::FIRST_IDS_END + 1,
            };
            let first = first.max(self.0.ids_from.get());
            let next = first
                .checked_add(count)
                .ok_or_else(|| Refusal::invalid("there are no such ids"))?;
            if self.swap(peer, metadata::ids_key(), there, metadata::encode_id(next)).await? {
                return Ok(first);
            }
        }
        Err(Refusal::ServerBusy { retry_after: RETRY_AFTER })
    }

    /// Adds a store to the cluster. A store that asks again with the same token gets the same id.
    async fn enter(
        &self,
        peer: &Rc<Peer>,
        token: u64,
        addresses: Vec<String>,
    ) -> Result<StoreId, Refusal> {
        check_addresses(&addresses)?;
        for _ in 0..TRIES_MAX {
            let entries = self.entries(peer).await?;
            if let Some((store, _)) = entries.iter().find(|(_, entry)| entry.token == token) {
                self.note_addresses(peer, *store, addresses).await?;
                return Ok(*store);
            }
            self.check_others_are_reached(&entries)?;
            if let Some((store, entry)) = holder(&entries, &addresses) {
                if let Some(address) = self.find_running(*store, &entry.addresses).await {
                    return Err(Refusal::invalid(format!(
                        "store {store} runs at {address}, which the new store gives as its own \
                         address"
                    )));
                }
                log::info!("store {store} has lost its disk: a new store is at its address");
                self.note_addresses(peer, *store, Vec::new()).await?;
                continue;
            }
            let members = entries.iter().filter(|(_, entry)| !entry.addresses.is_empty());
            if members.count() >= metadata::STORES_MAX || entries.len() >= metadata::ENTRIES_MAX {
                return Err(Refusal::invalid(format!(
                    "a cluster has {} stores at most",
                    metadata::STORES_MAX
                )));
            }
            // The first store may not be in the metadata yet, nor may those that joined last if the
            // cluster has gone on without a majority.
            let known = entries.iter().map(|(store, _)| *store).chain(self.0.links.stores());
            let last = known.map(|store| store.0).fold(self.0.store.0, u64::max);
            let store = StoreId(last + 1);
            let entry = StoreEntry { token, version: 1, addresses: addresses.clone() };
            if self.swap(peer, metadata::store_key(store), None, entry.encode()).await? {
                log::info!("store {store} joins the cluster");
                self.stores_have_changed();
                return Ok(store);
            }
        }
        Err(Refusal::ServerBusy { retry_after: RETRY_AFTER })
    }

    /// Refuses a new store if the address of another one means every address of its host, such as
    /// 0.0.0.0. The new store would connect to itself.
    fn check_others_are_reached(&self, entries: &[(StoreId, StoreEntry)]) -> Result<(), Refusal> {
        let own = (self.0.store, self.own_addresses());
        let others = entries.iter().filter(|(store, _)| *store != self.0.store);
        let others = others.map(|(store, entry)| (*store, entry.addresses.clone()));
        let mut listed = others.chain([own]);
        match listed.find(|(_, addresses)| addresses.iter().any(|address| is_any(address))) {
            Some((store, addresses)) => Err(Refusal::invalid(format!(
                "no store can join while store {store} gives {} as its address, which the others \
                 can't reach: start it with --advertise HOST",
                addresses.join(",")
            ))),
            None => Ok(()),
        }
    }

    /// The first of these addresses at which the store answers.
    async fn find_running(&self, store: StoreId, addresses: &[String]) -> Option<String> {
        let first = addresses.first()?;
        let asked = async {
            let address = *resolve(first).await.ok()?.first()?;
            connect(address).await.ok()?.ask(&admin::Info).await.ok()
        };
        let info = within(RUNNING_MAX, asked).await.flatten()?;
        (info.store == store && info.cluster == self.cluster()).then(|| first.clone())
    }

    async fn note_addresses(
        &self,
        peer: &Rc<Peer>,
        store: StoreId,
        addresses: Vec<String>,
    ) -> Result<(), Refusal> {
        // Without an address, the store leaves.
        if !addresses.is_empty() {
            check_addresses(&addresses)?;
        }
        for _ in 0..TRIES_MAX {
            let there = self.read_metadata(peer, &metadata::store_key(store)).await?;
            let mut entry = match &there {
                Some(bytes) => StoreEntry::decode(bytes).map_err(|error| damaged(&error))?,
                // The first store has founded the cluster, and has no entry yet.
                None if store == StoreId(1) || self.0.ids_from.get() > 0 => StoreEntry::default(),
                None => {
                    return Err(Refusal::invalid(format!("store {store} is not of this cluster")));
                }
            };
            if entry.addresses == addresses {
                return Ok(());
            }
            if self.settings_of(peer, store).await?.removed {
                return Err(Refusal::invalid(format!(
                    "store {store} was removed from the cluster, and its replicas were replaced"
                )));
            }
            entry.version += 1;
            entry.addresses.clone_from(&addresses);
            if self.swap(peer, metadata::store_key(store), there, entry.encode()).await? {
                self.stores_have_changed();
                return Ok(());
            }
        }
        Err(Refusal::ServerBusy { retry_after: RETRY_AFTER })
    }

    /// All stores in the metadata, in the order of their ids.
    pub(super) async fn entries(
        &self,
        peer: &Rc<Peer>,
    ) -> Result<Vec<(StoreId, StoreEntry)>, Refusal> {
        self.wait_until_readable(peer).await?;
        let (start, end) = metadata::stores_range();
        let limits = ScanLimits {
            pairs: metadata::ENTRIES_MAX,
            bytes: METADATA_BYTES_MAX,
            entries: None,
            keys_only: false,
            reverse: false,
        };
        let scanned = peer.scan(ColumnFamily::Default, &start, &end, limits).await;
        let scanned = scanned.map_err(|error| error.refusal())?;
        let entry = |(key, value): &(Vec<u8>, Vec<u8>)| {
            let store = metadata::store_of(key)
                .ok_or_else(|| Refusal::Internal("a key of no store".into()))?;
            Ok((store, StoreEntry::decode(value).map_err(|error| damaged(&error))?))
        };
        scanned.pairs.iter().map(entry).collect()
    }

    pub(super) async fn read_metadata(
        &self,
        peer: &Rc<Peer>,
        key: &[u8],
    ) -> Result<Option<Bytes>, Refusal> {
        self.wait_until_readable(peer).await?;
        let found = peer.get(ColumnFamily::Default, key).await.map_err(|error| error.refusal())?;
        Ok(found.map(|found| Bytes::copy_from_slice(&found)))
    }

    pub(super) async fn swap(
        &self,
        peer: &Rc<Peer>,
        key: Bytes,
        expected: Option<Bytes>,
        new: Bytes,
    ) -> Result<bool, Refusal> {
        let new = Some([&value::envelope(None)[..], &new].concat().into());
        self.swap_or_remove(peer, key, expected, new).await
    }

    /// Removes an entry of the metadata, if it is the expected one.
    pub(super) async fn remove(
        &self,
        peer: &Rc<Peer>,
        key: Bytes,
        expected: Option<Bytes>,
    ) -> Result<bool, Refusal> {
        self.swap_or_remove(peer, key, expected, None).await
    }

    async fn swap_or_remove(
        &self,
        peer: &Rc<Peer>,
        key: Bytes,
        expected: Option<Bytes>,
        new: Option<Bytes>,
    ) -> Result<bool, Refusal> {
        let command = CompareAndSwap { family: ColumnFamily::Default, key, expected, new };
        let basis = peer.basis();
        match self.propose_at_once(peer, basis, Proposal::CompareAndSwap(command)).await? {
            RawReply::Swap { swapped, .. } => Ok(swapped),
            _ => Err(Refusal::Internal("a swap was answered with something else".to_owned())),
        }
    }
}

fn check_addresses(addresses: &[String]) -> Result<(), Refusal> {
    match StoreEntry::is_sound(addresses) {
        true => Ok(()),
        false => Err(Refusal::invalid("a store has 1 to 256 addresses, each of 256 bytes at most")),
    }
}

/// The store that has one of these addresses, according to the metadata.
fn holder<'a>(
    entries: &'a [(StoreId, StoreEntry)],
    addresses: &[String],
) -> Option<&'a (StoreId, StoreEntry)> {
    let listens =
        |entry: &StoreEntry| entry.addresses.iter().any(|there| addresses.contains(there));
    entries.iter().find(|(_, entry)| listens(entry))
}

fn damaged(error: &MalformedMetadata) -> Refusal {
    Refusal::Internal(error.to_string())
}
