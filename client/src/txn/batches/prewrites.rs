//! Small prewrites share a `TxnKv.each` for each core.

use super::Core;
use super::commits::StepPart;
use crate::call::{
    Batch, Departure, Destination, Kind, Reply, Retry, Unfinished, outcome_of_command,
};
use crate::routing::{Entry, Failure, Pause};
use crate::txn::TxnClient;
use crate::txn::commit::PrewriteAnswer;
use pinion_capnp::interface::Call as _;
use pinion_capnp::txn::{BatchedCommand, CommandBatch, CommandResult, Prewrite};
use pinion_capnp::{Client as Connection, ClientError};
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::{Instant, now};
use pinion_types::Refusal;
use std::rc::Rc;

/// Bytes of a caller's prewrite at most. To copy a larger one costs more than batching saves.
const PART_BYTES_MAX: usize = 8 << 10;
/// A batch with so many bytes takes no further prewrite.
const BATCH_BYTES_MAX: usize = 64 << 10;

/// The answer to a prewrite, or why its batch has brought none.
pub(super) type Verdict = Result<CommandResult, Unfinished>;

/// The end of a prewrite goes to this.
pub(super) enum Owner {
    Step(StepPart),
    Caller(oneshot::Sender<Verdict>),
}

/// The prewrites for one core.
#[derive(Default)]
struct Prewrites {
    commands: Vec<BatchedCommand>,
    bytes: usize,
    /// The region of each, the time after which it must not be sent, and its owner.
    parts: Vec<(Rc<Entry>, Instant, Owner)>,
}

impl TxnClient {
    /// Tries a prewrite once, in a batch if it is small.
    pub(in crate::txn) async fn try_prewrite(
        &self,
        entry: &Rc<Entry>,
        call: &Prewrite,
        retry: &Retry,
    ) -> PrewriteAnswer {
        let mut verdict = Err(Unfinished::Untried);
        if let Some(core) =
            self.router().leading_core(entry).filter(|_| call.words() * 8 <= PART_BYTES_MAX)
        {
            let (sender, receiver) = oneshot::channel();
            let part = (entry.clone(), retry.deadline, Owner::Caller(sender));
            self.add_prewrite(core, call.clone(), part);
            let silence = Failure::Again(ClientError::TimedOut(retry.timeout), Pause::Growing);
            let outcome = self.router().timer().until(retry.deadline, receiver).await;
            verdict = outcome.and_then(Result::ok).ok_or(silence)?;
        }
        self.finish_prewrite(entry, call, verdict, retry, retry.deadline).await
    }

    /// Waits for a prewrite that is under way, or sends it in a call of its own before `late_at`.
    pub(super) async fn finish_prewrite(
        &self,
        entry: &Rc<Entry>,
        call: &Prewrite,
        verdict: Verdict,
        retry: &Retry,
        late_at: Instant,
    ) -> PrewriteAnswer {
        let result = match verdict {
            Ok(result) => Some(result),
            Err(unfinished) => {
                self.calls.settle(entry, unfinished, retry, outcome_of_command).await?
            }
        };
        if let Some(CommandResult::Prewrite(answer)) = result {
            return Ok(answer);
        }
        let ask = async |connection: &Connection| match now() < late_at {
            true => connection.ask_txn(call).await,
            // Finding the leader has taken all the time.
            false => Err(Refusal::TimedOut.into()),
        };
        self.calls.at_leader(entry, false, retry, ask).await
    }

    /// Adds a prewrite to the batch of its core. It calls the end of no step before it returns.
    pub(super) fn add_prewrite(
        &self,
        core: Core,
        call: Prewrite,
        part: (Rc<Entry>, Instant, Owner),
    ) {
        let to = Destination::new(core, Kind::Prewrites);
        let takes = |batch: &Prewrites| {
            batch.parts.len() < CommandBatch::COUNT_MAX && batch.bytes < BATCH_BYTES_MAX
        };
        match self.calls.open_batch(self, to, takes, || Some(Prewrites::default())) {
            Some(mut batch) => {
                batch.bytes += call.words() * 8;
                batch.commands.push(BatchedCommand::Prewrite(call));
                batch.parts.push(part);
            }
            None => part.2.complete(self, call, Err(Unfinished::Untried)),
        }
    }
}

impl Owner {
    fn complete(self, txns: &TxnClient, call: Prewrite, verdict: Verdict) {
        match self {
            Self::Step(part) => txns.complete_part(part, call, verdict),
            Self::Caller(sender) => drop(sender.send(verdict)),
        }
    }
}

impl Batch for Prewrites {
    type Owner = TxnClient;

    async fn send(self, txns: &TxnClient, to: Destination) {
        let Self { commands, parts, .. } = self;
        let call = CommandBatch::of_callers(commands);
        // A lone prewrite does not depart, because a call of its own is never skipped.
        let departing = if parts.len() > 1 { &parts[..] } else { &[] };
        let departure = Departure::new(to).with(departing.iter().map(|it| (&it.0, it.1)));
        let send = async |connection: &Connection, _: &Entry, _: &Retry| {
            connection.each_command(&call).await
        };
        let end_late = |time, _: &Failure| {
            let ends = parts.iter().filter_map(|(.., owner)| match owner {
                Owner::Step(part) => part.end_if_late(time),
                Owner::Caller(_) => None,
            });
            ends.min()
        };
        let (results, mut judge) = txns.calls.try_batch(departure, send, end_late).await;
        let mut replies = results.into_iter().flatten().map(Reply::of_command);
        for ((entry, _, owner), command) in parts.into_iter().zip(call.commands) {
            let verdict = judge.verdict(&entry, replies.next());
            if let BatchedCommand::Prewrite(call) = command {
                owner.complete(txns, call, verdict);
            }
        }
    }
}
