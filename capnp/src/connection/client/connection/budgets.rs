//! Reads whose answers need memory from the budget of their [`Scope`].
//!
//! The connection never waits for memory, because it serves many callers. It finds an answer's
//! question in the first bytes of the message, and either gets the memory or discards the answer.
//! After `boundAnswers`, the store saves that transfer: it only says how large the answer is.

use super::{
    ClientError, NOTE_WORDS, Pending, Question, Response, Shared, State, Target, call_message,
};
use crate::client::scope::{Scope, ScopeBudget};
use crate::connection::frame::{ReceiveBuffer, Returned};
use crate::connection::methods::{PINION, PINION_BOUND_ANSWERS};
use crate::generated::pinion_capnp::pinion::bound_answers_params;
use crate::{RawReply, Refusal};
use pinion_types::Oversized;
use pinion_types::map::HashMap;
use std::rc::Rc;

const BOUND_ANSWERS: Target = Target {
    interface: PINION,
    method: PINION_BOUND_ANSWERS,
    read: |_, _| Ok(Response::Raw(RawReply::Done)),
};

/// Bytes of an error that leaves the outcome of a write open, at most.
const ERROR_BYTES_MAX: usize = 8 << 10;

/// What may become of a read's answer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::connection::client) enum ReadKind {
    /// It may be discarded.
    Repeatable,
    /// The same, and it is always small. So it needs no limit.
    Small,
    /// It must be delivered, because the call also writes. It is always small.
    SmallWithWrites,
    /// The same, but only `boundAnswers` keeps it small.
    WithWrites,
    /// It is that of a swap which expects so many bytes. A much larger one says that the swap has
    /// failed, and may be discarded.
    Swap(usize),
}

impl ReadKind {
    fn may_discard(self, bytes: usize) -> bool {
        match self {
            Self::Repeatable | Self::Small => true,
            Self::SmallWithWrites | Self::WithWrites => false,
            Self::Swap(expected) => bytes > expected + ERROR_BYTES_MAX,
        }
    }
}

/// The connection's side of the scopes.
#[derive(Default)]
pub(super) struct Budgets {
    /// The bootstrap capability, once the connection is set up.
    pinion: Option<u32>,
    /// The limit that the store was told last.
    limit: u32,
    reads: HashMap<u32, BudgetedRead>,
    /// Whether any call was made in a scope with a limit.
    is_used: bool,
    /// Whether the message at the front of the receive buffer may be read.
    is_front_admitted: bool,
}

struct BudgetedRead {
    budget: Rc<dyn ScopeBudget>,
    kind: ReadKind,
    limit: u32,
    /// Bytes of the answer, once it has begun to arrive.
    taken_bytes: usize,
}

impl Shared {
    /// Notes the capability that takes `boundAnswers`.
    pub(in crate::connection::client) fn allow_bounds(&self, pinion: u32) {
        self.0.borrow_mut().budgets.pinion = Some(pinion);
    }

    /// Lets `send` make a call within the current scope. It has a `kind` if its answer has values.
    #[inline]
    pub(in crate::connection::client) fn read(
        &self,
        kind: Option<ReadKind>,
        send: impl FnOnce() -> Result<Pending, ClientError>,
    ) -> Result<Pending, ClientError> {
        let Some(kind) = kind else { return send() };
        let is_scoped =
            Scope::limit() > 0 || (kind != ReadKind::Small && self.0.borrow().budgets.limit > 0);
        let read = if is_scoped { self.0.borrow_mut().prepare_read(kind)? } else { None };
        let pending = send()?;
        if let Some(read) = read {
            self.0.borrow_mut().budgets.reads.insert(pending.id, read);
        }
        Ok(pending)
    }
}

