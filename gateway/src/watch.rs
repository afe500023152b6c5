//! The call `next` of a watch: the gateway's client goes on from the caller's position, once.

use crate::client::{CALL_TIMEOUT_MAX, TIMEOUT};
use crate::hosted::for_caller;
use crate::{Gateway, refusal};
use pinion_capnp::interface::AnswerOf;
use pinion_capnp::server::AnswerRoom;
use pinion_capnp::watch::{Next, Stop, WatchBatch, WatchFrom};
use pinion_client::{Error, Refusal};
use pinion_runtime::{now, time};
use pinion_shard::Shard;
use pinion_shard::core::forwarding;
use std::pin::pin;

/// Bytes that a read is admitted with, and takes of its connection's room. Too few: a connection
/// whose peer reads no answers holds many of them. Too many: few of its watches read at a time.
const READ_BYTES: usize = 256 << 10;

pub(crate) async fn next(
    gateway: &Gateway,
    shard: Shard,
    next: Next,
    room: AnswerRoom,
) -> AnswerOf<Next> {
    let timeout = next.timeout.unwrap_or(TIMEOUT).min(CALL_TIMEOUT_MAX);
    let deadline = now() + timeout + next.wait;
    let cluster = gateway.client.get(&shard, Some(deadline)).await?.with_timeout(timeout);
    let cluster = for_caller(cluster, !next.hides_bounds);
    drop(forwarding::admit(&shard, 0)?);
    let read = pin!(async {
        let goes_on = matches!(next.from, WatchFrom::Position(_));
        let mut watcher = cluster.watch(&next.range, next.from).await?;
        if next.hides_bounds && goes_on {
            watcher.restore_bounds().await?;
        }
        // A call that waits holds nothing that other calls need.
        let mut batch = if goes_on && watcher.wait(next.wait).await {
            let _room = room.take(READ_BYTES).await;
            let _permit = forwarding::admit(&shard, READ_BYTES)?;
            watcher.read().await?
        } else {
            WatchBatch::new(Vec::new(), watcher.mark(), watcher.position())
        };
        if next.hides_bounds {
            batch.position = watcher.position_within_range();
        }
        Ok(batch)
    });
    match time::timeout(deadline.since(now()), read).await.ok_or(Refusal::TimedOut)? {
        Ok(batch) => Ok(Ok(batch)),
        Err(Error::WatchLost | Error::OtherCluster { .. }) => Ok(Err(Stop::Lost)),
        Err(Error::Txn(refusal)) => Ok(Err(refusal.into())),
        Err(error) => Err(refusal::of_forwarded(error, false)),
    }
}
