//! One hosted transaction: a task that takes its steps from a queue.
//!
//! Reads run side by side. Any other step waits for the reads before it, so that they do not see
//! its writes, and so that the commit knows what was read. Nothing reaches a region's log before
//! the commit, so dropping the transaction is all that a rollback takes.
//!
//! After an error that is retryable, the task keeps the transaction's footprint for a restart.
//!
//! The queue is bounded by the connection: each step in it is a call in flight.

use super::caller::Remote;
use super::holding::{self, Holding};
use super::{
    Limit, Responder, Shared, deadline_after, edits_of, range_of, shape_of_keys, shape_of_scan,
    unknown_call, without_leases,
};
use crate::origin::commit_lane;
use crate::read::Shape;
use crate::refusal;
use futures_channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use pinion_capnp::client::scope::Scope;
use pinion_capnp::txn::hosted::{self, Answer, Begin, Progress, Promise, Reply, Step};
use pinion_capnp::txn::{Failure, LeasedEdit, ScanKeys, TxnPage, TxnPair};
use pinion_client::security::Rights;
use pinion_client::{Error, Footprint, Refusal, Timestamp, Transaction, TxnOptions, TxnRefusal};
use pinion_runtime::{Instant, boxed, now, spawn};
use pinion_shard::core::forwarding;
use pinion_txn::Key;
use pinion_types::RegionId;
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

/// Bytes that the connection is charged for a transaction's task.
const TASK_BYTES: usize = 4 << 10;

/// The connection's end of a transaction.
pub(super) struct Handle {
    queue: UnboundedSender<Queued>,
    /// Whether the step that ends the transaction is queued.
    is_ending: Cell<bool>,
    /// Whether that step is a commit.
    commits: Cell<bool>,
    caller: Rc<Remote>,
    /// The region of its latest change, for the line about a slow commit.
    changed: Cell<RegionId>,
    progress: Progress,
}

/// A step, or the error of a write that could not be read.
type Queued = Result<(Step, Responder), Refusal>;

/// A transaction that has begun and not ended.
struct Open<'a> {
    session: &'a Shared,
    transaction: Transaction,
    holding: Holding<'a>,
    deadline: Instant,
    is_pessimistic: bool,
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

/// Starts the task. `begun` gets its answer when the transaction has its snapshot, or has failed.
pub(super) fn start(
    session: Rc<Shared>,
    options: Begin,
    rights: Rc<Rights>,
    begun: Responder,
) -> Handle {
    let ((queue, mut steps), caller) =
        (unbounded(), Remote::new(session, options.has_signs_of_life));
    let deadline = deadline_after(options.timeout);
    caller.beginning.arrive(&caller.session, options.timeout, deadline);
    let handle = Handle {
        queue,
        is_ending: Cell::new(false),
        commits: Cell::new(false),
        caller: caller.clone(),
        changed: Cell::default(),
        progress: Progress::new(deadline).pessimistic(options.is_pessimistic),
    };
    drop(spawn(async move {
        let session = &*caller.session;
        let _charge = session.room.charge(TASK_BYTES);
        let mut next = Some((begun, None));
        while let Some((begun, footprint)) = next {
            caller.ended_as.set(None);
            let _kept = footprint.as_ref().map(|it: &Footprint| session.room.charge(it.byte_len()));
            let ended =
                match Open::begin(&caller, (options, &rights), deadline, begun, footprint).await {
                    Ok(open) => open.run(&mut steps).await,
                    Err(ended) => ended,
                };
            caller.ended_as.set(Some(session.ends.replace(session.ends.get() + 1)));
            next = ended.answer_until_restart(session, &mut steps).await;
        }
    }));
    handle
}

impl Ended {
    fn new(end: Failure, footprint: impl FnOnce() -> Footprint) -> Self {
        Self { footprint: hosted::is_retryable(&end).then(footprint), end, restart: None }
    }

