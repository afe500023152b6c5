//! Tasks of this core. A task stays on the core that spawned it, and is dropped when the core's
//! main future ends.

use crate::Instant;
use crate::dispatch::dispatch;
use std::cell::Cell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// How long a task of the latency queue may run before it should let others run. Such tasks are
/// short but for long scans and batches. Letting others run may cost a system call.
pub(crate) const SLICE_LATENCY: Duration = Duration::from_micros(400);
/// How long one of the throughput queue may while the latency queue has something to do, and while
/// it has not. A call takes several iterations of the reactor and waits that long at each: with 100
/// us, a flush beside 38,000 puts a second left no time to make up for a pause.
const SLICE_BESIDE: Duration = Duration::from_micros(40);
const SLICE_ALONE: Duration = Duration::from_micros(200);
/// Its longest slice, however long the latency queue has run.
const SLICE_MAX: Duration = Duration::from_millis(5);
/// While both queues have work, the latency queue runs so many times as long as the other.
const LATENCY_WEIGHT: u32 = 5;
/// A task is counted if it runs longer than these times without a pause. Each has its name.
pub(crate) const LONG_TASKS: [(Duration, &str); 3] = [
    (Duration::from_millis(1), "1ms"),
    (Duration::from_millis(10), "10ms"),
    (Duration::from_millis(100), "100ms"),
];

/// The throughput queue's next slice, after the latency queue has run for so long. Work that
/// writers wait for gets as much time as the calls: nobody slows the entries that a follower is
/// sent.
pub(crate) fn throughput_slice(latency_took: Duration) -> Duration {
    match latency_took.is_zero() || crate::os::pacing::is_hurried() {
        true => latency_took.clamp(SLICE_ALONE, SLICE_MAX),
        false => (latency_took / LATENCY_WEIGHT).clamp(SLICE_BESIDE, SLICE_MAX),
    }
}

/// Which of the core's two task queues a task runs in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TaskQueue {
    /// Requests, Raft, the log: whoever waits for an answer waits for these.
    #[default]
    Latency,
    /// Flush, compaction, snapshots, garbage collection.
    Throughput,
}

/// The future that a task runs. It is boxed, so that all tasks have one type.
pub(crate) type Work = Pin<Box<dyn Future<Output = ()>>>;

/// A running task. Dropping the handle leaves the task running.
pub struct JoinHandle<T>(Rc<ResultSlot<T>>);

/// Where a task leaves its result.
struct ResultSlot<T> {
    value: Cell<Option<T>>,
    is_over: Cell<bool>,
    waker: Cell<Option<Waker>>,
}

/// Says that the task is over, when it is dropped: with a result or without.
struct Finish<T>(Rc<ResultSlot<T>>);

impl<T> Drop for Finish<T> {
    fn drop(&mut self) {
        self.0.is_over.set(true);
        if let Some(waker) = self.0.waker.take() {
            waker.wake();
        }
    }
}

/// The work of a task that runs `future`, and the task's handle.
///
/// This and the functions that spawn are inline, so a task is compiled in its own module's unit.
/// Otherwise all tasks of a crate share one, and an edit of one task compiles them all again.
#[inline]
pub(crate) fn with_handle<T: 'static>(
    future: impl Future<Output = T> + 'static,
) -> (Work, JoinHandle<T>) {
    let slot = Rc::new(ResultSlot {
        value: Cell::new(None),
        is_over: Cell::new(false),
        waker: Cell::new(None),
    });
    let finish = Finish(slot.clone());
    let work = Box::pin(async move {
        let value = future.await;
        finish.0.value.set(Some(value));
    });
    (work, JoinHandle(slot))
}

impl<T> JoinHandle<T> {
    /// The task's result; `None` when it was dropped before its end.
    pub(crate) fn poll_end(&self, cx: &mut Context<'_>) -> Poll<Option<T>> {
        if self.0.is_over.get() {
            return Poll::Ready(self.0.value.take());
        }
        self.0.waker.set(Some(cx.waker().clone()));
        Poll::Pending
    }

    /// Whether the task has ended or was dropped.
    #[cfg(sim)]
    pub(crate) fn is_over(&self) -> bool {
        self.0.is_over.get()
    }

    /// The task's result, if it is there.
    pub(crate) fn take(&self) -> Option<T> {
        self.0.value.take()
    }
}

impl<T> Future for JoinHandle<T> {
    type Output = T;

    /// The task's result.
    ///
    /// # Panics
    /// When the task panicked: a core does not go on without one of its tasks.
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        match self.poll_end(cx) {
            Poll::Ready(Some(value)) => Poll::Ready(value),
            Poll::Ready(None) => panic!("a task was ended before its time"),
            Poll::Pending => Poll::Pending,
        }
    }
}

