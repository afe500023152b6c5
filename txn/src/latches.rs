//! Latches: the right to decide about a key. A command takes the latches of all its keys in one
//! step, in the order in which commands come, so that two commands never wait for each other. It
//! keeps them until its writes are applied.
//!
//! A command whose writes are decided and not applied yet is *in flight*. Readers at or above its
//! timestamp wait for it.
//!
//! A latch belongs to a hash of 64 bits. If two keys had the same hash, their commands would only
//! wait for each other. A read of a range takes time in proportion to the commands in flight.

use crate::Key;
use foldhash::fast::RandomState;
use pinion_types::Timestamp;
use pinion_types::map::{Entry, HashMap};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::hash::BuildHasher as _;
use std::ops::Range;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// Latches and commands in flight that an idle region keeps memory for.
const LATCHES_KEPT: usize = 224;
const IN_FLIGHT_KEPT: usize = 64;

/// The latches of a region's leader. Clones are the same latches.
#[derive(Clone, Default)]
pub struct Latches(Rc<RefCell<Table>>);

#[derive(Default)]
struct Table {
    /// Its seed is random, because callers choose the keys. No order depends on it, so the
    /// simulator still replays a run.
    hasher: RandomState,
    /// The command that has each latch.
    owners: HashMap<u64, Rc<Claim>>,
    /// The commands that want a latch, in the order in which they came. No queue is empty.
    queues: HashMap<u64, VecDeque<Rc<Claim>>>,
    /// The commands that are in flight, in no order.
    in_flight: Vec<InFlight>,
}

/// A command in flight, with the [`head`] of its first key and of its last one.
struct InFlight {
    first: u128,
    last: u128,
    claim: Rc<Claim>,
}

/// The first 16 bytes of a stored key as a number. A lower number means a lower key.
fn head(stored: &[u8]) -> u128 {
    let mut head = [0; 16];
    let len = stored.len().min(head.len());
    head[..len].copy_from_slice(&stored[..len]);
    u128::from_be_bytes(head)
}

/// A command that has latches or wants them.
#[derive(Default)]
struct Claim {
    /// Its keys, sorted.
    keys: Vec<Key>,
    /// How many of its latches other commands still have. Its task is woken when none has.
    missing: Cell<usize>,
    task: Cell<Option<Waker>>,
    /// The command is in flight, and may commit at this timestamp.
    commit_ts: Cell<Option<Timestamp>>,
    /// Its index in [`Table::in_flight`] while it is in flight.
    place: Cell<usize>,
    /// Who waits for the command while it is in flight.
    readers: RefCell<Vec<Waker>>,
}

impl Claim {
    fn may_commit_by(&self, at: Timestamp) -> bool {
        self.commit_ts.get().is_some_and(|commit_ts| commit_ts <= at)
    }

    fn has_key_in(&self, range: &Range<&[u8]>) -> bool {
        let first = self.keys.partition_point(|key| key.stored() < range.start);
        self.keys.get(first).is_some_and(|key| key.stored() < range.end)
    }
}

impl Table {
    fn latch_of(&self, key: &Key) -> u64 {
        self.hasher.hash_one(key)
    }

    /// Gives a latch to a command, or puts the command at the end of its queue.
    fn claim(&mut self, latch: u64, claim: &Rc<Claim>) {
        match self.owners.entry(latch) {
            Entry::Vacant(free) => drop(free.insert(claim.clone())),
            Entry::Occupied(taken) if Rc::ptr_eq(taken.get(), claim) => {}
            Entry::Occupied(_) => {
                let queue = self.queues.entry(latch).or_default();
                if !queue.back().is_some_and(|last| Rc::ptr_eq(last, claim)) {
                    queue.push_back(claim.clone());
                    claim.missing.update(|missing| missing + 1);
                }
            }
        }
    }

    /// Undoes [`Self::claim`]. Returns the task of a command that has all its latches now.
    fn release(&mut self, latch: u64, claim: &Rc<Claim>) -> Option<Waker> {
        let Entry::Occupied(mut owner) = self.owners.entry(latch) else { return None };
        let is_owner = Rc::ptr_eq(owner.get(), claim);
        let Some(queue) = self.queues.get_mut(&latch) else {
            if is_owner {
                owner.remove();
            }
            return None;
        };
        if !is_owner {
            queue.retain(|waiting| !Rc::ptr_eq(waiting, claim));
        }
        let next = queue.pop_front_if(|_| is_owner);
        if queue.is_empty() {
            self.queues.remove(&latch);
        }
        let next = next?;
        next.missing.update(|missing| missing - 1);
        let task = (next.missing.get() == 0).then(|| next.task.take()).flatten();
        owner.insert(next);
        task
    }
}

impl Latches {
    /// Takes the latches of these keys as soon as all are free. A caller that drops the future
    /// gives up its place.
    pub async fn acquire(&self, mut keys: Vec<Key>) -> LatchGuard {
        keys.sort_unstable();
        let claim = Rc::new(Claim { keys, ..Claim::default() });
        {
            let mut table = self.0.borrow_mut();
            table.owners.reserve(claim.keys.len());
            for key in &claim.keys {
                let latch = table.latch_of(key);
                table.claim(latch, &claim);
            }
        }
        let guard = LatchGuard { latches: self.clone(), claim };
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
        let (start, end) = (head(range.start), head(range.end));
        self.wait_while(move |table| {
            let near = table.in_flight.iter().filter(|it| it.first <= end && start <= it.last);
            let mut claims = near.map(|it| &it.claim);
            claims.find(|claim| claim.may_commit_by(at) && claim.has_key_in(&range))
        })
    }

