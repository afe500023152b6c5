//! Raw gets that read small blocks from disk, without an allocation or a task for each.
//!
//! The lookup of such a get has found its block missing, while its leader could be read. The get
//! returns the value of that moment, so nothing that happens to the region afterwards concerns it.
//!
//! One task of the core does the reads. It copies each value to its caller as soon as the block
//! arrives, so no block waits for a connection. A get that finds no answer here has changed
//! nothing, and goes to the single route, which reads large values and reports errors.
//!
//! A get adds no row to the row cache, because its value may be outdated by then. Looking the key
//! up again would need another confirmation of the leader, and a full cache would have to take
//! every block.

mod slots;

use self::slots::Slots;
use crate::core::metrics::CallKind;
use crate::core::waits::{Stage, Waits};
use crate::reads::Reads;
use crate::records::value;
use crate::replica::Peer;
use pinion_capnp::overload::gives_way;
use pinion_capnp_server::{FallbackReason, PointGet, PointRequests};
use pinion_engine::table::SharedReads;
use pinion_engine::tree::SmallRead;
use pinion_runtime::{Instant, now, should_yield};
use pinion_types::RegionStamp;
use pinion_types::key::Zone;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::task::{Poll, Waker};
use std::time::Duration;

/// Single calls and batches that wait for a slot. Further ones take the single route, whose
/// admission refuses them if the core is busy.
const WAITING_MAX: usize = 2048;
/// Gets that a batch starts in a row. Then the other callers have their turn.
const IN_A_ROW_MAX: usize = 32;
/// The queue of the gets that would probably miss their deadlines. They go last.
const LATE: usize = 2;

/// A get whose block is not in memory.
pub(crate) struct ColdGet {
    read: SmallRead,
    peer: Rc<Peer>,
    /// The region's time at the lookup. A value that expires later may be replaced before that.
    stamp: RegionStamp,
}

/// The gets of one call, which takes their values together.
pub(crate) trait ColdBatch {
    /// Takes the next get that has yet to start, with its number.
    fn next(&self) -> Option<(usize, ColdGet)>;

    /// Takes the result of a get. Returns `false` if the call has no space for it.
    fn answer(&self, number: usize, value: Option<&[u8]>) -> bool;

    /// Notes that a get has ended, with an answer or without.
    fn end(&self, number: usize, is_answered: bool);
}

/// A get of the core's queue.
struct QueuedGet {
    caller: PointGet,
    begun: Instant,
    waits: Waits,
}

#[expect(clippy::large_enum_variant, reason = "a box would cost each call an allocation")]
enum Requester {
    Call(QueuedGet),
    /// The batch's call may end before its gets.
    Batch(Weak<dyn ColdBatch>, usize),
}

#[expect(clippy::large_enum_variant, reason = "a box would cost each call an allocation")]
enum WaitingGet {
    Call(QueuedGet, ColdGet),
    /// With the number of gets that it has started in a row.
    Batch(Weak<dyn ColdBatch>, usize),
}

/// The cold gets of a core.
#[derive(Default)]
pub(crate) struct ColdGets {
    /// The only calls of their connections, and all others. The two queues take turns, so that a
    /// lone caller does not wait behind a deep pipeline. The third queue is [`LATE`].
    waiting: [RefCell<VecDeque<WaitingGet>>; 3],
    next_queue: Cell<usize>,
    /// Single calls that wait or read. No admission counts them.
    calls: Cell<usize>,
    /// The deadline of the newest single call that has one.
    newest_deadline: Cell<Instant>,
    /// How long the last such call took to read.
    read_time: Cell<Duration>,
    task: Cell<Option<Waker>>,
}

impl ColdGet {
    /// Call it in the same poll as the lookup.
    pub(crate) fn new(peer: &Rc<Peer>, read: SmallRead) -> Self {
        Self { read, peer: peer.clone(), stamp: peer.stamp() }
    }

    /// Gives `take` the caller's value. Returns `false` if there is none yet, or if `take` does.
    async fn run(&self, shared: &SharedReads, take: &dyn Fn(Option<&[u8]>) -> bool) -> bool {
        let mut take_stored = |stored: Option<&[u8]>| {
            let Some(stored) = stored else { return take(None) };
            value::open(stored).is_some_and(|opened| {
                let is_decided = opened.expiry.is_none() || !self.peer.is_unsure_of_time();
                is_decided
                    && take(
                        (!opened.is_expired(self.stamp)).then(|| &stored[opened.value_offset..]),
                    )
            })
        };
        let is_answered = self.read.answer(Some(shared), &mut take_stored).await;
        if is_answered {
            self.peer.count_read(self.read.key());
        }
        is_answered
    }
}

impl ColdGets {
    /// Takes a get from a batch of point requests. If too many wait, the get falls back.
    pub(crate) fn add_call(
        &self,
        (calls, index): (&PointRequests, usize),
        get: ColdGet,
        begun: Instant,
        waits: Waits,
    ) {
        let is_lone = calls.with_call_context(index, |it| it.presence().has_lone_call());
        let waits = waits.by(calls.caller_id(index));
        calls.deadline(index).inspect(|deadline| self.newest_deadline.set(*deadline));
        let is_added = self.add(is_lone, || {
            self.calls.update(|calls| calls + 1);
            WaitingGet::Call(QueuedGet { caller: calls.take_get(index), begun, waits }, get)
        });
        if !is_added {
            calls.fall_back(index, FallbackReason::Busy);
        }
    }

