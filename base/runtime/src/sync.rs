//! [`Notify`] and [`Semaphore`], for the tasks of one core. Any wait may be cancelled.

mod semaphore;

pub use semaphore::{Semaphore, SemaphorePermit};

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::{Context, Poll, Waker};

/// Wakes tasks when something has changed.
#[derive(Default)]
pub struct Notify {
    count: Cell<u64>,
    /// The count at which [`Self::wait`] last returned.
    consumed: Cell<u64>,
    consumer: Cell<Option<Waker>>,
    observers: WaitQueue,
}

impl Notify {
    /// Wakes all waiting tasks.
    #[inline]
    pub fn notify(&self) {
        self.count.set(self.count.get() + 1);
        if let Some(consumer) = self.consumer.take() {
            consumer.wake();
        }
        if !self.observers.is_empty() {
            self.observers.wake_all();
        }
    }

    /// Waits for a notification. Returns at once if there was any since it last returned. Only one
    /// task may wait in this way, which never allocates.
    #[inline]
    pub fn wait(&self) -> impl Future<Output = ()> {
        poll_fn(|context| {
            if self.consumed.replace(self.count.get()) != self.count.get() {
                return Poll::Ready(());
            }
            self.consumer.set(Some(context.waker().clone()));
            Poll::Pending
        })
    }

    /// Waits for the first notification after this call, even if it comes before the first poll.
    /// Any number of tasks may wait in this way.
    pub fn notified(&self) -> impl Future<Output = ()> {
        let (seen, waiter) = (self.count.get(), self.observers.waiter());
        poll_fn(move |context| waiter.poll(context, self.count.get() != seen))
    }
}

/// At most one waker for each [`Waiter`], by ticket.
#[derive(Debug, Default)]
struct WaitQueue {
    wakers: RefCell<BTreeMap<u64, Waker>>,
    next_ticket: Cell<u64>,
}

impl WaitQueue {
    fn waiter(&self) -> Waiter<'_> {
        Waiter { queue: self, ticket: self.next_ticket.replace(self.next_ticket.get() + 1) }
    }

    #[inline]
    fn is_empty(&self) -> bool {
        self.wakers.borrow().is_empty()
    }

    fn wake_first(&self) {
        let first = self.wakers.borrow().first_key_value().map(|(_, waker)| waker.clone());
        if let Some(waker) = first {
            waker.wake();
        }
    }

    fn wake_all(&self) {
        let wakers = std::iter::from_fn(|| self.wakers.borrow_mut().pop_first());
        wakers.for_each(|(_, waker)| waker.wake());
    }
}

struct Waiter<'a> {
    queue: &'a WaitQueue,
    ticket: u64,
}

impl Waiter<'_> {
    fn is_first(&self) -> bool {
        self.queue.wakers.borrow().range(..self.ticket).next().is_none()
    }

    fn poll(&self, context: &Context<'_>, is_ready: bool) -> Poll<()> {
        if is_ready {
            return Poll::Ready(());
        }
        self.queue.wakers.borrow_mut().insert(self.ticket, context.waker().clone());
        Poll::Pending
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let waker = self.queue.wakers.borrow_mut().remove(&self.ticket);
        // A permit may be free for the next waiter.
        if waker.is_some() {
            self.queue.wake_first();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use std::pin::{Pin, pin};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    #[derive(Default)]
    struct Woken(AtomicBool);

    impl std::task::Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Relaxed);
        }
    }

    /// Polls a future. Returns its waker's flag if it is pending.
    fn pending(future: Pin<&mut impl Future>) -> Option<Arc<Woken>> {
        let woken = Arc::<Woken>::default();
        let waker = Waker::from(woken.clone());
        future.poll(&mut Context::from_waker(&waker)).is_pending().then_some(woken)
    }

    #[test]
    fn a_notification_reaches_all_waiters_and_cancelled_ones_leave_nothing() {
        let notify = Notify::default();
        let cancelled = pending(pin!(notify.notified())).unwrap();
        assert_eq!(Arc::strong_count(&cancelled), 1);
        let (mut polled, unpolled) = (pin!(notify.notified()), pin!(notify.notified()));
        let woken = [pending(polled.as_mut()).unwrap(), pending(pin!(notify.wait())).unwrap()];
        notify.notify();
        notify.notify();
        assert!(woken.iter().all(|it| it.0.load(Relaxed)));
        assert!(pending(polled).is_none() && pending(unpolled).is_none());
        assert!(pending(pin!(notify.wait())).is_none());
        assert!(pending(pin!(notify.wait())).is_some(), "two notifications count as one");
    }

    #[test]
    fn permits_are_given_in_order_and_a_cancelled_waiter_wakes_the_next() {
        let semaphore = Semaphore::<1>::default();
        let permit = semaphore.try_acquire().unwrap();
        let (mut first, mut second) = (Box::pin(semaphore.acquire()), pin!(semaphore.acquire()));
        let woken = pending(first.as_mut()).unwrap();
        drop(permit);
        assert!(woken.0.load(Relaxed) && semaphore.try_acquire().is_none());
        let woken = pending(second.as_mut()).unwrap();
        drop(first);
        assert!(woken.0.load(Relaxed) && pending(second).is_none());
        assert!(semaphore.try_acquire().is_some());
    }

    #[test]
    fn a_large_request_is_not_passed_by_and_fits_when_it_is_alone() {
        let semaphore = Semaphore::new(10);
        let small = semaphore.try_acquire_many(1).unwrap();
        let later = semaphore.take(0);
        let mut waiting = Box::pin(semaphore.acquire_many(100));
        let woken = pending(waiting.as_mut()).unwrap();
        assert!(!later.may_grow_to(1) && semaphore.try_acquire_many(1).is_none());
        assert!(pending(pin!(later.wait_for(1))).is_some());
        assert!(small.may_grow_to(10));
        woken.0.store(false, Relaxed);
        small.resize(0);
        assert!(woken.0.load(Relaxed));
        let large = waiting.now_or_never().unwrap();
        assert_eq!(semaphore.taken(), 100);
        large.resize(9);
        assert!(later.may_grow_to(1) && !later.may_grow_to(2));
        assert!(semaphore.is_free(0, 1) && !semaphore.is_free(1, 1));
    }

    #[test]
    fn each_part_of_a_permit_returns_its_own_units() {
        let semaphore = Semaphore::new(10);
        let whole = semaphore.take(15);
        let parts = [whole.split_off(6), whole.split_off(20)];
        assert_eq!([whole.units(), parts[0].units(), parts[1].units()], [0, 6, 9]);
        let [first, second] = parts;
        drop((whole, first));
        assert_eq!(semaphore.taken(), 9);
        drop(second);
        assert_eq!(semaphore.taken(), 0);
    }
}
