//! Calls between stores about logs of which a part was lost.

use super::schema;
use crate::Refusal;
use crate::convert::refusal::{read_error, write_error};
use crate::convert::region::{read_region, write_region};
use crate::convert::{DecodeError, check_length, list_length};
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;
use pinion_types::incarnation::{Incarnation, Incarnations, ReportedPosition};
use pinion_types::{LogIndex, PeerId, Region, RegionId, StoreId, Term};

/// Incarnations of a store in one call at most, and cores of one incarnation: more than any store
/// has.
const INCARNATIONS_MAX: u32 = 1 << 12;
const CORES_MAX: u32 = 1 << 12;
/// Regions of one question at most.
const STANDINGS_MAX: u32 = 1 << 20;

/// A store says how far its logs are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Introduce {
    /// The cluster.
    pub cluster: u64,
    /// The store that is asked.
    pub to: StoreId,
    /// The store.
    pub store: StoreId,
    /// Its incarnations, and how far its logs were in each.
    pub incarnations: Incarnations,
    /// Its peers that may have forgotten what they promised, and wait to be replaced.
    pub doubted: Vec<PeerId>,
}

impl Call for Introduce {
    type Params = schema::introduce_request::Owned;
    type Answer = Introduced;

    fn write(&self, mut params: schema::introduce_request::Builder<'_>) {
        params.set_cluster_id(self.cluster);
        params.set_to_store_id(self.to.0);
        params.set_store_id(self.store.0);
        params.set_first_life(self.incarnations.first);
        let mut doubted = params.reborrow().init_doubted_peers(list_length(self.doubted.len()));
        for (index, peer) in (0..).zip(&self.doubted) {
            doubted.set(index, peer.0);
        }
        let mut incarnations = params.init_lives(list_length(self.incarnations.list.len()));
        for (index, incarnation) in (0..).zip(&self.incarnations.list) {
            write_incarnation(incarnations.reborrow().get(index), incarnation);
        }
    }

    fn read(
        params: schema::introduce_request::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let (incarnations, doubted) = (params.get_lives()?, params.get_doubted_peers()?);
        check_length("the number of a store's lives", incarnations.len(), INCARNATIONS_MAX)?;
        let list = incarnations.iter().map(read_incarnation).collect::<Result<_, _>>()?;
        Ok(Self {
            cluster: params.get_cluster_id(),
            to: StoreId(params.get_to_store_id()),
            store: StoreId(params.get_store_id()),
            incarnations: Incarnations { first: params.get_first_life(), list },
            doubted: doubted.iter().map(PeerId).collect(),
        })
    }

    fn words(&self) -> usize {
        let positions: usize =
            self.incarnations.list.iter().map(|incarnation| incarnation.positions.len() + 4).sum();
        positions + self.doubted.len()
    }
}

fn write_incarnation(mut builder: schema::store_life::Builder<'_>, incarnation: &Incarnation) {
    builder.set_id(incarnation.id);
    let mut positions = builder.init_positions(list_length(incarnation.positions.len()));
    for (index, position) in (0..).zip(&incarnation.positions) {
        positions.set(index, *position);
    }
}

fn read_incarnation(reader: schema::store_life::Reader<'_>) -> Result<Incarnation, DecodeError> {
    let positions = reader.get_positions()?;
    check_length("the number of a store's cores", positions.len(), CORES_MAX)?;
    Ok(Incarnation { id: reader.get_id(), positions: positions.iter().collect() })
}

/// What a store makes of how far another one's logs are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Introduced {
    /// They hold all that the answering store has heard of.
    Whole,
    /// They do not: this is what it remembers.
    WentBack(ReportedPosition),
}

impl Answer for Introduced {
    type Results = schema::introduce_answer::Owned;

    fn write(&self, mut results: schema::introduce_answer::Builder<'_>) {
        match self {
            Self::Whole => results.set_whole(()),
            Self::WentBack(told) => {
                let mut went_back = results.init_went_back();
                went_back.set_number(told.number);
                write_incarnation(went_back.init_life(), &told.incarnation);
            }
        }
    }

    fn write_refusal(refusal: &Refusal, results: schema::introduce_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::introduce_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        match results.which()? {
            schema::introduce_answer::Whole(()) => Ok(Ok(Self::Whole)),
            schema::introduce_answer::WentBack(told) => {
                let incarnation = read_incarnation(told.get_life()?)?;
                Ok(Ok(Self::WentBack(ReportedPosition { number: told.get_number(), incarnation })))
            }
            schema::introduce_answer::Error(error) => Ok(Err(read_error(error?)?)),
        }
    }
}

/// Asks how a store's peers of some regions stand.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AskStandings {
    /// The cluster.
    pub cluster: u64,
    /// The store that is asked.
    pub to: StoreId,
    /// The regions.
    pub regions: Vec<RegionId>,
}

impl Call for AskStandings {
    type Params = schema::standings_request::Owned;
    type Answer = Vec<Standing>;

    fn write(&self, mut params: schema::standings_request::Builder<'_>) {
        params.set_cluster_id(self.cluster);
        params.set_to_store_id(self.to.0);
        let mut regions = params.init_region_ids(list_length(self.regions.len()));
        for (index, region) in (0..).zip(&self.regions) {
            regions.set(index, region.0);
        }
    }

    fn read(
        params: schema::standings_request::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let regions = params.get_region_ids()?;
        check_length("the number of regions", regions.len(), STANDINGS_MAX)?;
        Ok(Self {
            cluster: params.get_cluster_id(),
            to: StoreId(params.get_to_store_id()),
            regions: regions.iter().map(RegionId).collect(),
        })
    }

    fn words(&self) -> usize {
        self.regions.len()
    }
}

/// How a peer stands: how its log ends, and whether its word counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// The peer.
    pub peer: PeerId,
    /// Its store.
    pub store: StoreId,
    /// The region, as the peer knows it.
    pub region: Region,
    /// The peer may have forgotten what it promised.
    pub is_doubted: bool,
    /// The term of the last entry of its log.
    pub last_term: Term,
    /// The index of that entry.
    pub last_index: LogIndex,
}

impl Answer for Vec<Standing> {
    type Results = schema::standings_answer::Owned;

    fn write(&self, results: schema::standings_answer::Builder<'_>) {
        let mut list = results.init_standings(list_length(self.len()));
        for (index, standing) in (0..).zip(self) {
            let mut builder = list.reborrow().get(index);
            builder.set_peer_id(standing.peer.0);
            builder.set_store_id(standing.store.0);
            builder.set_is_doubted(standing.is_doubted);
            builder.set_last_term(standing.last_term.0);
            builder.set_last_index(standing.last_index.0);
            write_region(builder.init_region(), &standing.region);
        }
    }

    fn write_refusal(refusal: &Refusal, results: schema::standings_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::standings_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        let read = |reader: schema::standing::Reader<'_>| {
            Ok(Standing {
                peer: PeerId(reader.get_peer_id()),
                store: StoreId(reader.get_store_id()),
                region: read_region(reader.get_region()?)?,
                is_doubted: reader.get_is_doubted(),
                last_term: Term(reader.get_last_term()),
                last_index: LogIndex(reader.get_last_index()),
            })
        };
        match results.which()? {
            schema::standings_answer::Standings(list) => {
                Ok(Ok(list?.iter().map(read).collect::<Result<_, DecodeError>>()?))
            }
            schema::standings_answer::Error(error) => Ok(Err(read_error(error?)?)),
        }
    }

    fn words(&self) -> usize {
        self.iter().map(|standing| 24 + 8 * standing.region.peers.len()).sum()
    }
}
