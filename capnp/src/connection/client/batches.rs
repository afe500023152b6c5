//! The calls that carry a batch, and those that ask for the outcome of a pending part.

use super::connection::{ReadKind, Response, Target};
use super::{Client, ClientError, answer, check_count, read_results};
use crate::calls::raw::answer::read_done;
use crate::calls::raw::{OperationBatch, OperationBatchAnswer};
use crate::calls::txn::{CommandBatch, CommandResult};
use crate::connection::methods::{RAW, RAW_EACH, RAW_OUTCOME};
use crate::generated::raw_capnp;
use crate::interface::{Call, MESSAGE_WORDS};
use crate::{Refusal, Ticket};
use capnp_rpc::rpc_capnp::payload;

const EACH: Target =
    Target { interface: RAW, method: RAW_EACH, read: read_results::<OperationBatchAnswer> };
const OUTCOME: Target = Target { interface: RAW, method: RAW_OUTCOME, read: read_outcome };

/// How many bytes the parts of a batch may have, at a store with this limit on messages.
pub(super) fn bytes_max(message_bytes_max: usize) -> usize {
    // The sizes of parts are estimates, so they get half of a message.
    (message_bytes_max / 2).min(OperationBatch::BYTES_MAX)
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
        let kind = match call.is_write() {
            false => Some(ReadKind::Repeatable),
            true => call.is_batch.then_some(ReadKind::SmallWithWrites),
        };
        let answer: OperationBatchAnswer = answer(self.wait(shared.read(kind, send)?).await?)?;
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

/// Reads a refusal as data, so that it differs from a failure of the call that asked.
fn read_outcome(_: u16, payload: payload::Reader<'_>) -> Result<Response, ClientError> {
    Ok(Response::Answer(Box::new(read_done(payload.get_content().get_as()?)?)))
}
