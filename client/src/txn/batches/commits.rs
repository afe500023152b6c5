//! A small optimistic commit is a step whose parts are the prewrites for its regions.
//!
//! The step counts the answers. If they are those of a one-phase or an async commit that has
//! succeeded, it holds the cleanups and ends. Otherwise it hands all answers to the slow route.

use super::cleanups::CommitStart;
use super::prewrites::{Owner, Verdict};
use super::{Cleanup, Core, End};
use crate::call::{Admitted, Retry, Unfinished};
use crate::routing::{Entry, Failure, Pause};
use crate::txn::commit::{PrewriteAnswer, async_path, path_of_part, primary_of, ttl_ms};
use crate::txn::write::condition_bytes;
use crate::txn::{TxnClient, value_len};
use pinion_capnp::ClientError;
use pinion_capnp::client::scope::Scope;
use pinion_capnp::txn::{CommandResult, InRegion, Prewrite};
use pinion_runtime::{Instant, now, spawn};
use pinion_txn::Mutation;
use pinion_txn::command::{self, CommitPath, Prewritten};
use pinion_types::Timestamp;
use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// How long a step waits for its answers. Only the slow route keeps locks alive. It is a little
/// longer than a call waits before it doubts its leader.
const WAIT_MAX: Duration = Duration::from_millis(1250);

/// A commit that needs nothing but its prewrites.
pub(in crate::txn) struct Commit {
    pub(in crate::txn) start_ts: Timestamp,
    /// `None` if nothing was read.
    pub(in crate::txn) read_ts: Option<Timestamp>,
    pub(in crate::txn) observed_ts: Timestamp,
    /// When its start's timestamp was asked for, and when its program began the transaction.
    pub(in crate::txn) begun: Instant,
    pub(in crate::txn) arrived: Instant,
    pub(in crate::txn) deadline: Instant,
    pub(in crate::txn) lock_wait: Duration,
    /// In the order of their keys.
    pub(in crate::txn) mutations: Vec<Mutation>,
}

/// A commit that goes on by the slow route.
pub(in crate::txn) struct UnfinishedCommit {
    pub(in crate::txn) commit: Commit,
    pub(in crate::txn) path: CommitPath,
    /// The answer for each range of the mutations. There are none if nothing was sent.
    pub(in crate::txn) answers: Vec<(Range<usize>, PrewriteAnswer)>,
}

type Outcome = Result<Timestamp, Box<UnfinishedCommit>>;

/// A step, and the index of one of its parts.
pub(super) struct StepPart(Rc<Step>, usize);

struct Step<E: ?Sized = dyn End<Outcome>> {
    /// `None` once it has ended.
    state: RefCell<Option<State>>,
    late_at: Instant,
    end: E,
}

struct State {
    commit: Commit,
    path: CommitPath,
    parts: Vec<Part>,
    start: Option<CommitStart>,
}

/// The prewrite for one region.
struct Part {
    range: Range<usize>,
    entry: Rc<Entry>,
    core: Core,
    counted: Admitted,
    answer: Option<PrewriteAnswer>,
}

impl Commit {
    /// Keys of a step at most, and their bytes with those of values and conditions.
    pub(in crate::txn) const KEYS_MAX: usize = 32;
    pub(in crate::txn) const BYTES_MAX: usize = 8 << 10;

    pub(in crate::txn) fn bytes_of(mutations: &[Mutation]) -> usize {
        let bytes = |Mutation { key, change, condition }: &Mutation| {
            key.stored().len() + value_len(change) + condition_bytes(condition.as_ref())
        };
        mutations.iter().map(bytes).sum()
    }
}

impl UnfinishedCommit {
    pub(in crate::txn) fn unsent(commit: Commit) -> Box<Self> {
        Box::new(Self { commit, path: CommitPath::OnePhase, answers: Vec::new() })
    }
}

