//! Latches: the right to decide about a key. A command takes the latches of all its keys in one
//! step, in the order in which commands come, so that two commands never wait for each other. It
//! keeps them until its writes are applied.
//!
//! A command whose writes are decided and not applied yet is *in flight*. Readers at or above its
//! timestamp wait for it.

use crate::Key;
use pinion_types::Timestamp;
use std::cell::{Cell, RefCell};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::ops::{Bound, Range};
use std::rc::Rc;
use std::task::{Poll, Waker};

/// The latches of a region's leader. Clones are the same latches.
#[derive(Clone, Default)]
pub struct Latches(Rc<RefCell<BTreeMap<Key, Latch>>>);

/// The command that has a key, and those that want it, in the order in which they came.
struct Latch {
    owner: Rc<Claim>,
    waiting: VecDeque<Rc<Claim>>,
}

/// What all latches of a command know of it.
#[derive(Default)]
struct Claim {
    /// How many of its latches other commands still have. Its task is woken when none has.
    missing: Cell<usize>,
    task: Cell<Option<Waker>>,
    /// The command is in flight, and may commit at this timestamp.
    in_flight: Cell<Option<Timestamp>>,
    /// Who waits for the command while it is in flight.
    readers: RefCell<Vec<Waker>>,
}

impl Latches {
    /// Takes the latches of these keys, each named once, as soon as all are free. A caller that
    /// drops the future gives up its place.
    pub async fn acquire(&self, keys: Vec<Key>) -> LatchGuard {
        let claim = Rc::new(Claim::default());
        for key in &keys {
            match self.0.borrow_mut().entry(key.clone()) {
                Entry::Vacant(free) => {
                    free.insert(Latch { owner: claim.clone(), waiting: VecDeque::new() });
                }
                Entry::Occupied(taken) if Rc::ptr_eq(&taken.get().owner, &claim) => {}
                Entry::Occupied(taken) => {
                    let waiting = &mut taken.into_mut().waiting;
                    if !waiting.back().is_some_and(|last| Rc::ptr_eq(last, &claim)) {
                        waiting.push_back(claim.clone());
                        claim.missing.update(|missing| missing + 1);
                    }
                }
            }
        }
        let guard = LatchGuard { latches: self.clone(), claim, keys };
        poll_fn(|context| {
            if guard.claim.missing.get() == 0 {
                return Poll::Ready(());
            }
            guard.claim.task.set(Some(context.waker().clone()));
            Poll::Pending
        })
        .await;
        guard
    }

    /// Waits until no write is in flight in a range of stored keys that may commit at or below
    /// `at`. The caller has admitted its read before: later writes commit above `at`.
    ///
    /// Returns whether it had to wait.
    pub fn wait_for_writes(
        &self,
        range: Range<&[u8]>,
        at: Timestamp,
    ) -> impl Future<Output = bool> {
        self.wait_within(range.start, Bound::Excluded(range.end.max(range.start)), at)
    }

    /// The same for one key.
    pub fn wait_for_write(&self, key: &Key, at: Timestamp) -> impl Future<Output = bool> {
        self.wait_within(key.stored(), Bound::Included(key.stored()), at)
    }

    fn wait_within(
        &self,
        start: &[u8],
        end: Bound<&[u8]>,
        at: Timestamp,
    ) -> impl Future<Output = bool> {
        let mut has_waited = false;
        poll_fn(move |context| {
            let latches = self.0.borrow();
            let there = latches.range::<[u8], _>((Bound::Included(start), end));
            let mut owners = there.map(|(_, latch)| &latch.owner);
            match owners.find(|owner| owner.in_flight.get().is_some_and(|ts| ts <= at)) {
                None => Poll::Ready(has_waited),
                Some(owner) => {
                    owner.readers.borrow_mut().push(context.waker().clone());
                    has_waited = true;
                    Poll::Pending
                }
            }
        })
    }

    /// Whether no command has the latch of a key.
    pub fn is_free(&self, key: &Key) -> bool {
        !self.0.borrow().contains_key(key)
    }

    /// Whether no command has or wants a latch.
    pub fn is_idle(&self) -> bool {
        self.0.borrow().is_empty()
    }
}

/// The latches of a command. They are released when it is dropped.
pub struct LatchGuard {
    latches: Latches,
    claim: Rc<Claim>,
    keys: Vec<Key>,
}

impl LatchGuard {
    /// Whether another command waits for one of these latches.
    pub fn is_wanted(&self) -> bool {
        let latches = self.latches.0.borrow();
        self.keys.iter().filter_map(|key| latches.get(key)).any(|latch| !latch.waiting.is_empty())
    }

