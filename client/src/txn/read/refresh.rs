//! Finds out whether what a transaction has read is still the same at a later timestamp. If so,
//! nobody changes it at or below that timestamp any more.

use super::ReadSet;
use super::read_set::Bounds;
use crate::call::Retry;
use crate::routing::Entry;
use crate::txn::commit::{KEYS_AT_ONCE_MAX, refused_key};
use crate::txn::{Transaction, is_alive};
use crate::{Error, Zone};
use futures_util::{StreamExt as _, stream};
use pinion_capnp::txn::RefreshKeys;
use pinion_runtime::compiled_once;
use pinion_txn::Key;
use pinion_txn::lease::record::Record;
use pinion_txn::read::{Fate, KnownTransactions};
use pinion_types::{LockInfo, Timestamp, TxnRefusal, memcomparable};
use std::ops::Range;
use std::rc::Rc;

/// Calls of one refresh under way at most.
const CALLS_MAX: usize = 16;

/// What a refresh does at the lock of another transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::txn) enum AtLock {
    /// It fails.
    Fail,
    /// It does what a reader does: a living transaction has to commit later.
    Pass,
    /// The same, but it fails at the lock of an older living transaction. Otherwise two that
    /// validate each other's keys would push each other for ever.
    PassYounger,
}

/// One refresh.
pub(in crate::txn) struct Refresh<'a> {
    transaction: &'a Transaction,
    span: Range<Timestamp>,
    at_lock: AtLock,
    known: KnownTransactions,
}

/// One call refreshes keys of one region, or a range that begins in one.
type Piece = (Rc<Entry>, Vec<Key>, Option<Bounds>);

impl<'a> Refresh<'a> {
    /// A refresh from the start of `span` to its end, which is included.
    pub(in crate::txn) fn new(
        transaction: &'a Transaction,
        span: Range<Timestamp>,
        at_lock: AtLock,
    ) -> Self {
        Self { transaction, span, at_lock, known: KnownTransactions::default() }
    }

    /// The inner error says what has changed, or is locked.
    pub(in crate::txn) async fn run(
        mut self,
        mut left: ReadSet,
        retry: &mut Retry,
    ) -> Result<Result<(), TxnRefusal>, Error> {
        let txns = self.transaction.snapshot.txns();
        while left.has_any() {
            let pieces = self.divide(&mut left, retry).await?;
            let calls = pieces.into_iter().map(async |piece| {
                let (entry, keys, range) = &piece;
                let refresh = RefreshKeys {
                    start_ts: self.transaction.start_ts.get(),
                    from_ts: self.span.start,
                    to_ts: self.span.end,
                    keys: keys.clone(),
                    ranges: range.iter().cloned().collect(),
                };
                let lock_wait = self.transaction.options.lock_wait;
                let mut header = txns.txn_header(entry, retry, lock_wait);
                header.known = self.known.clone();
                let answer = txns.try_txn(entry, &retry.clone(), header, refresh).await;
                (piece, answer)
            });
            let answers: Vec<_> = stream::iter(calls).buffer_unordered(CALLS_MAX).collect().await;
            let mut failed = None;
            for ((entry, keys, range), answer) in answers {
                if let (Some(range), Ok(Err(refusal))) = (&range, &answer)
                    && let Some(parts) = self.around_records(range, refusal, retry).await?
                {
                    left.ranges.extend(parts);
                    continue;
                }
                match answer {
                    Ok(Ok(())) => {
                        // A leader checks only its own part of a range.
                        left.ranges.extend(range.and_then(|(_, end)| rest_after(&entry, end)));
                        continue;
                    }
                    Ok(Err(TxnRefusal::Locked(lock))) if self.get_past(&lock, retry).await? => {}
                    Ok(Err(refusal)) => {
                        let changed = refused_key(&refusal).filter(|key| keys.contains(key));
                        self.transaction.footprint.borrow_mut().awaited.extend(changed);
                        return Ok(Err(refusal));
                    }
                    Err(failure) => failed = Some(failure),
                }
                // The call has failed or has met a lock, so the next round repeats it.
                left.keys.extend(keys);
                left.ranges.extend(range);
            }
            if let Some(failure) = failed {
                retry.after(failure).await?;
            }
        }
        Ok(Ok(()))
    }

    /// Takes all of `left`, and divides it into calls.
    #[compiled_once(?Send)]
    async fn divide(&self, left: &mut ReadSet, retry: &mut Retry) -> Result<Vec<Piece>, Error> {
        let txns = self.transaction.snapshot.txns();
        let mut pieces = Vec::new();
        let keys = std::mem::take(&mut left.keys);
        let divide = async |_: &Retry| {
            txns.part_by_region(keys.iter().cloned().collect(), Key::stored).await
        };
        for (entry, keys) in retry.run(divide).await? {
            let piece = |keys: &[Key]| (entry.clone(), keys.to_vec(), None);
            pieces.extend(keys.chunks(KEYS_AT_ONCE_MAX).map(piece));
        }
        while let Some(range) = left.ranges.pop() {
            let start = Key::new(&range.0);
            let entry = retry.run(async |_| txns.router().locate(start.stored()).await).await?;
            pieces.push((entry, Vec::new(), Some(range)));
        }
        Ok(pieces)
    }

    /// If a lease's record is in the way, which no scan has shown: the rest of the range. It lacks
    /// the record's neighbours too, since leases may come faster than a refresh could pass them.
    async fn around_records(
        &self,
        (start, end): &Bounds,
        refusal: &TxnRefusal,
        retry: &Retry,
    ) -> Result<Option<Vec<Bounds>>, Error> {
        let key = match refusal {
            TxnRefusal::RefreshFailed(key) => key,
            TxnRefusal::Locked(lock) => &lock.key,
            _ => return Ok(None),
        };
        let txns = self.transaction.snapshot.txns();
        let Some(record) = Record::parse(key).filter(|_| txns.may_hide(key)) else {
            return Ok(None);
        };
        // Only exact reads name the ordinary keys among the records.
        let is_exact = self.transaction.seen.borrow().exact().is_some();
        if !is_exact || txns.hides_from(retry).await? > self.span.end {
            return Ok(None);
        }
        let (first, after) = record.neighbours();
        let parts = [(start.clone(), first), (after, end.clone())].into_iter();
        Ok(Some(parts.filter(|(start, end)| end.is_empty() || start < end).collect()))
    }

    /// Returns whether the refresh goes on after a lock.
    async fn get_past(&mut self, lock: &LockInfo, retry: &mut Retry) -> Result<bool, Error> {
        let txns = self.transaction.snapshot.txns();
        let gives_way = match self.at_lock {
            AtLock::Fail => return Ok(false),
            AtLock::Pass => false,
            AtLock::PassYounger => lock.start_ts < self.transaction.start_ts.get(),
        };
        let fate = txns.get_past(lock, (!gives_way).then_some(self.span.end), retry).await?;
        if gives_way && is_alive(fate) {
            return Ok(false);
        }
        self.known.add(lock.start_ts, fate);
        if matches!(fate, Fate::NotUntil(ts) if ts < self.span.end) {
            txns.wait_for(lock, retry).await?;
        }
        Ok(true)
    }
}

/// The part of a range up to `end` that lies behind a region.
fn rest_after(entry: &Entry, end: Vec<u8>) -> Option<(Vec<u8>, Vec<u8>)> {
    let border =
        Zone::Transactional.caller_key(&entry.region.end).and_then(memcomparable::decode)?;
    (end.is_empty() || border < end).then_some((border, end))
}