    /// Answers steps until the transaction is dropped, or until one begins the next try.
    async fn answer_until_restart(
        mut self,
        session: &Shared,
        steps: &mut UnboundedReceiver<Queued>,
    ) -> Option<(Responder, Option<Footprint>)> {
        let _charge = self.footprint.as_ref().map(|kept| session.room.charge(kept.byte_len()));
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

impl hosted::Transaction for Handle {
    fn call(&self, mut step: Step) -> Promise {
        self.progress.note(&step);
        self.caller.beginning.note_call(&self.caller.session);
        match step {
            Step::Commit | Step::CommitSerializable => {
                self.caller.beginning.note_last_call(&self.caller.session);
                self.commits.set(self.commits.get() | !self.is_ending.replace(true));
            }
            Step::Rollback => self.give_up(),
            Step::Restart => {
                self.is_ending.set(false);
                self.commits.set(false);
                self.caller.has_given_up.set(false);
            }
            // It will be refused, and a slow commit would keep its memory beyond the connection.
            _ if self.is_ending.get() => step = Step::Write(Vec::new()),
            _ => {}
        }
        let timer = self.caller.session.time_step(&step, &self.changed);
        let (responder, promise) = Responder::new(timer);
        drop(self.queue.unbounded_send(Ok((step, responder))));
        promise
    }

    fn fail(&self, refusal: Refusal) {
        self.progress.end();
        if !self.is_ending.replace(true) {
            drop(self.queue.unbounded_send(Err(refusal)));
        }
    }

    fn ended_as(&self) -> Option<u64> {
        self.caller.ended_as.get()
    }

    fn progress(&self) -> Option<&Progress> {
        Some(&self.progress)
    }
}

impl Handle {
    /// Ends a wait in line, which would keep the transaction's other locks, unless a commit is
    /// queued behind it.
    fn give_up(&self) {
        self.caller.beginning.note_last_call(&self.caller.session);
        self.is_ending.set(true);
        self.caller.has_given_up.set(!self.commits.get());
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.give_up();
    }
}

impl<'a> Open<'a> {
    /// Begins a try. All but the first have a footprint, and wait in line for its keys.
    async fn begin(
        caller: &'a Rc<Remote>,
        (options, rights): (Begin, &Rc<Rights>),
        deadline: Instant,
        mut begun: Responder,
        footprint: Option<Footprint>,
    ) -> Result<Self, Ended> {
        let (mut transaction, is_first) = (None, footprint.is_none());
        let session = &*caller.session;
        let holding = session.holdings.begin();
        let opened = {
            let opening = pin!(async {
                let has_waited = caller.beginning.wait(session).await?;
                let permit = forwarding::admit(&session.shard, TASK_BYTES)?;
                let strict = TxnOptions { strict: options.is_strict, ..TxnOptions::default() };
                let new =
                    super::for_caller(session.cluster(deadline).await?, rights.has_all_keys())
                        .begin(strict)
                        .await?;
                caller.beginning.end(session, true);
                let new = transaction.insert(new.with_deadline(deadline));
                if has_waited {
                    new.wait_in_no_window();
                }
                let reserved = options.start_ts.filter(|_| is_first);
                new.serve(
                    caller.clone(),
                    reserved.map(|ts| session.reserved.take(ts)).transpose()?,
                );
                new.set_serializable(options.is_serializable);
                new.set_pessimistic(options.is_pessimistic);
                new.act_for(rights.clone());
                new.set_from_replicas(options.from_replica);
                let Some(footprint) = footprint else { return Ok(()) };
                // Like any wait in line, this one counts only against its own connection.
                drop(permit);
                boxed(|| new.follow(footprint)).await?;
                holding.add(new.kept_bytes()).map_err(Error::Txn)
            });
            match now() < deadline {
                true => session.while_wanted(&mut begun, deadline, opening).await,
                false => Err(Refusal::TimedOut.into()),
            }
        };
        caller.beginning.end(session, false);
        begun.send(if is_first { Ok(Reply::Done) } else { opened.clone().map(|()| Reply::Done) });
        match (opened, transaction) {
            (Ok(()), Some(transaction)) => {
                let is_pessimistic = options.is_pessimistic;
                Ok(Self { session, transaction, holding, deadline, is_pessimistic })
            }
            (opened, transaction) => {
                let end = opened.expect_err("a transaction has begun");
                Err(Ended::new(end, || {
                    transaction.map(Transaction::into_footprint).unwrap_or_default()
                }))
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
                Step::Get(_) | Step::Lock(_) => match boxed(|| self.read(step, responder)).await {
                    Some(end) => return self.end(end),
                    None => continue,
                },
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
            if let Err(end) = self.write(edits, &user) {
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
                    Some(Ok((step, responder))) if self.is_plain_read(&step) => {
                        reads.push(boxed(|| self.read(step, responder)));
                    }
                    Some(other) => return Poll::Ready(other.map_err(Failure::from)),
                    None => return Poll::Ready(Err(TxnRefusal::RolledBack.into())),
                }
            }
            while let Poll::Ready(Some(_)) = reads.poll_next_unpin(context) {}
            Poll::Pending
        });
        let other = self.session.gateway.watch.until(self.deadline, other).await;
        while reads.next().await.is_some() {}
        other.unwrap_or(Err(Refusal::TimedOut.into()))
    }

    fn is_plain_read(&self, step: &Step) -> bool {
        matches!(step, Step::Scan(_)) || (matches!(step, Step::Get(_)) && !self.is_pessimistic)
    }

    fn keys_to_lock(&self, step: &Step) -> Option<Vec<Key>> {
        match step {
            Step::Lock(keys) => Some(keys.clone()),
            Step::Get(keys) if self.is_pessimistic => Some(self.transaction.writable(keys.clone())),
            _ => None,
        }
    }

    /// Answers a read or a lock request, and returns its error.
    async fn read(&self, step: Step, mut responder: Responder) -> Option<Failure> {
        let bytes = match &step {
            Step::Get(keys) if !self.is_pessimistic => holding::of_keys(keys),
            // The transaction keeps a lock and a check for each key.
            Step::Get(keys) | Step::Lock(keys) => 3 * holding::of_keys(keys),
            Step::Scan(scan) => holding::of_range(scan),
            _ => unreachable!("the step is a read"),
        };
        if let Err(refusal) = self.holding.add(bytes) {
            responder.send(Err(refusal.clone().into()));
            return Some(refusal.into());
        }
        // Without room for the answer: the key's owner may need that to go on.
        if let Some(keys) = self.keys_to_lock(&step) {
            let mut locking = boxed(|| async {
                let before = self.transaction.kept_bytes();
                self.transaction.wait_for_locks(keys).await?;
                self.holding.add(self.transaction.kept_bytes() - before).map_err(Error::Txn)
            });
            let locking = pin!(self.session.lock_scope(bytes).run(locking.as_mut()));
            let locked = self.session.while_wanted(&mut responder, self.deadline, locking).await;
            if let Err(failure) = locked {
                responder.send(Err(failure.clone()));
                return Some(failure);
            }
        }
        let start;
        let shape = match &step {
            Step::Get(keys) | Step::Lock(keys) => shape_of_keys(keys),
            Step::Scan(scan) => {
                start = Key::new(&scan.start);
                shape_of_scan(&start, scan)
            }
            _ => unreachable!("the step is a read"),
        };
        let shape = Shape { has_locks: self.transaction.has_locks(), ..shape };
        let make_try = async |_| {
            let transaction = &self.transaction;
            let found = match &step {
                Step::Get(keys) | Step::Lock(keys) => transaction.versions(keys.clone()).await?,
                Step::Scan(scan) => {
                    let range = range_of(scan);
                    let page = boxed(|| transaction.scan_flat(&range)).await?;
                    // The transaction remembers where the page has ended.
                    self.holding.count(page.resume.as_ref().map_or(0, Vec::len));
                    return Ok(self.reply(|read_ts| Reply::FlatPage(Box::new(page), read_ts)));
                }
                _ => unreachable!("the step is a read"),
            };
            Ok(self.reply(|read_ts| Reply::Found(found, read_ts)))
        };
        self.session.read(responder, shape, self.limit(), make_try).await
    }

    fn limit(&self) -> Limit {
        Limit { deadline: self.deadline, extension: Duration::ZERO }
    }

    /// Answers a request for the free keys of a range, and returns its error.
    async fn lock_free(&self, scan: &ScanKeys, mut responder: Responder) -> Option<Failure> {
        let mut locking = boxed(|| async {
            let _permit = forwarding::admit(&self.session.shard, holding::of_range(scan))?;
            let before = self.transaction.kept_bytes();
            let keys = self.transaction.lock_free_keys(&range_of(scan)).await?;
            let kept = 3 * holding::of_keys(&keys) + self.transaction.kept_bytes() - before;
            self.holding.add(kept).map_err(Error::Txn)?;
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
    fn write(&self, edits: Vec<LeasedEdit>, user: &str) -> Result<(), Failure> {
        edits.into_iter().try_for_each(|edit| {
            self.holding.add_edit(&self.transaction, &edit)?;
            self.transaction.edit_leased(edit, user).map_err(refusal::of_hosted)
        })
    }

    async fn commit(self) -> Ended {
        let (bytes, has_locks) = (self.holding.bytes(), self.transaction.has_locks());
        let _permit = match forwarding::admit_step(&self.session.shard, bytes, has_locks) {
            Ok(permit) => permit,
            Err(refusal) => return self.end(refusal.into()),
        };
        let scope = Scope::new(commit_lane(Some(&self.session.room), bytes));
        match scope.run(pin!(self.transaction.commit_or_footprint())).await {
            Ok(commit_ts) => {
                Ended::new(TxnRefusal::Committed(commit_ts).into(), Footprint::default)
            }
            Err((error, footprint)) => Ended::new(refusal::of_hosted(error), || footprint),
        }
    }
}

/// The answer to a step of a transaction that has ended.
fn answer_after(end: &Failure, step: &Step) -> Answer {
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
