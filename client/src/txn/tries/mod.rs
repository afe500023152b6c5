//! Running a transaction until it commits.
//!
//! The first try is optimistic. Each later one first waits in the queues of the keys that the
//! earlier ones have used, in their order, so it cannot lose them to others again. The second try
//! leaves out those that were only read: all transactions may share such a key, and would run one
//! by one. Unless the transaction is serializable, all tries leave them out if they are many.

mod report;

use super::commit::{KEYS_AT_ONCE_MAX, refused_key};
use super::read::ReadSet;
use super::write::KEYS_MAX;
use super::{Size, Transaction, TxnClient, TxnOptions, TxnRange, WaitPolicy};
use crate::call::{Retry, not_admitted};
use crate::routing::{Failure, Pause};
use crate::{ClientError, Error};
use pinion_runtime::now;
use pinion_txn::Key;
use pinion_txn::lease::record::has_form;
use pinion_types::{Refusal, Timestamp, TxnRefusal};
use report::EarlierTries;
use std::collections::BTreeSet;
use std::mem::take;

/// Bytes of the keys that a try takes from the ranges of the one before, at most.
const RANGE_KEY_BYTES_MAX: usize = 2 << 20;

/// Bytes of earlier tries' keys beyond which a try that has used keys replaces them.
const EARLIER_BYTES_MAX: usize = 16 << 20;

/// Bytes of a try's reads beyond which no later try locks them, under snapshot isolation.
const READ_BYTES_MAX: usize = 1 << 20;

/// A store counts the locks of a client with prefixes towards its transaction's size. If that would
/// be above so many bytes, which the smallest store allows, a try locks only the keys in its way.
const GATEWAY_BYTES_MAX: usize = 8 << 20;
/// Bytes that such a store adds to each change, and to each of the three copies of a locked key.
const GATEWAY_ENTRY_BYTES: usize = 128;

/// What the failed tries of a transaction have read and written.
#[derive(Debug, Default)]
pub struct Footprint(Box<UsedKeys>);

/// A footprint as its transaction has it. Only an error needs the box.
#[derive(Debug, Default)]
pub(super) struct UsedKeys {
    /// The start of the first try.
    first_ts: Option<Timestamp>,
    pub(super) earlier: EarlierTries,
    keys: BTreeSet<Key>,
    /// The keys that the first try has only read, until the second has failed too.
    only_read: BTreeSet<Key>,
    /// The keys that the commit of the present try has taken from its transaction.
    pub(super) of_commit: Vec<Key>,
    /// The keys that the present try has failed to lock, or has found changed.
    pub(super) awaited: Vec<Key>,
    /// The ranges that the last try has scanned, if it was serializable.
    ranges: Vec<(Vec<u8>, Vec<u8>)>,
    /// Bytes of the keys that the present try has taken from those ranges.
    pub(super) range_key_bytes: usize,
    /// The size of the last try's writes.
    size: Size,
    /// The keys for which a store that runs the tries has refused them.
    refused: Vec<Key>,
}

impl Footprint {
    /// Bytes of its keys and ranges.
    pub fn byte_len(&self) -> usize {
        self.0.byte_len()
    }
}

impl UsedKeys {
    fn byte_len(&self) -> usize {
        let keys = self.keys.iter().chain(&self.only_read);
        let keys = keys.map(|key| size_of::<Key>() + key.stored().len());
        keys.chain(self.ranges.iter().map(|(start, end)| start.len() + end.len())).sum()
    }

    /// Adds the keys of a try.
    fn add(&mut self, used: impl Iterator<Item = Key>) {
        let mut used = used.peekable();
        if used.peek().is_some() && self.byte_len() > EARLIER_BYTES_MAX {
            self.keys.clear();
        }
        self.keys.extend(used.take(KEYS_MAX.saturating_sub(self.keys.len())));
    }

    /// Notes the error of a try that a store has run.
    fn note_refusal(&mut self, error: &Error) {
        if let Error::Txn(refusal) = error
            && self.refused.len() < KEYS_AT_ONCE_MAX
        {
            self.refused.extend(refused_key(refusal));
        }
    }

