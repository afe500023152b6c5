//! How a transaction commits.
//!
//! | path | when | round trips |
//! | --- | --- | --- |
//! | one-phase commit | all keys are in one region, and few or of a load | 1 |
//! | async commit | up to 256 keys, whose bytes fit a lock | 1 |
//! | two-phase commit | more | 2 |
//! | the same, with validation | serializable, with reads that it does not write; leases | 3 |
//!
//! The path is chosen before the first prewrite, and stays, with one exception: a one-phase commit
//! whose region was split has written nothing, and goes on by another path.
//!
//! The client says that a transaction is aborted only if it can never commit: a rollback record
//! stands on one of its keys, or every prewrite of one of them was refused.

mod abort;
mod blocked;
mod outcome;
mod quota;
mod refresh;
mod start;

use super::batches::Commit;
use super::read::ReadSet;
use super::region::RegionPart;
use super::{Transaction, TxnClient, value_len};
use crate::call::{Admitted, Retry};
use crate::routing::{Entry, Failure, Pause};
use crate::{ClientError, Error};
use bytes::Bytes;
use futures_util::future::{Either, LocalBoxFuture, select};
use futures_util::{StreamExt as _, stream};
use pinion_capnp::txn::InRegion;
use pinion_runtime::{Instant, boxed, now};
use pinion_txn::command::{self, CommitPath, ComputedPrewrite, Prewritten};
use pinion_txn::{Key, Mutation};
use pinion_types::{LockInfo, Refusal, Timestamp, TxnRefusal};
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

/// Keys of a one-phase or an async commit at most.
pub(super) const KEYS_AT_ONCE_MAX: usize = 256;
/// Bytes of keys and values of a one-phase commit at most: they are one entry of the log, with the
/// versions that they replace.
const ONE_PHASE_BYTES_MAX: usize = 2 << 20;
/// Bytes of an async commit's keys at most: the primary key's lock lists them.
const ASYNC_KEY_BYTES_MAX: usize = 4 << 10;
/// Bytes of changes that one prewrite carries at most: they fit an entry of the smallest log.
const CHUNK_BYTES_MAX: usize = 128 << 10;
/// How long a transaction lives without a sign of its client.
const TTL_MS: u64 = 3000;
/// How often a client sends a heartbeat while it commits.
const HEARTBEAT_EVERY: Duration = Duration::from_secs(1);
/// Calls of a large commit under way at most.
pub(super) const CALLS_MAX: usize = 16;

/// A commit under way. The futures of its rare steps are boxed, so that its own is small.
struct Committer<'a> {
    txns: &'a TxnClient,
    transaction: &'a Transaction,
    retry: Retry,
    path: CommitPath,
    primary: Key,
    /// The snapshot; it moves when what was read is still valid later. `None` if nothing was read.
    read_ts: Option<Timestamp>,
    observed_ts: Timestamp,
    /// The commit's timestamp is at least this.
    min_commit_ts: Timestamp,
    /// Whether the transaction may be committed though no answer has said so.
    is_doubtful: bool,
    /// Whether a prewrite that locks keys was sent.
    may_have_locks: &'a Cell<bool>,
    reads_to_validate: Option<Box<ReadSet>>,
    /// A key that a quota has kept it from locking.
    over_quota: Option<Box<Key>>,
    /// The refusals of the quotas whose prefixes it shrinks.
    waived: Vec<Refusal>,
    /// The last lock that was in its way.
    waited_for: Option<Box<LockInfo>>,
    /// How often a conflict has moved its snapshot.
    refreshes: u8,
}

/// The answer to a prewrite.
pub(super) type PrewriteAnswer = Result<Result<Prewritten, TxnRefusal>, Failure>;
/// What a prewrite named, and its answer.
type Answered = (Vec<Mutation>, PrewriteAnswer);

/// The outcome of a round of prewrites.
enum PrewriteRound {
    /// The transaction is committed.
    Committed(Timestamp),
    /// These are not locked yet.
    Left(Vec<Mutation>, Option<Failure>),
    /// Others have changed a key since the snapshot.
    Conflict(Vec<Mutation>, TxnRefusal),
    /// A quota has refused some of these, which are not locked yet.
    OverQuota(Vec<Mutation>, Refusal),
    /// The transaction cannot commit any more.
    Refused(TxnRefusal),
}

