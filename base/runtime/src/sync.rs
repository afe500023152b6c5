//! [`Notify`] and [`Semaphore`], for the tasks of one core. Any wait may be cancelled.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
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
        if !self.observers.wakers.borrow().is_empty() {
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

/// Gives out at most `PERMITS` permits at a time, in the order of the requests.
#[derive(Default)]
pub struct Semaphore<const PERMITS: usize = { usize::MAX }>(Rc<Permits>);

/// Returns to its [`Semaphore`] when it is dropped.
#[must_use]
pub struct SemaphorePermit(Rc<Permits>);

#[derive(Default)]
struct Permits {
    taken: Cell<usize>,
    queue: WaitQueue,
}

impl<const PERMITS: usize> Semaphore<PERMITS> {
    /// The number of permits in use.
    pub fn taken(&self) -> usize {
        self.0.taken.get()
    }

    /// A permit, if one is free and no task waits for it.
    pub fn try_acquire(&self) -> Option<SemaphorePermit> {
        self.is_free_for(u64::MAX).then(|| self.take())
    }

    /// Waits for a permit.
    pub async fn acquire(&self) -> SemaphorePermit {
        let waiter = self.0.queue.waiter();
        poll_fn(|context| waiter.poll(context, self.is_free_for(waiter.ticket))).await;
        self.take()
    }

    fn is_free_for(&self, ticket: u64) -> bool {
        self.taken() < PERMITS && self.0.queue.wakers.borrow().range(..ticket).next().is_none()
    }

    fn take(&self) -> SemaphorePermit {
        self.0.taken.set(self.taken() + 1);
        SemaphorePermit(self.0.clone())
    }
}

impl Semaphore {
    /// A permit of a semaphore without a bound, which only counts.
    #[inline]
    pub fn enter(&self) -> SemaphorePermit {
        self.take()
    }
}

impl Drop for SemaphorePermit {
    #[inline]
    fn drop(&mut self) {
        self.0.taken.set(self.0.taken.get() - 1);
        self.0.queue.wake_first();
    }
}

/// At most one waker for each [`Waiter`], by ticket.
#[derive(Default)]
struct WaitQueue {
    wakers: RefCell<BTreeMap<u64, Waker>>,
    next_ticket: Cell<u64>,
}

impl WaitQueue {
    fn waiter(&self) -> Waiter<'_> {
        Waiter { queue: self, ticket: self.next_ticket.replace(self.next_ticket.get() + 1) }
    }

    #[inline]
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
}