    /// Whether a store that runs the next try has room for the locks of all keys.
    fn fits_gateway(&self) -> bool {
        let locks = self.keys.iter().map(|key| 3 * (key.caller_len() + GATEWAY_ENTRY_BYTES));
        let writes = self.size.bytes + self.size.keys * GATEWAY_ENTRY_BYTES;
        writes + locks.sum::<usize>() <= GATEWAY_BYTES_MAX
    }

    pub(super) fn first_ts(&self) -> Option<Timestamp> {
        self.first_ts
    }
}

impl Transaction {
    /// Gives the transaction up, and returns what [`Self::follow`] needs for the next try.
    pub fn into_footprint(self) -> Footprint {
        let mut footprint = self.footprint.take();
        footprint.size = self.size.get();
        let seen = self.seen.take();
        let locks_reads = self.is_serializable.get() || seen.byte_len() <= READ_BYTES_MAX;
        let seen = if locks_reads { seen.into_tracked() } else { ReadSet::default() };
        let is_first = footprint.first_ts.is_none();
        footprint.first_ts.get_or_insert(self.start_ts.get());
        let mut used = take(&mut footprint.of_commit);
        used.extend(self.writes.take().into_keys());
        used.append(&mut footprint.awaited);
        used.extend(self.locking.promised.take().into_keys());
        // A caller who counts tries, or whose commit validates reads, must not lose a further one.
        if is_first && !self.is_serializable.get() && self.options.tries_max == u32::MAX {
            footprint.add(used.into_iter());
            footprint.only_read = seen.keys;
            footprint.only_read.retain(|key| !footprint.keys.contains(key));
        } else if !seen.keys.is_empty() || !used.is_empty() {
            // A try that has failed in a queue has not run, and does not count.
            let read = seen.keys.into_iter().chain(take(&mut footprint.only_read));
            footprint.add(used.into_iter().chain(read));
        }
        footprint.ranges = if self.is_serializable.get() { seen.ranges } else { Vec::new() };
        Footprint(Box::new(footprint))
    }

    /// Like [`Self::commit`]. An error comes with what the next try needs.
    pub async fn commit_or_footprint(self) -> Result<Timestamp, (Error, Footprint)> {
        self.try_commit().await.map_err(|error| (error, self.into_footprint()))
    }

    /// Makes a transaction that has just begun the next try of a failed one: waits in the queues of
    /// the keys of the footprint.
    ///
    /// # Errors
    /// As [`Self::lock`].
    pub async fn follow(&self, mut footprint: Footprint) -> Result<(), Error> {
        self.mark_admitted();
        let ranges = take(&mut footprint.0.ranges);
        self.footprint.replace(*footprint.0);
        let mut bytes = 0;
        for (start, end) in ranges {
            let keys_left = KEYS_MAX.saturating_sub(self.footprint.borrow().keys.len());
            let mut rest = Some(TxnRange::new(&start, &end).keys_only(true).limit(keys_left));
            while let Some(range) = rest.filter(|_| bytes < RANGE_KEY_BYTES_MAX) {
                let page = self.snapshot.scan_page(&range).await?;
                bytes += page.pairs.iter().map(|it| size_of::<Key>() + it.key.len()).sum::<usize>();
                let keys = page.pairs.iter().map(|pair| Key::new(&pair.key));
                self.footprint.borrow_mut().keys.extend(keys);
                rest = range.after(&page);
            }
        }
        self.footprint.borrow_mut().range_key_bytes = bytes;
        let mut keys: Vec<Key> = self.footprint.borrow().keys.iter().cloned().collect();
        if self.snapshot.server_txn.is_some() && !self.footprint.borrow().fits_gateway() {
            keys.retain(|key| self.footprint.borrow().refused.contains(key));
        }
        // The lock of a lease's record would keep the lease from ending while the try runs.
        keys.retain(|key| !has_form(&key.caller_key_inline()));
        self.lock_for_retry(self.writable(keys)).await
    }
}

impl TxnClient {
    /// Runs `work` in a transaction, and again while others are in its way, until it commits.
    pub(crate) async fn transact<T>(
        &self,
        options: TxnOptions,
        work: impl AsyncFn(&Transaction) -> Result<T, Error>,
    ) -> Result<T, Error> {
        Ok(self.run_until_committed(options, WaitPolicy::default(), work).await?.0)
    }

