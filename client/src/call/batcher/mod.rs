//! Calls that start in one turn of the executor leave as one call for each core and kind.
//!
//! A caller adds its *part* to an open batch, with the means to complete it. One task sends the
//! open batches once the tasks that are ready have run, so no timer delays them. It also waits for
//! their answers. The module `verdict` decides what an answer means for each part.
//!
//! `Raw.batch` without a context could not serve: the store would search for each key's region, and
//! one stuck region would hold the whole answer. Transactions that begin together do not share one
//! `get`, because one locked key would delay all of them.

mod backoff;
mod verdict;

pub use verdict::{Departure, Judge, UnfinishedOperation};
pub(crate) use verdict::{Reply, Unfinished, outcome_of_command, outcome_of_operations};

use super::Calls;
use backoff::Backoff;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use pinion_capnp::client::scope::{Scope, TrafficClass};
use pinion_runtime::{spawn, spawn_in_order};
use pinion_types::small_map::SmallMap;
use pinion_types::{CoreId, StoreId};
use std::any::Any;
use std::cell::{Cell, RefCell, RefMut};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Poll, Waker};

/// Only parts of one kind share a call. The kinds take different times, and a write must not be
/// sent twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Raw gets.
    Gets,
    /// Raw puts and deletes.
    Writes,
    /// The raw gets that a gateway forwards.
    ForwardedGets,
    /// The raw puts and deletes that it forwards.
    ForwardedWrites,
    /// The transactional gets for which it takes one snapshot.
    Snapshots,
    /// The beginnings of transactions.
    Timestamps,
    /// Transactional gets.
    Reads,
    /// The prewrites of small commits.
    Prewrites,
    /// The removals of their locks.
    Cleanups,
}

/// The parts of a batch have one destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Destination {
    /// The store that leads their regions.
    pub store: StoreId,
    /// The core that does.
    pub core: CoreId,
    /// The connection to it.
    pub traffic_class: TrafficClass,
    /// It determines the type of the batch.
    pub kind: Kind,
}

/// Parts with their completions.
pub(crate) trait Batch: 'static {
    /// The client that sends it. An open batch holds a clone, which keeps its batcher alive.
    type Owner: Clone;

    /// Sends the parts, and completes each of them. It runs in the scope of its traffic class.
    fn send(self, owner: &Self::Owner, to: Destination) -> impl Future<Output = ()>;
}

/// The batches for the connections of a pool.
#[derive(Default)]
pub(crate) struct Batcher {
    queue: Rc<Queue>,
    backoffs: RefCell<SmallMap<Destination, Backoff>>,
}

/// The state that a batcher shares with its task.
#[derive(Default)]
struct Queue {
    /// In the order in which they leave.
    open: RefCell<VecDeque<OpenBatch>>,
    has_task: Cell<bool>,
    waker: Cell<Option<Waker>>,
    /// Whether the batcher is gone.
    is_closed: Cell<bool>,
}

struct OpenBatch {
    to: Destination,
    /// An [`Owned`].
    batch: Box<dyn Any>,
    /// Knows the type of the batch.
    send: fn(Self) -> LocalBoxFuture<'static, ()>,
}

struct Owned<B: Batch> {
    owner: B::Owner,
    batch: B,
}

/// The task's hold on the queue. An open batch keeps its batcher alive, so the task drops the open
/// batches when it ends.
struct Sender(Rc<Queue>);

impl Kind {
    /// Whether a second try could do a part twice. The steps of a transaction may be repeated.
    pub fn is_write(self) -> bool {
        matches!(self, Self::Writes | Self::ForwardedWrites)
    }
}

impl Destination {
    /// A core, by the caller's traffic class.
    pub(crate) fn new((store, core): (StoreId, CoreId), kind: Kind) -> Self {
        Self { store, core, traffic_class: Scope::traffic_class(), kind }
    }
}

