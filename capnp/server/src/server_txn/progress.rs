//! How far a server transaction has come. That decides how its next step is admitted.

use pinion_capnp::txn::server_txn::Step;
use pinion_runtime::Instant;
use std::cell::Cell;
use std::time::Duration;

/// For so long after a write, a large transaction counts as making progress, and younger ones wait
/// for it. Shorter: transactions whose callers compute between writes grow in step, or are refused.
/// Longer: an idle one holds up the others.
pub const PROGRESS_LASTS: Duration = Duration::from_millis(500);

/// The transaction writes this, and its connection reads it.
#[derive(Debug)]
pub struct Progress {
    pub(crate) deadline: Instant,
    pub(crate) stage: Cell<Stage>,
    /// How many of its steps the connection holds back.
    pub(crate) held_steps: Cell<usize>,
    /// For how long its steps have had its user's rate while it held locks.
    pub(crate) spent_as_holder: Cell<Duration>,
    /// Bytes of the messages with its writes, in all tries.
    written_bytes: Cell<usize>,
    is_pessimistic: bool,
    has_asked_for_locks: Cell<bool>,
}

/// The state of a transaction's present try.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// A refusal would waste no work.
    New,
    /// It has read, locked or written something.
    Working,
    /// Further steps only get the answer of its end.
    Ended,
}

impl Progress {
    /// That of a new transaction.
    pub fn new(deadline: Instant) -> Self {
        Self {
            deadline,
            stage: Cell::new(Stage::New),
            held_steps: Cell::new(0),
            spent_as_holder: Cell::new(Duration::ZERO),
            written_bytes: Cell::new(0),
            is_pessimistic: false,
            has_asked_for_locks: Cell::new(false),
        }
    }

    /// Says whether each read and write of the transaction locks its keys.
    #[must_use]
    pub fn pessimistic(self, is_pessimistic: bool) -> Self {
        Self { is_pessimistic, ..self }
    }

    /// Whether other transactions may be waiting for this one.
    pub(crate) fn may_hold_locks(&self) -> bool {
        self.has_asked_for_locks.get()
            || (self.is_pessimistic && self.stage.get() == Stage::Working)
    }

    pub(crate) fn written_bytes(&self) -> usize {
        self.written_bytes.get()
    }

    /// Counts a message with writes, and returns the bytes of all.
    #[inline]
    pub(crate) fn add_written(&self, bytes: usize) -> usize {
        self.written_bytes.update(|written| written + bytes);
        self.written_bytes.get()
    }

    /// Notes a step that the transaction has taken into its queue.
    #[inline]
    pub fn note(&self, step: &Step) {
        // A further try locks the keys of earlier ones.
        let is_further_try = matches!(step, Step::Restart) && self.stage.get() != Stage::New;
        if is_further_try
            || matches!(
                step,
                Step::Lock(_) | Step::LockForRetry(_) | Step::LockWithin(..) | Step::LockFree(_)
            )
        {
            self.has_asked_for_locks.set(true);
        }
        self.stage.set(match (step, self.stage.get()) {
            (Step::Restart, _) => Stage::New,
            (Step::Commit | Step::CommitSerializable | Step::Rollback, _) | (_, Stage::Ended) => {
                Stage::Ended
            }
            // This only asks for the snapshot's timestamp.
            (Step::Get(keys), stage) if keys.is_empty() => stage,
            (Step::BeginScan(..) | Step::EndScan(_), stage) => stage,
            _ => Stage::Working,
        });
    }

    /// Notes that the transaction has failed.
    pub fn end(&self) {
        self.stage.set(Stage::Ended);
    }
}
