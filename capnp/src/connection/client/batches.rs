//! The calls of a client that may travel in a batch. They have the results of ordinary calls: this
//! module sends a skipped part again, and asks for the outcome of a pending one.

use super::connection::{ReadKind, Response, Target};
use super::groups::{ANY_PARTS, EACH, Kind, check_count, command_reply, skips_all};
use super::scope::Scope;
use super::{Client, ClientError, answer, mismatch};
use crate::Ticket;
use crate::calls::raw::answer::read_done;
use crate::calls::raw::{OperationBatch, OperationBatchAnswer, Progress, RegionOperations};
use crate::calls::txn::{BatchedCommand, CommandBatch, CommandResult, Prewrite};
use crate::connection::methods::{PINION, PINION_LIMITS, RAW, RAW_OUTCOME};
use crate::generated::{pinion_capnp, raw_capnp};
use crate::interface::{Call, MESSAGE_WORDS};
use crate::{Context, Operation, OperationKind, RawCall, RawReply, RawRequest, Refusal};
use capnp_rpc::rpc_capnp::payload;
use std::ops::RangeInclusive;

/// Bytes of a call that may wait for others. To copy a larger one costs more than batching saves.
const PART_BYTES_MAX: usize = 8 << 10;

pub(super) const LIMITS: Target =
    Target { interface: PINION, method: PINION_LIMITS, read: read_limits };
const OUTCOME: Target = Target { interface: RAW, method: RAW_OUTCOME, read: read_outcome };

/// What a store's answer to `limits` means for its client.
pub(super) struct StoreLimits {
    shared_bytes_max: usize,
    bounds_answers: bool,
}

/// Refuses a store before release 0.4.0. Returns how many bytes a batch may have.
pub(super) fn check_limits(
    limits: &Result<StoreLimits, ClientError>,
) -> Result<usize, ClientError> {
    match limits {
        Ok(StoreLimits { shared_bytes_max, bounds_answers: true }) => Ok(*shared_bytes_max),
        Ok(_) | Err(ClientError::Unimplemented(_)) => Err(ClientError::Unimplemented(format!(
            "the store is too old for a client of version {}: upgrade it",
            env!("CARGO_PKG_VERSION")
        ))),
        // The next call meets the same error, and its caller knows what to do.
        Err(_) => Ok(0),
    }
}

/// The reply to one raw part of a batch.
pub enum PartReply {
    /// The part has ended.
    Finished(RawReply),
    /// It is a write that is under way.
    Pending(Ticket),
    /// The store has skipped it, so it has changed nothing.
    Skipped,
    /// It cannot be batched, or too few calls have joined it.
    Unsent,
}

impl Client {
    /// Like [`call`](Self::call), but gets, puts and deletes that start in one iteration of the
    /// event loop form a batch. The request's context should name a region that the connection's
    /// core leads.
    pub async fn call_shared(&self, request: &RawRequest) -> Result<RawReply, ClientError> {
        let reply = match self.call_as_part(request, ANY_PARTS).await? {
            PartReply::Finished(reply) => Some(reply),
            PartReply::Pending(ticket) => Box::pin(self.finish_part(ticket)).await?,
            PartReply::Skipped | PartReply::Unsent => None,
        };
        match reply {
            Some(reply) => Ok(reply),
            None => self.call(request).await,
        }
    }

    /// The first step of [`call_shared`](Self::call_shared). The request joins a batch, which is
    /// sent only if the number of its parts is in the range `parts`.
    pub async fn call_as_part(
        &self,
        request: &RawRequest,
        parts: RangeInclusive<usize>,
    ) -> Result<PartReply, ClientError> {
        let Some((context, operation)) = as_part(request) else { return Ok(PartReply::Unsent) };
        let kind = raw_kind(operation.kind != OperationKind::Get);
        let bytes = RegionOperations::message_bytes_of(operation);
        // A batch has no scope.
        let is_scoped = kind == Kind::Gets && Scope::limit() > 0;
        if is_scoped || !self.may_share(kind, bytes) {
            return Ok(PartReply::Unsent);
        }
        let part = self.handle.0.join(kind, self.raw, bytes, parts, |group| {
            group.raw.operations.push(*context, operation);
        })?;
        match part.await? {
            Response::Raw(reply) => Ok(PartReply::Finished(reply)),
            Response::Pending(ticket) => Ok(PartReply::Pending(ticket)),
            Response::Skipped => Ok(PartReply::Skipped),
            Response::Unsent => Ok(PartReply::Unsent),
            other => Err(mismatch(&other)),
        }
    }

    /// Waits for a pending part. `None` if another core has skipped it after the answer had left.
    pub async fn finish_part(&self, ticket: Ticket) -> Result<Option<RawReply>, ClientError> {
        match self.outcome(ticket).await {
            Err(ClientError::Refused(Refusal::ServerBusy { .. })) => Ok(None),
            outcome => outcome.map(|()| Some(RawReply::Done)),
        }
    }

    /// The number of the batch that a get or a write would join now. It changes when that call is
    /// closed. `None` if the connection has ended.
    pub fn unsent_call(&self, is_write: bool) -> Option<u64> {
        let shared = &self.handle.0;
        (!shared.is_closed()).then(|| shared.groups_closed(raw_kind(is_write)))
    }

