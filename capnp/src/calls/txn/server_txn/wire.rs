//! The calls of `Txn` and `Transaction` as messages. `results` has their answers.

mod reserved;
mod results;

pub use results::ResultsKind;

use super::{Begin, Reservation, ReservedCommit, Single, Source, Step};
use crate::RequestLimits;
use crate::calls::txn::computed::{edit_words, has_computed, read_edits, write_edits};
use crate::calls::txn::lease::{has_leased, leased_words, read_leased, write_leased};
use crate::calls::txn::parts::{
    check_key, key_words, mutation_words, read_in_order, read_keys, read_mutations, read_start_ts,
    write_keys, write_mutations,
};
use crate::calls::txn::request::KEYS_AT_ONCE_MAX;
use crate::calls::txn::{GetKeys, Header, HoldCall, InRegion, ScanKeys, TxnCommand};
use crate::convert::{
    DecodeError, check_length, check_range_is_set, list_length, millis32, too_large,
};
use crate::generated::txn_capnp::transaction::{
    begin_scan_params, commit_params, end_scan_params, get_params, lock_params, write_params,
};
use crate::generated::txn_capnp::{
    atomic_write_request, begin_request, delete_range_request, get_request, hold_request,
    lease_request, mutation, outcome_request, scan_request, transaction, txn,
};
use crate::interface::Call;
use crate::limits::BOUND_BYTES_MAX;
use capnp::any_pointer::{Builder, Reader};
use capnp::traits::HasTypeId;
use pinion_txn::Key;
use pinion_txn::command::AtomicWrite;
use pinion_txn::lease::LeaseCall;
use pinion_txn::lease::wait_queue::QueueCall;
use pinion_types::{Oversized, Refusal, Timestamp};
use std::time::Duration;

/// The id of the interface `Txn`.
pub const TXN: u64 = txn::Client::TYPE_ID;
/// The number of `Txn.begin`.
pub const BEGIN: u16 = 0;
/// The number of `Txn.get`.
pub const TXN_GET: u16 = 1;
/// The number of `Txn.scan`.
pub const TXN_SCAN: u16 = 2;
pub(crate) const ATOMIC_WRITE: u16 = 3;
/// The number of `Txn.regions`.
pub const REGIONS: u16 = 4;
pub(crate) const DELETE_RANGE: u16 = 5;
pub(crate) const OUTCOME: u16 = 6;
pub(crate) const RESERVE: u16 = 7;
pub(crate) const LEASE: u16 = 8;
pub(crate) const TXN_COMMIT: u16 = 9;
pub(crate) const LEASED_KEYS: u16 = 10;
pub(crate) const HOLD: u16 = 11;

/// The id of the interface `Transaction`.
pub const TRANSACTION: u64 = transaction::Client::TYPE_ID;
pub(crate) const GET: u16 = 0;
pub(crate) const SCAN: u16 = 1;
/// The number of `Transaction.write`.
pub const WRITE: u16 = 2;
/// The number of `Transaction.commit`.
pub const COMMIT: u16 = 3;
pub(crate) const ROLLBACK: u16 = 4;
/// The number of `Transaction.lock`.
pub const LOCK: u16 = 5;
pub(crate) const RESTART: u16 = 6;
/// The number of `Transaction.lockFree`.
pub const LOCK_FREE: u16 = 7;
pub(crate) const BEGIN_SCAN: u16 = 8;
pub(crate) const END_SCAN: u16 = 9;

impl Begin {
    /// Reads the parameters of `Txn.begin`.
    #[inline]
    pub fn read(params: Reader<'_>) -> capnp::Result<Self> {
        let params: begin_request::Reader<'_> = params.get_as()?;
        let timeout = Duration::from_millis(params.get_timeout_ms().into());
        Ok(Self {
            timeout: (!timeout.is_zero()).then_some(timeout),
            is_strict: params.get_strict(),
            is_serializable: params.get_serializable(),
            is_pessimistic: params.get_pessimistic(),
            from_replica: params.get_from_replica(),
            has_signs_of_life: params.get_signs_of_life(),
            start_ts: read_start_ts(params.get_start_ts()).ok(),
            // Some codecs write an absent field as an empty one.
            age: Duration::from_micros(params.get_age_us().into()),
            reservation: match params.get_reservation()? {
                [] => None,
                bytes => Some(Reservation::read(bytes)),
            },
        })
    }

