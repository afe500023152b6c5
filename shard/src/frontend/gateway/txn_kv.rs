//! Forwarding a call of `TxnKv`.
//!
//! Only `get` and `atomicWrite` are divided by region. A `commit` does not name its primary key,
//! which would have to go first.

use crate::core::slow_calls::ForwardTimer;
use crate::frontend::gateway::budget::KeptReservation;
use crate::frontend::gateway::client::{CALL_TIMEOUT_MAX, LazyClient, TIMEOUT, extension_of};
use crate::frontend::gateway::forwarding::{self, ForwardPermit, WaitsFor};
use crate::frontend::gateway::origin::commit_class;
use crate::frontend::gateway::read::{ForwardedRead, ReadAttempt, Shape};
use crate::frontend::gateway::{Gateway, refusal};
use futures_util::future::LocalBoxFuture;
use pinion_capnp::client::scope::Scope;
use pinion_capnp::interface::{Answer, Call, Method};
use pinion_capnp::txn::{
    GetKeys, HeldLocks, InRegion, KeysAt, RefreshKeys, RegionLocator, ScanKeys, ScanLocks,
    TxnCommand, TxnKv, answer_of,
};
use pinion_capnp::{Refusal, TxnAnswer};
use pinion_capnp_server::CallContext;
use pinion_client::{At, Cluster, Error, Relayed, TxnRefusal};
use pinion_runtime::{Instant, boxed, now, spawn};
use pinion_txn::command::{
    AtomicWrite, BatchRollback, CheckSecondaryLocks, CheckTxnStatus, Commit, ComputedPrewrite,
    Heartbeat, LockKeys, Prewrite,
};
use std::rc::{Rc, Weak};

/// Bytes that the context and the frame add to a call's parameters, at most.
const ENVELOPE_BYTES: usize = 512;

type RelayFuture<'a, T> = LocalBoxFuture<'a, Result<T, Error>>;

/// When a call ends, and when its waiting for locks does.
#[derive(Clone, Copy)]
pub(crate) struct Deadlines {
    call: Instant,
    locks: Instant,
}

/// How a command is forwarded.
pub(crate) trait ForwardedCommand: TxnCommand + Clone {
    const KIND: Relayed;

    /// What a read of `bytes` from this stored key on asks for.
    fn shape<'a>(&self, stored_key: &'a [u8], bytes: usize) -> Shape<'a> {
        Shape::of_keys(stored_key, 1, bytes)
    }

    /// Does the command for keys of several regions, if it can be divided.
    fn over_regions<'a>(
        &'a self,
        _: &'a Cluster,
        _: Deadlines,
    ) -> Option<RelayFuture<'a, Self::Answer>> {
        None
    }
}

macro_rules! for_one_region {
    ($kind:ident: $($command:ty),*) => {
        $(impl ForwardedCommand for $command {
            const KIND: Relayed = Relayed::$kind;
        })*
    };
}

for_one_region!(Read: KeysAt, ScanLocks, RefreshKeys);
for_one_region!(Write: Prewrite, Commit, CheckTxnStatus, CheckSecondaryLocks, Heartbeat);
for_one_region!(Write: ComputedPrewrite, LockKeys, HeldLocks<false>, HeldLocks<true>);
for_one_region!(Rollback: BatchRollback);

impl ForwardedCommand for ScanKeys {
    const KIND: Relayed = Relayed::Read;

    fn shape<'a>(&self, stored_key: &'a [u8], bytes: usize) -> Shape<'a> {
        Shape::of_scan(stored_key, self.bytes_max, bytes)
    }
}

impl ForwardedCommand for GetKeys {
    const KIND: Relayed = Relayed::Read;

    fn shape<'a>(&self, stored_key: &'a [u8], bytes: usize) -> Shape<'a> {
        Shape::of_keys(stored_key, self.keys.len(), bytes)
    }

    fn over_regions<'a>(
        &'a self,
        cluster: &'a Cluster,
        deadlines: Deadlines,
    ) -> Option<RelayFuture<'a, Self::Answer>> {
        Some(Box::pin(async move {
            let snapshot = cluster.snapshot(self.read_ts.map_or(At::Now, At::Timestamp)).await?;
            snapshot.with_deadline(deadlines.call).versions(&self.keys).await
        }))
    }
}

impl ForwardedCommand for AtomicWrite {
    const KIND: Relayed = Relayed::Write;

    fn over_regions<'a>(
        &'a self,
        cluster: &'a Cluster,
        deadlines: Deadlines,
    ) -> Option<RelayFuture<'a, Self::Answer>> {
        let [timeout, lock_wait] = [deadlines.call, deadlines.locks].map(|it| it.since(now()));
        // `TxnKv` takes the records of leases, in one region or in several.
        let cluster = cluster.with_lease_records();
        Some(Box::pin(async move { cluster.write_all(&self.mutations, timeout, lock_wait).await }))
    }
}

