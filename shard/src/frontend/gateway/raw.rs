//! Forwarding a raw call on the single route.

mod batch;

use self::batch::BatchTries;
use crate::frontend::calls::raw_requests::request_bytes;
use crate::frontend::gateway::budget::KeptReservation;
use crate::frontend::gateway::client::{LazyClient, NO_ROUTE, TIMEOUT, extension_of};
use crate::frontend::gateway::forwarding::{self, ForwardPermit, WaitsFor};
use crate::frontend::gateway::origin::{Origin, SMALL_BYTES_MAX, WriteClass};
use crate::frontend::gateway::read::{ForwardedRead, KEY_OVERHEAD_BYTES, ReadAttempt, Shape};
use crate::frontend::gateway::{Gateway, refusal};
use futures_util::future::LocalBoxFuture;
use pinion_capnp::client::scope::{Scope, TrafficClass};
use pinion_capnp::raw::RegionOperations;
use pinion_capnp::{
    OperationKind, OperationResult, RawAnswer, RawCall, RawReply, RawRequest, Refusal, Results,
};
use pinion_capnp_server::CallContext;
use pinion_client::batcher::Kind;
use pinion_client::{Cluster, Error};
use pinion_runtime::{Instant, boxed, now, spawn_in_order};
use pinion_types::key::Zone;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// How long a read without a deadline waits for budget at most. Those ahead of it may each keep
/// their budget until the write timeout.
const BUDGET_WAIT_MAX: Duration = Duration::from_hours(1);

impl Gateway {
    /// Admits and forwards a raw call of the connection that has this context. A write is sent
    /// before this returns, if its leader is known.
    pub(crate) fn raw(
        &self,
        request: RawRequest,
        call_context: &CallContext,
    ) -> LocalBoxFuture<'static, RawAnswer> {
        let client = self.client_of(call_context).clone();
        // A write must not overtake the open batches.
        if request.call.is_write()
            && let Some(cluster) = client.borrow(&self.core)
        {
            cluster.send_now(|to| matches!(to.kind, Kind::ForwardedGets | Kind::ForwardedWrites));
        }
        let call_context = call_context.clone();
        let write = request.call.is_write().then(|| write_class(&request.call, &call_context));
        let stored_key = Zone::Raw.stored(request.call.first_key());
        forwarding::note_region(&self.core, client.region_of(&self.core, &stored_key));
        // The task stops waiting for budget when this is dropped with the call.
        let wanted = Rc::new(());
        let call = ForwardedRawCall {
            gateway: self.clone(),
            client,
            call_context: call_context.clone(),
            write,
            wanted: Rc::downgrade(&wanted),
        };
        let task = spawn_in_order(call.run(request, stored_key));
        Box::pin(async move {
            let outcome = task.await;
            drop(wanted);
            let (reply, kept) = outcome?;
            if let Some(kept) = kept {
                kept.hand_over(&call_context);
            }
            Ok(reply)
        })
    }
}

fn write_class(call: &RawCall, call_context: &CallContext) -> WriteClass {
    let has_one_key = !matches!(call, RawCall::Batch { .. } | RawCall::DeleteRange { .. });
    let is_small = has_one_key && request_bytes(call) <= SMALL_BYTES_MAX;
    let writes_key = |key: &[u8]| match call {
        RawCall::Batch { operations, .. } => operations.iter().any(|it| it.key == key),
        RawCall::DeleteRange { start, end, .. } => {
            start.as_slice() <= key && (end.is_empty() || key < end.as_slice())
        }
        _ => call.first_key() == key,
    };
    Origin::of(call_context).write_class(
        call_context,
        is_small.then(|| call.first_key()),
        writes_key,
    )
}

struct ForwardedRawCall {
    gateway: Gateway,
    client: Rc<LazyClient>,
    call_context: CallContext,
    write: Option<WriteClass>,
    wanted: Weak<()>,
}

impl ForwardedRawCall {
    async fn run(
        self,
        request: RawRequest,
        stored_key: Vec<u8>,
    ) -> Result<(RawReply, Option<KeptReservation>), Refusal> {
        if let RawCall::Batch { operations, .. } = &request.call {
            let bytes = operations.iter().map(RegionOperations::message_bytes_of).sum();
            refusal::check_size(bytes, self.gateway.message_bytes_max())?;
        }
        if has_values(&request.call) {
            return self.read(&request, &stored_key).await;
        }
        let leader = self.client.known_leader(&stored_key);
        let bytes = request_bytes(&request.call);
        let _permit = ForwardPermit::new(&self.gateway, bytes, WaitsFor::Leader(leader))?;
        forwarding::count(&self.gateway);
        let traffic_class = self.write.as_ref().map(|write| write.traffic_class);
        let traffic_class = traffic_class.unwrap_or_else(|| {
            crate::frontend::gateway::origin::read_class(&self.call_context, bytes)
        });
        Ok((send(&self.gateway, &self.client, request, traffic_class).await?, None))
    }