impl TxnClient {
    /// Commits in batches. `end` gets the timestamp of the commit, or else what is left to do.
    pub(in crate::txn) fn commit_in_batches(
        &self,
        commit: Commit,
        end: impl FnOnce(Outcome) + 'static,
    ) {
        let late_at: Instant = commit.deadline.min(now() + WAIT_MAX);
        match self.plan(commit) {
            Ok(state) => {
                let state = RefCell::new(Some(state));
                self.add_commit_step(
                    &(Rc::new(Step { state, late_at, end: Cell::new(Some(end)) }) as _),
                );
            }
            Err(unsent) => end(Err(unsent)),
        }
    }

    fn plan(&self, commit: Commit) -> Result<State, Box<UnfinishedCommit>> {
        let mutations: &[Mutation] = &commit.mutations;
        let is_small: bool =
            mutations.len() <= Commit::KEYS_MAX && Commit::bytes_of(mutations) <= Commit::BYTES_MAX;
        let parts: Option<Vec<Part>> = is_small.then(|| self.known_parts(mutations)).flatten();
        let planned = parts.and_then(|parts| match parts.len() {
            1 => Some((CommitPath::OnePhase, parts)),
            _ => Some((
                async_path(mutations.iter().map(|it| &it.key), primary_of(mutations))?,
                parts,
            )),
        });
        let Some((path, parts)) = planned else {
            return Err(UnfinishedCommit::unsent(commit));
        };
        let start = (parts.len() > 1).then(|| self.held_cleanups.begin_commit());
        Ok(State { commit, path, parts, start })
    }

    /// Parts sorted changes by region, if all regions and their leaders are known.
    fn known_parts(&self, mutations: &[Mutation]) -> Option<Vec<Part>> {
        let mut parts: Vec<Part> = Vec::with_capacity(mutations.len().min(2));
        for (index, mutation) in mutations.iter().enumerate() {
            let stored: &[u8] = mutation.key.stored();
            if let Some(part) = parts.last_mut().filter(|it| it.entry.region.contains(stored)) {
                part.range.end += 1;
                continue;
            }
            let (core, entry) = self.router().known_core(stored)?;
            let counted = Admitted::default();
            parts.push(Part { range: index..index + 1, entry, core, counted, answer: None });
        }
        Some(parts)
    }

    fn add_commit_step(&self, step: &Rc<Step>) {
        let mut state = step.state.borrow_mut();
        let Some(State { commit, path, parts, .. }) = &mut *state else { return };
        let retry: Retry = Retry::until(self.calls.timeout(), commit.deadline);
        let primary = primary_of(&commit.mutations);
        let ttl_ms: u64 = ttl_ms(commit.begun);
        let age = commit.arrived.elapsed();
        for (index, part) in parts.iter_mut().enumerate() {
            self.release_cleanups(part.core);
            if commit.read_ts.is_some() {
                part.counted = self.calls.count_commit(part.core);
            }
            let mut header = self.txn_header(&part.entry, &retry, commit.lock_wait);
            header.observed_ts = commit.observed_ts;
            header.report = header.report.with_age(age);
            let mutations: &[Mutation] = &commit.mutations[part.range.clone()];
            let command = command::Prewrite {
                start_ts: commit.start_ts,
                read_ts: commit.read_ts,
                observed_ts: commit.observed_ts,
                primary: primary.clone(),
                ttl_ms,
                mutations: mutations.to_vec(),
                path: path_of_part(path, primary, mutations),
            };
            let owner = Owner::Step(StepPart(step.clone(), index));
            let call = InRegion { header, command };
            self.add_prewrite(part.core, call, (part.entry.clone(), step.late_at, owner));
        }
    }

    /// Notes the answer to a step's prewrite. Without one, the prewrite goes on in a task.
    pub(super) fn complete_part(&self, part: StepPart, call: Prewrite, verdict: Verdict) {
        let scope = Scope::new(Scope::traffic_class());
        match verdict {
            Ok(CommandResult::Prewrite(answer)) => self.note_prewrite(&part, Ok(answer)),
            Err(Unfinished::Failed(failure)) => self.note_prewrite(&part, Err(failure)),
            _ => drop(spawn(self.clone().prewrite_alone(part, scope, call, verdict))),
        }
    }

