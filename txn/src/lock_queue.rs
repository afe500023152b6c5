//! Pessimistic locks in the memory of a region's leader, and the queues for them.
//!
//! A key has one *owner*. Other transactions get it in the order in which they asked, and only the
//! next one is woken. A *writer* is a commit that has not asked for the lock. Between two owners,
//! all writers that are waiting get a turn.
//!
//! A *holder* is a waiter that has other locks. Holders go first, because the queues of their keys
//! stand still while they wait.
//!
//! The locks only prevent conflicts. Isolation rests on the check at prewrite, so a lock may be
//! lost at any time: with the leadership, or because its client is silent.
//!
//! Times are milliseconds of the driver's monotonic clock. Nothing here runs by itself: a caller
//! that waits must ask again now and then, and that ends what has expired.

mod invariants;

use crate::Key;
use pinion_types::{LockInfo, Timestamp};
use std::cell::{Cell, RefCell};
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

/// The answer to a request for a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acquired {
    /// The transaction owns the key.
    Yes,
    /// It is in the queue, behind this owner; `None` while writers have their turn.
    Queued(Option<Timestamp>),
    /// It has given up its locks before.
    Ended,
}

#[derive(Default)]
struct QueueTable {
    queues: BTreeMap<Key, KeyQueue>,
    claimants: BTreeMap<Timestamp, Claimant>,
    ended: VecDeque<Timestamp>,
    last_ticket: u64,
    next_sweep_ms: u64,
    /// Bytes of the locks of all regions that share the count.
    total_bytes: Rc<Cell<usize>>,
}

/// Who has a key, and who wants it. It has an owner or admitted writers.
#[derive(Default)]
struct KeyQueue {
    owner: Option<Timestamp>,
    holders: VecDeque<Timestamp>,
    waiting: VecDeque<Timestamp>,
    /// How many holders have passed the front of `waiting`.
    passes: u8,
    writers: BTreeMap<u64, Waker>,
    admitted: BTreeSet<u64>,
}

/// A transaction that has locks or waits for one.
#[derive(Default)]
struct Claimant {
    /// The keys that it owns or waits for.
    keys: BTreeSet<Key>,
    bytes: usize,
    ends_ms: u64,
    /// The key that it has asked for and not been told of, and until when it keeps its position.
    wanted: Option<(Key, u64, Waker)>,
}

/// A writer's ticket for a key. Once [admitted](LockQueues::obstacle), it holds up the next owner
/// until it is dropped.
pub struct WriterTicket {
    queues: LockQueues,
    key: Key,
    number: u64,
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
    /// comes. A transaction waits for one key at a time. `is_holder` says that it has other locks.
    pub fn acquire(
        &self,
        start_ts: Timestamp,
        is_holder: bool,
        key: &Key,
        now_ms: u64,
        task: &Waker,
    ) -> Acquired {
        let mut table = self.0.borrow_mut();
        if now_ms >= table.next_sweep_ms {
            table.sweep(now_ms);
        }
        if !table.claimants.contains_key(&start_ts) && table.ended.contains(&start_ts) {
            return Acquired::Ended;
        }
        table.claim(start_ts, is_holder, key, now_ms, task);
        table.expire_owners(key, now_ms);
        let owner = table.queues.get(key).and_then(|queue| queue.owner);
        if owner != Some(start_ts) {
            return Acquired::Queued(owner);
        }
        let claimant = table.claimants.get_mut(&start_ts).expect("it has just claimed a key");
        claimant.wanted.take_if(|(wanted, ..)| wanted == key);
        Acquired::Yes
    }

    /// How many holders wait for a key.
    pub fn holders_waiting(&self, key: &Key) -> usize {
        self.0.borrow().queues.get(key).map_or(0, |queue| queue.holders.len())
    }

    /// Prolongs the locks of a transaction.
    pub fn renew(&self, start_ts: Timestamp, now_ms: u64) {
        if let Some(claimant) = self.0.borrow_mut().claimants.get_mut(&start_ts) {
            claimant.ends_ms = now_ms + LOCK_MS;
        }
    }

