//! Sends the [rounds of quorum reads](crate::reads::read_rounds), with one call for each store.

use crate::core::waits::Stage;
use crate::reads::Reads;
use crate::reads::read_rounds::ReadCheck;
use crate::reads::read_rounds::TermQuestion;
use crate::reads::snapshots::RoundSnapshot;
use crate::replica::Peer;
use futures_util::future::join_all;
use pinion_capnp_server::link::Confirmed;
use pinion_runtime::now;
use pinion_types::Refusal;
use std::rc::Rc;
use std::time::Duration;

/// How long a store may take to answer, besides its distance. Too short: a busy store sends reads
/// to the costlier read index. Too long: reads wait as long when a follower dies.
const ANSWER_TIME_MAX: Duration = Duration::from_millis(100);
/// A call on a new connection takes so many round trips.
const ROUND_TRIPS_MAX: u32 = 5;

/// Sends one round after the other.
pub(crate) async fn send(reads: Reads) {
    let queue = reads.read_rounds.open();
    let mut snapshot = RoundSnapshot::default();
    loop {
        let mut round = queue.next().await;
        snapshot.begin(&reads, &queue, &mut round);
        let answers = join_all(round.questions().map(|question| ask(&reads, question))).await;
        let is_confirmed = !answers.contains(&false);
        snapshot.end(is_confirmed);
        if is_confirmed {
            round.confirm();
        }
    }
}

/// Whether the store confirms all peers of the question in time.
async fn ask(reads: &Reads, TermQuestion { store, peers }: &TermQuestion) -> bool {
    let round_trip = reads.core.transport().reachability().round_trip(*store);
    let begun = now();
    let deadline = begun + ANSWER_TIME_MAX + round_trip * ROUND_TRIPS_MAX;
    let asked = async { reads.core.transport().link(*store)?.ask(peers).await.ok() };
    let answer = reads.core.timer().until(deadline, asked).await.flatten();
    let is_confirmed =
        answer.is_some_and(|Confirmed(each)| each.len() == peers.0.len() && !each.contains(&false));
    match is_confirmed {
        true => reads.read_rounds.note_answer(*store, begun),
        false => reads.read_rounds.avoid(*store, begun),
    }
    is_confirmed
}

impl Reads {
    /// Waits until a read may be answered from the peer's tree.
    pub(crate) async fn wait_until_readable(&self, peer: &Rc<Peer>) -> Result<(), Refusal> {
        // A peer that is gone is no longer driven: nobody would answer.
        if peer.is_gone() {
            return Err(peer.not_leader());
        }
        let mut check = ReadCheck::new(self);
        if check.admits(peer) {
            let Some(round) = check.round() else { return Ok(()) };
            let term = peer.term();
            let is_confirmed = round.succeeds(&self.core).await;
            self.core.check_failure()?;
            if peer.is_silent() || !peer.is_leader() || peer.term() != term {
                return Err(peer.not_leader());
            }
            if is_confirmed {
                return Ok(());
            }
        }
        let confirmed = peer.confirm_read();
        self.core.enqueue(peer);
        let confirmed = self.core.metrics().wait(Stage::Confirm, confirmed).await;
        confirmed.map_err(|_| peer.not_leader())
    }
}
