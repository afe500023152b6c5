//! One hosted transaction: a task that takes its steps from a queue.
//!
//! Reads run side by side. Any other step waits for the reads before it, so that they do not see
//! its writes, and so that the commit knows what was read. Nothing reaches a region's log before
//! the commit, so dropping the transaction is all that a rollback takes.
//!
//! The queue is bounded by the connection: each step in it is a call in flight.

use super::holding::{self, Holding};
use super::{Responder, Shared, deadline_after, range_of, unknown_call};
use crate::refusal;
use futures_channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use pinion_capnp::txn::hosted::{self, Answer, Begin, Promise, Reply, Step};
use pinion_client::{Refusal, Transaction, TxnOptions, TxnRefusal};
use pinion_runtime::{Instant, boxed, now, spawn};
use pinion_shard::core::forwarding;
use pinion_txn::Mutation;
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;

/// Bytes that the connection is charged for a transaction's task.
const TASK_BYTES: usize = 4 << 10;

/// The connection's end of a transaction.
pub(super) struct Handle {
    queue: UnboundedSender<Queued>,
    /// Whether the step that ends the transaction is queued.
    is_ending: Cell<bool>,
}

/// A step, or the error of a write that could not be read.
type Queued = Result<(Step, Responder), Refusal>;

/// A transaction that has begun and not ended.
struct Open<'a> {
    session: &'a Shared,
    transaction: Transaction,
    holding: Holding<'a>,
    deadline: Instant,
}

/// Starts the task. `begun` gets its answer when the transaction has its snapshot, or has failed.
pub(super) fn start(session: Rc<Shared>, options: Begin, begun: Responder) -> Handle {
    let (queue, mut steps) = unbounded();
    drop(spawn(async move {
        let _charge = session.room.charge(TASK_BYTES);
        let end = match Open::begin(&session, options, begun).await {
            Ok(open) => open.run(&mut steps).await,
            Err(refusal) => refusal,
        };
        while let Some(queued) = steps.next().await {
            if let Ok((step, responder)) = queued {
                responder.send(answer_after(&end, &step));
            }
        }
    }));
    Handle { queue, is_ending: Cell::new(false) }
}

impl hosted::Transaction for Handle {
    fn call(&self, mut step: Step) -> Promise {
        match step {
            Step::Commit | Step::Rollback => self.is_ending.set(true),
            // It will be refused, and a slow commit would keep its memory beyond the connection.
            _ if self.is_ending.get() => step = Step::Write(Vec::new()),
            _ => {}
        }
        let (responder, promise) = Responder::new();
        drop(self.queue.unbounded_send(Ok((step, responder))));
        promise
    }

    fn fail(&self, refusal: Refusal) {
        if !self.is_ending.replace(true) {
            drop(self.queue.unbounded_send(Err(refusal)));
        }
    }
}

impl<'a> Open<'a> {
    async fn begin(
        session: &'a Shared,
        options: Begin,
        mut begun: Responder,
    ) -> Result<Self, TxnRefusal> {
        let deadline = deadline_after(options.timeout);
        let opening = pin!(async {
            let _permit = forwarding::admit(&session.shard, TASK_BYTES)?;
            let options = TxnOptions { strict: options.is_strict, ..TxnOptions::default() };
            session.cluster(deadline).await?.begin(options).await
        });
        let transaction = session.while_wanted(&mut begun, deadline, opening).await;
        begun.send(Ok(Reply::Done));
        let transaction = transaction?.with_deadline(deadline);
        Ok(Self { session, transaction, holding: session.holdings.begin(), deadline })
    }

