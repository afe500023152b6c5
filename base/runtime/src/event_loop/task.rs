//! A core's tasks, and its two queues of ready tasks.
//!
//! A wake on the core's own thread goes straight into the task's queue. A wake from another thread
//! goes into the core's inbox, and makes a system call only if the core sleeps.

use super::{core, try_core};
use crate::os::time::cpu_time;
use crate::task::{LONG_TASKS, TaskQueue, Work};
use crate::{Instant, now};
use crossbeam_queue::SegQueue;
use slab::Slab;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

/// Starts a task in `queue`.
pub(crate) fn spawn_in(queue: TaskQueue, work: Work) {
    core().tasks.spawn(queue, work);
}

/// Lets the other ready tasks of this core run, and those that become ready when the core next
/// looks at its sockets. The operating system's threads come first, because the one that completes
/// a synced write may be waiting for this processor.
pub(crate) async fn yield_now() {
    crate::os::pacing::yield_processor();
    let iteration = core().tasks.iteration.get();
    std::future::poll_fn(|context| {
        let core = core();
        if core.tasks.iteration.get() != iteration {
            return Poll::Ready(());
        }
        core.tasks.yielded.borrow_mut().push(context.waker().clone());
        Poll::Pending
    })
    .await;
}

/// Waits for an iteration in which no task of the latency queue is ready.
pub(crate) async fn until_idle() {
    let idle_iterations = core().tasks.idle_iterations.get();
    std::future::poll_fn(|context| {
        let core = core();
        if core.tasks.idle_iterations.get() != idle_iterations {
            return Poll::Ready(());
        }
        let mut waiting = core.tasks.waiting_for_idle.borrow_mut();
        if !waiting.iter().any(|waker| waker.will_wake(context.waker())) {
            waiting.push(context.waker().clone());
        }
        Poll::Pending
    })
    .await;
}

/// When the poll of the running task has begun.
pub(crate) fn poll_start() -> Instant {
    core().tasks.poll_start.get()
}

/// Whether the running task has used up the slice of its queue.
pub(crate) fn should_yield() -> bool {
    try_core().is_some_and(|core| now() >= core.tasks.slice_ends.get())
}

/// Whether the running task has also used up the time in which it may finish short steps.
pub(crate) fn is_overdue() -> bool {
    const OVERTIME_MAX: Duration = Duration::from_micros(300);
    try_core().is_some_and(|core| now() >= core.tasks.slice_ends.get() + OVERTIME_MAX)
}

/// The polls of this core that took longer than each of [`LONG_TASKS`].
pub(crate) fn long_polls() -> [u64; LONG_TASKS.len()] {
    try_core().map_or_default(|core| core.tasks.long_polls.get())
}

/// The tasks of a core.
pub(super) struct Tasks {
    /// A task's slot is empty while the task is polled.
    all: RefCell<Slab<Option<Task>>>,
    /// The ready tasks of each queue. A task that ends may leave its key here. The next task with
    /// that key is then polled once without need.
    ready: [RefCell<VecDeque<usize>>; 2],
    /// They wait for the next iteration.
    yielded: RefCell<Vec<Waker>>,
    waiting_for_idle: RefCell<Vec<Waker>>,
    idle_iterations: Cell<u64>,
    inbox: Arc<RemoteWakes>,
    iteration: Cell<u64>,
    poll_start: Cell<Instant>,
    slice_ends: Cell<Instant>,
    long_polls: Cell<[u64; LONG_TASKS.len()]>,
}

struct Task {
    work: Work,
    state: Arc<WakeState>,
    waker: Waker,
}

/// What the wakers of a task share.
struct WakeState {
    key: usize,
    queue: TaskQueue,
    /// The task is in a queue or has ended, so a wake has nothing to do.
    is_woken: AtomicBool,
    inbox: Arc<RemoteWakes>,
}

/// The tasks that other threads have woken.
struct RemoteWakes {
    woken: SegQueue<(TaskQueue, usize)>,
    is_asleep: AtomicBool,
    /// Ends the core's sleep.
    rouser: Waker,
}

impl Tasks {
    pub(super) fn new(rouser: Waker) -> Self {
        let inbox =
            RemoteWakes { woken: SegQueue::new(), is_asleep: AtomicBool::new(false), rouser };
        Self {
            all: RefCell::default(),
            ready: Default::default(),
            yielded: RefCell::default(),
            waiting_for_idle: RefCell::default(),
            idle_iterations: Cell::new(0),
            inbox: Arc::new(inbox),
            iteration: Cell::new(0),
            poll_start: Cell::default(),
            slice_ends: Cell::default(),
            long_polls: Cell::default(),
        }
    }

    pub(super) fn spawn(&self, queue: TaskQueue, work: Work) {
        let mut all = self.all.borrow_mut();
        let (key, inbox) = (all.vacant_key(), self.inbox.clone());
        let state = Arc::new(WakeState { key, queue, is_woken: AtomicBool::new(true), inbox });
        all.insert(Some(Task { work, waker: state.clone().into(), state }));
        self.push(queue, key);
    }