impl<'a> Committer<'a> {
    fn new(transaction: &'a Transaction, commit: &Commit, may_have_locks: &'a Cell<bool>) -> Self {
        let mut retry = transaction.snapshot.retry();
        retry.deadline = commit.deadline;
        Self {
            txns: transaction.snapshot.txns(),
            transaction,
            retry,
            path: CommitPath::OnePhase,
            primary: primary_of(&commit.mutations).clone(),
            read_ts: commit.read_ts,
            observed_ts: commit.observed_ts,
            min_commit_ts: Timestamp::ZERO,
            is_doubtful: false,
            may_have_locks,
            reads_to_validate: None,
            over_quota: None,
            waived: Vec::new(),
            waited_for: None,
            refreshes: 0,
        }
    }

    /// The region for a one-phase commit of these sorted changes, if it is known already.
    fn only_region(&self, mutations: &[Mutation]) -> Option<Rc<Entry>> {
        let entry = self.txns.router().cache().find(mutations.first()?.key.stored())?;
        let has_all = entry.region.contains(mutations.last()?.key.stored());
        (has_all && self.fits_one_phase(mutations.len())).then_some(entry)
    }

    fn fits_one_phase(&self, keys: usize) -> bool {
        keys <= KEYS_AT_ONCE_MAX
            && self.transaction.size.get().bytes <= ONE_PHASE_BYTES_MAX
            && !self.validates()
    }

