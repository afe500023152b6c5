//! The calls that carry a batch, and those that ask for the outcome of a pending part.

use super::connection::{ReadKind, Response, Target};
use super::{Client, ClientError, answer, check_count, read_results};
use crate::calls::raw::answer::read_done;
use crate::calls::raw::{OperationBatch, OperationBatchAnswer};
use crate::calls::txn::{CommandBatch, CommandResult};
use crate::connection::methods::{PINION, PINION_LIMITS, RAW, RAW_EACH, RAW_OUTCOME};
use crate::generated::{pinion_capnp, raw_capnp};
use crate::interface::{Call, MESSAGE_WORDS};
use crate::{Refusal, Ticket};
use capnp_rpc::rpc_capnp::payload;

pub(super) const LIMITS: Target =
    Target { interface: PINION, method: PINION_LIMITS, read: read_limits };
const EACH: Target =
    Target { interface: RAW, method: RAW_EACH, read: read_results::<OperationBatchAnswer> };
const OUTCOME: Target = Target { interface: RAW, method: RAW_OUTCOME, read: read_outcome };

/// What a store's answer to `limits` means for its client.
pub(super) struct StoreLimits {
    batch_bytes_max: usize,
    bounds_answers: bool,
}

/// Refuses a store before release 0.4.0. Returns how many bytes a batch may have.
pub(super) fn check_limits(
    limits: &Result<StoreLimits, ClientError>,
) -> Result<usize, ClientError> {
    match limits {
        Ok(StoreLimits { batch_bytes_max, bounds_answers: true }) => Ok(*batch_bytes_max),
        Ok(_) | Err(ClientError::Unimplemented(_)) => Err(ClientError::Unimplemented(format!(
            "the store is too old for a client of version {}: upgrade it",
            env!("CARGO_PKG_VERSION")
        ))),
        // The next call meets the same error, and its caller knows what to do.
        Err(_) => Ok(0),
    }
}

impl Client {
    /// Bytes that the parts of a batch may take in a message.
    pub fn batch_bytes_max(&self) -> usize {
        self.batch_bytes_max
    }

    /// Sends operations of many regions. All are skipped without a call if the store takes no
    /// message of this size.
    pub async fn each(&self, call: &OperationBatch) -> Result<OperationBatchAnswer, ClientError> {
        let shared = &self.handle.0;
        let count = call.operations.len();
        if call.operations.message_bytes() > self.batch_bytes_max {
            return Ok(OperationBatchAnswer::skipped(count));
        }
        let words = MESSAGE_WORDS + call.words();
        let send = || shared.call(self.raw, EACH, words, |params| call.write(params.init_as()));
        let pending = match call.is_write() {
            false => shared.read(ReadKind::Repeatable, send)?,
            true if call.is_batch => shared.read(ReadKind::SmallWithWrites, send)?,
            true => send()?,
        };
        let answer: OperationBatchAnswer = answer(self.wait(pending).await?)?;
        check_count(count, answer.progress.len()).map(|()| answer)
    }

    /// Waits for writes that [`each`](Self::each) has left pending.
    pub async fn outcome(&self, ticket: Ticket) -> Result<(), ClientError> {
        let asked = async {
            let pending = self.handle.0.call(self.raw, OUTCOME, MESSAGE_WORDS, |params| {
                let mut params: raw_capnp::raw::outcome_params::Builder<'_> = params.init_as();
                params.set_ticket(ticket.0);
            })?;
            self.wait(pending).await
        };
        match asked.await {
            Ok(reply) => Ok(answer::<Result<(), Refusal>>(reply)??),
            // An error may say that this call was not executed. The writes may still be.
            Err(error) => Err(ClientError::Closed(format!("a write was under way: {error}"))),
        }
    }

    /// Sends commands of one kind. All are skipped without a call if the store takes no message of
    /// this size.
    pub async fn each_command(
        &self,
        call: &CommandBatch,
    ) -> Result<Vec<CommandResult>, ClientError> {
        let count = call.commands.len();
        if call.words() * 8 > self.batch_bytes_max {
            return Ok(vec![CommandResult::Skipped; count]);
        }
        let results = self.ask_txn(call).await?;
        check_count(count, results.len()).map(|()| results)
    }
}

/// Reads how many bytes the parts of a batch may have. Their sizes are estimates, so they get half
/// of a message.
fn read_limits(_: u16, payload: payload::Reader<'_>) -> Result<Response, ClientError> {
    let limits: pinion_capnp::pinion::limits_results::Reader<'_> =
        payload.get_content().get_as()?;
    let bytes = usize::try_from(limits.get_message_bytes_max() / 2).unwrap_or(usize::MAX);
    let batch_bytes_max = bytes.min(OperationBatch::BYTES_MAX);
    let bounds_answers = limits.get_bounds_answers();
    Ok(Response::Answer(Box::new(StoreLimits { batch_bytes_max, bounds_answers })))
}

/// Reads a refusal as data, so that it differs from a failure of the call that asked.
fn read_outcome(_: u16, payload: payload::Reader<'_>) -> Result<Response, ClientError> {
    Ok(Response::Answer(Box::new(read_done(payload.get_content().get_as()?)?)))
}
