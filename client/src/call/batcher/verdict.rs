//! One try of a batch, and what its answer means for each part.
//!
//! A batch decides nothing but success. Any other part is [`Unfinished`], and goes on alone. A
//! write is sent again only if this file has found that it has changed nothing.

use super::{Destination, Kind};
use crate::Error;
use crate::call::{Calls, Retry};
use crate::routing::{Entry, Failure, Pause};
use futures_util::FutureExt as _;
use pinion_capnp::raw::{OperationBatch, OperationBatchAnswer, Progress};
use pinion_capnp::txn::CommandResult;
use pinion_capnp::{Client as Connection, ClientError, OperationResult, Refusal, Ticket};
use pinion_runtime::{Instant, now};
use std::cell::OnceCell;
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;

/// The store's word on one part.
pub(crate) enum Reply<T> {
    Done(T),
    Skipped,
    Pending(Ticket),
    Refused(Refusal),
}

/// Why a part has no result.
pub(crate) enum Unfinished {
    /// It has changed nothing, and needs a call of its own.
    Untried,
    /// It is under way. Only this connection can ask for its outcome.
    Pending(Destination, Connection, Ticket),
    Failed(Failure),
}

/// An operation that its batch has left without a result, and its region.
pub struct UnfinishedOperation(pub(crate) Rc<Entry>, pub(crate) Unfinished);

/// A batch that is about to leave.
pub struct Departure<'r> {
    to: Destination,
    /// One of its regions for which no other leader is known.
    named: Option<Rc<Entry>>,
    parts: usize,
    /// It is not sent after the first deadline of its parts, and is awaited until the last.
    first_deadline: Option<Instant>,
    last_deadline: Instant,
    /// The tries of its only caller.
    retry: Option<&'r Retry>,
}

/// Gives each part of a batch its verdict, and corrects the cache of regions.
pub struct Judge<'a> {
    calls: &'a Calls,
    to: Destination,
    ending: Ending,
    /// The parts of an answer that were judged, and those of them that were skipped.
    judged: usize,
    skipped: usize,
}

enum Ending {
    Answered(Connection),
    /// Nothing was done, because the batch was not sent or has named the wrong region.
    Untried,
    /// Nothing was done, for a reason that need not hold for each part.
    Skipped,
    Failed {
        failure: Failure,
        is_leader_doubted: bool,
    },
}

impl<'a> Reply<OperationResult<'a>> {
    /// The reply to the raw operations with these indexes, which are one part. It has the result of
    /// the first one.
    #[inline]
    pub(crate) fn of_operations(answer: &'a OperationBatchAnswer, part: Range<usize>) -> Self {
        match answer.progress[part.clone()].iter().find(|it| **it != Progress::Finished) {
            Some(Progress::Pending(ticket)) => Self::Pending(*ticket),
            Some(_) => Self::Skipped,
            None => match answer.results.at(part.start) {
                OperationResult::Error(refusal) => Self::Refused(refusal.clone()),
                result => Self::Done(result),
            },
        }
    }
}

impl Reply<CommandResult> {
    pub(crate) fn of_command(result: CommandResult) -> Self {
        match result {
            CommandResult::Skipped => Self::Skipped,
            CommandResult::Pending(ticket) => Self::Pending(ticket),
            CommandResult::Refused(refusal) => Self::Refused(refusal),
            answer => Self::Done(answer),
        }
    }
}

impl<'r> Departure<'r> {
    /// A batch without parts.
    pub fn new(to: Destination) -> Self {
        let last_deadline = Instant::default();
        Self { to, named: None, parts: 0, first_deadline: None, last_deadline, retry: None }
    }

    /// Notes parts, by their regions and their deadlines.
    #[must_use]
    pub fn with<'e>(mut self, parts: impl IntoIterator<Item = (&'e Rc<Entry>, Instant)>) -> Self {
        for (entry, deadline) in parts {
            if self.named.is_none() && entry.leader().is_none_or(|it| it == self.to.store) {
                self.named = Some(entry.clone());
            }
            self.parts += 1;
            self.first_deadline = Some(self.first_deadline.map_or(deadline, |it| it.min(deadline)));
            self.last_deadline = self.last_deadline.max(deadline);
        }
        self
    }

    /// Makes this one of a caller's tries, so that each silence gives the next answer more time.
    pub(crate) fn after(self, retry: &'r Retry) -> Self {
        Self { retry: Some(retry), ..self }
    }

    /// Judges a call that has failed as a whole.
    fn ending_of(&self, named: &Entry, failure: Failure) -> Ending {
        use ClientError::{Refused, Unimplemented};
        match failure {
            Failure::Again(
                Refused(
                    Refusal::NotLeader { .. }
                    | Refusal::EpochNotMatch { .. }
                    | Refusal::KeyNotInRegion { .. }
                    | Refusal::RegionNotFound(_)
                    | Refusal::NoRegionForKey,
                ),
                _,
            ) if self.parts > 1 || self.to.kind == Kind::Reads => Ending::Untried,
            Failure::Final(
                Error::Denied(_)
                | Error::Failed(Unimplemented(_))
                | Error::Refused(
                    Refusal::InvalidArgument(_)
                    | Refusal::QuotaExceeded { .. }
                    | Refusal::TooLarge { .. },
                ),
            ) if self.parts > 1 => Ending::Skipped,
            failure => {
                Ending::Failed { failure, is_leader_doubted: named.leader() != Some(self.to.store) }
            }
        }
    }
}

