//! Forwarding a call of `TxnKv`.

use crate::client::{CALL_TIMEOUT_MAX, TIMEOUT};
use crate::{Gateway, refusal};
use futures_util::future::LocalBoxFuture;
use pinion_capnp::interface::{Answer, Call, Method};
use pinion_capnp::server::TakenRoom;
use pinion_capnp::txn::{
    GetKeys, HeldLocks, InRegion, KeysAt, RefreshKeys, ScanKeys, ScanLocks, TxnCommand, TxnKv,
    answer_of,
};
use pinion_capnp::{Refusal, TxnAnswer};
use pinion_client::{At, Cluster, Error, Relayed, TxnRefusal};
use pinion_runtime::{Instant, now, spawn};
use pinion_shard::Shard;
use pinion_shard::core::forwarding::{self, Forward};
use pinion_txn::command::{
    AtomicWrite, BatchRollback, CheckSecondaryLocks, CheckTxnStatus, Commit, ComputedPrewrite,
    Heartbeat, LockKeys, Prewrite,
};

/// Bytes that the context and the frame add to a call's parameters, at most.
const ENVELOPE_BYTES: usize = 512;

type Outcome<'a, T> = LocalBoxFuture<'a, Result<T, Error>>;

/// When a call ends, and when its waiting for locks does.
#[derive(Clone, Copy)]
pub(crate) struct Deadlines {
    call: Instant,
    locks: Instant,
}

/// How a command is forwarded.
pub(crate) trait Command: TxnCommand {
    const KIND: Relayed;

    /// Does the command for keys of several regions, if it can be divided.
    fn over_regions<'a>(
        &'a self,
        _: &'a Cluster,
        _: Deadlines,
    ) -> Option<Outcome<'a, Self::Answer>> {
        None
    }
}

macro_rules! for_one_region {
    ($kind:ident: $($command:ty),*) => {
        $(impl Command for $command {
            const KIND: Relayed = Relayed::$kind;
        })*
    };
}

for_one_region!(Read: KeysAt, ScanKeys, ScanLocks, RefreshKeys);
for_one_region!(Write: Prewrite, Commit, CheckTxnStatus, CheckSecondaryLocks, Heartbeat);
for_one_region!(Write: ComputedPrewrite, LockKeys, HeldLocks<false>, HeldLocks<true>);
for_one_region!(Rollback: BatchRollback);

impl Command for GetKeys {
    const KIND: Relayed = Relayed::Read;

    fn over_regions<'a>(
        &'a self,
        cluster: &'a Cluster,
        deadlines: Deadlines,
    ) -> Option<Outcome<'a, Self::Answer>> {
        Some(Box::pin(async move {
            let snapshot = cluster.snapshot(self.read_ts.map_or(At::Now, At::Timestamp)).await?;
            snapshot.with_deadline(deadlines.call).versions(&self.keys).await
        }))
    }
}

impl Command for AtomicWrite {
    const KIND: Relayed = Relayed::Write;

    fn over_regions<'a>(
        &'a self,
        cluster: &'a Cluster,
        deadlines: Deadlines,
    ) -> Option<Outcome<'a, Self::Answer>> {
        let [timeout, lock_wait] = [deadlines.call, deadlines.locks].map(|it| it.since(now()));
        // `TxnKv` takes the records of leases, in one region or in several.
        let cluster = cluster.with_lease_records();
        Some(Box::pin(async move { cluster.write_all(&self.mutations, timeout, lock_wait).await }))
    }
}

impl<C: Command> Forward<C> for Gateway
where
    InRegion<C>: Method<TxnKv> + Call<Answer = Result<C::Answer, TxnRefusal>>,
    Result<C::Answer, TxnRefusal>: Answer,
{
    fn forward(
        &self,
        shard: Shard,
        mut call: InRegion<C>,
        mut room: Option<TakenRoom>,
    ) -> LocalBoxFuture<'_, TxnAnswer<C::Answer>> {
        Box::pin(async move {
            let bytes = call.size_bytes() + ENVELOPE_BYTES;
            refusal::check_size(bytes, self.message_bytes_max)?;
            let has_timeout = call.header.timeout.is_some();
            let timeout = call.header.timeout.unwrap_or(TIMEOUT + call.header.lock_wait);
            let deadline = now() + timeout.min(CALL_TIMEOUT_MAX);
            let deadlines = Deadlines { call: deadline, locks: now() + call.header.lock_wait };
            let cluster = self.client.get(&shard, Some(deadline)).await?;
            let permit = forwarding::admit(&shard, bytes)?;
            // In a task: a commit must end even if its connection does, or is not polled.
            let task = spawn(async move {
                let mut outcome = cluster.relay(&mut call, C::KIND, deadline).await;
                if let Err(Error::Refused(Refusal::KeyNotInRegion { .. })) = outcome
                    && let Some(divided) = call.command.over_regions(&cluster, deadlines)
                {
                    outcome = divided.await;
                }
                let answer = outcome.map_err(|error| match error {
                    Error::Txn(refusal) => refusal,
                    other => refusal::of_forwarded(other, C::KIND != Relayed::Read).into(),
                });
                if let Some(room) = &mut room {
                    room.resize(answer.words() * 8);
                }
                drop(permit);
                (answer, room)
            });
            let (answer, _room) = match has_timeout {
                true => self.watch.until(deadline, task).await.ok_or(Refusal::TimedOut)?,
                false => task.await,
            };
            answer_of(answer)
        })
    }
}
