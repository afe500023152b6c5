//! The memory that a core grants to large messages and transactions, before it reads them.
//!
//! Transactions that hold memory are served before new work, and both in order of age. All share
//! one part of the memory. If they grew in step, none could finish, so beyond that part only one at
//! a time goes on: the owner of the *reserve*, who never queues. An owner that makes no progress
//! loses the reserve, because it may be waiting for somebody in the queue.
//!
//! While the core has no [room](super::room), new work waits, and only the owner of the reserve
//! grows. Calls that end a transaction go first, and need no room.

use super::pace::Pace;
use super::room::CoreMemory;
use crate::server_txn::PROGRESS_LASTS;
use pinion_runtime::{Instant, Semaphore, SemaphorePermit};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

/// The shared memory is one part in so many of the pool, and the reserve is as large. A pool has
/// memory for so many of the largest messages.
const SHARED_PART: usize = 3;
/// The queue is stuck if no memory is granted or freed for so long.
pub(in crate::serve) const STUCK_AFTER: Duration = Duration::from_secs(2);

/// The order of requests. The lowest is the oldest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::serve) struct Age(u64);

/// A request's position in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::serve) enum Rank {
    /// It commits or cleans up a transaction, and so frees locks.
    Ending(Age),
    /// It is for a transaction that has memory already.
    Holder(Age),
    New(Age),
}

/// The granted memory, and the connections that wait for some.
pub(in crate::serve) struct Grants {
    /// Its capacity is the shared part. Requests wait by rank, so they do not use its queue.
    bytes: Semaphore,
    core_memory: Rc<CoreMemory>,
    ages: Cell<u64>,
    waiters: RefCell<BTreeMap<Rank, Waker>>,
    /// Whether the first waiter lacks memory. It may also wait for the [`Pace`].
    is_short: Cell<bool>,
    /// The owner of the reserve, and when it last made progress.
    reserve: Cell<Option<(Age, Instant)>>,
    /// How often memory was granted or freed, and that count and the time when a waiter last saw
    /// it change. A grant may be dropped when the runtime's clock is gone.
    moves: Cell<u64>,
    seen_moves: Cell<(u64, Instant)>,
    pub(in crate::serve) pace: Pace,
}

/// A connection's request for memory. Dropping it leaves the queue.
pub(in crate::serve) struct Request {
    grants: Rc<Grants>,
    rank: Rank,
    bytes: usize,
}

/// Memory that is granted until this is dropped.
pub(in crate::serve) struct Grant {
    grants: Rc<Grants>,
    bytes: SemaphorePermit,
}

impl Grants {
    /// The grants of a pool of so many bytes.
    pub(super) fn new(pool_bytes_max: usize, core_memory: Rc<CoreMemory>) -> Rc<Self> {
        Rc::new(Self {
            bytes: Semaphore::new(pool_bytes_max / SHARED_PART),
            core_memory,
            ages: Cell::new(0),
            waiters: RefCell::default(),
            is_short: Cell::new(false),
            reserve: Cell::new(None),
            moves: Cell::new(0),
            seen_moves: Cell::default(),
            pace: Pace::default(),
        })
    }

    /// The age of something that begins now.
    pub(in crate::serve) fn next_age(&self) -> Age {
        Age(self.ages.replace(self.ages.get() + 1))
    }

    /// Makes a request. No other one may have this age.
    pub(in crate::serve) fn request(self: &Rc<Self>, rank: Rank, bytes: usize) -> Request {
        Request { grants: self.clone(), rank, bytes }
    }

    pub(in crate::serve) fn has_waiters(&self) -> bool {
        !self.waiters.borrow().is_empty()
    }

    /// Whether the core has enough large calls to work on. More would take memory, and would end no
    /// sooner.
    pub(in crate::serve) fn has_enough_calls(&self, now: Instant) -> bool {
        self.pace.is_working_on(self.bytes.capacity(), now)
    }

    /// Whether requests wait, and no memory is to be expected for them.
    pub(in crate::serve) fn is_stuck(&self, now: Instant) -> bool {
        let (moves, since) = self.seen_moves.get();
        self.has_waiters()
            && self.is_short.get()
            && moves == self.moves.get()
            && now.since(since) >= STUCK_AFTER
    }

    /// Lets the owner of the reserve keep it, if that has this age.
    pub(in crate::serve) fn note_progress(&self, age: Age, now: Instant) {
        if self.is_owner(age) {
            self.reserve.set(Some((age, now)));
        }
    }

    /// Notes that no further request will have this age.
    pub(in crate::serve) fn retire(&self, age: Age) {
        if self.is_owner(age) {
            self.reserve.set(None);
            self.wake_first();
        }
    }

