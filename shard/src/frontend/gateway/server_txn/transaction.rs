//! The task of a server-side transaction that cannot run [without one](super::taskless). It takes
//! steps from a queue.
//!
//! Reads run side by side. Any other step waits for the reads before it, so that they do not see
//! its writes, and so that the commit knows what was read. Nothing reaches a region's log before
//! the commit, so dropping the transaction is all that a rollback takes.
//!
//! After an error that is retryable, the task keeps the transaction's footprint for a restart.
//!
//! The queue is bounded by the connection: each step in it is a call in flight.

use super::caller::TxnCaller;
use super::memory::{self, TxnMemory};
use super::scans::Scans;
use super::{
    ReadDeadline, Responder, SessionState, edits_of, for_caller, range_of, shape_of_keys,
    shape_of_scan, unknown_call, without_leases,
};
use crate::frontend::gateway::forwarding::{self, ForwardPermit};
use crate::frontend::gateway::origin::commit_class;
use crate::frontend::gateway::read::Shape;
use crate::frontend::gateway::refusal;
use futures_channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use pinion_capnp::client::scope::Scope;
use pinion_capnp::txn::server_txn::{self, Begin, Reply, ServerTxnResult, Step};
use pinion_capnp::txn::{Failure, LeasedEdit, ScanKeys, TxnPage, TxnPair};
use pinion_client::{Error, Footprint, Refusal, Timestamp, Transaction, TxnOptions, TxnRefusal};
use pinion_runtime::{Instant, boxed, now, spawn};
use pinion_security::Rights;
use pinion_txn::Key;
use pinion_txn::lock_queue::LockWaitError;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

/// Bytes that the connection is charged for a transaction.
pub(super) const TASK_BYTES: usize = 4 << 10;

/// A step, or the error of a write that could not be read.
pub(super) type Queued = Result<(Step, Responder), Refusal>;

/// What holds for all tries of a transaction.
#[derive(Clone)]
pub(super) struct TxnSettings {
    pub(super) caller: Rc<TxnCaller>,
    pub(super) options: Begin,
    pub(super) rights: Rc<Rights>,
    pub(super) deadline: Instant,
}

impl TxnSettings {
    /// Whether its client has read or tried before, when the store has admitted it.
    pub(super) fn has_begun_before(&self) -> bool {
        self.options.reservation.is_some() || !self.options.age.is_zero()
    }

    /// Whether no leader may hold it back.
    pub(super) fn is_admitted(&self) -> bool {
        self.has_begun_before() || self.caller.begin_permit.has_waited()
    }
}

/// How far the first try has come without a task.
pub(super) enum FirstTry {
    /// It has no timestamp yet. The keys count as read.
    Begin(Responder, Vec<Key>),
    /// It was refused before it had one, and is restarted.
    Again(Responder),
    Open(Box<Transaction>, TxnMemory),
    /// Its commit is admitted, and may be under way.
    Commit(Box<Transaction>, TxnMemory, ForwardPermit, Responder),
}

/// A transaction that has begun and not ended.
struct TaskTxn<'a> {
    session: &'a SessionState,
    transaction: Transaction,
    memory: TxnMemory,
    scans: Scans,
    deadline: Instant,
    is_pessimistic: bool,
    /// Whether it was serializable from its beginning. Only then its reads count towards its size.
    counts_reads: bool,
}

/// How a try has ended.
struct Ended {
    /// The answer to later steps: [`TxnRefusal::Committed`] if all went well.
    end: Failure,
    /// What a restart needs.
    footprint: Option<Footprint>,
    /// The caller of a restart that has ended the try.
    restart: Option<Responder>,
}

/// Starts the task, and returns its queue.
pub(super) fn spawn_task(settings: TxnSettings, first: FirstTry) -> UnboundedSender<Queued> {
    let (queue, mut steps) = unbounded();
    drop(spawn(async move {
        let TxnSettings { caller, .. } = &settings;
        let session = &*caller.session;
        let _charge = session.call_context.budget().charge(TASK_BYTES);
        let mut next = Some((first, None));
        while let Some((first, footprint)) = next {
            caller.ended_as.set(None);
            let _kept = footprint
                .as_ref()
                .map(|it: &Footprint| session.call_context.budget().charge(it.byte_len()));
            let opened = match first {
                FirstTry::Begin(begun, read) => {
                    TaskTxn::begin(&settings, begun, read, footprint).await
                }
                FirstTry::Again(begun) => {
                    let footprint = Some(Footprint::default());
                    boxed(|| TaskTxn::begin(&settings, begun, Vec::new(), footprint)).await
                }
                FirstTry::Open(transaction, memory) => {
                    Ok(TaskTxn::new(&settings, *transaction, memory))
                }
                FirstTry::Commit(transaction, memory, permit, responder) => {
                    let open = TaskTxn::new(&settings, *transaction, memory);
                    let ended = boxed(|| open.commit_admitted(permit)).await;
                    responder.send(answer_after(&ended.end, &Step::Commit));
                    Err(ended)
                }
            };
            let ended = match opened {
                Ok(open) => open.run(&mut steps).await,
                Err(ended) => ended,
            };
            caller.note_end();
            if ended.restart.is_none() {
                caller.count_end(&ended.end);
            }
            let restart = ended.answer_until_restart(session, &mut steps).await;
            next =
                restart.map(|(begun, footprint)| (FirstTry::Begin(begun, Vec::new()), footprint));
        }
    }));
    queue
}

