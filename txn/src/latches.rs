//! Latches: the right to decide about a key. A command takes the latches of all its keys in one
//! step, in the order in which commands come, so that two commands never wait for each other. It
//! keeps them until its writes are applied.
//!
//! A command whose writes are decided and not applied yet is *in flight*. Readers at or above its
//! timestamp wait for it.
//!
//! One-phase commits share a latch, so that a key takes many commits in one write of the log. A
//! *successor* gets the latch as soon as all commands before it, its *predecessors*, are in flight.
//! It decides by the versions that they write. The driver has to keep three rules:
//! - It applies a successor only if its predecessors were applied.
//! - It does not propose a successor that [is outdated](LatchGuard::is_outdated).
//! - It gives no answer that rests on their versions before they are applied.
//!
//! [Inquiries](Command::inquires_about) share a latch with the one-phase commits and the inquiries
//! of other transactions. They have no predecessors and are none, because they read and write only
//! their own transaction's records. An inquiry that finds a lock of its transaction may change that
//! lock, so nobody follows it.
//!
//! The cleanup of an async commit is a predecessor too, for commands of other transactions that
//! lock or change its keys. The third rule does not apply to it: it only writes down an outcome
//! that is durable already. For the same reason, readers of its keys do not wait for it.
//!
//! A latch belongs to a hash of 64 bits. If two keys had the same hash, their commands would only
//! wait for each other. A read of a range takes time in proportion to the commands in flight.
//!
//! Commands that lock a key have no successors: the facts would need the locks in flight too, and
//! the next owner could read a value that never commits.

mod claim;
mod invariants;

use self::claim::{Claim, Progress};
use crate::Key;
use crate::command::{Command, Ended, Facts};
use crate::key::head;
use crate::read::{Fate, KnownTransactions};
use bytes::Bytes;
use foldhash::fast::RandomState;
use pinion_types::Timestamp;
use pinion_types::map::{Entry, HashMap};
use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::hash::BuildHasher as _;
use std::ops::{Deref, Range};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// Latches and commands in flight that an idle region keeps memory for.
const LATCHES_KEPT: usize = 224;
const IN_FLIGHT_KEPT: usize = 64;
/// Successors of one latch at most. Too small: a hot key takes few commits in a write of the log.
/// Too large: each new successor is compared with many.
const SUCCESSORS_MAX: usize = 128;

/// The latches of a region's leader. Clones are the same latches.
#[derive(Clone, Default)]
pub struct Latches(Rc<RefCell<LatchTable>>);

#[derive(Default)]
struct LatchTable {
    /// Its seed is random, because callers choose the keys. No order depends on it, so the
    /// simulator still replays a run.
    hasher: RandomState,
    /// The first command that has each latch.
    owners: HashMap<u64, Rc<Claim>>,
    /// No queue is empty.
    queues: HashMap<u64, LatchQueue>,
    /// The commands that are in flight, in no order.
    in_flight: Vec<InFlight>,
    /// The [number](Claim::number) of the latest command.
    last_number: u64,
}

/// The commands that came after the owner of a latch, in their order.
#[derive(Default)]
struct LatchQueue {
    claims: VecDeque<Rc<Claim>>,
    /// How many commands at the front share the latch with its owner. The others wait.
    successors: usize,
}

/// A command in flight, with the [`head`] of its first key and of its last one.
struct InFlight {
    first: u128,
    last: u128,
    claim: Rc<Claim>,
}

impl LatchQueue {
    fn position(&self, claim: &Claim) -> Option<usize> {
        self.claims.binary_search_by_key(&claim.number.get(), |other| other.number.get()).ok()
    }
}

impl LatchTable {
    fn latch_of(&self, key: &Key) -> u64 {
        self.hasher.hash_one(key)
    }

    /// Gives a latch to a command, or puts the command at the end of its queue. Returns whether
    /// another command owns the latch.
    fn claim(&mut self, latch: u64, claim: &Rc<Claim>) -> bool {
        match self.owners.entry(latch) {
            Entry::Vacant(free) => drop(free.insert(claim.clone())),
            Entry::Occupied(taken) if Rc::ptr_eq(taken.get(), claim) => {}
            Entry::Occupied(_) => {
                let queue = &mut self.queues.entry(latch).or_default().claims;
                if !queue.back().is_some_and(|last| Rc::ptr_eq(last, claim)) {
                    queue.push_back(claim.clone());
                    claim.missing.update(|missing| missing + 1);
                    // Only this command can be admitted now, and its task is running.
                    drop(self.admit_successor(latch));
                }
                return true;
            }
        }
        false
    }