    /// Passes on the keys that a transaction has written.
    pub fn release<'a>(&self, start_ts: Timestamp, keys: impl Iterator<Item = &'a Key>) {
        let mut table = self.0.borrow_mut();
        if table.claimants.contains_key(&start_ts) {
            keys.for_each(|key| table.release(start_ts, key));
        }
    }

    /// Passes on all keys of a transaction, and refuses its later requests.
    pub fn end(&self, start_ts: Timestamp) {
        let mut table = self.0.borrow_mut();
        table.release_all(start_ts);
        if table.ended.len() == ENDED_MAX {
            table.ended.pop_front();
        }
        table.ended.push_back(start_ts);
    }

    /// Ends all locks and positions that have expired.
    pub fn sweep(&self, now_ms: u64) {
        self.0.borrow_mut().sweep(now_ms);
    }

    /// Whether no key is locked or wanted.
    pub fn is_empty(&self) -> bool {
        self.0.borrow().queues.is_empty()
    }

    /// Whether a transaction would get a key without waiting.
    pub fn is_free_for(&self, start_ts: Timestamp, key: &Key, now_ms: u64) -> bool {
        let mut table = self.0.borrow_mut();
        table.expire_owners(key, now_ms);
        table.queues.get(key).is_none_or(|queue| queue.owner == Some(start_ts))
    }

    /// The first lock on `keys` that a commit of this transaction must not pass.
    pub fn obstacle<'a>(
        &self,
        start_ts: Timestamp,
        mut keys: impl Iterator<Item = &'a Key>,
        ticket: Option<&WriterTicket>,
        now_ms: u64,
    ) -> Option<LockInfo> {
        let mut table = self.0.borrow_mut();
        keys.find_map(|key| {
            table.expire_owners(key, now_ms);
            let queue = table.queues.get(key)?;
            let is_admitted = ticket.is_some_and(|ticket| queue.admitted.contains(&ticket.number));
            let owner = queue.owner.or_else(|| queue.any_waiter())?;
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
        if let Some(queue) = table.queues.get_mut(&key) {
            queue.writers.insert(number, Waker::noop().clone());
        }
        WriterTicket { queues: self.clone(), key, number }
    }
}

impl WriterTicket {
    /// Whether the writer's turn has come. If not, `task` is woken when it does.
    pub fn has_come(&self, now_ms: u64, task: &Waker) -> bool {
        let mut table = self.queues.0.borrow_mut();
        table.expire_owners(&self.key, now_ms);
        let queue = table.queues.get_mut(&self.key);
        let waker = queue.and_then(|queue| queue.writers.get_mut(&self.number));
        waker.map(|waker| waker.clone_from(task)).is_none()
    }
}

impl Drop for WriterTicket {
    fn drop(&mut self) {
        let mut table = self.queues.0.borrow_mut();
        let Some(queue) = table.queues.get_mut(&self.key) else { return };
        queue.writers.remove(&self.number);
        if queue.admitted.remove(&self.number) && queue.admitted.is_empty() {
            let are_writers_next = queue.any_waiter().is_none();
            table.pass_on(&self.key, are_writers_next);
        }
    }
}

impl KeyQueue {
    fn any_waiter(&self) -> Option<Timestamp> {
        self.holders.front().or(self.waiting.front()).copied()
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

impl QueueTable {
    fn claim(
        &mut self,
        start_ts: Timestamp,
        is_holder: bool,
        key: &Key,
        now_ms: u64,
        task: &Waker,
    ) {
        let claimant = self.claimants.entry(start_ts).or_default();
        claimant.ends_ms = now_ms + LOCK_MS;
        let is_new = claimant.keys.insert(key.clone());
        if is_new {
            claimant.bytes += LockQueues::bytes_of_key(key);
            self.total_bytes.update(|bytes| bytes + LockQueues::bytes_of_key(key));
        } else if claimant.wanted.as_ref().is_none_or(|(wanted, ..)| wanted != key) {
            // It has the key from an earlier call, and may be queued for a later key.
            return;
        }
        let before = claimant.wanted.replace((key.clone(), now_ms + POSITION_MS, task.clone()));
        if !is_new {
            return;
        }
        let queue = self.queues.entry(key.clone()).or_default();
        match queue.owner.is_none() && queue.admitted.is_empty() {
            true => queue.owner = Some(start_ts),
            false if is_holder => queue.holders.push_back(start_ts),
            false => queue.waiting.push_back(start_ts),
        }
        if let Some((other, ..)) = before {
            self.release(start_ts, &other);
        }
    }

    /// Takes a transaction's lock of a key away, or its position in the queue.
    fn release(&mut self, start_ts: Timestamp, key: &Key) {
        let Some(claimant) = self.claimants.get_mut(&start_ts) else { return };
        if !claimant.keys.remove(key) {
            return;
        }
        claimant.wanted.take_if(|(wanted, ..)| wanted == key);
        claimant.bytes -= LockQueues::bytes_of_key(key);
        self.total_bytes.update(|bytes| bytes - LockQueues::bytes_of_key(key));
        if claimant.keys.is_empty() {
            self.claimants.remove(&start_ts);
        }
        let queue = self.queues.get_mut(key).expect("a claimed key has a queue");
        match queue.owner.take_if(|owner| *owner == start_ts) {
            Some(_) => self.pass_on(key, true),
            None => {
                queue.holders.retain(|waiting| *waiting != start_ts);
                queue.waiting.retain(|waiting| *waiting != start_ts);
            }
        }
    }

    fn release_all(&mut self, start_ts: Timestamp) {
        while let Some(key) = self.claimants.get(&start_ts).and_then(|it| it.keys.first().cloned())
        {
            self.release(start_ts, &key);
        }
    }

    /// Gives a key that nobody has to those who are next.
    fn pass_on(&mut self, key: &Key, are_writers_next: bool) {
        let queue = self.queues.get_mut(key).expect("the key was just given up");
        if are_writers_next && !queue.writers.is_empty() {
            for (number, task) in std::mem::take(&mut queue.writers) {
                queue.admitted.insert(number);
                task.wake();
            }
        } else if let Some(next) = queue.take_next() {
            queue.owner = Some(next);
            if let Some((.., task)) = &self.claimants[&next].wanted {
                task.wake_by_ref();
            }
        } else {
            self.queues.remove(key);
        }
    }

    /// Ends what has expired of a transaction. Returns whether there was anything.
    fn expire(&mut self, start_ts: Timestamp, now_ms: u64) -> bool {
        let Some(claimant) = self.claimants.get(&start_ts) else { return false };
        match &claimant.wanted {
            _ if claimant.ends_ms <= now_ms => self.release_all(start_ts),
            Some((key, ends_ms, _)) if *ends_ms <= now_ms => self.release(start_ts, &key.clone()),
            _ => return false,
        }
        true
    }

    fn expire_owners(&mut self, key: &Key, now_ms: u64) {
        while let Some(owner) = self.queues.get(key).and_then(|queue| queue.owner)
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
