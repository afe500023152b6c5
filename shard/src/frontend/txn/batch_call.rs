//! The call that carries commands of many regions as its *parts*. Each is admitted, run and counted
//! like a call of its own, but waits for no lock: the lock's transaction may need this call's
//! answer to end.
//!
//! Most commands are [proposed at once](super::starter), and the call waits for their entries
//! together. The others get a future each, as do those whose entries take long.
//!
//! A command that cannot start at once is not skipped: one that waits briefly for a latch or the
//! oracle would lose a round trip.

use super::starter::{ProposedPart, Starter};
use crate::core::metrics::CallKind;
use crate::core::waits::Waits;
use crate::frontend::calls::patience::{SlowWrite, wait_with_patience};
use crate::frontend::txn::Transactions;
use crate::replica::{ProposalResult, ProposalResults};
use futures_util::future::LocalBoxFuture;
use pinion_capnp::txn::{BatchedCommand, CommandBatch, CommandResult};
use pinion_capnp_server::{CallContext, CallerId, TxnService};
use pinion_runtime::{Instant, TimeSlice, boxed, now, yield_now};
use pinion_txn::command::Command as _;
use pinion_txn::lock_queue::PESSIMISTIC_TTL_MS;
use pinion_types::{Outcome, TxnRefusal};
use std::cell::LazyCell;
use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll};

enum PartState {
    Proposed(ProposedPart),
    Running(LocalBoxFuture<'static, CommandResult>),
    Done(CommandResult),
}

struct TxnBatchCall<'a> {
    txns: &'a Transactions,
    begun: Instant,
    parts: Vec<PartState>,
    outcomes: ProposalResults,
}

impl Transactions {
    /// Runs the commands. Those that are much slower than the first get tickets. A command that
    /// cannot start at once becomes a call of `service`, which may forward it.
    pub(crate) async fn run_batch(
        &self,
        service: &(impl TxnService + Clone),
        call: CommandBatch,
        call_context: &CallContext,
    ) -> Vec<CommandResult> {
        let (metrics, count) = (self.core.metrics(), call.commands.len());
        let (begun, parts) = (metrics.arrived(), Vec::with_capacity(count));
        let mut running =
            TxnBatchCall { txns: self, begun, parts, outcomes: ProposalResults::default() };
        let waiting = async {
            running.start_all(service, call.commands).await;
            let deadline = running.parts.iter().filter_map(PartState::deadline).min();
            let wait = async |open_max| running.wait(open_max).await;
            let has_ended =
                wait_with_patience(&self.core, count, call.patience, deadline, wait).await;
            metrics.proposed(ProposalResult {
                outcome: Outcome::Done,
                times: running.outcomes.times(),
            });
            has_ended
        };
        let (has_ended, waits) = metrics.watch(begun, pin!(waiting)).await;
        running.take_outcomes(waits, call_context.presence().caller().id());
        // A store that stops may be gone before the caller uses its tickets.
        if !has_ended
            && (self.core.shutdown().is_draining() || !call_context.tickets().can_issue(count))
        {
            running.wait(0).await;
        }
        let result = |part| match part {
            PartState::Done(result) => result,
            PartState::Running(rest) => CommandResult::Pending(call_context.tickets().issue(rest)),
            PartState::Proposed(_) => unreachable!("the outcomes were taken"),
        };
        running.parts.into_iter().map(result).collect()
    }
}

impl PartState {
    fn deadline(&self) -> Option<Instant> {
        if let Self::Proposed(proposed) = self { proposed.deadline } else { None }
    }

    /// Polls the part's future, if it has one.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if let Self::Running(rest) = self {
            *self = Self::Done(std::task::ready!(rest.as_mut().poll(context)));
        }
        Poll::Ready(())
    }
}

