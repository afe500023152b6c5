//! Why a transactional call was refused, and locks.
//!
//! Every error passes [`write_words`], so each has its text and its code on any path.

use super::parts::{read_cycle, write_cycle};
use crate::convert::oversized::{phrase, read_oversized};
use crate::convert::refusal::{read_error, with_text, write_worded_error};
use crate::convert::{DecodeError, list_length, sight, text};
use crate::generated::txn_capnp as schema;
use pinion_txn::compute::ComputeError;
use pinion_txn::deadlock::Deadlock;
use pinion_txn::lease::LeaseError;
use pinion_txn::lock_queue::LockWaitError;
use pinion_types::{ErrorCode, LockInfo, Refusal, Timestamp, TxnRefusal};

/// Every kind of the schema's `Error`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Failure {
    /// A reason that all calls of transactions have.
    #[error(transparent)]
    Refused(#[from] TxnRefusal),
    /// A computed change has no result.
    #[error(transparent)]
    Compute(ComputeError),
    /// The transaction gave way in a deadlock.
    #[error(transparent)]
    Deadlock(Deadlock),
    /// The transaction names a lease that it cannot use.
    #[error(transparent)]
    Lease(LeaseError),
    /// A wait for a lock has ended early.
    #[error(transparent)]
    LockWait(LockWaitError),
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal.into())
    }
}

/// Writes a failure as the schema's `Error`.
pub(super) fn write_failure(mut builder: schema::error::Builder<'_>, failure: &Failure) {
    match failure {
        Failure::Refused(refusal) => write_txn_error(builder, refusal),
        failure => {
            let failure = &*sight::failure(failure);
            let code = if let Failure::LockWait(why) = failure { Some(why.code()) } else { None };
            with_text(failure, |text| {
                write_words(builder.reborrow(), text, code);
                write_failure_kind(builder, failure, text);
            });
        }
    }
}

/// Writes a refusal as the schema's `Error`.
pub(crate) fn write_txn_error(builder: schema::error::Builder<'_>, refusal: &TxnRefusal) {
    let refusal = &*sight::txn_refusal(refusal);
    with_text(refusal, |text| write_worded_txn_error(builder, refusal, text));
}

/// The same with a text in place of the refusal's own. Neither may name a key that the caller must
/// not see.
pub fn write_worded_txn_error(
    mut builder: schema::error::Builder<'_>,
    refusal: &TxnRefusal,
    text: &str,
) {
    write_words(builder.reborrow(), text, refusal.code());
    write_refusal_kind(builder, refusal, text);
}

fn write_words(mut builder: schema::error::Builder<'_>, text: &str, code: Option<ErrorCode>) {
    builder.set_message(text);
    if let Some(code) = code {
        builder.set_code(code.name());
    }
}

fn write_failure_kind(mut builder: schema::error::Builder<'_>, failure: &Failure, text: &str) {
    match failure {
        Failure::Refused(refusal) => write_refusal_kind(builder, refusal, text),
        Failure::Compute(ComputeError::NotANumber(key)) => builder.set_not_a_number(key),
        Failure::Compute(ComputeError::OutOfBounds { key, value, amount }) => {
            let mut group = builder.init_out_of_bounds();
            group.set_key(key);
            group.set_value(*value);
            group.set_amount(*amount);
        }
        Failure::Compute(_) => write_refusal_kind(builder, &Refusal::invalid(text).into(), text),
        Failure::Lease(LeaseError::Foreign(id)) => builder.set_lease_foreign((*id).into()),
        Failure::Lease(ended) => builder.set_lease_ended(ended.id().into()),
        Failure::LockWait(why) => write_lock(builder.init_locked(), &why.lock()),
        Failure::Deadlock(Deadlock { key, cycle }) => {
            let mut group = builder.init_deadlock();
            group.set_key(key);
            write_cycle(group.init_cycle(list_length(cycle.len())), cycle);
        }
    }
}

pub(super) fn read_failure(reader: schema::error::Reader<'_>) -> Result<Failure, DecodeError> {
    Ok(match reader.which() {
        Ok(schema::error::NotANumber(key)) => {
            Failure::Compute(ComputeError::NotANumber(key?.to_vec()))
        }
        Ok(schema::error::OutOfBounds(group)) => Failure::Compute(ComputeError::OutOfBounds {
            key: group.get_key()?.to_vec(),
            value: group.get_value(),
            amount: group.get_amount(),
        }),
        Ok(schema::error::Deadlock(group)) => Failure::Deadlock(Deadlock {
            key: group.get_key()?.to_vec(),
            cycle: read_cycle(group.get_cycle()?)?,
        }),
        Ok(schema::error::LeaseEnded(id)) => Failure::Lease(LeaseError::Ended(id.into())),
        Ok(schema::error::LeaseForeign(id)) => Failure::Lease(LeaseError::Foreign(id.into())),
        Ok(schema::error::Locked(lock)) => {
            let (lock, code) = (read_lock(lock?)?, reader.get_code()?);
            if code == ErrorCode::WaitLimit.name() {
                Failure::LockWait(LockWaitError::WaitLimit(lock.key))
            } else if code == ErrorCode::QueueTooLong.name() {
                Failure::LockWait(LockWaitError::QueueTooLong(lock.key))
            } else {
                TxnRefusal::Locked(lock).into()
            }
        }
        _ => Failure::Refused(read_txn_error(reader)?),
    })
}

