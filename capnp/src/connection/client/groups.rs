//! Calls that start in one turn of the core and leave as one call.
//!
//! The connection's task sends after the tasks that were ready before it. Until then, calls that
//! may be shared wait in groups, so sharing adds no delay. Each of them is a *part*, with a
//! question of its own that the server never sees. A part that stays alone leaves as an ordinary
//! call.

use super::connection::{Response, Target, call_message};
use super::{ClientError, answer, raw_target, read_results, target_of};
use crate::calls::raw::request::{method_of, request_words, write_request};
use crate::calls::raw::{OperationBatch, OperationBatchAnswer, Progress, RegionOperations};
use crate::calls::txn::{BatchedCommand, CommandBatch, CommandResult, TxnKv};
use crate::connection::methods::{RAW, RAW_EACH};
use crate::interface::{Call, MESSAGE_WORDS, Message, Method};
use crate::{OperationResult, RawReply, Refusal};
use bytes::Bytes;
use std::ops::RangeInclusive;
use std::time::Duration;

/// How long a finished part waits in the store for the others of its call. Too short: slow parts
/// often need a second call. Too long: a stuck region delays the callers of other regions.
const PATIENCE: Duration = Duration::from_millis(10);
/// The same for cleanups. No caller waits for them, and the store defers them.
const CLEANUP_PATIENCE: Duration = Duration::from_millis(200);
/// Parts of a group at most. More would save little, and the first would wait for the last.
const PARTS_MAX: usize = CommandBatch::COUNT_MAX;
/// The numbers of parts with which a group for one core is sent.
pub(super) const ANY_PARTS: RangeInclusive<usize> = 1..=PARTS_MAX;

pub(super) const EACH: Target =
    Target { interface: RAW, method: RAW_EACH, read: read_results::<OperationBatchAnswer> };

impl OperationBatch {
    /// A call whose operations have different callers.
    pub fn of_callers(operations: RegionOperations) -> Self {
        Self { operations, is_batch: false, patience: PATIENCE }
    }
}

impl CommandBatch {
    /// A call whose prewrites have different callers.
    pub fn of_callers(commands: Vec<BatchedCommand>) -> Self {
        Self::new(commands, PATIENCE)
    }

    /// A call for which no caller waits.
    pub fn of_cleanups(commands: Vec<BatchedCommand>) -> Self {
        Self::new(commands, CLEANUP_PATIENCE)
    }
}

/// Only calls of the same kind share a call, because the kinds take different times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Gets,
    Writes,
    Prewrites,
    Cleanups,
}

impl Kind {
    /// In the order of sending: a prewrite may need the key of a cleanup.
    pub(super) const ALL: [Self; 4] = [Self::Gets, Self::Writes, Self::Cleanups, Self::Prewrites];
}

/// The unsent parts of one kind. They are either all in `raw` or all in `commands`.
#[derive(Default)]
pub(super) struct Group {
    pub(super) capability: u32,
    pub(super) questions: Vec<u32>,
    /// Bytes that the parts take in a message.
    pub(super) bytes: usize,
    /// With fewer parts the group is not sent, and its callers are told so.
    pub(super) parts_min: usize,
    /// How many earlier groups of this kind the connection has closed.
    pub(super) closed: u64,
    pub(super) raw: OperationBatch,
    pub(super) commands: Vec<BatchedCommand>,
}

impl Group {
    /// Takes the only part as an ordinary call.
    pub(super) fn take_lone(&mut self, question: u32) -> (Target, Message) {
        match self.commands.pop() {
            Some(BatchedCommand::Prewrite(call)) => self.txn_message(question, &call),
            Some(BatchedCommand::ResolveLock(call)) => self.txn_message(question, &call),
            None => {
                let request = self.raw.operations.request(0);
                self.raw.operations.clear();
                let method = method_of(&request.call).expect("each single operation has a method");
                let (target, words) = (raw_target(method), request_words(&request));
                let message = call_message(question, self.capability, target, words, |params| {
                    write_request(method, &request, None, params);
                });
                (target, message)
            }
        }
    }

