//! Starts the calls of server transactions. They reach their host as they are read, so that their
//! order does not depend on when the connection polls them.

use super::admission::guard::Guard;
use super::admission::permits;
use super::exports::{Exports, grant_message};
use super::page_answer::PageAnswer;
use super::work::{Answered, Task};
use crate::server_txn::{Host, Promise, Transaction};
use capnp::any_pointer::Reader;
use capnp_rpc::rpc_capnp::exception;
use futures_util::FutureExt as _;
use pinion_capnp::convert::DecodeError;
use pinion_capnp::interface::Message;
use pinion_capnp::txn::HoldCall;
use pinion_capnp::txn::server_txn::wire::{
    COMMIT, LOCK, LOCK_FREE, ResultsKind, TRANSACTION, TXN, WRITE,
};
use pinion_capnp::txn::server_txn::{Begin, ServerTxnResult, Single, Step, TRANSACTIONS_MAX};
use pinion_capnp::{RequestLimits, rpc};
use pinion_txn::lease::LeaseCall;
use std::time::Duration;

/// A call's task. An error is its answer.
pub(super) type Started = Result<Task, Message>;

/// The capability exists at once, so that calls may be pipelined on it.
pub(super) fn begin(
    host: &dyn Host,
    guard: &Guard,
    exports: &mut Exports,
    question: u32,
    params: Reader<'_>,
) -> Started {
    let options = Begin::read(params).map_err(|error| rpc::malformed(question, &error))?;
    if !exports.free_transaction_slot() {
        let reason = format!(
            "this connection holds {TRANSACTIONS_MAX} transactions that are open: end some"
        );
        return Err(rpc::exception(question, exception::Type::Overloaded, &reason));
    }
    let (transaction, begun) = host.begin(options, guard.rights());
    let grant = exports.open_transaction(question, transaction);
    let answered = move |_| Answered::Message(grant_message(question, grant));
    Ok(Task::ServerTxn(Box::pin(begun.map(answered))))
}

pub(super) fn single(
    host: &dyn Host,
    guard: &Guard,
    question: u32,
    method: u16,
    params: Reader<'_>,
    limits: &RequestLimits,
    waited: Duration,
) -> Started {
    let results = ResultsKind::of((TXN, method)).ok_or_else(|| rpc::no_such_method(question))?;
    let (call, timeout) =
        Single::read(method, params, limits).map_err(|error| refuse(question, results, error))?;
    let timeout = timeout.map(|timeout| timeout.saturating_sub(waited));
    start(host, guard, (question, results), (call, timeout))
}

/// Starts a call that has been read, with the time that is left to it.
pub(super) fn start(
    host: &dyn Host,
    guard: &Guard,
    (question, results): (u32, ResultsKind),
    (mut call, timeout): (Single, Option<Duration>),
) -> Started {
    guard.check_keys(question, |keys| permits::single(keys, &call))?;
    if let Single::AtomicLeased(_, user)
    | Single::Lease(LeaseCall { user, .. })
    | Single::Hold(HoldCall { user, .. }) = &mut call
    {
        *user = guard.user();
    } else if let Single::LockQueue(queue_call) = &mut call {
        queue_call.user = guard.user();
    } else if let Single::Commit(commit) = &mut call
        && let Step::EditLeased(_, user) = &mut commit.write
    {
        *user = guard.user();
    }
    Ok(task(question, results, host.call(call, timeout, &guard.rights())))
}

pub(super) fn step(
    transaction: &dyn Transaction,
    guard: &Guard,
    question: u32,
    method: u16,
    params: Reader<'_>,
    limits: &RequestLimits,
) -> Started {
    let results =
        ResultsKind::of((TRANSACTION, method)).ok_or_else(|| rpc::no_such_method(question))?;
    let mut step = Step::read(method, params, limits).map_err(|error| {
        if let (DecodeError::Refused(refusal), WRITE | LOCK | LOCK_FREE) = (&error, method) {
            transaction.fail(refusal.clone());
        }
        refuse(question, results, error)
    })?;
    guard.check_keys(question, |keys| permits::step(keys, &step))?;
    if let Step::EditLeased(_, user) = &mut step {
        *user = guard.user();
    }
    if method == COMMIT {
        transaction.observe(Step::read_observed_ts(params));
    }
    Ok(task(question, results, transaction.call(step)))
}

fn task(question: u32, results: ResultsKind, promise: Promise) -> Task {
    let answered = move |mut answer: ServerTxnResult| match answer
        .as_mut()
        .ok()
        .and_then(PageAnswer::take_from)
    {
        Some(page) => Answered::Page(Box::new(page)),
        None => Answered::Message(results.write(question, &answer)),
    };
    Task::ServerTxn(Box::pin(promise.map(answered)))
}

fn refuse(question: u32, results: ResultsKind, error: DecodeError) -> Message {
    match error {
        DecodeError::Malformed(error) => rpc::malformed(question, &error),
        DecodeError::Refused(refusal) => results.write(question, &Err(refusal.into())),
    }
}
