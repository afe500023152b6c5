//! The steps of drafts, on their way from the callers to the batches of the client's thread.
//!
//! They do not pass the client's queue: that may be full of calls which wait for these
//! transactions. Each has a caller that waits for it, and that bounds them.

#![expect(clippy::disallowed_types, reason = "none of these threads is a store's core")]

use super::owner::{self, FirstTry, Requests, Terms};
use super::{NextTry, Try};
use crate::error::catch_panic;
use crate::handle::following::Current;
use crate::txn::TxnClient;
use crate::{Draft, Error, Read, TxnOptions};
use futures_channel::oneshot;
use futures_util::TryFutureExt as _;
use pinion_runtime::{now, spawn, yield_now};
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

pub(super) enum Step {
    Begin(Terms, TxnOptions, oneshot::Sender<NextTry>),
    /// A read, with the id of its cluster.
    Read(u64, Read, oneshot::Sender<Result<Read, Error>>),
    Commit(Terms, Draft, oneshot::Sender<NextTry>),
    /// Gives a draft a task, which takes its further requests.
    HandOver(Terms, Draft, Requests),
}

#[derive(Default)]
pub(in crate::handle) struct Steps(Mutex<StepQueue>);

#[derive(Default)]
struct StepQueue {
    steps: Vec<Step>,
    taker: Option<Waker>,
    is_closed: bool,
}

/// The end of the client's thread. Dropping it drops all steps, now and later.
pub(in crate::handle) struct StepReceiver(pub(in crate::handle) Arc<Steps>);

impl Steps {
    /// Fails if the client's thread has ended.
    pub(super) fn send(&self, step: Step) -> Result<(), Error> {
        let mut state = self.lock();
        if state.is_closed {
            drop(state);
            return Err(Error::Ended);
        }
        state.steps.push(step);
        let taker = state.taker.take();
        drop(state);
        taker.into_iter().for_each(Waker::wake);
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, StepQueue> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StepReceiver {
    /// Starts the steps as they come.
    pub(in crate::handle) async fn run(self, current: Current) {
        let mut taken: Vec<Step> = Vec::new();
        loop {
            poll_fn(|context| {
                let mut state = self.0.lock();
                std::mem::swap(&mut state.steps, &mut taken);
                state.taker.get_or_insert_with(|| context.waker().clone());
                if taken.is_empty() { Poll::Pending } else { Poll::Ready(()) }
            })
            .await;
            if current.may_be_replaced() {
                current.follow().await;
            }
            taken.drain(..).for_each(|step| step.start(&current));
            // Other tasks run before the next steps, however fast those come.
            yield_now().await;
        }
    }
}

impl Drop for StepReceiver {
    fn drop(&mut self) {
        let closed = StepQueue { is_closed: true, ..StepQueue::default() };
        let left = std::mem::replace(&mut *self.0.lock(), closed);
        drop(left);
    }
}

impl Step {
    /// A caller may be gone, so sending to it may fail.
    fn start(self, current: &Current) {
        let txns: &TxnClient = &match &self {
            Self::Begin(..) => current.txns(),
            Self::Read(id, ..) => current.txns_of(*id),
            Self::Commit(terms, ..) | Self::HandOver(terms, ..) => current.txns_of(terms.cluster),
        };
        match self {
            // A store runs the transactions of such a client, or has to admit them.
            Self::Begin(terms, options, caller) if !txns.takes_drafts() => {
                owner::start(txns, terms, options, Some(caller), None);
            }
            Self::Begin(terms, options, caller) => begin(txns, terms, options, caller),
            Self::Read(_, read, caller) => start_read(txns, read, caller),
            Self::Commit(terms, draft, caller) => {
                let options = draft.options().clone();
                let own = txns.clone();
                txns.commit_draft(draft, move |end| match end {
                    Ok(commit_ts) => drop(caller.send(NextTry::Done(Ok(commit_ts)))),
                    Err(transaction) => {
                        let first = FirstTry { transaction, requests: None };
                        owner::start(&own, terms, options, Some(caller), Some(first));
                    }
                });
            }
            Self::HandOver(terms, draft, requests) => {
                let options = draft.options().clone();
                let transaction = txns.transaction_of(draft);
                let first = FirstTry { transaction, requests: Some(requests) };
                owner::start(txns, terms, options, None, Some(first));
            }
        }
    }
}

fn begin(txns: &TxnClient, terms: Terms, options: TxnOptions, caller: oneshot::Sender<NextTry>) {
    let terms = Terms { cluster: txns.router().id(), ..terms };
    let begun = now();
    let deadline = begun + options.timeout;
    let own = txns.clone();
    txns.timestamp_in_batch(deadline, move |issued| {
        let issued = issued.unwrap_or_else(|| Err(Error::timed_out(options.timeout)));
        drop(caller.send(match issued {
            Ok(start_ts) => {
                own.note_wait_for_timestamp(begun, options.timeout);
                let deadline = terms.repeats.then_some(deadline);
                NextTry::Try(Try::of_draft(terms, own.draft((start_ts, begun), options, deadline)))
            }
            Err(error) => NextTry::Done(Err(own.router().explain(error))),
        }));
    });
}

fn start_read(txns: &TxnClient, read: Read, caller: oneshot::Sender<Result<Read, Error>>) {
    let own = txns.clone();
    txns.read_in_batches(read, move |read, failures| {
        if read.is_complete() && !read.is_late() {
            return drop(caller.send(Ok(read)));
        }
        spawn(async move {
            let reading =
                catch_panic(own.finish_read(read, failures)).map_err(|it| own.router().explain(it));
            owner::answer_unless_dropped(caller, reading).await;
        });
    });
}
