//! The call that carries commands for many regions of one core, and its answer.

use super::{Prewrite, ResolveLock, Resolved, read_list};
use crate::Ticket;
use crate::convert::refusal::{read_error, write_error};
use crate::convert::{DecodeError, list_length, millis32};
use crate::generated::txn_capnp as schema;
use crate::interface::{Answer, Call};
use crate::limits::{RequestLimits, patience};
use pinion_txn::command::{CommitPath, Prewritten};
use pinion_types::{Refusal, TxnRefusal};
use std::time::Duration;

/// Words of a command with its header, without keys and values.
const COMMAND_WORDS: usize = 32;
/// Words of a result that is no error.
const RESULT_WORDS: usize = 8;

/// A command that may travel in a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BatchedCommand {
    /// Locks keys of a region.
    Prewrite(Prewrite),
    /// Commits or rolls back a transaction's locks in a region.
    ResolveLock(ResolveLock),
}

impl BatchedCommand {
    /// Words that the command takes in a message, roughly.
    pub(crate) fn words(&self) -> usize {
        let Self::Prewrite(call) = self else { return COMMAND_WORDS };
        let secondaries = match &call.command.path {
            CommitPath::Async { secondaries } => {
                secondaries.iter().map(|key| key.len() / 8 + 2).sum()
            }
            _ => 0,
        };
        COMMAND_WORDS + call.words() + call.command.primary.stored().len() / 8 + secondaries
    }
}

/// Commands that run concurrently and end independently.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CommandBatch {
    /// The commands, each with its own header.
    pub commands: Vec<BatchedCommand>,
    /// How long finished commands wait for the others.
    pub patience: Duration,
}

impl CommandBatch {
    /// Commands of one call at most.
    pub const COUNT_MAX: usize = 64;
    /// The patience of cleanups. No caller waits for them, and the store defers them.
    const CLEANUP_PATIENCE: Duration = Duration::from_millis(200);

    /// A call whose prewrites have different callers.
    pub fn of_callers(commands: Vec<BatchedCommand>) -> Self {
        Self::new(commands, crate::limits::PATIENCE)
    }

    /// A call for which no caller waits.
    pub fn of_cleanups(commands: Vec<BatchedCommand>) -> Self {
        Self::new(commands, Self::CLEANUP_PATIENCE)
    }

    /// A call with these commands.
    pub fn new(commands: Vec<BatchedCommand>, patience: Duration) -> Self {
        Self { commands, patience }
    }
}

impl Call for CommandBatch {
    type Params = schema::each_request::Owned;
    type Answer = Vec<CommandResult>;

    fn write(&self, mut params: schema::each_request::Builder<'_>) {
        params.set_patience_ms(millis32(self.patience));
        let mut list = params.init_commands(list_length(self.commands.len()));
        for (index, command) in (0..).zip(&self.commands) {
            let entry = list.reborrow().get(index);
            match command {
                BatchedCommand::Prewrite(call) => call.write(entry.init_prewrite()),
                BatchedCommand::ResolveLock(call) => call.write(entry.init_resolve_lock()),
            }
        }
    }

    fn read(
        params: schema::each_request::Reader<'_>,
        limits: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let read = |entry: schema::command::Reader<'_>| match entry.which()? {
            schema::command::Prewrite(call) => {
                Call::read(call?, limits).map(BatchedCommand::Prewrite)
            }
            schema::command::ResolveLock(call) => {
                Call::read(call?, limits).map(BatchedCommand::ResolveLock)
            }
        };
        let list = params.get_commands()?;
        let what = "the number of commands";
        let commands = read_list(what, list.len(), Self::COUNT_MAX, list.iter(), read)?;
        Ok(Self { commands, patience: patience(params.get_patience_ms()) })
    }

    fn words(&self) -> usize {
        self.commands.iter().map(BatchedCommand::words).sum()
    }
}

/// The result of a [`BatchedCommand`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CommandResult {
    /// The command has changed nothing, and needs a call of its own.
    Skipped,
    /// The command is under way.
    Pending(Ticket),
    /// The store refused the command.
    Refused(Refusal),
    /// The answer to a prewrite.
    Prewrite(Result<Prewritten, TxnRefusal>),
    /// The answer to a `resolveLock`.
    ResolveLock(Result<Resolved, TxnRefusal>),
}

impl Answer for CommandResult {
    type Results = schema::command_result::Owned;

    fn write(&self, mut results: schema::command_result::Builder<'_>) {
        match self {
            Self::Skipped => results.set_skipped(()),
            Self::Pending(ticket) => results.set_pending(ticket.0),
            Self::Refused(refusal) => write_error(results.init_error(), refusal),
            Self::Prewrite(answer) => answer.write(results.init_prewrite()),
            Self::ResolveLock(answer) => answer.write(results.init_resolve_lock()),
        }
    }

    fn write_refusal(refusal: &Refusal, results: schema::command_result::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::command_result::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        use schema::command_result::{Error, Pending, Prewrite, ResolveLock, Skipped};
        Ok(match results.which()? {
            Skipped(()) => Ok(Self::Skipped),
            Pending(ticket) => Ok(Self::Pending(Ticket(ticket))),
            Error(error) => Err(read_error(error?)?),
            Prewrite(answer) => Answer::read(answer?)?.map(Self::Prewrite),
            ResolveLock(answer) => Answer::read(answer?)?.map(Self::ResolveLock),
        })
    }
}

impl Answer for Vec<CommandResult> {
    type Results = schema::each_answer::Owned;

    fn write(&self, results: schema::each_answer::Builder<'_>) {
        let mut list = results.init_results(list_length(self.len()));
        for (index, result) in (0..).zip(self) {
            result.write(list.reborrow().get(index));
        }
    }

    fn write_refusal(refusal: &Refusal, results: schema::each_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::each_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        let list = match results.which()? {
            schema::each_answer::Results(list) => list?,
            schema::each_answer::Error(error) => return Ok(Err(read_error(error?)?)),
        };
        let read = |entry| Ok(CommandResult::read(entry)?.unwrap_or_else(CommandResult::Refused));
        read_list("the number of results", list.len(), CommandBatch::COUNT_MAX, list.iter(), read)
            .map(Ok)
    }

    fn words(&self) -> usize {
        self.len() * RESULT_WORDS
    }
}

impl Call for Ticket {
    type Params = schema::txn_kv::outcome_params::Owned;
    type Answer = CommandResult;

    fn write(&self, mut params: schema::txn_kv::outcome_params::Builder<'_>) {
        params.set_ticket(self.0);
    }

    fn read(
        params: schema::txn_kv::outcome_params::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(Self(params.get_ticket()))
    }
}
