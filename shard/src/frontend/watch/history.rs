//! Refuses pieces that are not of the cluster's history, as after it has gone back to a copy.
//!
//! A resolved timestamp must lie in the cluster's spans of time. An index and a term do not name an
//! entry across two histories, since both count their terms on from the copy. So a position in a
//! log has a *witness*: a timestamp that was issued after the entry's term had begun. If the
//! witness is of this history, then so is the term.

use super::{PieceOutcome, Watches};
use crate::cluster::system_region::ClusterCall;
use crate::coordinator::spans_of;
use crate::core::{Core, RETRY_AFTER};
use crate::replica::Peer;
use futures_util::future::join;
use pinion_capnp::watch::{LogPosition, Piece, Pieces, Stop};
use pinion_runtime::{now, spawn};
use pinion_types::{Refusal, RegionId, Timestamp};
use std::rc::Rc;
use std::time::Duration;

/// How long a call waits for the system region. The answer is kept for later calls if it is late.
const PATIENCE: Duration = Duration::from_millis(250);

/// The check of one call's pieces.
pub(super) struct History<'a> {
    watches: &'a Watches,
    /// The region of each piece, and the witness that it came with.
    pieces: Vec<(RegionId, Timestamp)>,
    /// Whether the core's spans were read after the call had come.
    is_fresh: bool,
}

impl<'a> History<'a> {
    /// Asks the system region for what the core lacks to judge these pieces and to witness them.
    pub(super) async fn of(watches: &'a Watches, pieces: &Pieces) -> Self {
        let came_with = pieces.iter().map(|(region, piece)| (*region, witness_in(piece)));
        let mut history = Self { watches, pieces: came_with.collect(), is_fresh: false };
        let mut times = pieces.iter().flat_map(|(_, piece)| times_of(piece));
        let lacks_spans = times.any(|ts| history.has(ts).is_none());
        let peers = pieces.iter().filter_map(|(region, _)| watches.core.peer(*region));
        let peers: Vec<_> =
            peers.filter(|it| it.is_leader() && witness_of(&watches.core, it).is_none()).collect();
        if lacks_spans || !peers.is_empty() {
            let core = watches.clone();
            let asked = spawn(async move {
                let spans = async { lacks_spans && read_spans(&core).await.is_ok() };
                join(spans, witness(&core, peers)).await.0
            });
            history.is_fresh =
                watches.core.timer().until(now() + PATIENCE, asked).await == Some(true);
        }
        history
    }

    /// Refuses a piece of another history. `peer` leads its region.
    pub(super) fn check(&self, peer: &Peer, piece: &Piece) -> Result<(), Stop> {
        let applied = |position: &&LogPosition| {
            position.region == peer.id() && position.entry.0 <= peer.applied().0
        };
        if let Some((index, term)) =
            piece.log.as_ref().filter(applied).map(|position| position.entry)
            && self
                .watches
                .core
                .engine()
                .log()
                .term(peer.id(), index)
                .is_some_and(|own| own != term)
        {
            return Err(Stop::Lost);
        }
        times_of(piece).try_for_each(|ts| match self.has(ts) {
            Some(true) => Ok(()),
            Some(false) => Err(Stop::Lost),
            None => Err(Refusal::ServerBusy { retry_after: RETRY_AFTER }.into()),
        })
    }

    /// Gives the positions in the outcomes of the call's pieces their witnesses. While the oracle
    /// does not answer, a piece keeps the one that it has.
    pub(super) fn witnessed(self, mut outcomes: Vec<PieceOutcome>) -> Vec<PieceOutcome> {
        for (&(region, came_with), outcome) in self.pieces.iter().zip(&mut outcomes) {
            // A piece of another core comes back unchecked.
            let is_own = came_with == Timestamp::ZERO || self.has(came_with) == Some(true);
            let peer = self.watches.core.peer(region).filter(|peer| is_own && peer.is_leader());
            let Ok(advanced) = outcome else { continue };
            let own = peer.and_then(|peer| witness_of(&self.watches.core, &peer));
            for position in advanced.pieces.iter_mut().filter_map(|piece| piece.log.as_mut()) {
                position.witness = own.unwrap_or(came_with);
            }
        }
        outcomes
    }

    /// Whether a timestamp is of this history. `None` if the core's spans are too old to tell.
    fn has(&self, ts: Timestamp) -> Option<bool> {
        let spans = self.watches.cluster.spans();
        let reaches = self.is_fresh || ts.physical_ms() < spans.end_ms();
        (reaches && spans.cluster == self.watches.core.cluster_id()).then(|| spans.has(ts))
    }
}

fn witness_in(piece: &Piece) -> Timestamp {
    piece.log.as_ref().map_or(Timestamp::ZERO, |position| position.witness)
}

/// The timestamps that tie a piece to a history.
fn times_of(piece: &Piece) -> impl Iterator<Item = Timestamp> {
    [piece.mark, witness_in(piece)].into_iter().filter(|ts| ts.physical_ms() > 0)
}

/// The witness of a peer's present term.
fn witness_of(core: &Core, peer: &Peer) -> Option<Timestamp> {
    let (term, ts) = peer.feed.witness.get()?;
    (term == (core.cluster_id(), peer.term())).then_some(ts)
}

/// Gets a witness for the terms of some peers.
async fn witness(watches: &Watches, peers: Vec<Rc<Peer>>) {
    let terms: Vec<_> = peers.iter().map(|peer| (watches.core.cluster_id(), peer.term())).collect();
    if !peers.is_empty()
        && let Ok(issued) = watches.cluster.timestamp().await
    {
        for (peer, term) in peers.iter().zip(terms) {
            peer.feed.witness.set(Some((term, issued.first)));
        }
    }
}

async fn read_spans(watches: &Watches) -> Result<(), Refusal> {
    let record = watches.cluster.ask_system_region(ClusterCall::Spans).await?.spans()?;
    let read = spans_of(record.0.as_deref(), watches.core.cluster_id())?;
    watches.cluster.learn_spans(read);
    Ok(())
}
