//! The call `read`: the next changes of some pieces, and new resolved timestamps for transactional
//! ones.

use super::events::Events;
use super::history::History;
use super::log::{End, LogReader, after_split};
use super::versions::read_versions;
use super::{PieceOutcome, Watches, advanced, is_within, leader_of};
use crate::core::RETRY_AFTER;
use crate::frontend::txn::ResolvedTs;
use crate::replica::Peer;
use futures_util::future::join_all;
use pinion_capnp::watch::{CatchUp, Keys, Piece, PieceResults, ReadPieces, Stop};
use pinion_runtime::now;
use pinion_txn::LockTable;
use pinion_types::{Refusal, Timestamp, TxnRefusal};
use std::rc::Rc;
use std::time::Duration;

/// How long a call waits for the oracle and for quorums. One region must not hold up the others.
const PATIENCE: Duration = Duration::from_millis(700);
const BUSY: Refusal = Refusal::ServerBusy { retry_after: RETRY_AFTER };

/// What has become of a piece after all that needs other stores.
enum Prepared {
    /// Its changes can be read.
    Ready(Ready),
    /// It has got its first position, or lost its position. That is the answer.
    Changed(Piece),
    /// Its position is in the log of a region that was merged.
    Merged(Rc<Peer>, Piece),
}

struct Ready {
    peer: Rc<Peer>,
    piece: Piece,
    resolved: Option<ResolvedTs>,
}

pub(super) async fn read(
    watches: &Watches,
    ReadPieces(keys, pieces, bytes_max): ReadPieces,
) -> PieceResults {
    let history = History::of(watches, &pieces).await;
    let deadline = now() + PATIENCE;
    let issued = match pieces.iter().any(|(_, piece)| has_resolved_ts(keys, piece)) {
        true => watches
            .core
            .timer()
            .until(deadline, watches.cluster.timestamp())
            .await
            .unwrap_or(Err(BUSY)),
        false => Err(BUSY),
    };
    // The oracle's refusals say nothing about the pieces' regions.
    let at = issued.ok().map(|issued| issued.first);
    let preparations = pieces.into_iter().map(async |(region, piece)| {
        let reader = LogReader { watches, peer: &leader_of(watches, region, &piece)?, keys };
        history.check(reader.peer, &piece).map_err(|stop| Box::new(Err(stop)))?;
        let ready = watches.core.timer().until(deadline, prepare(&reader, piece, at)).await;
        ready.unwrap_or(Err(Refusal::TimedOut.into())).map_err(|stop| Box::new(Err(stop)))
    });
    let (mut events, mut outcomes) = (Events::new(bytes_max), Vec::new());
    for ready in join_all(preparations).await {
        outcomes.push(match ready {
            Ok(Prepared::Changed(piece)) => Ok(advanced(&watches.core, vec![piece], true)),
            Ok(Prepared::Merged(peer, piece)) => {
                read_tail(&LogReader { watches, peer: &peer, keys }, piece, &mut events).await
            }
            Ok(Prepared::Ready(ready)) => {
                let is_fenced = ready.resolved.is_some();
                read_piece(watches, keys, ready, &mut events).await.map(|mut advanced| {
                    advanced.is_fenced = is_fenced;
                    advanced
                })
            }
            Err(outcome) => *outcome,
        });
    }
    PieceResults(history.witnessed(outcomes), events.finish())
}

/// A transactional watch first gets its positions in the logs, and then its first resolved
/// timestamp.
fn has_resolved_ts(keys: Keys, piece: &Piece) -> bool {
    keys == Keys::Transactional && piece.mark > Timestamp::ZERO
}

