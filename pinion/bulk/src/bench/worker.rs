//! One thread's part of a measurement: it draws calls, makes them and counts them. In a closed loop
//! workers do that one call after the other; in an open loop the pacer starts each call.

use super::call::{Call, Connection, Mode, Work};
use super::caller::Start;
use super::descriptors;
use super::meter::{Meter, Times};
use super::offered::Fate;
use super::outcome::{Outcome, error_kind};
use super::plan::Plan;
use super::request::Request;
use super::schedule::{LATE_MAX, Schedule};
use super::shape::Kind;
use super::workload::Generator;
use anyhow::Context as _;
use pinion_client::Error;
use pinion_runtime::{Instant, now, poll_start, sleep};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How often a run that stops looks whether its last calls are answered.
const LOOK_EVERY: Duration = Duration::from_millis(1);
/// How often failed calls look for a lack of descriptors. Overload fails too many for a look each.
const PROBE_EVERY: Duration = Duration::from_millis(1);

/// What the calls of one thread share.
pub(super) struct Run {
    pub(super) plan: Plan,
    pub(super) connections: Rc<[Connection]>,
    pub(super) generator: Rc<RefCell<Generator>>,
    /// When the run starts, when it begins to count, and when it ends.
    pub(super) start: Instant,
    pub(super) begin: Instant,
    pub(super) end: Option<Instant>,
    pub(super) outcome: RefCell<Outcome>,
    mode: Mode,
    /// This thread's rest of `--operations`.
    operations_left: Cell<u64>,
    has_failed: Option<Arc<AtomicBool>>,
    /// When the run was stopped before its end.
    stopped: Cell<Option<Instant>>,
    calls_in_flight: Cell<u64>,
    next_probe: Cell<Instant>,
    /// The outcome takes the meter.
    meter: RefCell<Option<Meter>>,
}

/// How a call ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CallResult {
    Answered,
    Failed,
    /// Another call on this connection would fail too, as when the cluster cannot be reached.
    Fatal,
}

impl Run {
    pub(super) fn new(
        Start { plan, share, time, meter, has_failed }: Start,
        connections: Rc<[Connection]>,
        generator: Rc<RefCell<Generator>>,
    ) -> Self {
        let begin = time + plan.options.warmup;
        Self {
            connections,
            generator,
            start: time,
            begin,
            end: plan.is_timed.then(|| begin + plan.options.duration),
            outcome: RefCell::new(Outcome::new(&plan)),
            mode: Mode::new(&plan),
            operations_left: Cell::new(plan.options.operations.map_or(u64::MAX, |it| share.of(it))),
            has_failed,
            stopped: Cell::new(None),
            calls_in_flight: Cell::new(0),
            next_probe: Cell::default(),
            meter: RefCell::new(Some(meter)),
            plan,
        }
    }

    /// Lets no further call begin, and waits for those in flight: a write that came after the
    /// cleanup would stay.
    pub(super) async fn stop(&self) {
        self.stopped.set(Some(now()));
        while self.calls_in_flight.get() > 0 {
            sleep(LOOK_EVERY).await;
        }
    }

    /// Whether no further call may begin.
    pub(super) fn is_stopped(&self) -> bool {
        let has_failed = self.has_failed.as_ref().is_some_and(|it| it.load(Ordering::Relaxed));
        has_failed || self.stopped.get().is_some()
    }

    pub(super) fn take_outcome(&self, schedule: &Schedule) -> anyhow::Result<Outcome> {
        let (end, stopped, mut outcome) = (now(), self.stopped.get(), self.outcome.take());
        self.meter.take().context("the run has ended twice")?.finish(end);
        outcome.elapsed = end.since(self.begin);
        outcome.is_interrupted = stopped.is_some() || outcome.bad_input.is_some();
        outcome.achieved.ranks = std::mem::take(&mut self.generator.borrow_mut().chooser.ranks);
        // A run without a time limit gives up no call, and takes longer instead.
        if self.end.is_some() {
            let overdue = |stopped: Instant| stopped.since(self.start).saturating_sub(LATE_MAX);
            let missed = schedule.missed(stopped.map_or(Duration::MAX, overdue));
            for (step, calls) in outcome.steps.iter_mut().zip(missed) {
                let operations = calls.saturating_mul(self.plan.options.batch as u64);
                step.missed = operations.min(self.operations_left.get());
            }
        }
        Ok(outcome)
    }

    /// The workload's next call; `None` when there is nothing left to do.
    pub(super) fn draw(&self, planned: Instant) -> Option<Call> {
        let mut generator = self.generator.borrow_mut();
        let count = self.operations_left.get().min(self.plan.options.batch as u64);
        let requests = (0..count).map_while(|_| generator.next().map(|it| generator.request(it)));
        let mut call = self.call_of(requests, planned)?;
        call.inserts = generator.end_call();
        Some(call)
    }

