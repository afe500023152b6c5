//! The calls for pessimistic locks, and for the deadlock detector.

use super::answer::Payload;
use super::error::{read_txn_error, write_txn_error};
use super::in_region::{Header, InRegion, RegionLocator, TxnCommand};
use super::parts::{
    check_key, key_words, read_cycle, read_keys, read_start_ts, write_cycle, write_keys,
};
use super::request::KEYS_AT_ONCE_MAX;
use crate::convert::refusal::{read_error, write_error};
use crate::convert::{DecodeError, check_length, list_length};
use crate::generated::txn_capnp as schema;
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;
use bytes::Bytes;
use pinion_txn::Key;
use pinion_txn::command::{LockKeys, Newest};
use pinion_txn::deadlock::Wait;
use pinion_types::{Refusal, Timestamp, TxnRefusal};

/// The answer to [`LockKeys`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockOutcome {
    /// The transaction has all keys.
    Locked(Newest),
    /// It is still queued for this key, behind this owner if the key has one.
    Waiting(Key, Option<Timestamp>),
    /// The queue of this key is too long for the time that the transaction has left.
    Refused(Key),
}

impl TxnCommand for LockKeys {
    type Params = schema::lock_request::Owned;
    type Answer = LockOutcome;

    fn write(&self, header: &Header, mut params: schema::lock_request::Builder<'_>) {
        params.set_start_ts(self.start_ts.0);
        params.set_read_ts(self.read_ts.0);
        params.set_keys_only(self.keys_only);
        params.set_has_locks(self.has_locks);
        params.set_report_after_ms(self.report_after_ms);
        params.set_time_left_ms(self.time_left_ms);
        write_keys(params.reborrow().init_keys(list_length(self.keys.len())), &self.keys);
        header.write(params.init_header());
    }

    fn read(
        params: schema::lock_request::Reader<'_>,
        limits: &RequestLimits,
    ) -> Result<InRegion<Self>, DecodeError> {
        let keys = params.get_keys()?;
        check_length("the number of keys", keys.len(), KEYS_AT_ONCE_MAX)?;
        let start_ts = read_start_ts(params.get_start_ts())?;
        let read_ts = Timestamp(params.get_read_ts()).max(start_ts);
        let mut lock = Self::new(start_ts, read_ts, read_keys(keys, limits)?);
        lock.keys_only = params.get_keys_only();
        lock.has_locks = params.get_has_locks();
        lock.report_after_ms = params.get_report_after_ms();
        lock.time_left_ms = params.get_time_left_ms();
        InRegion::with_header(params.get_header()?, lock)
    }

    fn locator(&self) -> Option<RegionLocator> {
        self.keys.first().map(RegionLocator::of)
    }

    fn words(&self) -> usize {
        key_words(&self.keys)
    }
}

impl Payload for LockOutcome {
    type Results = schema::lock_answer::Owned;

    fn write(&self, mut results: schema::lock_answer::Builder<'_>) {
        match self {
            Self::Locked(Newest { read_ts, versions }) => {
                let mut group = results.init_locked();
                group.set_read_ts(read_ts.0);
                let mut list = group.init_results(list_length(versions.len()));
                for (index, (value, commit_ts)) in (0..).zip(versions) {
                    let mut found = list.reborrow().get(index);
                    found.set_commit_ts(commit_ts.0);
                    if let Some(value) = value {
                        found.set_value(value);
                    }
                }
            }
            Self::Waiting(key, owner_ts) => {
                let mut group = results.init_waiting();
                group.set_key(&key.caller_key_inline());
                group.set_owner_ts(owner_ts.unwrap_or_default().0);
            }
            Self::Refused(key) => results.set_refused(&key.caller_key_inline()),
        }
    }

    fn write_error(refusal: &TxnRefusal, results: schema::lock_answer::Builder<'_>) {
        write_txn_error(results.init_error(), refusal);
    }

