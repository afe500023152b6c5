//! Counts the transactions that clients run themselves, from the requests that leaders answer.
//!
//! | request | counts as |
//! | --- | --- |
//! | a one-phase prewrite, or an atomic write | a commit |
//! | the prewrite of a primary key | a commit, when the commit or the cleanup follows |
//! | a prewrite or a refresh that is refused for good | an abort, once on each core |
//!
//! A prewrite [reports](TxnReport) how long its transaction has run, and the earlier tries. A
//! store's own client sets `is_counted` there, because the gateway counts its transactions. The
//! keys of conflicts are noted for all transactions.

use crate::core::recent::Recent;
use crate::core::txn_metrics::{AbortCause, TxnMetrics};
use crate::frontend::txn::Transactions;
use futures_util::FutureExt as _;
use pinion_capnp::TxnAnswer;
use pinion_capnp::txn::{Header, InRegion, RefreshKeys, ResolveLocks, Resolved, TxnReport};
use pinion_runtime::{Instant, now};
use pinion_txn::command::{
    AtomicWrite, Commit, CommitPath, ComputedPrewrite, Prewrite, Prewritten,
};
use pinion_txn::compute::ComputeError;
use pinion_types::{Timestamp, TxnRefusal};
use std::cell::RefCell;
use std::time::Duration;

/// Transactions between their prewrite and their cleanup that a core remembers at least.
const PREWRITTEN_MAX: usize = 16_384;
/// Refused transactions that a core remembers at least.
const REFUSED_MAX: usize = 1024;

/// A core remembers transactions here between their requests, by their start timestamps.
#[derive(Default)]
pub(super) struct TxnOutcomes {
    prewritten: RefCell<Recent<LockedPrimary, PREWRITTEN_MAX>>,
    refused: RefCell<Recent<(), REFUSED_MAX>>,
}

/// A transaction whose primary key is locked.
struct LockedPrimary {
    report: TxnReport,
    /// When the prewrite arrived.
    arrived: Instant,
    /// When it was answered, if the transaction commits without a further request.
    ended: Option<Instant>,
}

/// The part that a request has in its transaction.
#[derive(Clone, Copy)]
pub(super) struct Step {
    /// 0 for an atomic write.
    start_ts: Timestamp,
    report: TxnReport,
    kind: StepKind,
}

/// What it means if a request succeeds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StepKind {
    Commits,
    LocksPrimary {
        is_async: bool,
    },
    /// It tells the outcome of a transaction whose primary key may be locked here.
    Ends {
        is_committed: bool,
    },
    GoesOn,
}

/// A request that may decide about its transaction.
pub(super) trait Counted {
    /// What the request returns if it is not refused.
    type Answer;

    fn step(&self, header: &Header) -> Step;

    /// Whether this answer ends the transaction without a commit.
    fn is_abort(_: &Self::Answer) -> bool {
        false
    }
}

impl Counted for Prewrite {
    type Answer = Prewritten;

    #[inline]
    fn step(&self, header: &Header) -> Step {
        let mut report = header.report;
        let has_primary = || self.mutations.iter().any(|it| it.key == self.primary);
        let kind = match &self.path {
            _ if report.is_counted => StepKind::GoesOn,
            CommitPath::OnePhase => StepKind::Commits,
            _ if !has_primary() => StepKind::GoesOn,
            path => StepKind::LocksPrimary { is_async: *path != CommitPath::TwoPhase },
        };
        if report.age_us == 0 {
            // The client reports nothing, so its timestamps have to tell the age of this try.
            let age_ms = header.issued_ts.physical_ms().saturating_sub(self.start_ts.physical_ms());
            report = report.with_age(Duration::from_millis(age_ms));
        }
        Step { start_ts: self.start_ts, report, kind }
    }
}

impl Counted for ComputedPrewrite {
    type Answer = Result<Prewritten, ComputeError>;

    fn step(&self, header: &Header) -> Step {
        self.prewrite().step(header)
    }

    fn is_abort(answer: &Self::Answer) -> bool {
        answer.is_err()
    }
}

impl Counted for AtomicWrite {
    type Answer = Timestamp;

    fn step(&self, header: &Header) -> Step {
        Step { start_ts: Timestamp::ZERO, report: header.report, kind: StepKind::Commits }
    }
}

impl Counted for RefreshKeys {
    type Answer = ();