    pub(crate) fn write(self, params: Builder<'_>) {
        let mut params: begin_request::Builder<'_> = params.init_as();
        params.set_timeout_ms(self.timeout.map_or(0, |timeout| millis32(timeout).max(1)));
        params.set_strict(self.is_strict);
        params.set_serializable(self.is_serializable);
        params.set_pessimistic(self.is_pessimistic);
        params.set_from_replica(self.from_replica);
        params.set_signs_of_life(self.has_signs_of_life);
        params.set_start_ts(self.start_ts.unwrap_or_default().0);
        params.set_age_us(u32::try_from(self.age.as_micros()).unwrap_or(u32::MAX));
        if let Some(reservation) = self.reservation {
            params.set_reservation(&reservation.to_bytes());
        }
    }
}

impl Source {
    /// The options as the wire has them.
    #[inline]
    pub fn new(from_replica: bool, age_max_ms: u32) -> Self {
        Self {
            from_replica,
            age_max: Duration::from_millis(age_max_ms.into()),
            is_for_backup: false,
        }
    }
}

impl Step {
    /// Reads the parameters of a method of `Transaction`.
    pub fn read(
        method: u16,
        params: Reader<'_>,
        limits: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(match method {
            GET => {
                let keys = params.get_as::<get_params::Reader<'_>>()?.get_keys()?;
                Self::Get(read_some_keys(keys, limits)?)
            }
            LOCK => {
                let params = params.get_as::<lock_params::Reader<'_>>()?;
                let keys = read_some_keys(params.get_keys()?, limits)?;
                if params.get_limits_wait() {
                    Self::LockWithin(keys, Duration::from_millis(params.get_wait_ms().into()))
                } else if params.get_is_for_retry() {
                    Self::LockForRetry(keys)
                } else {
                    Self::Lock(keys)
                }
            }
            SCAN => match params.get_as::<scan_request::Reader<'_>>()?.get_scan_id() {
                0 => Self::Scan(read_scan(params, limits)?.command),
                id => Self::ContinueScan(id, Box::new(read_scan(params, limits)?.command)),
            },
            BEGIN_SCAN => {
                let scan: begin_scan_params::Reader<'_> = params.get_as()?;
                let (start, end) = (scan.get_start()?, scan.get_end()?);
                check_range(start, end)?;
                if scan.get_id() == 0 {
                    return Err(Refusal::invalid("beginScan needs an id other than 0").into());
                }
                Self::BeginScan(scan.get_id(), start.to_vec(), end.to_vec())
            }
            END_SCAN => Self::EndScan(params.get_as::<end_scan_params::Reader<'_>>()?.get_id()),
            WRITE => Self::read_write(
                params.get_as::<write_params::Reader<'_>>()?.get_mutations()?,
                limits,
            )?,
            LOCK_FREE if params.get_as::<scan_request::Reader<'_>>()?.get_limit() == 0 => {
                return Err(Refusal::invalid("lockFree needs a limit of 1 to 256").into());
            }
            LOCK_FREE => Self::LockFree(read_scan(params, limits)?.command),
            RESTART => Self::Restart,
            COMMIT => match params.get_as::<commit_params::Reader<'_>>()?.get_serializable() {
                true => Self::CommitSerializable,
                false => Self::Commit,
            },
            ROLLBACK => Self::Rollback,
            _ => return Err(capnp::NotInSchema(method).into()),
        })
    }

    fn read_write(
        mutations: capnp::struct_list::Reader<'_, mutation::Owned>,
        limits: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(match has_computed(mutations) {
            _ if has_leased(mutations) => {
                Self::EditLeased(read_leased(mutations, limits)?, String::new())
            }
            true => Self::Edit(read_edits(mutations, limits)?),
            false => Self::Write(read_in_order(mutations, limits)?),
        })
    }

    /// The `observedTs` of a commit.
    #[inline]
    pub fn read_observed_ts(params: Reader<'_>) -> Timestamp {
        Timestamp(params.get_as().map_or(0, commit_params::Reader::get_observed_ts))
    }

    /// The number of its method, and the words of its parameters, roughly.
    pub(crate) fn method(&self) -> (u16, usize) {
        match self {
            Self::Get(keys) => (GET, key_words(keys)),
            Self::Scan(_) | Self::ContinueScan(..) => (SCAN, 0),
            Self::BeginScan(..) => (BEGIN_SCAN, 0),
            Self::EndScan(_) => (END_SCAN, 0),
            Self::Write(mutations) => (WRITE, mutation_words(mutations)),
            Self::Edit(edits) => (WRITE, edit_words(edits)),
            Self::Lock(keys) | Self::LockForRetry(keys) | Self::LockWithin(keys, _) => {
                (LOCK, key_words(keys))
            }
            Self::EditLeased(edits, _) => (WRITE, leased_words(edits)),
            Self::LockFree(_) => (LOCK_FREE, 0),
            Self::Restart => (RESTART, 0),
            Self::Commit | Self::CommitSerializable => (COMMIT, 0),
            Self::Rollback => (ROLLBACK, 0),
        }
    }

    pub(crate) fn write(&self, params: Builder<'_>) {
        match self {
            Self::Get(keys) => {
                let params: get_params::Builder<'_> = params.init_as();
                write_keys(params.init_keys(list_length(keys.len())), keys);
            }
            Self::EditLeased(edits, _) => {
                let params: write_params::Builder<'_> = params.init_as();
                write_leased(params.init_mutations(list_length(edits.len())), edits);
            }
            Self::Scan(scan) | Self::LockFree(scan) => {
                scan.write(&Header::default(), params.init_as());
            }
            Self::BeginScan(id, start, end) => {
                let mut params: begin_scan_params::Builder<'_> = params.init_as();
                params.set_id(*id);
                params.set_start(start);
                params.set_end(end);
            }
            Self::ContinueScan(id, scan) => {
                let mut params: scan_request::Builder<'_> = params.init_as();
                params.set_scan_id(*id);
                scan.write(&Header::default(), params);
            }
            Self::EndScan(id) => params.init_as::<end_scan_params::Builder<'_>>().set_id(*id),
            Self::Write(mutations) => {
                let params: write_params::Builder<'_> = params.init_as();
                write_mutations(params.init_mutations(list_length(mutations.len())), mutations);
            }
            Self::Edit(edits) => {
                let params: write_params::Builder<'_> = params.init_as();
                write_edits(params.init_mutations(list_length(edits.len())), edits);
            }
            Self::Lock(keys) | Self::LockForRetry(keys) | Self::LockWithin(keys, _) => {
                let mut params: lock_params::Builder<'_> = params.init_as();
                params.set_is_for_retry(matches!(self, Self::LockForRetry(_)));
                if let Self::LockWithin(_, limit) = self {
                    params.set_limits_wait(true);
                    params.set_wait_ms(millis32(*limit));
                }
                write_keys(params.init_keys(list_length(keys.len())), keys);
            }
            Self::CommitSerializable => {
                params.init_as::<commit_params::Builder<'_>>().set_serializable(true);
            }
            Self::Restart | Self::Commit | Self::Rollback => {}
        }
    }
}

