//! Pessimistic locks in the memory of a region's leader, and the queues for them.
//!
//! A key has one *owner*. Other transactions get it in the order in which they asked, and only the
//! next one is woken. A *writer* is a commit that has not asked for the lock. Between two owners,
//! all writers that are waiting get a turn.
//!
//! A key gets its queue when somebody has to wait for it. Until then its lock is only an entry of a
//! map.
//!
//! A *holder* is a waiter that has other locks. Holders go first, because the queues of their keys
//! stand still while they wait.
//!
//! A waiter that [cannot finish](Pace) by its deadline is refused, when it arrives or when its turn
//! comes.
//!
//! The locks only prevent conflicts. Isolation rests on the check at prewrite, so a lock may be
//! lost at any time: with the leadership, or because its client is silent.
//!
//! Times are milliseconds of the driver's monotonic clock. Nothing here runs by itself: a caller
//! that waits must ask again now and then, and that ends what has expired.

mod error;
mod invariants;
mod key_set;
mod pace;

pub use error::LockWaitError;
pub use pace::{Pace, Position};

use self::key_set::KeySet;
use crate::Key;
use pinion_types::{LockInfo, Timestamp};
use std::cell::{Cell, RefCell, RefMut};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::task::Waker;

/// The `ttl_ms` by which callers are told of a pessimistic lock. They must not roll its transaction
/// back: its primary key is not known.
pub const PESSIMISTIC_TTL_MS: u64 = u64::MAX;
/// How long a transaction keeps its locks without a sign of its client.
pub const LOCK_MS: u64 = 3000;
/// How long it keeps its position in a queue, or a lock of which it has not heard yet.
pub const POSITION_MS: u64 = 500;
/// Holders that get a key in a row while others wait for it. Fewer: more deadlocks. More: the
/// others get fewer turns.
const PASSES_MAX: u8 = 8;
/// Transactions whose end is remembered, for requests that arrive after it.
const ENDED_MAX: usize = 256;
/// What a lock or a position in a queue takes in memory besides two copies of its key, in bytes.
const OVERHEAD_BYTES: usize = 250;

/// The pessimistic locks of a region. Clones are the same locks.
#[derive(Clone, Default)]
pub struct LockQueues(Rc<RefCell<QueueTable>>);

/// A transaction that asks for a key.
#[derive(Clone, Copy, Debug)]
pub struct Waiter {
    /// The transaction.
    pub start_ts: Timestamp,
    /// Whether it has other locks.
    pub is_holder: bool,
    /// When it must have ended. Without a deadline it is never refused.
    pub deadline_ms: Option<u64>,
}

/// The answer to a request for a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acquired {
    /// The transaction owns the key.
    Yes,
    /// It is in the queue, behind this owner; `None` while writers have their turn.
    Queued(Option<Timestamp>),
    /// It could not finish by its deadline, and is not in the queue. It keeps its other locks.
    Refused,
    /// It has given up its locks before.
    Ended,
}

#[derive(Default)]
struct QueueTable {
    locks: BTreeMap<Key, KeyLock>,
    claimants: BTreeMap<Timestamp, Claimant>,
    ended: VecDeque<Timestamp>,
    last_ticket: u64,
    next_sweep_ms: u64,
    /// The time of the latest call. A writer's ticket is dropped without one.
    now_ms: u64,
    /// Bytes of the locks of all regions that share the count.
    total_bytes: Rc<Cell<usize>>,
}

/// Who has a key, and who wants it. It has an owner or admitted writers.
struct KeyLock {
    owner: Option<Timestamp>,
    /// When its first owner got it.
    locked_ms: u64,
    /// `None` until somebody has to wait.
    queue: Option<Box<KeyQueue>>,
}

/// Who waits for a key, and the writers that have their turn.
#[derive(Default)]
struct KeyQueue {
    holders: VecDeque<Timestamp>,
    waiting: VecDeque<Timestamp>,
    /// How many holders have passed the front of `waiting`.
    passes: u8,
    writers: BTreeMap<u64, Waker>,
    admitted: BTreeSet<u64>,
    pace: Pace,
}

