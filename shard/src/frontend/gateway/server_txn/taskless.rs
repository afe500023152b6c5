//! Small optimistic transactions run without a task.
//!
//! The beginning, the small reads and the commit are parts of the client's batches. The callback of
//! each part starts the next steps. Only its admission refuses anything here. For all else the
//! transaction gets its [task](super::transaction), which takes the step anew.

use super::memory::{self, TxnMemory};
use super::transaction::{self, FirstTry, Queued, TASK_BYTES, TxnSettings, answer_after};
use super::{Responder, SessionState, for_caller};
use crate::frontend::gateway::forwarding::{self, ForwardPermit};
use crate::frontend::gateway::origin::commit_class;
use crate::frontend::gateway::refusal;
use futures_channel::mpsc::UnboundedSender;
use pinion_capnp::client::scope::Scope;
use pinion_capnp::overload::Ticket;
use pinion_capnp::txn::Failure;
use pinion_capnp::txn::server_txn::{Reply, Step, is_retryable};
use pinion_client::{Cluster, Draft, Read, Timestamp, Transaction, TxnOptions, TxnRefusal};
use pinion_runtime::{Instant, SemaphorePermit, now, spawn};
use pinion_txn::{Key, Mutation};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::pin::pin;
use std::rc::Rc;

/// The way that the steps of one transaction take.
pub(super) struct TxnRunner {
    pub(super) settings: TxnSettings,
    state: RefCell<RunnerState>,
    /// A step may end while it starts, and a long pipeline of those must not fill the stack.
    is_advancing: Cell<bool>,
}

struct RunnerState {
    stage: TxnStage,
    /// The steps that have not started.
    steps: VecDeque<Queued>,
}

#[expect(clippy::large_enum_variant, reason = "most transactions are open for most of their time")]
enum TxnStage {
    /// It waits for its admission, its timestamp, or the end of its commit.
    Waiting,
    Open(TasklessTxn),
    /// It has the answer to later steps.
    Ended(Failure),
    /// A task takes its steps.
    Running(UnboundedSender<Queued>),
}

struct TasklessTxn {
    cluster: Cluster,
    draft: Draft,
    memory: TxnMemory,
    /// Reads that are under way. Any other step waits for them.
    reads: usize,
    /// Whether it gets its task when those have ended.
    needs_task: bool,
    /// Whether a batch has skipped the next read.
    was_skipped: bool,
    _charge: SemaphorePermit,
}

/// A transaction that has no timestamp yet.
struct Opening {
    begun: Responder,
    /// The keys that count as read.
    read_keys: Vec<Key>,
}

/// A step that must start without a borrow of the state, because it may end at once.
enum NextStep {
    /// The leader of this key has to admit the transaction.
    Admit(TasklessTxn, Key),
    Read(Cluster, Read, Responder),
    Commit(TasklessTxn, ForwardPermit, Responder),
}

impl TxnRunner {
    /// Begins a transaction that has read these keys. `begun` gets its answer when the transaction
    /// has its snapshot, or has failed.
    pub(super) fn begin(settings: TxnSettings, begun: Responder, read_keys: Vec<Key>) -> Rc<Self> {
        let state = RefCell::new(RunnerState { stage: TxnStage::Waiting, steps: VecDeque::new() });
        let runner = Rc::new(Self { settings, state, is_advancing: Cell::new(false) });
        let TxnSettings { caller, options, deadline, .. } = &runner.settings;
        let timeout = options.timeout.filter(|_| !runner.settings.has_begun_before());
        let opening = Opening { begun, read_keys };
        match caller.begin_permit.arrive(&caller.session, timeout, *deadline) {
            Ok(None) => runner.take_start(opening),
            Ok(Some(ticket)) => drop(spawn(runner.clone().wait_for_pacer(ticket, opening))),
            Err(refusal) => runner.end_unopened(opening, refusal.into()),
        }
        runner
    }