impl TxnBatchCall<'_> {
    async fn start_all(
        &mut self,
        service: &(impl TxnService + Clone),
        commands: Vec<BatchedCommand>,
    ) {
        for command in &commands {
            if let BatchedCommand::Prewrite(call) = command {
                call.command.keys().for_each(|key| self.txns.expect_read(&call.header, key));
            }
        }
        self.txns.prefetch_expected();
        let mut starter = Starter::new(self.txns, &self.outcomes, self.begun);
        let mut slice = TimeSlice::begin(now());
        for command in commands {
            if slice.is_over() {
                yield_now().await;
                slice = TimeSlice::begin(now());
            }
            let why = match starter.start(&command) {
                Ok(proposed) => {
                    self.parts.push(PartState::Proposed(proposed));
                    continue;
                }
                Err(why) => why,
            };
            self.txns.core.metrics().count_fallbacks(why, 1);
            let mut part = PartState::Running(start(service.clone(), command));
            // The first poll starts the part before the later ones.
            let _ = futures_util::poll!(poll_fn(|context| part.poll(context)));
            self.parts.push(part);
        }
    }

    /// Runs all commands until at most `open_max` of them have not ended.
    async fn wait(&mut self, open_max: usize) {
        poll_fn(|context| {
            let polled = self.parts.iter_mut().map(|part| part.poll(context));
            match open_max.checked_sub(polled.filter(Poll::is_pending).count()) {
                Some(left) => pin!(self.outcomes.wait(left)).poll(context),
                None => Poll::Pending,
            }
        })
        .await;
    }

    /// Counts the proposed commands that have ended, and gives each of the others a future.
    fn take_outcomes(&mut self, waits: Waits, caller: CallerId) {
        let waits = waits.by(caller);
        let (metrics, mut done) = (self.txns.core.metrics(), 0);
        let answered = LazyCell::new(now);
        for part in &mut self.parts {
            *part = match std::mem::replace(part, PartState::Done(CommandResult::Skipped)) {
                PartState::Proposed(proposed) => match proposed.outcome(&self.outcomes) {
                    Some(Ok(())) => {
                        done += 1;
                        self.txns.count_success(proposed.step, self.begun, || *answered);
                        PartState::Done(proposed.result)
                    }
                    Some(Err(refusal)) => {
                        metrics.called(CallKind::TxnWrite, self.begun, Some(&refusal), waits);
                        PartState::Done(CommandResult::Refused(refusal))
                    }
                    None => PartState::Running(finish(
                        self.txns.clone(),
                        (self.begun, caller),
                        proposed,
                        &self.outcomes,
                    )),
                },
                other => other,
            };
        }
        metrics.called_together(CallKind::TxnWrite, done, self.begun, None, waits);
        if self.outcomes.open() > 0 {
            // The futures wait for these outcomes now, each until its own deadline.
            self.outcomes = ProposalResults::default();
        }
    }
}

/// Runs a command like a call of its own.
fn start(
    service: impl TxnService,
    command: BatchedCommand,
) -> LocalBoxFuture<'static, CommandResult> {
    match command {
        BatchedCommand::Prewrite(mut call) => boxed(|| async move {
            let would_wait = !std::mem::take(&mut call.header.lock_wait).is_zero();
            let waits_in_queue = call.command.writer().is_some_and(|writer| writer.may_wait);
            match service.prewrite(call).await {
                // The caller sends a skipped part again as a call of its own, which may wait.
                Ok(Err(TxnRefusal::Locked(lock)))
                    if would_wait && (waits_in_queue || lock.ttl_ms != PESSIMISTIC_TTL_MS) =>
                {
                    CommandResult::Skipped
                }
                answer => answer.map_or_else(CommandResult::Refused, CommandResult::Prewrite),
            }
        }),
        BatchedCommand::ResolveLock(call) => boxed(|| async move {
            let answer = service.resolve_lock(call).await;
            answer.map_or_else(CommandResult::Refused, CommandResult::ResolveLock)
        }),
        _ => Box::pin(std::future::ready(CommandResult::Skipped)),
    }
}

/// Lets a command whose entry takes long go on like a call of its own.
fn finish(
    txns: Transactions,
    (begun, caller): (Instant, CallerId),
    proposed: ProposedPart,
    outcomes: &ProposalResults,
) -> LocalBoxFuture<'static, CommandResult> {
    let ProposedPart { result, number, region, step, deadline, admitted } = proposed;
    let counted_as = Some((CallKind::TxnWrite, region));
    let write = SlowWrite { result: outcomes.forward(number), begun, caller, deadline, counted_as };
    Box::pin(async move {
        let outcome = write.finish(&txns.core).await;
        drop(admitted);
        if outcome.is_ok() {
            txns.count_success(step, begun, now);
        }
        outcome.map_or_else(CommandResult::Refused, |()| result)
    })
}
