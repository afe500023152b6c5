//! The calls of `Txn` and `Transaction`, and their answers, as messages.

use super::{Answer, Begin, Reply, Single, Source, Step, is_retryable};
use crate::RequestLimits;
use crate::calls::txn::answer::Payload;
use crate::calls::txn::computed::{edit_words, has_computed, read_edits, write_edits};
use crate::calls::txn::error::{read_failure, write_failure};
use crate::calls::txn::parts::{
    key_words, mutation_words, read_keys, read_mutations, write_keys, write_mutations,
};
use crate::calls::txn::request::KEYS_AT_ONCE_MAX;
use crate::calls::txn::{Failure, Found, GetKeys, Header, InRegion, ScanKeys, TxnCommand, TxnPage};
use crate::connection::rpc;
use crate::convert::{DecodeError, check_length, list_length, millis32, sight, too_large};
use crate::generated::txn_capnp::transaction::{
    commit_params, get_params, lock_params, write_params,
};
use crate::generated::txn_capnp::{
    atomic_write_request, begin_request, commit_answer, delete_range_answer, delete_range_request,
    done_answer, error, get_answer, get_request, scan_answer, scan_request, transaction, txn,
};
use crate::interface::{MESSAGE_WORDS, Message};
use crate::limits::BOUND_BYTES_MAX;
use capnp::any_pointer::{Builder, Reader};
use capnp::traits::HasTypeId;
use pinion_txn::Key;
use pinion_txn::command::AtomicWrite;
use pinion_types::{Refusal, Timestamp};
use std::time::Duration;

pub(crate) const TXN: u64 = txn::Client::TYPE_ID;
pub(crate) const BEGIN: u16 = 0;
pub(crate) const TXN_GET: u16 = 1;
pub(crate) const TXN_SCAN: u16 = 2;
pub(crate) const ATOMIC_WRITE: u16 = 3;
pub(crate) const REGIONS: u16 = 4;
pub(crate) const DELETE_RANGE: u16 = 5;

pub(crate) const TRANSACTION: u64 = transaction::Client::TYPE_ID;
pub(crate) const GET: u16 = 0;
const SCAN: u16 = 1;
pub(crate) const WRITE: u16 = 2;
const COMMIT: u16 = 3;
const ROLLBACK: u16 = 4;
pub(crate) const LOCK: u16 = 5;
pub(crate) const RESTART: u16 = 6;

/// In other interfaces, `timedOut` leaves the outcome of a write unknown.
const TIMED_OUT: &str = "the time is over, and nothing was committed";

impl Begin {
    pub(crate) fn read(params: Reader<'_>) -> capnp::Result<Self> {
        let params: begin_request::Reader<'_> = params.get_as()?;
        let timeout = Duration::from_millis(params.get_timeout_ms().into());
        Ok(Self {
            timeout: (!timeout.is_zero()).then_some(timeout),
            is_strict: params.get_strict(),
            is_serializable: params.get_serializable(),
            is_pessimistic: params.get_pessimistic(),
            from_replica: params.get_from_replica(),
        })
    }

    pub(crate) fn write(self, params: Builder<'_>) {
        let mut params: begin_request::Builder<'_> = params.init_as();
        params.set_timeout_ms(self.timeout.map_or(0, |timeout| millis32(timeout).max(1)));
        params.set_strict(self.is_strict);
        params.set_serializable(self.is_serializable);
        params.set_pessimistic(self.is_pessimistic);
        params.set_from_replica(self.from_replica);
    }
}

impl Source {
    fn new(from_replica: bool, age_max_ms: u32) -> Self {
        Self { from_replica, age_max: Duration::from_millis(age_max_ms.into()) }
    }
}

