//! The gets of one call that wait for the disk: those of a `Raw.each`, or of a batch that only
//! reads. The core's [`ColdGets`](crate::reads::cold_gets::ColdGets) reads their blocks.
//!
//! A batch of single gets waits for the disk only if most of them need it, and otherwise skips
//! those. With one cold get in twenty, most batches of 32 would wait for a read. Gets have no
//! tickets: clients expect those only for writes, and the second call would cost as much as the
//! get.

use super::batch_answer::Collected;
use super::batch_call::VALUES_BYTES_MAX;
use super::lookup::Lookup;
use crate::core::waits::Stage;
use crate::frontend::calls::INITIAL_BUDGET_BYTES;
use crate::frontend::raw::RawCalls;
use crate::reads::Reads;
use crate::reads::cold_gets::{ColdBatch, ColdGet};
use crate::reads::disk_reads::SMALL_ANSWER_BYTES_MAX;
use crate::replica::{ProposalResult, ProposalResults, ResultSender};
use pinion_capnp::raw::OperationBatch;
use pinion_capnp::{Context, Operations, Results};
use pinion_capnp_server::CallContext;
use pinion_runtime::{SemaphorePermit, compiled_once};
use pinion_types::{Outcome, RegionId};
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

/// The gets that a lookup has missed, each with its index in the call.
pub(super) type MissedGets = Vec<(usize, ColdGet)>;

/// The call owns this. When it is dropped, no further get starts.
pub(super) struct DiskGets {
    collected: Rc<Collected>,
    /// The gets that have yet to start, with their numbers.
    unstarted: RefCell<std::iter::Enumerate<std::vec::IntoIter<(usize, ColdGet)>>>,
    /// The index and the result sender of each get, by its number.
    gets: RefCell<Vec<(usize, ResultSender)>>,
    answered: Cell<usize>,
    call_context: CallContext,
    /// Charges the connection for the list of gets.
    _charge: SemaphorePermit,
    /// The permits for the values beyond those of a small answer, in steps of
    /// [`INITIAL_BUDGET_BYTES`].
    steps: RefCell<Vec<SemaphorePermit>>,
}

impl DiskGets {
    /// Starts the gets, each with a result sender from `sender`. `None` if the values that the call
    /// has already may not wait in memory.
    pub(super) fn start(
        reads: &Reads,
        (collected, call_context): (&Rc<Collected>, &CallContext),
        missed: MissedGets,
        mut sender: impl FnMut() -> ResultSender,
    ) -> Option<Rc<Self>> {
        let mut disk_gets = Self {
            collected: collected.clone(),
            unstarted: RefCell::default(),
            gets: RefCell::default(),
            answered: Cell::new(0),
            call_context: call_context.clone(),
            _charge: call_context.budget().charge(size_of_val(missed.as_slice())),
            steps: RefCell::default(),
        };
        if !disk_gets.take_budget(0) {
            return None;
        }
        *disk_gets.gets.get_mut() = missed.iter().map(|(index, _)| (*index, sender())).collect();
        *disk_gets.unstarted.get_mut() = missed.into_iter().enumerate();
        let disk_gets = Rc::new(disk_gets);
        let weak: Weak<Self> = Rc::downgrade(&disk_gets);
        if !reads.cold_gets().add_batch(weak) {
            disk_gets.skip_unstarted();
        }
        Some(disk_gets)
    }

    /// The number of gets that have their results.
    pub(super) fn answered(&self) -> usize {
        self.answered.get()
    }

    /// Takes spare budget for the call's values and `bytes` more.
    fn take_budget(&self, bytes: usize) -> bool {
        let needed = self.collected.answer.borrow().results.size_bytes() + bytes;
        let mut steps = self.steps.borrow_mut();
        while SMALL_ANSWER_BYTES_MAX + steps.len() * INITIAL_BUDGET_BYTES < needed {
            let Some(step) = self.call_context.budget().try_take_spare(INITIAL_BUDGET_BYTES) else {
                return false;
            };
            steps.push(step);
        }
        true
    }

    fn skip_unstarted(&self) {
        while let Some((number, _)) = self.next() {
            self.end(number, false);
        }
    }
}

impl ColdBatch for DiskGets {
    fn next(&self) -> Option<(usize, ColdGet)> {
        self.unstarted.borrow_mut().next().map(|(number, (_, get))| (number, get))
    }

    fn answer(&self, number: usize, value: Option<&[u8]>) -> bool {
        let index = self.gets.borrow()[number].0;
        let bytes = value.map_or(0, <[u8]>::len);
        let is_added = self.take_budget(bytes) && self.collected.add(index, value);
        // Further values would probably be read in vain too.
        if !is_added {
            self.skip_unstarted();
        }
        is_added
    }

    fn end(&self, number: usize, is_answered: bool) {
        self.answered.update(|answered| answered + usize::from(is_answered));
        self.gets.borrow_mut()[number]
            .1
            .send(ProposalResult { outcome: Outcome::Done, times: None });
    }
}

/// The results of a batch of gets, if this core may read all their regions at once, and no value
/// needs a large read or waits for budget.
#[compiled_once(?Send)]
pub(super) async fn get_all(
    raw: &RawCalls,
    gets: &Operations,
    context: Option<&Context>,
    call_context: &CallContext,
) -> Option<Results> {
    // With a context, region 0 is no region.
    if gets.len() > OperationBatch::COUNT_MAX || context.is_some_and(|it| it.region == RegionId(0))
    {
        return None;
    }
    let context = context.copied().unwrap_or_default();
    let lookup = Lookup::of_readable(&raw.core, gets.iter().map(|get| (get, &context)), true);
    if lookup.len() < gets.len() {
        return None;
    }
    raw.core.metrics().is_for(lookup.first_region()?);
    let mut collected = Collected::new(gets.len(), usize::MAX, usize::MAX);
    let (mut found, mut missed) = (0, MissedGets::new());
    lookup.run_for_batch(false, &mut missed, |index, value| {
        found += usize::from(collected.add(index, value));
    });
    drop(lookup);
    if found + missed.len() < gets.len() {
        return None;
    }
    if missed.is_empty() {
        return Some(collected.take().results);
    }
    *collected.bytes_max.get_mut() = call_context.answer_limit().unwrap_or(VALUES_BYTES_MAX);
    let (collected, outcomes) = (Rc::new(collected), ProposalResults::with_capacity(missed.len()));
    let disk_gets =
        DiskGets::start(&raw.reads, (&collected, call_context), missed, || outcomes.sender())?;
    raw.core.metrics().wait(Stage::Read, outcomes.wait(0)).await;
    (found + disk_gets.answered() == gets.len()).then(|| collected.take().results)
}