    /// Starts the gets of a batch, unless too many wait. Dropping the batch cancels them.
    pub(crate) fn add_batch(&self, batch: Weak<dyn ColdBatch>) -> bool {
        self.add(false, || WaitingGet::Batch(batch, 0))
    }

    /// The single calls that have no answer yet.
    pub(crate) fn calls(&self) -> usize {
        self.calls.get()
    }

    fn add(&self, is_lone: bool, waiting: impl FnOnce() -> WaitingGet) -> bool {
        let mut queue = self.waiting[usize::from(!is_lone)].borrow_mut();
        if queue.len() >= WAITING_MAX {
            return false;
        }
        queue.push_back(waiting());
        if let Some(task) = self.task.take() {
            task.wake();
        }
        true
    }

    fn next(&self) -> Option<(Requester, ColdGet)> {
        let first = self.next_queue.get();
        self.next_queue.set(1 - first);
        self.next_of(first).or_else(|| self.next_of(1 - first)).or_else(|| self.next_of(LATE))
    }

    /// Whether a get should leave the disk to newer ones, which can still end in time.
    fn is_late(&self, call: &QueuedGet) -> bool {
        call.caller.deadline().is_some_and(|deadline| {
            let now = now();
            gives_way(
                deadline.since(now),
                self.read_time.get(),
                self.newest_deadline.get().since(now),
            )
        })
    }

    /// Keeps a late get until the disk is free. Its connection answers it at its deadline.
    fn postpone(&self, call: QueuedGet, get: ColdGet) {
        let mut late = self.waiting[LATE].borrow_mut();
        let is_over =
            |it: &mut WaitingGet| matches!(it, WaitingGet::Call(it, _) if !it.caller.is_awaited());
        while late.pop_front_if(is_over).is_some() {
            self.calls.update(|calls| calls - 1);
        }
        late.push_back(WaitingGet::Call(call, get));
    }

    /// The next get of a queue whose caller still waits.
    fn next_of(&self, index: usize) -> Option<(Requester, ColdGet)> {
        let mut queue = self.waiting[index].borrow_mut();
        while let Some(waiting) = queue.pop_front() {
            match waiting {
                WaitingGet::Call(call, get) if call.caller.is_awaited() => {
                    if index == LATE || queue.is_empty() || !self.is_late(&call) {
                        return Some((Requester::Call(call), get));
                    }
                    self.postpone(call, get);
                }
                WaitingGet::Call(..) => self.calls.update(|calls| calls - 1),
                WaitingGet::Batch(batch, started) => {
                    let Some((number, get)) = batch.upgrade().and_then(|it| it.next()) else {
                        continue;
                    };
                    match started + 1 {
                        IN_A_ROW_MAX => queue.push_back(WaitingGet::Batch(batch.clone(), 0)),
                        started => queue.push_front(WaitingGet::Batch(batch.clone(), started)),
                    }
                    return Some((Requester::Batch(batch, number), get));
                }
            }
        }
        queue.shrink_to(slots::SLOTS_MAX);
        None
    }
}

/// The task that does the reads.
pub(crate) async fn run(reads: Reads) {
    let (gets, shared) = (&reads.cold_gets, SharedReads::default());
    let mut slots = Slots::default();
    poll_fn(|context| {
        gets.task.set(Some(context.waker().clone()));
        slots.collect_woken(context);
        while slots.poll_next_woken() {
            if slots.has_woken() && should_yield() {
                context.waker().wake_by_ref();
                break;
            }
        }
        while slots.has_space()
            && let Some((asker, get)) = gets.next()
        {
            slots.start(serve(&reads, &shared, asker, get));
            // A get whose block has arrived meanwhile frees its slot at once.
            if slots.has_started_many() {
                context.waker().wake_by_ref();
                break;
            }
        }
        Poll::<()>::Pending
    })
    .await;
}

/// Does one get.
async fn serve(reads: &Reads, shared: &SharedReads, asker: Requester, get: ColdGet) {
    let take = |value: Option<&[u8]>| match &asker {
        Requester::Call(call) => call.caller.is_awaited() && call.caller.answer(value),
        Requester::Batch(batch, number) => {
            batch.upgrade().is_some_and(|it| it.answer(*number, value))
        }
    };
    let has_deadline = matches!(&asker, Requester::Call(call) if call.caller.deadline().is_some());
    let started = has_deadline.then(now);
    let is_answered = get.run(shared, &take).await;
    started.inspect(|started| reads.cold_gets.read_time.set(started.elapsed()));
    match &asker {
        Requester::Call(call) => call.end(reads, &get, is_answered),
        Requester::Batch(batch, number) => {
            batch.upgrade().inspect(|batch| batch.end(*number, is_answered));
        }
    }
}

impl QueuedGet {
    fn end(&self, reads: &Reads, get: &ColdGet, is_answered: bool) {
        reads.cold_gets.calls.update(|calls| calls - 1);
        if is_answered {
            let waits = self.waits.ending_with(Stage::Read, get.peer.id(), self.begun);
            reads.core.metrics().called(CallKind::RawGet, self.begun, None, waits);
        } else {
            let key = Zone::Raw.caller_key(get.read.key()).expect("the key is a raw one");
            self.caller.fall_back(get.read.family(), key);
        }
    }
}
