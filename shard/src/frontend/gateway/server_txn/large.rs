//! The order in which the large transactions of a connection get its memory: the oldest goes on.
//!
//! A write that does not fit waits, but only while another large transaction makes progress: that
//! one may be waiting for this one, in a caller that nests them.
//!
//! The core's grants order the connections, and cannot do this as well. They hold back a whole
//! connection, and the later writes of its oldest transaction are behind the write that waits.

use super::memory::{BUSY, TxnMemory};
use crate::frontend::gateway::forwarding::{self, ForwardPermit};
use futures_channel::oneshot;
use pinion_capnp_server::server_txn::PROGRESS_LASTS;
use pinion_client::{Refusal, TxnRefusal};
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, now, sleep};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

/// A transaction is large beyond so many bytes.
pub(super) const SMALL_BYTES_MAX: usize = 64 << 10;
/// How long a transaction with locks waits at most. The commit of another one may wait for those.
const HOLDER_WAIT_MAX: Duration = Duration::from_secs(2);
/// How often the first waiter looks at the others.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// The large transactions by their age, the oldest first.
#[derive(Default)]
pub(super) struct MemoryQueue(RefCell<BTreeMap<u64, LargeTxn>>);

struct LargeTxn {
    /// When it last got memory. `None` while it commits, and when it is about to end.
    moved: Option<Instant>,
    /// Since when it has left free memory to an older one.
    yields_since: Option<Instant>,
    has_bytes: bool,
    is_waiting: bool,
    is_refused: bool,
    /// Dropping it wakes the waiter.
    wake: Option<oneshot::Sender<()>>,
}

enum QueueDecision {
    Go,
    Refused,
    Wait(Duration, oneshot::Receiver<()>),
}

impl MemoryQueue {
    /// Notes that a large transaction has got memory.
    pub(super) fn note_progress(&self, age: u64) {
        let mut txns = self.0.borrow_mut();
        let txn = txns.entry(age).or_insert_with(LargeTxn::new);
        txn.moved = Some(now());
        txn.has_bytes = true;
    }

    /// Notes that a transaction ends without its caller's help.
    pub(super) fn note_commit(&self, age: u64) {
        if let Some(txn) = self.0.borrow_mut().get_mut(&age) {
            txn.moved = None;
        }
    }

    pub(super) fn has_waiters(&self) -> bool {
        self.0.borrow().values().any(|txn| txn.is_waiting)
    }

    pub(super) fn leave(&self, age: u64) {
        if self.0.borrow_mut().remove(&age).is_some() {
            self.wake_first();
        }
    }

    fn wake_first(&self) {
        if let Some(first) = self.0.borrow_mut().values_mut().find(|txn| txn.is_waiting) {
            first.wake = None;
        }
    }

    /// `is_full` says that the connection reads no further calls.
    fn look(&self, age: u64, has_budget: bool, is_full: bool) -> QueueDecision {
        let mut txns = self.0.borrow_mut();
        let own = txns.entry(age).or_insert_with(LargeTxn::new);
        if own.is_refused {
            return QueueDecision::Refused;
        }
        own.is_waiting = true;
        let is_first = !txns.range(..age).any(|(_, txn)| txn.is_waiting);
        if is_first && has_budget {
            // If all grew in step, the oldest would soon need the memory of the others again.
            let is_writing = |it: &LargeTxn| it.moved.is_some() && it.makes_progress();
            let is_behind = txns.range(..age).any(|(_, txn)| is_writing(txn));
            let own = txns.entry(age).or_insert_with(LargeTxn::new);
            if !is_behind || own.yields_since.get_or_insert_with(now).elapsed() >= PROGRESS_LASTS {
                return QueueDecision::Go;
            }
        } else if is_first {
            let is_behind = txns.range(..age).any(|(_, txn)| txn.makes_progress());
            let is_memory_coming = txns.values().any(|txn| txn.moved.is_none());
            // The writes of waiters keep the connection from reading those that could end.
            let is_in_way =
                |it: &LargeTxn| !is_memory_coming && (is_full || (it.has_bytes && !is_behind));
            let has_progress = txns.values().any(LargeTxn::makes_progress);
            let mut younger = txns.range_mut(age + 1..).rev().map(|(_, txn)| txn);
            match younger.find(|txn| txn.is_waiting && is_in_way(txn)) {
                Some(youngest) => youngest.refuse(),
                None if has_progress => {}
                // Its write decides: that may replace what it holds.
                None => return QueueDecision::Go,
            }
        }
        let (wake, woken) = oneshot::channel();
        txns.entry(age).or_insert_with(LargeTxn::new).wake = Some(wake);
        QueueDecision::Wait(if is_first { LOOK_EVERY } else { PROGRESS_LASTS }, woken)
    }