/// Starts a task in the latency queue. It runs on whether or not the handle is kept, as long as its
/// core's main future runs.
#[inline]
pub fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    spawn_in(TaskQueue::Latency, future)
}

/// Starts a task in `queue`. It runs on whether or not the handle is kept, as long as its core's
/// main future runs.
#[inline]
pub fn spawn_in<T: 'static>(
    queue: TaskQueue,
    future: impl Future<Output = T> + 'static,
) -> JoinHandle<T> {
    let (work, handle) = with_handle(future);
    dispatch! {
        real => crate::event_loop::task::spawn_in(queue, work),
        // Virtual time knows no shares: any ready task may be next.
        simulated(here) => here.spawn(work),
    }
    handle
}

/// Starts a task, and runs it at once until it first waits. So what it sends leaves before anything
/// that the caller sends later.
pub fn spawn_in_order<T: 'static>(work: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    let mut work: Pin<Box<dyn Future<Output = T>>> = crate::boxed(|| work);
    let first = work.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    spawn(async move {
        match first {
            Poll::Ready(result) => result,
            Poll::Pending => work.await,
        }
    })
}

/// When the core has begun to poll the running task. The core has read the clock for that anyway.
#[inline]
pub fn poll_start() -> Instant {
    dispatch! {
        real => crate::event_loop::task::poll_start(),
        simulated => crate::now(),
    }
}

/// Lets the other ready tasks of this core run.
pub async fn yield_now() {
    dispatch! {
        real => crate::event_loop::task::yield_now().await,
        simulated => crate::sim::task::yield_now().await,
    }
}

/// Waits until this core has no ready task but those of background work. A core that is never idle
/// never ends the wait.
pub async fn until_idle() {
    dispatch! {
        real => crate::event_loop::task::until_idle().await,
        simulated => crate::sim::task::until_idle().await,
    }
}

/// Lets the tasks run that are ready already. It is much cheaper than [`yield_now`], because it
/// does not look at sockets and disks.
pub async fn after_ready_tasks() {
    let mut has_waited = false;
    std::future::poll_fn(|context| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// How long a task that is written as a poll function has run since it was polled. Such a task lets
/// others run by returning.
#[derive(Clone, Copy, Debug)]
pub struct TimeSlice(Instant);

impl TimeSlice {
    /// A slice that began at `now`.
    pub fn begin(now: Instant) -> Self {
        Self(now)
    }

    /// Whether it has taken so long that others should run. Cheap enough for inner loops.
    pub fn is_over(self) -> bool {
        dispatch! {
            real => crate::now().since(self.0) >= SLICE_LATENCY,
            simulated(here) => here.should_yield(),
        }
    }
}

/// The steps of a loop that are too short for a look at the clock in each.
#[derive(Debug, Default)]
pub struct ShortSteps {
    until_look: u64,
}

impl ShortSteps {
    /// Steps between two looks at the clock.
    const LOOK_EVERY: u64 = 32;

    /// Counts steps, and says whether the task should yield now. The first call looks at the
    /// clock. A simulated task may yield at any call.
    #[inline]
    pub fn should_yield(&mut self, steps: u64) -> bool {
        let is_due = steps >= self.until_look;
        self.until_look = if is_due { Self::LOOK_EVERY } else { self.until_look - steps };
        dispatch! {
            real => is_due && crate::event_loop::task::should_yield(),
            simulated(here) => here.should_yield(),
        }
    }
}

/// Whether this task has run well beyond its slice, so that even short steps should wait. A
/// simulated task takes no time, and never has.
pub fn is_overdue() -> bool {
    dispatch! {
        real => crate::event_loop::task::is_overdue(),
        simulated => false,
    }
}

/// The names of some lengths of time, each with how often a task has held this core for longer. The
/// time in which the thread had no processor counts too. A simulated task is never long.
pub fn long_tasks() -> [(&'static str, u64); LONG_TASKS.len()] {
    let counts: [u64; LONG_TASKS.len()] = dispatch! {
        real => crate::event_loop::task::long_polls(),
        simulated => Default::default(),
    };
    std::array::from_fn(|index| (LONG_TASKS[index].1, counts[index]))
}

/// Whether this task has run long enough that it should yield. Cheap enough for inner loops.
pub fn should_yield() -> bool {
    dispatch! {
        real => crate::event_loop::task::should_yield(),
        simulated(here) => here.should_yield(),
    }
}