    fn is_owner(&self, age: Age) -> bool {
        self.reserve.get().is_some_and(|(owner, _)| owner == age)
    }

    fn wake_first(&self) {
        if let Some((_, waker)) = self.waiters.borrow().first_key_value() {
            waker.wake_by_ref();
        }
    }
}

impl Request {
    /// Takes the memory, or waits in the queue. The connection's transactions have `held_bytes`.
    /// The first waiter must also ask again from time to time, since the reserve may lapse.
    pub(in crate::serve) fn poll(
        &self,
        held_bytes: usize,
        waker: &Waker,
        now: Instant,
    ) -> Option<Grant> {
        let (Self { grants, bytes, .. }, age) = (self, self.age());
        if grants.is_owner(age) || (self.is_first() && self.find_memory(held_bytes, now)) {
            grants.note_progress(age, now);
            grants.moves.update(|moves| moves + 1);
            return Some(Grant { grants: grants.clone(), bytes: grants.bytes.take(*bytes) });
        }
        if self.is_first() {
            let was_short = grants.is_short.replace(true) && grants.has_waiters();
            if !was_short || grants.seen_moves.get().0 != grants.moves.get() {
                grants.seen_moves.set((grants.moves.get(), now));
            }
        }
        grants.waiters.borrow_mut().insert(self.rank, waker.clone());
        None
    }

    /// Waits in the queue without asking for the memory yet.
    pub(in crate::serve) fn wait(&self, waker: &Waker) {
        if self.is_first() {
            self.grants.is_short.set(false);
        }
        self.grants.waiters.borrow_mut().insert(self.rank, waker.clone());
    }

    /// Lets others pass. It returns to its position when it asks again.
    pub(in crate::serve) fn leave(&self) {
        if self.grants.waiters.borrow_mut().remove(&self.rank).is_some() {
            self.grants.wake_first();
        }
    }

    fn age(&self) -> Age {
        let (Rank::Ending(age) | Rank::Holder(age) | Rank::New(age)) = self.rank;
        age
    }

    /// Whether no request waits before it.
    pub(in crate::serve) fn is_first(&self) -> bool {
        self.grants.waiters.borrow().first_key_value().is_none_or(|(first, _)| *first >= self.rank)
    }

    /// Whether the first request gets memory, from the shared part or by taking the reserve.
    fn find_memory(&self, held_bytes: usize, now: Instant) -> bool {
        let (grants, taken) = (&self.grants, self.grants.bytes.taken());
        let has_room = matches!(self.rank, Rank::Ending(_))
            || grants.core_memory.allows(self.bytes, taken, grants.is_stuck(now));
        if has_room && taken + self.bytes <= grants.bytes.capacity() {
            return true;
        }
        // A transaction frees its memory only if it can finish.
        (has_room || held_bytes > 0) && self.take_reserve(held_bytes, now)
    }

    fn take_reserve(&self, held_bytes: usize, now: Instant) -> bool {
        let grants = &self.grants;
        let is_free = grants.reserve.get().is_none_or(|(_, at)| now.since(at) >= PROGRESS_LASTS);
        let others = grants.bytes.taken() - held_bytes;
        let fits = others == 0 || others + self.bytes <= 2 * grants.bytes.capacity();
        // Holders that wait for each other free nothing until one of them has finished.
        let may_take = is_free && (fits || (held_bytes > 0 && grants.is_stuck(now)));
        if may_take {
            grants.reserve.set(Some((self.age(), now)));
        }
        may_take
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        self.leave();
    }
}

impl Grant {
    pub(in crate::serve) fn bytes(&self) -> usize {
        self.bytes.units()
    }

    /// Takes over another grant, and frees what exceeds `bytes_max`.
    pub(in crate::serve) fn merge(&self, other: Self, bytes_max: usize) {
        let moved = other.bytes.split_off(bytes_max.saturating_sub(self.bytes()));
        self.bytes.add(moved.units());
        drop(other);
    }
}