    /// The owner of a latch and its successors, in their order.
    fn holders(&self, latch: u64) -> impl DoubleEndedIterator<Item = &Rc<Claim>> {
        let successors =
            self.queues.get(&latch).map(|queue| queue.claims.range(..queue.successors));
        self.owners.get(&latch).into_iter().chain(successors.into_iter().flatten())
    }

    /// Lets the first command that waits for a latch share it, if it may. Returns its task if it
    /// has all its latches now.
    fn admit_successor(&mut self, latch: u64) -> Option<Waker> {
        let queue = self.queues.get(&latch).filter(|queue| queue.successors < SUCCESSORS_MAX)?;
        let next = queue.claims.get(queue.successors)?;
        if !self.holders(latch).rev().all(|it| next.may_follow(it) || next.may_follow_cleanup(it)) {
            return None;
        }
        let task = next.grant();
        self.queues.entry(latch).and_modify(|queue| queue.successors += 1);
        task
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
        // The first command of the queue becomes the owner.
        let index = if is_owner { 0 } else { queue.position(claim)? };
        let removed = queue.claims.remove(index)?;
        let was_successor = index < queue.successors;
        queue.successors -= usize::from(was_successor);
        if queue.claims.is_empty() {
            self.queues.remove(&latch);
        }
        if is_owner {
            owner.insert(removed);
            if !was_successor {
                return owner.get().grant();
            }
        }
        self.admit_successor(latch)
    }

    /// A command in flight that a reader of a key has to wait for.
    fn write_before_read(&self, key: &Key, at: Timestamp) -> Option<&Rc<Claim>> {
        self.holders(self.latch_of(key)).find(|it| it.may_commit_by(at) && it.ended.get().is_none())
    }

    /// The last command in flight that writes a key.
    fn last_writer(&self, key: &Key) -> Option<&Rc<Claim>> {
        self.holders(self.latch_of(key))
            .rfind(|it| it.version(key).is_some() || it.ended_on(key).is_some())
    }
}