    /// Commits all changes of the transaction. `first` has the answers to a round of prewrites, if
    /// one was sent. Boxed, so that crates which commit do not compile all of this again.
    fn go_on(
        &mut self,
        mutations: Vec<Mutation>,
        first: Vec<Answered>,
    ) -> LocalBoxFuture<'_, Result<Timestamp, Error>> {
        boxed(|| async move {
            let primary = self.primary.clone();
            let heartbeats =
                send_heartbeats(self.txns, self.transaction, primary, self.may_have_locks);
            let Either::Left((committed, _)) =
                select(pin!(self.run(mutations, first)), pin!(heartbeats)).await;
            committed.map_err(Error::in_transaction)
        })
    }

    async fn run(
        &mut self,
        mutations: Vec<Mutation>,
        mut first: Vec<Answered>,
    ) -> Result<Timestamp, Error> {
        let keys: Vec<Key> = mutations.iter().map(|mutation| mutation.key.clone()).collect();
        let effects: Vec<_> = mutations.iter().map(quota::Effect::of).collect();
        let mut left = mutations;
        let start = self.txns.held_cleanups.begin_commit();
        while !left.is_empty() {
            let round = match first.is_empty() {
                false => self.judge(std::mem::take(&mut first)).await,
                true => match self.part(&mut left, &keys).await {
                    Ok(parts) => self.prewrite(parts).await,
                    Err(failure) => PrewriteRound::Left(left.clone(), Some(failure)),
                },
            };
            match round {
                PrewriteRound::Committed(commit_ts) => return Ok(commit_ts),
                PrewriteRound::Refused(refusal) => return self.give_up(&keys, refusal).await,
                // One entry of the region's log does not take all of it. Nothing was written.
                PrewriteRound::Left(
                    rest,
                    Some(Failure::Final(Error::Refused(Refusal::TooLarge { .. }))),
                ) if self.path == CommitPath::OnePhase && self.fits_one_phase(keys.len()) => {
                    left = rest;
                    self.path = self.choose_path(usize::MAX, &keys);
                }
                PrewriteRound::Left(rest, failure) => {
                    left = rest;
                    if let Some(failure) = failure
                        && let Err(late) = self.retry.after(failure).await
                    {
                        return self.end_late(&keys, late).await;
                    }
                }
                PrewriteRound::Conflict(rest, refusal) => {
                    left = rest;
                    if !Box::pin(self.refresh(&refusal)).await.unwrap_or(false) {
                        return self.give_up(&keys, refusal).await;
                    }
                    if let Err(error) = self.waive_again((&keys, &effects)).await {
                        return self.end_over_quota(&keys, &left[0].key, error).await;
                    }
                }
                PrewriteRound::OverQuota(rest, refusal) => {
                    left = rest;
                    if let Err(error) = self.waive(refusal, (&keys, &effects)).await {
                        return self.end_over_quota(&keys, &left[0].key, error).await;
                    }
                }
            }
        }
        if self.path == CommitPath::TwoPhase
            && let Err(refusal) = Box::pin(self.commit_primary()).await?
        {
            return self.give_up(&keys, refusal).await;
        }
        let start_ts = self.transaction.start_ts.get();
        let hold_max = self.txns.held_cleanups.end_commit(start);
        // Others probably wait in the queues of keys that were locked pessimistically.
        let hold_max = if self.transaction.locking.is_in_use() { Duration::ZERO } else { hold_max };
        self.txns.resolve_regions_within(hold_max, start_ts, Some(self.min_commit_ts), keys);
        Ok(self.min_commit_ts)
    }

    /// Groups the changes by region, and chooses how to commit before the first are sent. After a
    /// failure, `left` still has all changes.
    async fn part(
        &mut self,
        left: &mut Vec<Mutation>,
        keys: &[Key],
    ) -> Result<Vec<RegionPart<Mutation>>, Failure> {
        let first = self.txns.router().locate(left[0].key.stored()).await?;
        let parts = match left.iter().all(|there| first.region.contains(there.key.stored())) {
            true => vec![(first, std::mem::take(left))],
            false => self.txns.part_by_region(left.clone(), |there| there.key.stored()).await?,
        };
        if self.path == CommitPath::OnePhase {
            self.path = self.choose_path(parts.len(), keys);
        }
        Ok(parts)
    }

    fn choose_path(&self, regions: usize, keys: &[Key]) -> CommitPath {
        let is_bulk = self.transaction.is_bulk.get() && !self.validates();
        if regions == 1 && (is_bulk || self.fits_one_phase(keys.len())) {
            return CommitPath::OnePhase;
        }
        let is_few = keys.len() <= KEYS_AT_ONCE_MAX && !self.validates();
        is_few
            .then(|| async_path(keys.iter(), &self.primary))
            .flatten()
            .unwrap_or(CommitPath::TwoPhase)
    }

    /// Sends one round of prewrites, to all regions at the same time. The primary key goes first:
    /// heartbeats are for its lock.
    async fn prewrite(&mut self, mut parts: Vec<RegionPart<Mutation>>) -> PrewriteRound {
        parts.sort_by_key(|(entry, _)| !entry.region.contains(self.primary.stored()));
        self.may_have_locks.set(self.path != CommitPath::OnePhase);
        let mut calls = Vec::new();
        for (entry, mutations) in parts {
            for mutations in self.chunks(mutations) {
                calls.push((entry.clone(), self.command(mutations)));
            }
        }
        let answers = if let [_] = calls.as_slice() {
            vec![self.send(calls.remove(0)).await]
        } else {
            // The prewrites of a small transaction start together, and so share their calls.
            let keys = calls.iter().map(|(_, prewrite)| prewrite.mutations.len()).sum();
            let at_once = if self.fits_one_phase(keys) { KEYS_AT_ONCE_MAX } else { CALLS_MAX };
            let calls = stream::iter(calls).map(|call| self.send(call));
            calls.buffer_unordered(at_once).collect().await
        };
        self.judge(answers).await
    }

    /// The prewrite of some changes.
    fn command(&self, mutations: Vec<Mutation>) -> command::Prewrite {
        let path = path_of_part(&self.path, &self.primary, &mutations);
        command::Prewrite {
            start_ts: self.transaction.start_ts.get(),
            read_ts: self.read_ts,
            observed_ts: self.observed_ts,
            primary: self.primary.clone(),
            ttl_ms: ttl_ms(self.transaction.begun.get()),
            mutations,
            path,
        }
    }

    /// Sends a prewrite once.
    async fn send(&self, (entry, command): (Rc<Entry>, command::Prewrite)) -> Answered {
        let mut counted = Admitted::default();
        if let Some(core) = self.txns.router().leading_core(&entry) {
            self.txns.release_cleanups(core);
            if self.read_ts.is_some() {
                counted = self.txns.calls.count_commit(core);
            }
        }
        let lock_wait = self.transaction.options.lock_wait;
        let mut header = self.txns.txn_header(&entry, &self.retry, lock_wait);
        header.observed_ts = self.observed_ts;
        self.transaction.complete_report(&mut header.report);
        header.shrunk_prefixes = self.shrunk_prefixes();
        let call = InRegion { header, command };
        // Each call judges by itself how long its answer takes.
        let retry = self.retry.clone();
        let answer = match self.has_computed(&call.command) {
            true => boxed(|| self.send_computed(&entry, &call, &retry)).await,
            false => boxed(|| self.txns.try_prewrite(&entry, &call, &retry)).await,
        };
        if matches!(answer, Ok(Ok(_))) {
            counted.answer(self.whole_time());
        }
        (call.command.mutations, answer)
    }

    /// The time of the whole transaction, of which the commit has only the rest.
    fn whole_time(&self) -> Duration {
        self.retry.deadline.since(self.transaction.arrived)
    }

    /// Whether a prewrite has computed changes, or keys whose locks the caller relies on.
    fn has_computed(&self, prewrite: &command::Prewrite) -> bool {
        let computed = self.transaction.computed.borrow();
        let owned = self.transaction.locking.promised.borrow();
        let is_named =
            |it: &Mutation| computed.contains_key(&it.key) || owned.contains_key(&it.key);
        computed.len() + owned.len() > 0 && prewrite.mutations.iter().any(is_named)
    }

    async fn send_computed(
        &self,
        entry: &Rc<Entry>,
        InRegion { header, command }: &InRegion<command::Prewrite>,
        retry: &Retry,
    ) -> PrewriteAnswer {
        let ask = async |connection: &pinion_capnp::Client| {
            // Finding the leader may have taken all the time.
            if now() >= retry.deadline {
                return Err(Refusal::TimedOut.into());
            }
            let command =
                ComputedPrewrite::new(command.clone(), &self.transaction.computed.borrow());
            let command = command.with_owned(&self.transaction.locking.promised.borrow());
            connection.ask_txn(&InRegion { header: header.clone(), command }).await
        };
        match self.txns.calls.at_leader(entry, false, retry, ask).await? {
            Ok(Ok(prewritten)) => Ok(Ok(prewritten)),
            Ok(Err(no_result)) => Err(Failure::Final(Error::Compute(no_result))),
            Err(refusal) => Ok(Err(refusal)),
        }
    }

    /// The changes of a region in calls of bounded size.
    fn chunks(&self, mut mutations: Vec<Mutation>) -> Vec<Vec<Mutation>> {
        if self.path == CommitPath::OnePhase {
            return vec![mutations];
        }
        if let Some(index) = mutations.iter().position(|there| there.key == self.primary) {
            mutations.swap(0, index);
        }
        let mut chunks: Vec<Vec<Mutation>> = vec![Vec::new()];
        let mut bytes = 0;
        for mutation in mutations {
            let size = Commit::bytes_of(std::slice::from_ref(&mutation))
                + self.transaction.operation_bytes(&mutation.key);
            let last = chunks.last_mut().expect("there is one");
            if !last.is_empty()
                && (bytes + size > CHUNK_BYTES_MAX || last.len() >= KEYS_AT_ONCE_MAX)
            {
                chunks.push(Vec::new());
                bytes = 0;
            }
            bytes += size;
            chunks.last_mut().expect("there is one").push(mutation);
        }
        chunks
    }

    async fn judge(&mut self, answers: Vec<Answered>) -> PrewriteRound {
        let (mut left, mut failure, mut conflict) = (Vec::new(), None, None);
        let (mut blocked, mut by_quota) = (Vec::new(), None);
        for (mutations, answer) in answers {
            match answer {
                Ok(
                    Ok(Prewritten::Committed(commit_ts)) | Err(TxnRefusal::Committed(commit_ts)),
                ) => return PrewriteRound::Committed(commit_ts),
                Ok(Ok(Prewritten::Locked(min_commit_ts))) => {
                    self.min_commit_ts = self.min_commit_ts.max(min_commit_ts);
                }
                // The core's locks take all the memory that they may, and its own are the oldest:
                // younger transactions give way.
                Ok(Err(refusal @ TxnRefusal::Locked(_))) if self.is_own(&refusal) => {
                    let why = "the store has no memory for more locks: change fewer keys at once";
                    let why = ClientError::Refused(Refusal::invalid(why));
                    failure = Some(Failure::Again(why, Pause::Growing));
                    left.extend(mutations);
                }
                Ok(Err(TxnRefusal::Locked(lock))) => {
                    left.extend(mutations);
                    blocked.push(lock);
                }
                Ok(Err(refusal @ TxnRefusal::Conflict { .. })) => {
                    left.extend(mutations);
                    conflict = Some(refusal);
                }
                Ok(Err(refusal)) => return PrewriteRound::Refused(refusal),
                Err(Failure::Final(Error::Refused(refusal))) if refusal.quota().is_some() => {
                    left.extend(mutations);
                    by_quota = Some(refusal);
                }
                Err(why) => {
                    self.is_doubtful |= !self.was_shed(&why);
                    left.extend(mutations);
                    failure = Some(why);
                }
            }
        }
        // After a conflict, the commit would delete other values than those of its snapshot.
        if let Some(refusal) = by_quota.filter(|_| conflict.is_none()) {
            return PrewriteRound::OverQuota(left, refusal);
        }
        for lock in blocked {
            if let Err(refusal) = Box::pin(self.get_past(lock)).await {
                return PrewriteRound::Refused(refusal);
            }
        }
        match conflict {
            Some(refusal) => PrewriteRound::Conflict(left, refusal),
            None => PrewriteRound::Left(left, failure),
        }
    }

    /// Commits the primary key, which decides about a two-phase commit.
    async fn commit_primary(&mut self) -> Result<Result<(), TxnRefusal>, Error> {
        loop {
            if let Err(refusal) = self.validate().await {
                return Ok(Err(refusal));
            }
            self.is_doubtful = true;
            let commit = command::Commit {
                start_ts: self.transaction.start_ts.get(),
                commit_ts: self.min_commit_ts,
                keys: vec![self.primary.clone()],
            };
            let answer = self.txns.txn_at(self.primary.stored(), &mut self.retry, &commit).await;
            match answer {
                Ok(Ok(())) => return Ok(Ok(())),
                Ok(Err(TxnRefusal::CommitTsTooLow(lowest))) => self.min_commit_ts = lowest,
                Ok(Err(TxnRefusal::Committed(commit_ts))) => {
                    self.min_commit_ts = commit_ts;
                    return Ok(Ok(()));
                }
                Ok(Err(refusal)) => return Ok(Err(refusal)),
                Err(_) => return Err(self.undetermined()),
            }
        }
    }
}