impl Step {
    pub(crate) fn read(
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
                let keys = params.get_as::<lock_params::Reader<'_>>()?.get_keys()?;
                Self::Lock(read_some_keys(keys, limits)?)
            }
            SCAN => Self::Scan(read_scan(params, limits)?.command),
            WRITE => {
                let mutations = params.get_as::<write_params::Reader<'_>>()?.get_mutations()?;
                match has_computed(mutations) {
                    true => Self::Edit(read_edits(mutations, limits)?),
                    false => Self::Write(read_mutations(mutations, limits)?),
                }
            }
            RESTART => Self::Restart,
            COMMIT => match params.get_as::<commit_params::Reader<'_>>()?.get_serializable() {
                true => Self::CommitSerializable,
                false => Self::Commit,
            },
            ROLLBACK => Self::Rollback,
            _ => return Err(capnp::NotInSchema(method).into()),
        })
    }

    /// The number of its method, and the words of its parameters, roughly.
    pub(crate) fn method(&self) -> (u16, usize) {
        match self {
            Self::Get(keys) => (GET, key_words(keys)),
            Self::Scan(_) => (SCAN, 0),
            Self::Write(mutations) => (WRITE, mutation_words(mutations)),
            Self::Edit(edits) => (WRITE, edit_words(edits)),
            Self::Lock(keys) => (LOCK, key_words(keys)),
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
            Self::Scan(scan) => scan.write(&Header::default(), params.init_as()),
            Self::Write(mutations) => {
                let params: write_params::Builder<'_> = params.init_as();
                write_mutations(params.init_mutations(list_length(mutations.len())), mutations);
            }
            Self::Edit(edits) => {
                let params: write_params::Builder<'_> = params.init_as();
                write_edits(params.init_mutations(list_length(edits.len())), edits);
            }
            Self::Lock(keys) => {
                let params: lock_params::Builder<'_> = params.init_as();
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
    pub(crate) fn read(
        method: u16,
        params: Reader<'_>,
        limits: &RequestLimits,
    ) -> Result<(Self, Option<Duration>), DecodeError> {
        Ok(match method {
            TXN_GET => {
                let get: get_request::Reader<'_> = params.get_as()?;
                let source = Source::new(get.get_from_replica(), get.get_age_max_ms());
                let InRegion { header, command } = GetKeys::read(get, limits)?;
                (
                    Self::Get(command.keys, command.read_ts.unwrap_or_default(), source),
                    header.timeout,
                )
            }
            TXN_SCAN => {
                let scan: scan_request::Reader<'_> = params.get_as()?;
                let source = Source::new(scan.get_from_replica(), scan.get_age_max_ms());
                let InRegion { header, command } = read_scan(params, limits)?;
                (Self::Scan(command, source), header.timeout)
            }
            ATOMIC_WRITE => {
                let write: atomic_write_request::Reader<'_> = params.get_as()?;
                let mutations = write.get_mutations()?;
                let call = match has_computed(mutations) {
                    true => Self::AtomicEdit(read_edits(mutations, limits)?),
                    false => Self::AtomicWrite(read_mutations(mutations, limits)?),
                };
                (call, Header::read(write.get_header()?)?.timeout)
            }
            DELETE_RANGE => {
                let range: delete_range_request::Reader<'_> = params.get_as()?;
                let (start, end) = (range.get_start()?, range.get_end()?);
                check_range(start, end)?;
                let timeout = Header::read(range.get_header()?)?.timeout;
                (Self::DeleteRange(start.to_vec(), end.to_vec()), timeout)
            }
            _ => return Err(capnp::NotInSchema(method).into()),
        })
    }

    /// As [`Step::method`].
    pub(crate) fn method(&self) -> (u16, usize) {
        match self {
            Self::Get(keys, ..) => (TXN_GET, key_words(keys)),
            Self::Scan(..) => (TXN_SCAN, 0),
            Self::AtomicWrite(mutations) => (ATOMIC_WRITE, mutation_words(mutations)),
            Self::AtomicEdit(edits) => (ATOMIC_WRITE, edit_words(edits)),
            Self::DeleteRange(..) => (DELETE_RANGE, 0),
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
            Self::Scan(scan, source) => {
                let mut params: scan_request::Builder<'_> = params.init_as();
                params.set_from_replica(source.from_replica);
                params.set_age_max_ms(millis32(source.age_max));
                scan.write(&header, params);
            }
            Self::AtomicWrite(mutations) => {
                let write = AtomicWrite { observed_ts: Timestamp::ZERO, mutations };
                write.write(&header, params.init_as());
            }
            Self::AtomicEdit(edits) => {
                let mut params: atomic_write_request::Builder<'_> = params.init_as();
                write_edits(params.reborrow().init_mutations(list_length(edits.len())), &edits);
                header.write(params.init_header());
            }
            Self::DeleteRange(start, end) => {
                let mut params: delete_range_request::Builder<'_> = params.init_as();
                params.set_start(&start);
                params.set_end(&end);
                header.write(params.init_header());
            }
        }
    }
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
        return Err(too_large("the bytes of a range's bound", BOUND_BYTES_MAX, bytes));
    }
    Ok(())
}

/// The schema's struct of a method's results.
#[derive(Clone, Copy)]
pub(crate) enum Results {
    Get,
    Scan,
    Done,
    Commit,
    DeleteRange,
}

impl Results {
    /// `None` for a method that is unknown or returns a capability.
    pub(crate) fn of(method: (u64, u16)) -> Option<Self> {
        match method {
            (TXN, TXN_GET) | (TRANSACTION, GET | LOCK) => Some(Self::Get),
            (TXN, TXN_SCAN) | (TRANSACTION, SCAN) => Some(Self::Scan),
            (TRANSACTION, WRITE | ROLLBACK | RESTART) => Some(Self::Done),
            (TXN, DELETE_RANGE) => Some(Self::DeleteRange),
            (TXN, ATOMIC_WRITE) | (TRANSACTION, COMMIT) => Some(Self::Commit),
            _ => None,
        }
    }

    /// The message that answers the call `question`.
    pub(crate) fn write(self, question: u32, answer: &Answer) -> Message {
        let bytes = answer.as_ref().map_or(0, Reply::size_bytes);
        let mut message = rpc::message(MESSAGE_WORDS + bytes / 8);
        let results = rpc::begin_results(&mut message, question);
        match answer {
            Ok(Reply::Found(found, read_ts)) => {
                let mut results: get_answer::Builder<'_> = results.init_as();
                results.set_read_ts(read_ts.0);
                found.write(results);
            }
            Ok(Reply::Page(page, read_ts)) => {
                let mut results: scan_answer::Builder<'_> = results.init_as();
                results.set_read_ts(read_ts.0);
                page.write(results);
            }
            Ok(Reply::Done) => ().write(results.init_as()),
            Ok(Reply::Committed(commit_ts)) => commit_ts.write(results.init_as()),
            Ok(Reply::Deleted(count, resume)) => {
                let mut page = results.init_as::<delete_range_answer::Builder<'_>>().init_page();
                page.set_deleted(*count);
                if let Some(resume) = resume {
                    page.set_resume_key(resume);
                }
            }
            Err(refusal) => {
                let refusal = &*sight::failure(refusal);
                let mut error = match self {
                    Self::Get => results.init_as::<get_answer::Builder<'_>>().init_error(),
                    Self::Scan => results.init_as::<scan_answer::Builder<'_>>().init_error(),
                    Self::Done => results.init_as::<done_answer::Builder<'_>>().init_error(),
                    Self::Commit => results.init_as::<commit_answer::Builder<'_>>().init_error(),
                    Self::DeleteRange => {
                        results.init_as::<delete_range_answer::Builder<'_>>().init_error()
                    }
                };
                error.set_retryable(is_retryable(refusal));
                if *refusal == Refusal::TimedOut.into() {
                    error.set_message(TIMED_OUT);
                    let mut error = error.init_store();
                    error.set_message(TIMED_OUT);
                    error.set_timed_out(());
                } else {
                    error.set_message(refusal.to_string());
                    write_failure(error, refusal);
                }
            }
        }
        message
    }

    pub(crate) fn read(self, results: Reader<'_>) -> Result<Answer, DecodeError> {
        if let Some(error) = self.error(results)? {
            return Ok(Err(read_failure(error)?));
        }
        let reply = match self {
            Self::Get => {
                let results: get_answer::Reader<'_> = results.get_as()?;
                let read_ts = Timestamp(results.get_read_ts());
                Vec::<Found>::read(results)?.map(|found| Reply::Found(found, read_ts))
            }
            Self::Scan => {
                let results: scan_answer::Reader<'_> = results.get_as()?;
                let read_ts = Timestamp(results.get_read_ts());
                TxnPage::read(results)?.map(|page| Reply::Page(page, read_ts))
            }
            Self::Done => Ok(Reply::Done),
            Self::Commit => Timestamp::read(results.get_as()?)?.map(Reply::Committed),
            Self::DeleteRange => {
                let results: delete_range_answer::Reader<'_> = results.get_as()?;
                let delete_range_answer::Page(page) = results.which()? else {
                    unreachable!("the answer is no error")
                };
                let resume = page.has_resume_key().then(|| page.get_resume_key()).transpose()?;
                Ok(Reply::Deleted(page.get_deleted(), resume.map(<[u8]>::to_vec)))
            }
        };
        Ok(reply.map_err(Failure::from))
    }

    fn error(self, results: Reader<'_>) -> Result<Option<error::Reader<'_>>, DecodeError> {
        macro_rules! error_of {
            ($answer:ident) => {
                match results.get_as::<$answer::Reader<'_>>()?.which()? {
                    $answer::Error(error) => Some(error?),
                    _ => None,
                }
            };
        }
        Ok(match self {
            Self::Get => error_of!(get_answer),
            Self::Scan => error_of!(scan_answer),
            Self::Done => error_of!(done_answer),
            Self::Commit => error_of!(commit_answer),
            Self::DeleteRange => error_of!(delete_range_answer),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use capnp::message::{self, ReaderOptions};
    use pinion_txn::compute::{Edit, Operation};
    use pinion_txn::{Change, Condition, Mutation};

    #[test]
    fn steps_read_back_and_damaged_ones_do_not_panic() {
        let (mut random, limits) = (fastrand::Rng::with_seed(1), RequestLimits::default());
        for _ in 0..2000 {
            let bytes: Vec<u8> = (0..random.usize(1..40)).map(|_| random.u8(..)).collect();
            let step = match random.u8(..5) {
                0 => Step::Get(vec![Key::new(&bytes); random.usize(..4)]),
                1 => Step::Write(vec![Mutation {
                    key: Key::new(&bytes),
                    condition: random.bool().then(|| Condition::Equals(bytes.clone().into())),
                    change: Change::Put(bytes.into()),
                }]),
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
            let place = random.usize(8..bytes.len());
            bytes[place] = random.u8(..);
            let damaged = capnp::serialize::read_message(&bytes[..], ReaderOptions::new()).unwrap();
            for method in 0..=RESTART {
                drop(Step::read(method, damaged.get_root().unwrap(), &limits));
                drop(Single::read(method, damaged.get_root().unwrap(), &limits));
            }
        }
    }
}