impl Single {
    /// The call, and how long its caller waits.
    pub fn read(
        method: u16,
        params: Reader<'_>,
        limits: &RequestLimits,
    ) -> Result<(Self, Option<Duration>), DecodeError> {
        Ok(match method {
            TXN_GET => {
                let get: get_request::Reader<'_> = params.get_as()?;
                let source = Source::new(get.get_from_replica(), get.get_age_max_ms());
                let InRegion { header, command } = GetKeys::read(get, limits)?;
                let at = command.read_ts.unwrap_or_default();
                (Self::of_get(command.keys, at, source, get.get_reserve()), header.timeout)
            }
            TXN_SCAN => {
                let scan: scan_request::Reader<'_> = params.get_as()?;
                let mut source = Source::new(scan.get_from_replica(), scan.get_age_max_ms());
                source.is_for_backup = scan.get_is_for_backup();
                let InRegion { header, command } = read_scan(params, limits)?;
                (Self::Scan(command, source), header.timeout)
            }
            ATOMIC_WRITE => {
                let write: atomic_write_request::Reader<'_> = params.get_as()?;
                let mutations = write.get_mutations()?;
                let call = match has_computed(mutations) {
                    _ if has_leased(mutations) => {
                        Self::AtomicLeased(read_leased(mutations, limits)?, String::new())
                    }
                    true => Self::AtomicEdit(read_edits(mutations, limits)?),
                    false => Self::AtomicWrite(read_mutations(mutations, limits)?),
                };
                (call, Header::read(write.get_header()?)?.timeout)
            }
            DELETE_RANGE => {
                let range: delete_range_request::Reader<'_> = params.get_as()?;
                check_range_is_set(range.has_start(), range.has_end())?;
                let (start, end) = (range.get_start()?, range.get_end()?);
                check_range(start, end)?;
                let timeout = Header::read(range.get_header()?)?.timeout;
                (Self::DeleteRange(start.to_vec(), end.to_vec()), timeout)
            }
            OUTCOME => {
                let name: outcome_request::Reader<'_> = params.get_as()?;
                let key = Key::new(check_key(name.get_key()?, limits)?);
                let timeout = Header::read(name.get_header()?)?.timeout;
                (Self::Outcome(read_start_ts(name.get_start_ts())?, key), timeout)
            }
            TXN_COMMIT => ReservedCommit::read(params.get_as()?, limits)?,
            LEASED_KEYS => {
                let InRegion { header, command } = read_scan(params, limits)?;
                (Self::LeasedKeys(command), header.timeout)
            }
            RESERVE => {
                let params: txn::reserve_params::Reader<'_> = params.get_as()?;
                (Self::Reserve, Header::read(params.get_header()?)?.timeout)
            }
            HOLD => {
                let call: hold_request::Reader<'_> = params.get_as()?;
                let timeout = Header::read(call.get_header()?)?.timeout;
                (Self::Hold(HoldCall::read(call, limits)?), timeout)
            }
            LEASE => {
                let call: lease_request::Reader<'_> = params.get_as()?;
                let timeout = Header::read(call.get_header()?)?.timeout;
                match call.has_line() {
                    true => (Self::LockQueue(Box::new(QueueCall::read(call, limits)?)), timeout),
                    false => (Self::Lease(LeaseCall::read(call, limits)?), timeout),
                }
            }
            _ => return Err(capnp::NotInSchema(method).into()),
        })
    }

