//! The remote route to other stores: point requests travel in batches.
//!
//! The calls of all ready connections gather in the client's batcher, by store and traffic class.
//! Each batch leaves as a `Raw.each`.
//!
//! A leader skips the gets that need its disk, if many others do not. They are sent once more as a
//! batch of their own. A get that is still open then falls back to the single route. A write that
//! has surely changed nothing is sent again at once, ahead of later writes.

use crate::frontend::calls::raw_requests::take_skipped_gets;
use crate::frontend::gateway::client::{LazyClient, TIMEOUT};
use crate::frontend::gateway::forwarding::{self, ForwardPermit, WaitsFor};
use crate::frontend::gateway::origin::{Origin, ReadKind, SMALL_BYTES_MAX, WriteClass, read_class};
use crate::frontend::gateway::{Gateway, follower_terms, raw, refusal};
use pinion_capnp::client::scope::{Scope, TrafficClass};
use pinion_capnp::raw::{OperationBatch, RegionOperations};
use pinion_capnp::{Operation, OperationKind, RawRequest};
use pinion_capnp_server::{CallContext, FallbackReason, PointRequests};
use pinion_client::batcher::{Batch, Departure, Destination, Entry, Kind, UnfinishedOperation};
use pinion_client::{Cluster, Refusal};
use pinion_runtime::{Instant, now, spawn_in_order};
use pinion_types::CoreId;
use smallvec::SmallVec;
use std::pin::pin;
use std::rc::Rc;

/// Calls of a batch at most. More would save little, and the first would wait for the last.
const CALLS_MAX: usize = 256;

struct ForwardBatch {
    sender: BatchSender,
    calls: PointRequests,
    /// The region of each call.
    regions: SmallVec<Rc<Entry>, 4>,
    permit: ForwardPermit,
    /// See [`WriteClass`].
    in_flight: Vec<Rc<()>>,
}

/// Sends the writes that a batch leaves unfinished.
#[derive(Clone)]
struct BatchSender {
    gateway: Gateway,
    client: Rc<LazyClient>,
    to: Destination,
    begun: Instant,
}

impl Gateway {
    /// Moves a point request to the batch of its leader, if that is known and the call is admitted.
    /// `None` if it has to be an ordinary call.
    pub(crate) fn add_to_batch(
        &self,
        calls: &PointRequests,
        index: usize,
        stored_key: &[u8],
    ) -> Option<()> {
        let client = calls.with_call_context(index, |call_context| self.client_of(call_context));
        let cluster = client.borrow(&self.core)?;
        let (store, region) = cluster.known_leader(stored_key)?;
        let operation = calls.operation(index);
        let WriteClass { traffic_class, in_flight } =
            calls.with_call_context(index, |call_context| class_of(operation, call_context))?;
        let is_get = operation.kind == OperationKind::Get;
        let kind = if is_get { Kind::ForwardedGets } else { Kind::ForwardedWrites };
        // This core has the same connections for all cores of the store.
        let to = Destination { store, core: CoreId(0), traffic_class, kind };
        let bytes = operation.size_bytes();
        let new = || {
            let permit = ForwardPermit::new(self, bytes, WaitsFor::Leader(Some(store))).ok()?;
            let sender =
                BatchSender { gateway: self.clone(), client: client.clone(), to, begun: now() };
            let regions = SmallVec::with_capacity(calls.count() - index);
            let calls = calls.sized_for_rest(index);
            Some(ForwardBatch { sender, calls, regions, permit, in_flight: Vec::new() })
        };
        let mut batch = cluster.open_batch(to, |it: &ForwardBatch| it.takes(calls, index), new)?;
        if batch.calls.count() > 0 && !batch.permit.add(self, bytes) {
            return None;
        }
        calls.forward_to(index, &mut batch.calls, region.context());
        batch.regions.push(region);
        batch.in_flight.extend(in_flight);
        Some(())
    }
}

/// `None` for a get whose value is likely too large for a batch.
#[inline]
fn class_of(operation: Operation<'_>, call_context: &CallContext) -> Option<WriteClass> {
    if operation.kind != OperationKind::Get {
        let is_its_key = |key: &[u8]| key == operation.key;
        return Some(Origin::of(call_context).write_class(
            call_context,
            Some(operation.key),
            is_its_key,
        ));
    }
    let traffic_class = read_class(call_context, 0);
    if traffic_class == TrafficClass::Bulk
        && Origin::of(call_context).last_answer_bytes(ReadKind::Key) > SMALL_BYTES_MAX
    {
        return None;
    }
    Some(WriteClass { traffic_class, in_flight: None })
}