/// Assigns a piece a position in the peer's log. Takes a resolved timestamp at `at` if the piece
/// can have one.
async fn prepare(
    reader: &LogReader<'_>,
    mut piece: Piece,
    at: Option<Timestamp>,
) -> Result<Prepared, Stop> {
    let LogReader { watches, peer, keys } = *reader;
    let has_resolved_ts = has_resolved_ts(keys, &piece);
    if piece.log.is_some() {
        let is_moved = piece.log.as_ref().is_some_and(|position| position.region != peer.id());
        let restarts = piece.catch_up.is_some() && (is_moved || !is_within(&piece, peer));
        match reader.enter(&mut piece).await {
            // The log has fewer entries than the reader has seen.
            Err(Stop::Lost) if !is_moved => return Err(Stop::Lost),
            Err(Stop::Lost) if keys != Keys::Transactional => {
                return Ok(Prepared::Merged(peer.clone(), piece));
            }
            Err(Stop::Lost) if has_resolved_ts => {
                return Ok(Prepared::Changed(without_position(&piece)));
            }
            _ if restarts => return Ok(Prepared::Changed(without_position(&piece))),
            entered => entered?,
        }
    }
    let needs_tree = piece.log.is_none() || piece.catch_up.is_some();
    let mut resolved = None;
    match (is_within(&piece, peer), peer.serves()) {
        (false, _) if needs_tree => return Err(peer.epoch_not_match().into()),
        (_, false) if needs_tree => return Err(BUSY.into()),
        (true, true) if has_resolved_ts => {
            resolved = Some(ResolvedTs::take(&watches.txns, peer, &piece, at.ok_or(BUSY)?).await?);
        }
        _ => {}
    }
    match (&piece.log, &resolved) {
        (Some(_), _) => {}
        (None, Some(resolved)) => {
            let mut catch_up = CatchUp::default();
            (catch_up.key, catch_up.mark) = (piece.start.clone(), resolved.ts);
            (piece.log, piece.catch_up) = (Some(resolved.position.clone()), Some(catch_up));
        }
        (None, None) => {
            watches.reads.wait_until_readable(peer).await?;
            if !is_within(&piece, peer) {
                return Err(peer.epoch_not_match().into());
            }
            piece.log = Some(peer.log_end());
            // The first call with this position then reads no entries of other keys.
            drop(reader.track(&piece));
            return Ok(Prepared::Changed(piece));
        }
    }
    Ok(Prepared::Ready(Ready { peer: peer.clone(), piece, resolved }))
}

/// A transactional piece whose changes after its resolved timestamp must come from the versions.
fn without_position(piece: &Piece) -> Piece {
    Piece::new(&piece.start, &piece.end, piece.mark)
}

async fn read_piece(
    watches: &Watches,
    keys: Keys,
    ready: Ready,
    events: &mut Events,
) -> PieceOutcome {
    let Ready { peer, mut piece, resolved } = ready;
    let lost_at = peer.with_locks(LockTable::lost_at);
    if has_resolved_ts(keys, &piece) && piece.mark < lost_at {
        return Err(TxnRefusal::TooOld(lost_at).into());
    }
    if let (Some(from), Some(now)) = (piece.catch_up.take(), &resolved) {
        let complete = from.mark;
        piece.catch_up = read_versions(&peer, (&piece, from), now, events).await?;
        if piece.catch_up.is_some() {
            return Ok(advanced(&watches.core, vec![piece], true));
        }
        piece.mark = piece.mark.max(complete);
    }
    let count = events.count();
    let reader = LogReader { watches, peer: &peer, keys };
    let ended = reader.follow(&mut piece, events).await;
    let (pieces, has_more) = match ended {
        Ok(End::Split(parts)) => (after_split(piece, parts), true),
        Ok(end) => {
            let index = piece.log.as_ref().map(|position| position.entry.0);
            if let Some(resolved) =
                resolved.as_ref().filter(|resolved| Some(resolved.position.entry.0) <= index)
            {
                piece.mark = piece.mark.max(resolved.ts);
            }
            (vec![piece], matches!(end, End::Paused))
        }
        Err(Stop::Lost) if keys == Keys::Transactional => (vec![without_position(&piece)], true),
        // The reader gets the events first, and the error with its next call.
        Err(_) if events.count() > count => (vec![piece], true),
        Err(Stop::Lost) => return read_tail(&reader, piece, events).await,
        Err(stop) => return Err(stop),
    };
    let mut advanced = advanced(&watches.core, pieces, has_more);
    advanced.expired_lock = resolved.and_then(|resolved| resolved.expired_lock);
    Ok(advanced)
}

/// Reads a raw piece whose position is in no log any more.
async fn read_tail(reader: &LogReader<'_>, mut piece: Piece, events: &mut Events) -> PieceOutcome {
    let count = events.count();
    let pieces = match reader.follow_tail(&mut piece, events).await {
        Ok(End::Split(parts)) => after_split(piece, parts),
        Err(stop) if events.count() == count => return Err(stop),
        _ => vec![piece],
    };
    Ok(advanced(&reader.watches.core, pieces, true))
}