impl Drop for Grant {
    fn drop(&mut self) {
        if self.bytes() > 0 {
            self.grants.moves.update(|moves| moves + 1);
            self.grants.wake_first();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Room;

    const MIB: usize = 1 << 20;

    fn poll(request: &Request, held_bytes: usize, after: Duration) -> Option<Grant> {
        request.poll(held_bytes, Waker::noop(), Instant::default() + after)
    }

    /// Ample grants of a core whose room the test sets.
    fn with_room(room: Room) -> (Rc<Grants>, Rc<Cell<Room>>) {
        let (core_memory, room) = (Rc::<CoreMemory>::default(), Rc::new(Cell::new(room)));
        let answer = room.clone();
        core_memory.set(move |_| answer.get());
        (Grants::new(300 * MIB, core_memory), room)
    }

    #[test]
    fn new_work_waits_for_the_room_of_the_core_unless_no_wait_can_help() {
        let (grants, room) = with_room(Room::Coming);
        let new = |bytes| grants.request(Rank::New(grants.next_age()), bytes);
        assert!(poll(&new(MIB), 0, Duration::ZERO).is_some(), "some writes always go on");
        assert!(poll(&new(8 * MIB), 0, Duration::ZERO).is_none());
        room.set(Room::Lacking);
        let _alone = poll(&new(8 * MIB), 0, Duration::ZERO).unwrap();
        let second = new(MIB);
        assert!(poll(&second, 0, Duration::ZERO).is_none());
        assert!(poll(&second, 0, STUCK_AFTER).is_some());
        room.set(Room::Enough);
        assert!(poll(&second, 0, STUCK_AFTER).is_some());
    }

    #[test]
    fn without_room_commits_go_on_and_one_transaction_grows() {
        let (grants, room) = with_room(Room::Enough);
        let ages = [(); 2].map(|()| grants.next_age());
        let _held = ages
            .map(|age| poll(&grants.request(Rank::New(age), 4 * MIB), 0, Duration::ZERO).unwrap());
        room.set(Room::Coming);
        let [old, young] = ages.map(|age| grants.request(Rank::Holder(age), MIB));
        assert!(poll(&old, 4 * MIB, Duration::ZERO).is_some());
        assert!(poll(&young, 4 * MIB, Duration::ZERO).is_none());
        let commit = grants.request(Rank::Ending(grants.next_age()), MIB);
        assert!(poll(&commit, 0, Duration::ZERO).is_some());
    }

    #[test]
    fn a_small_request_does_not_pass_an_older_one() {
        let grants = Grants::new(30, Rc::default());
        let [first, second, third, small] =
            [10, 10, 10, 1].map(|bytes| grants.request(Rank::New(grants.next_age()), bytes));
        let shared = poll(&first, 0, Duration::ZERO).unwrap();
        let _reserved = poll(&second, 0, Duration::ZERO).unwrap();
        grants.retire(second.age());
        assert!(poll(&third, 0, Duration::ZERO).is_none());
        drop(shared);
        assert!(poll(&small, 0, Duration::ZERO).is_none());
        assert!(poll(&third, 0, Duration::ZERO).is_some());
    }

    #[test]
    fn one_transaction_at_a_time_grows_beyond_the_shared_part_while_it_makes_progress() {
        let grants = Grants::new(30, Rc::default());
        let [old, young] = [5; 2].map(|bytes| grants.request(Rank::New(grants.next_age()), bytes));
        let _shared = [&old, &young].map(|it| poll(it, 0, Duration::ZERO).unwrap());
        let _reserved = poll(&old, 5, Duration::ZERO).unwrap();
        assert!(poll(&young, 5, PROGRESS_LASTS / 2).is_none());
        let _more = poll(&old, 10, PROGRESS_LASTS / 2).unwrap();
        assert!(poll(&young, 5, PROGRESS_LASTS).is_none());
        assert!(poll(&young, 5, 2 * PROGRESS_LASTS).is_some());
    }

    #[test]
    fn a_holder_passes_older_new_work_and_a_wait_for_the_pace_is_no_shortage() {
        let grants = Grants::new(30, Rc::default());
        let old = grants.request(Rank::New(grants.next_age()), 5);
        old.wait(Waker::noop());
        assert!(!grants.is_stuck(Instant::default() + 2 * STUCK_AFTER));
        let holder = grants.request(Rank::Holder(grants.next_age()), 5);
        assert!(poll(&holder, 0, Duration::ZERO).is_some());
    }

    #[test]
    fn only_a_holder_exceeds_the_reserve_and_only_when_nothing_moves() {
        let grants = Grants::new(30, Rc::default());
        let [holder, large, new] =
            [5, 15, 5].map(|bytes| grants.request(Rank::New(grants.next_age()), bytes));
        let _held = [&holder, &large].map(|it| poll(it, 0, Duration::ZERO).unwrap());
        let more = grants.request(Rank::Holder(holder.age()), 6);
        assert!(poll(&more, 5, PROGRESS_LASTS).is_none());
        assert!(poll(&more, 5, PROGRESS_LASTS + STUCK_AFTER).is_some());
        drop(more);
        assert!(poll(&new, 0, 2 * STUCK_AFTER).is_none());
        assert!(poll(&new, 0, 4 * STUCK_AFTER).is_none());
    }
}
