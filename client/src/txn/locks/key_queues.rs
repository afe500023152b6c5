//! The transactions of one client that wait for the same key.
//!
//! Each waiter at the store takes a call of the connection that the key's owner needs too. So only
//! the first ones wait there, and the others here, in their order. The store does not
//! see those, so the client refuses them by the same rule if they cannot finish in time.

use pinion_runtime::{Instant, Semaphore, SemaphorePermit, now};
use pinion_txn::Key;
use pinion_txn::lock_queue::{Pace, Position};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Waiters for one key that a client has at the store. Fewer: a client with many waiters gets less
/// than its share of the key. More: fewer busy keys fill a connection.
const AT_STORE_MAX: usize = 128;

#[derive(Default)]
pub(crate) struct KeyQueues(RefCell<BTreeMap<Key, Rc<KeyQueue>>>);

struct KeyQueue {
    at_store: Semaphore<AT_STORE_MAX>,
    /// Waiters that are not at the store yet.
    held_back: Cell<usize>,
    moved: Cell<Instant>,
    /// A hold lasts until the client's next waiter gets the key, so it includes other clients'.
    pace: RefCell<Pace>,
}

/// Counts a waiter as held back until it is dropped.
struct HeldBack<'a>(&'a Cell<usize>);

/// A waiter's membership of a queue, until it is dropped.
pub(in crate::txn) struct KeyWaiter<'a> {
    all: &'a KeyQueues,
    key: Key,
    queue: Rc<KeyQueue>,
}

impl KeyQueues {
    /// Whether a transaction of the client waits for the key.
    pub(in crate::txn) fn has(&self, key: &Key) -> bool {
        self.0.borrow().contains_key(key)
    }

    /// The client's transactions that wait for a key as their first one.
    pub(super) fn waiters(&self, key: &Key) -> usize {
        self.0.borrow().get(key).map_or(0, |queue| queue.at_store.taken() + queue.held_back.get())
    }

    pub(in crate::txn) fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    pub(in crate::txn) fn enter(&self, key: &Key) -> KeyWaiter<'_> {
        let new = || Rc::new(KeyQueue::new());
        let queue = self.0.borrow_mut().entry(key.clone()).or_insert_with(new).clone();
        KeyWaiter { all: self, key: key.clone(), queue }
    }
}

impl KeyQueue {
    fn new() -> Self {
        let mut pace = Pace::default();
        pace.begin_hold(millis(now()));
        Self {
            at_store: Semaphore::default(),
            held_back: Cell::new(0),
            moved: Cell::new(now()),
            pace: RefCell::new(pace),
        }
    }
}

impl KeyWaiter<'_> {
    /// Waits until the waiter may ask the store. It may for as long as it keeps the result. `None`
    /// if its transaction could not finish by its deadline.
    pub(super) async fn acquire(&self, deadline: Option<Instant>) -> Option<SemaphorePermit> {
        let KeyQueue { at_store, held_back, pace, .. } = &*self.queue;
        let (since_ms, deadline_ms) = (millis(now()), deadline.map(millis));
        let fits = |ahead, behind| {
            pace.borrow().fits(Position { ahead, behind, since_ms, deadline_ms }, millis(now()))
        };
        let free = at_store.try_acquire();
        if free.is_none() && !fits(AT_STORE_MAX + held_back.get(), 0) {
            return None;
        }
        pace.borrow_mut().note_waiter(deadline_ms);
        if free.is_some() {
            return free;
        }
        held_back.update(|count| count + 1);
        let counted = HeldBack(held_back);
        let permit = at_store.acquire().await;
        drop(counted);
        fits(AT_STORE_MAX, held_back.get()).then_some(permit)
    }

    /// When a waiter of this client last got the key, or the first one came.
    pub(super) fn moved(&self) -> Instant {
        self.queue.moved.get()
    }

    /// Notes that the waiter has got the key.
    pub(super) fn arrive(self) {
        self.queue.moved.set(now());
        // The queue of a key that nobody else wants ends here.
        if self.queue.at_store.taken() > 1 {
            self.queue.pace.borrow_mut().end_hold(millis(now()));
        }
        self.queue.pace.borrow_mut().begin_hold(millis(now()));
    }
}

impl Drop for HeldBack<'_> {
    fn drop(&mut self) {
        self.0.update(|count| count - 1);
    }
}

impl Drop for KeyWaiter<'_> {
    fn drop(&mut self) {
        // The other reference is the map's.
        if Rc::strong_count(&self.queue) == 2 {
            self.all.0.borrow_mut().remove(&self.key);
        }
    }
}

fn millis(time: Instant) -> u64 {
    time.as_nanos() / 1_000_000
}