fn write_refusal_kind(mut builder: schema::error::Builder<'_>, refusal: &TxnRefusal, text: &str) {
    match refusal {
        TxnRefusal::Store(refusal) => write_worded_error(builder.init_store(), refusal, text),
        TxnRefusal::Locked(lock) => write_lock(builder.init_locked(), lock),
        TxnRefusal::Conflict { key, start_ts, commit_ts } => {
            let mut group = builder.init_conflict();
            group.set_key(key);
            group.set_start_ts(start_ts.0);
            group.set_commit_ts(commit_ts.0);
        }
        TxnRefusal::Committed(commit_ts) => builder.set_committed(commit_ts.0),
        TxnRefusal::RolledBack => builder.set_rolled_back(()),
        TxnRefusal::LockNotFound(key) => builder.set_lock_not_found(key),
        TxnRefusal::CommitTsTooLow(lowest) => builder.set_commit_ts_too_low(lowest.0),
        TxnRefusal::ConditionFailed(key) => builder.set_condition_failed(key),
        TxnRefusal::RefreshFailed(key) => builder.set_refresh_failed(key),
        TxnRefusal::TooOld(safe_point) => builder.set_too_old(safe_point.0),
        TxnRefusal::FromFuture(issued) => builder.set_from_future(issued.0),
        TxnRefusal::TooLarge { what, limit, got } => {
            let mut group = builder.init_too_large();
            group.set_what(phrase(what));
            group.set_limit(*limit);
            group.set_got(*got);
        }
    }
}

pub(crate) fn read_txn_error(reader: schema::error::Reader<'_>) -> Result<TxnRefusal, DecodeError> {
    let Ok(which) = reader.which() else {
        return Ok(Refusal::Internal("an error of a newer kind".to_owned()).into());
    };
    Ok(match which {
        schema::error::Store(error) => TxnRefusal::Store(read_error(error?)?),
        schema::error::Locked(lock) => TxnRefusal::Locked(read_lock(lock?)?),
        schema::error::Conflict(group) => TxnRefusal::Conflict {
            key: group.get_key()?.to_vec(),
            start_ts: Timestamp(group.get_start_ts()),
            commit_ts: Timestamp(group.get_commit_ts()),
        },
        schema::error::Committed(ts) => TxnRefusal::Committed(Timestamp(ts)),
        schema::error::RolledBack(()) => TxnRefusal::RolledBack,
        schema::error::LockNotFound(key) => TxnRefusal::LockNotFound(key?.to_vec()),
        schema::error::CommitTsTooLow(ts) => TxnRefusal::CommitTsTooLow(Timestamp(ts)),
        schema::error::ConditionFailed(key) => TxnRefusal::ConditionFailed(key?.to_vec()),
        schema::error::RefreshFailed(key) => TxnRefusal::RefreshFailed(key?.to_vec()),
        schema::error::TooOld(ts) => TxnRefusal::TooOld(Timestamp(ts)),
        schema::error::FromFuture(ts) => TxnRefusal::FromFuture(Timestamp(ts)),
        schema::error::TooLarge(group) => TxnRefusal::TooLarge {
            what: read_oversized(text(group.get_what()?), &text(reader.get_code()?)),
            limit: group.get_limit(),
            got: group.get_got(),
        },
        schema::error::NotANumber(_)
        | schema::error::OutOfBounds(_)
        | schema::error::LeaseEnded(_)
        | schema::error::LeaseForeign(_)
        | schema::error::Deadlock(_) => {
            Refusal::Internal("an error that this call cannot have".to_owned()).into()
        }
    })
}

pub(crate) fn write_lock(mut builder: schema::lock_info::Builder<'_>, lock: &LockInfo) {
    builder.set_key(&lock.key);
    builder.set_primary(&lock.primary);
    builder.set_start_ts(lock.start_ts.0);
    builder.set_ttl_ms(lock.ttl_ms);
    builder.set_min_commit_ts(lock.min_commit_ts.0);
    builder.set_is_async(lock.is_async);
}

pub(crate) fn read_lock(reader: schema::lock_info::Reader<'_>) -> Result<LockInfo, DecodeError> {
    Ok(LockInfo {
        key: reader.get_key()?.to_vec(),
        primary: reader.get_primary()?.to_vec(),
        start_ts: Timestamp(reader.get_start_ts()),
        ttl_ms: reader.get_ttl_ms(),
        min_commit_ts: Timestamp(reader.get_min_commit_ts()),
        is_async: reader.get_is_async(),
    })
}
