//! An asynchronous mutex for the tasks of one core.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::{Poll, Waker};

/// A mutex without data. Waiters are woken in the order of their arrival.
#[derive(Default)]
pub(crate) struct TaskMutex {
    taken: Cell<bool>,
    waiting: RefCell<VecDeque<Waker>>,
}

/// Holds the mutex until it is dropped.
pub(crate) struct TaskMutexGuard(Rc<TaskMutex>);

impl TaskMutex {
    /// Waits until the mutex is free, and takes it.
    pub(crate) async fn lock(self: &Rc<Self>) -> TaskMutexGuard {
        std::future::poll_fn(|cx| {
            if self.taken.replace(true) {
                // Bounded by the tasks that exist; each waits with the waker of its last poll.
                self.waiting.borrow_mut().push_back(cx.waker().clone());
                Poll::Pending
            } else {
                Poll::Ready(TaskMutexGuard(self.clone()))
            }
        })
        .await
    }
}

impl Drop for TaskMutexGuard {
    fn drop(&mut self) {
        self.0.taken.set(false);
        // All are woken and the first to come takes it: one that is gone would otherwise lose the
        // mutex for all.
        let waiting = self.0.waiting.take();
        waiting.into_iter().for_each(Waker::wake);
    }
}
