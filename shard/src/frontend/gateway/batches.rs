//! The remote route to other stores: point requests travel in batches (decision 0060).
//!
//! The calls of all ready connections gather in batches, by store and traffic class. One task then
//! sends each batch as a `Raw.each`. Gets and writes have separate batches, because only a get may
//! be sent twice.
//!
//! A leader skips the gets that need its disk, if many others do not. They are sent once more as a
//! batch of their own. A get that is still open then falls back to the single route. A write that
//! has surely changed nothing is sent again at once, ahead of later writes.

use crate::frontend::Frontend;
use crate::frontend::forwarding::{self, ForwardPermit, WaitsFor, spawn_in_order};
use crate::frontend::gateway::client::TIMEOUT;
use crate::frontend::gateway::origin::{Origin, ReadKind, SMALL_BYTES_MAX, WriteClass, read_class};
use crate::frontend::gateway::{Gateway, raw, refusal};
use crate::frontend::request::remote::{Unfinished, deliver_point_requests, take_skipped_gets};
use futures_util::future::join_all;
use pinion_capnp::client::scope::{Scope, TrafficClass};
use pinion_capnp::raw::{OperationBatch, OperationBatchAnswer, RegionOperations};
use pinion_capnp::{Client as Connection, Operation, OperationKind, RawRequest};
use pinion_capnp_server::{AnswerBudget, FallbackReason, PointRequests};
use pinion_client::{ClientError, Cluster, Error, Refusal, StoreId};
use pinion_runtime::{Instant, now, spawn};
use std::cell::RefCell;
use std::pin::pin;
use std::rc::{Rc, Weak};

/// Calls of a batch at most. More would save little, and the first would wait for the last.
const CALLS_MAX: usize = 256;

/// The batches that have not left yet. The task that will send them owns them.
#[derive(Default)]
pub(crate) struct ForwardBatches(RefCell<Weak<RefCell<Vec<ForwardBatch>>>>);

struct ForwardBatch {
    sender: BatchSender,
    calls: PointRequests,
    permit: ForwardPermit,
    /// See [`WriteClass`].
    in_flight: Vec<Rc<()>>,
}

/// The calls of a batch have the same destination.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Destination {
    store: StoreId,
    traffic_class: TrafficClass,
    is_write: bool,
}

/// Sends a batch, and the writes that it leaves unfinished.
#[derive(Clone)]
struct BatchSender {
    gateway: Gateway,
    frontend: Frontend,
    cluster: Cluster,
    to: Destination,
    begun: Instant,
}

impl ForwardBatches {
    /// Sends the batches now, so that a later write does not overtake them.
    pub(crate) fn send_now(&self) {
        let unsent = self.0.borrow().upgrade();
        for batch in unsent.map(|batches| batches.take()).unwrap_or_default() {
            spawn_in_order(batch.run());
        }
    }

    fn unsent(&self) -> Rc<RefCell<Vec<ForwardBatch>>> {
        let known = self.0.borrow().upgrade();
        known.unwrap_or_else(|| {
            let unsent = Rc::<RefCell<Vec<ForwardBatch>>>::default();
            self.0.replace(Rc::downgrade(&unsent));
            let owned = unsent.clone();
            spawn(async move {
                let batches = owned.take();
                drop(owned);
                join_all(batches.into_iter().map(ForwardBatch::run)).await;
            });
            unsent
        })
    }
}

/// Moves a call to the batch of its leader, if that is known and the call is admitted.
pub(crate) fn add_to_batch(
    gateway: &Gateway,
    frontend: &Frontend,
    calls: &PointRequests,
    index: usize,
    stored_key: &[u8],
) -> Option<()> {
    let (store, context) = gateway.client.known_region(&frontend.core, stored_key)?;
    let operation = calls.operation(index);
    let WriteClass { traffic_class, in_flight } =
        calls.with_budget(index, |budget| class_of(operation, budget))?;
    let to = Destination { store, traffic_class, is_write: operation.kind != OperationKind::Get };
    let bytes = operation.size_bytes();
    let unsent = gateway.batches.unsent();
    let mut batches = unsent.borrow_mut();
    let newest = batches.iter().rposition(|batch| batch.sender.to == to);
    let batch = match newest.filter(|at| batches[*at].takes(calls, index)) {
        Some(at) => batches[at].permit.add(frontend, bytes).then(|| &mut batches[at])?,
        None => {
            let permit = ForwardPermit::new(frontend, bytes, WaitsFor::Leader(Some(store))).ok()?;
            let cluster = gateway.client.connected(&frontend.core)?;
            let sender = BatchSender {
                gateway: gateway.clone(),
                frontend: frontend.clone(),
                cluster,
                to,
                begun: now(),
            };
            let calls = calls.sized_for_rest(index);
            batches.push_mut(ForwardBatch { sender, calls, permit, in_flight: Vec::new() })
        }
    };
    calls.forward_to(index, &mut batch.calls, context);
    batch.in_flight.extend(in_flight);
    Some(())
}

