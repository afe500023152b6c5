//! The calls `read` and `wait`, for pieces whose regions one core leads.

use super::event::{event_words, read_events, write_events};
use super::position::{read_pieces, write_pieces};
use super::{Event, Keys, Piece, Stop, WAIT_MAX};
use crate::calls::txn::error::{read_lock, read_txn_error, write_lock, write_txn_error};
use crate::convert::refusal::{read_error, write_error};
use crate::convert::{DecodeError, check_length, list_length, millis32};
use crate::generated::watch_capnp::{piece_result, pieces_answer, pieces_request};
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;
use pinion_types::{CoreId, LockInfo, Refusal, RegionId};
use std::time::Duration;

/// Pieces of one call at most.
pub const PIECES_MAX: usize = 256;
/// Pieces that one piece becomes at most: more than the regions of any split.
const SPLIT_PIECES_MAX: u32 = 1 << 16;

/// Pieces, each with the region that it is meant for.
pub type Pieces = Vec<(RegionId, Piece)>;

/// Reads the changes of pieces, until their events have so many bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadPieces(pub Keys, pub Pieces, pub usize);

/// Waits so long at most until one of some pieces has something to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitForPieces(pub Keys, pub Pieces, pub Duration);

/// A result for each piece of a call, and the events of all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PieceResults(pub Vec<Result<Advanced, Stop>>, pub Vec<Event>);

/// How far a piece has come.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Advanced {
    /// They take the place of the piece. A split makes several.
    pub pieces: Vec<Piece>,
    /// Whether a read would get further at once.
    pub has_more: bool,
    /// The core of the piece's region.
    pub core: CoreId,
    /// A lock that holds the mark back until somebody resolves it.
    pub expired_lock: Option<LockInfo>,
    /// Whether the piece was read at a fresh timestamp, so that its later commits are above every
    /// earlier one.
    pub is_fenced: bool,
}

impl Advanced {
    /// The result of a piece that has become these.
    pub fn new(pieces: Vec<Piece>, has_more: bool) -> Self {
        Self { pieces, has_more, ..Self::default() }
    }
}

fn write_request(keys: Keys, pieces: &Pieces, mut params: pieces_request::Builder<'_>) {
    keys.write(params.reborrow().init_keys());
    let mut regions = params.reborrow().init_regions(list_length(pieces.len()));
    (0..).zip(pieces).for_each(|(index, (region, _))| regions.set(index, region.0));
    write_pieces(params.init_pieces(list_length(pieces.len())), pieces.iter().map(|it| &it.1));
}

fn read_request(params: pieces_request::Reader<'_>) -> Result<(Keys, Pieces), DecodeError> {
    let (keys, regions) = (Keys::read(params.get_keys()?)?, params.get_regions()?);
    let pieces = read_pieces(params.get_pieces()?, list_length(PIECES_MAX))?;
    pieces.iter().try_for_each(|piece| piece.check(keys))?;
    if pieces.is_empty() || pieces.len() != regions.len() as usize {
        return Err(Refusal::invalid("a call needs pieces, and a region for each").into());
    }
    Ok((keys, regions.iter().map(RegionId).zip(pieces).collect()))
}

fn piece_words(pieces: &Pieces) -> usize {
    pieces.iter().map(|(_, piece)| piece.byte_len()).sum::<usize>() / 8
}

impl Call for ReadPieces {
    type Params = pieces_request::Owned;
    type Answer = PieceResults;

    fn write(&self, mut params: pieces_request::Builder<'_>) {
        params.set_bytes_max(u32::try_from(self.2).unwrap_or(u32::MAX));
        write_request(self.0, &self.1, params);
    }

    fn read(
        params: pieces_request::Reader<'_>,
        limits: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let (keys, pieces) = read_request(params)?;
        Ok(Self(keys, pieces, (params.get_bytes_max() as usize).min(limits.scan_bytes_max).max(1)))
    }

    fn words(&self) -> usize {
        piece_words(&self.1)
    }
}

impl Call for WaitForPieces {
    type Params = pieces_request::Owned;
    type Answer = PieceResults;

    fn write(&self, mut params: pieces_request::Builder<'_>) {
        params.set_wait_ms(millis32(self.2));
        write_request(self.0, &self.1, params);
    }

    fn read(params: pieces_request::Reader<'_>, _: &RequestLimits) -> Result<Self, DecodeError> {
        let (keys, pieces) = read_request(params)?;
        Ok(Self(keys, pieces, Duration::from_millis(params.get_wait_ms().into()).min(WAIT_MAX)))
    }

    fn words(&self) -> usize {
        piece_words(&self.1)
    }
}

fn write_result(result: &Result<Advanced, Stop>, mut builder: piece_result::Builder<'_>) {
    match result {
        Ok(Advanced { pieces, has_more, core, expired_lock, is_fenced }) => {
            let mut group = builder.init_advanced();
            group.set_has_more(*has_more);
            group.set_is_fenced(*is_fenced);
            group.set_core(core.0);
            if let Some(lock) = expired_lock {
                write_lock(group.reborrow().init_expired_lock(), lock);
            }
            write_pieces(group.init_pieces(list_length(pieces.len())), pieces);
        }
        Err(Stop::Lost) => builder.set_lost(()),
        Err(Stop::Refused(refusal)) => write_txn_error(builder.init_error(), refusal),
    }
}

fn read_result(reader: piece_result::Reader<'_>) -> Result<Result<Advanced, Stop>, DecodeError> {
    Ok(match reader.which()? {
        piece_result::Advanced(group) => Ok(Advanced {
            pieces: read_pieces(group.get_pieces()?, SPLIT_PIECES_MAX)?,
            has_more: group.get_has_more(),
            is_fenced: group.get_is_fenced(),
            core: CoreId(group.get_core()),
            expired_lock: match group.has_expired_lock() {
                true => Some(read_lock(group.get_expired_lock()?)?),
                false => None,
            },
        }),
        piece_result::Lost(()) => Err(Stop::Lost),
        piece_result::Error(error) => Err(read_txn_error(error?)?.into()),
    })
}

impl Answer for PieceResults {
    type Results = pieces_answer::Owned;

    fn write(&self, results: pieces_answer::Builder<'_>) {
        let mut done = results.init_done();
        let mut list = done.reborrow().init_results(list_length(self.0.len()));
        (0..).zip(&self.0).for_each(|(index, it)| write_result(it, list.reborrow().get(index)));
        write_events(done.init_events(list_length(self.1.len())), &self.1);
    }

    fn write_refusal(refusal: &Refusal, results: pieces_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(results: pieces_answer::Reader<'_>) -> Result<Result<Self, Refusal>, DecodeError> {
        Ok(match results.which()? {
            pieces_answer::Done(done) => {
                let list = done.get_results()?;
                check_length("the number of results", list.len(), list_length(PIECES_MAX))?;
                let results = list.iter().map(read_result).collect::<Result<_, _>>()?;
                Ok(Self(results, read_events(done.get_events()?)?))
            }
            pieces_answer::Error(error) => Err(read_error(error?)?),
        })
    }

    fn words(&self) -> usize {
        let pieces = self.0.iter().flatten().flat_map(|advanced| &advanced.pieces);
        event_words(&self.1) + pieces.map(Piece::byte_len).sum::<usize>() / 8
    }
}
