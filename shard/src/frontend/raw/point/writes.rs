//! The point writes that wait for their entries. Each is answered when its entry ends.
//!
//! The callers own the group of these writes, and the peers only refer to it. So a write that waits
//! for a lost quorum does not stay admitted after its caller has gone.

use crate::core::admission::Admitted;
use crate::core::metrics::CallKind;
use crate::core::waits::Waits;
use crate::frontend::calls::routing::has_moved;
use crate::frontend::raw::RawCalls;
use crate::proposals::writers::SlowedWrite;
use crate::replica::{ProposalResult, ResultSender, ResultSink};
use pinion_capnp_server::{FallbackReason, PointRequests};
use pinion_runtime::Instant;
use pinion_types::{Outcome, Refusal, RegionId};
use std::cell::{OnceCell, RefCell};
use std::rc::{Rc, Weak};

/// Bytes of ended writes that a group may keep beyond the bytes of its open ones.
const ENDED_BYTES_MAX: usize = 8 << 10;

/// The writes of one run of the queue. Those with a deadline have a group of their own, or a write
/// without one would keep them admitted.
#[derive(Default)]
pub(super) struct WriteGroups {
    groups: [Option<OpenWriteGroup>; 2],
    /// Whether the core is behind. It cannot fall behind during the run.
    slowed: OnceCell<Option<SlowedWrite>>,
}

/// A group that still takes writes.
struct OpenWriteGroup {
    writes: Rc<RefCell<PendingWrites>>,
    sink: Rc<dyn ResultSink>,
}

struct PendingWrites {
    raw: RawCalls,
    begun: Instant,
    calls: PointRequests,
    /// One for each call, until it ends.
    open: Vec<Option<(RegionId, Admitted)>>,
    open_bytes: usize,
    /// Writes that are done, and not in the metrics yet.
    uncounted: usize,
}

impl WriteGroups {
    /// Moves a write to a group, unless it would wait or be refused.
    #[inline]
    pub(super) fn admit(
        &mut self,
        raw: &RawCalls,
        calls: &PointRequests,
        index: usize,
        region: RegionId,
    ) -> Result<ResultSender, FallbackReason> {
        let bytes = calls.operation(index).size_bytes();
        let slowed = self.slowed.get_or_init(|| SlowedWrite::of(&raw.core));
        if slowed.as_ref().is_some_and(|write| !write.try_pass(&[(region, bytes)])) {
            return Err(FallbackReason::Slowed);
        }
        let admitted = raw.calls.admit(bytes).map_err(|_| FallbackReason::Busy)?;
        let group = self.groups[usize::from(calls.deadline(index).is_some())]
            .get_or_insert_with(|| OpenWriteGroup::new(raw, calls, index));
        calls.keep_with(index, group.writes.clone());
        let mut writes = group.writes.borrow_mut();
        calls.move_to(index, &mut writes.calls, *calls.context(index));
        writes.open_bytes += bytes;
        writes.open.push(Some((region, admitted)));
        Ok(ResultSender::new(group.sink.clone(), writes.open.len() - 1))
    }
}

impl OpenWriteGroup {
    fn new(raw: &RawCalls, calls: &PointRequests, first: usize) -> Self {
        let writes = Rc::new(RefCell::new(PendingWrites {
            raw: raw.clone(),
            begun: raw.core.metrics().arrived(),
            calls: calls.sized_for_rest(first),
            open: Vec::with_capacity(calls.count() - first),
            open_bytes: 0,
            uncounted: 0,
        }));
        let sink = Rc::new(Rc::downgrade(&writes));
        Self { writes, sink }
    }
}

impl ResultSink for Weak<RefCell<PendingWrites>> {
    fn end(&self, number: usize, result: ProposalResult) {
        if let Some(writes) = self.upgrade() {
            writes.borrow_mut().end(number, result);
        }
    }
}

impl PendingWrites {
    fn end(&mut self, number: usize, ProposalResult { outcome, times }: ProposalResult) {
        let (region, _admitted) = self.open[number].take().expect("a write ends once");
        self.open_bytes -= self.calls.operation(number).size_bytes();
        let metrics = self.raw.core.metrics();
        let begun = self.begun;
        let calls = &self.calls;
        let waits = || Waits::for_entry(region, begun, times.as_ref()).by(calls.caller_id(number));
        match outcome {
            Outcome::Refused(refusal) if has_moved(&refusal) => {
                self.calls.fall_back(number, FallbackReason::Leader);
            }
            Outcome::Refused(refusal) => {
                let failure = self.raw.core.failure().filter(|_| refusal == Refusal::Undetermined);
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
        let kept_bytes = self.calls.batch().operations.operations().size_bytes();
        if self.open_bytes > 0 && kept_bytes > 2 * self.open_bytes + ENDED_BYTES_MAX {
            self.calls.shrink();
        }
    }
}

impl Drop for PendingWrites {
    fn drop(&mut self) {
        if self.uncounted > 0 {
            let metrics = self.raw.core.metrics();
            let waits = Waits::default();
            metrics.called_together(CallKind::RawWrite, self.uncounted, self.begun, None, waits);
        }
    }
}