impl Batch for ForwardBatch {
    async fn send(mut self, cluster: &Cluster, _: Destination) {
        let Self { sender, calls, .. } = &mut self;
        if !sender.to.kind.is_write() {
            let gets = &calls.batch().operations;
            let terms = follower_terms::of_gets(&sender.gateway.core, gets, sender.to.store);
            calls.set_follower_terms(terms);
        }
        // A call of its own is never skipped, so a lone caller needs one round trip.
        if calls.count() == 1 && sender.to.kind.is_write() {
            return Box::pin(sender.write_single(calls)).await;
        }
        // But such a get waits for a round, which a batch with the follower's term does not.
        let has_terms = !calls.batch().follower_terms.is_empty();
        let is_faster_alone = |call_context: &CallContext| {
            let is_small =
                || Origin::of(call_context).last_answer_bytes(ReadKind::Key) <= SMALL_BYTES_MAX;
            call_context.presence().has_lone_call() && !(has_terms && is_small())
        };
        if calls.count() == 1 && calls.with_call_context(0, is_faster_alone) {
            return calls.fall_back(0, FallbackReason::Remote);
        }
        for may_repeat in [true, false] {
            let Some(skipped) = self.try_once(cluster, may_repeat).await else { return };
            let terms = self.calls.batch().follower_terms.clone();
            self.calls = skipped;
            self.calls.set_follower_terms(terms);
        }
    }
}

impl ForwardBatch {
    /// A batch waits until its last deadline. Only a call with a deadline of its own ends earlier,
    /// so the two kinds do not share a batch.
    fn takes(&self, calls: &PointRequests, index: usize) -> bool {
        let bytes = RegionOperations::message_bytes_of(calls.operation(index));
        self.calls.count() < CALLS_MAX
            && self.calls.batch().operations.message_bytes() + bytes <= OperationBatch::BYTES_MAX
            && self.calls.deadline(0).is_some() == calls.deadline(index).is_some()
    }

    /// Ends the calls of the batch. With `may_repeat`, it may return skipped gets instead.
    async fn try_once(&mut self, cluster: &Cluster, may_repeat: bool) -> Option<PointRequests> {
        let Self { sender, calls, regions, permit, .. } = self;
        let deadlines = (0..calls.count()).map(|index| sender.deadline(calls, index));
        let departure = Departure::new(sender.to).with(regions.iter().zip(deadlines));
        let (answer, mut judge) = {
            let trying = pin!(cluster.try_operations(departure, calls.batch()));
            // The leader skips the gets of larger values.
            Scope::new(sender.to.traffic_class).with_limit(SMALL_BYTES_MAX).run(trying).await
        };
        let skipped =
            answer.as_ref().filter(|_| may_repeat).and_then(|it| take_skipped_gets(calls, it));
        let is_write = sender.to.kind.is_write();
        let mut answered = 0;
        let mut indexes = 0..;
        // Only the regions of the skipped gets stay.
        regions.retain(|region| {
            let Some(index) = indexes.next().filter(|index| calls.is_open(*index)) else {
                return true;
            };
            match judge.operation(region, answer.as_ref(), index) {
                Ok(_) if is_write => {
                    calls.acknowledge(index);
                    answered += 1;
                }
                Ok(value) if calls.answer(index, value) => answered += 1,
                Err(unfinished) if is_write => {
                    let permit =
                        permit.split_off(&sender.gateway, calls.operation(index).size_bytes());
                    let write = (calls.split_off(index), permit);
                    spawn_in_order(sender.clone().finish_write(cluster.clone(), write, unfinished));
                }
                _ => calls.fall_back(index, FallbackReason::Remote),
            }
            false
        });
        sender.count(calls, answered, None);
        skipped
    }
}

impl BatchSender {
    fn deadline(&self, calls: &PointRequests, index: usize) -> Instant {
        calls.deadline(index).unwrap_or(self.begun + TIMEOUT)
    }

    async fn finish_write(
        self,
        cluster: Cluster,
        (call, _permit): (PointRequests, ForwardPermit),
        unfinished: UnfinishedOperation,
    ) {
        let is_done = {
            let settling = pin!(unfinished.settle(&cluster, self.deadline(&call, 0)));
            Scope::new(self.to.traffic_class).run(settling).await
        };
        match is_done {
            Ok(true) => self.acknowledge(&call),
            Ok(false) => self.write_single(&call).await,
            Err(error) => self.refuse(&call, refusal::of_forwarded(error, true)),
        }
    }

    /// Forwards the only write of a batch, with all its tries.
    async fn write_single(&self, call: &PointRequests) {
        let request = RawRequest { deadline: Some(self.deadline(call, 0)), ..call.request(0) };
        match raw::send(&self.gateway, &self.client, request, self.to.traffic_class).await {
            Ok(_) => self.acknowledge(call),
            Err(refusal) => self.refuse(call, refusal),
        }
    }

    fn acknowledge(&self, call: &PointRequests) {
        call.acknowledge(0);
        self.count(call, 1, None);
    }

    fn refuse(&self, call: &PointRequests, refusal: Refusal) {
        self.count(call, 1, Some(&refusal));
        call.refuse(0, refusal);
    }

    fn count(&self, batch: &PointRequests, calls: usize, refusal: Option<&Refusal>) {
        let is_write = self.to.kind.is_write();
        forwarding::count_batched(&self.gateway, is_write, (batch, calls), self.begun, refusal);
    }
}