impl Calls {
    /// Tries a batch once. `send` also gets the region that the call may name, and its time.
    ///
    /// `end_late` ends the parts that are late at the given time with the given failure, and
    /// returns when the next one will be.
    pub(crate) async fn try_batch<A>(
        &self,
        departure: Departure<'_>,
        send: impl AsyncFnOnce(&Connection, &Entry, &Retry) -> Result<A, ClientError>,
        mut end_late: impl FnMut(Instant, &Failure) -> Option<Instant>,
    ) -> (Option<A>, Judge<'_>) {
        let judge = |ending| Judge { calls: self, to: departure.to, ending, judged: 0, skipped: 0 };
        let Some(named) = &departure.named else { return (None, judge(Ending::Untried)) };
        let is_write = departure.to.kind.is_write();
        let own_retry = Retry::until(self.timeout(), departure.last_deadline);
        let retry = departure.retry.unwrap_or(&own_retry);
        let store = Some(departure.to.store);
        let sent_on = OnceCell::new();
        let send_in_time = async |connection: &Connection| {
            // Connecting may have taken all the time of a part. A late read does no harm.
            let is_read = matches!(departure.to.kind, Kind::Gets | Kind::Reads);
            if !is_read && departure.first_deadline <= Some(now()) {
                return Ok(None);
            }
            sent_on.get_or_init(|| connection.clone());
            send(connection, named, retry).await.map(Some)
        };
        let mut asking = pin!(self.at_store(named, store, is_write, retry, send_in_time));
        let outcome = loop {
            let time = now();
            let silence = ClientError::TimedOut(time.since(retry.begun()));
            let late = match is_write && sent_on.get().is_some() {
                true => Failure::Final(Error::Undetermined(silence)),
                false => Failure::Again(silence, Pause::Growing),
            };
            // Without any part, the call still judges its leader.
            let Some(due) = end_late(time, &late) else { break asking.await };
            if let Some(outcome) = self.router().timer().until(due, asking.as_mut()).await {
                break outcome;
            }
            // A write that has never left is surely not done.
            if is_write
                && sent_on.get().is_some_and(Connection::withdraw_unsent)
                && let Some(withdrawn) = asking.as_mut().now_or_never()
            {
                break withdrawn;
            }
        };
        match (outcome, sent_on.get()) {
            (Ok(answer), Some(connection)) => (answer, judge(Ending::Answered(connection.clone()))),
            (Ok(_), None) => (None, judge(Ending::Untried)),
            (Err(failure), _) => (None, judge(departure.ending_of(named, failure))),
        }
    }

    /// Tries a batch whose parts nobody ends before its last deadline.
    pub(crate) async fn try_operations(
        &self,
        departure: Departure<'_>,
        call: &OperationBatch,
    ) -> (Option<OperationBatchAnswer>, Judge<'_>) {
        let send =
            async |connection: &Connection, _: &Entry, _: &Retry| connection.each(call).await;
        self.try_batch(departure, send, |_, _| None).await
    }

    /// Waits for an unfinished part. `None` if it has changed nothing, and needs a call of its own.
    /// `ask` is [`outcome_of_operations`] or [`outcome_of_command`].
    pub(crate) async fn settle<T>(
        &self,
        entry: &Rc<Entry>,
        unfinished: Unfinished,
        retry: &Retry,
        ask: impl AsyncFnOnce(&Connection, Ticket) -> Result<Option<T>, ClientError>,
    ) -> Result<Option<T>, Failure> {
        let (to, connection, ticket) = match unfinished {
            Unfinished::Untried => return Ok(None),
            Unfinished::Failed(failure) => {
                if matches!(failure, Failure::Again(ClientError::TimedOut(_), _)) {
                    retry.expect_wait();
                }
                return Err(failure);
            }
            Unfinished::Pending(to, connection, ticket) => (to, connection, ticket),
        };
        let Destination { store, kind, traffic_class, .. } = to;
        let address = self.router().store_list().first_address(store, entry.region.id);
        let asking = ask(&connection, ticket);
        let outcome = self.wait(entry, store, address, kind.is_write(), retry, asking).await;
        outcome
            .inspect(|_| entry.note_answer(store, traffic_class))
            .map_err(|error| self.judge_try(entry, store, kind.is_write(), retry, error))
    }