    fn read(
        results: schema::lock_answer::Reader<'_>,
    ) -> Result<Result<Self, TxnRefusal>, DecodeError> {
        Ok(match results.which()? {
            schema::lock_answer::Locked(group) => {
                let read = |found: schema::found::Reader<'_>| {
                    let value = match found.which()? {
                        schema::found::NotFound(()) => None,
                        schema::found::Value(value) => Some(Bytes::copy_from_slice(value?)),
                    };
                    Ok((value, Timestamp(found.get_commit_ts())))
                };
                let (list, limit) = (group.get_results()?, KEYS_AT_ONCE_MAX as usize);
                let versions = super::read_list(
                    "the number of results",
                    list.len(),
                    limit,
                    list.iter(),
                    read,
                )?;
                Ok(Self::Locked(Newest { read_ts: Timestamp(group.get_read_ts()), versions }))
            }
            schema::lock_answer::Waiting(group) => {
                let owner_ts = Some(Timestamp(group.get_owner_ts())).filter(|ts| ts.0 > 0);
                Ok(Self::Waiting(Key::new(group.get_key()?), owner_ts))
            }
            schema::lock_answer::Refused(key) => Ok(Self::Refused(Key::new(key?))),
            schema::lock_answer::Error(error) => Err(read_txn_error(error?)?),
        })
    }

    fn words(&self) -> usize {
        let Self::Locked(Newest { versions, .. }) = self else { return 0 };
        versions.iter().map(|(value, _)| value.as_ref().map_or(0, Bytes::len) / 8 + 4).sum()
    }
}

/// Names the pessimistic locks that a transaction has in the region of a key. The call ends them,
/// or else prolongs them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldLocks<const ENDS: bool> {
    /// The transaction.
    pub start_ts: Timestamp,
    /// Any key of the region.
    pub key: Key,
    /// The keys that the transaction gives up while it prolongs its other locks.
    pub released: Vec<Key>,
}

impl<const ENDS: bool> TxnCommand for HeldLocks<ENDS> {
    type Params = schema::held_locks_request::Owned;
    type Answer = ();

    fn write(&self, header: &Header, mut params: schema::held_locks_request::Builder<'_>) {
        params.set_start_ts(self.start_ts.0);
        params.set_key(&self.key.caller_key_inline());
        let released = params.reborrow().init_released_keys(list_length(self.released.len()));
        write_keys(released, &self.released);
        header.write(params.init_header());
    }

    fn read(
        params: schema::held_locks_request::Reader<'_>,
        limits: &RequestLimits,
    ) -> Result<InRegion<Self>, DecodeError> {
        let start_ts = read_start_ts(params.get_start_ts())?;
        let key = Key::new(check_key(params.get_key()?, limits)?);
        let released = params.get_released_keys()?;
        check_length("the number of keys", released.len(), KEYS_AT_ONCE_MAX)?;
        let released = read_keys(released, limits)?;
        InRegion::with_header(params.get_header()?, Self { start_ts, key, released })
    }

    fn locator(&self) -> Option<RegionLocator> {
        Some(RegionLocator::of(&self.key))
    }

    fn words(&self) -> usize {
        key_words(&self.released)
    }
}

impl Call for Wait {
    type Params = schema::wait_report::Owned;
    type Answer = Cycle;

    fn write(&self, mut params: schema::wait_report::Builder<'_>) {
        params.set_start_ts(self.start_ts.0);
        params.set_owner_ts(self.owner_ts.0);
        params.set_first_ts(self.first_ts.0);
    }

    fn read(
        params: schema::wait_report::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let start_ts = read_start_ts(params.get_start_ts())?;
        let first_ts = Some(Timestamp(params.get_first_ts())).filter(|ts| ts.0 > 0);
        let owner_ts = read_start_ts(params.get_owner_ts())?;
        Ok(Self { start_ts, owner_ts, first_ts: first_ts.unwrap_or(start_ts) })
    }
}

/// The answer to a [`Wait`]: the transactions of its cycle if it must give way, otherwise none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cycle(pub Vec<Timestamp>);

impl Answer for Cycle {
    type Results = schema::wait_answer::Owned;

    fn write(&self, results: schema::wait_answer::Builder<'_>) {
        write_cycle(results.init_cycle(list_length(self.0.len())), &self.0);
    }

    fn write_refusal(refusal: &Refusal, results: schema::wait_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::wait_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        Ok(match results.which()? {
            schema::wait_answer::Cycle(cycle) => Ok(Self(read_cycle(cycle?)?)),
            schema::wait_answer::Error(error) => Err(read_error(error?)?),
        })
    }
}
