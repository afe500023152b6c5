//! The plain puts and deletes that this core leads. Each is answered when its own entry ends.
//!
//! The callers own the list of these writes, and the peers only refer to it. So a write that waits
//! for a lost quorum is not admitted for ever after its caller has gone.

use super::forward;
use super::raw::envelope;
use crate::core::Shard;
use crate::core::admission::Admitted;
use crate::core::metrics::CallKind;
use crate::core::waits::Waits;
use crate::core::writers::SlowedWrite;
use crate::records::value;
use crate::replica::{Ending, EndingSender, EndingSink, Peer};
use pinion_capnp::server::PlainCalls;
use pinion_capnp::{Operation, OperationKind};
use pinion_engine::batch::WriteBatch;
use pinion_runtime::Instant;
use pinion_types::{Outcome, Refusal, RegionId};
use std::cell::RefCell;
use std::rc::{Rc, Weak};

/// Bytes of ended writes that a list may keep beyond the bytes of its open ones.
const ENDED_BYTES_MAX: usize = 8 << 10;

/// Proposes the writes of one run of the queue. Those with a deadline have a list of their own, or
/// one without would keep them admitted.
#[derive(Default)]
pub(super) struct Proposer([Option<Proposing>; 2]);

struct Proposing {
    writes: Rc<RefCell<Writes>>,
    sink: Rc<dyn EndingSink>,
    batch: WriteBatch,
}

struct Writes {
    shard: Shard,
    begun: Instant,
    calls: PlainCalls,
    /// One for each call, until it ends.
    open: Vec<Option<(RegionId, Admitted)>>,
    open_bytes: usize,
    /// Writes that are done, and not in the metrics yet.
    uncounted: usize,
}

impl Proposer {
    /// Proposes the write of a stored key in the peer's region, unless it would wait or be refused.
    pub(super) fn propose(
        &mut self,
        shard: &Shard,
        peer: &Rc<Peer>,
        calls: &PlainCalls,
        index: usize,
        key: &[u8],
    ) -> bool {
        let list = &mut self.0[usize::from(calls.deadline(index).is_some())];
        if list.is_none() && shard.check_writes().is_ok() && SlowedWrite::of(shard).is_none() {
            *list = Some(Proposing::new(shard, calls, index));
        }
        let Some(Proposing { writes, sink, batch }) = list else { return false };
        let operation = calls.operation(index);
        let Ok(admitted) = shard.admit(operation.size_bytes()) else { return false };
        batch.clear();
        encode(batch, peer, key, operation);
        if !peer.takes_part(batch.as_bytes()) {
            return false;
        }
        calls.keep_with(index, writes.clone());
        let number = {
            let mut writes = writes.borrow_mut();
            calls.move_to(index, &mut writes.calls, *calls.context(index));
            writes.open_bytes += operation.size_bytes();
            writes.open.push(Some((peer.id(), admitted)));
            writes.open.len() - 1
        };
        peer.propose_part(batch.as_bytes(), EndingSender::new(sink.clone(), number), None);
        shard.enqueue_proposal(peer);
        true
    }
}

impl Proposing {
    fn new(shard: &Shard, calls: &PlainCalls, first: usize) -> Self {
        let writes = Rc::new(RefCell::new(Writes {
            shard: shard.clone(),
            begun: shard.0.metrics.arrived(),
            calls: calls.sized_for_rest(first),
            open: Vec::with_capacity(calls.count() - first),
            open_bytes: 0,
            uncounted: 0,
        }));
        let sink = Rc::new(Rc::downgrade(&writes));
        Self { writes, sink, batch: batch_for(1, calls.operation(first).size_bytes()) }
    }
}

impl EndingSink for Weak<RefCell<Writes>> {
    fn end(&self, number: usize, ending: Ending) {
        if let Some(writes) = self.upgrade() {
            writes.borrow_mut().end(number, ending);
        }
    }
}

impl Writes {
    fn end(&mut self, number: usize, Ending { outcome, times }: Ending) {
        let (region, _admitted) = self.open[number].take().expect("a write ends once");
        self.open_bytes -= self.calls.operation(number).size_bytes();
        let (metrics, begun) = (&self.shard.0.metrics, self.begun);
        let waits = || Waits::for_entry(region, begun, times.as_ref());
        match outcome {
            Outcome::Refused(refusal) if self.is_tried_again(number, &refusal) => {
                self.calls.hand_back(number);
            }
            Outcome::Refused(refusal) => {
                let failure = self.shard.failure().filter(|_| refusal == Refusal::Undetermined);
                let refusal = failure.map_or(refusal, Refusal::Internal);
                metrics.called(CallKind::RawWrite, begun, Some(&refusal), waits());
                self.calls.refuse(number, refusal);
            }
            _ => {
                self.calls.acknowledge(number);
                self.uncounted += 1;
            }
        }
        // Adjacent writes of one region end together, and share a look at the clock.
        if matches!(self.open.get(number + 1), Some(Some((next, _))) if *next == region) {
            return;
        }
        let count = std::mem::take(&mut self.uncounted);
        metrics.called_together(CallKind::RawWrite, count, begun, None, waits());
        let kept_bytes = self.calls.each().operations.operations().size_bytes();
        if self.open_bytes > 0 && kept_bytes > 2 * self.open_bytes + ENDED_BYTES_MAX {
            self.calls.shrink();
        }
    }

    fn is_tried_again(&self, number: usize, refusal: &Refusal) -> bool {
        let may_forward = self.calls.context(number).region == RegionId(0)
            && forward::forwarder(&self.shard).is_some();
        has_moved(refusal) || (may_forward && *refusal == Refusal::StaleCommand)
    }
}

impl Drop for Writes {
    fn drop(&mut self) {
        if self.uncounted > 0 {
            let (metrics, waits) = (&self.shard.0.metrics, Waits::default());
            metrics.called_together(CallKind::RawWrite, self.uncounted, self.begun, None, waits);
        }
    }
}

/// Whether a write has changed nothing, because its key has another region, leader or core now.
pub(super) fn has_moved(refusal: &Refusal) -> bool {
    matches!(
        refusal,
        Refusal::NotLeader { .. }
            | Refusal::RegionNotFound(_)
            | Refusal::EpochNotMatch { .. }
            | Refusal::KeyNotInRegion { .. }
    )
}

/// An empty batch with room for `count` raw writes with `bytes` bytes of keys and values.
pub(super) fn batch_for(count: usize, bytes: usize) -> WriteBatch {
    let overhead = value::ENVELOPE_BYTES_MAX + WriteBatch::OPERATION_OVERHEAD_MAX + 1;
    WriteBatch::with_capacity(bytes + count * overhead)
}

/// Adds a write of a stored key to a batch, and counts it for the region's load. Ignores a get.
#[inline]
pub(super) fn encode(batch: &mut WriteBatch, peer: &Peer, key: &[u8], operation: Operation<'_>) {
    match operation.kind {
        OperationKind::Get => return,
        OperationKind::Put { value, ttl } => {
            batch.put_parts(operation.family, key, [&envelope(peer, ttl), value]);
        }
        OperationKind::Delete => batch.delete(operation.family, key),
    }
    peer.count_write(key);
}