    /// Takes all parts as one call.
    pub(super) fn take_shared(&mut self, question: u32, kind: Kind) -> (Target, Message) {
        let patience = if kind == Kind::Cleanups { CLEANUP_PATIENCE } else { PATIENCE };
        if !self.commands.is_empty() {
            let call = CommandBatch::new(std::mem::take(&mut self.commands), patience);
            return self.txn_message(question, &call);
        }
        self.raw.patience = patience;
        let message = self.message(question, EACH, &self.raw);
        self.raw.operations.clear();
        (EACH, message)
    }

    fn txn_message<C: Method<TxnKv>>(&self, question: u32, call: &C) -> (Target, Message) {
        let target = target_of::<TxnKv, C>();
        (target, self.message(question, target, call))
    }

    fn message(&self, question: u32, target: Target, call: &impl Call) -> Message {
        let words = MESSAGE_WORDS + call.words();
        call_message(question, self.capability, target, words, |params| {
            call.write(params.init_as());
        })
    }
}

/// The reply of each of the `count` parts of a shared call.
pub(super) fn split_reply(
    kind: Kind,
    count: usize,
    reply: Result<Response, ClientError>,
) -> Vec<Result<Response, ClientError>> {
    let replies = reply.and_then(|reply| {
        let replies: Vec<_> = match kind {
            Kind::Gets | Kind::Writes => {
                let OperationBatchAnswer { progress, results } = answer(reply)?;
                progress.into_iter().zip(results.iter()).map(raw_reply).collect()
            }
            Kind::Prewrites | Kind::Cleanups => {
                answer::<Vec<CommandResult>>(reply)?.into_iter().map(command_reply).collect()
            }
        };
        check_count(count, replies.len()).map(|()| replies)
    });
    replies.unwrap_or_else(|error| {
        let reply = || if skips_all(&error) { Ok(Response::Skipped) } else { Err(error.clone()) };
        std::iter::repeat_with(reply).take(count).collect()
    })
}

/// Whether a shared call has done nothing, for a reason that need not hold for each of its parts.
pub(super) fn skips_all(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Unimplemented(_)
            | ClientError::Denied(_)
            | ClientError::Refused(
                Refusal::InvalidArgument(_)
                    | Refusal::QuotaExceeded { .. }
                    | Refusal::TooLarge { .. }
            )
    )
}

pub(super) fn check_count(asked: usize, answered: usize) -> Result<(), ClientError> {
    match asked == answered {
        true => Ok(()),
        false => Err(ClientError::Protocol(format!("{answered} results for a list of {asked}"))),
    }
}

fn raw_reply(outcome: (Progress, OperationResult<'_>)) -> Result<Response, ClientError> {
    Ok(match outcome {
        (Progress::Skipped, _) => Response::Skipped,
        (Progress::Pending(ticket), _) => Response::Pending(ticket),
        (_, OperationResult::Done) => Response::Raw(RawReply::Done),
        (_, OperationResult::NotFound) => Response::Raw(RawReply::Value(None)),
        (_, OperationResult::Value(value)) => {
            Response::Raw(RawReply::Value(Some(Bytes::copy_from_slice(value))))
        }
        (_, OperationResult::Error(refusal)) => return Err(refusal.clone().into()),
    })
}

pub(super) fn command_reply(result: CommandResult) -> Result<Response, ClientError> {
    Ok(match result {
        CommandResult::Skipped => Response::Skipped,
        CommandResult::Pending(ticket) => Response::Pending(ticket),
        CommandResult::Refused(refusal) => return Err(refusal.into()),
        CommandResult::Prewrite(answer) => Response::Answer(Box::new(answer)),
        CommandResult::ResolveLock(answer) => Response::Answer(Box::new(answer)),
    })
}
