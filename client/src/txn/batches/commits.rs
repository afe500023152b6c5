//! The prewrites of small optimistic commits share a `TxnKv.each` for each core.
//!
//! A row counts the answers. If they are those of a one-phase or an async commit that has
//! succeeded, it lists the cleanups and ends. Otherwise it hands all answers to the slow route.

use super::cleanups::{Cleanup, CommitStart};
use super::{Core, End, while_in_time};
use crate::cache::Entry;
use crate::cluster::Cluster;
use crate::retry::{Failure, Pause, Retry};
use crate::txn::commit::{PrewriteAnswer, async_path, path_of_part, primary_of, ttl_ms};
use crate::txn::mutations::condition_bytes;
use crate::windows::Admitted;
use pinion_capnp::client::scope::{Scope, TrafficClass};
use pinion_capnp::txn::{BatchedCommand, CommandBatch, CommandResult, InRegion, Prewrite};
use pinion_capnp::{Client as Connection, ClientError, Ticket};
use pinion_runtime::{Instant, now, spawn};
use pinion_txn::Mutation;
use pinion_txn::command::{self, CommitPath, Prewritten};
use pinion_types::{Refusal, Timestamp};
use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// Bytes of the commits of one list at most, roughly.
const LIST_BYTES_MAX: usize = 64 << 10;
/// How long a row waits for its answers. Only the slow route keeps locks alive. It is a little
/// longer than a call waits before it doubts its leader.
const WAIT_MAX: Duration = Duration::from_millis(1250);

/// A commit that needs nothing but its prewrites.
pub(in crate::txn) struct Commit {
    pub(in crate::txn) start_ts: Timestamp,
    /// `None` if nothing was read.
    pub(in crate::txn) read_ts: Option<Timestamp>,
    pub(in crate::txn) observed_ts: Timestamp,
    /// When the transaction began.
    pub(in crate::txn) begun: Instant,
    pub(in crate::txn) deadline: Instant,
    pub(in crate::txn) lock_wait: Duration,
    /// In the order of their keys.
    pub(in crate::txn) mutations: Vec<Mutation>,
}

/// A commit that goes on by the slow route.
pub(in crate::txn) struct Unfinished {
    pub(in crate::txn) commit: Commit,
    pub(in crate::txn) path: CommitPath,
    /// The answer for each range of the mutations. There are none if nothing was sent.
    pub(in crate::txn) answers: Vec<(Range<usize>, PrewriteAnswer)>,
}

type Outcome = Result<Timestamp, Box<Unfinished>>;

/// The lists that have not left yet.
#[derive(Default)]
pub(super) struct Commits(RefCell<Vec<List>>);

struct List {
    to: (Core, TrafficClass),
    commands: Vec<BatchedCommand>,
    bytes: usize,
    parts: Vec<PartOf>,
}

/// A row, and the place of one of its parts.
type PartOf = (Rc<Row>, usize);

struct Row<E: ?Sized = dyn End<Outcome>> {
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
    /// Keys of a row at most, and their bytes with those of values and conditions.
    pub(in crate::txn) const KEYS_MAX: usize = 32;
    pub(in crate::txn) const BYTES_MAX: usize = 8 << 10;

    pub(in crate::txn) fn bytes_of(mutations: &[Mutation]) -> usize {
        let bytes = |Mutation { key, change, condition }: &Mutation| {
            key.stored().len() + crate::txn::value_len(change) + condition_bytes(condition.as_ref())
        };
        mutations.iter().map(bytes).sum()
    }
}

impl Unfinished {
    pub(in crate::txn) fn unsent(commit: Commit) -> Box<Self> {
        Box::new(Self { commit, path: CommitPath::OnePhase, answers: Vec::new() })
    }
}

impl Cluster {
    /// Commits in lists. `end` gets the timestamp of the commit, or else what is left to do.
    pub(in crate::txn) fn list_commit(&self, commit: Commit, end: impl FnOnce(Outcome) + 'static) {
        let late_at: Instant = commit.deadline.min(now() + WAIT_MAX);
        match self.plan(commit) {
            Ok(state) => {
                let state = RefCell::new(Some(state));
                self.add_commit_row(
                    &(Rc::new(Row { state, late_at, end: Cell::new(Some(end)) }) as _),
                );
            }
            Err(unsent) => end(Err(unsent)),
        }
    }