/// The key for which a prewrite was refused, and which is therefore not locked.
pub(super) fn refused_key(refusal: &TxnRefusal) -> Option<Key> {
    match refusal {
        TxnRefusal::ConditionFailed(key)
        | TxnRefusal::RefreshFailed(key)
        | TxnRefusal::Conflict { key, .. }
        | TxnRefusal::Locked(LockInfo { key, .. }) => Some(Key::new(key)),
        _ => None,
    }
}

/// The key with the smallest value: its lock is the one that is read and renewed. Every lock has a
/// copy of it, so among many keys its own length counts too.
pub(super) fn primary_of(mutations: &[Mutation]) -> &Key {
    let are_many = mutations.len() > KEYS_AT_ONCE_MAX;
    let key_len = |key: &Key| if are_many { key.caller_len() } else { 0 };
    let smallest = mutations.iter().min_by_key(|it| key_len(&it.key) + value_len(&it.change));
    &smallest.expect("there are changes").key
}

/// The async commit of few keys, if they fit the primary key's lock.
pub(super) fn async_path<'a>(
    keys: impl Iterator<Item = &'a Key>,
    primary: &Key,
) -> Option<CommitPath> {
    let others = keys.filter(|key| *key != primary);
    let secondaries: Vec<Bytes> = others.map(|key| key.caller_key().into()).collect();
    let fits = secondaries.iter().map(Bytes::len).sum::<usize>() <= ASYNC_KEY_BYTES_MAX;
    fits.then_some(CommitPath::Async { secondaries })
}

