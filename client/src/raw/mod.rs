//! The calls for raw keys. Those for one key are here, and usually are the parts of a shared batch.

mod across_cores;
mod batch;
mod core_batch;
mod cursor;
mod range;
mod route;

pub(crate) use batch::Contents;
pub(crate) use core_batch::{Outcome, Outcomes};
pub use cursor::RawCursor;

use crate::call::{
    Admitted, Beginning, Calls, Kind, NewWork, Retry, Unfinished, outcome_of_operations,
    time_for_store,
};
use crate::routing::{Entry, Failure, Router};
use crate::{ColumnFamily, Error, Zone};
use across_cores::AcrossCores;
use bytes::Bytes;
use core_batch::{Handover, Limit, RecentSizes, Tried};
use futures_util::future::OptionFuture;
use pinion_capnp::raw::request::request_words;
use pinion_capnp::{
    Client as Connection, ClientError, Operation, RawCall, RawReply, RawRequest, Remaining,
};
use pinion_runtime::{boxed, compiled_once, now};
use std::rc::Rc;
use std::time::Duration;

/// Makes the calls for raw keys.
#[derive(Clone)]
pub(crate) struct RawClient {
    calls: Calls,
    inner: Rc<Inner>,
}

/// What is known of the batches on one pool of connections.
#[derive(Default)]
struct Inner {
    recent_sizes: RecentSizes,
    across_cores: AcrossCores,
}

impl RawClient {
    pub(crate) fn new(calls: Calls) -> Self {
        Self { calls, inner: Rc::default() }
    }

    /// The same client with other options. `calls` must have the same pool.
    pub(crate) fn with_calls(&self, calls: Calls) -> Self {
        Self { calls, inner: self.inner.clone() }
    }

    #[inline]
    fn router(&self) -> &Router {
        self.calls.router()
    }

    /// Writes a key if its value is `expected`.
    pub(crate) async fn compare_and_swap(
        &self,
        family: ColumnFamily,
        key: &[u8],
        expected: Option<&[u8]>,
        value: &[u8],
        ttl: Option<Duration>,
    ) -> Result<(bool, Option<Bytes>), Error> {
        let expected = expected.map(<[u8]>::to_vec);
        let call = RawCall::CompareAndSwap {
            family,
            key: key.to_vec(),
            expected,
            value: value.to_vec(),
            ttl,
        };
        match self.key_call(call, None).await? {
            RawReply::Swap { swapped, previous } => Ok((swapped, previous)),
            other => Err(mismatch(&other)),
        }
    }

    /// How long a key has still to live.
    pub(crate) async fn time_to_live(
        &self,
        family: ColumnFamily,
        key: &[u8],
    ) -> Result<Remaining, Error> {
        match self.key_call(RawCall::TimeToLive { family, key: key.to_vec() }, None).await? {
            RawReply::TimeToLive(remaining) => Ok(remaining),
            other => Err(mismatch(&other)),
        }
    }

    /// Does any raw call, whichever regions it is for.
    pub(crate) async fn call(&self, call: RawCall) -> Result<RawReply, Error> {
        match call {
            RawCall::Batch { operations, atomicity } => {
                self.send_batch(operations, atomicity).await.map(RawReply::Results)
            }
            RawCall::Scan(scan) => self.scan_regions(scan, false).await.map(RawReply::Page),
            RawCall::ScanWithTtls(scan) => self.scan_regions(scan, true).await.map(RawReply::Page),
            RawCall::DeleteRange { family, start, end } => {
                self.delete_range(family, &start, &end).await.map(|()| RawReply::Done)
            }
            RawCall::Get { .. }
            | RawCall::Put { .. }
            | RawCall::Delete { .. }
            | RawCall::CompareAndSwap { .. }
            | RawCall::TimeToLive { .. } => self.key_call(call, None).await,
        }
    }

    /// Does a get, a put or a delete. Usually it is one part of a batch, and nothing else.
    #[inline]
    pub(crate) async fn operate(&self, operation: Operation<'_>) -> Result<Option<Bytes>, Error> {
        let route = self.router().known_route(operation.key);
        let limit = Limit::Timeout(self.calls.timeout());
        let handover = match route.and_then(|it| self.add_waiter(it, operation, limit)) {
            Some(waiter) => match waiter.await {
                Ok(value) => return Ok(value),
                Err(handover) => Some(handover),
            },
            None => None,
        };
        self.operate_alone(operation.to_call(), handover).await
    }

    /// Does an operation that has to wait, or that its batch has handed over.
    #[compiled_once(?Send)]
    async fn operate_alone(
        &self,
        call: RawCall,
        handover: Option<Box<Handover>>,
    ) -> Result<Option<Bytes>, Error> {
        match self.key_call(call, handover).await? {
            RawReply::Value(value) => Ok(value),
            RawReply::Done => Ok(None),
            other => Err(mismatch(&other)),
        }
    }

