//! The transactions that wait for places at overloaded cores.
//!
//! A client has one question under way for each core, however many transactions wait. The core
//! answers when it has time, so an overload costs it no refusals. The places go to the waiters that
//! still have time for their work.

use crate::Error;
use crate::call::{Retry, not_admitted};
use crate::routing::Entry;
use crate::txn::TxnClient;
use crate::txn::batches::Core;
use pinion_capnp::client::scope::Scope;
use pinion_capnp::overload::{WaitQueues, Waiter, Work, is_long_wait};
use pinion_capnp::txn::{Admit, Granted};
use pinion_runtime::{Instant, now, spawn};
use pinion_types::small_map::SmallMap;
use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// How long a question waits at a core, and at one that is known to be overloaded. The answer must
/// come well before the call doubts its leader. A question that is repeated loses its position.
const WAIT: Duration = Duration::from_millis(400);
const WAIT_IF_PACED: Duration = Duration::from_millis(1400);
/// An old waiter gives way if so many newer ones have more time. One of many clients has few.
const NEWEST: u64 = 4;
/// The timeout of a question.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A client's waiters, by core.
#[derive(Default)]
pub(in crate::txn) struct Places(RefCell<SmallMap<Core, Rc<CoreQueue>>>);

struct CoreQueue {
    waiters: RefCell<WaitQueues<()>>,
    /// The region and the time of the newest waiter. `None` unless a task is asking.
    newest: RefCell<Option<(Rc<Entry>, Duration)>>,
    /// Until when the core counts as pacing the client.
    paces_until: Cell<Instant>,
}

impl TxnClient {
    /// Waits for a place at a core. Returns whether the core paces the client. If it does not, the
    /// work may still be too much for its disk, which the client's window finds out.
    pub(super) async fn wait_for_place(
        &self,
        (core, entry): (Core, Rc<Entry>),
        retry: &Retry,
    ) -> Result<bool, Error> {
        let queue = self.inner.places.0.borrow_mut().entry(core).or_default().clone();
        let work = Work { deadline: retry.deadline, trips: 1, calls: 1 };
        let ticket = queue.waiters.borrow_mut().push(0, work);
        if queue.newest.replace(Some((entry, retry.deadline.since(now())))).is_none() {
            let scope = Scope::new(Scope::traffic_class());
            let (txns, queue) = (self.clone(), queue.clone());
            spawn(async move { scope.run(pin!(txns.ask_for_places(&queue))).await });
        }
        ticket.wait(self.router().timer()).await.ok_or_else(|| not_admitted(retry.timeout))?;
        Ok(queue.paces())
    }

    /// Asks for places until nobody waits.
    async fn ask_for_places(&self, queue: &CoreQueue) {
        while let Some((entry, call)) = queue.next_question() {
            let retry = Retry::new(TIMEOUT);
            if call.wait == WAIT_IF_PACED {
                retry.expect_wait();
            }
            // After a failure, each transaction finds the leader or fails by its own calls.
            let answer = self.ask_once(&entry, call, &retry).await;
            let places = answer.map_or(u32::MAX, |Granted(places)| places);
            if places > call.count {
                queue.paces_until.take();
                let is_paced = self.inner.places.0.borrow().values().any(|other| other.paces());
                if answer.is_some() && !is_paced {
                    self.calls.note_calm();
                }
            } else if places < call.count || is_long_wait(retry.begun().elapsed(), call.timeout) {
                queue.paces_until.set(now() + WAIT_IF_PACED);
                self.calls.note_overload();
            }
            queue.admit(places);
        }
    }

    /// Any store answers the question, so an answer does not show who leads the region.
    async fn ask_once(&self, entry: &Rc<Entry>, call: Admit, retry: &Retry) -> Option<Granted> {
        let (store, address, connection) =
            self.calls.reach_leader(entry, None, false, retry).await.ok()?;
        let asking = connection.ask_txn(&call);
        self.calls.wait(entry, store, Some(address), false, retry, asking).await.ok()
    }
}

impl Default for CoreQueue {
    fn default() -> Self {
        let waiters = RefCell::new(WaitQueues::judged_by_newest(NEWEST));
        Self { waiters, newest: RefCell::default(), paces_until: Cell::default() }
    }
}

impl CoreQueue {
    fn paces(&self) -> bool {
        now() < self.paces_until.get()
    }

    fn next_question(&self) -> Option<(Rc<Entry>, Admit)> {
        let mut waiters = self.waiters.borrow_mut();
        waiters.forget_left();
        if waiters.is_empty() {
            self.newest.take();
        }
        let (entry, timeout) = self.newest.borrow().clone()?;
        let count = u32::try_from(waiters.len()).unwrap_or(u32::MAX);
        let wait = if self.paces() { WAIT_IF_PACED } else { WAIT };
        let region = entry.region.id;
        Some((entry, Admit { region, count, timeout, wait }))
    }

    fn admit(&self, places: u32) {
        let mut waiters = self.waiters.borrow_mut();
        let now = now();
        let newest = waiters.newest_deadline();
        let has_time = |waiter: &Waiter<()>| waiter.has_time(now, newest);
        (0..places).map_while(|_| waiters.take_next(has_time)).for_each(|it| it.start(()));
    }
}
