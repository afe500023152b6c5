//! When a transaction stops waiting for locks, and stops keeping its own.

use crate::txn::Transaction;
use crate::{Error, Timestamp, TxnRefusal};
use pinion_runtime::{Instant, now};
use pinion_txn::lock_queue::LOCK_MS;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// How long a queue may stand still, and how long a wait may take in any queue, while the waiter's
/// connection is crowded. Shorter: more errors on busy keys. Longer: an owner waits longer.
const STILL_MAX: Duration = Duration::from_millis(200);
const CROWDED_WAIT_MAX: Duration = Duration::from_secs(2);

/// Somebody on another machine or thread, for whom a transaction runs.
pub trait Caller {
    /// The time since its last heartbeat. `None` if it has promised none.
    fn silence(&self) -> Option<Duration> {
        None
    }

    /// Whether its waiting calls keep others from the store. Those may be the owner's.
    fn is_crowded(&self) -> bool {
        false
    }

    /// Whether its atomic write has waited for admission, and so must not wait again.
    fn is_admitted(&self) -> bool {
        false
    }

    /// Whether it has dropped the transaction, or asked for a rollback.
    fn has_given_up(&self) -> bool;
}

/// What ends a transaction's waits besides its deadline.
#[derive(Clone, Default)]
pub(crate) struct WaitPolicy {
    /// From when on it does not wait for the locks of living transactions.
    until: Cell<Option<Instant>>,
    pub(in crate::txn) caller: Option<Rc<dyn Caller>>,
}

impl WaitPolicy {
    pub(crate) fn of(caller: Rc<dyn Caller>) -> Self {
        Self { until: Cell::new(None), caller: Some(caller) }
    }

    pub(crate) fn until(end: Instant, caller: Option<Rc<dyn Caller>>) -> Self {
        Self { until: Cell::new(Some(end)), caller }
    }

    pub(in crate::txn) fn is_over(&self) -> bool {
        self.until.get().is_some_and(|until| now() >= until)
    }

    /// Shortens the time until a waiter looks again, if it may soon have to give way.
    pub(super) fn shorten(&self, wait: Duration) -> Duration {
        if self.is_crowded() { wait.min(STILL_MAX) } else { wait }
    }

    /// Whether a wait may go on that has `begun` in a queue which has last `moved` then.
    pub(super) fn lasts(&self, begun: Instant, moved: Instant) -> Result<bool, Error> {
        let is_gone = |caller: &Rc<dyn Caller>| {
            caller.has_given_up() || caller.silence() >= Some(Duration::from_millis(LOCK_MS))
        };
        if self.caller.as_ref().is_some_and(is_gone) {
            return Err(Error::Txn(TxnRefusal::RolledBack));
        }
        if self.is_crowded()
            && (moved.elapsed() >= STILL_MAX || begun.elapsed() >= CROWDED_WAIT_MAX)
        {
            self.until.set(Some(now()));
        }
        Ok(!self.is_over())
    }

    fn is_crowded(&self) -> bool {
        self.caller.as_ref().is_some_and(|caller| caller.is_crowded())
    }
}

impl Transaction {
    /// Runs a transaction that has just begun for a caller. `reserved` replaces its start: a
    /// timestamp that no other transaction has, and when it was asked for.
    #[doc(hidden)]
    pub fn serve(&mut self, caller: Rc<dyn Caller>, reserved: Option<(Timestamp, Instant)>) {
        self.wait_policy.caller = Some(caller);
        if let Some((start_ts, asked)) = reserved {
            self.start_ts.set(start_ts);
            self.begun.set(asked);
            self.arrived = asked;
        }
    }
}