/// A transaction that has locks or waits for one.
#[derive(Default)]
struct Claimant {
    /// The keys that it owns or waits for.
    keys: KeySet,
    bytes: usize,
    ends_ms: u64,
    wanted: Option<Wanted>,
}

/// What a request for a key has changed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Claimed {
    /// The key was free, and the transaction owns it now.
    Free,
    /// The transaction has joined the key's queue.
    Joined,
    /// It had asked for the key before.
    Again,
}

/// The key that a transaction has asked for and not been told of.
struct Wanted {
    key: Key,
    since_ms: u64,
    /// Until when it keeps its position.
    ends_ms: u64,
    deadline_ms: Option<u64>,
    /// Whether the queue has passed it over. It then has no position.
    is_refused: bool,
    task: Waker,
}

/// A writer's ticket for a key. Once [admitted](LockQueues::obstacle), it holds up the next owner
/// until it is dropped.
pub struct WriterTicket {
    queues: LockQueues,
    key: Key,
    number: u64,
}

impl Waiter {
    /// A transaction without other locks and without a deadline.
    pub fn new(start_ts: Timestamp) -> Self {
        Self { start_ts, is_holder: false, deadline_ms: None }
    }
}

impl LockQueues {
    /// Locks whose memory is added to `total_bytes`.
    pub fn counted_in(total_bytes: Rc<Cell<usize>>) -> Self {
        let queues = Self::default();
        queues.0.borrow_mut().total_bytes = total_bytes;
        queues
    }

    /// What a lock of this key takes in memory, in bytes.
    pub fn bytes_of_key(key: &Key) -> usize {
        2 * key.stored().len() + OVERHEAD_BYTES
    }

    /// What the locks of a transaction take in memory, in bytes.
    pub fn bytes_of(&self, start_ts: Timestamp) -> usize {
        self.0.borrow().claimants.get(&start_ts).map_or(0, |claimant| claimant.bytes)
    }

    /// Gives a transaction a key, or keeps its position in the queue. `task` is woken when its turn
    /// comes. A transaction waits for one key at a time.
    pub fn acquire(&self, waiter: Waiter, key: &Key, now_ms: u64, task: &Waker) -> Acquired {
        let start_ts = waiter.start_ts;
        let mut table = self.table_at(now_ms);
        if now_ms >= table.next_sweep_ms {
            table.sweep(now_ms);
        }
        if !table.claimants.contains_key(&start_ts) && table.ended.contains(&start_ts) {
            return Acquired::Ended;
        }
        let claimed = table.claim(waiter, key, now_ms, task);
        if claimed == Claimed::Free {
            return Acquired::Yes;
        }
        let is_new = claimed == Claimed::Joined;
        table.expire_owners(key, now_ms);
        let wanted = table.claimants.get(&start_ts).and_then(|claimant| claimant.wanted_as(key));
        if wanted.is_some_and(|wanted| wanted.is_refused) || (is_new && !table.admit(waiter, key)) {
            table.release(start_ts, key);
            return Acquired::Refused;
        }
        let owner = table.owner_of(key);
        if owner != Some(start_ts) {
            return Acquired::Queued(owner);
        }
        let claimant = table.claimants.get_mut(&start_ts).expect("it has just claimed a key");
        claimant.wanted.take_if(|wanted| wanted.key == *key);
        Acquired::Yes
    }

    /// How many holders wait for a key.
    pub fn holders_waiting(&self, key: &Key) -> usize {
        let table = self.0.borrow();
        table.locks.get(key).and_then(|lock| lock.queue.as_ref()).map_or(0, |it| it.holders.len())
    }

    /// Prolongs the locks of a transaction.
    pub fn renew(&self, start_ts: Timestamp, now_ms: u64) {
        if let Some(claimant) = self.0.borrow_mut().claimants.get_mut(&start_ts) {
            claimant.ends_ms = now_ms + LOCK_MS;
        }
    }

