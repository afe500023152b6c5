//! The call `wait`. It moves the positions of pieces past the entries that do not concern them, so
//! that a reader of rare keys never has to read those.

use super::events::Events;
use super::history::History;
use super::log::{End, LogReader, after_split, has_applied};
use super::{PieceOutcome, Watches, advanced, leader_of};
use crate::replica::Peer;
use crate::replica::feed::{Waiter, Woken};
use pinion_capnp::watch::{Keys, Piece, PieceResults, WaitForPieces};
use pinion_runtime::now;
use pinion_runtime::time::timeout;
use pinion_types::RegionId;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

/// A piece that waits, or else its outcome.
type Parked = Result<(Piece, Waiter, Rc<Peer>), Box<PieceOutcome>>;

pub(super) async fn wait(
    watches: &Watches,
    WaitForPieces(keys, pieces, time): WaitForPieces,
) -> PieceResults {
    let (deadline, mut no_events) = (now() + time, Events::new(0));
    let history = History::of(watches, &pieces).await;
    let mut all = Vec::with_capacity(pieces.len());
    for (region, piece) in pieces {
        all.push(park(watches, keys, &history, (region, piece), &mut no_events).await);
    }
    let any_ended = poll_fn(|context| {
        let waits = |it: &Parked| it.as_ref().is_ok_and(|it| it.1.woken(context.waker()).is_none());
        if all.iter().all(waits) { Poll::Pending } else { Poll::Ready(()) }
    });
    timeout(deadline.since(now()), any_ended).await;
    let outcomes = all.into_iter().map(|parked| outcome(watches, parked)).collect();
    PieceResults(history.witnessed(outcomes), Vec::new())
}

async fn park(
    watches: &Watches,
    keys: Keys,
    history: &History<'_>,
    (region, mut piece): (RegionId, Piece),
    no_events: &mut Events,
) -> Parked {
    let peer = leader_of(watches, region, &piece)?;
    history.check(&peer, &piece).map_err(|stop| Box::new(Err(stop)))?;
    let reader = LogReader { watches, peer: &peer, keys };
    let mut end = None;
    if piece.log.as_ref().is_some_and(|position| has_applied(&peer, position))
        && piece.catch_up.is_none()
    {
        // A read meets the same error, and knows what to do about it.
        end = reader.follow(&mut piece, no_events).await.ok();
    }
    let pieces = match end {
        Some(End::CaughtUp) if !peer.is_gone() => {
            let waiter = reader.track(&piece).wait();
            return Ok((piece, waiter, peer));
        }
        Some(End::Split(parts)) => after_split(piece, parts),
        _ => vec![piece],
    };
    Err(Box::new(Ok(advanced(&watches.core, pieces, true))))
}

fn outcome(watches: &Watches, parked: Parked) -> PieceOutcome {
    let (mut piece, waiter, peer) = match parked {
        Ok(parked) => parked,
        Err(outcome) => return *outcome,
    };
    watches.recent_ranges.keep(waiter.tracked());
    let woken = waiter.woken(Waker::noop());
    match (woken, &mut piece.log) {
        (Some(Woken::After(entry)), Some(position)) => position.entry = entry,
        (_, position) => *position = Some(peer.log_end()),
    }
    Ok(advanced(&watches.core, vec![piece], woken.is_some()))
}
