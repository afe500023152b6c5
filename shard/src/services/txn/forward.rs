//! Calls of `TxnKv` without a context, on a store that has a forwarder.
//!
//! The store tries a call itself if the core leads the region of its first key, or if the store is
//! alone. The forwarder gets all others, and those that meet a lock or keys of another region.

use super::LOCK_WAIT_MAX;
use crate::core::Shard;
use crate::core::forwarding::{self, Forward, Forwarder};
use crate::services::route::serving_peer_of;
use futures_util::future::{Either, LocalBoxFuture};
use pinion_capnp::TxnAnswer;
use pinion_capnp::server::AnswerRoom;
use pinion_capnp::txn::{InRegion, Place, TxnCommand};
use pinion_runtime::{boxed, now};
use pinion_types::{Refusal, TxnRefusal};
use std::time::Duration;

/// How long the store's own try waits for a lock. The forwarder waits the rest of the time, and
/// finds out meanwhile whether the lock's client is gone.
const OWN_LOCK_WAIT_MAX: Duration = Duration::from_millis(100);

/// Does a call wherever its region is led. `here` does it on this store. A call whose answer may
/// be large needs `room`.
pub(super) fn anywhere<'a, C, F>(
    shard: &'a Shard,
    call: InRegion<C>,
    room: Option<&'a AnswerRoom>,
    here: impl FnOnce(InRegion<C>) -> F + 'a,
) -> Either<F, LocalBoxFuture<'a, TxnAnswer<C::Answer>>>
where
    C: TxnCommand + Clone,
    F: Future<Output = TxnAnswer<C::Answer>> + 'a,
    dyn Forwarder: Forward<C>,
{
    let forwarder = shard.0.forwarding.forwarder().filter(|_| call.header.context.is_none());
    let Some((forwarder, place)) = forwarder.and_then(|it| Some((it, call.command.place()?)))
    else {
        return Either::Left(here(call));
    };
    Either::Right(boxed(|| async move {
        let (mut call, begun) = (call, now());
        let lock_wait = call.header.lock_wait.min(LOCK_WAIT_MAX);
        if may_be_led_here(shard, &place) {
            call.header.lock_wait = lock_wait.min(OWN_LOCK_WAIT_MAX);
            match here(call.clone()).await {
                Ok(Err(TxnRefusal::Locked(_))) => {}
                Err(refusal) if is_for_another_leader(&refusal) => {}
                answer => return answer,
            }
        }
        let taken = match room {
            Some(room) => Some(forwarding::room_for_answer(room).await),
            None => None,
        };
        call.header.lock_wait = lock_wait.saturating_sub(begun.elapsed());
        call.header.timeout = call.header.timeout.map(|it| it.saturating_sub(begun.elapsed()));
        forwarder.forward(shard.clone(), call, taken).await
    }))
}

fn may_be_led_here(shard: &Shard, place: &Place) -> bool {
    shard.0.transport.stores().is_alone()
        || matches!(place, Place::Of(key) if serving_peer_of(shard, key).is_some())
}

/// Whether nothing was done because of where the call's keys are.
fn is_for_another_leader(refusal: &Refusal) -> bool {
    matches!(
        refusal,
        Refusal::NotLeader { .. }
            | Refusal::RegionNotFound(_)
            | Refusal::StaleCommand
            | Refusal::EpochNotMatch { .. }
            | Refusal::KeyNotInRegion { .. }
    )
}