    /// Passes on keys that a transaction has written or no longer wants.
    pub fn release<'a>(
        &self,
        start_ts: Timestamp,
        keys: impl Iterator<Item = &'a Key>,
        now_ms: u64,
    ) {
        let mut table = self.table_at(now_ms);
        if table.claimants.contains_key(&start_ts) {
            keys.for_each(|key| table.finish(start_ts, key));
        }
    }

    /// Passes on all keys of a transaction, and refuses its later requests.
    pub fn end(&self, start_ts: Timestamp, now_ms: u64) {
        let mut table = self.table_at(now_ms);
        while let Some(key) = table.any_key_of(start_ts) {
            table.finish(start_ts, &key);
        }
        if table.ended.len() == ENDED_MAX {
            table.ended.pop_front();
        }
        table.ended.push_back(start_ts);
    }

    /// Ends all locks and positions that have expired.
    pub fn sweep(&self, now_ms: u64) {
        self.table_at(now_ms).sweep(now_ms);
    }

    /// Whether no key is locked or wanted.
    pub fn is_empty(&self) -> bool {
        self.0.borrow().locks.is_empty()
    }

    /// Whether a transaction would get a key without waiting.
    pub fn is_free_for(&self, start_ts: Timestamp, key: &Key, now_ms: u64) -> bool {
        let mut table = self.table_at(now_ms);
        table.expire_owners(key, now_ms);
        table.locks.get(key).is_none_or(|lock| lock.owner == Some(start_ts))
    }

    /// The first lock on `keys` that a commit of this transaction must not pass.
    pub fn obstacle<'a>(
        &self,
        start_ts: Timestamp,
        mut keys: impl Iterator<Item = &'a Key>,
        ticket: Option<&WriterTicket>,
        now_ms: u64,
    ) -> Option<LockInfo> {
        let mut table = self.table_at(now_ms);
        keys.find_map(|key| {
            table.expire_owners(key, now_ms);
            let lock = table.locks.get(key)?;
            let queue = lock.queue.as_deref();
            let is_admitted =
                ticket.zip(queue).is_some_and(|(ticket, it)| it.admitted.contains(&ticket.number));
            let owner = lock.owner.or_else(|| queue?.any_waiter())?;
            (owner != start_ts && !is_admitted).then(|| LockInfo {
                key: key.caller_key(),
                primary: key.caller_key(),
                start_ts: owner,
                ttl_ms: PESSIMISTIC_TTL_MS,
                min_commit_ts: owner.next(),
                is_async: false,
            })
        })
    }

    /// Puts a writer into the queue of a key.
    pub fn enter(&self, key: Key) -> WriterTicket {
        let mut table = self.0.borrow_mut();
        table.last_ticket += 1;
        let number = table.last_ticket;
        if let Some(lock) = table.locks.get_mut(&key) {
            lock.open_queue().writers.insert(number, Waker::noop().clone());
        }
        WriterTicket { queues: self.clone(), key, number }
    }

    fn table_at(&self, now_ms: u64) -> RefMut<'_, QueueTable> {
        let mut table = self.0.borrow_mut();
        table.now_ms = now_ms;
        table
    }
}

impl WriterTicket {
    /// Whether the writer's turn has come. If not, `task` is woken when it does.
    pub fn has_come(&self, now_ms: u64, task: &Waker) -> bool {
        let mut table = self.queues.table_at(now_ms);
        table.expire_owners(&self.key, now_ms);
        let queue = table.queue_of(&self.key);
        let waker = queue.and_then(|queue| queue.writers.get_mut(&self.number));
        waker.map(|waker| waker.clone_from(task)).is_none()
    }
}

impl Drop for WriterTicket {
    fn drop(&mut self) {
        let mut table = self.queues.0.borrow_mut();
        let Some(queue) = table.queue_of(&self.key) else { return };
        queue.writers.remove(&self.number);
        if queue.admitted.remove(&self.number) && queue.admitted.is_empty() {
            table.pass_on(&self.key, false);
        }
    }
}

impl KeyLock {
    /// The key's queue, which is made if there is none.
    fn open_queue(&mut self) -> &mut KeyQueue {
        self.queue.get_or_insert_with(|| {
            let mut queue = Box::<KeyQueue>::default();
            queue.pace.begin_hold(self.locked_ms);
            queue
        })
    }
}