    /// Waits for an operation that a gateway has forwarded. Returns whether a write is done.
    pub(crate) async fn settle_operation(
        &self,
        operation: UnfinishedOperation,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let retry = Retry::until(self.timeout(), deadline);
        match self.settle(&operation.0, operation.1, &retry, outcome_of_operations).await {
            Err(Failure::Final(error)) if error.is_undetermined() => Err(error),
            settled => Ok(matches!(settled, Ok(Some(())))),
        }
    }
}

/// Waits for pending raw writes.
pub(crate) async fn outcome_of_operations(
    connection: &Connection,
    ticket: Ticket,
) -> Result<Option<()>, ClientError> {
    match connection.outcome(ticket).await {
        // Another core has skipped them after the answer had left.
        Err(ClientError::Refused(Refusal::ServerBusy { .. })) => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// Waits for a pending command of a transaction.
pub(crate) async fn outcome_of_command(
    connection: &Connection,
    ticket: Ticket,
) -> Result<Option<CommandResult>, ClientError> {
    match connection.ask_txn(&ticket).await? {
        CommandResult::Refused(refusal) => Err(refusal.into()),
        CommandResult::Skipped | CommandResult::Pending(_) => Ok(None),
        result => Ok(Some(result)),
    }
}

impl Judge<'_> {
    /// The value that the operation with this index has found. A write has none.
    #[inline]
    pub fn operation<'r>(
        &mut self,
        entry: &Rc<Entry>,
        answer: Option<&'r OperationBatchAnswer>,
        index: usize,
    ) -> Result<Option<&'r [u8]>, UnfinishedOperation> {
        match self.verdict(entry, answer.map(|it| Reply::of_operations(it, index..index + 1))) {
            Ok(OperationResult::Value(value)) => Ok(Some(value)),
            Ok(_) => Ok(None),
            Err(unfinished) => Err(UnfinishedOperation(entry.clone(), unfinished)),
        }
    }

    /// The result of a part in this region. It has no reply if the batch has no answer.
    #[inline]
    pub(crate) fn verdict<T>(
        &mut self,
        entry: &Rc<Entry>,
        reply: Option<Reply<T>>,
    ) -> Result<T, Unfinished> {
        match reply {
            Some(Reply::Done(result)) => {
                self.judged += 1;
                entry.note_answer(self.to.store, self.to.traffic_class);
                Ok(result)
            }
            Some(Reply::Pending(ticket)) => Err(self.unfinished(entry, Reply::Pending(ticket))),
            Some(Reply::Refused(refusal)) => Err(self.unfinished(entry, Reply::Refused(refusal))),
            Some(Reply::Skipped) | None => Err(self.unfinished(entry, Reply::Skipped)),
        }
    }

    /// Whether the parts that the call's core should have passed on are untried. Its failure says
    /// nothing about their own cores.
    pub(crate) fn spares_other_cores(&self) -> bool {
        match &self.ending {
            Ending::Failed { failure: Failure::Final(error), .. } => !error.is_undetermined(),
            ending => matches!(ending, Ending::Failed { .. }),
        }
    }

    fn unfinished(&mut self, entry: &Rc<Entry>, reply: Reply<()>) -> Unfinished {
        let Self { calls, to, .. } = *self;
        self.judged += usize::from(matches!(self.ending, Ending::Answered(_) | Ending::Skipped));
        match (&self.ending, reply) {
            (Ending::Untried, _) => Unfinished::Untried,
            (Ending::Failed { failure, is_leader_doubted }, _) => {
                // The failure is about the store, so it holds for all regions of the batch.
                if *is_leader_doubted {
                    entry.is_not_leader(to.store);
                }
                Unfinished::Failed(match failure.clone() {
                    Failure::Again(why, Pause::ForLeader(_)) => {
                        Failure::Again(why, calls.router().pause_for_leader(entry))
                    }
                    failure => failure,
                })
            }
            (Ending::Answered(connection), Reply::Pending(ticket)) => {
                Unfinished::Pending(to, connection.clone(), ticket)
            }
            (_, Reply::Refused(refusal)) => {
                let is_write = to.kind.is_write();
                Unfinished::Failed(calls.judge(entry, to.store, is_write, refusal.into()))
            }
            _ => {
                self.skipped += 1;
                Unfinished::Untried
            }
        }
    }
}

impl Drop for Judge<'_> {
    fn drop(&mut self) {
        // A lone part says nothing about batches.
        if self.judged > 1 {
            let mut backoffs = self.calls.inner.batcher.backoffs.borrow_mut();
            backoffs
                .entry(self.to)
                .or_default()
                .note_outcome(self.judged, self.judged - self.skipped);
        }
    }
}