    /// The same for one key.
    pub fn wait_for_write(&self, key: &Key, at: Timestamp) -> impl Future<Output = bool> {
        self.wait_while(move |table| {
            table.owners.get(&table.latch_of(key)).filter(|owner| owner.may_commit_by(at))
        })
    }

    /// Waits for as long as `find` finds a command in flight.
    fn wait_while(
        &self,
        find: impl Fn(&Table) -> Option<&Rc<Claim>>,
    ) -> impl Future<Output = bool> {
        let mut has_waited = false;
        poll_fn(move |context: &mut Context<'_>| match find(&self.0.borrow()) {
            None => Poll::Ready(has_waited),
            Some(claim) => {
                claim.readers.borrow_mut().push(context.waker().clone());
                has_waited = true;
                Poll::Pending
            }
        })
    }

    /// Whether no command has the latch of a key.
    pub fn is_free(&self, key: &Key) -> bool {
        let table = self.0.borrow();
        !table.owners.contains_key(&table.latch_of(key))
    }

    /// Whether no command has or wants a latch.
    pub fn is_idle(&self) -> bool {
        self.0.borrow().owners.is_empty()
    }
}

/// The latches of a command. They are released when it is dropped.
pub struct LatchGuard {
    latches: Latches,
    claim: Rc<Claim>,
}

impl LatchGuard {
    /// Whether another command waits for one of these latches.
    pub fn is_wanted(&self) -> bool {
        let table = self.latches.0.borrow();
        self.claim.keys.iter().any(|key| table.queues.contains_key(&table.latch_of(key)))
    }

    /// Marks the command's writes as in flight: they may commit at `commit_ts` or later. The mark
    /// ends with the guard.
    pub fn set_in_flight(&self, commit_ts: Timestamp) {
        if self.claim.commit_ts.replace(Some(commit_ts)).is_none() {
            let in_flight = &mut self.latches.0.borrow_mut().in_flight;
            self.claim.place.set(in_flight.len());
            let ends = [self.claim.keys.first(), self.claim.keys.last()];
            let [first, last] = ends.map(|key| key.map_or(0, |key| head(key.stored())));
            in_flight.push(InFlight { first, last, claim: self.claim.clone() });
        }
    }
}

impl Drop for LatchGuard {
    fn drop(&mut self) {
        let mut woken = self.claim.readers.take();
        let mut table = self.latches.0.borrow_mut();
        if self.claim.commit_ts.get().is_some() {
            let place = self.claim.place.get();
            table.in_flight.swap_remove(place);
            if let Some(moved) = table.in_flight.get(place) {
                moved.claim.place.set(place);
            }
        }
        for key in &self.claim.keys {
            let latch = table.latch_of(key);
            woken.extend(table.release(latch, &self.claim));
        }
        if table.owners.is_empty() {
            table.owners.shrink_to(LATCHES_KEPT);
            table.queues.shrink_to_fit();
            table.in_flight.shrink_to(IN_FLIGHT_KEPT);
        }
        drop(table);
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

    #[test]
    fn a_scan_finds_each_write_in_flight_whichever_ends_first() {
        let latches = Latches::default();
        let is_blocked = |start: &[u8], end: &[u8]| {
            let (start, end) = (Key::new(start), Key::new(end));
            let scan = latches.wait_for_writes(start.stored()..end.stored(), Timestamp(9));
            poll(pin!(scan), &Arc::default()).is_pending()
        };
        let [first, second, third] = [[&b"e"[..], b"a"], [b"b", b"f"], [b"g", b"c"]]
            .map(|named| now(latches.acquire(keys(&named))));
        for guard in [&first, &second, &third] {
            guard.set_in_flight(Timestamp(7));
        }
        assert!(is_blocked(b"a", b"b") && is_blocked(b"d", b"f") && !is_blocked(b"d", b"e"));
        drop(first);
        assert!(!is_blocked(b"a", b"b") && is_blocked(b"c", b"d"));
        drop(third);
        assert!(!is_blocked(b"c", b"f") && is_blocked(b"c", b"g"));
        drop(second);
        assert!(!is_blocked(b"a", b"z") && latches.is_idle());
    }

    #[test]
    fn a_command_that_names_a_latch_twice_does_not_wait_for_itself() {
        let (latches, count) = (Latches::default(), Arc::default());
        let first = now(latches.acquire(keys(&[b"a", b"a"])));
        let mut second = pin!(latches.acquire(keys(&[b"a", b"a"])));
        assert!(poll(second.as_mut(), &count).is_pending() && first.is_wanted());
        drop(first);
        let Poll::Ready(second) = poll(second.as_mut(), &count) else { panic!("its key is free") };
        assert!(!latches.is_free(&Key::new(b"a")) && !second.is_wanted());
        drop(second);
        assert!(latches.is_idle());
    }
}
