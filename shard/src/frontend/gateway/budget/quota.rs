//! A number of bytes that callers share, first come, first served.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

/// A share that is alone may exceed the quota, so that every answer fits at some time.
#[derive(Default)]
pub(super) struct Quota {
    max: Cell<usize>,
    taken: Cell<usize>,
    /// The callers that wait, by the order of their arrival.
    waiting: RefCell<BTreeMap<u64, Waker>>,
    arrivals: Cell<u64>,
}

/// Bytes of a quota, until this is dropped.
pub(super) struct Share {
    quota: Rc<Quota>,
    bytes: usize,
}

/// A caller's position in the queue, until this is dropped.
struct QuotaTicket<'a> {
    quota: &'a Quota,
    number: u64,
}

impl Quota {
    pub(super) fn new(max: usize) -> Rc<Self> {
        Rc::new(Self { max: Cell::new(max), ..Self::default() })
    }

    pub(super) fn max(&self) -> usize {
        self.max.get()
    }

    /// Callers that wait see the new bound when the next share is given back.
    pub(super) fn set_max(&self, max: usize) {
        self.max.set(max);
    }

    pub(super) fn taken(&self) -> usize {
        self.taken.get()
    }

    /// Whether a new share of `bytes` would not wait, if `promised` more bytes were taken.
    pub(super) fn is_free(&self, promised: usize, bytes: usize) -> bool {
        self.waiting.borrow().is_empty() && self.fits(self.taken() + promised, bytes)
    }

    fn fits(&self, others: usize, bytes: usize) -> bool {
        others == 0 || others.saturating_add(bytes) <= self.max()
    }

    fn wake_first(&self) {
        if let Some((_, waker)) = self.waiting.borrow().first_key_value() {
            waker.wake_by_ref();
        }
    }
}

impl Share {
    pub(super) fn empty(quota: &Rc<Quota>) -> Self {
        Self { quota: quota.clone(), bytes: 0 }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the share may have `bytes` now. An empty one does not pass callers that wait.
    pub(super) fn may_grow_to(&self, bytes: usize) -> bool {
        let quota = &self.quota;
        let is_next = self.bytes > 0 || quota.waiting.borrow().is_empty();
        is_next && quota.fits(quota.taken() - self.bytes, bytes)
    }

    /// Changes the share, whether or not it fits the quota.
    pub(super) fn set(&mut self, bytes: usize) {
        self.quota.taken.update(|taken| taken - self.bytes + bytes);
        if std::mem::replace(&mut self.bytes, bytes) > bytes {
            self.quota.wake_first();
        }
    }

    /// Waits until an empty share may have `bytes`, and takes them.
    pub(super) async fn wait_for(&mut self, bytes: usize) {
        let quota = self.quota.clone();
        let ticket =
            QuotaTicket { quota: &quota, number: quota.arrivals.replace(quota.arrivals.get() + 1) };
        let granted = poll_fn(|context| {
            let mut waiting = quota.waiting.borrow_mut();
            let is_first =
                waiting.first_key_value().is_none_or(|(first, _)| *first == ticket.number);
            if is_first && quota.fits(quota.taken(), bytes) {
                return Poll::Ready(());
            }
            waiting.insert(ticket.number, context.waker().clone());
            Poll::Pending
        });
        granted.await;
        self.set(bytes);
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl Drop for QuotaTicket<'_> {
    fn drop(&mut self) {
        self.quota.waiting.borrow_mut().remove(&self.number);
        self.quota.wake_first();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn a_large_share_is_not_passed_by_and_fits_when_it_is_alone() {
        let quota = Quota::new(10);
        let [mut small, mut large, mut later] = [(); 3].map(|()| Share::empty(&quota));
        small.wait_for(1).now_or_never().unwrap();
        let mut waiting = Box::pin(large.wait_for(100));
        assert!((&mut waiting).now_or_never().is_none());
        assert!(!later.may_grow_to(1) && !quota.is_free(0, 1));
        assert!(later.wait_for(1).now_or_never().is_none());
        assert!(small.may_grow_to(10));
        drop(small);
        waiting.now_or_never().unwrap();
        assert_eq!(quota.taken(), 100);
        large.set(9);
        assert!(later.may_grow_to(1) && !later.may_grow_to(2));
    }
}