impl Ended {
    fn new(end: Failure, footprint: impl FnOnce() -> Footprint) -> Self {
        Self { footprint: server_txn::is_retryable(&end).then(footprint), end, restart: None }
    }

    /// Answers steps until the transaction is dropped, or until one begins the next try.
    async fn answer_until_restart(
        mut self,
        session: &SessionState,
        steps: &mut UnboundedReceiver<Queued>,
    ) -> Option<(Responder, Option<Footprint>)> {
        let _charge = self
            .footprint
            .as_ref()
            .map(|kept| session.call_context.budget().charge(kept.byte_len()));
        while self.restart.is_none() {
            match steps.next().await? {
                Ok((Step::Restart, responder)) if self.footprint.is_some() => {
                    self.restart = Some(responder);
                }
                Ok((step, responder)) => responder.send(answer_after(&self.end, &step)),
                Err(_) => {}
            }
        }
        Some((self.restart?, self.footprint))
    }
}

impl<'a> TaskTxn<'a> {
    /// Goes on with a try that has its snapshot.
    fn new(settings: &'a TxnSettings, mut transaction: Transaction, memory: TxnMemory) -> Self {
        let TxnSettings { caller, options, rights, deadline } = settings;
        transaction.serve(caller.clone(), None);
        transaction.act_for(rights.clone());
        let txn = Self {
            session: &caller.session,
            transaction,
            memory,
            scans: Scans::default(),
            deadline: *deadline,
            is_pessimistic: options.is_pessimistic,
            counts_reads: options.is_serializable,
        };
        txn.follow_reads();
        txn
    }

    /// Accounts for the reads that are no part of its size.
    fn follow_reads(&self) {
        if !self.counts_reads {
            self.memory.follow_reads(&self.transaction);
        }
    }

    /// Begins a try. All but the first have a footprint, and wait in the lock queues of its keys.
    async fn begin(
        settings: &'a TxnSettings,
        mut begun: Responder,
        read_keys: Vec<Key>,
        footprint: Option<Footprint>,
    ) -> Result<Self, Ended> {
        let &TxnSettings { ref caller, options, ref rights, deadline } = settings;
        let (mut transaction, is_first) = (None, footprint.is_none());
        let session = &*caller.session;
        caller.begin_permit.begin_try(session);
        let memory = TxnMemory::new(caller);
        let opened = {
            let opening = pin!(async {
                let permit = forwarding::admit(&session.gateway, TASK_BYTES)?;
                let strict = TxnOptions { strict: options.is_strict, ..TxnOptions::default() };
                let cluster = for_caller(session.cluster(deadline).await?, rights.has_all_keys());
                let new = if is_first && options.reservation.is_some() {
                    let start =
                        session.redeem(&options).ok_or(Error::Txn(TxnRefusal::RolledBack))?;
                    *cluster.transaction_of(cluster.draft(start, strict, None))
                } else {
                    cluster.begin_until(strict, Some(deadline)).await?
                };
                let new = transaction.insert(new.with_deadline(deadline));
                if settings.is_admitted() || !read_keys.is_empty() {
                    new.mark_admitted();
                }
                let reserved =
                    options.start_ts.filter(|_| is_first && options.reservation.is_none());
                new.serve(
                    caller.clone(),
                    reserved.map(|ts| session.reserved.take(ts)).transpose()?,
                );
                new.set_serializable(options.is_serializable);
                new.set_pessimistic(options.is_pessimistic);
                new.act_for(rights.clone());
                new.set_from_replicas(options.from_replica);
                if options.is_serializable {
                    memory.add(memory::of_keys(&read_keys)).map_err(Error::Txn)?;
                }
                new.note_read(read_keys);
                let Some(footprint) = footprint else { return Ok(()) };
                // Like any wait for a lock, this one counts only against its own connection.
                drop(permit);
                boxed(|| new.follow(footprint)).await?;
                memory.follow_kept(new).map_err(Error::Txn)
            });
            match now() < deadline {
                true => session.while_wanted(&mut begun, deadline, opening).await,
                false => Err(Refusal::TimedOut.into()),
            }
        };
        // Clients repeat a restart that is `locked`, so the next step reports a refusing queue.
        let reports = !is_first && !matches!(opened, Err(Failure::LockWait(_)));
        begun.send(if reports { opened.clone().map(|()| Reply::Done) } else { Ok(Reply::Done) });
        match (opened, transaction) {
            (Ok(()), Some(transaction)) => Ok(Self::new(settings, transaction, memory)),
            (opened, transaction) => {
                let end = opened.expect_err("a transaction has begun");
                Err(Ended::new(end, || transaction.map_or_default(Transaction::into_footprint)))
            }
        }
    }