    /// Does steps until one ends the transaction. Returns the refusal for all later ones.
    async fn run(self, steps: &mut UnboundedReceiver<Queued>) -> TxnRefusal {
        loop {
            let (step, responder) = match self.read_until_other_step(steps).await {
                Ok(other) => other,
                Err(end) => return end,
            };
            let end = match &step {
                _ if now() >= self.deadline => Refusal::TimedOut.into(),
                Step::Write(mutations) => {
                    let Err(refusal) = self.write(mutations) else {
                        responder.send(Ok(Reply::Done));
                        continue;
                    };
                    refusal
                }
                Step::Commit => boxed(|| self.commit()).await,
                Step::Rollback => TxnRefusal::RolledBack,
                _ => unknown_call(),
            };
            responder.send(answer_after(&end, &step));
            return end;
        }
    }

    /// Answers all reads before the next other step, and returns that. An error ends the
    /// transaction.
    async fn read_until_other_step(
        &self,
        steps: &mut UnboundedReceiver<Queued>,
    ) -> Result<(Step, Responder), TxnRefusal> {
        let mut reads = FuturesUnordered::new();
        let other = poll_fn(|context| {
            while let Poll::Ready(queued) = steps.poll_next_unpin(context) {
                match queued {
                    Some(Ok((step @ (Step::Get(_) | Step::Scan(_)), responder))) => {
                        reads.push(boxed(|| self.read(step, responder)));
                    }
                    Some(other) => return Poll::Ready(other.map_err(TxnRefusal::from)),
                    None => return Poll::Ready(Err(TxnRefusal::RolledBack)),
                }
            }
            while let Poll::Ready(Some(())) = reads.poll_next_unpin(context) {}
            Poll::Pending
        });
        let other = self.session.gateway.watch.until(self.deadline, other).await;
        while reads.next().await.is_some() {}
        other.unwrap_or(Err(Refusal::TimedOut.into()))
    }

    async fn read(&self, step: Step, responder: Responder) {
        let bytes = match &step {
            Step::Get(keys) => holding::of_keys(keys),
            Step::Scan(scan) => holding::of_range(scan),
            _ => unreachable!("the step is a read"),
        };
        if let Err(refusal) = self.holding.add(bytes) {
            return responder.send(Err(refusal));
        }
        let read = pin!(async {
            let read_ts = self.transaction.start_ts();
            Ok(match step {
                Step::Get(keys) => Reply::Found(self.transaction.versions(keys).await?, read_ts),
                Step::Scan(scan) => {
                    let range = range_of(&scan);
                    let page = boxed(|| self.transaction.scan_page(&range)).await?;
                    // The transaction remembers where the page has ended.
                    self.holding.count(page.resume.as_ref().map_or(0, Vec::len));
                    Reply::Page(page, read_ts)
                }
                _ => unreachable!("the step is a read"),
            })
        });
        self.session.read(responder, bytes, self.deadline, read).await;
    }

    fn write(&self, mutations: &[Mutation]) -> Result<(), TxnRefusal> {
        self.holding.add(holding::of_mutations(mutations))?;
        let keep = |mutation: &Mutation| self.transaction.mutate(mutation.clone());
        mutations.iter().try_for_each(keep).map_err(refusal::of_hosted)
    }

    /// Returns how the transaction has ended: [`TxnRefusal::Committed`] if all went well.
    async fn commit(self) -> TxnRefusal {
        match forwarding::admit(&self.session.shard, self.holding.bytes()) {
            Ok(_permit) => {
                let committed = self.transaction.commit().await;
                committed.map_or_else(refusal::of_hosted, TxnRefusal::Committed)
            }
            Err(refusal) => refusal.into(),
        }
    }
}

/// The answer to a step of a transaction that has ended.
fn answer_after(end: &TxnRefusal, step: &Step) -> Answer {
    let may_be_committed =
        matches!(end, TxnRefusal::Committed(_) | TxnRefusal::Store(Refusal::Undetermined));
    match (step, end) {
        (Step::Commit, TxnRefusal::Committed(commit_ts)) => Ok(Reply::Committed(*commit_ts)),
        (Step::Rollback, _) if !may_be_committed => Ok(Reply::Done),
        _ => Err(end.clone()),
    }
}