impl KeyQueue {
    fn any_waiter(&self) -> Option<Timestamp> {
        self.holders.front().or(self.waiting.front()).copied()
    }

    fn waiter_count(&self) -> usize {
        self.holders.len() + self.waiting.len()
    }

    fn take_next(&mut self) -> Option<Timestamp> {
        if self.holders.is_empty() || self.waiting.is_empty() || self.passes == PASSES_MAX {
            self.passes = 0;
            return self.waiting.pop_front().or_else(|| self.holders.pop_front());
        }
        self.passes += 1;
        self.holders.pop_front()
    }
}

impl Claimant {
    fn wanted_as(&self, key: &Key) -> Option<&Wanted> {
        self.wanted.as_ref().filter(|wanted| wanted.key == *key)
    }
}

impl QueueTable {
    fn owner_of(&self, key: &Key) -> Option<Timestamp> {
        self.locks.get(key)?.owner
    }

    fn queue_of(&mut self, key: &Key) -> Option<&mut KeyQueue> {
        self.locks.get_mut(key)?.queue.as_deref_mut()
    }

    /// Gives a transaction a free key, or a position in the key's queue.
    fn claim(&mut self, waiter: Waiter, key: &Key, now_ms: u64, task: &Waker) -> Claimed {
        let Waiter { start_ts, is_holder, deadline_ms } = waiter;
        let claimant = self.claimants.entry(start_ts).or_default();
        claimant.ends_ms = now_ms + LOCK_MS;
        if !claimant.keys.insert(key) {
            // It may have the key from an earlier call, and be queued for a later key.
            if let Some(wanted) = claimant.wanted.as_mut().filter(|wanted| wanted.key == *key) {
                wanted.ends_ms = now_ms + POSITION_MS;
                wanted.task.clone_from(task);
            }
            return Claimed::Again;
        }
        claimant.bytes += LockQueues::bytes_of_key(key);
        self.total_bytes.update(|bytes| bytes + LockQueues::bytes_of_key(key));
        let before = claimant.wanted.take();
        let claimed = match self.locks.entry(key.clone()) {
            Entry::Vacant(free) => {
                free.insert(KeyLock { owner: Some(start_ts), locked_ms: now_ms, queue: None });
                Claimed::Free
            }
            Entry::Occupied(taken) => {
                let queue = taken.into_mut().open_queue();
                let line = if is_holder { &mut queue.holders } else { &mut queue.waiting };
                line.push_back(start_ts);
                claimant.wanted = Some(Wanted {
                    key: key.clone(),
                    since_ms: now_ms,
                    ends_ms: now_ms + POSITION_MS,
                    deadline_ms,
                    is_refused: false,
                    task: task.clone(),
                });
                Claimed::Joined
            }
        };
        if let Some(other) = before {
            self.release(start_ts, &other.key);
        }
        claimed
    }

    /// Returns whether a transaction that has just joined a key's queue may stay.
    fn admit(&mut self, waiter: Waiter, key: &Key) -> bool {
        let Waiter { start_ts, is_holder, deadline_ms } = waiter;
        let now_ms = self.now_ms;
        let is_owner = self.owner_of(key) == Some(start_ts);
        let queue = self.queue_of(key).expect("the transaction is in the queue");
        // The count includes the waiter itself, which stands for the present owner.
        let ahead = if is_holder { queue.holders.len() } else { queue.waiter_count() };
        let position = Position { ahead, behind: 0, since_ms: now_ms, deadline_ms };
        let may_stay = is_owner || queue.pace.fits(position, now_ms);
        if may_stay {
            queue.pace.note_waiter(deadline_ms);
        }
        may_stay
    }

    /// Like [`Self::release`], at the transaction's own request. Only such a hold is measured: one
    /// that has expired says nothing about living owners.
    fn finish(&mut self, start_ts: Timestamp, key: &Key) {
        if let Some(KeyLock { owner, queue: Some(queue), .. }) = self.locks.get_mut(key)
            && *owner == Some(start_ts)
            && queue.waiter_count() > 0
            && self.claimants[&start_ts].wanted_as(key).is_none()
        {
            queue.pace.end_hold(self.now_ms);
        }
        self.release(start_ts, key);
    }

