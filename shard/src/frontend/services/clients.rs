//! Lists and closes the connections of all cores of a store.

use crate::core::Shard;
use futures_util::future::join_all;
use pinion_capnp::admin::{ClientList, ListClients};
use pinion_capnp::server::AnswerRoom;
use pinion_runtime::{compiled_once, now};
use pinion_types::CoreId;
use std::time::Duration;

/// How long a core may take to answer.
const ANSWER_MAX: Duration = Duration::from_millis(500);

/// The connections that match. With `closed_by`, all are closed but the one with that room.
#[compiled_once(?Send)]
pub(super) async fn serve(
    shard: &Shard,
    request: ListClients,
    closed_by: Option<&AnswerRoom>,
) -> ClientList {
    let closes = closed_by.is_some();
    let own = closed_by.map(|room| room.presence().caller().id().number);
    let mut all = of_core(shard, &request, closes, own);
    let deadline = now() + ANSWER_MAX;
    let ask = async |core: CoreId| {
        let request = request.clone();
        let list = async move |shard: Shard| of_core(&shard, &request, closes, None);
        (core, shard.0.watch.until(deadline, shard.call_at_once(core, list)).await)
    };
    for (core, answer) in join_all(shard.other_cores().map(ask)).await {
        match answer {
            Some(Ok(list)) => all.add(list),
            _ => all.silent_cores.push(core),
        }
    }
    all.sort_and_cut(&request);
    all
}

fn of_core(shard: &Shard, request: &ListClients, closes: bool, spared: Option<u64>) -> ClientList {
    let pool = shard.0.connections.pool.get();
    pool.map(|pool| pool.clients(shard.core(), request, closes, spared)).unwrap_or_default()
}
