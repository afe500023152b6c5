//! Sends the [rounds of quorum reads](crate::core::read_rounds), with one call for each store.

use crate::core::Shard;
use crate::core::read_rounds::Question;
use futures_util::future::join_all;
use pinion_capnp::link::Confirmed;
use pinion_runtime::now;
use std::time::Duration;

/// How long a store may take to answer, besides its distance. Too short: a busy store sends reads
/// to the costlier read index. Too long: reads wait as long when a follower dies.
const ANSWER_TIME_MAX: Duration = Duration::from_millis(100);
/// A call on a new connection takes so many round trips.
const ROUND_TRIPS_MAX: u32 = 5;

/// Sends one round after the other.
pub(crate) async fn send(shard: Shard) {
    let queue = shard.0.read_rounds.open();
    loop {
        let round = queue.next().await;
        let answers = join_all(round.questions().map(|question| ask(&shard, question))).await;
        if !answers.contains(&false) {
            round.confirm();
        }
    }
}

/// Whether the store confirms all peers of the question in time.
async fn ask(shard: &Shard, Question { store, peers }: &Question) -> bool {
    let round_trip = shard.0.transport.reachability().round_trip(*store);
    let begun = now();
    let deadline = begun + ANSWER_TIME_MAX + round_trip * ROUND_TRIPS_MAX;
    let asked = async { shard.0.transport.link(*store)?.ask(peers).await.ok() };
    let answer = shard.0.watch.until(deadline, asked).await.flatten();
    let is_confirmed =
        answer.is_some_and(|Confirmed(each)| each.len() == peers.0.len() && !each.contains(&false));
    match is_confirmed {
        true => shard.0.read_rounds.note_answer(*store, begun),
        false => shard.0.read_rounds.avoid(*store, begun),
    }
    is_confirmed
}