    /// Runs the ready tasks of `queue` until none is left or `slice` is over. Returns how long that
    /// took, or `None` if no task was ready.
    pub(super) fn run(
        &self,
        queue: TaskQueue,
        slice: Duration,
        before_task: fn(),
    ) -> Option<Duration> {
        let mut key = self.pop(queue)?;
        let begun = now();
        let mut polled = begun;
        loop {
            self.poll_start.set(polled);
            self.slice_ends.set(polled + slice);
            before_task();
            let used = log::log_enabled!(log::Level::Debug).then(cpu_time);
            self.poll(key);
            let started = std::mem::replace(&mut polled, now());
            if polled > started + LONG_TASKS[0].0 {
                self.note_long_poll(queue, polled.since(started), used);
            }
            let took = polled.since(begun);
            match (took < slice).then(|| self.pop(queue)).flatten() {
                Some(next) => key = next,
                None => return Some(took),
            }
        }
    }

    /// `used` is the thread's processor time before the poll, if the poll is to be logged.
    #[cold]
    fn note_long_poll(&self, queue: TaskQueue, took: Duration, used: Option<Duration>) {
        let mut counts = self.long_polls.get();
        for (count, (length, _)) in counts.iter_mut().zip(LONG_TASKS) {
            *count += u64::from(took > length);
        }
        self.long_polls.set(counts);
        if let Some(used) = used {
            log::debug!(
                "a task of the queue {queue:?} ran for {} us, {} of them on the processor",
                took.as_micros(),
                cpu_time().saturating_sub(used).as_micros()
            );
        }
    }

    pub(super) fn has_ready(&self, queue: TaskQueue) -> bool {
        !self.ready[queue as usize].borrow().is_empty()
    }

    /// Whether the core may sleep. If so, other threads wake it until [`Self::wake_up`].
    pub(super) fn try_sleep(&self) -> bool {
        let is_idle = self.ready.iter().all(|queue| queue.borrow().is_empty());
        if !is_idle
            || !self.yielded.borrow().is_empty()
            || !self.waiting_for_idle.borrow().is_empty()
        {
            return false;
        }
        self.inbox.is_asleep.store(true, Ordering::Relaxed);
        // With the fence in `wake_by_ref`: the core sees the task, or the waker sees the flag.
        fence(Ordering::SeqCst);
        self.inbox.woken.is_empty()
    }

    pub(super) fn wake_up(&self) {
        self.inbox.is_asleep.store(false, Ordering::Relaxed);
    }

    /// Queues the tasks that other threads have woken, and behind them those that have yielded.
    pub(super) fn begin_iteration(&self) {
        while let Some((queue, key)) = self.inbox.woken.pop() {
            self.push(queue, key);
        }
        self.iteration.update(|iteration| iteration + 1);
        self.yielded.take().into_iter().for_each(Waker::wake);
    }

    /// Notes that the latency queue has had nothing to do in this iteration.
    pub(super) fn note_idle(&self) {
        self.idle_iterations.update(|count| count + 1);
        self.waiting_for_idle.take().into_iter().for_each(Waker::wake);
    }

    /// Drops all tasks, and those that their destructors spawn.
    pub(super) fn drop_all(&self) {
        while !self.all.borrow().is_empty() {
            drop(self.all.take());
        }
    }

    fn poll(&self, key: usize) {
        let Some(mut task) = self.all.borrow_mut().get_mut(key).and_then(Option::take) else {
            return;
        };
        // A swap, so that the task sees what was written before a wake that found the flag set.
        task.state.is_woken.swap(false, Ordering::AcqRel);
        if task.work.as_mut().poll(&mut Context::from_waker(&task.waker)).is_pending() {
            self.all.borrow_mut()[key] = Some(task);
        } else {
            task.state.is_woken.store(true, Ordering::Relaxed);
            self.all.borrow_mut().remove(key);
        }
    }

    fn push(&self, queue: TaskQueue, key: usize) {
        self.ready[queue as usize].borrow_mut().push_back(key);
    }

    fn pop(&self, queue: TaskQueue) -> Option<usize> {
        self.ready[queue as usize].borrow_mut().pop_front()
    }
}

impl Wake for WakeState {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_woken.swap(true, Ordering::AcqRel) {
            return;
        }
        if let Some(core) = try_core().filter(|core| Arc::ptr_eq(&core.tasks.inbox, &self.inbox)) {
            return core.tasks.push(self.queue, self.key);
        }
        self.inbox.woken.push((self.queue, self.key));
        fence(Ordering::SeqCst);
        if self.inbox.is_asleep.swap(false, Ordering::Relaxed) {
            self.inbox.rouser.wake_by_ref();
        }
    }
}
