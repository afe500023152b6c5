//! How far a hosted transaction has come. That decides how a user's limit treats its next step.

use super::Step;
use pinion_runtime::Instant;
use std::cell::Cell;

/// The transaction writes this, and its connection reads it.
#[derive(Debug)]
pub struct Progress {
    pub(crate) deadline: Instant,
    pub(crate) stage: Cell<Stage>,
    /// How many of its steps the connection holds back.
    pub(crate) held_steps: Cell<usize>,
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
        Self { deadline, stage: Cell::new(Stage::New), held_steps: Cell::new(0) }
    }

    /// Notes a step that the transaction has taken into its queue.
    #[inline]
    pub fn note(&self, step: &Step) {
        self.stage.set(match (step, self.stage.get()) {
            (Step::Restart, _) => Stage::New,
            (Step::Commit | Step::CommitSerializable | Step::Rollback, _) | (_, Stage::Ended) => {
                Stage::Ended
            }
            // This only asks for the snapshot's timestamp.
            (Step::Get(keys), stage) if keys.is_empty() => stage,
            _ => Stage::Working,
        });
    }

    /// Notes that the transaction has failed.
    pub fn end(&self) {
        self.stage.set(Stage::Ended);
    }
}
