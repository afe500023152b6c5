//! The calls of `Txn` and `Transaction`, and their answers, as messages.

use super::{Answer, Begin, Reply, Single, Step, is_retryable};
use crate::RequestLimits;
use crate::calls::txn::answer::Payload;
use crate::calls::txn::error::write_txn_error;
use crate::calls::txn::parts::{
    key_words, mutation_words, read_keys, read_mutations, write_keys, write_mutations,
};
use crate::calls::txn::request::KEYS_AT_ONCE_MAX;
use crate::calls::txn::{Found, GetKeys, Header, InRegion, ScanKeys, TxnCommand, TxnPage};
use crate::connection::rpc;
use crate::convert::{DecodeError, check_length, list_length, millis32, too_large};
use crate::generated::txn_capnp::transaction::{get_params, write_params};
use crate::generated::txn_capnp::{
    begin_request, commit_answer, done_answer, get_answer, scan_answer, transaction, txn,
};
use crate::interface::{MESSAGE_WORDS, Message};
use crate::limits::BOUND_BYTES_MAX;
use capnp::any_pointer::{Builder, Reader};
use capnp::traits::HasTypeId;
use pinion_txn::command::AtomicWrite;
use pinion_types::{Refusal, Timestamp, TxnRefusal};
use std::time::Duration;

pub(crate) const TXN: u64 = txn::Client::TYPE_ID;
pub(crate) const BEGIN: u16 = 0;
const TXN_GET: u16 = 1;
const TXN_SCAN: u16 = 2;
const ATOMIC_WRITE: u16 = 3;
pub(crate) const REGIONS: u16 = 4;

pub(crate) const TRANSACTION: u64 = transaction::Client::TYPE_ID;
const GET: u16 = 0;
const SCAN: u16 = 1;
pub(crate) const WRITE: u16 = 2;
const COMMIT: u16 = 3;
const ROLLBACK: u16 = 4;

/// The usual text of `timedOut` says that a write may still be done.
const TIMED_OUT: &str = "the time is over, and nothing was committed";

impl Begin {
    pub(crate) fn read(params: Reader<'_>) -> capnp::Result<Self> {
        let params: begin_request::Reader<'_> = params.get_as()?;
        let timeout = Duration::from_millis(params.get_timeout_ms().into());
        Ok(Self {
            timeout: (!timeout.is_zero()).then_some(timeout),
            is_strict: params.get_strict(),
        })
    }

    pub(crate) fn write(self, params: Builder<'_>) {
        let mut params: begin_request::Builder<'_> = params.init_as();
        params.set_timeout_ms(self.timeout.map_or(0, |timeout| millis32(timeout).max(1)));
        params.set_strict(self.is_strict);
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
                check_length("the number of keys", keys.len(), KEYS_AT_ONCE_MAX)?;
                Self::Get(read_keys(keys, limits)?)
            }
            SCAN => Self::Scan(read_scan(params, limits)?.command),
            WRITE => {
                let mutations = params.get_as::<write_params::Reader<'_>>()?.get_mutations()?;
                Self::Write(read_mutations(mutations, limits)?)
            }
            COMMIT => Self::Commit,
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
            Self::Commit => (COMMIT, 0),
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
            Self::Commit | Self::Rollback => {}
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
                let InRegion { header, command } = GetKeys::read(params.get_as()?, limits)?;
                (Self::Get(command.keys, command.read_ts.unwrap_or_default()), header.timeout)
            }
            TXN_SCAN => {
                let InRegion { header, command } = read_scan(params, limits)?;
                (Self::Scan(command), header.timeout)
            }
            ATOMIC_WRITE => {
                let InRegion { header, command } = AtomicWrite::read(params.get_as()?, limits)?;
                (Self::AtomicWrite(command.mutations), header.timeout)
            }
            _ => return Err(capnp::NotInSchema(method).into()),
        })
    }

    /// As [`Step::method`].
    pub(crate) fn method(&self) -> (u16, usize) {
        match self {
            Self::Get(keys, _) => (TXN_GET, key_words(keys)),
            Self::Scan(_) => (TXN_SCAN, 0),
            Self::AtomicWrite(mutations) => (ATOMIC_WRITE, mutation_words(mutations)),
        }
    }

    pub(crate) fn write(self, timeout: Option<Duration>, params: Builder<'_>) {
        let header = Header { timeout, ..Header::default() };
        match self {
            Self::Get(keys, at) => {
                GetKeys { keys, read_ts: Some(at) }.write(&header, params.init_as());
            }
            Self::Scan(scan) => scan.write(&header, params.init_as()),
            Self::AtomicWrite(mutations) => {
                let write = AtomicWrite { observed_ts: Timestamp::ZERO, mutations };
                write.write(&header, params.init_as());
            }
        }
    }
}