    /// Does steps until one ends the try.
    async fn run(self, steps: &mut UnboundedReceiver<Queued>) -> Ended {
        loop {
            let (step, responder) = match self.read_until_other_step(steps).await {
                Ok(other) => other,
                Err(end) => return self.end(end),
            };
            let (edits, user) = match step {
                _ if now() >= self.deadline => {
                    return self.answer_last(Refusal::TimedOut.into(), &step, responder);
                }
                Step::Write(mutations) => (edits_of(mutations), String::new()),
                Step::Edit(edits) => (without_leases(edits), String::new()),
                Step::EditLeased(edits, user) => (edits, user),
                Step::LockFree(scan) => match boxed(|| self.lock_free(&scan, responder)).await {
                    Some(end) => return self.end(end),
                    None => continue,
                },
                Step::Get(_) | Step::Lock(_) | Step::LockForRetry(_) | Step::LockWithin(..) => {
                    match boxed(|| self.read(step, responder)).await {
                        Some(end) => return self.end(end),
                        None => continue,
                    }
                }
                Step::BeginScan(id, ref start, ref end) => {
                    let range = (&start[..], &end[..]);
                    let begun = self.scans.begin(&self.transaction, &self.memory, id, range);
                    if let Err(refusal) = begun {
                        return self.answer_last(refusal.into(), &step, responder);
                    }
                    responder.send(Ok(Reply::Done));
                    continue;
                }
                Step::EndScan(id) => {
                    self.scans.end(&self.memory, id);
                    responder.send(Ok(Reply::Done));
                    continue;
                }
                Step::Commit | Step::CommitSerializable => {
                    if step == Step::CommitSerializable {
                        self.transaction.set_serializable(true);
                    }
                    let ended = boxed(|| self.commit()).await;
                    responder.send(answer_after(&ended.end, &step));
                    return ended;
                }
                Step::Rollback => {
                    return self.answer_last(TxnRefusal::RolledBack.into(), &step, responder);
                }
                Step::Restart => {
                    let ended = self.end(TxnRefusal::RolledBack.into());
                    return Ended { restart: Some(responder), ..ended };
                }
                _ => return self.answer_last(unknown_call().into(), &step, responder),
            };
            if let Err(end) = self.write(edits, &user).await {
                responder.send(Err(end.clone()));
                return self.end(end);
            }
            responder.send(Ok(Reply::Done));
        }
    }

    fn end(self, end: Failure) -> Ended {
        Ended::new(end, || self.transaction.into_footprint())
    }

    fn answer_last(self, end: Failure, step: &Step, responder: Responder) -> Ended {
        responder.send(answer_after(&end, step));
        self.end(end)
    }

    /// Answers all reads before the next other step, and returns that. An error ends the
    /// transaction.
    async fn read_until_other_step(
        &self,
        steps: &mut UnboundedReceiver<Queued>,
    ) -> Result<(Step, Responder), Failure> {
        let mut reads = FuturesUnordered::new();
        let other = poll_fn(|context| {
            while let Poll::Ready(queued) = steps.poll_next_unpin(context) {
                match queued {
                    Some(Ok((step, responder))) if self.is_nonlocking_read(&step) => {
                        reads.push(boxed(|| self.read(step, responder)));
                    }
                    Some(other) => return Poll::Ready(other.map_err(Failure::from)),
                    None => return Poll::Ready(Err(TxnRefusal::RolledBack.into())),
                }
            }
            while let Poll::Ready(Some(_)) = reads.poll_next_unpin(context) {}
            Poll::Pending
        });
        let other = self.session.gateway.timer.until(self.deadline, other).await;
        while reads.next().await.is_some() {}
        other.unwrap_or(Err(Refusal::TimedOut.into()))
    }

