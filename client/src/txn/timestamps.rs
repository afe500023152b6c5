//! Timestamps of the oracle. One request is under way for all of a client's transactions that wait
//! for one. A transaction that begins after the request was sent waits for the next one.

use super::TxnClient;
use crate::Error;
use crate::routing::PAUSE_MAX;
use pinion_capnp::txn::{GetTimestamps, TIMESTAMPS_MAX, TimestampAgo};
use pinion_runtime::{Instant, compiled_once, now};
use pinion_types::{Issued, Refusal, Timestamp};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// What a client knows of timestamps, and who waits for one.
#[derive(Default)]
pub(crate) struct Clocks {
    /// The largest one that any store has told it.
    observed: Cell<Timestamp>,
    /// The largest one that it knows to be issued.
    issued: Cell<Timestamp>,
    /// Questions that were not sent yet, oldest first. Only the last one is added to.
    unsent: RefCell<VecDeque<Rc<OracleRequest>>>,
    is_asking: Cell<bool>,
}

/// A request to the oracle, for the timestamps of all who wait.
#[derive(Default)]
struct OracleRequest {
    /// Timestamps that it asks for.
    count: Cell<u32>,
    /// One slot for each caller. A slot is `None` while its caller is not waiting.
    waiting: RefCell<Vec<Option<Waker>>>,
    answer: RefCell<Option<Result<Issued, Error>>>,
}

impl OracleRequest {
    /// The first timestamp of the answer, for the caller in this slot.
    fn poll(&self, slot: usize, cx: &mut Context<'_>) -> Poll<Result<Timestamp, Error>> {
        match &*self.answer.borrow() {
            Some(Ok(issued)) => Poll::Ready(Ok(issued.first)),
            Some(Err(error)) => Poll::Ready(Err(error.clone())),
            None => {
                self.waiting.borrow_mut()[slot] = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }

    fn end(&self, answer: Result<Issued, Error>) {
        *self.answer.borrow_mut() = Some(answer);
        self.waiting.take().into_iter().flatten().for_each(Waker::wake);
    }
}

impl Clocks {
    /// The largest timestamp that any store has told the client. What it writes next commits above.
    pub(super) fn observed(&self) -> Timestamp {
        self.observed.get()
    }

    /// The largest timestamp that the client knows to be issued.
    pub(super) fn issued(&self) -> Timestamp {
        self.issued.get()
    }

    /// Joins a request that was not sent yet. Returns it, the caller's slot in it, and the offset
    /// of the caller's first timestamp.
    fn join_request(&self, count: u32) -> (Rc<OracleRequest>, usize, u32) {
        let mut unsent = self.unsent.borrow_mut();
        let is_open = |last: &Rc<OracleRequest>| last.count.get() + count <= TIMESTAMPS_MAX;
        if !unsent.back().is_some_and(is_open) {
            // All callers of a request may have given up while the oracle was away.
            unsent.retain(|request| Rc::strong_count(request) > 1);
            unsent.push_back(Rc::default());
        }
        let request = unsent.back().expect("there is one now").clone();
        let mut waiting = request.waiting.borrow_mut();
        waiting.push(None);
        let slot = waiting.len() - 1;
        drop(waiting);
        let before = request.count.replace(request.count.get() + count);
        (request, slot, before)
    }

    pub(super) fn note_issued(&self, ts: Timestamp) {
        self.issued.set(self.issued.get().max(ts));
    }

    /// Notes the timestamp of a commit or of a snapshot.
    pub(super) fn observe(&self, ts: Timestamp) {
        self.observed.set(self.observed.get().max(ts));
    }
}

impl TxnClient {
    /// A timestamp that is issued after this call.
    pub(crate) async fn timestamp(&self) -> Result<Timestamp, Error> {
        self.timestamp_until(now() + self.calls.timeout()).await
    }

    /// `count` consecutive timestamps that are issued after this call.
    pub(crate) async fn timestamps(&self, count: u32) -> Result<RangeInclusive<Timestamp>, Error> {
        let count = GetTimestamps::checked(count)?.count;
        let first = self.first_of(count, now() + self.calls.timeout()).await?;
        Ok(first..=Timestamp(first.0 + u64::from(count) - 1))
    }

    pub(super) async fn first_of(&self, count: u32, deadline: Instant) -> Result<Timestamp, Error> {
        match self.await_request(count).await {
            Err(error) => self.await_later_requests(count, deadline, error).await,
            first => first,
        }
    }

    /// A request has the timeout of the caller that began to ask. Another may have more time.
    #[compiled_once(?Send)]
    async fn await_later_requests(
        &self,
        count: u32,
        deadline: Instant,
        mut error: Error,
    ) -> Result<Timestamp, Error> {
        while matches!(error, Error::TimedOut { .. })
            && now() + PAUSE_MAX < deadline
            && !self.router().is_cut_off()
        {
            match self.router().timer().until(deadline, self.await_request(count)).await {
                Some(Err(next)) => error = next,
                Some(first) => return first,
                None => break,
            }
        }
        Err(error)
    }

    async fn await_request(&self, count: u32) -> Result<Timestamp, Error> {
        let (request, slot, before) = self.inner.clocks.join_request(count);
        if !self.inner.clocks.is_asking.replace(true) {
            drop(pinion_runtime::spawn(self.clone().ask_for_all()));
        }
        let first = poll_fn(|cx| request.poll(slot, cx)).await?;
        Ok(Timestamp(first.0 + u64::from(before)))
    }

    async fn ask_for_all(self) {
        loop {
            let Some(request) = self.inner.clocks.unsent.borrow_mut().pop_front() else {
                return self.inner.clocks.is_asking.set(false);
            };
            let issued = self.get_timestamps(request.count.get()).await;
            request.end(issued);
        }
    }

    /// Asks the store that leads the system region, where the oracle is.
    async fn get_timestamps(&self, count: u32) -> Result<Issued, Error> {
        let issued = self.calls.ask_scheduler(&GetTimestamps { count }).await?;
        if issued.first == Timestamp::ZERO {
            return Err(Refusal::Internal("a timestamp of 0".to_owned()).into());
        }
        let last = Timestamp(issued.first.0 + u64::from(count) - 1);
        self.inner.clocks.note_issued(last);
        Ok(issued)
    }

    /// Whether the client knows that a timestamp is issued.
    pub(crate) fn knows_as_issued(&self, ts: Timestamp) -> bool {
        ts <= self.inner.clocks.issued()
    }

    /// Lets later commits follow a timestamp that a caller names. Fails, and returns `false`, if
    /// the timestamp may be one of the future.
    pub(crate) fn try_observe(&self, ts: Timestamp) -> bool {
        if self.knows_as_issued(ts) {
            self.inner.clocks.observe(ts);
        }
        ts <= self.inner.clocks.observed()
    }

    /// The timestamp of the state as it was `age` ago.
    #[compiled_once(?Send)]
    pub(super) async fn timestamp_ago(&self, age: Duration) -> Result<Timestamp, Error> {
        // Reads tell their regions of this one, to show that the earlier one is issued.
        let latest = self.timestamp().await?;
        Ok(self.calls.ask_scheduler(&TimestampAgo(age)).await?.0.min(latest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn questions_without_callers_do_not_pile_up() {
        let clocks = Clocks::default();
        let _waiting = clocks.join_request(TIMESTAMPS_MAX);
        (0..10).for_each(|_| drop(clocks.join_request(TIMESTAMPS_MAX)));
        assert_eq!(clocks.unsent.borrow().len(), 2);
    }
}