    /// Takes a transaction's lock of a key away, or its position in the queue.
    fn release(&mut self, start_ts: Timestamp, key: &Key) {
        let Some(claimant) = self.claimants.get_mut(&start_ts) else { return };
        if !claimant.keys.remove(key) {
            return;
        }
        claimant.wanted.take_if(|wanted| wanted.key == *key);
        claimant.bytes -= LockQueues::bytes_of_key(key);
        self.total_bytes.update(|bytes| bytes - LockQueues::bytes_of_key(key));
        if claimant.keys.is_empty() {
            self.claimants.remove(&start_ts);
        }
        // A waiter that was passed over can outlast the queue.
        let Some(lock) = self.locks.get_mut(key) else { return };
        if lock.owner.take_if(|owner| *owner == start_ts).is_some() {
            return self.pass_on(key, true);
        }
        let Some(queue) = &mut lock.queue else { return };
        for line in [&mut queue.holders, &mut queue.waiting] {
            // A waiter that is refused on arrival is the last one.
            if let Some(index) = line.iter().rposition(|waiting| *waiting == start_ts) {
                line.remove(index);
                return;
            }
        }
    }

    fn any_key_of(&self, start_ts: Timestamp) -> Option<Key> {
        self.claimants.get(&start_ts)?.keys.iter().next().cloned()
    }

    fn release_all(&mut self, start_ts: Timestamp) {
        while let Some(key) = self.any_key_of(start_ts) {
            self.release(start_ts, &key);
        }
    }

    /// Gives a key that nobody has to those who are next, and refuses the waiters before them that
    /// have too little time left.
    fn pass_on(&mut self, key: &Key, are_writers_next: bool) {
        let lock = self.locks.get_mut(key).expect("the key was just given up");
        let Some(queue) = &mut lock.queue else { return drop(self.locks.remove(key)) };
        while (!are_writers_next || queue.writers.is_empty())
            && let Some(next) = queue.take_next()
        {
            let wanted = self.claimants.get_mut(&next).and_then(|it| it.wanted.as_mut());
            let wanted = wanted.expect("a waiter wants its key");
            let Wanted { since_ms, deadline_ms, .. } = *wanted;
            let position =
                Position { ahead: 0, behind: queue.waiter_count(), since_ms, deadline_ms };
            wanted.task.wake_by_ref();
            if queue.pace.fits(position, self.now_ms) {
                lock.owner = Some(next);
                queue.pace.begin_hold(self.now_ms);
                return;
            }
            wanted.is_refused = true;
        }
        for (number, task) in std::mem::take(&mut queue.writers) {
            queue.admitted.insert(number);
            task.wake();
        }
        if queue.admitted.is_empty() {
            self.locks.remove(key);
        }
    }

    /// Ends what has expired of a transaction. Returns whether there was anything.
    fn expire(&mut self, start_ts: Timestamp, now_ms: u64) -> bool {
        let Some(claimant) = self.claimants.get(&start_ts) else { return false };
        match &claimant.wanted {
            _ if claimant.ends_ms <= now_ms => self.release_all(start_ts),
            Some(wanted) if wanted.ends_ms <= now_ms => self.release(start_ts, &wanted.key.clone()),
            _ => return false,
        }
        true
    }

    fn expire_owners(&mut self, key: &Key, now_ms: u64) {
        while let Some(owner) = self.owner_of(key)
            && self.expire(owner, now_ms)
        {}
    }

    fn sweep(&mut self, now_ms: u64) {
        self.next_sweep_ms = now_ms + LOCK_MS;
        for start_ts in self.claimants.keys().copied().collect::<Vec<_>>() {
            self.expire(start_ts, now_ms);
        }
    }
}

impl Drop for QueueTable {
    fn drop(&mut self) {
        let own: usize = self.claimants.values().map(|claimant| claimant.bytes).sum();
        self.total_bytes.update(|bytes| bytes - own);
    }
}

#[cfg(test)]
mod tests;
