//! Tasks that wait for their next job. To wake one costs far less than to start one.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

/// Further tasks end when they have no job, so that a backlog does not keep its memory.
const IDLE_MAX: usize = 4096;

/// The tasks without a job. The last one that has come gets the next job, so few are in use.
pub(super) struct Idle<J> {
    desks: RefCell<Vec<(Rc<Desk<J>>, Waker)>>,
    is_dismissed: Cell<bool>,
}

/// A task finds its next job here.
pub(super) type Desk<J> = Cell<Option<J>>;

/// Ends the idle tasks when it is dropped, and the others after their jobs.
pub(super) struct Dismissal<'a, J>(&'a Idle<J>);

impl<J> Default for Idle<J> {
    fn default() -> Self {
        Self { desks: RefCell::default(), is_dismissed: Cell::default() }
    }
}

impl<J> Idle<J> {
    /// Gives a task the job. Returns the job if no task is idle.
    pub(super) fn give(&self, job: J) -> Option<J> {
        let Some((desk, waker)) = self.desks.borrow_mut().pop() else { return Some(job) };
        desk.set(Some(job));
        waker.wake();
        None
    }

    /// Waits for the next job. `None` ends the task.
    pub(super) async fn wait(&self, desk: &Rc<Desk<J>>) -> Option<J> {
        if self.desks.borrow().len() >= IDLE_MAX {
            return None;
        }
        let mut is_listed = false;
        poll_fn(|context| {
            let job = desk.take();
            if job.is_some() || self.is_dismissed.get() {
                return Poll::Ready(job);
            }
            if !std::mem::replace(&mut is_listed, true) {
                self.desks.borrow_mut().push((desk.clone(), context.waker().clone()));
            }
            Poll::Pending
        })
        .await
    }

    pub(super) fn dismiss_on_drop(&self) -> Dismissal<'_, J> {
        Dismissal(self)
    }
}

impl<J> Drop for Dismissal<'_, J> {
    fn drop(&mut self) {
        self.0.is_dismissed.set(true);
        self.0.desks.take().into_iter().for_each(|(_, waker)| waker.wake());
    }
}
