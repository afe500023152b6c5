//! The outcomes of the writes of one batch. They need no channel each.

use super::{EntryTimes, ProposalResult};
use pinion_runtime::mailbox::oneshot;
use pinion_types::{Outcome, Refusal};
use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

/// The receiving end for some writes.
#[derive(Default)]
pub(crate) struct ProposalResults(Rc<RefCell<ResultsState>>);

#[derive(Default)]
struct ResultsState {
    slots: Vec<ResultSlot>,
    open: usize,
    /// The times of the entry that was applied last.
    times: Option<EntryTimes>,
    /// The task that waits until at most so many writes are open.
    waiting: Option<(usize, Waker)>,
}

enum ResultSlot {
    Open,
    Done,
    Refused(Box<Refusal>),
    Forwarded(oneshot::Sender<ProposalResult>),
}

/// Takes the results of numbered writes.
pub(crate) trait ResultSink {
    /// Runs while the write's peer is at work, so it must not call that peer.
    fn end(&self, number: usize, result: ProposalResult);
}

/// The sending end for one write. If it is dropped unused, the outcome is unknown.
pub(crate) struct ResultSender {
    sink: Option<Rc<dyn ResultSink>>,
    number: usize,
}

impl ProposalResults {
    pub(crate) fn with_capacity(count: usize) -> Self {
        Self(Rc::new(RefCell::new(ResultsState {
            slots: Vec::with_capacity(count),
            ..ResultsState::default()
        })))
    }

    /// Adds a write. Writes are numbered from 0.
    pub(crate) fn sender(&self) -> ResultSender {
        let mut state = self.0.borrow_mut();
        state.slots.push(ResultSlot::Open);
        state.open += 1;
        ResultSender::new(self.0.clone(), state.slots.len() - 1)
    }

    /// The number of writes without an outcome.
    pub(crate) fn open(&self) -> usize {
        self.0.borrow().open
    }

    /// The times of the entry that was applied last.
    pub(crate) fn times(&self) -> Option<EntryTimes> {
        self.0.borrow().times
    }

    /// Waits until at most `open_max` writes are without an outcome.
    pub(crate) async fn wait(&self, open_max: usize) {
        poll_fn(|context| {
            let mut state = self.0.borrow_mut();
            if state.open <= open_max {
                return Poll::Ready(());
            }
            state.waiting = Some((open_max, context.waker().clone()));
            Poll::Pending
        })
        .await;
    }

    /// The outcome of a write, if it has one.
    pub(crate) fn outcome(&self, number: usize) -> Option<Result<(), Refusal>> {
        match &self.0.borrow().slots[number] {
            ResultSlot::Done => Some(Ok(())),
            ResultSlot::Refused(refusal) => Some(Err((**refusal).clone())),
            ResultSlot::Open | ResultSlot::Forwarded(_) => None,
        }
    }

    /// Gives a write without an outcome a channel of its own.
    pub(crate) fn forward(&self, number: usize) -> oneshot::Receiver<ProposalResult> {
        let (sender, receiver) = oneshot::channel();
        self.0.borrow_mut().slots[number] = ResultSlot::Forwarded(sender);
        receiver
    }
}

impl ResultSender {
    pub(crate) fn new(sink: Rc<dyn ResultSink>, number: usize) -> Self {
        Self { sink: Some(sink), number }
    }

    pub(crate) fn send(&mut self, result: ProposalResult) {
        if let Some(sink) = self.sink.take() {
            sink.end(self.number, result);
        }
    }
}

impl ResultSink for RefCell<ResultsState> {
    fn end(&self, number: usize, result: ProposalResult) {
        let ResultsState { slots, open, times, waiting } = &mut *self.borrow_mut();
        *open -= 1;
        *times = result.times.or(*times);
        if let ResultSlot::Forwarded(sender) =
            std::mem::replace(&mut slots[number], ResultSlot::Done)
        {
            // The caller may have gone; ignore the error.
            let _ = sender.send(result);
        } else if let Outcome::Refused(refusal) = result.outcome {
            slots[number] = ResultSlot::Refused(Box::new(refusal));
        }
        if let Some((_, waker)) = waiting.take_if(|(open_max, _)| *open <= *open_max) {
            waker.wake();
        }
    }
}

impl Drop for ResultSender {
    fn drop(&mut self) {
        if self.sink.is_some() {
            self.send(ProposalResult {
                outcome: Outcome::Refused(Refusal::Undetermined),
                times: None,
            });
        }
    }
}