    /// The call that carries these requests; `None` if there are none, or the run is stopped.
    pub(super) fn call_of(
        &self,
        requests: impl Iterator<Item = Request>,
        planned: Instant,
    ) -> Option<Call> {
        if self.is_stopped() {
            return None;
        }
        let call = Call::new(requests, &self.mode)?;
        if planned >= self.begin {
            self.operations_left.update(|left| left - call.operations);
        }
        Some(call)
    }

    /// Makes a call and counts it. Returns when and how it ended.
    pub(super) async fn make(
        &self,
        connection: usize,
        call: &mut Call,
        planned: Instant,
        sent: Instant,
    ) -> (Instant, CallResult) {
        let (in_flight, tries) = (self.calls_in_flight.get() + 1, Cell::new(0));
        self.calls_in_flight.set(in_flight);
        let connection = &self.connections[connection];
        let answer = connection.make(&mut call.work, &self.mode, sent, &tries).await;
        // The answer for one key is there when its task is polled. Others still need work then.
        let is_at_hand =
            call.kind != Kind::Scan && matches!(call.work, Work::Raw(_)) && answer.is_ok();
        let done = if is_at_hand { poll_start() } else { now() };
        self.calls_in_flight.update(|calls| calls - 1);
        if let Some(first) = call.inserts {
            self.generator.borrow_mut().acknowledge(first);
        }
        if let Some(deadline) = self.plan.options.deadline {
            let fate = Fate::of(answer.as_ref().err(), done.since(sent) > deadline);
            self.note_offered(fate, call.operations, sent);
        }
        // With `--operations`, a late answer of the warm-up would be one too many.
        if self.begin <= if self.plan.options.operations.is_some() { planned } else { done } {
            let mut outcome = self.outcome.borrow_mut();
            let step = outcome.step_at(planned.since(self.begin));
            step.note_call(in_flight, sent.since(planned), done.since(self.begin));
            step.retries += tries.get().saturating_sub(1);
            if call.kind == Kind::Scripted {
                step.note_transaction(call.tag, tries.get(), answer.as_ref().err());
            }
            if let Ok(found) = &answer {
                step.operations += call.operations;
                step.reads += call.reads;
                step.not_found += found.absent;
                outcome.achieved.found.add(*found);
                call.count_in(&mut outcome.achieved);
            }
            if let Some(meter) = &mut *self.meter.borrow_mut() {
                meter.note(answer.is_ok().then_some(call.tag), Times { planned, sent, done });
            }
        }
        (
            done,
            answer.map_or_else(
                |error| self.note_error(error, planned, done),
                |_| CallResult::Answered,
            ),
        )
    }

    fn note_offered(&self, fate: Fate, operations: u64, sent: Instant) {
        if sent >= self.begin && self.end.is_none_or(|end| sent < end) {
            let mut outcome = self.outcome.borrow_mut();
            outcome.step_at(sent.since(self.begin)).offered.note(fate, operations);
        }
    }

    fn note_error(&self, error: Error, planned: Instant, done: Instant) -> CallResult {
        let is_offered = self.plan.options.deadline.is_some();
        let call_result = match error {
            Error::Refused(_)
            | Error::Undetermined(_)
            | Error::Txn(_)
            | Error::Deadlock(_)
            | Error::LockWait(_)
            | Error::TxnTooOld(_)
            | Error::Compute(_)
            | Error::TxnUndetermined { .. }
            | Error::TimedOut { .. } => CallResult::Failed,
            _ if is_offered && Fate::of(Some(&error), false) != Fate::Failed => CallResult::Failed,
            _ => CallResult::Fatal,
        };
        let mut outcome = self.outcome.borrow_mut();
        *outcome.errors.entry(error_kind(&error)).or_default() += 1;
        if !matches!(error, Error::Refused(_) | Error::Txn(_) | Error::LockWait(_))
            && done >= self.next_probe.get()
        {
            self.next_probe.set(done + PROBE_EVERY);
            let step = outcome.step_at(planned.since(self.begin));
            step.lacks_descriptors = step.lacks_descriptors || descriptors::are_exhausted();
        }
        outcome.first_error.get_or_insert((done, error));
        if let Some(has_failed) = &self.has_failed {
            has_failed.store(true, Ordering::Relaxed);
        }
        call_result
    }
}

/// Makes one call after the other, until the run ends or the cluster cannot be reached. A call
/// counts from the end of the last one: reading the clock is a good part of a short call's cost.
pub(super) async fn work(run: Rc<Run>, connection: usize) {
    let mut time = now();
    // The first call is made however late it is, so that a short round is never empty.
    while let Some(mut call) = run.draw(time) {
        let (done, call_result) = run.make(connection, &mut call, time, time).await;
        if call_result == CallResult::Fatal || run.end.is_some_and(|end| done >= end) {
            return;
        }
        time = done;
    }
}
