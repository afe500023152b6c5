//! The call `next` of a watch: the gateway's client goes on from the caller's position, once.

mod shared;

pub(super) use self::shared::SharedReads;

use self::shared::ReadOptions;
use crate::frontend::gateway::budget::KeptReservation;
use crate::frontend::gateway::client::{CALL_TIMEOUT_MAX, LazyClient, TIMEOUT, extension_of};
use crate::frontend::gateway::origin::{Origin, ReadKind, SMALL_BYTES_MAX};
use crate::frontend::gateway::read::{ForwardedRead, KEY_OVERHEAD_BYTES, ReadAttempt, Shape};
use crate::frontend::gateway::server_txn::for_caller;
use crate::frontend::gateway::{Gateway, forwarding, refusal};
use pinion_capnp::interface::AnswerOf;
use pinion_capnp::watch::{Next, Stop, WatchBatch, WatchFrom};
use pinion_capnp_server::CallContext;
use pinion_client::{Error, Refusal, Watcher};
use pinion_runtime::{Instant, now, spawn, time};
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// Bytes that a read is admitted with.
const REQUEST_BYTES: usize = 4 << 10;
/// The batches that watches share take at most this part of the bytes of forwarded calls.
const SHARED_BYTES_PART: usize = 2;

pub(crate) async fn next(
    gateway: &Gateway,
    client: &Rc<LazyClient>,
    next: Next,
    call_context: CallContext,
) -> AnswerOf<Next> {
    let timeout = next.timeout.unwrap_or(TIMEOUT).min(CALL_TIMEOUT_MAX);
    let deadline = now() + timeout + next.wait;
    let cluster = client.get(gateway, Some(deadline)).await?.with_timeout(timeout);
    let cluster = if next.is_for_backup {
        cluster.with_lease_records()
    } else {
        for_caller(cluster, !next.hides_bounds)
    };
    drop(forwarding::admit(gateway, 0)?);
    // A call that waits holds nothing that other calls need.
    let waiting = pin!(async {
        let goes_on = matches!(next.from, WatchFrom::Position(_));
        let mut watcher = cluster.watch(&next.range, next.from).await?;
        watcher.set_bytes_max(next.bytes_max);
        if next.hides_bounds && goes_on {
            watcher.restore_bounds().await?;
        }
        let is_due = goes_on && watcher.wait(next.wait).await;
        Ok((watcher, is_due))
    });
    let batch = match time::timeout(deadline.since(now()), waiting).await {
        None => return Err(Refusal::TimedOut),
        Some(Err(error)) => Err(error),
        Some(Ok((watcher, false))) => {
            let batch = WatchBatch::new(Vec::new(), watcher.mark(), watcher.position());
            Ok(as_shown(batch, &watcher, next.hides_bounds))
        }
        Some(Ok((watcher, true))) => {
            let wanted = Rc::new(());
            let read = WatchRead {
                gateway: gateway.clone(),
                client: client.clone(),
                call_context: call_context.clone(),
                watcher,
                options: ReadOptions {
                    is_for_backup: next.is_for_backup,
                    hides_bounds: next.hides_bounds,
                    bytes_max: next.bytes_max,
                },
            };
            let reading = read.run(deadline, extension_of(next.timeout), Rc::downgrade(&wanted));
            spawn(reading).await.map(|(batch, kept)| {
                kept.hand_over(&call_context);
                batch
            })
        }
    };
    match batch {
        Ok(batch) => Ok(Ok(batch)),
        Err(Error::WatchLost | Error::OtherCluster { .. }) => Ok(Err(Stop::Lost)),
        Err(Error::Txn(refusal)) => Ok(Err(refusal.into())),
        Err(error) => Err(refusal::of_forwarded(error, false)),
    }
}

/// The read of a watch that has something to read.
struct WatchRead {
    gateway: Gateway,
    client: Rc<LazyClient>,
    call_context: CallContext,
    watcher: Watcher,
    options: ReadOptions,
}

impl WatchRead {
    async fn run(
        self,
        deadline: Instant,
        extension: Duration,
        wanted: Weak<()>,
    ) -> Result<(WatchBatch, KeptReservation), Error> {
        let Self { gateway, client, call_context, watcher, options } = &self;
        let shape = Shape::of_keys(watcher.first_key(), 1, REQUEST_BYTES);
        let shape = Shape { kind: ReadKind::Watch, ..shape };
        let read = ForwardedRead {
            gateway,
            client,
            call_context,
            shape,
            deadline,
            extension,
            wanted: Some(wanted),
        };
        let ask_leaders = async |attempt: ReadAttempt| {
            // A try whose answer is discarded must not move the position.
            let mut watcher = watcher.duplicate();
            let batch = gateway.timer.until(attempt.deadline, watcher.read()).await;
            Ok(as_shown(batch.ok_or(Refusal::TimedOut)??, &watcher, options.hides_bounds))
        };
        let Some(member) = gateway.watch_reads.join(*options, &watcher.position()) else {
            return read.run(ask_leaders, message_bytes).await;
        };
        let make_try = async |attempt: ReadAttempt| {
            let last_bytes = Origin::of(call_context).last_answer_bytes(ReadKind::Watch);
            let expects_large = !attempt.is_first || last_bytes > SMALL_BYTES_MAX;
            let batch = pin!(member.read(expects_large, async || ask_leaders(attempt).await));
            gateway.timer.until(attempt.deadline, batch).await.ok_or(Refusal::TimedOut)?
        };
        let (batch, kept) = read.run(make_try, message_bytes).await?;
        // Only now is the batch known to be complete: a try may leave out what does not fit.
        let bytes = message_bytes(&batch);
        if bytes > SMALL_BYTES_MAX && !batch.events.is_empty() {
            member.share(&batch, bytes, forwarding::bytes_max(gateway) / SHARED_BYTES_PART);
        }
        Ok((batch, kept))
    }
}

fn as_shown(mut batch: WatchBatch, watcher: &Watcher, hides_bounds: bool) -> WatchBatch {
    if hides_bounds {
        batch.position = watcher.position_within_range();
    }
    batch
}

fn message_bytes(batch: &WatchBatch) -> usize {
    let events = batch.events.iter().map(|event| event.byte_len() + KEY_OVERHEAD_BYTES);
    events.sum::<usize>() + batch.position.len()
}
