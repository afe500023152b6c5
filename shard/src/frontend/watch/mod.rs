//! Calls of watches. A reader needs nothing that a store has kept from its earlier calls.
//!
//! - `history`: refuses a piece that is not of the cluster's history;
//! - `log`: follows a piece through the logs of regions;
//! - `read` and `wait`: the two calls, on the core of their regions;
//! - `events`: the bounds of an answer;
//! - `versions`: the changes of transactional keys that are in no log any more;
//! - `recent_ranges`: the ranges of watches between their calls.

mod events;
mod history;
mod log;
mod read;
mod recent_ranges;
mod versions;
mod wait;

use self::recent_ranges::RecentRanges;
use crate::cluster::ClusterState;
use crate::core::Core;
use crate::core::mailbox::NoAnswer;
use crate::frontend::calls::Calls;
use crate::frontend::txn::Transactions;
use crate::reads::Reads;
use crate::replica::Peer;
use futures_util::future::{Either, select};
use pinion_capnp::interface::AnswerOf;
use pinion_capnp::watch::{
    Advanced, Event, Piece, PieceResults, Pieces, ReadPieces, Stop, WaitForPieces,
};
use pinion_capnp_server::CallContext;
use pinion_runtime::Semaphore;
use pinion_runtime::mailbox::oneshot;
use pinion_types::{CoreId, Refusal, RegionId};
use std::pin::pin;
use std::rc::Rc;

/// What became of a piece.
type PieceOutcome = Result<Advanced, Stop>;

/// A handle to the calls of watches that a core executes.
#[derive(Clone)]
pub(crate) struct Watches(Rc<Inner>);

pub(crate) struct Inner {
    core: Core,
    reads: Reads,
    cluster: ClusterState,
    calls: Calls,
    txns: Transactions,
    recent_ranges: RecentRanges,
    /// Counts the calls that run on this core.
    running: Semaphore,
}

deref_to_inner!(Watches);

impl Watches {
    pub(super) fn new(
        core: &Core,
        reads: &Reads,
        cluster: &ClusterState,
        calls: &Calls,
        txns: &Transactions,
    ) -> Self {
        Self(Rc::new(Inner {
            core: core.clone(),
            reads: reads.clone(),
            cluster: cluster.clone(),
            calls: calls.clone(),
            txns: txns.clone(),
            recent_ranges: RecentRanges::new(core.limits().admission.bytes_max / 4),
            running: Semaphore::default(),
        }))
    }

    pub(crate) fn recent_ranges(&self) -> &RecentRanges {
        &self.recent_ranges
    }

    /// How many watches read or wait at the regions that this core leads.
    pub(crate) fn count(&self) -> usize {
        self.running.taken()
    }

    pub(super) async fn read(
        &self,
        call: ReadPieces,
        call_context: &CallContext,
    ) -> AnswerOf<ReadPieces> {
        let _permit = call_context.budget().take(call.2).await;
        let _admitted = self.calls.admit(call.2)?;
        let core = self.core_of(&call.1);
        let read = async move |watches: Watches| read::read(&watches, call).await;
        let results = self.on_core(core, read).await?;
        call_context.check_answer(results.1.iter().map(Event::byte_len).sum())?;
        Ok(results)
    }

    pub(super) async fn wait(&self, call: WaitForPieces) -> AnswerOf<WaitForPieces> {
        // It takes no admission: calls that wait must not keep writes out.
        drop(self.calls.admit(0)?);
        let core = self.core_of(&call.1);
        self.on_core(core, async move |watches: Watches| wait::wait(&watches, call).await).await
    }

    /// The core that does a call.
    fn core_of(&self, pieces: &Pieces) -> CoreId {
        let router = self.core.router();
        let route = pieces.iter().find_map(|(region, _)| router.get(*region));
        route.map_or(self.core.id(), |route| route.core)
    }

    /// Runs a call on a core, for as long as its caller waits.
    async fn on_core(
        &self,
        core: CoreId,
        call: impl AsyncFnOnce(Watches) -> PieceResults + Send + 'static,
    ) -> Result<PieceResults, Refusal> {
        let call = async move |watches: Watches| {
            let _counted = watches.running.enter();
            call(watches).await
        };
        if core == self.core.id() {
            return Ok(call(self.clone()).await);
        }
        // The other core would run the call to its end. This channel tells it if the caller leaves.
        let (_is_wanted, unwanted) = oneshot::channel::<()>();
        let answer = self.core.call(core, async move |watches: Watches| {
            let _under_way = watches.calls.enter();
            match select(pin!(call(watches.clone())), unwanted).await {
                Either::Left((results, _)) => results,
                Either::Right(_) => PieceResults::default(),
            }
        });
        answer.await.map_err(NoAnswer::for_read)
    }
}

/// The leader that a piece is meant for. The error is the piece's outcome if it is not on this
/// core.
fn leader_of(
    watches: &Watches,
    region: RegionId,
    piece: &Piece,
) -> Result<Rc<Peer>, Box<PieceOutcome>> {
    let refused = |refusal: Refusal| Box::new(Err(refusal.into()));
    let Some(peer) = watches.core.peer(region).filter(|peer| !peer.is_gone()) else {
        let core = watches.core.router().get(region).map(|route| route.core);
        let core = core.filter(|core| *core != watches.core.id());
        let core = core.ok_or_else(|| refused(Refusal::RegionNotFound(region)))?;
        let mut unchanged = Advanced::new(vec![piece.clone()], true);
        unchanged.core = core;
        return Err(Box::new(Ok(unchanged)));
    };
    watches.core.check_failure().map_err(refused)?;
    if !peer.is_leader() || peer.is_doubted() {
        return Err(refused(peer.not_leader()));
    }
    if !peer.region().contains(piece.routing_key()) {
        return Err(refused(peer.epoch_not_match()));
    }
    let own_position = piece.log.as_ref().filter(|position| position.region == region);
    peer.note_reader(own_position.map_or(peer.applied().0, |position| position.entry.0));
    Ok(peer)
}

/// The outcome of a piece of this core.
fn advanced(core: &Core, pieces: Vec<Piece>, has_more: bool) -> Advanced {
    let mut advanced = Advanced::new(pieces, has_more);
    advanced.core = core.id();
    advanced
}

/// Whether all keys of a piece are in a peer's region.
fn is_within(piece: &Piece, peer: &Peer) -> bool {
    let region = peer.region();
    region.start <= piece.start && (region.end.is_empty() || piece.end <= region.end)
}
