//! Calls about regions: which there are, who keeps and who leads them, and where they are split.

use super::schema;
use crate::Refusal;
use crate::convert::refusal::{read_error, write_error};
use crate::convert::region::{read_peer, read_region, write_peer, write_region};
use crate::convert::{DecodeError, list_length, too_large};
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;
use capnp::struct_list;
use pinion_types::key::Zone;
use pinion_types::{
    CoreId, LogIndex, Oversized, Peer, PeerChange, PeerChangeKind, PeerId, Region, RegionId,
    StoreId, Term,
};

/// Regions in one answer at most.
const REGIONS_MAX: u32 = 1000;
/// Changes of peers in one call at most, and peers that may be pending.
const PEERS_MAX: u32 = 64;
/// Keys of one split at most.
const SPLIT_KEYS_MAX: u32 = 1000;

/// Asks for the store's regions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Regions {
    /// The first stored key of interest; empty is the first of all.
    pub start: Vec<u8>,
    /// Regions at most; 0 is the store's bound.
    pub limit: u32,
}

impl Call for Regions {
    type Params = schema::regions_request::Owned;
    type Answer = RegionPage;

    fn write(&self, mut params: schema::regions_request::Builder<'_>) {
        params.set_start(&self.start);
        params.set_limit(self.limit);
    }

    fn read(
        params: schema::regions_request::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let limit = match params.get_limit() {
            0 => REGIONS_MAX,
            limit => limit.min(REGIONS_MAX),
        };
        Ok(Self { start: params.get_start()?.to_vec(), limit })
    }

    fn words(&self) -> usize {
        self.start.len() / 8
    }
}

/// Part of a list of regions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegionPage {
    /// The regions, in order of their keys.
    pub regions: Vec<RegionInfo>,
    /// The stored key to go on from; `None` when these are all.
    pub resume: Option<Vec<u8>>,
}

impl Answer for RegionPage {
    type Results = schema::regions_answer::Owned;

    fn write(&self, results: schema::regions_answer::Builder<'_>) {
        write_regions(results.init_page(), &self.regions, self.resume.as_deref());
    }

    fn write_refusal(refusal: &Refusal, results: schema::regions_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::regions_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        match results.which()? {
            schema::regions_answer::Error(error) => Ok(Err(read_error(error?)?)),
            schema::regions_answer::Page(page) => {
                let regions = page.get_regions()?;
                let regions = regions.iter().map(read_region_info).collect::<Result<_, _>>()?;
                let resume = page.has_resume_key().then(|| page.get_resume_key()).transpose()?;
                Ok(Ok(Self { regions, resume: resume.map(<[u8]>::to_vec) }))
            }
        }
    }
}

/// A page that is never cut.
impl Answer for Vec<RegionInfo> {
    type Results = schema::regions_answer::Owned;

    fn write(&self, results: schema::regions_answer::Builder<'_>) {
        write_regions(results.init_page(), self, None);
    }

    fn write_refusal(refusal: &Refusal, results: schema::regions_answer::Builder<'_>) -> bool {
        RegionPage::write_refusal(refusal, results)
    }

    fn read(
        results: schema::regions_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        Ok(RegionPage::read(results)?.map(|page| page.regions))
    }
}

fn write_regions(
    mut page: schema::regions_answer::page::Builder<'_>,
    regions: &[RegionInfo],
    resume: Option<&[u8]>,
) {
    if let Some(resume) = resume {
        page.set_resume_key(resume);
    }
    let mut list = page.init_regions(list_length(regions.len()));
    for (index, info) in (0..).zip(regions) {
        write_region_info(list.reborrow().get(index), info);
    }
}

/// Splits regions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Split {
    /// Callers' keys, without zone byte; at least one.
    pub keys: Vec<Vec<u8>>,
    /// Raw or transactional: the zone that they are in.
    pub zone: Zone,
}

impl Split {
    /// A split at raw keys.
    pub fn raw(keys: Vec<Vec<u8>>) -> Self {
        Self { keys, zone: Zone::Raw }
    }
}

impl Call for Split {
    type Params = schema::split_request::Owned;
    type Answer = Vec<RegionInfo>;