impl Calls {
    /// The newest open batch for a destination if it `takes` another part, or else a new one.
    /// `None` if the caller has to make a call of its own.
    #[inline]
    pub(crate) fn open_batch<B: Batch>(
        &self,
        owner: &B::Owner,
        to: Destination,
        takes: impl FnOnce(&B) -> bool,
        new: impl FnOnce() -> Option<B>,
    ) -> Option<RefMut<'_, B>> {
        let batcher = &self.inner.batcher;
        let newest = RefMut::filter_map(batcher.queue.open.borrow_mut(), |open| {
            let newest = open.iter_mut().rfind(|it| it.to == to)?;
            newest.get_mut().filter(|batch| takes(batch))
        });
        if let Ok(batch) = newest {
            return Some(batch);
        }
        drop(newest);
        if !batcher.may_batch(to) {
            return None;
        }
        let batch = OpenBatch::new(owner, to, new()?);
        batcher.wake();
        let open = batcher.queue.open.borrow_mut();
        RefMut::filter_map(open, |open| open.push_back_mut(batch).get_mut()).ok()
    }

    /// Lets a complete batch leave ahead of the open ones.
    pub(crate) fn send_first<B: Batch>(&self, owner: &B::Owner, to: Destination, batch: B) {
        self.inner.batcher.wake();
        self.inner.batcher.queue.open.borrow_mut().push_front(OpenBatch::new(owner, to, batch));
    }

    /// Sends some open batches at once, so that the caller's next call does not overtake them.
    pub(crate) fn send_now(&self, is_wanted: impl Fn(Destination) -> bool) {
        while let Some(open) = self.inner.batcher.queue.take(|it| is_wanted(it.to)) {
            Scope::default().enter(|| spawn_in_order((open.send)(open)));
        }
    }
}

impl Batcher {
    /// Counts a caller, and says whether batches for a destination pay.
    pub(crate) fn may_batch(&self, to: Destination) -> bool {
        self.backoffs.borrow().get(&to).is_none_or(Backoff::may_batch)
    }

    /// Shows `look` the open batches of a type.
    pub(crate) fn for_each<B: Batch>(&self, mut look: impl FnMut(Destination, &B)) {
        for open in &*self.queue.open.borrow() {
            open.get().into_iter().for_each(|batch| look(open.to, batch));
        }
    }

    /// Takes the oldest open batch that `is_wanted`. The caller must complete its parts.
    pub(crate) fn take<B: Batch>(
        &self,
        mut is_wanted: impl FnMut(Destination, &B) -> bool,
    ) -> Option<(Destination, B)> {
        let open = self.queue.take(|it| it.get().is_some_and(|batch| is_wanted(it.to, batch)))?;
        Some((open.to, open.batch.downcast::<Owned<B>>().ok()?.batch))
    }

    fn wake(&self) {
        if !self.queue.has_task.replace(true) {
            spawn(Sender(self.queue.clone()).run());
        }
        self.queue.wake();
    }
}

impl Drop for Batcher {
    fn drop(&mut self) {
        self.queue.is_closed.set(true);
        self.queue.wake();
    }
}

impl Queue {
    fn take(&self, is_wanted: impl FnMut(&OpenBatch) -> bool) -> Option<OpenBatch> {
        let mut open = self.open.borrow_mut();
        let index = open.iter().position(is_wanted)?;
        open.remove(index)
    }

    fn wake(&self) {
        self.waker.take().into_iter().for_each(Waker::wake);
    }
}

impl OpenBatch {
    fn new<B: Batch>(owner: &B::Owner, to: Destination, batch: B) -> Self {
        let send = |Self { to, batch, .. }| {
            let held: Box<Owned<B>> = batch.downcast().expect("a batch keeps its type");
            async move {
                Scope::new(to.traffic_class).run(pin!(held.batch.send(&held.owner, to))).await;
            }
            .boxed_local()
        };
        Self { to, batch: Box::new(Owned { owner: owner.clone(), batch }), send }
    }

    /// The batch, if it is of this type.
    fn get<B: Batch>(&self) -> Option<&B> {
        self.batch.downcast_ref().map(|owned: &Owned<B>| &owned.batch)
    }

    fn get_mut<B: Batch>(&mut self) -> Option<&mut B> {
        self.batch.downcast_mut().map(|owned: &mut Owned<B>| &mut owned.batch)
    }
}

impl Sender {
    async fn run(self) {
        let queue = &self.0;
        // A batch stays open until it is sent, so `send_now` misses none.
        let send_oldest = async || {
            if let Some(open) = queue.take(|_| true) {
                (open.send)(open).await;
            }
        };
        let mut sending = FuturesUnordered::new();
        poll_fn(|context| {
            queue.waker.set(Some(context.waker().clone()));
            // The batches that completions open stay for the next poll, and fill meanwhile.
            let mut due = queue.open.borrow().len();
            loop {
                due = due.min(queue.open.borrow().len());
                if due > 0 {
                    due -= 1;
                    sending.push(send_oldest());
                }
                match sending.poll_next_unpin(context) {
                    Poll::Ready(Some(())) => {}
                    _ if due > 0 => {}
                    _ if queue.is_closed.get() => return Poll::Ready(()),
                    _ => return Poll::Pending,
                }
            }
        })
        .await;
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        self.0.has_task.set(false);
        drop(self.0.open.take());
    }
}