impl Gateway {
    /// Admits a call of `TxnKv`, and does it wherever its region is led. A call whose answer
    /// may be large needs its context.
    pub(crate) fn forward<C: ForwardedCommand>(
        &self,
        call: InRegion<C>,
        call_context: Option<CallContext>,
    ) -> LocalBoxFuture<'_, TxnAnswer<C::Answer>>
    where
        InRegion<C>: Method<TxnKv> + Call<Answer = Result<C::Answer, TxnRefusal>>,
        Result<C::Answer, TxnRefusal>: Answer,
    {
        Box::pin(async move {
            let bytes = call.size_bytes() + ENVELOPE_BYTES;
            refusal::check_size(bytes, self.message_bytes_max())?;
            let has_timeout = call.header.timeout.is_some();
            let timeout = call.header.timeout.unwrap_or(TIMEOUT + call.header.lock_wait);
            let deadline = now() + timeout.min(CALL_TIMEOUT_MAX);
            let deadlines = Deadlines { call: deadline, locks: now() + call.header.lock_wait };
            let client = match &call_context {
                Some(call_context) => self.client_of(call_context).clone(),
                None => self.client_with_priority(Scope::is_low_priority()).clone(),
            };
            let stored_key = stored_key(call.command.locator());
            let region = client.region_of(&self.core, &stored_key);
            let _timer = ForwardTimer::begin(&self.core, C::KIND != Relayed::Read, region);
            let cluster = client.get(self, Some(deadline)).await?;
            // The task stops waiting for budget when this is dropped with the call.
            let wanted = Rc::new(());
            let forwarded =
                Forwarded { gateway: self.clone(), client, cluster, stored_key, bytes, deadlines };
            // In a task: a commit must end even if its connection does, or is not polled.
            let task = match call_context.clone().filter(|_| C::KIND == Relayed::Read) {
                Some(call_context) => {
                    spawn(forwarded.read(call, call_context, Rc::downgrade(&wanted)))
                }
                None => spawn(forwarded.send(call)),
            };
            let outcome = if has_timeout {
                self.timer.until(deadline, task).await.ok_or(Refusal::TimedOut)?
            } else {
                task.await
            };
            answer_of(match outcome {
                Ok((answer, kept)) => {
                    if let Some((kept, call_context)) = kept.zip(call_context) {
                        kept.hand_over(&call_context);
                    }
                    Ok(answer)
                }
                Err(Error::Txn(refusal)) => Err(refusal),
                Err(Error::LockWait(why)) => Err(TxnRefusal::Locked(why.lock())),
                Err(other) => Err(refusal::of_forwarded(other, C::KIND != Relayed::Read).into()),
            })
        })
    }
}

/// A call of `bytes` that is being forwarded.
struct Forwarded {
    gateway: Gateway,
    client: Rc<LazyClient>,
    cluster: Cluster,
    stored_key: Vec<u8>,
    bytes: usize,
    deadlines: Deadlines,
}

impl Forwarded {
    /// Forwards a call with a small answer.
    async fn send<C: ForwardedCommand>(
        self,
        call: InRegion<C>,
    ) -> Result<(C::Answer, Option<KeptReservation>), Error>
    where
        InRegion<C>: Method<TxnKv> + Call<Answer = Result<C::Answer, TxnRefusal>>,
    {
        let leader = self.client.known_leader(&self.stored_key);
        let _permit = ForwardPermit::new(&self.gateway, self.bytes, WaitsFor::Leader(leader))?;
        forwarding::count(&self.gateway);
        let mut sending = relay(&self.cluster, call, self.deadlines);
        Ok((Scope::new(commit_class(None, self.bytes)).run(sending.as_mut()).await?, None))
    }

    /// Forwards a read whose answer needs budget.
    async fn read<C: ForwardedCommand>(
        self,
        call: InRegion<C>,
        call_context: CallContext,
        wanted: Weak<()>,
    ) -> Result<(C::Answer, Option<KeptReservation>), Error>
    where
        InRegion<C>: Method<TxnKv> + Call<Answer = Result<C::Answer, TxnRefusal>>,
        Result<C::Answer, TxnRefusal>: Answer,
    {
        let read = ForwardedRead {
            gateway: &self.gateway,
            client: &self.client,
            call_context: &call_context,
            shape: call.command.shape(&self.stored_key, self.bytes),
            deadline: self.deadlines.call,
            extension: extension_of(call.header.timeout),
            wanted: Some(wanted),
        };
        let make_try = async |attempt: ReadAttempt| {
            let deadlines = Deadlines { call: attempt.deadline, ..self.deadlines };
            let mut call = call.clone();
            call.header.lock_wait = deadlines.locks.since(now());
            relay(&self.cluster, call, deadlines).await.map(Ok::<_, TxnRefusal>)
        };
        let (answer, kept) = read.run(make_try, |answer| answer.words() * 8).await?;
        Ok((answer.map_err(Error::Txn)?, Some(kept)))
    }
}

fn stored_key(locator: Option<RegionLocator>) -> Vec<u8> {
    match locator {
        Some(RegionLocator::Of(key) | RegionLocator::Before(key)) => key,
        None => Vec::new(),
    }
}

/// Sends a call to its leader, or divides it if its keys are in several regions.
fn relay<C: ForwardedCommand>(
    cluster: &Cluster,
    mut call: InRegion<C>,
    deadlines: Deadlines,
) -> RelayFuture<'_, C::Answer>
where
    InRegion<C>: Method<TxnKv> + Call<Answer = Result<C::Answer, TxnRefusal>>,
{
    boxed(|| async move {
        let outcome = cluster.relay(&mut call, C::KIND, deadlines.call).await;
        if let Err(Error::Refused(Refusal::KeyNotInRegion { .. })) = outcome
            && let Some(divided) = call.command.over_regions(cluster, deadlines)
        {
            return divided.await;
        }
        outcome
    })
}