    async fn read(
        &self,
        request: &RawRequest,
        stored_key: &[u8],
    ) -> Result<(RawReply, Option<KeptReservation>), Refusal> {
        let Self { gateway, client, call_context, .. } = self;
        let is_write = self.write.is_some();
        let bytes = request_bytes(&request.call);
        let (shape, batch) = match &request.call {
            RawCall::Scan(scan) | RawCall::ScanWithTtls(scan) => {
                (Shape::of_scan(stored_key, scan.bytes_max, bytes), None)
            }
            RawCall::Batch { operations, atomicity } => (
                Shape::of_keys(stored_key, operations.len(), bytes),
                Some(BatchTries::new(operations, *atomicity, is_write, call_context)),
            ),
            _ => (Shape::of_keys(stored_key, 1, bytes), None),
        };
        let read = ForwardedRead {
            gateway,
            client,
            call_context,
            shape: Shape {
                write_class: self.write.as_ref().map(|write| write.traffic_class),
                ..shape
            },
            deadline: request.deadline.unwrap_or_else(|| now() + TIMEOUT),
            extension: match request.deadline {
                Some(_) => Duration::ZERO,
                None if is_write => extension_of(None),
                None => BUDGET_WAIT_MAX,
            },
            wanted: Some(self.wanted.clone()),
        };
        let make_try = async |attempt: ReadAttempt| {
            let deadline = if attempt.is_first { request.deadline } else { Some(attempt.deadline) };
            let cluster = client_until(gateway, client, deadline, is_write).await?;
            match &batch {
                Some(batch) => boxed(|| batch.run(&cluster, attempt)).await.map(RawReply::Results),
                None => call(&cluster, request.call.clone()).await,
            }
        };
        match (read.run(make_try, message_bytes).await, &batch) {
            (Ok((reply, kept)), _) => Ok((for_caller(reply), Some(kept))),
            (Err(error), None) => Err(refusal::of_forwarded(error, is_write)),
            (Err(error), Some(batch)) => {
                let results = batch.fail(refusal::of_forwarded(error, is_write))?;
                Ok((for_caller(RawReply::Results(results)), None))
            }
        }
    }
}

fn has_values(call: &RawCall) -> bool {
    match call {
        RawCall::Get { .. }
        | RawCall::Scan(_)
        | RawCall::ScanWithTtls(_)
        | RawCall::CompareAndSwap { .. } => true,
        RawCall::Batch { operations, .. } => {
            operations.iter().any(|it| it.kind == OperationKind::Get)
        }
        _ => false,
    }
}

/// Bytes that a reply takes in a message, roughly.
fn message_bytes(reply: &RawReply) -> usize {
    match reply {
        RawReply::Value(value) | RawReply::Swap { previous: value, .. } => {
            value.as_deref().map_or(0, <[u8]>::len)
        }
        RawReply::Results(results) => results.size_bytes() + results.len() * KEY_OVERHEAD_BYTES,
        RawReply::Page(page) => page.pairs.size_bytes() + page.pairs.len() * KEY_OVERHEAD_BYTES,
        RawReply::Done | RawReply::TimeToLive(_) => 0,
    }
}

/// Forwards an admitted call without a bound on its answer.
pub(crate) async fn send(
    gateway: &Gateway,
    client: &Rc<LazyClient>,
    request: RawRequest,
    traffic_class: TrafficClass,
) -> RawAnswer {
    let is_write = request.call.is_write();
    let cluster = client_until(gateway, client, request.deadline, is_write).await?;
    if let RawCall::DeleteRange { family, start, end } = &request.call {
        let mut regions_done: usize = 0;
        let deleting =
            boxed(|| cluster.delete_range_counting(*family, start, end, &mut regions_done));
        let outcome: Result<(), Error> = Scope::new(traffic_class).run(pin!(deleting)).await;
        return match outcome {
            Ok(()) => Ok(RawReply::Done),
            Err(error) => Err(refusal::of_range_deletion(error, regions_done)),
        };
    }
    match Scope::new(traffic_class).run(pin!(call(&cluster, request.call))).await {
        Ok(reply) => Ok(for_caller(reply)),
        Err(error) => Err(refusal::of_forwarded(error, is_write)),
    }
}

fn call(cluster: &Cluster, call: RawCall) -> LocalBoxFuture<'_, Result<RawReply, Error>> {
    boxed(|| cluster.call(call))
}

/// The gateway's client, with calls that end at the deadline.
async fn client_until(
    gateway: &Gateway,
    client: &Rc<LazyClient>,
    deadline: Option<Instant>,
    is_write: bool,
) -> Result<Cluster, Refusal> {
    let cluster = client.get(gateway, deadline).await?;
    match deadline.map(|deadline| deadline.since(now())) {
        None => Ok(cluster),
        Some(Duration::ZERO) if is_write => Err(NO_ROUTE),
        Some(Duration::ZERO) => Err(Refusal::TimedOut),
        Some(left) => Ok(cluster.with_timeout(left)),
    }
}

fn for_caller(reply: RawReply) -> RawReply {
    match reply {
        RawReply::Results(results) => RawReply::Results(results_for_caller(results)),
        other => other,
    }
}

/// Replaces the refusals that the caller would take for this store's.
fn results_for_caller(mut results: Results) -> Results {
    for index in 0..results.len() {
        if matches!(results.at(index), OperationResult::Error(it) if refusal::is_routing_error(it))
        {
            results.set_error(index, NO_ROUTE);
        }
    }
    results
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_does_not_say_that_this_store_stops_when_another_does() {
        let mut results = Results::done(2);
        results.set_error(0, Refusal::ShuttingDown);
        results.set_error(1, Refusal::Undetermined);
        let expected = [&NO_ROUTE, &Refusal::Undetermined].map(OperationResult::Error);
        assert!(results_for_caller(results).iter().eq(expected));
    }
}