    fn write(&self, mut params: schema::split_request::Builder<'_>) {
        params.set_transactional(self.zone == Zone::Transactional);
        let mut list = params.init_keys(list_length(self.keys.len()));
        for (index, key) in (0..).zip(&self.keys) {
            list.set(index, key);
        }
    }

    fn read(
        params: schema::split_request::Reader<'_>,
        limits: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let keys = params.get_keys()?;
        if keys.is_empty() {
            return Err(Refusal::invalid("no key to split at").into());
        }
        if keys.len() > SPLIT_KEYS_MAX {
            let (limit, got) = (SPLIT_KEYS_MAX as usize, keys.len() as usize);
            return Err(
                too_large(Oversized::other("the number of keys to split at"), limit, got).into()
            );
        }
        let read = |key: capnp::Result<&[u8]>| match key? {
            [] => Err(Refusal::invalid("the key is empty").into()),
            key if key.len() > limits.key_bytes_max => {
                Err(too_large(Oversized::Key, limits.key_bytes_max, key.len()).into())
            }
            key => Ok(key.to_vec()),
        };
        let zone = if params.get_transactional() { Zone::Transactional } else { Zone::Raw };
        Ok(Self { keys: keys.iter().map(read).collect::<Result<_, DecodeError>>()?, zone })
    }

    fn words(&self) -> usize {
        self.keys.iter().map(|key| 2 + key.len() / 8).sum()
    }
}

/// Changes who keeps a region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangePeers {
    /// The region.
    pub region: RegionId,
    /// At least one change, and at most one for each store.
    pub changes: Vec<PeerChange>,
}

impl Call for ChangePeers {
    type Params = schema::change_peers_request::Owned;
    type Answer = RegionInfo;

    fn write(&self, mut params: schema::change_peers_request::Builder<'_>) {
        params.set_region_id(self.region.0);
        write_changes(params.init_changes(list_length(self.changes.len())), &self.changes);
    }

    fn read(
        params: schema::change_peers_request::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let changes = read_changes(params.get_changes()?)?;
        Ok(Self { region: RegionId(params.get_region_id()), changes })
    }

    fn words(&self) -> usize {
        2 * self.changes.len()
    }
}

/// Writes what is to become of a region's peers.
pub fn write_changes(
    mut list: struct_list::Builder<'_, schema::peer_change::Owned>,
    changes: &[PeerChange],
) {
    for (index, change) in (0..).zip(changes) {
        let mut entry = list.reborrow().get(index);
        entry.set_store_id(change.store.0);
        entry.set_kind(match change.kind {
            PeerChangeKind::AddVoter => schema::peer_change::Kind::AddVoter,
            PeerChangeKind::AddLearner => schema::peer_change::Kind::AddLearner,
            PeerChangeKind::Remove => schema::peer_change::Kind::Remove,
        });
    }
}

/// Reads what is to become of a region's peers: at least one change, and one for each store at
/// most.
pub fn read_changes(
    list: struct_list::Reader<'_, schema::peer_change::Owned>,
) -> Result<Vec<PeerChange>, DecodeError> {
    if list.is_empty() || list.len() > PEERS_MAX {
        let text = format!("{} changes, not 1 to {PEERS_MAX}", list.len());
        return Err(Refusal::invalid(text).into());
    }
    let mut changes: Vec<PeerChange> = Vec::with_capacity(list.len() as usize);
    for entry in list {
        let kind = match entry.get_kind()? {
            schema::peer_change::Kind::AddVoter => PeerChangeKind::AddVoter,
            schema::peer_change::Kind::AddLearner => PeerChangeKind::AddLearner,
            schema::peer_change::Kind::Remove => PeerChangeKind::Remove,
        };
        let store = StoreId(entry.get_store_id());
        if changes.iter().any(|change| change.store == store) {
            let text = format!("two changes of the peer on store {store}");
            return Err(Refusal::invalid(text).into());
        }
        changes.push(PeerChange { store, kind });
    }
    Ok(changes)
}