    /// Marks the command's writes as in flight: they may commit at `commit_ts` or later. The mark
    /// ends with the guard.
    pub fn set_in_flight(&self, commit_ts: Timestamp) {
        self.claim.in_flight.set(Some(commit_ts));
    }
}

impl Drop for LatchGuard {
    fn drop(&mut self) {
        let mut woken = self.claim.readers.take();
        for key in self.keys.drain(..) {
            let mut latches = self.latches.0.borrow_mut();
            let Entry::Occupied(mut entry) = latches.entry(key) else { continue };
            let latch = entry.get_mut();
            if !Rc::ptr_eq(&latch.owner, &self.claim) {
                latch.waiting.retain(|waiting| !Rc::ptr_eq(waiting, &self.claim));
            } else if let Some(next) = latch.waiting.pop_front() {
                next.missing.update(|missing| missing - 1);
                if next.missing.get() == 0 {
                    woken.extend(next.task.take());
                }
                latch.owner = next;
            } else {
                entry.remove();
            }
        }
        // A waker may run code that takes latches.
        woken.into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::Future;
    use std::pin::{Pin, pin};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::{Context, Wake};

    #[derive(Default)]
    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn poll<F: Future>(future: Pin<&mut F>, count: &Arc<Count>) -> Poll<F::Output> {
        future.poll(&mut Context::from_waker(&Waker::from(count.clone())))
    }

    fn now<F: Future>(future: F) -> F::Output {
        match poll(pin!(future), &Arc::default()) {
            Poll::Ready(output) => output,
            Poll::Pending => panic!("it should not have to wait"),
        }
    }

    fn keys(keys: &[&[u8]]) -> Vec<Key> {
        keys.iter().map(|key| Key::new(key)).collect()
    }

    #[test]
    fn commands_get_their_latches_in_the_order_in_which_they_come() {
        let (latches, count) = (Latches::default(), Arc::new(Count::default()));
        let first = now(latches.acquire(keys(&[b"a", b"b"])));
        let mut second = pin!(latches.acquire(keys(&[b"b", b"c"])));
        assert!(poll(second.as_mut(), &count).is_pending());
        // `c` is free, but the second command has asked for it first.
        let mut third = pin!(latches.acquire(keys(&[b"c"])));
        assert!(poll(third.as_mut(), &count).is_pending());
        drop(first);
        assert_eq!(count.0.load(Ordering::Relaxed), 1, "the second command alone is woken");
        let Poll::Ready(second) = poll(second.as_mut(), &count) else {
            panic!("its keys are free")
        };
        assert!(poll(third.as_mut(), &count).is_pending());
        drop(second);
        let Poll::Ready(third) = poll(third.as_mut(), &count) else { panic!("its key is free") };
        drop(third);
        assert!(latches.is_idle());
    }

    #[test]
    fn who_gives_up_leaves_its_place() {
        let (latches, count) = (Latches::default(), Arc::new(Count::default()));
        let first = now(latches.acquire(keys(&[b"a"])));
        let mut third = {
            let mut second = Box::pin(latches.acquire(keys(&[b"a", b"b"])));
            assert!(poll(second.as_mut(), &count).is_pending());
            let mut third = Box::pin(latches.acquire(keys(&[b"b"])));
            assert!(poll(third.as_mut(), &count).is_pending());
            third
        };
        assert_eq!(count.0.load(Ordering::Relaxed), 1);
        assert!(poll(third.as_mut(), &count).is_ready());
        drop(first);
        drop(third);
        assert!(latches.is_idle());
    }

    #[test]
    fn readers_wait_for_writes_that_may_commit_at_or_below_their_timestamp() {
        let (latches, count) = (Latches::default(), Arc::new(Count::default()));
        let key = Key::new(b"a");
        let end = key.end();
        let range = || key.stored()..end.as_slice();
        let guard = now(latches.acquire(vec![key.clone()]));
        assert!(!now(latches.wait_for_writes(range(), Timestamp(9))), "nothing is decided yet");
        guard.set_in_flight(Timestamp(7));
        assert!(!now(latches.wait_for_writes(range(), Timestamp(6))));
        assert!(!now(latches.wait_for_writes(b"z"..b"a", Timestamp(9))), "an empty range");
        let other = Key::new(b"b");
        let other_end = other.end();
        assert!(!now(latches.wait_for_writes(other.stored()..&other_end, Timestamp(9))));
        let mut reader = pin!(latches.wait_for_writes(range(), Timestamp(7)));
        assert!(poll(reader.as_mut(), &count).is_pending());
        drop(guard);
        assert_eq!(count.0.load(Ordering::Relaxed), 1);
        assert_eq!(poll(reader.as_mut(), &count), Poll::Ready(true));
    }
}