    /// The call `Txn.get`.
    #[inline]
    pub fn of_get(keys: Vec<Key>, at: Timestamp, source: Source, reserves: bool) -> Self {
        if reserves && at == Timestamp::ZERO {
            let options = Begin { from_replica: source.from_replica, ..Begin::default() };
            return Self::FirstGet(keys, options);
        }
        Self::Get(keys, at, source)
    }

    /// As [`Step::method`].
    pub(crate) fn method(&self) -> (u16, usize) {
        match self {
            Self::Get(keys, ..) | Self::FirstGet(keys, _) => (TXN_GET, key_words(keys)),
            Self::Commit(it) => (TXN_COMMIT, key_words(&it.read_keys) + it.write.method().1),
            Self::Scan(..) => (TXN_SCAN, 0),
            Self::LeasedKeys(_) => (LEASED_KEYS, 0),
            Self::AtomicWrite(mutations) => (ATOMIC_WRITE, mutation_words(mutations)),
            Self::AtomicEdit(edits) => (ATOMIC_WRITE, edit_words(edits)),
            Self::DeleteRange(..) => (DELETE_RANGE, 0),
            Self::AtomicLeased(edits, _) => (ATOMIC_WRITE, leased_words(edits)),
            Self::Outcome(..) => (OUTCOME, 0),
            Self::Reserve => (RESERVE, 0),
            Self::Hold(_) => (HOLD, 0),
            Self::Lease(call) => (LEASE, call.words()),
            Self::LockQueue(call) => (LEASE, call.words()),
        }
    }