fn read_scan(
    params: Reader<'_>,
    limits: &RequestLimits,
) -> Result<InRegion<ScanKeys>, DecodeError> {
    let scan = ScanKeys::read_at_any_time(params.get_as()?, limits)?;
    let ScanKeys { start, end, .. } = &scan.command;
    if !end.is_empty() && start > end {
        return Err(Refusal::invalid("the range's start is after its end").into());
    }
    let bytes = start.len().max(end.len());
    if bytes > BOUND_BYTES_MAX {
        return Err(too_large("the bytes of a range's bound", BOUND_BYTES_MAX, bytes).into());
    }
    Ok(scan)
}

/// The schema's struct of a method's results.
#[derive(Clone, Copy)]
pub(crate) enum Results {
    Get,
    Scan,
    Done,
    Commit,
}

impl Results {
    /// `None` for a method that is unknown or returns a capability.
    pub(crate) fn of(method: (u64, u16)) -> Option<Self> {
        match method {
            (TXN, TXN_GET) | (TRANSACTION, GET) => Some(Self::Get),
            (TXN, TXN_SCAN) | (TRANSACTION, SCAN) => Some(Self::Scan),
            (TRANSACTION, WRITE | ROLLBACK) => Some(Self::Done),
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
            Err(refusal) => {
                let mut error = match self {
                    Self::Get => results.init_as::<get_answer::Builder<'_>>().init_error(),
                    Self::Scan => results.init_as::<scan_answer::Builder<'_>>().init_error(),
                    Self::Done => results.init_as::<done_answer::Builder<'_>>().init_error(),
                    Self::Commit => results.init_as::<commit_answer::Builder<'_>>().init_error(),
                };
                error.set_retryable(is_retryable(refusal));
                if *refusal == TxnRefusal::Store(Refusal::TimedOut) {
                    error.set_message(TIMED_OUT);
                    let mut error = error.init_store();
                    error.set_message(TIMED_OUT);
                    error.set_timed_out(());
                } else {
                    error.set_message(refusal.to_string());
                    write_txn_error(error, refusal);
                }
            }
        }
        message
    }

    pub(crate) fn read(self, results: Reader<'_>) -> Result<Answer, DecodeError> {
        Ok(match self {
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
            Self::Done => <()>::read(results.get_as()?)?.map(|()| Reply::Done),
            Self::Commit => Timestamp::read(results.get_as()?)?.map(Reply::Committed),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use capnp::message::{self, ReaderOptions};
    use pinion_txn::{Change, Condition, Key, Mutation};

    #[test]
    fn steps_read_back_and_damaged_ones_do_not_panic() {
        let (mut random, limits) = (fastrand::Rng::with_seed(1), RequestLimits::default());
        for _ in 0..2000 {
            let bytes: Vec<u8> = (0..random.usize(1..40)).map(|_| random.u8(..)).collect();
            let step = match random.u8(..3) {
                0 => Step::Get(vec![Key::new(&bytes); random.usize(..4)]),
                1 => Step::Write(vec![Mutation {
                    key: Key::new(&bytes),
                    condition: random.bool().then(|| Condition::Equals(bytes.clone().into())),
                    change: Change::Put(bytes.into()),
                }]),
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
            for method in 0..=ROLLBACK {
                drop(Step::read(method, damaged.get_root().unwrap(), &limits));
                drop(Single::read(method, damaged.get_root().unwrap(), &limits));
            }
        }
    }
}