    /// Waits for the core's pacer. Under overload most transactions do, so that must not cost the
    /// task of a transaction.
    async fn wait_for_pacer(self: Rc<Self>, ticket: Ticket<u64>, mut opening: Opening) {
        let TxnSettings { caller, deadline, .. } = &self.settings;
        let waiting = pin!(async { Ok(caller.begin_permit.wait(&caller.session, ticket).await?) });
        match caller.session.while_wanted(&mut opening.begun, *deadline, waiting).await {
            Ok(()) => self.take_start(opening),
            Err(end) => self.end_unopened(opening, end),
        }
    }

    fn end_unopened(self: &Rc<Self>, opening: Opening, end: Failure) {
        opening.begun.send(Ok(Reply::Done));
        self.end(end);
    }

    fn take_start(self: &Rc<Self>, opening: Opening) {
        let TxnSettings { caller, options, deadline, .. } = &self.settings;
        let is_taskless = !options.is_pessimistic
            && !options.from_replica
            && (options.start_ts.is_none() || options.reservation.is_some())
            && opening.read_keys.len() <= Draft::KEYS_MAX
            && now() < *deadline;
        if !is_taskless {
            return self.open(None, opening);
        }
        let session: &SessionState = &caller.session;
        let cluster =
            session.gateway.client_of(&session.call_context).connected(&session.gateway.core);
        let admit =
            |cluster| Some((cluster, forwarding::admit(&session.gateway, TASK_BYTES).ok()?));
        let Some((cluster, permit)) = cluster.and_then(admit) else {
            return self.open(None, opening);
        };
        if options.reservation.is_some() {
            return self.open(session.redeem(options).map(|start| (cluster, start)), opening);
        }
        let runner = self.clone();
        let asked = now();
        cluster.clone().timestamp_in_batch(*deadline, move |issued| {
            drop(permit);
            runner.open(issued.and_then(Result::ok).map(|ts| (cluster, (ts, asked))), opening);
        });
    }

    /// Takes a step, after all earlier ones.
    pub(super) fn push(self: &Rc<Self>, step: Queued) {
        let mut state = self.state.borrow_mut();
        if let TxnStage::Running(task) = &state.stage {
            return drop(task.unbounded_send(step));
        }
        state.steps.push_back(step);
        drop(state);
        self.advance();
    }

    /// Gives a transaction its task if its time is over, and returns whether it may need one later.
    pub(super) fn end_if_late(self: &Rc<Self>, now: Instant) -> bool {
        match &mut self.state.borrow_mut().stage {
            TxnStage::Open(open) if now >= self.settings.deadline => open.needs_task = true,
            stage => return matches!(stage, TxnStage::Open(_)),
        }
        self.advance();
        false
    }

    /// Opens the transaction with its start. Without one, its task begins it.
    fn open(self: &Rc<Self>, start: Option<(Cluster, (Timestamp, Instant))>, opening: Opening) {
        let Opening { begun, read_keys } = opening;
        let Some((cluster, start)) = start else {
            return self.start_task(FirstTry::Begin(begun, read_keys));
        };
        let TxnSettings { caller, options, rights, deadline } = &self.settings;
        let session: &SessionState = &caller.session;
        let strict = TxnOptions { strict: options.is_strict, ..TxnOptions::default() };
        let mut draft = cluster.draft(start, strict, Some(*deadline));
        draft.set_serializable(options.is_serializable);
        let memory = TxnMemory::new(caller);
        if !read_keys.is_empty() {
            let bytes = memory::of_keys(&read_keys);
            if options.is_serializable {
                memory.count(bytes);
            } else {
                memory.count_reads(bytes);
            }
            for key in &read_keys {
                draft.note_read(key);
            }
        }
        if self.settings.is_admitted() || !read_keys.is_empty() {
            draft.mark_admitted();
        }
        self.state.borrow_mut().stage = TxnStage::Open(TasklessTxn {
            cluster: for_caller(cluster, rights.has_all_keys()),
            draft,
            memory,
            reads: 0,
            needs_task: false,
            was_skipped: false,
            _charge: session.call_context.budget().charge(TASK_BYTES),
        });
        session.expiries.add(self);
        begun.send(Ok(Reply::Done));
        self.advance();
    }