    pub(crate) fn write(self, timeout: Option<Duration>, params: Builder<'_>) {
        let header = Header { timeout, ..Header::default() };
        match self {
            Self::Get(keys, at, source) => {
                let mut params: get_request::Builder<'_> = params.init_as();
                params.set_from_replica(source.from_replica);
                params.set_age_max_ms(millis32(source.age_max));
                GetKeys { keys, read_ts: Some(at) }.write(&header, params);
            }
            Self::FirstGet(keys, options) => {
                let mut params: get_request::Builder<'_> = params.init_as();
                params.set_from_replica(options.from_replica);
                params.set_reserve(true);
                GetKeys { keys, read_ts: None }.write(&header, params);
            }
            Self::Commit(commit) => commit.write(header, params.init_as()),
            Self::Scan(scan, source) => {
                let mut params: scan_request::Builder<'_> = params.init_as();
                params.set_from_replica(source.from_replica);
                params.set_age_max_ms(millis32(source.age_max));
                params.set_is_for_backup(source.is_for_backup);
                scan.write(&header, params);
            }
            Self::LeasedKeys(scan) => scan.write(&header, params.init_as()),
            Self::AtomicWrite(mutations) => {
                let write = AtomicWrite { observed_ts: Timestamp::ZERO, mutations };
                write.write(&header, params.init_as());
            }
            Self::AtomicEdit(edits) => {
                let mut params: atomic_write_request::Builder<'_> = params.init_as();
                header.write(params.reborrow().init_header());
                write_edits(params.init_mutations(list_length(edits.len())), &edits);
            }
            Self::DeleteRange(start, end) => {
                let mut params: delete_range_request::Builder<'_> = params.init_as();
                params.set_start(&start);
                params.set_end(&end);
                header.write(params.init_header());
            }
            Self::AtomicLeased(edits, _) => {
                let mut params: atomic_write_request::Builder<'_> = params.init_as();
                header.write(params.reborrow().init_header());
                write_leased(params.init_mutations(list_length(edits.len())), &edits);
            }
            Self::Outcome(start_ts, key) => {
                let mut params: outcome_request::Builder<'_> = params.init_as();
                params.set_start_ts(start_ts.0);
                params.set_key(&key.caller_key_inline());
                header.write(params.init_header());
            }
            Self::Reserve => {
                header.write(params.init_as::<txn::reserve_params::Builder<'_>>().init_header());
            }
            Self::Hold(call) => {
                let mut params: hold_request::Builder<'_> = params.init_as();
                call.write(params.reborrow());
                header.write(params.init_header());
            }
            Self::Lease(call) => write_lease(&call, &header, params.init_as()),
            Self::LockQueue(call) => write_lease(&*call, &header, params.init_as()),
        }
    }
}

fn write_lease(
    call: &impl Call<Params = lease_request::Owned>,
    header: &Header,
    mut params: lease_request::Builder<'_>,
) {
    call.write(params.reborrow());
    header.write(params.init_header());
}

fn read_some_keys(
    keys: capnp::data_list::Reader<'_>,
    limits: &RequestLimits,
) -> Result<Vec<Key>, DecodeError> {
    check_length("the number of keys", keys.len(), KEYS_AT_ONCE_MAX)?;
    read_keys(keys, limits)
}

fn read_scan(
    params: Reader<'_>,
    limits: &RequestLimits,
) -> Result<InRegion<ScanKeys>, DecodeError> {
    let scan = ScanKeys::read_at_any_time(params.get_as()?, limits)?;
    check_range(&scan.command.start, &scan.command.end)?;
    Ok(scan)
}

fn check_range(start: &[u8], end: &[u8]) -> Result<(), Refusal> {
    if !end.is_empty() && start > end {
        return Err(Refusal::invalid("the range's start is after its end"));
    }
    let bytes = start.len().max(end.len());
    if bytes > BOUND_BYTES_MAX {
        return Err(too_large(
            Oversized::other("the bytes of a range's bound"),
            BOUND_BYTES_MAX,
            bytes,
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::txn::LeasedEdit;
    use capnp::message::{self, ReaderOptions};
    use pinion_txn::compute::{Edit, Operation};
    use pinion_txn::{Change, Condition, Mutation};

    #[test]
    fn steps_read_back_and_damaged_ones_do_not_panic() {
        let (mut random, limits) = (fastrand::Rng::with_seed(1), RequestLimits::default());
        for _ in 0..2000 {
            let bytes: Vec<u8> = (0..random.usize(1..40)).map(|_| random.u8(..)).collect();
            let step = match random.u8(..6) {
                0 => Step::Get(vec![Key::new(&bytes); random.usize(..4)]),
                1 => Step::Write(vec![Mutation {
                    key: Key::new(&bytes),
                    condition: random.bool().then(|| Condition::Equals(bytes.clone().into())),
                    change: Change::Put(bytes.into()),
                }]),
                2 if random.bool() => Step::LockForRetry(vec![Key::new(&bytes)]),
                2 if random.bool() => {
                    Step::LockWithin(vec![Key::new(&bytes)], Duration::from_millis(random.u64(..3)))
                }
                2 => Step::Lock(vec![Key::new(&bytes); random.usize(..4)]),
                3 => {
                    let (number, key) = (random.i64(..), Key::new(&bytes));
                    let add = Operation::add_within(number, random.i64(..0)..=random.i64(0..));
                    let all = [
                        add,
                        Operation::append(&bytes),
                        Operation::max(number),
                        Operation::min(number),
                    ];
                    let condition = random.bool().then_some(Condition::Exists);
                    let computed = all.map(|it| Edit::Computed(key.clone(), it, condition.clone()));
                    let given = Edit::Given(Mutation::new(key, Change::Delete));
                    Step::Edit(computed.into_iter().chain([given]).collect())
                }
                4 => {
                    let put =
                        Edit::Given(Mutation::new(Key::new(&bytes), Change::Put(bytes.into())));
                    let lease = Some(random.u64(..).into());
                    let leased = [Some(put.clone()), None].map(|edit| LeasedEdit {
                        is_lock: edit.is_some() && random.bool(),
                        edit,
                        lease,
                    });
                    Step::EditLeased(
                        leased.into_iter().chain([put.into()]).collect(),
                        String::new(),
                    )
                }
                _ => Step::Scan(ScanKeys {
                    start: bytes,
                    end: Vec::new(),
                    read_ts: Timestamp::ZERO,
                    limit: random.usize(1..100),
                    bytes_max: random.usize(1..100),
                    is_reverse: random.bool(),
                    keys_only: random.bool(),
                }),
            };
            let mut message = message::Builder::new_default();
            step.write(message.init_root());
            let read = Step::read(step.method().0, message.get_root_as_reader().unwrap(), &limits);
            assert_eq!(read.ok(), Some(step));

            let mut bytes = capnp::serialize::write_message_to_words(&message);
            let offset = random.usize(8..bytes.len());
            bytes[offset] = random.u8(..);
            let damaged = capnp::serialize::read_message(&bytes[..], ReaderOptions::new()).unwrap();
            for method in 0..=HOLD {
                drop(Step::read(method, damaged.get_root().unwrap(), &limits));
                drop(Single::read(method, damaged.get_root().unwrap(), &limits));
            }
        }
    }
}