/// A region as its store sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegionInfo {
    /// Id, range, epoch, peers.
    pub region: Region,
    /// The core that it is pinned to.
    pub core: CoreId,
    /// Who leads it.
    pub leader: Option<Peer>,
    /// Its Raft term.
    pub term: Term,
    /// How far its log is applied here.
    pub applied: LogIndex,
    /// Bytes of its data on disk and in memory, roughly.
    pub approximate_size_bytes: u64,
    /// How many keys it has, roughly.
    pub approximate_keys: u64,
    /// Peers that lag behind or wait for a snapshot; filled by the leader alone.
    pub peers_pending: Vec<PeerId>,
    /// Whether the store that answers leads the region.
    pub is_leader: bool,
    /// The region lost the quorum of the voters that remember what they promised. It waits until
    /// all its voters are there, and may have lost writes.
    pub waits_for_voters: bool,
    /// A table of the store's replica is damaged or missing, and some keys cannot be read there.
    pub is_damaged: bool,
}

impl Answer for RegionInfo {
    type Results = schema::region_answer::Owned;

    fn write(&self, results: schema::region_answer::Builder<'_>) {
        write_region_info(results.init_region(), self);
    }

    fn write_refusal(refusal: &Refusal, results: schema::region_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::region_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        match results.which()? {
            schema::region_answer::Region(info) => Ok(Ok(read_region_info(info?)?)),
            schema::region_answer::Error(error) => Ok(Err(read_error(error?)?)),
        }
    }
}

/// Makes a region's peer on another store its leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransferLeader {
    /// The region.
    pub region: RegionId,
    /// The store whose peer is to lead.
    pub to: StoreId,
}

impl Call for TransferLeader {
    type Params = schema::transfer_leader_request::Owned;
    type Answer = ();

    fn write(&self, mut params: schema::transfer_leader_request::Builder<'_>) {
        params.set_region_id(self.region.0);
        params.set_to_store_id(self.to.0);
    }

    fn read(
        params: schema::transfer_leader_request::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let (region, to) = (RegionId(params.get_region_id()), StoreId(params.get_to_store_id()));
        Ok(Self { region, to })
    }
}

/// Asks for the region of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FindRegion {
    /// A stored key, with zone byte.
    pub stored_key: Vec<u8>,
}

impl Call for FindRegion {
    type Params = schema::region_request::Owned;
    type Answer = RegionInfo;

    fn write(&self, mut params: schema::region_request::Builder<'_>) {
        params.set_key(&self.stored_key);
    }

    fn read(
        params: schema::region_request::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(Self { stored_key: params.get_key()?.to_vec() })
    }

    fn words(&self) -> usize {
        self.stored_key.len() / 8
    }
}

fn write_region_info(mut builder: schema::region_info::Builder<'_>, info: &RegionInfo) {
    write_region(builder.reborrow().init_region(), &info.region);
    builder.set_core(info.core.0);
    if let Some(leader) = info.leader {
        write_peer(builder.reborrow().init_leader(), leader);
    }
    builder.set_term(info.term.0);
    builder.set_applied_index(info.applied.0);
    builder.set_approximate_size_bytes(info.approximate_size_bytes);
    builder.set_approximate_keys(info.approximate_keys);
    builder.set_is_leader(info.is_leader);
    builder.set_waits_for_voters(info.waits_for_voters);
    builder.set_is_damaged(info.is_damaged);
    if !info.peers_pending.is_empty() {
        let mut pending = builder.init_peers_pending(list_length(info.peers_pending.len()));
        for (index, peer) in (0..).zip(&info.peers_pending) {
            pending.set(index, peer.0);
        }
    }
}

fn read_region_info(reader: schema::region_info::Reader<'_>) -> Result<RegionInfo, DecodeError> {
    let pending = reader.get_peers_pending()?;
    if pending.len() > PEERS_MAX {
        return Err(
            Refusal::invalid(format!("{} pending peers of one region", pending.len())).into()
        );
    }
    Ok(RegionInfo {
        region: read_region(reader.get_region()?)?,
        core: CoreId(reader.get_core()),
        leader: reader
            .has_leader()
            .then(|| reader.get_leader())
            .transpose()?
            .map(read_peer)
            .transpose()?,
        term: Term(reader.get_term()),
        applied: LogIndex(reader.get_applied_index()),
        approximate_size_bytes: reader.get_approximate_size_bytes(),
        approximate_keys: reader.get_approximate_keys(),
        peers_pending: pending.iter().map(PeerId).collect(),
        is_leader: reader.get_is_leader(),
        waits_for_voters: reader.get_waits_for_voters(),
        is_damaged: reader.get_is_damaged(),
    })
}