    /// Starts steps until one has to wait.
    fn advance(self: &Rc<Self>) {
        if self.is_advancing.replace(true) {
            return;
        }
        loop {
            let next = self.next_start(&mut self.state.borrow_mut());
            match next {
                Some(NextStep::Admit(open, key)) => drop(spawn(self.clone().admit(open, key))),
                Some(NextStep::Read(cluster, read, responder)) => {
                    self.read(&cluster, read, responder);
                }
                Some(NextStep::Commit(open, permit, responder)) => {
                    self.commit(open, permit, responder);
                }
                None => return self.is_advancing.set(false),
            }
        }
    }

    /// Does the steps that need no batch.
    fn next_start(&self, state: &mut RunnerState) -> Option<NextStep> {
        let session: &SessionState = &self.settings.caller.session;
        loop {
            let open = match &mut state.stage {
                TxnStage::Open(open) => open,
                TxnStage::Ended(end) => {
                    match state.steps.pop_front()? {
                        Ok((Step::Restart, responder)) if is_retryable(end) => {
                            self.settings.caller.ended_as.set(None);
                            state.start_task(&self.settings, FirstTry::Again(responder));
                        }
                        Ok((step, responder)) => responder.send(answer_after(end, &step)),
                        Err(_) => {}
                    }
                    continue;
                }
                TxnStage::Waiting | TxnStage::Running(_) => return None,
            };
            if open.needs_task {
                if open.reads == 0 {
                    self.hand_over(state);
                }
                return None;
            }
            if let Some(Ok((Step::Get(keys), _))) = state.steps.front()
                && let Some(key) = keys.first().filter(|it| open.cluster.must_ask(&open.draft, it))
            {
                return Some(NextStep::Admit(state.stage.take_open(), key.clone()));
            }
            let is_read = |next: &Queued| matches!(next, Ok((Step::Get(_), _)));
            let next = state.steps.pop_front_if(|next| open.reads == 0 || is_read(next))?;
            let left = match next {
                late if now() >= self.settings.deadline => late,
                Ok((Step::Get(keys), responder)) => match open.begin_read(&self.settings, &keys) {
                    Some(read) => {
                        return Some(NextStep::Read(open.cluster.clone(), read, responder));
                    }
                    None => Ok((Step::Get(keys), responder)),
                },
                Ok((Step::Write(mutations), responder)) if open.takes(&mutations) => {
                    open.write(mutations);
                    responder.send(Ok(Reply::Done));
                    continue;
                }
                Ok((step @ (Step::Commit | Step::CommitSerializable), responder)) => {
                    if let Ok(permit) = forwarding::admit(&session.gateway, open.memory.bytes()) {
                        if step == Step::CommitSerializable {
                            open.draft.set_serializable(true);
                        }
                        return Some(NextStep::Commit(state.stage.take_open(), permit, responder));
                    }
                    Ok((step, responder))
                }
                other => other,
            };
            open.needs_task = true;
            state.steps.push_front(left);
        }
    }

    /// Waits for an overloaded leader.
    async fn admit(self: Rc<Self>, mut open: TasklessTxn, key: Key) {
        let may_move = self.settings.caller.is_first_get.get();
        if let Err(error) = open.cluster.admit_draft(&mut open.draft, &key, may_move).await {
            drop(open);
            return self.end(refusal::of_server_txn(error));
        }
        self.state.borrow_mut().stage = TxnStage::Open(open);
        self.settings.caller.session.expiries.add(&self);
        self.advance();
    }

