//! Calls of watches. A reader needs nothing that a store has kept from its earlier calls.
//!
//! - `history`: refuses a piece that is not of the cluster's history;
//! - `log`: follows a piece through the logs of regions;
//! - `read` and `wait`: the two calls, on the core of their regions;
//! - `events`: the bounds of an answer.

mod events;
mod history;
mod log;
mod read;
pub(crate) mod recent_ranges;
mod wait;

pub(super) use events::{Events, version_event};

use crate::core::Core;
use crate::core::mailbox::NoAnswer;
use crate::frontend::Frontend;
use crate::replica::Peer;
use futures_util::future::{Either, select};
use pinion_capnp::interface::AnswerOf;
use pinion_capnp::watch::{
    Advanced, Event, Next, Piece, PieceResults, Pieces, ReadPieces, Stop, WaitForPieces,
};
use pinion_capnp_server::{AnswerBudget, WatchService};
use pinion_runtime::mailbox::oneshot;
use pinion_types::{CoreId, Refusal, RegionId};
use std::pin::pin;
use std::rc::Rc;

/// The interface `Watch` of a core.
pub(super) struct Watches(pub(super) Frontend);

/// What became of a piece.
type PieceOutcome = Result<Advanced, Stop>;

impl WatchService for Watches {
    async fn next(&self, next: Next, budget: &AnswerBudget) -> AnswerOf<Next> {
        let gateway = self.0.forwarding.gateway();
        let gateway = gateway.ok_or_else(|| Refusal::invalid("this store forwards no calls"))?;
        gateway.watch(self.0.clone(), next, budget.clone()).await
    }

    async fn read(&self, call: ReadPieces, budget: &AnswerBudget) -> AnswerOf<ReadPieces> {
        let _permit = budget.take(call.2).await;
        let _admitted = self.0.admit(call.2)?;
        let core = self.core_of(&call.1);
        let read = async move |frontend: Frontend| read::read(&frontend, call).await;
        let results = self.on_core(core, read).await?;
        budget.check_answer(results.1.iter().map(Event::byte_len).sum())?;
        Ok(results)
    }

    async fn wait(&self, call: WaitForPieces) -> AnswerOf<WaitForPieces> {
        // It takes no admission: calls that wait must not keep writes out.
        drop(self.0.admit(0)?);
        let core = self.core_of(&call.1);
        self.on_core(core, async move |frontend: Frontend| wait::wait(&frontend, call).await).await
    }
}

impl Watches {
    /// The core that does a call.
    fn core_of(&self, pieces: &Pieces) -> CoreId {
        let router = self.0.core.router();
        let route = pieces.iter().find_map(|(region, _)| router.get(*region));
        route.map_or(self.0.core.id(), |route| route.core)
    }

    /// Runs a call on a core, for as long as its caller waits.
    async fn on_core(
        &self,
        core: CoreId,
        call: impl AsyncFnOnce(Frontend) -> PieceResults + Send + 'static,
    ) -> Result<PieceResults, Refusal> {
        let call = async move |frontend: Frontend| {
            let _counted = frontend.watch_calls.enter();
            call(frontend).await
        };
        if core == self.0.core.id() {
            return Ok(call(self.0.clone()).await);
        }
        let (_is_wanted, unwanted) = oneshot::channel::<()>();
        let answer = self.0.core.call(core, async move |frontend: Frontend| {
            let _under_way = frontend.calls_of_others.enter();
            match select(pin!(call(frontend.clone())), unwanted).await {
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
    frontend: &Frontend,
    region: RegionId,
    piece: &Piece,
) -> Result<Rc<Peer>, Box<PieceOutcome>> {
    let refused = |refusal: Refusal| Box::new(Err(refusal.into()));
    let Some(peer) = frontend.core.peer(region).filter(|peer| !peer.is_gone()) else {
        let core = frontend.core.router().get(region).map(|route| route.core);
        let core = core.filter(|core| *core != frontend.core.id());
        let core = core.ok_or_else(|| refused(Refusal::RegionNotFound(region)))?;
        let mut unchanged = Advanced::new(vec![piece.clone()], true);
        unchanged.core = core;
        return Err(Box::new(Ok(unchanged)));
    };
    frontend.core.check_failure().map_err(refused)?;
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