    /// The same, with the timestamp of the commit. Every kind of client runs its tries here.
    pub(crate) fn run_until_committed<T>(
        &self,
        options: TxnOptions,
        wait_policy: WaitPolicy,
        work: impl AsyncFn(&Transaction) -> Result<T, Error>,
    ) -> impl Future<Output = Result<(T, Timestamp), Error>> {
        self.go_on_until_committed(None, options, wait_policy, work)
    }

    /// The same. `first` is the first try, if that has begun as a draft.
    pub(crate) async fn go_on_until_committed<T>(
        &self,
        mut first: Option<Box<Transaction>>,
        options: TxnOptions,
        wait_policy: WaitPolicy,
        work: impl AsyncFn(&Transaction) -> Result<T, Error>,
    ) -> Result<(T, Timestamp), Error> {
        let (mut retry, mut footprint) = (Retry::new(options.timeout), None);
        retry.deadline =
            first.as_ref().and_then(|it| it.snapshot.deadline).unwrap_or(retry.deadline);
        // The error of the last try, if it has left little time for the present one.
        let mut cause = None;
        loop {
            let begun = match first.take() {
                Some(first) => Some(Ok(*first)),
                None => {
                    let beginning = self.begin_try(options.clone(), &retry);
                    self.router().timer().until(retry.deadline, beginning).await
                }
            };
            let transaction = begun.unwrap_or_else(|| Err(Error::timed_out(options.timeout)));
            let transaction = transaction.map_err(|error| error.unless_late_for(cause.take()))?;
            let transaction = Transaction {
                wait_policy: wait_policy.clone(),
                has_next_try: options.tries_max == u32::MAX,
                ..transaction.with_deadline(retry.deadline)
            };
            let done = async {
                if let Some(footprint) = footprint.take() {
                    Box::pin(transaction.follow(footprint)).await?;
                }
                let value = work(&transaction).await;
                transaction.check_shown_start()?;
                let value = value?;
                transaction.open_steps.check()?;
                // Only the first try gives way. Later ones have waited in the queues.
                if retry.tries == 0 && options.tries_max > 1 && !transaction.is_committing() {
                    transaction.give_way_to_waiters()?;
                }
                let mut committed = transaction.try_commit().await;
                // Another try could commit twice, so the outcome must be known first.
                if let Err(Error::TxnUndetermined { primary, .. }) = &committed
                    && now() < retry.deadline
                {
                    let found =
                        transaction.find_out(Key::new(primary), retry.deadline.since(now()));
                    committed = found.await.unwrap_or(committed);
                }
                Ok::<_, Error>((value, committed?))
            };
            let done = done.await;
            let error = match done {
                // The caller waits for no further lock, so another try would fail as well.
                Err(Error::Txn(TxnRefusal::Locked(_))) if transaction.wait_policy.is_over() => {
                    return done;
                }
                // Another try would have even less time for the same queue.
                Err(Error::LockWait(_)) => return done,
                Err(error) if error.is_retryable() && retry.tries + 1 < options.tries_max => error,
                done => return done.map_err(|error| error.unless_late_for(cause)),
            };
            transaction.note_failed_try(&error);
            if transaction.snapshot.server_txn.is_some() {
                transaction.footprint.borrow_mut().note_refusal(&error);
            }
            // A footprint would let the next try pass the admission that this one has not got.
            let is_void = transaction.check_shown_start().is_err() && transaction.snapshot.is_new();
            footprint = (!is_void).then(|| transaction.into_footprint());
            let why = ClientError::Refused(Refusal::invalid(error.to_string()));
            let pause = error.limit_pause().map_or(Pause::None, Pause::AtLeast);
            if retry.after(Failure::Again(why, pause)).await.is_err() {
                return Err(if is_void { not_admitted(options.timeout) } else { error });
            }
            cause = retry.had_little_time().then_some(error);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tries_with_ever_new_keys_keep_a_bounded_footprint() {
        let mut footprint = UsedKeys::default();
        let key = |number: u32| Key::new(format!("{number:04000}").as_bytes());
        for first in (0..20_000).step_by(2000) {
            footprint.add((first..first + 2000).map(key));
            // A try that fails in a queue has used no keys.
            footprint.add(std::iter::empty());
            assert!(footprint.keys.contains(&key(first)));
            assert!(footprint.byte_len() < 2 * EARLIER_BYTES_MAX);
        }
    }
}