    async fn prewrite_alone(self, part: StepPart, scope: Scope, call: Prewrite, verdict: Verdict) {
        let Some((entry, deadline)) = part.entry_and_deadline() else { return };
        let late_at = part.0.late_at;
        let retry = Retry::until(self.calls.timeout(), deadline);
        let asking = pin!(self.finish_prewrite(&entry, &call, verdict, &retry, late_at));
        let mut asking = pin!(scope.run(asking));
        if let Some(answer) = self.router().timer().until(late_at, asking.as_mut()).await {
            return self.note_prewrite(&part, answer);
        }
        part.end_if_late(late_at);
        // The call still judges its leader.
        drop(asking.await);
    }

    fn note_prewrite(&self, StepPart(step, index): &StepPart, answer: PrewriteAnswer) {
        let mut open = step.state.borrow_mut();
        let Some(State { commit, parts, .. }) = &mut *open else { return };
        let counted: Admitted = std::mem::take(&mut parts[*index].counted);
        if matches!(answer, Ok(Ok(_))) {
            counted.answer(commit.deadline.since(commit.arrived));
        }
        parts[*index].answer = Some(answer);
        let Some(state) = open.take_if(|it| it.parts.iter().all(|part| part.answer.is_some()))
        else {
            return;
        };
        drop(open);
        let Some(commit_ts) = state.commit_ts() else {
            return step.end.call(Err(state.unfinished()));
        };
        self.inner.clocks.observe(commit_ts);
        if let Some(start) = state.start {
            let hold_max: Duration = self.held_cleanups.end_commit(start);
            for Part { range, entry, core, .. } in state.parts {
                let keys =
                    [range.start, range.end - 1].map(|at| state.commit.mutations[at].key.clone());
                let cleanup = Cleanup::new(entry, keys, state.commit.start_ts, Some(commit_ts));
                self.hold_cleanup(core, cleanup, hold_max);
            }
        }
        step.end.call(Ok(commit_ts));
    }
}

impl StepPart {
    /// `None` if the step has ended.
    fn entry_and_deadline(&self) -> Option<(Rc<Entry>, Instant)> {
        let state = self.0.state.borrow();
        state.as_ref().map(|it| (it.parts[self.1].entry.clone(), it.commit.deadline))
    }

    /// Hands the step over if it is late. Returns when it will be, if it goes on.
    pub(super) fn end_if_late(&self, now: Instant) -> Option<Instant> {
        let step = &self.0;
        if now < step.late_at {
            return step.state.borrow().is_some().then_some(step.late_at);
        }
        step.end.call(Err(step.state.take()?.unfinished()));
        None
    }
}

impl State {
    /// The timestamp of the commit, if all answers are those of its success.
    fn commit_ts(&self) -> Option<Timestamp> {
        let is_one_phase: bool = self.path == CommitPath::OnePhase;
        self.parts.iter().try_fold(Timestamp::ZERO, |latest, part| match part.answer {
            Some(Ok(Ok(Prewritten::Committed(commit_ts)))) if is_one_phase => Some(commit_ts),
            Some(Ok(Ok(Prewritten::Locked(least)))) if !is_one_phase => Some(latest.max(least)),
            _ => None,
        })
    }

    /// A prewrite without an answer is in doubt.
    fn unfinished(self) -> Box<UnfinishedCommit> {
        let silence =
            || Failure::Again(ClientError::TimedOut(self.commit.begun.elapsed()), Pause::Growing);
        let answer = |part: Part| (part.range, part.answer.unwrap_or_else(|| Err(silence())));
        let answers: Vec<(Range<usize>, PrewriteAnswer)> =
            self.parts.into_iter().map(answer).collect();
        Box::new(UnfinishedCommit { commit: self.commit, path: self.path, answers })
    }
}
