//! The client's thread: it connects, and starts the calls of the queue.

use super::ClientBuilder;
use super::deadline::Deadline;
use super::following::Current;
use super::inner::OwnThread;
use super::lists::List;
use super::queue::{Item, Receiver};
use super::transaction::StepReceiver;
use crate::Error;
use crate::routing::follow_stores;
use futures_channel::oneshot;
use futures_util::future::select;
use pinion_runtime::{executor, spawn, spawn_in_order};
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Poll, Waker};

/// Calls that wait for a lost region need no permit, up to so many times the bound.
const WAITING_TIMES_MAX: usize = 32;

/// The calls under way.
struct Running {
    current: Current,
    count_max: usize,
    count: Cell<usize>,
    /// The task that waits for fewer.
    waker: Cell<Option<Waker>>,
}

/// Counts calls as under way, until they are released or this is dropped.
pub(super) struct Permits {
    running: Rc<Running>,
    count: Cell<usize>,
}

/// Runs until nobody can send any more, and all calls have ended.
pub(super) fn run(
    builder: ClientBuilder,
    queue: Receiver,
    steps: StepReceiver,
    ready: oneshot::Sender<Result<u64, Error>>,
) {
    let calls_max = builder.options.calls_max.max(1);
    let ready = Rc::new(Cell::new(Some(ready)));
    let told = ready.clone();
    let ended = executor::block_on(async move {
        let Some(ready) = told.take() else { return };
        let connected = builder.reach(|| ready.is_canceled()).await;
        match connected {
            Ok(cluster) => {
                let _ = ready.send(Ok(cluster.id()));
                let current = Current::new(cluster, builder);
                let _own = OwnThread::enter(queue.id(), &current);
                spawn(steps.run(current.clone()));
                let of_discovery = current.clone();
                spawn(follow_stores(move || of_discovery.get().watches().waiting_router().clone()));
                let serving = pin!(serve(&current, &queue, calls_max));
                select(serving, pin!(queue.look_after_waiters(end_late))).await;
                // Locks that stay after this expire.
                drop(current.get().finish_cleanups().await);
            }
            Err(error) => drop(ready.send(Err(error))),
        }
    });
    if let (Err(error), Some(ready)) = (ended, ready.take()) {
        let _ = ready.send(Err(Error::Machine(error.to_string())));
    }
}

async fn serve(current: &Current, queue: &Receiver, count_max: usize) {
    let running: Rc<Running> = Rc::new(Running {
        current: current.clone(),
        count_max,
        count: Cell::default(),
        waker: Cell::default(),
    });
    loop {
        running.free_permits().await;
        let item = poll_fn(|context| queue.poll_next(context)).await;
        if item.is_some() && current.may_be_replaced() {
            current.follow().await;
        }
        match item {
            Some(Item::Job(job, _, deadline)) => {
                let permit = running.add(1);
                let call = job(Deadline::limit(deadline, &current.get()));
                spawn_in_order(async move {
                    call.await;
                    drop(permit);
                });
            }
            Some(Item::List(list)) => start_list(list, &running).await,
            None => return running.until(|| (running.count.get() == 0).then_some(())).await,
        }
    }
}

async fn start_list(mut list: List, running: &Rc<Running>) {
    let cluster = running.current.get();
    while list.left() > 0 {
        let free = match list.deadline {
            None => running.free_permits().await,
            Some(Deadline { at, .. }) => {
                let free = cluster.router().timer().until(at, running.free_permits()).await;
                free.unwrap_or(0)
            }
        };
        match Deadline::limit(list.deadline, &cluster) {
            Ok(cluster) => list.start(cluster.raw().clone(), running.add(list.left().min(free))),
            Err(error) => return list.fail(&error),
        }
    }
}

/// Fails the calls of an item whose deadline has passed in the queue.
fn end_late(item: Item) {
    let error = item.deadline().expect("only such an item is late").error();
    match item {
        Item::Job(job, ..) => drop(spawn(job(Err(error)))),
        Item::List(list) => list.fail(&error),
    }
}

impl Running {
    /// Waits until a permit is free, and returns how many are.
    async fn free_permits(&self) -> usize {
        self.until(|| {
            let waiting = self.current.router().calls_for_lost_regions();
            let more = waiting.min(self.count_max.saturating_mul(WAITING_TIMES_MAX));
            let free = self.count_max.saturating_add(more).saturating_sub(self.count.get());
            (free > 0).then_some(free)
        })
        .await
    }

    async fn until<T>(&self, look: impl Fn() -> Option<T>) -> T {
        poll_fn(|context| {
            if let Some(found) = look() {
                return Poll::Ready(found);
            }
            self.waker.set(Some(context.waker().clone()));
            self.current.router().wake_at_next_lost_call(context.waker());
            Poll::Pending
        })
        .await
    }

    fn add(self: &Rc<Self>, count: usize) -> Permits {
        self.count.update(|all| all + count);
        Permits { running: self.clone(), count: Cell::new(count) }
    }
}

impl Permits {
    pub(super) fn count(&self) -> usize {
        self.count.get()
    }

    pub(super) fn release(&self, count: usize) {
        self.count.update(|own| own - count);
        self.running.count.update(|all| all - count);
        self.running.waker.take().into_iter().for_each(Waker::wake);
    }
}

impl Drop for Permits {
    fn drop(&mut self) {
        self.release(self.count());
    }
}