    /// Sends operations of many regions. All are skipped without a call if the store takes no
    /// message of this size, and for a while after it has skipped many.
    pub async fn each(&self, call: &OperationBatch) -> Result<OperationBatchAnswer, ClientError> {
        let (shared, count) = (&self.handle.0, call.operations.len());
        let kind = raw_kind(call.is_write());
        if !shared.may_share(kind, call.operations.message_bytes()) {
            return Ok(OperationBatchAnswer::skipped(count));
        }
        let words = MESSAGE_WORDS + call.words();
        let send = || shared.call(self.raw, EACH, words, |params| call.write(params.init_as()));
        let pending = match kind {
            Kind::Gets => shared.read(ReadKind::Repeatable, send)?,
            _ if call.is_batch => shared.read(ReadKind::SmallWithWrites, send)?,
            _ => send()?,
        };
        let answer: OperationBatchAnswer = match self.wait(pending).await {
            Err(error) if skips_all(&error) => OperationBatchAnswer::skipped(count),
            reply => answer(reply?)?,
        };
        check_count(count, answer.progress.len())?;
        let taken = answer.progress.iter().filter(|progress| **progress != Progress::Skipped);
        // The gateway sends the skipped gets of a list as another list, unless all were skipped.
        let taken = match taken.count() {
            1.. if kind == Kind::Gets && !call.is_batch => count,
            taken => taken,
        };
        shared.note_outcome(kind, count, taken);
        Ok(answer)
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
    /// this size, and for a while after it has skipped many.
    pub async fn each_command(
        &self,
        call: &CommandBatch,
    ) -> Result<Vec<CommandResult>, ClientError> {
        let shared = &self.handle.0;
        let count: usize = call.commands.len();
        let kind: Kind = match call.commands.first() {
            Some(BatchedCommand::Prewrite(_)) => Kind::Prewrites,
            _ => Kind::Cleanups,
        };
        let skipped = || vec![CommandResult::Skipped; count];
        let bytes: usize = call.words() * 8;
        // The pause counts each command as a caller.
        if (0..count).filter(|_| shared.may_share(kind, bytes)).count() < count {
            return Ok(skipped());
        }
        let results: Vec<CommandResult> = match self.ask_txn(call).await {
            Err(error) if skips_all(&error) => skipped(),
            results => results?,
        };
        check_count(count, results.len())?;
        let taken = results.iter().filter(|result| **result != CommandResult::Skipped);
        shared.note_outcome(kind, count, taken.count());
        Ok(results)
    }

    /// Sends a prewrite, in one call with the others of this iteration of the event loop.
    pub async fn prewrite_shared(
        &self,
        call: &Prewrite,
    ) -> Result<<Prewrite as Call>::Answer, ClientError> {
        let kind = Kind::Prewrites;
        if call.words() * 8 > PART_BYTES_MAX {
            return self.ask_txn(call).await;
        }
        let txn = self.txn().await?;
        let command = BatchedCommand::Prewrite(call.clone());
        let bytes = command.words() * 8;
        if self.may_share(kind, bytes) {
            let part = self
                .handle
                .0
                .join(kind, txn, bytes, ANY_PARTS, |group| group.commands.push(command))?;
            let reply = match part.await? {
                Response::Pending(ticket) => command_reply(self.ask_txn(&ticket).await?)?,
                reply => reply,
            };
            if !matches!(reply, Response::Skipped) {
                return answer(reply);
            }
        }
        self.ask_txn(call).await
    }

    fn may_share(&self, kind: Kind, bytes: usize) -> bool {
        self.timeout.is_none() && bytes <= PART_BYTES_MAX && self.handle.0.may_share(kind, bytes)
    }
}

fn raw_kind(is_write: bool) -> Kind {
    if is_write { Kind::Writes } else { Kind::Gets }
}

/// The request as an operation of [`OperationBatch`], if that can say all of it.
fn as_part(request: &RawRequest) -> Option<(&Context, Operation<'_>)> {
    let context = request.context.as_deref().filter(|_| request.deadline.is_none())?;
    let (family, key, kind) = match &request.call {
        RawCall::Get { family, key } => (*family, key, OperationKind::Get),
        RawCall::Delete { family, key } => (*family, key, OperationKind::Delete),
        RawCall::Put { family, key, value, ttl } => {
            (*family, key, OperationKind::Put { value, ttl: *ttl })
        }
        _ => return None,
    };
    let bare =
        Context { region: context.region, epoch: Some(context.epoch?), ..Context::default() };
    (*context == bare && context.region.0 != 0)
        .then_some((context, Operation { family, key, kind }))
}

/// Reads how many bytes the parts of a batch may have. Their sizes are estimates, so they get half
/// of a message.
fn read_limits(_: u16, payload: payload::Reader<'_>) -> Result<Response, ClientError> {
    let limits: pinion_capnp::pinion::limits_results::Reader<'_> =
        payload.get_content().get_as()?;
    let bytes = usize::try_from(limits.get_message_bytes_max() / 2).unwrap_or(usize::MAX);
    let shared_bytes_max = bytes.min(OperationBatch::BYTES_MAX);
    let bounds_answers = limits.get_bounds_answers();
    Ok(Response::Answer(Box::new(StoreLimits { shared_bytes_max, bounds_answers })))
}

/// Reads a refusal as data, so that it differs from a failure of the call that asked.
fn read_outcome(_: u16, payload: payload::Reader<'_>) -> Result<Response, ClientError> {
    Ok(Response::Answer(Box::new(read_done(payload.get_content().get_as()?)?)))
}
