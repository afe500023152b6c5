//! Deadlines of calls. One task ticks for all of them: a timer for each call would cost more than
//! the call.

use crate::{Instant, now, sleep, spawn};
use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

/// How late a deadline may be noticed.
const TICK: Duration = Duration::from_millis(10);

/// Ends the waiting of this core's futures at their deadlines. Clones share one task.
#[derive(Clone, Default)]
pub struct DeadlineTimer(Rc<RefCell<Slots>>);

#[derive(Default)]
struct Slots {
    all: Vec<Slot>,
    free: Vec<usize>,
    ticks: bool,
}

enum Slot {
    Free,
    Taken { deadline: Instant, waker: Waker },
    Over,
}

impl DeadlineTimer {
    /// The future's result, or `None` when the deadline comes first. That is noticed up to 10 ms
    /// late.
    pub async fn until<T>(&self, deadline: Instant, future: impl Future<Output = T>) -> Option<T> {
        let mut future = pin!(future);
        let mut taken: Option<SlotGuard> = None;
        poll_fn(|context| {
            if let Poll::Ready(value) = future.as_mut().poll(context) {
                return Poll::Ready(Some(value));
            }
            let slot = taken.get_or_insert_with(|| self.take(deadline, context.waker()));
            if slot.is_over(context.waker()) { Poll::Ready(None) } else { Poll::Pending }
        })
        .await
    }

    fn take(&self, deadline: Instant, waker: &Waker) -> SlotGuard {
        let mut slots = self.0.borrow_mut();
        let slot = Slot::Taken { deadline, waker: waker.clone() };
        let index = match slots.free.pop() {
            Some(index) => {
                slots.all[index] = slot;
                index
            }
            None => {
                slots.all.push(slot);
                slots.all.len() - 1
            }
        };
        if !slots.ticks {
            slots.ticks = true;
            drop(spawn(tick(self.clone())));
        }
        SlotGuard { timer: self.clone(), index }
    }
}

/// A slot that is given back when this is dropped.
struct SlotGuard {
    timer: DeadlineTimer,
    index: usize,
}

impl SlotGuard {
    fn is_over(&self, now_waits: &Waker) -> bool {
        match &mut self.timer.0.borrow_mut().all[self.index] {
            Slot::Taken { waker, .. } => {
                if !waker.will_wake(now_waits) {
                    waker.clone_from(now_waits);
                }
                false
            }
            Slot::Over | Slot::Free => true,
        }
    }
}

impl Drop for SlotGuard {
    fn drop(&mut self) {
        let mut slots = self.timer.0.borrow_mut();
        slots.all[self.index] = Slot::Free;
        slots.free.push(self.index);
    }
}

/// Ends the waiting of those whose time is over, for as long as anybody waits.
async fn tick(timer: DeadlineTimer) {
    loop {
        sleep(TICK).await;
        let now = now();
        let mut slots = timer.0.borrow_mut();
        if slots.free.len() == slots.all.len() {
            slots.ticks = false;
            return;
        }
        for slot in &mut slots.all {
            if let Slot::Taken { deadline, .. } = slot
                && *deadline <= now
                && let Slot::Taken { waker, .. } = std::mem::replace(slot, Slot::Over)
            {
                waker.wake();
            }
        }
    }
}