    /// Does a call for one key, with all its tries. A `handover` has the first one.
    async fn key_call(
        &self,
        call: RawCall,
        mut handover: Option<Box<Handover>>,
    ) -> Result<RawReply, Error> {
        let timeout = self.calls.timeout();
        let mut retry = handover
            .as_ref()
            .map_or_else(|| self.calls.retry(), |it| Retry::since(timeout, it.begun));
        let stored = Zone::Raw.stored(call.first_key());
        let mut request = RawRequest::new(call);
        let make_try =
            async |retry: &Retry| self.try_key(&stored, &mut request, retry, handover.take()).await;
        retry.run(make_try).await
    }

    async fn try_key(
        &self,
        stored: &[u8],
        request: &mut RawRequest,
        retry: &Retry,
        handover: Option<Box<Handover>>,
    ) -> Result<RawReply, Failure> {
        let is_write = request.call.is_write();
        let (entry, admitted, tried) = if let Some(mut handover) = handover {
            (handover.entry.clone(), std::mem::take(&mut handover.admitted), Some(Err(handover)))
        } else {
            let entry = self.router().locate(stored).await?;
            let beginning = if is_write { Beginning::Write } else { Beginning::Get };
            let admitted = match large_write(request) {
                // Its try waits in a window of its own.
                Some(_) => Admitted::default(),
                None => {
                    self.admit_raw(&entry, beginning.into(), retry).await.map_err(Failure::Final)?
                }
            };
            let tried = self.try_as_part(&entry, &request.call, retry).await?;
            (entry, admitted, tried)
        };
        let reply = match tried {
            Some(Ok(_)) if is_write => RawReply::Done,
            Some(Ok(value)) => RawReply::Value(value),
            Some(Err(handover)) => {
                let Handover { unfinished, behind: _behind, .. } = *handover;
                let settle =
                    |it| Box::pin(self.calls.settle(&entry, it, retry, outcome_of_operations));
                // A pending write must be awaited. Only an operation that has changed nothing gets
                // a call of its own.
                let is_done = !matches!(unfinished, Unfinished::Untried)
                    && settle(unfinished).await?.is_some();
                match is_done {
                    true => RawReply::Done,
                    false => self.try_raw(&entry, request, retry).await?,
                }
            }
            None => self.try_raw(&entry, request, retry).await?,
        };
        admitted.answer(retry.time());
        Ok(reply)
    }

    /// Tries a call in a batch, if it may join one. That also holds while the leader is in doubt,
    /// because calls of their own would add to the load that has caused the doubt.
    async fn try_as_part(
        &self,
        entry: &Rc<Entry>,
        call: &RawCall,
        retry: &Retry,
    ) -> Result<Option<Tried>, Failure> {
        let operation = call.as_operation().filter(|it| self.may_be_part(*it));
        let Some(operation) = operation.filter(|_| !retry.has_doubts()) else { return Ok(None) };
        let (store, ..) = self.calls.reach_leader(entry, None, call.is_write(), retry).await?;
        let limit = Limit::Deadline(retry.deadline);
        Ok(OptionFuture::from(self.add_waiter((store, entry.clone()), operation, limit)).await)
    }

    /// Tries a raw call that is for one region, and does not overtake earlier writes.
    async fn try_raw(
        &self,
        entry: &Rc<Entry>,
        request: &mut RawRequest,
        retry: &Retry,
    ) -> Result<RawReply, Failure> {
        request.context = Some(Box::new(entry.context()));
        let request = &*request;
        let large = large_write(request);
        let admitted = match large {
            Some(work) => {
                boxed(|| self.admit_raw(entry, work, retry)).await.map_err(Failure::Final)?
            }
            None => Admitted::default(),
        };
        self.calls.send_now(|to| {
            let is_its_core = |core| core == (to.store, to.core);
            to.kind == Kind::Writes && self.router().leading_core(entry).is_none_or(is_its_core)
        });
        let call = async |connection: &Connection| {
            if large.is_some() {
                // The store refuses a large write that it cannot do in time.
                return connection.with_timeout(retry.deadline.since(now())).call(request).await;
            }
            if self.may_have_limit()
                && self.must_tell_timeout(connection, retry.deadline.since(now()))
            {
                return connection.with_timeout(time_for_store(retry.deadline)).call(request).await;
            }
            connection.call(request).await
        };
        let reply = self.calls.at_leader(entry, request.call.is_write(), retry, call).await;
        let reply =
            reply.map_err(|it| if large.is_some() { retry.for_large_write(it) } else { it })?;
        admitted.answer(retry.time());
        Ok(reply)
    }
}

/// An answer of another kind than the call's.
pub(crate) fn mismatch(reply: &RawReply) -> Error {
    Error::Failed(ClientError::Protocol(format!(
        "an answer of another kind than the call's: {reply:?}"
    )))
}

/// The work of a raw call, if it is a large write.
fn large_write(request: &RawRequest) -> Option<NewWork> {
    let work = request.call.is_write().then(|| NewWork::write(8 * request_words(request)));
    work.filter(|work| work.is_large())
}