    fn read(self: &Rc<Self>, cluster: &Cluster, read: Read, responder: Responder) {
        let runner = self.clone();
        self.settings.caller.session.read_in_batch(cluster, read, responder, move |left| {
            let mut state = runner.state.borrow_mut();
            let RunnerState { stage: TxnStage::Open(open), steps } = &mut *state else {
                unreachable!("a transaction stays open while it reads")
            };
            open.reads -= 1;
            match left {
                None => open.draft.note_answer(),
                Some((read, responder)) => {
                    open.needs_task = true;
                    open.was_skipped |= read.was_batched();
                    let keys = read.into_keys();
                    if runner.settings.options.is_serializable {
                        open.memory.release(memory::of_keys(&keys));
                    }
                    steps.push_front(Ok((Step::Get(keys), responder)));
                }
            }
            drop(state);
            runner.advance();
        });
    }

    fn commit(self: &Rc<Self>, open: TasklessTxn, permit: ForwardPermit, responder: Responder) {
        let TasklessTxn { cluster, mut draft, memory, .. } = open;
        let caller = &self.settings.caller;
        if !cluster.try_observe(caller.observed_ts.get()) {
            draft.make_strict();
        }
        let scope = Scope::new(commit_class(Some(&caller.session.call_context), memory.bytes()));
        let runner = self.clone();
        let end = move |end: Result<Timestamp, Box<Transaction>>| match end {
            Ok(commit_ts) => {
                responder.send(Ok(Reply::Committed(commit_ts)));
                runner.end(TxnRefusal::Committed(commit_ts).into());
            }
            Err(it) => runner.start_task(FirstTry::Commit(it, memory, permit, responder)),
        };
        scope.enter(|| cluster.commit_draft(draft, end));
    }

    fn end(self: &Rc<Self>, end: Failure) {
        self.settings.caller.note_end();
        self.settings.caller.count_end(&end);
        self.state.borrow_mut().stage = TxnStage::Ended(end);
        self.advance();
    }

    fn hand_over(&self, state: &mut RunnerState) {
        let TasklessTxn { cluster, draft, memory, was_skipped, .. } = state.stage.take_open();
        let transaction = cluster.transaction_of(draft);
        if was_skipped {
            transaction.read_next_alone();
        }
        state.start_task(&self.settings, FirstTry::Open(transaction, memory));
    }

    fn start_task(&self, first: FirstTry) {
        self.state.borrow_mut().start_task(&self.settings, first);
    }
}

impl RunnerState {
    fn start_task(&mut self, settings: &TxnSettings, first: FirstTry) {
        let task = transaction::spawn_task(settings.clone(), first);
        for step in std::mem::take(&mut self.steps) {
            drop(task.unbounded_send(step));
        }
        self.stage = TxnStage::Running(task);
    }
}

impl TxnStage {
    fn take_open(&mut self) -> TasklessTxn {
        match std::mem::replace(self, Self::Waiting) {
            Self::Open(open) => open,
            _ => unreachable!("the transaction is open"),
        }
    }
}

impl TasklessTxn {
    fn begin_read(&mut self, settings: &TxnSettings, keys: &[Key]) -> Option<Read> {
        let bytes = memory::of_keys(keys);
        let is_serializable = settings.options.is_serializable;
        let fits = if is_serializable {
            self.memory.has_budget(bytes)
        } else {
            self.memory.takes_reads(bytes)
        };
        let may_batch = fits && settings.caller.session.expects_small_answer(keys.len());
        let read = may_batch.then(|| self.draft.read(keys.iter().cloned()))??;
        if is_serializable {
            self.memory.count(bytes);
        } else {
            self.memory.count_reads(bytes);
        }
        self.reads += 1;
        Some(read)
    }

    fn takes(&self, mutations: &[Mutation]) -> bool {
        self.draft.takes(mutations)
            && self.memory.has_budget(mutations.iter().map(memory::of_mutation).sum())
    }

    fn write(&mut self, mutations: Vec<Mutation>) {
        let mut bytes: usize = 0;
        let mut replaced: usize = 0;
        for mutation in mutations {
            replaced += memory::replaced_by(&mutation, self.draft.written_bytes(&mutation.key));
            bytes += memory::of_mutation(&mutation);
            self.draft.write(mutation);
        }
        self.memory.count(bytes);
        self.memory.release(replaced);
    }
}
