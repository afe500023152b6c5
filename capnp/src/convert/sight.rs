//! Keeps the keys of others out of the errors that a user with prefixes gets.
//!
//! Errors are written deep inside of many answers. So a connection lends its peer's rights to the
//! thread for the length of an iteration, as it does with [`addresses`](super::addresses), and
//! every writer of an error asks here.

use crate::calls::txn::Failure;
use pinion_security::{Access, Prefixes, Rights};
use pinion_txn::compute::ComputeError;
use pinion_txn::lock_queue::LockWaitError;
use pinion_types::key::Zone;
use pinion_types::{Refusal, Region, TxnRefusal};
use std::borrow::Cow;
use std::cell::RefCell;
use std::rc::Rc;

/// Stands for a text that may name any key.
const WITHHELD: &str = "only administrators and monitors get the details";

thread_local! {
    static LENT: RefCell<Option<Rc<Rights>>> = const { RefCell::new(None) };
}

/// Ends the loan when it is dropped.
pub struct Loan;

impl Drop for Loan {
    #[inline]
    fn drop(&mut self) {
        LENT.set(None);
    }
}

/// Until the [`Loan`] ends, errors are written for somebody with these rights.
#[inline]
pub fn lend(rights: &Rc<Rights>) {
    LENT.set((!rights.sees_all_regions()).then(|| rights.clone()));
}

fn seen<T: Clone>(error: &T, hide: impl FnOnce(&Prefixes, &mut T)) -> Cow<'_, T> {
    let Some(rights) = LENT.with_borrow(Clone::clone) else { return Cow::Borrowed(error) };
    let mut error = error.clone();
    hide(rights.prefixes().unwrap_or(&Prefixes::default()), &mut error);
    Cow::Owned(error)
}

/// Whether an answer may name a key that its call has not named.
pub(crate) fn is_visible(key: &[u8]) -> bool {
    let may_read = |keys: &Prefixes| keys.has_key(Access::Read, key);
    LENT.with_borrow(|rights| rights.as_ref().is_none_or(|it| it.prefixes().is_some_and(may_read)))
}

/// The first key from this one on that an answer may name.
pub(crate) fn first_visible(key: &[u8]) -> Option<Vec<u8>> {
    if is_visible(key) {
        return Some(key.to_vec());
    }
    let rights = LENT.with_borrow(Clone::clone)?;
    let prefixes = rights.prefixes()?.list(Access::Read).iter();
    prefixes.filter(|prefix| prefix.as_slice() > key).min().cloned()
}

pub(crate) fn refusal(error: &Refusal) -> Cow<'_, Refusal> {
    seen(error, hide_in_refusal)
}

pub(crate) fn txn_refusal(error: &TxnRefusal) -> Cow<'_, TxnRefusal> {
    seen(error, hide_in_txn_refusal)
}

pub(crate) fn failure(error: &Failure) -> Cow<'_, Failure> {
    seen(error, |keys, error| match error {
        Failure::Refused(refusal) => hide_in_txn_refusal(keys, refusal),
        Failure::Deadlock(deadlock) => hide_key(keys, &mut deadlock.key),
        Failure::Compute(ComputeError::NotANumber(key) | ComputeError::OutOfBounds { key, .. })
        | Failure::LockWait(LockWaitError::WaitLimit(key) | LockWaitError::QueueTooLong(key)) => {
            hide_key(keys, key);
        }
        // These are about the caller's own changes.
        Failure::Compute(_) | Failure::Lease(_) | Failure::LockWait(_) => {}
    })
}

/// The bounds of a region's raw keys as a user sees them: those of its first and its last visible
/// key. `None` if it has no visible key.
fn clipped(keys: &Prefixes, start: &[u8], end: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let overlap = |prefix: &Vec<u8>| {
        let after = Prefixes::end_of(prefix).map(|key| Zone::Raw.stored(&key));
        let after = after.unwrap_or_else(|| Zone::Raw.end().to_vec());
        let after = if end.is_empty() { after } else { after.min(end.to_vec()) };
        let first = Zone::Raw.stored(prefix).max(start.to_vec());
        (first < after).then_some((first, after))
    };
    keys.list(Access::Read).iter().filter_map(overlap).reduce(|first, last| (first.0, last.1))
}

/// Narrows a region to what a user sees of it, and returns whether that is anything.
pub fn clip(keys: &Prefixes, region: &mut Region) -> bool {
    let bounds = clipped(keys, &region.start, &region.end);
    bounds.map(|bounds| (region.start, region.end) = bounds).is_some()
}

fn hide_key(keys: &Prefixes, key: &mut Vec<u8>) {
    if !keys.has_key(Access::Read, key) {
        key.clear();
    }
}

// Neither match has a wildcard, so that the compiler asks about each new variant.
fn hide_in_refusal(keys: &Prefixes, error: &mut Refusal) {
    match error {
        Refusal::KeyNotInRegion { key, start, end, .. } => {
            hide_key(keys, key);
            (*start, *end) = clipped(keys, start, end).unwrap_or_default();
        }
        Refusal::EpochNotMatch { current } => current.retain_mut(|region| clip(keys, region)),
        Refusal::Internal(message) | Refusal::Corruption { message, .. } => {
            WITHHELD.clone_into(message);
        }
        Refusal::NotLeader { .. }
        | Refusal::RegionNotFound(_)
        | Refusal::NoRegionForKey
        | Refusal::CutOff
        | Refusal::StaleCommand
        | Refusal::StoreNotMatch { .. }
        | Refusal::ServerBusy { .. }
        | Refusal::RateLimited { .. }
        | Refusal::DiskFull
        | Refusal::QuotaExceeded { .. }
        | Refusal::InvalidArgument(_)
        | Refusal::TooLarge { .. }
        | Refusal::BatchSpansRegions
        | Refusal::TimedOut
        | Refusal::ShuttingDown
        | Refusal::Undetermined
        | Refusal::ClusterNotMatch { .. } => {}
    }
}

fn hide_in_txn_refusal(keys: &Prefixes, error: &mut TxnRefusal) {
    match error {
        TxnRefusal::Store(refusal) => hide_in_refusal(keys, refusal),
        TxnRefusal::Locked(lock) => {
            hide_key(keys, &mut lock.key);
            hide_key(keys, &mut lock.primary);
        }
        TxnRefusal::Conflict { key, .. }
        | TxnRefusal::LockNotFound(key)
        | TxnRefusal::ConditionFailed(key)
        | TxnRefusal::RefreshFailed(key) => hide_key(keys, key),
        TxnRefusal::Committed(_)
        | TxnRefusal::RolledBack
        | TxnRefusal::CommitTsTooLow(_)
        | TxnRefusal::TooOld(_)
        | TxnRefusal::FromFuture(_)
        | TxnRefusal::TooLarge { .. } => {}
    }
}