    fn is_nonlocking_read(&self, step: &Step) -> bool {
        matches!(step, Step::Scan(_) | Step::ContinueScan(..))
            || (matches!(step, Step::Get(_)) && !self.is_pessimistic)
    }

    fn keys_to_lock(&self, step: &Step) -> Option<Vec<Key>> {
        match step {
            Step::Get(keys) => self.is_pessimistic.then(|| self.transaction.writable(keys.clone())),
            _ => keys_of(step).cloned(),
        }
    }

    /// Waits for the locks of a step, which is charged `bytes`.
    async fn lock(
        &self,
        step: &Step,
        keys: Vec<Key>,
        bytes: usize,
        responder: &mut Responder,
    ) -> Result<(), Failure> {
        let mut locking = boxed(|| async {
            match *step {
                Step::LockForRetry(_) => self.transaction.lock_for_retry(keys).await?,
                Step::LockWithin(_, limit) => {
                    self.transaction.wait_for_locks_within(keys, limit).await?;
                }
                _ => self.transaction.wait_for_locks(keys).await?,
            }
            self.memory.follow_kept(&self.transaction).map_err(Error::Txn)
        });
        let locking = pin!(self.session.lock_scope(bytes).run(locking.as_mut()));
        self.session.while_wanted(responder, self.deadline, locking).await
    }

    /// Answers a read or a lock request, and returns its error if that ends the transaction.
    async fn read(&self, step: Step, mut responder: Responder) -> Option<Failure> {
        let (step, scan_id) = match step {
            Step::ContinueScan(id, scan) => (Step::Scan(*scan), Some(id)),
            step => (step, None),
        };
        let keys = || keys_of(&step).expect("a read that is no scan has keys");
        let to_lock = self.keys_to_lock(&step);
        let locked_bytes = to_lock.as_deref().map_or(0, memory::of_keys);
        let read_bytes = match &step {
            _ if !self.counts_reads => locked_bytes,
            Step::Scan(scan) => memory::of_range(scan),
            _ => memory::of_keys(keys()),
        };
        // The transaction keeps a lock and a check for each key that it locks.
        let bytes = read_bytes + 2 * locked_bytes;
        self.scans.count(&self.transaction, &self.memory, bytes);
        if bytes > 0
            && let Err(refusal) = self.memory.add(bytes)
        {
            responder.send(Err(refusal.clone().into()));
            return Some(refusal.into());
        }
        // Lock before reserving the answer's memory: the key's owner may need it to go on.
        if let Some(keys) = to_lock
            && let Err(failure) = self.lock(&step, keys, bytes, &mut responder).await
        {
            responder.send(Err(failure.clone()));
            if let Failure::LockWait(LockWaitError::WaitLimit(_)) = failure {
                self.memory.release(bytes);
                return None;
            }
            return Some(failure);
        }
        let start;
        let shape = match &step {
            Step::Scan(scan) => {
                start = Key::new(&scan.start);
                shape_of_scan(&start, scan)
            }
            _ => shape_of_keys(keys()),
        };
        let shape = Shape { has_locks: self.transaction.has_locks(), ..shape };
        let make_try = async |_| {
            let transaction = &self.transaction;
            let found = match &step {
                Step::Scan(scan) => return boxed(|| self.page(scan, scan_id)).await,
                _ => transaction.versions(keys().clone()).await?,
            };
            self.follow_reads();
            Ok(self.reply(|read_ts| Reply::Found(found, read_ts)))
        };
        self.session.read(responder, shape, self.limit(), make_try).await
    }

    async fn page(&self, scan: &ScanKeys, scan_id: Option<u32>) -> Result<Reply, Error> {
        let begun = scan_id.map(|id| self.scans.get(id)).transpose()?;
        let page = self.transaction.scan_flat(&range_of(scan), begun.as_ref()).await?;
        if self.counts_reads {
            // The transaction remembers where the page has ended.
            self.memory.count(page.resume.as_ref().map_or(0, Vec::len));
        }
        self.follow_reads();
        Ok(self.reply(|read_ts| Reply::FlatPage(Box::new(page), read_ts)))
    }

    fn limit(&self) -> ReadDeadline {
        ReadDeadline { deadline: self.deadline, extension: Duration::ZERO }
    }