impl Latches {
    /// Takes the latches of a command's keys as soon as it may have all of them. A caller that
    /// drops the future leaves the queue.
    pub fn acquire<C: Command>(
        &self,
        command: &C,
    ) -> impl Future<Output = LatchGuard> + use<'_, C> {
        let claim = Claim::new(command.keys().cloned(), command.one_phase());
        claim.follows_cleanups_as.set(command.follows_cleanups_as());
        claim.inquires_about.set(command.inquires_about());
        self.wait_for(claim)
    }

    async fn wait_for(&self, claim: Rc<Claim>) -> LatchGuard {
        let mut has_queued = false;
        {
            let mut table = self.0.borrow_mut();
            table.last_number += 1;
            claim.number.set(table.last_number);
            table.owners.reserve(claim.keys.len());
            for key in &claim.keys {
                let latch = table.latch_of(key);
                has_queued |= table.claim(latch, &claim);
            }
        }
        let mut guard = LatchGuard { latches: self.clone(), claim, predecessors: Vec::new() };
        poll_fn(|context| {
            if guard.claim.missing.get() == 0 {
                return Poll::Ready(());
            }
            guard.claim.task.set(Some(context.waker().clone()));
            Poll::Pending
        })
        .await;
        if has_queued && guard.claim.inquires_about.get().is_none() {
            let table = self.0.borrow();
            let of = |(index, key)| Some((index, table.last_writer(key)?.clone()));
            guard.predecessors = guard.claim.keys.iter().enumerate().filter_map(of).collect();
        }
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

    /// The same for one key. It does not wait for a cleanup whose outcome others may rely on: until
    /// that is applied, the reader meets the lock.
    pub fn wait_for_write(&self, key: &Key, at: Timestamp) -> impl Future<Output = bool> {
        self.wait_while(move |table| table.write_before_read(key, at))
    }

    /// Whether [`Self::wait_for_write`] would wait at any timestamp.
    pub fn holds_up_reads(&self, key: &Key) -> bool {
        self.0.borrow().write_before_read(key, Timestamp::MAX).is_some()
    }

    /// Returns `known` with the outcomes that cleanups in flight are writing on `keys`.
    pub fn add_outcomes<'a>(
        &self,
        known: &'a KnownTransactions,
        keys: &[Key],
    ) -> Cow<'a, KnownTransactions> {
        let (table, mut known) = (self.0.borrow(), Cow::Borrowed(known));
        // A cleanup is nobody's successor, so it owns its latches.
        let ended_on = |key| table.owners.get(&table.latch_of(key))?.ended_on(key);
        for Ended { start_ts, commit_ts } in keys.iter().filter_map(ended_on) {
            let fate = commit_ts.map_or(Fate::NotUntil(Timestamp::MAX), Fate::Committed);
            known.to_mut().add_beyond_bound(start_ts, fate);
        }
        known
    }

    /// Waits for as long as `find` finds a command in flight.
    fn wait_while(
        &self,
        find: impl Fn(&LatchTable) -> Option<&Rc<Claim>>,
    ) -> impl Future<Output = bool> {
        let mut has_waited = false;
        poll_fn(move |context: &mut Context<'_>| match find(&self.0.borrow()) {
            None => Poll::Ready(has_waited),
            Some(claim) => {
                claim.waiting.borrow_mut().push(context.waker().clone());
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
    /// The index of each key that was in flight when the command got its latches, and the last
    /// command that wrote it.
    predecessors: Vec<(usize, Rc<Claim>)>,
}

impl LatchGuard {
    /// Replaces the newest versions in the command's facts by those of its predecessors.
    pub fn add_versions_in_flight<V>(&self, facts: &mut [Facts<V>])
    where
        V: Deref<Target = [u8]> + From<Vec<u8>>,
    {
        for (index, predecessor) in &self.predecessors {
            if let Some(ended) = predecessor.ended.get() {
                facts[*index].clean_up(ended);
                continue;
            }
            let version = predecessor.version(&self.claim.keys[*index]);
            let version = version.expect("a predecessor writes the key");
            match predecessor.has_value_records.get() {
                true => facts[*index].set_newest_apart(version),
                false => facts[*index].set_newest(version),
            }
        }
    }

    /// Whether a predecessor has ended without being applied. Then the command must begin again.
    pub fn is_outdated(&self) -> bool {
        self.predecessors.iter().any(|(_, other)| other.progress.get() == Progress::Failed)
    }

    /// Releases the latches of a command that writes nothing. Then waits until its predecessors
    /// have ended, and returns whether all were applied. Cleanups do not count.
    pub async fn release(mut self) -> bool {
        let predecessors = std::mem::take(&mut self.predecessors);
        drop(self);
        for (_, predecessor) in predecessors {
            if predecessor.ended.get().is_none() && !predecessor.wait_until_applied().await {
                return false;
            }
        }
        true
    }

    /// Notes that the command's writes are applied. Otherwise it has failed when the guard ends.
    pub fn set_applied(&self) {
        self.claim.progress.set(Progress::Applied);
    }

    /// Whether another command wants one of these latches, or shares one.
    pub fn is_wanted(&self) -> bool {
        let table = self.latches.0.borrow();
        self.claim.keys.iter().any(|key| table.queues.contains_key(&table.latch_of(key)))
    }

    /// Tells successors of the command's [computed values](Command::computed_values).
    pub fn set_computed(&self, values: Vec<(usize, Bytes)>) {
        self.claim.computed.get_or_init(|| values);
    }

    /// Lets other commands follow an inquiry, unless its facts have a lock of its transaction.
    pub fn note_locks<V: Deref<Target = [u8]>>(&self, facts: &[Facts<V>]) {
        let has_no_lock = |start_ts| !facts.iter().any(|there| there.is_own(start_ts));
        self.claim.keeps_locks.set(self.claim.inquires_about.get().is_some_and(has_no_lock));
    }

    /// Tells successors whether the command's large values have records of their own.
    pub fn set_value_records(&self, has_value_records: bool) {
        self.claim.has_value_records.set(has_value_records);
    }

    /// Marks the command's writes as in flight: they may commit at `commit_ts` or later. The mark
    /// ends with the guard. `ended` is the result of [`Command::ended`].
    pub fn set_in_flight(&self, commit_ts: Timestamp, ended: Option<Ended>) {
        let claim = &self.claim;
        claim.ended.set(ended);
        assert!(claim.commit_ts.replace(Some(commit_ts)).is_none(), "a command is decided once");
        let mut table = self.latches.0.borrow_mut();
        claim.index.set(table.in_flight.len());
        let ends = [claim.keys.first(), claim.keys.last()];
        let [first, last] = ends.map(|key| key.map_or(0, |key| head(key.stored())));
        table.in_flight.push(InFlight { first, last, claim: claim.clone() });
        if table.queues.is_empty() {
            return;
        }
        let admit = |key| {
            let latch = table.latch_of(key);
            table.admit_successor(latch)
        };
        let woken: Vec<_> = claim.keys.iter().filter_map(admit).collect();
        drop(table);
        woken.into_iter().for_each(Waker::wake);
    }
}

impl Drop for LatchGuard {
    fn drop(&mut self) {
        let mut woken = self.claim.waiting.take();
        if self.claim.progress.get() == Progress::Open {
            self.claim.progress.set(Progress::Failed);
        }
        let mut table = self.latches.0.borrow_mut();
        if self.claim.commit_ts.get().is_some() {
            let index = self.claim.index.get();
            table.in_flight.swap_remove(index);
            if let Some(moved) = table.in_flight.get(index) {
                moved.claim.index.set(index);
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
mod tests;
