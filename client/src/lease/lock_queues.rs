//! A client's part of the wait queues for locks. One task asks the keeper for all waiters of a
//! lock.
//!
//! The task names only the earliest waiters, so the cost of a call does not grow with the crowd.

use super::LeaseClient;
use crate::Error;
use futures_util::future::{Either, select};
use pinion_runtime::spawn;
use pinion_runtime::time::timeout;
use pinion_txn::lease::wait_queue::{NAMED_MAX, QueueCall, WAIT_MAX, WAIT_MIN};
use pinion_txn::lease::{LeaseId, LeaseState};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

/// The pause after an error.
pub(super) const PAUSE: Duration = Duration::from_millis(200);

/// Whether a waiter is first, or why the last call could not tell.
pub(super) type IsFirst = Result<bool, Error>;

/// The locks for which a client has waiters.
#[derive(Default)]
pub(crate) struct LockQueues {
    by_key: RefCell<BTreeMap<Vec<u8>, Rc<LockQueue>>>,
}

/// A lease's position in a queue. Dropping it leaves the queue.
pub(super) struct LockTicket {
    queue: Rc<LockQueue>,
    id: LeaseId,
}

#[derive(Default)]
struct LockQueue {
    waiters: RefCell<BTreeMap<LeaseId, WaiterState>>,
    task: Cell<Option<Waker>>,
}

struct WaiterState {
    /// `None` until the first answer.
    is_first: Option<IsFirst>,
    waker: Option<Waker>,
}

impl LockTicket {
    pub(super) fn new(leases: &LeaseClient, key: &[u8], id: LeaseId) -> Self {
        let mut queues = leases.inner.lock_queues.by_key.borrow_mut();
        let queue = queues.entry(key.to_vec()).or_insert_with(|| {
            let queue = Rc::new(LockQueue::default());
            drop(spawn(queue.clone().run(leases.clone(), key.to_vec())));
            queue
        });
        let mut waiters = queue.waiters.borrow_mut();
        let is_first = waiters.range(..id).next().map(|_| Ok(false));
        waiters.insert(id, WaiterState { is_first, waker: None });
        wake(queue.task.take());
        Self { queue: queue.clone(), id }
    }

    /// Waits for an answer that `is_wanted` accepts.
    pub(super) async fn wait_for(&self, is_wanted: impl Fn(&IsFirst) -> bool) -> IsFirst {
        poll_fn(|context| {
            let mut waiters = self.queue.waiters.borrow_mut();
            let entry = waiters.get_mut(&self.id).expect("only the ticket removes its entry");
            entry.waker = Some(context.waker().clone());
            entry.is_first.clone().filter(&is_wanted).map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

impl Drop for LockTicket {
    fn drop(&mut self) {
        self.queue.waiters.borrow_mut().remove(&self.id);
        wake(self.queue.task.take());
    }
}

/// Asks whether a lease is first among the waiters that have asked lately.
pub(super) async fn is_first_for_try(leases: &LeaseClient, key: &[u8], id: LeaseId) -> IsFirst {
    let call = QueueCall { key: key.to_vec(), waiting: vec![id], ..QueueCall::default() };
    let states = leases.queue_call(call).await?;
    // The answer is empty if the keeper has too many queues.
    states.into_iter().next().map_or(Ok(true), |state| Ok(state?.is_first))
}

impl LockQueue {
    async fn run(self: Rc<Self>, leases: LeaseClient, key: Vec<u8>) {
        let (mut named, mut is_behind) = (Vec::new(), false);
        while !named.is_empty() || !self.waiters.borrow().is_empty() {
            let waiting = self.earliest();
            // A call with news neither waits nor is given up, so constant changes starve nobody.
            let waits = is_behind && waiting == named;
            let leaving = self.withdraw(std::mem::replace(&mut named, waiting.clone()), &waiting);
            let wait = if waits { WAIT_MAX } else { WAIT_MIN };
            let call = QueueCall { key: key.clone(), waiting, leaving, wait, user: String::new() };
            let patient = leases.with_timeout(leases.calls().timeout().saturating_add(wait));
            let ask = pin!(patient.queue_call(call));
            let answer = match select(ask, pin!(self.changed(&named))).await {
                Either::Left((answer, _)) => answer,
                Either::Right(_) if waits => continue,
                Either::Right(((), ask)) => ask.await,
            };
            is_behind = self.tell(&named, answer.as_deref());
            if !is_behind {
                timeout(if answer.is_ok() { WAIT_MAX } else { PAUSE }, self.changed(&named)).await;
            }
        }
        leases.inner.lock_queues.by_key.borrow_mut().remove(&key);
    }

    fn earliest(&self) -> Vec<LeaseId> {
        self.waiters.borrow().keys().take(NAMED_MAX).copied().collect()
    }

    /// Returns the waiters of the last call that the next one does not name.
    fn withdraw(&self, mut leaving: Vec<LeaseId>, waiting: &[LeaseId]) -> Vec<LeaseId> {
        leaving.retain(|id| !waiting.contains(id));
        // Earlier waiters may have displaced the first one, and no further answer names it.
        for id in &leaving {
            self.set_is_first(*id, Ok(false));
        }
        leaving
    }

    /// Waits until the earliest waiters are others than these.
    async fn changed(&self, named: &[LeaseId]) {
        poll_fn(|context| {
            self.task.set(Some(context.waker().clone()));
            if self.earliest() == named { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
    }

    /// Passes an answer on, and returns whether all these waiters stand behind others.
    fn tell(&self, named: &[LeaseId], answer: Result<&[LeaseState], &Error>) -> bool {
        let mut is_behind = true;
        for (index, id) in named.iter().enumerate() {
            let is_first = match answer.map(|states| states.get(index)) {
                Ok(Some(Ok(info))) => Ok(info.is_first),
                Ok(Some(Err(error))) => Err(Error::Lease(*error)),
                // The keeper has too many queues, so the earliest waiter of each client tries.
                Ok(None) => Ok(index == 0),
                Err(error) => Err(error.clone()),
            };
            is_behind &= is_first == Ok(false);
            self.set_is_first(*id, is_first);
        }
        is_behind
    }

    fn set_is_first(&self, id: LeaseId, is_first: IsFirst) {
        if let Some(entry) = self.waiters.borrow_mut().get_mut(&id)
            && entry.is_first.as_ref() != Some(&is_first)
        {
            entry.is_first = Some(is_first);
            wake(entry.waker.take());
        }
    }
}

fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_first_waiter_learns_that_many_earlier_ones_have_come() {
        let queue = LockQueue::default();
        let latest = LeaseId::from(NAMED_MAX as u64);
        for id in (0..=u64::from(latest)).map(LeaseId::from) {
            let state = WaiterState { is_first: Some(Ok(id == latest)), waker: None };
            queue.waiters.borrow_mut().insert(id, state);
        }
        assert_eq!(queue.withdraw(vec![latest], &queue.earliest()), [latest]);
        assert_eq!(queue.waiters.borrow()[&latest].is_first, Some(Ok(false)));
    }
}