/// The path that the prewrite of some changes names. Only the primary key's lock lists the others.
pub(super) fn path_of_part(path: &CommitPath, primary: &Key, part: &[Mutation]) -> CommitPath {
    match path {
        CommitPath::Async { .. } if part.iter().all(|it| it.key != *primary) => {
            CommitPath::Async { secondaries: Vec::new() }
        }
        path => path.clone(),
    }
}

/// For how long a transaction lives from its start on, if its client sends a heartbeat now.
pub(super) fn ttl_ms(begun: Instant) -> u64 {
    TTL_MS.saturating_add(u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX))
}

/// Keeps the locks of a transaction alive that takes long to commit. It must be polled after each
/// poll of the commit: nothing wakes it when `may_have_locks` is set.
async fn send_heartbeats(
    txns: &TxnClient,
    transaction: &Transaction,
    primary: Key,
    may_have_locks: &Cell<bool>,
) -> std::convert::Infallible {
    poll_fn(|_| if may_have_locks.get() { Poll::Ready(()) } else { Poll::Pending }).await;
    loop {
        let due = now() + HEARTBEAT_EVERY;
        txns.router().timer().until(due, std::future::pending::<()>()).await;
        let heartbeat = command::Heartbeat {
            start_ts: transaction.start_ts.get(),
            primary: primary.clone(),
            ttl_ms: ttl_ms(transaction.begun.get()),
        };
        let mut retry = Retry::new(HEARTBEAT_EVERY);
        // If none arrives, others end the transaction, and its commit finds that.
        drop(Box::pin(txns.txn_at(primary.stored(), &mut retry, &heartbeat)).await);
    }
}
