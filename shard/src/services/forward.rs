//! Raw calls without a context, on a store that has a [`Forwarder`] and is not alone. The core does
//! those of one region that it leads, and forwards all others.

use super::raw::{first_key, size_bytes};
use super::route::serving_peer_of;
use super::tasks::answer_bytes;
use crate::core::Shard;
use crate::core::disk_reads::Answer;
use crate::core::forwarding::{self, Forwarder};
use pinion_capnp::server::AnswerRoom;
use pinion_capnp::{OperationKind, RawAnswer, RawCall, RawRequest};
use pinion_types::Refusal;
use pinion_types::key::Zone;

/// The core's forwarder, if a call without a context may need it.
pub(super) fn forwarder(shard: &Shard) -> Option<&(dyn Forwarder + 'static)> {
    let may_need = !shard.0.transport.stores().is_alone();
    shard.0.forwarding.forwarder().filter(|_| may_need)
}

/// Does a call here, or lets the forwarder do it.
pub(super) async fn serve(
    shard: &Shard,
    forwarder: &dyn Forwarder,
    request: RawRequest,
    room: &AnswerRoom,
) -> RawAnswer {
    if is_led_here(shard, &request.call) {
        let _admitted = shard.admit(size_bytes(&request.call))?;
        match shard.routed(&request, room, Answer::Sent).await {
            // The region has another leader or range now, and nothing was done.
            Err(
                Refusal::NotLeader { .. }
                | Refusal::RegionNotFound(_)
                | Refusal::StaleCommand
                | Refusal::KeyNotInRegion { .. },
            ) => {}
            answer => return answer,
        }
    }
    let mut taken = match has_values_of_any_size(&request.call) {
        true => forwarding::room_for_answer(room).await,
        false => room.charge(0),
    };
    let permit = forwarding::admit(shard, size_bytes(&request.call))?;
    let is_charged = matches!(request.call, RawCall::Scan(_));
    let call = forwarder.raw(shard.clone(), request);
    // In a task, because a connection whose peer reads nothing does not poll its calls. It must be
    // charged for their answers anyway.
    let (answer, _taken) = forwarding::spawn_in_order(async move {
        let answer = call.await;
        taken.resize(if is_charged { 0 } else { answer_bytes(&answer) });
        drop(permit);
        (answer, taken)
    })
    .await;
    answer
}

/// Whether all keys of a call are in one region, which this core leads.
fn is_led_here(shard: &Shard, call: &RawCall) -> bool {
    let mut buffer = Vec::new();
    let Some(peer) = serving_peer_of(shard, Zone::Raw.stored_in(first_key(call), &mut buffer))
    else {
        return false;
    };
    let region = peer.region();
    match call {
        RawCall::Scan(_) | RawCall::DeleteRange { .. } => false,
        RawCall::Batch { operations, .. } => {
            operations.iter().all(|it| region.contains(Zone::Raw.stored_in(it.key, &mut buffer)))
        }
        _ => true,
    }
}

/// A scan has a bound, for which its connection is charged already.
fn has_values_of_any_size(call: &RawCall) -> bool {
    match call {
        RawCall::Get { .. } | RawCall::CompareAndSwap { .. } => true,
        RawCall::Batch { operations, .. } => {
            operations.iter().any(|operation| operation.kind == OperationKind::Get)
        }
        _ => false,
    }
}
