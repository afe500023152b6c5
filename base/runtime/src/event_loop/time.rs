//! A core's timers.

use super::core;
use crate::{Instant, now};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

/// Waits at least `duration`, and at least until the core's next iteration.
pub(crate) async fn sleep(duration: Duration) {
    let timer = Timer::start(now() + duration);
    poll_fn(|context| match timer.timers.waiting.borrow_mut().get_mut(&timer.key) {
        Some(waker) => {
            waker.clone_from(context.waker());
            Poll::Pending
        }
        None => Poll::Ready(()),
    })
    .await;
}

/// The timers that have not fired yet.
#[derive(Default)]
pub(super) struct Timers {
    /// By deadline, and then in the order of their starts.
    waiting: RefCell<BTreeMap<(Instant, u64), Waker>>,
    started: Cell<u64>,
}

impl Timers {
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.waiting.borrow().first_key_value().map(|((deadline, _), _)| *deadline)
    }

    /// Fires the timers whose time is over.
    pub(super) fn wake_due(&self) {
        let now = now();
        while let Some(waker) = self.pop_due(now) {
            waker.wake();
        }
    }

    fn pop_due(&self, now: Instant) -> Option<Waker> {
        let mut waiting = self.waiting.borrow_mut();
        Some(waiting.first_entry().filter(|first| first.key().0 <= now)?.remove())
    }
}

/// A timer, which is cancelled when this is dropped.
struct Timer {
    timers: Rc<Timers>,
    key: (Instant, u64),
}

impl Timer {
    fn start(deadline: Instant) -> Self {
        let timers = core().timers.clone();
        timers.started.update(|started| started + 1);
        let key = (deadline, timers.started.get());
        timers.waiting.borrow_mut().insert(key, Waker::noop().clone());
        Self { timers, key }
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.timers.waiting.borrow_mut().remove(&self.key);
    }
}
