//! A weighted semaphore. A unit is whatever its owner bounds: a byte, a key or a call.
//!
//! Waiters are served first come, first served, so small requests never starve a large one. A
//! permit that is alone may exceed the capacity, so every request fits at some time.

use super::WaitQueue;
use std::cell::Cell;
use std::future::poll_fn;
use std::rc::Rc;

/// Gives out permits for a bounded number of units. Clones share them.
///
/// `CAPACITY` is the capacity of the default value. Without it, that value only counts.
#[derive(Clone, Debug)]
pub struct Semaphore<const CAPACITY: usize = { usize::MAX }>(Rc<Units>);

/// Units of a [`Semaphore`]. They return to it when this is dropped.
#[derive(Debug)]
#[must_use]
pub struct SemaphorePermit {
    all: Rc<Units>,
    units: Cell<usize>,
}

#[derive(Debug)]
struct Units {
    capacity: Cell<usize>,
    taken: Cell<usize>,
    queue: WaitQueue,
}

impl<const CAPACITY: usize> Default for Semaphore<CAPACITY> {
    fn default() -> Self {
        Self(Semaphore::new(CAPACITY).0)
    }
}

impl Semaphore {
    /// A semaphore of `capacity` units.
    pub fn new(capacity: usize) -> Self {
        let capacity = Cell::new(capacity);
        Self(Rc::new(Units { capacity, taken: Cell::new(0), queue: WaitQueue::default() }))
    }

    /// Changes the capacity. Waiters see it when the next units return.
    #[inline]
    pub fn set_capacity(&self, capacity: usize) {
        self.0.capacity.set(capacity);
    }

    /// Takes one unit, whether or not it fits.
    #[inline]
    pub fn enter(&self) -> SemaphorePermit {
        self.take(1)
    }
}

impl<const CAPACITY: usize> Semaphore<CAPACITY> {
    /// The number of units that permits may have together.
    #[inline]
    pub fn capacity(&self) -> usize {
        self.0.capacity.get()
    }

    /// The number of units that permits have.
    #[inline]
    pub fn taken(&self) -> usize {
        self.0.taken.get()
    }

    /// Whether a task waits for a permit.
    #[inline]
    pub fn has_waiters(&self) -> bool {
        !self.0.queue.is_empty()
    }

    /// Whether a request for `units` would not wait, if `promised` more units were taken.
    #[inline]
    pub fn is_free(&self, promised: usize, units: usize) -> bool {
        !self.has_waiters() && self.0.fits(self.taken() + promised, units)
    }

    /// A permit for one unit, if that needs no waiting.
    pub fn try_acquire(&self) -> Option<SemaphorePermit> {
        self.try_acquire_many(1)
    }

    /// A permit for `units`, if that needs no waiting.
    #[inline]
    pub fn try_acquire_many(&self, units: usize) -> Option<SemaphorePermit> {
        self.is_free(0, units).then(|| self.take(units))
    }

    /// Waits for a permit for one unit.
    pub fn acquire(&self) -> impl Future<Output = SemaphorePermit> {
        self.acquire_many(1)
    }

    /// Waits for a permit for `units`.
    pub async fn acquire_many(&self, units: usize) -> SemaphorePermit {
        self.0.wait_for_turn(units).await;
        self.take(units)
    }

    /// Takes `units`, whether or not they fit.
    #[inline]
    pub fn take(&self, units: usize) -> SemaphorePermit {
        self.0.taken.update(|taken| taken + units);
        SemaphorePermit { all: self.0.clone(), units: Cell::new(units) }
    }
}

impl SemaphorePermit {
    /// The number of its units.
    #[inline]
    pub fn units(&self) -> usize {
        self.units.get()
    }

    /// Whether it may have `units` now. An empty permit does not pass waiters. Any other does,
    /// because they may be waiting for its units.
    #[inline]
    pub fn may_grow_to(&self, units: usize) -> bool {
        let is_next = self.units() > 0 || self.all.queue.is_empty();
        is_next && self.all.fits(self.all.taken.get() - self.units(), units)
    }

    /// Waits until an empty permit may have `units`, and takes them.
    pub async fn wait_for(&self, units: usize) {
        debug_assert_eq!(self.units(), 0, "holders that wait for more could deadlock");
        self.all.wait_for_turn(units).await;
        self.resize(units);
    }

    /// Changes to `units`, whether or not they fit.
    #[inline]
    pub fn resize(&self, units: usize) {
        let before = self.units.replace(units);
        self.all.taken.update(|taken| taken - before + units);
        if !self.all.queue.is_empty() && units < before {
            self.all.queue.wake_first();
        }
    }

    /// Takes `units` more, whether or not they fit.
    #[inline]
    pub fn add(&self, units: usize) {
        self.units.update(|own| own + units);
        self.all.taken.update(|taken| taken + units);
    }

    /// Moves up to `units` to a permit of their own.
    pub fn split_off(&self, units: usize) -> Self {
        let units = units.min(self.units());
        self.units.update(|own| own - units);
        Self { all: self.all.clone(), units: Cell::new(units) }
    }
}

impl Drop for SemaphorePermit {
    #[inline]
    fn drop(&mut self) {
        self.resize(0);
    }
}

impl Units {
    #[inline]
    fn fits(&self, others: usize, units: usize) -> bool {
        others == 0 || others.saturating_add(units) <= self.capacity.get()
    }

    /// Waits until `units` fit and no earlier request waits. The caller must take them in the same
    /// poll.
    async fn wait_for_turn(&self, units: usize) {
        let waiter = self.queue.waiter();
        let is_turn = || waiter.is_first() && self.fits(self.taken.get(), units);
        poll_fn(|context| waiter.poll(context, is_turn())).await;
    }
}