impl State {
    /// Tells the store the scope's limit, unless it has that already.
    fn prepare_read(&mut self, kind: ReadKind) -> Result<Option<BudgetedRead>, ClientError> {
        let limit = Scope::limit();
        let budget = Scope::budget().filter(|_| limit > 0);
        self.budgets.is_used = true;
        if let Some(pinion) = self.budgets.pinion
            && self.budgets.limit != limit
            && kind != ReadKind::Small
        {
            let id = self.ask(BOUND_ANSWERS)?;
            self.questions[id as usize] = Question::Abandoned;
            self.push(call_message(id, pinion, BOUND_ANSWERS, NOTE_WORDS, |params| {
                params.init_as::<bound_answers_params::Builder<'_>>().set_bytes_max(limit);
            }));
            self.budgets.limit = limit;
        }
        Ok(budget.map(|budget| BudgetedRead { budget, kind, limit, taken_bytes: 0 }))
    }

    /// Discards the answers at the front of the buffer that get no memory. Returns `false` if more
    /// bytes are needed to decide on the next one.
    #[inline]
    pub(super) fn admit_front(
        &mut self,
        receive: &mut ReceiveBuffer,
        bytes_max: usize,
    ) -> Result<bool, ClientError> {
        while self.budgets.is_used && !self.budgets.is_front_admitted {
            let Some(Returned { answer, bytes }) = receive.peek_return(bytes_max)? else {
                return Ok(false);
            };
            if answer.is_none_or(|id| self.admit_answer(id, bytes)) {
                self.budgets.is_front_admitted = true;
                receive.reserve(bytes);
            } else {
                receive.discard(bytes);
            }
        }
        Ok(true)
    }

    /// Takes memory for the answer to a question, or ends the question without its answer.
    fn admit_answer(&mut self, id: u32, bytes: usize) -> bool {
        let Some(question) = self.questions.get_mut(id as usize) else { return true };
        if matches!(question, Question::Abandoned) {
            *question = Question::Free;
            self.free.push(id);
            return false;
        }
        let Some(read) = self.budgets.reads.get_mut(&id) else { return true };
        if !read.kind.may_discard(bytes) {
            read.budget.take(bytes);
        } else if !read.budget.try_take(bytes) {
            read.budget.note_missed(bytes);
            self.budgets.reads.remove(&id);
            let missed = Question::Answered(Err(ClientError::NoRoom(bytes)));
            if let Question::Waiting { waker: Some(waker), .. } =
                std::mem::replace(question, missed)
            {
                waker.wake();
            }
            return false;
        }
        read.taken_bytes = bytes;
        true
    }
}

impl Budgets {
    pub(super) fn is_used(&self) -> bool {
        self.is_used
    }

    /// Notes that the message at the front of the receive buffer was taken.
    pub(super) fn end_message(&mut self) {
        self.is_front_admitted = false;
    }

    /// Ends a question that has its reply. The refusal of an answer over the limit becomes
    /// [`ClientError::NoRoom`].
    #[inline]
    pub(super) fn end_read(&mut self, id: u32, reply: &mut Result<Response, ClientError>) {
        let Some(read) = self.is_used.then(|| self.reads.remove(&id)).flatten() else { return };
        let Err(error) = reply else { return };
        read.budget.give_back(read.taken_bytes);
        if let ClientError::Refused(Refusal::TooLarge { what: Oversized::Answer, limit, got }) =
            error
            && *limit == u64::from(read.limit)
        {
            let bytes = usize::try_from(*got).unwrap_or(usize::MAX);
            read.budget.note_missed(bytes);
            *reply = Err(ClientError::NoRoom(bytes));
        }
    }

    /// Ends all questions, because the connection has ended.
    pub(super) fn abandon_all(&mut self) {
        self.reads.drain().for_each(|(_, read)| read.budget.give_back(read.taken_bytes));
    }

    /// Ends a question whose caller has given up.
    #[inline]
    pub(super) fn abandon(&mut self, id: u32) {
        if self.is_used
            && let Some(read) = self.reads.remove(&id)
        {
            read.budget.give_back(read.taken_bytes);
        }
    }
}
