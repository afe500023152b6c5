//! What an append waits for: the end of its group's write.

use crate::Error;
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// Done when what was appended is as durable as it was asked to be.
#[must_use = "an append is durable when its ticket is done"]
pub struct Ticket(TicketState);

enum TicketState {
    Done,
    Refused(Option<Error>),
    Waiting(Rc<GroupState>),
}

impl Ticket {
    pub(super) fn done() -> Self {
        Self(TicketState::Done)
    }

    pub(super) fn refused(error: Error) -> Self {
        Self(TicketState::Refused(Some(error)))
    }

    pub(super) fn waiting(group: Rc<GroupState>) -> Self {
        Self(TicketState::Waiting(group))
    }

    /// Why the append was refused, if it was: then nothing of it was taken, and of the entries of
    /// its streams the next would leave a hole.
    pub fn refusal(&mut self) -> Option<Error> {
        match &mut self.0 {
            TicketState::Refused(error) => error.take(),
            TicketState::Done | TicketState::Waiting(_) => None,
        }
    }
}

impl Future for Ticket {
    type Output = Result<(), Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            TicketState::Done => Poll::Ready(Ok(())),
            TicketState::Refused(error) => Poll::Ready(Err(error
                .take()
                .expect("a ticket is not polled again after it was done"))),
            TicketState::Waiting(group) => match group.ended.get() {
                Some(true) => Poll::Ready(Ok(())),
                Some(false) => Poll::Ready(Err(group.error())),
                None => {
                    group.waiting.borrow_mut().push(cx.waker().clone());
                    Poll::Pending
                }
            },
        }
    }
}

/// A group that is being written or filled.
#[derive(Default)]
pub(super) struct GroupState {
    ended: Cell<Option<bool>>,
    /// Why the group was never written, if it was not.
    cause: RefCell<Option<(PathBuf, String)>>,
    pub(super) waiting: RefCell<Vec<Waker>>,
}

impl GroupState {
    pub(super) fn end(&self, durable: bool) {
        self.ended.set(Some(durable));
        self.waiting.take().into_iter().for_each(Waker::wake);
    }

    pub(super) fn fail(&self, directory: &Path, cause: &str) {
        *self.cause.borrow_mut() = Some((directory.to_owned(), cause.to_owned()));
        self.end(false);
    }

    fn error(&self) -> Error {
        let (directory, cause) = self.cause.borrow().clone().unwrap_or_default();
        Error::LogFailed { directory, cause }
    }
}
