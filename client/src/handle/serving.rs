//! The client's thread: it connects, and starts the calls of the queue.

use super::ClientBuilder;
use super::lists::List;
use super::queue::{Item, Receiver};
use super::transaction::Taker;
use crate::{Cluster, Error};
use futures_channel::oneshot;
use futures_util::future::select;
use pinion_runtime::{machine, spawn};
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Poll, Waker};

/// The calls under way.
#[derive(Default)]
struct Running {
    count: Cell<usize>,
    /// The task that waits for fewer.
    waker: Cell<Option<Waker>>,
}

/// Counts calls as under way, until they are released or this is dropped.
pub(super) struct Places {
    running: Rc<Running>,
    count: Cell<usize>,
}

/// Runs until nobody can send any more, and all calls have ended.
pub(super) fn run(
    builder: ClientBuilder,
    queue: Receiver,
    steps: Taker,
    ready: oneshot::Sender<Result<u64, Error>>,
) {
    let calls_max: usize = builder.options.calls_max.max(1);
    let ready = Rc::new(Cell::new(Some(ready)));
    let told = ready.clone();
    let ended = machine::block_on(async move {
        let Some(ready) = told.take() else { return };
        let connected = builder.reach(|| ready.is_canceled()).await;
        match connected {
            Ok(cluster) => {
                let _ = ready.send(Ok(cluster.id()));
                spawn(steps.run(cluster.clone()));
                let serving = pin!(serve(&cluster, &queue, calls_max));
                select(serving, pin!(queue.look_after_waiters())).await;
                // Locks that stay after this expire.
                drop(cluster.finish_cleanups().await);
            }
            Err(error) => drop(ready.send(Err(error))),
        }
    });
    if let (Err(error), Some(ready)) = (ended, ready.take()) {
        let _ = ready.send(Err(Error::Machine(error.to_string())));
    }
}

async fn serve(cluster: &Cluster, queue: &Receiver, calls_max: usize) {
    let running: Rc<Running> = Rc::default();
    loop {
        running.until_below(calls_max).await;
        match poll_fn(|context| queue.poll_next(context)).await {
            Some(Item::Job(job, _)) => {
                let place: Places = running.add(1);
                let call = job(cluster.clone());
                spawn(async move {
                    call.await;
                    drop(place);
                });
            }
            Some(Item::List(list)) => start_list(cluster, list, &running, calls_max).await,
            None => return running.until_below(1).await,
        }
    }
}

async fn start_list(cluster: &Cluster, mut list: List, running: &Rc<Running>, calls_max: usize) {
    while list.left() > 0 {
        running.until_below(calls_max).await;
        list.start(cluster, running.add(list.left().min(calls_max - running.count.get())));
    }
}

impl Running {
    async fn until_below(&self, bound: usize) {
        poll_fn(|context| {
            if self.count.get() < bound {
                return Poll::Ready(());
            }
            self.waker.set(Some(context.waker().clone()));
            Poll::Pending
        })
        .await;
    }

    fn add(self: &Rc<Self>, count: usize) -> Places {
        self.count.update(|all| all + count);
        Places { running: self.clone(), count: Cell::new(count) }
    }
}

impl Places {
    pub(super) fn count(&self) -> usize {
        self.count.get()
    }

    pub(super) fn release(&self, count: usize) {
        self.count.update(|own| own - count);
        self.running.count.update(|all| all - count);
        self.running.waker.take().into_iter().for_each(Waker::wake);
    }
}

impl Drop for Places {
    fn drop(&mut self) {
        self.release(self.count());
    }
}