/// `None` for a get whose value is likely too large for a batch.
#[inline]
fn class_of(operation: Operation<'_>, budget: &AnswerBudget) -> Option<WriteClass> {
    if operation.kind != OperationKind::Get {
        let is_its_key = |key: &[u8]| key == operation.key;
        return Some(Origin::of(budget).write_class(budget, Some(operation.key), is_its_key));
    }
    let traffic_class = read_class(budget, 0);
    if traffic_class == TrafficClass::Bulk
        && Origin::of(budget).last_answer_bytes(ReadKind::Key) > SMALL_BYTES_MAX
    {
        return None;
    }
    Some(WriteClass { traffic_class, in_flight: None })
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

    async fn run(mut self) {
        let Self { sender, calls, .. } = &self;
        // A call of its own is never skipped, so a lone caller needs one round trip.
        if calls.count() == 1 && sender.to.is_write {
            return sender.write_single(calls).await;
        }
        if calls.count() == 1 && calls.with_budget(0, |budget| budget.presence().has_lone_call()) {
            return calls.fall_back(0, FallbackReason::Remote);
        }
        for may_repeat in [true, false] {
            let Some(skipped) = self.send(may_repeat).await else { return };
            self.calls = skipped;
        }
    }

    /// Ends the calls of the batch. With `may_repeat`, it may return skipped gets instead.
    async fn send(&mut self, may_repeat: bool) -> Option<PointRequests> {
        let Self { sender, calls, .. } = &*self;
        let mut first = sender.deadline(calls, 0);
        let mut last = first;
        for deadline in (1..calls.count()).filter_map(|index| calls.deadline(index)) {
            first = first.min(deadline);
            last = last.max(deadline);
        }
        let sent = {
            let sending =
                pin!(sender.cluster.try_list(sender.to.store, calls.batch(), first..=last));
            // The leader skips the gets of larger values.
            Scope::new(sender.to.traffic_class).with_limit(SMALL_BYTES_MAX).run(sending).await
        };
        match sent {
            Ok(Some((answer, connection))) => {
                let skipped = may_repeat.then(|| take_skipped_gets(calls, &answer)).flatten();
                self.deliver(&answer, Some(&connection));
                return skipped;
            }
            Ok(None) => {
                let skipped = OperationBatchAnswer::skipped(calls.count());
                self.deliver(&skipped, None);
            }
            Err(error) => sender.refuse(calls, &refusal::of_forwarded(error, true)),
        }
        None
    }

    /// Answers the finished calls. Each other write goes on in a task of its own.
    fn deliver(&mut self, answer: &OperationBatchAnswer, connection: Option<&Connection>) {
        let Self { sender, calls, permit, .. } = self;
        let answered = deliver_point_requests(calls, answer, &mut |index, unfinished| {
            let permit = permit.split_off(&sender.frontend, calls.operation(index).size_bytes());
            let write = calls.split_off(index);
            let finishing = sender.clone().finish_write(write, unfinished, connection.cloned());
            spawn_in_order(async move {
                finishing.await;
                drop(permit);
            });
        });
        sender.count(calls, answered, None);
    }
}

impl BatchSender {
    fn deadline(&self, calls: &PointRequests, index: usize) -> Instant {
        calls.deadline(index).unwrap_or(self.begun + TIMEOUT)
    }

    async fn finish_write(
        self,
        call: PointRequests,
        unfinished: Unfinished,
        connection: Option<Connection>,
    ) {
        let outcome = match (unfinished, connection) {
            (Unfinished::Skipped, _) => return self.write_single(&call).await,
            (Unfinished::Refused(refusal), _) => Err(ClientError::Refused(refusal)),
            (Unfinished::Pending(ticket), Some(connection)) => {
                let at = (self.to.store, call.context(0).region);
                let deadline = self.deadline(&call, 0);
                let outcome = pin!(self.cluster.pending_outcome(at, &connection, ticket, deadline));
                Scope::new(self.to.traffic_class).run(outcome).await
            }
            _ => Err(Refusal::Undetermined.into()),
        };
        match outcome {
            Ok(()) => self.acknowledge(&call),
            Err(error) if error.may_be_done() => {
                self.refuse(&call, &refusal::of_forwarded(Error::Undetermined(error), true));
            }
            Err(_) => self.write_single(&call).await,
        }
    }

    /// Forwards the only write of a batch, with all its tries.
    async fn write_single(&self, call: &PointRequests) {
        let request = RawRequest { deadline: Some(self.deadline(call, 0)), ..call.request(0) };
        match raw::send(&self.gateway, &self.frontend, request, self.to.traffic_class).await {
            Ok(_) => self.acknowledge(call),
            Err(refusal) => self.refuse(call, &refusal),
        }
    }

    fn acknowledge(&self, call: &PointRequests) {
        call.acknowledge(0);
        self.count(call, 1, None);
    }

    fn refuse(&self, calls: &PointRequests, refusal: &Refusal) {
        (0..calls.count()).for_each(|index| calls.refuse(index, refusal.clone()));
        self.count(calls, calls.count(), Some(refusal));
    }

    fn count(&self, batch: &PointRequests, calls: usize, refusal: Option<&Refusal>) {
        forwarding::count_batched(
            &self.frontend,
            self.to.is_write,
            (batch, calls),
            self.begun,
            refusal,
        );
    }
}
