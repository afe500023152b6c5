//! Times and counts the calls of `Txn`, and the transactions that the gateway runs.
//!
//! In the log of slow calls, a call's region is that of its first key.

use super::caller::TxnCaller;
use super::{SessionState, first_key, reservations};
use crate::core::slow_calls::ForwardTimer;
use crate::core::txn_metrics::{AbortCause, TxnMetrics};
use pinion_capnp::txn::Failure;
use pinion_capnp::txn::server_txn::{Begin, ServerTxnResult, Single, Step};
use pinion_runtime::Instant;
use pinion_txn::Key;
use pinion_txn::compute::Edit;
use pinion_types::{RegionId, TxnRefusal};
use std::cell::Cell;
use std::time::Duration;

/// The time that a transaction has taken, with all its tries.
pub(super) struct TxnTimer {
    arrived: Instant,
    /// The time that it had taken before it arrived.
    earlier: Cell<Duration>,
}

impl TxnTimer {
    pub(super) fn new(session: &SessionState) -> Self {
        Self { arrived: ForwardTimer::arrival(&session.gateway.core), earlier: Cell::default() }
    }

    /// Adds the time of the reads and tries that a client has made before it began the transaction.
    pub(super) fn add_earlier(&self, options: &Begin) {
        let asked = options.reservation.map_or(self.arrived, reservations::asked);
        self.earlier.set(self.arrived.since(asked).max(options.age));
    }

    fn elapsed(&self) -> Duration {
        self.earlier.get() + self.arrived.elapsed()
    }
}

impl TxnCaller {
    /// Counts the end of a try. `end` is the answer to its later steps.
    pub(super) fn count_end(&self, end: &Failure) {
        let is_committed = matches!(end, Failure::Refused(TxnRefusal::Committed(_)));
        self.begin_permit.end_try(&self.session, is_committed);
        match end {
            Failure::Refused(TxnRefusal::Committed(_)) => self.count_commit(),
            // Programs end the transactions that only read in this way, so it is no abort.
            Failure::Refused(TxnRefusal::RolledBack) if self.has_given_up.get() => {}
            failure => self.txns().count_aborts(AbortCause::of(failure), 1),
        }
    }

    /// Counts the answer to an atomic write.
    pub(super) fn count_answer(&self, answer: &ServerTxnResult) {
        match answer {
            Ok(_) => {
                self.begin_permit.end_try(&self.session, true);
                self.count_commit();
            }
            Err(failure) => self.count_end(failure),
        }
    }

    pub(super) fn count_retry(&self) {
        self.txns().count_retries(1);
    }

    fn count_commit(&self) {
        self.txns().count_commit(self.timer.elapsed());
    }

    fn txns(&self) -> &TxnMetrics {
        self.session.gateway.core.metrics().txns()
    }
}

impl SessionState {
    pub(super) fn timer(&self, is_write: bool, region: RegionId) -> ForwardTimer {
        ForwardTimer::begin(&self.gateway.core, is_write, region)
    }

    /// `None` for a call that is meant to wait.
    pub(super) fn time_single(&self, call: &Single) -> Option<ForwardTimer> {
        let (is_write, region) = match call {
            Single::LockQueue(_) => return None,
            Single::Scan(scan, _) | Single::LeasedKeys(scan) => {
                (false, self.region_of(Some(&Key::new(&scan.start))))
            }
            Single::Outcome(_, key) => (false, self.region_of(Some(key))),
            Single::AtomicWrite(changes) => {
                (true, self.region_of(changes.first().map(|it| &it.key)))
            }
            Single::AtomicEdit(edits) => (true, self.region_of(edits.first().map(key_of))),
            Single::AtomicLeased(edits, _) => (true, self.region_of_stored(first_key(edits))),
            Single::DeleteRange(start, _) => (true, self.region_of(Some(&Key::new(start)))),
            Single::Lease(_) => (true, RegionId(0)),
            _ => (false, RegionId(0)),
        };
        Some(self.timer(is_write, region))
    }

    /// `None` for a step that only keeps changes. It notes their region in `changed`.
    pub(super) fn time_step(&self, step: &Step, changed: &Cell<RegionId>) -> Option<ForwardTimer> {
        let region = match step {
            Step::Get(keys)
            | Step::Lock(keys)
            | Step::LockForRetry(keys)
            | Step::LockWithin(keys, _) => self.region_of(keys.first()),
            Step::Scan(scan) | Step::LockFree(scan) => self.region_of(Some(&Key::new(&scan.start))),
            Step::ContinueScan(_, scan) => self.region_of(Some(&Key::new(&scan.start))),
            Step::BeginScan(..) | Step::EndScan(_) => return None,
            Step::Write(_) | Step::Edit(_) | Step::EditLeased(..) => {
                if let Some(key) = first_change(step) {
                    changed.set(self.region_of_stored(Some(key)));
                }
                return None;
            }
            _ => changed.get(),
        };
        let is_read = matches!(step, Step::Get(_) | Step::Scan(_) | Step::ContinueScan(..));
        Some(self.timer(!is_read, region))
    }

    pub(super) fn region_of(&self, key: Option<&Key>) -> RegionId {
        self.region_of_stored(key.map(Key::stored))
    }

    fn region_of_stored(&self, key: Option<&[u8]>) -> RegionId {
        key.map_or_default(|key| {
            self.gateway.client_of(&self.call_context).region_of(&self.gateway.core, key)
        })
    }
}

/// The stored key of a step's first change.
fn first_change(step: &Step) -> Option<&[u8]> {
    match step {
        Step::Write(changes) => Some(changes.first()?.key.stored()),
        Step::Edit(edits) => Some(key_of(edits.first()?).stored()),
        Step::EditLeased(edits, _) => first_key(edits),
        _ => None,
    }
}

fn key_of(edit: &Edit) -> &Key {
    match edit {
        Edit::Given(change) => &change.key,
        Edit::Computed(key, ..) => key,
    }
}