    fn plan(&self, commit: Commit) -> Result<State, Box<Unfinished>> {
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
            return Err(Unfinished::unsent(commit));
        };
        let start = (parts.len() > 1).then(|| self.txn_lists.cleanups.begin_commit());
        Ok(State { commit, path, parts, start })
    }

    /// Parts sorted changes by region, if all regions and their leaders are known.
    fn known_parts(&self, mutations: &[Mutation]) -> Option<Vec<Part>> {
        let mut parts: Vec<Part> = Vec::with_capacity(mutations.len().min(2));
        for (place, mutation) in mutations.iter().enumerate() {
            let stored: &[u8] = mutation.key.stored();
            if let Some(part) = parts.last_mut().filter(|it| it.entry.region.contains(stored)) {
                part.range.end += 1;
                continue;
            }
            let entry: Rc<Entry> = self.known.cache.borrow().find(stored)?;
            let core: Core = self.leading_core(&entry)?;
            let counted = Admitted::default();
            parts.push(Part { range: place..place + 1, entry, core, counted, answer: None });
        }
        Some(parts)
    }

    fn add_commit_row(&self, row: &Rc<Row>) {
        let mut state = row.state.borrow_mut();
        let Some(State { commit, path, parts, .. }) = &mut *state else { return };
        let retry: Retry = Retry::until(self.options.call_timeout, commit.deadline);
        let primary = primary_of(&commit.mutations);
        let ttl_ms: u64 = ttl_ms(commit.begun);
        for (place, part) in parts.iter_mut().enumerate() {
            self.release_cleanups(part.core);
            if commit.read_ts.is_some() {
                part.counted = self.count_commit(part.core);
            }
            let mut header = self.txn_header(&part.entry, &retry, commit.lock_wait);
            header.observed_ts = commit.observed_ts;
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
            self.add_prewrite(part.core, InRegion { header, command }, (row.clone(), place));
        }
    }

    fn add_prewrite(&self, core: Core, call: Prewrite, part: PartOf) {
        let to: (Core, TrafficClass) = (core, Scope::traffic_class());
        let mut unsent = self.txn_lists.commits.0.borrow_mut();
        let has_room =
            |it: &List| it.parts.len() < CommandBatch::COUNT_MAX && it.bytes < LIST_BYTES_MAX;
        let list: &mut List = match unsent.iter().rposition(|it| it.to == to && has_room(it)) {
            Some(place) => &mut unsent[place],
            None => {
                spawn(self.clone().send_prewrites());
                unsent.push_mut(List { to, commands: Vec::new(), bytes: 0, parts: Vec::new() })
            }
        };
        list.bytes += Commit::bytes_of(&call.command.mutations);
        list.commands.push(BatchedCommand::Prewrite(call));
        list.parts.push(part);
    }

    /// Sends the oldest list. Each list has started one such task.
    async fn send_prewrites(self) {
        let List { to: ((store, _), lane), commands, parts, .. } =
            self.txn_lists.commits.0.borrow_mut().remove(0);
        let call: CommandBatch = CommandBatch::of_callers(commands);
        let answer = match parts.len() {
            // A call of its own is never skipped.
            1 => Ok(None),
            _ => {
                let asking = pin!(self.ask_each(&call, &parts));
                let mut asking = pin!(Scope::new(lane).run(asking));
                let end_late =
                    |now: Instant| parts.iter().filter_map(|it| it.0.end_if_late(now)).min();
                match while_in_time(&self.known.timer, asking.as_mut(), end_late).await {
                    Some(answer) => answer,
                    // The call still judges its leader.
                    None => asking.await,
                }
            }
        };
        let (mut results, connection, failure) = match answer {
            Ok(Some((results, connection))) => (results.into_iter(), Some(connection), None),
            Ok(None) => (Vec::new().into_iter(), None, None),
            Err(failure) => (Vec::new().into_iter(), None, Some(failure)),
        };
        for (part, command) in parts.into_iter().zip(call.commands) {
            // A row that has ended has a result too.
            let result: Option<CommandResult> = results.next();
            let (Some(entry), BatchedCommand::Prewrite(call)) = (entry_of(&part), command) else {
                continue;
            };
            let answer: PrewriteAnswer = match (result, &failure) {
                (Some(CommandResult::Prewrite(answer)), _) => {
                    entry.note_answer(store);
                    Ok(answer)
                }
                (Some(CommandResult::Refused(why)), _) => {
                    Err(self.judge(&entry, store, false, why.into()))
                }
                (_, Some(Failure::Again(why, pause))) => {
                    // The failure is about the store, so it holds for all of these regions.
                    if matches!(pause, Pause::ForLeader(_)) {
                        entry.is_not_leader(store);
                    }
                    Err(Failure::Again(why.clone(), self.pause_of(pause, &entry)))
                }
                (_, Some(failure)) => Err(failure.clone()),
                (result, None) => {
                    let ticket: Option<Ticket> =
                        if let Some(CommandResult::Pending(it)) = result { Some(it) } else { None };
                    spawn(self.clone().prewrite_alone(
                        lane,
                        part,
                        call,
                        connection.clone().zip(ticket),
                    ));
                    continue;
                }
            };
            self.note_prewrite(&part, answer);
        }
    }

    /// `None` if nothing was sent.
    async fn ask_each(
        &self,
        call: &CommandBatch,
        parts: &[PartOf],
    ) -> Result<Option<(Vec<CommandResult>, Connection)>, Failure> {
        let Some(first) = entry_of(&parts[0]) else { return Ok(None) };
        let deadlines = || parts.iter().filter_map(|(row, _)| row.deadline());
        let retry = Retry::until(self.options.call_timeout, deadlines().fold(now(), Instant::max));
        let ask = async |connection: &Connection| {
            // Connecting may have taken all the time of a row.
            let sent: Instant = now();
            if parts.iter().any(|(row, _)| row.late_at <= sent) {
                return Ok(None);
            }
            Ok(Some((connection.each_command(call).await?, connection.clone())))
        };
        self.at_leader(&first, false, &retry, ask).await
    }

    /// Waits for a prewrite that is under way, or sends it in a call of its own.
    async fn prewrite_alone(
        self,
        lane: TrafficClass,
        part: PartOf,
        call: Prewrite,
        pending: Option<(Connection, Ticket)>,
    ) {
        let Some((entry, deadline)) = entry_of(&part).zip(part.0.deadline()) else { return };
        let retry: Retry = Retry::until(self.options.call_timeout, deadline);
        let ask = async |connection: &Connection| {
            if let Some((sender, ticket)) = &pending {
                match sender.ask_txn(ticket).await? {
                    CommandResult::Prewrite(answer) => return Ok(answer),
                    CommandResult::Refused(refusal) => return Err(refusal.into()),
                    _ => {}
                }
            }
            match now() < part.0.late_at {
                true => connection.ask_txn(&call).await,
                false => Err(Refusal::TimedOut.into()),
            }
        };
        let asking = pin!(self.at_leader(&entry, false, &retry, ask));
        let mut asking = pin!(Scope::new(lane).run(asking));
        match while_in_time(&self.known.timer, asking.as_mut(), |now| part.0.end_if_late(now)).await
        {
            Some(answer) => self.note_prewrite(&part, answer),
            None => drop(asking.await),
        }
    }

    fn note_prewrite(&self, (row, place): &PartOf, answer: PrewriteAnswer) {
        let mut open = row.state.borrow_mut();
        let Some(State { commit, parts, .. }) = &mut *open else { return };
        let counted: Admitted = std::mem::take(&mut parts[*place].counted);
        if matches!(answer, Ok(Ok(_))) {
            counted.answer(commit.deadline.since(commit.begun));
        }
        parts[*place].answer = Some(answer);
        let Some(state) = open.take_if(|it| it.parts.iter().all(|part| part.answer.is_some()))
        else {
            return;
        };
        drop(open);
        let Some(commit_ts) = state.commit_ts() else {
            return row.end.call(Err(state.unfinished()));
        };
        self.known.clocks.observe(commit_ts);
        if let Some(start) = state.start {
            let hold_max: Duration = self.txn_lists.cleanups.end_commit(start);
            for Part { range, entry, core, .. } in state.parts {
                let keys =
                    [range.start, range.end - 1].map(|at| state.commit.mutations[at].key.clone());
                let cleanup = Cleanup::new(entry, keys, state.commit.start_ts, Some(commit_ts));
                self.list_cleanup(core, cleanup, hold_max);
            }
        }
        row.end.call(Ok(commit_ts));
    }
}

/// `None` if the part's row has ended.
fn entry_of((row, place): &PartOf) -> Option<Rc<Entry>> {
    Some(row.state.borrow().as_ref()?.parts[*place].entry.clone())
}

impl Row {
    fn deadline(&self) -> Option<Instant> {
        Some(self.state.borrow().as_ref()?.commit.deadline)
    }

    /// Hands the row over if it is late. Returns when it will be, if it goes on.
    fn end_if_late(&self, now: Instant) -> Option<Instant> {
        if now < self.late_at {
            return self.state.borrow().is_some().then_some(self.late_at);
        }
        self.end.call(Err(self.state.take()?.unfinished()));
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
    fn unfinished(self) -> Box<Unfinished> {
        let silence =
            || Failure::Again(ClientError::TimedOut(self.commit.begun.elapsed()), Pause::Growing);
        let answer = |part: Part| (part.range, part.answer.unwrap_or_else(|| Err(silence())));
        let answers: Vec<(Range<usize>, PrewriteAnswer)> =
            self.parts.into_iter().map(answer).collect();
        Box::new(Unfinished { commit: self.commit, path: self.path, answers })
    }
}