    /// Answers a request for the free keys of a range, and returns its error.
    async fn lock_free(&self, scan: &ScanKeys, mut responder: Responder) -> Option<Failure> {
        let mut locking = boxed(|| async {
            let _permit = forwarding::admit(&self.session.gateway, memory::of_range(scan))?;
            let keys = self.transaction.lock_free_keys(&range_of(scan)).await?;
            self.memory.add(3 * memory::of_keys(&keys)).map_err(Error::Txn)?;
            self.memory.follow_kept(&self.transaction).map_err(Error::Txn)?;
            Ok(keys)
        });
        let locking = pin!(self.session.lock_scope(0).run(locking.as_mut()));
        let keys = match self.session.while_wanted(&mut responder, self.deadline, locking).await {
            Ok(locked) => locked,
            Err(failure) => {
                responder.send(Err(failure.clone()));
                return Some(failure);
            }
        };
        // The values are read apart from the locks, because a read may be repeated.
        let make_try = async |_| {
            let versions = self.transaction.versions(keys.clone()).await?;
            let pairs = keys.iter().zip(versions).filter_map(|(key, found)| {
                let value =
                    found.value.map(|it| if scan.keys_only { <_>::default() } else { it })?;
                Some(TxnPair { key: key.caller_key(), value, commit_ts: found.commit_ts })
            });
            let pairs = pairs.collect();
            Ok(self.reply(|read_ts| Reply::Page(TxnPage { pairs, resume: None }, read_ts)))
        };
        let shape = Shape { has_locks: self.transaction.has_locks(), ..shape_of_keys(&keys) };
        self.session.read(responder, shape, self.limit(), make_try).await
    }

    /// The reply to a read, with the transaction's timestamps.
    fn reply(&self, read: impl FnOnce(Timestamp) -> Reply) -> Reply {
        match (self.transaction.start_ts(), self.transaction.read_ts()) {
            (start_ts, read_ts) if start_ts == read_ts => read(read_ts),
            (start_ts, read_ts) => Reply::Started(start_ts, Box::new(read(read_ts))),
        }
    }

    /// Takes changes one by one, so that it does not matter how they are packed into calls.
    async fn write(&self, edits: Vec<LeasedEdit>, user: &str) -> Result<(), Failure> {
        let bytes: usize = edits.iter().map(memory::of_edit).sum();
        self.scans.count(&self.transaction, &self.memory, bytes);
        if self.memory.must_wait(bytes) {
            boxed(|| {
                self.memory.wait_for_memory(bytes, self.transaction.has_locks(), self.deadline)
            })
            .await?;
        }
        edits.into_iter().try_for_each(|edit| {
            self.memory.add_edit(&self.transaction, &edit)?;
            self.transaction.edit_leased(edit, user).map_err(refusal::of_server_txn)
        })?;
        self.scans.count(&self.transaction, &self.memory, 0);
        Ok(())
    }

    async fn commit(self) -> Ended {
        match self.memory.admit_commit(self.transaction.has_locks(), self.deadline).await {
            Ok(permit) => self.commit_admitted(permit).await,
            Err(refusal) => self.end(refusal.into()),
        }
    }

    async fn commit_admitted(mut self, _permit: ForwardPermit) -> Ended {
        if now() >= self.deadline && !self.transaction.is_committing() {
            return self.end(Refusal::TimedOut.into());
        }
        let caller: &TxnCaller = &self.memory.caller;
        self.transaction.follow_commit(caller.observed_ts.get());
        self.session.memory.queue.note_commit(caller.age);
        let scope = Scope::new(commit_class(Some(&self.session.call_context), self.memory.bytes()));
        match scope.run(pin!(self.transaction.commit_or_footprint())).await {
            Ok(commit_ts) => {
                Ended::new(TxnRefusal::Committed(commit_ts).into(), Footprint::default)
            }
            Err((error, footprint)) => Ended::new(refusal::of_server_txn(error), || footprint),
        }
    }
}

/// The keys of a get or a lock request.
fn keys_of(step: &Step) -> Option<&Vec<Key>> {
    match step {
        Step::Get(keys)
        | Step::Lock(keys)
        | Step::LockForRetry(keys)
        | Step::LockWithin(keys, _) => Some(keys),
        _ => None,
    }
}

/// The answer to a step of a transaction that has ended.
pub(super) fn answer_after(end: &Failure, step: &Step) -> ServerTxnResult {
    match (step, end) {
        (
            Step::Commit | Step::CommitSerializable,
            Failure::Refused(TxnRefusal::Committed(commit_ts)),
        ) => Ok(Reply::Committed(*commit_ts)),
        (
            _,
            Failure::Refused(TxnRefusal::Committed(_) | TxnRefusal::Store(Refusal::Undetermined)),
        ) => Err(end.clone()),
        (Step::Rollback, _) => Ok(Reply::Done),
        (Step::Commit | Step::CommitSerializable, _) => Err(refusal::of_commit(end.clone())),
        _ => Err(end.clone()),
    }
}
