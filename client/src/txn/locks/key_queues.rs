//! The transactions of one client that wait for the same key.
//!
//! Each waiter at the store takes a call of the connection that the key's owner needs too. So only
//! the first ones wait there, and the others here, in their order.

use pinion_runtime::{Instant, Semaphore, SemaphorePermit, now};
use pinion_txn::Key;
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
    moved: Cell<Instant>,
}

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

    pub(in crate::txn) fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    pub(in crate::txn) fn enter(&self, key: &Key) -> KeyWaiter<'_> {
        let new = || Rc::new(KeyQueue { at_store: Semaphore::default(), moved: Cell::new(now()) });
        let queue = self.0.borrow_mut().entry(key.clone()).or_insert_with(new).clone();
        KeyWaiter { all: self, key: key.clone(), queue }
    }
}

impl KeyWaiter<'_> {
    /// Waits until the waiter may ask the store. It may for as long as it keeps the result.
    pub(in crate::txn) async fn acquire(&self) -> SemaphorePermit {
        self.queue.at_store.acquire().await
    }

    /// When a waiter of this client last got the key, or the first one came.
    pub(super) fn moved(&self) -> Instant {
        self.queue.moved.get()
    }

    /// Notes that the waiter has got the key.
    pub(super) fn arrive(self) {
        self.queue.moved.set(now());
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
