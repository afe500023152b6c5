//! The messages that the socket has not taken. Beyond a bound they stay whole, so that a call among
//! them can be withdrawn: its write then surely has not happened.

use super::{ClientError, Question, Shared, State};
use crate::calls::txn::TxnKv;
use crate::connection::frame::SendBuffer;
use crate::connection::methods::{RAW, RAW_OUTCOME};
use crate::interface::{Interface as _, Message};
use capnp_rpc::rpc_capnp::message;
use std::collections::VecDeque;
use std::task::Waker;

/// The buffer takes no further message at this size. It is enough for an efficient write.
const BUFFERED_BYTES_MAX: usize = 256 << 10;

#[derive(Default)]
pub(super) struct Outbox {
    buffer: SendBuffer,
    /// The messages behind the buffer. There are none while that is empty.
    waiting: VecDeque<Message>,
}

impl Outbox {
    pub(super) fn push(&mut self, message: Message) {
        if self.waiting.is_empty() && self.buffer.len() < BUFFERED_BYTES_MAX {
            self.buffer.push(&message);
        } else {
            self.waiting.push_back(message);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// The next bytes for the socket.
    pub(super) fn pending(&self) -> &[u8] {
        self.buffer.pending()
    }

    /// Notes that the socket has taken `count` bytes.
    pub(super) fn taken(&mut self, count: usize) {
        self.buffer.taken(count);
        if self.is_empty() {
            while self.buffer.len() < BUFFERED_BYTES_MAX
                && let Some(message) = self.waiting.pop_front()
            {
                self.buffer.push(&message);
            }
        }
    }
}

impl Shared {
    /// See [`State::withdraw_unsent`].
    pub(in crate::connection::client) fn withdraw_unsent(&self) -> bool {
        let error = ClientError::TooManyCalls(self.calls_under_way());
        self.0.borrow_mut().withdraw_unsent(&error)
    }
}

impl State {
    /// Refuses the calls for keys that wait behind the buffer. Returns whether there were any.
    pub(super) fn withdraw_unsent(&mut self, error: &ClientError) -> bool {
        let mut waiting = std::mem::take(&mut self.outbox.waiting);
        let before = waiting.len();
        waiting.retain(|message| !question_of(message).is_some_and(|id| self.refuse(id, error)));
        self.outbox.waiting = waiting;
        self.outbox.waiting.len() < before
    }

    /// Ends a question that the server has not seen, unless its `Finish` is on the way.
    fn refuse(&mut self, id: u32, error: &ClientError) -> bool {
        let question = &mut self.questions[id as usize];
        let Question::Waiting { waker, .. } = question else { return false };
        waker.take().into_iter().for_each(Waker::wake);
        *question = Question::Answered(Err(error.clone()));
        self.budgets.abandon(id);
        true
    }
}

/// The question of a call on which no other message and no pending write depends.
fn question_of(message: &Message) -> Option<u32> {
    let root: message::Reader<'_> = message.get_root_as_reader().ok()?;
    let Ok(message::Call(Ok(call))) = root.which() else { return None };
    let is_raw = call.get_interface_id() == RAW && call.get_method_id() != RAW_OUTCOME;
    (is_raw || call.get_interface_id() == TxnKv::ID).then(|| call.get_question_id())
}
