//! Which calls of low priority are held, and for how long at most.
//!
//! The table of methods gives each its longest hold. Large writes are held for longer. A step that
//! leaves locks is held only briefly, and one of a transaction that is known to have locks never.

use super::bursts::{Burst, Bursts};
use crate::serve::admission::methods::Hold;
use crate::serve::work::Task;
use crate::services::TxnCall;
use pinion_capnp::txn::{BatchedCommand, Header};
use pinion_capnp::{RawCall, RawRequest};
use pinion_runtime::{Instant, Semaphore, now};
use pinion_txn::command::{CommitPath, Prewrite};
use pinion_types::Timestamp;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

/// A client doubts a store that is silent for a second.
const HOLD_MAX: Duration = Duration::from_millis(500);
/// Too short: a few dozen batches in flight keep a core busy. Too long: a client that doubts sends
/// later writes over a new connection, where they overtake the held one.
const LARGE_HOLD_MAX: Duration = Duration::from_millis(900);
const LARGE_WRITE_BYTES: usize = 16 << 10;
/// Each step that is held may make an ordinary transaction wait as long for a lock.
const STEP_HOLD_MAX: Duration = Duration::from_millis(50);
/// A call is held for at most one part in so many of its timeout.
const TIMEOUT_PART: u32 = 4;
/// Bytes of the page of a held scan.
const PAGE_BYTES_MAX: usize = 256 << 10;
/// Transactions with pessimistic locks that a core remembers.
const LOCKERS_MAX: usize = 256;

/// What a held call waits for.
pub(in crate::serve::admission) struct Claim {
    /// Its share of a burst.
    bytes: usize,
    /// When it starts without a burst.
    until: Instant,
    /// The queue in which it waits for earlier calls of its connection.
    queue: Option<HoldQueue>,
    /// Whether its burst lasts until it has ended.
    is_measured: bool,
}

/// The held calls of a connection wait here in their order, and the first of a queue waits for a
/// burst. So the connections are served round robin.
#[derive(Default)]
pub(super) struct HoldQueues([Semaphore<1>; 2]);

#[derive(Clone, Copy)]
enum HoldQueue {
    /// Raw writes, and other large ones.
    Writes,
    Others,
}

/// The latest transactions of low priority that have asked a core for pessimistic locks.
#[derive(Default)]
pub(super) struct Lockers(RefCell<VecDeque<Timestamp>>);

impl Claim {
    /// `None` for a call that is never held. The page of a scan is made smaller. `usual_bytes` is
    /// the average load of the connection's calls, with their answers.
    pub(super) fn of(
        task: &mut Task,
        hold: Hold,
        (message_bytes, usual_bytes): (usize, usize),
        lockers: &Lockers,
    ) -> Option<Self> {
        let is_write = task.is_raw_write() || task.takes_latches();
        let is_large = is_write && message_bytes >= LARGE_WRITE_BYTES;
        let longest = match hold {
            Hold::Never => return None,
            Hold::Step => STEP_HOLD_MAX,
            Hold::Long if is_large => LARGE_HOLD_MAX,
            Hold::Long => HOLD_MAX,
        };
        let mut is_measured = true;
        let hold = match task {
            Task::Raw { request, .. } => raw_hold(request, longest),
            Task::Txn(call) => {
                // Its time is that of the lock's owner.
                is_measured = !matches!(**call, TxnCall::LockKeys(_));
                txn_hold(call, longest, lockers)?
            }
            _ => longest,
        };
        let queue = match hold {
            _ if task.is_raw_write() => Some(HoldQueue::Writes),
            LARGE_HOLD_MAX => Some(HoldQueue::Writes),
            HOLD_MAX => Some(HoldQueue::Others),
            _ => None,
        };
        let bytes = message_bytes.max(task.callers() * usual_bytes);
        Some(Self { bytes, until: now() + hold, queue, is_measured })
    }

    /// Waits until the call may start. The call must keep the result until it has ended.
    pub(super) async fn wait(
        self,
        queues: Rc<HoldQueues>,
        bursts: &Rc<Bursts>,
    ) -> Option<Rc<Burst>> {
        let _first = match self.queue {
            Some(queue) => Some(queues.0[queue as usize].acquire().await),
            None => None,
        };
        bursts.join(self.bytes, self.until).await.filter(|_| self.is_measured)
    }
}

fn raw_hold(request: &mut RawRequest, longest: Duration) -> Duration {
    if let RawCall::Scan(scan) | RawCall::ScanWithTtls(scan) = &mut request.call {
        scan.bytes_max = scan.bytes_max.min(PAGE_BYTES_MAX);
    }
    within(longest, request.deadline.map(|deadline| deadline.since(now())))
}

fn txn_hold(call: &mut TxnCall, longest: Duration, lockers: &Lockers) -> Option<Duration> {
    let of_prewrite = |prewrite: &Prewrite| match prewrite.path {
        _ if lockers.0.borrow().contains(&prewrite.start_ts) => None,
        CommitPath::OnePhase => Some(longest),
        _ => Some(STEP_HOLD_MAX),
    };
    let (hold, header): (_, &Header) = match call {
        TxnCall::ScanCall(call) => {
            call.command.bytes_max = call.command.bytes_max.min(PAGE_BYTES_MAX);
            (longest, &call.header)
        }
        TxnCall::AtomicWrite(call) => (longest, &call.header),
        TxnCall::Get(call) => (longest, &call.header),
        TxnCall::GetBatch(call) => (longest, &call.header),
        TxnCall::LockKeys(call) if call.command.has_locks => return None,
        TxnCall::LockKeys(call) => (longest, &call.header),
        TxnCall::Prewrite(call) => (of_prewrite(&call.command)?, &call.header),
        TxnCall::PrewriteComputed(call) => (of_prewrite(call.command.prewrite())?, &call.header),
        TxnCall::CommandBatch(call) => {
            return call.commands.iter().try_fold(longest, |least, command| {
                let BatchedCommand::Prewrite(call) = command else { return None };
                Some(least.min(within(of_prewrite(&call.command)?, call.header.timeout)))
            });
        }
        _ => return Some(longest),
    };
    Some(within(hold, header.timeout))
}

fn within(hold: Duration, timeout: Option<Duration>) -> Duration {
    timeout.map_or(hold, |timeout| hold.min(timeout / TIMEOUT_PART))
}

impl Lockers {
    /// Remembers the transaction of a call that takes pessimistic locks.
    pub(super) fn note(&self, task: &Task) {
        let Task::Txn(call) = task else { return };
        let start_ts = match &**call {
            TxnCall::LockKeys(call) => call.command.start_ts,
            TxnCall::ClaimKeys(call) => call.command.start_ts,
            _ => return,
        };
        let mut lockers = self.0.borrow_mut();
        if lockers.len() == LOCKERS_MAX {
            lockers.pop_front();
        }
        lockers.push_back(start_ts);
    }
}