    fn stop_waiting(&self, age: u64) {
        if let Some(txn) = self.0.borrow_mut().get_mut(&age) {
            txn.is_waiting = false;
            txn.moved = Some(now());
        }
        self.wake_first();
    }
}

impl LargeTxn {
    fn new() -> Self {
        Self {
            moved: Some(now()),
            yields_since: None,
            has_bytes: false,
            is_waiting: false,
            is_refused: false,
            wake: None,
        }
    }

    fn makes_progress(&self) -> bool {
        !self.is_waiting && self.moved.is_none_or(|moved| moved.elapsed() < PROGRESS_LASTS)
    }

    fn refuse(&mut self) {
        self.is_refused = true;
        self.is_waiting = false;
        self.moved = None;
        self.wake = None;
    }
}

impl TxnMemory {
    /// Whether a write of so many bytes has to [wait for memory](Self::wait_for_memory).
    pub(super) fn must_wait(&self, bytes: usize) -> bool {
        self.bytes() + bytes > SMALL_BYTES_MAX
            && self.all().check_size(self.size() + bytes).is_ok()
            && (!self.has_budget(bytes) || self.all().queue.has_waiters())
    }

    /// Admits the commit. If the core is at its limit, a large one waits, because a refusal would
    /// cost all of its writes again. So does any, while a large one of its connection is under way.
    pub(super) async fn admit_commit(
        &self,
        has_locks: bool,
        deadline: Instant,
    ) -> Result<ForwardPermit, Refusal> {
        let has_commit = || self.all().queue.0.borrow().values().any(|txn| txn.moved.is_none());
        let halfway = (self.bytes() > SMALL_BYTES_MAX).then(|| now() + deadline.since(now()) / 2);
        let waits = || halfway.is_some_and(|it| now() < it) || (now() < deadline && has_commit());
        loop {
            match forwarding::admit_step(&self.caller.session.gateway, self.bytes(), has_locks) {
                Err(Refusal::ServerBusy { .. }) if !has_locks && waits() => sleep(LOOK_EVERY).await,
                admitted => return admitted,
            }
        }
    }

    /// Waits until there is memory for so many bytes, or until none is to be expected. The
    /// transaction must end after an error.
    pub(super) async fn wait_for_memory(
        &self,
        bytes: usize,
        has_locks: bool,
        deadline: Instant,
    ) -> Result<(), TxnRefusal> {
        let queue = &self.all().queue;
        let age = self.caller.age;
        let end = if has_locks { deadline.min(now() + HOLDER_WAIT_MAX) } else { deadline };
        loop {
            if now() >= deadline {
                return Err(Refusal::TimedOut.into());
            }
            if self.caller.has_given_up.get() {
                return Err(TxnRefusal::RolledBack);
            }
            match queue.look(
                age,
                self.has_budget(bytes),
                self.caller.session.call_context.presence().is_full(),
            ) {
                QueueDecision::Refused => return Err(BUSY.into()),
                QueueDecision::Wait(time, woken) if now() < end => {
                    timeout(time.min(end.since(now())), woken).await;
                }
                QueueDecision::Go | QueueDecision::Wait(..) => {
                    queue.stop_waiting(age);
                    return Ok(());
                }
            }
        }
    }
}