    fn step(&self, header: &Header) -> Step {
        Step { start_ts: self.start_ts, report: header.report, kind: StepKind::GoesOn }
    }
}

impl Counted for Commit {
    type Answer = ();

    fn step(&self, header: &Header) -> Step {
        let kind = StepKind::Ends { is_committed: true };
        Step { start_ts: self.start_ts, report: header.report, kind }
    }
}

impl Counted for ResolveLocks {
    type Answer = Resolved;

    #[inline]
    fn step(&self, header: &Header) -> Step {
        let kind = StepKind::Ends { is_committed: self.commit_ts.is_some() };
        Step { start_ts: self.start_ts, report: header.report, kind }
    }
}

impl Transactions {
    /// Serves a request with `serve`, and counts what its answer means for its transaction.
    pub(super) fn counted<C: Counted, F: Future<Output = TxnAnswer<C::Answer>>>(
        &self,
        call: InRegion<C>,
        serve: impl FnOnce(InRegion<C>) -> F,
    ) -> impl Future<Output = F::Output> {
        let step = call.command.step(&call.header);
        let arrived = self.core.metrics().arrived();
        serve(call).inspect(move |answer| match answer {
            Ok(Ok(answer)) if C::is_abort(answer) => self.count_abort(step, AbortCause::Condition),
            Ok(Ok(_)) => self.count_success(step, arrived, now),
            Ok(Err(refusal)) => self.count_refusal(step, refusal),
            // The client sends the request again, or gives up without telling the store.
            Err(_) => {}
        })
    }

    /// Counts a request that has succeeded. `answered` tells the present time.
    #[inline]
    pub(super) fn count_success(
        &self,
        Step { start_ts, report, kind }: Step,
        arrived: Instant,
        answered: impl FnOnce() -> Instant,
    ) {
        let txns = self.core.metrics().txns();
        let prewritten = &self.outcomes.prewritten;
        match kind {
            StepKind::Commits => count_commit(txns, report, answered().since(arrived)),
            StepKind::LocksPrimary { is_async } => {
                let primary = LockedPrimary { report, arrived, ended: is_async.then(answered) };
                prewritten.borrow_mut().add(start_ts.0, primary);
            }
            StepKind::Ends { is_committed } => {
                let primary = prewritten.borrow_mut().remove(start_ts.0);
                if let Some(primary) = primary.filter(|_| is_committed) {
                    let ended = primary.ended.unwrap_or_else(answered);
                    count_commit(txns, primary.report, ended.since(primary.arrived));
                }
            }
            StepKind::GoesOn => {}
        }
    }

    #[cold]
    fn count_refusal(&self, step: Step, refusal: &TxnRefusal) {
        let txns = self.core.metrics().txns();
        match refusal {
            // A refused commit request does not say who runs its transaction.
            _ if matches!(step.kind, StepKind::Ends { .. }) => return,
            // The client may wait for the lock. If it gives way, its next try reports that.
            TxnRefusal::Locked(lock) => return txns.count_lock_wait(&lock.key, step.start_ts),
            TxnRefusal::Conflict { key, .. } | TxnRefusal::RefreshFailed(key) => {
                txns.note_conflict(key);
            }
            TxnRefusal::ConditionFailed(_)
            | TxnRefusal::RolledBack
            | TxnRefusal::TooOld(_)
            | TxnRefusal::TooLarge { .. } => {}
            _ => return,
        }
        self.count_abort(step, AbortCause::of_refusal(refusal));
    }

    fn count_abort(&self, Step { start_ts, report, .. }: Step, cause: AbortCause) {
        let is_new = || self.outcomes.refused.borrow_mut().add(start_ts.0, ());
        if !report.is_counted && (start_ts == Timestamp::ZERO || is_new()) {
            self.core.metrics().txns().count_aborts(cause, 1);
        }
    }
}

/// Counts a commit that has taken `committing` since its client made the report.
fn count_commit(txns: &TxnMetrics, report: TxnReport, committing: Duration) {
    txns.count_commit(Duration::from_micros(report.age_us.into()) + committing);
    if report.retries > 0 {
        txns.count_retries(report.retries.into());
        txns.count_aborts(AbortCause::LockConflict, report.lock_conflicts.into());
        txns.count_aborts(AbortCause::Deadlock, report.deadlocks.into());
    }
}
