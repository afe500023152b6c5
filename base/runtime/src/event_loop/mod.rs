//! The tasks and timers of a core on a real backend. The backend runs the loop, and waits for
//! sockets, disks and other threads in between.

pub(crate) mod task;
pub(crate) mod time;

use crate::Instant;
use crate::task::{JoinHandle, SLICE_LATENCY, TaskQueue, Work, throughput_slice, with_handle};
use std::cell::RefCell;
use std::rc::Rc;
use std::task::Waker;
use task::Tasks;
use time::Timers;

thread_local! {
    static CORE: RefCell<Option<Rc<Core>>> = const { RefCell::new(None) };
}

struct Core {
    tasks: Tasks,
    timers: Rc<Timers>,
}

fn core() -> Rc<Core> {
    try_core().expect("this is called on a core's thread")
}

fn try_core() -> Option<Rc<Core>> {
    CORE.try_with(|core| core.borrow().clone()).ok().flatten()
}

/// The loop asks the backend to do this before the next iteration.
#[derive(Clone, Copy)]
pub(crate) enum Next {
    /// Tasks are ready, so it only takes the events that are there.
    Look,
    /// It waits for an event or a wake from another thread, until the next timer at most.
    Sleep(Option<Instant>),
}

/// Owns this thread's tasks, and drops them when it is dropped.
pub(crate) struct EventLoop {
    core: Rc<Core>,
    main: JoinHandle<()>,
}

impl EventLoop {
    /// Other threads end the core's sleep by `rouser`.
    pub(crate) fn begin(rouser: Waker, main: Work) -> Self {
        assert!(try_core().is_none(), "an executor is already running on this thread");
        let core = Rc::new(Core { tasks: Tasks::new(rouser), timers: Rc::default() });
        CORE.set(Some(core.clone()));
        let (work, main) = with_handle(main);
        core.tasks.spawn(TaskQueue::Latency, work);
        Self { core, main }
    }

    /// Runs a slice of each queue. Returns `None` when the main task has ended.
    pub(crate) fn iterate(&self, before_task: fn()) -> Option<Next> {
        let Core { tasks, timers } = &*self.core;
        tasks.wake_up();
        timers.wake_due();
        tasks.begin_iteration();
        let took = tasks.run(TaskQueue::Latency, SLICE_LATENCY, before_task);
        if self.main.take().is_some() {
            return None;
        }
        if took.is_none() {
            tasks.note_idle();
        }
        if tasks.has_ready(TaskQueue::Throughput) {
            tasks.run(
                TaskQueue::Throughput,
                throughput_slice(took.unwrap_or_default()),
                before_task,
            );
        }
        Some(if tasks.try_sleep() { Next::Sleep(timers.next_deadline()) } else { Next::Look })
    }
}

impl Drop for EventLoop {
    fn drop(&mut self) {
        // The destructors of the tasks may still use the core.
        self.core.tasks.drop_all();
        CORE.take();
    }
}
