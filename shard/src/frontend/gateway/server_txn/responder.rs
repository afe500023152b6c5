//! The way back to a call's connection. Both ends are on one core, so it needs no atomics.

use crate::core::slow_calls::ForwardTimer;
use crate::frontend::gateway::budget::KeptReservation;
use pinion_capnp::txn::server_txn::{Reply, ServerTxnResult};
use pinion_capnp_server::CallContext;
use pinion_capnp_server::server_txn::Promise;
use pinion_client::Refusal;
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

pub(super) struct Responder(Rc<AnswerSlot>);

/// The connection has it until the call is answered.
struct AnswerFuture {
    slot: Rc<AnswerSlot>,
    _timer: Option<ForwardTimer>,
}

#[derive(Default)]
struct AnswerSlot {
    answer: Cell<Option<ServerTxnResult>>,
    /// A large answer keeps its budget until it is written.
    kept: Cell<Option<Box<(KeptReservation, CallContext)>>>,
    /// Each end wakes the other when it is dropped.
    connection: Cell<Option<Waker>>,
    worker: Cell<Option<Waker>>,
}

impl Responder {
    /// The timer ends with the promise.
    pub(super) fn new(timer: Option<ForwardTimer>) -> (Self, Promise) {
        let slot: Rc<AnswerSlot> = Rc::default();
        (Self(slot.clone()), Box::pin(AnswerFuture { slot, _timer: timer }))
    }

    pub(super) fn send(self, answer: ServerTxnResult) {
        self.0.answer.set(Some(answer));
    }

    /// Sends a reply with the budget that it has.
    pub(super) fn send_with(
        self,
        reply: Reply,
        kept: Option<KeptReservation>,
        call_context: &CallContext,
    ) {
        self.0.kept.set(kept.map(|kept| Box::new((kept, call_context.clone()))));
        self.send(Ok(reply));
    }

    /// Ends when the connection has dropped the promise.
    pub(super) fn cancellation(&mut self) -> impl Future<Output = ()> + Unpin {
        poll_fn(|context| {
            if Rc::strong_count(&self.0) == 1 {
                return Poll::Ready(());
            }
            self.0.worker.set(Some(context.waker().clone()));
            Poll::Pending
        })
    }
}

impl Future for AnswerFuture {
    type Output = ServerTxnResult;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<ServerTxnResult> {
        if Rc::strong_count(&self.slot) > 1 {
            self.slot.connection.set(Some(context.waker().clone()));
            return Poll::Pending;
        }
        if let Some(both) = self.slot.kept.take() {
            KeptReservation::hand_over(both.0, &both.1);
        }
        // Work ends without an answer only with its core.
        Poll::Ready(self.slot.answer.take().unwrap_or_else(|| Err(Refusal::Undetermined.into())))
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        self.0.worker.take();
        self.0.connection.take().into_iter().for_each(Waker::wake);
    }
}

impl Drop for AnswerFuture {
    fn drop(&mut self) {
        self.slot.worker.take().into_iter().for_each(Waker::wake);
    }
}
