//! The context of a call: the limit on its answer, and the state that it shares with its connection
//! and the other calls there.

use super::unsent::KeptPermit;
use super::{AnswerBudget, Presence, Tickets};
use pinion_capnp::Refusal;
use pinion_types::Oversized;
use std::any::Any;
use std::cell::{Cell, OnceCell};
use std::num::NonZeroU32;
use std::rc::Rc;

/// The context of a call. Clones share the state of the connection.
#[derive(Clone)]
pub struct CallContext {
    connection: Rc<ConnectionState>,
    /// Bytes of the call's answer at most, if its caller has set a limit.
    answer_limit: Option<NonZeroU32>,
}

#[derive(Default)]
struct ConnectionState {
    /// Each call from another core has a context of its own, and most need no budget.
    budget: OnceCell<AnswerBudget>,
    budget_bytes: usize,
    tickets: Tickets,
    presence: Presence,
    /// The limit for the calls that start from now on.
    next_limit: Cell<Option<NonZeroU32>>,
    /// The permit of the answer that a call has just returned.
    kept: Cell<Option<KeptPermit>>,
    forwarder_state: OnceCell<Rc<dyn Any>>,
}

impl CallContext {
    /// The context of a new connection, whose answers have a budget of `budget_bytes`.
    pub fn new(budget_bytes: usize) -> Self {
        let connection = Rc::new(ConnectionState { budget_bytes, ..ConnectionState::default() });
        Self { connection, answer_limit: None }
    }

    /// The memory budget for the connection's answers.
    #[inline]
    pub fn budget(&self) -> &AnswerBudget {
        self.connection.budget.get_or_init(|| AnswerBudget::new(self.connection.budget_bytes))
    }

    /// The results that the connection's peer has yet to ask for.
    #[inline]
    pub fn tickets(&self) -> &Tickets {
        &self.connection.tickets
    }

    /// The connection's peer, and its load.
    #[inline]
    pub fn presence(&self) -> &Presence {
        &self.connection.presence
    }

    /// The limit on the bytes of this call's answer. See `boundAnswers` in the schema.
    #[inline]
    pub fn answer_limit(&self) -> Option<usize> {
        self.answer_limit.map(|limit| limit.get() as usize)
    }

    /// The same context for a call whose answer has this limit.
    #[must_use]
    pub fn with_answer_limit(&self, bytes_max: Option<u32>) -> Self {
        let answer_limit = bytes_max.and_then(NonZeroU32::new);
        Self { connection: self.connection.clone(), answer_limit }
    }

    /// Refuses an answer that is over the call's limit.
    #[inline]
    pub fn check_answer(&self, bytes: usize) -> Result<(), Refusal> {
        match self.answer_limit() {
            Some(limit) if bytes > limit => {
                Err(pinion_capnp::convert::too_large(Oversized::Answer, limit, bytes))
            }
            _ => Ok(()),
        }
    }

    /// Whether a refusal comes from [`check_answer`](Self::check_answer).
    pub fn is_over_limit(&self, refusal: &Refusal) -> bool {
        let own = self.answer_limit.map(|limit| u64::from(limit.get()));
        matches!(
            refusal,
            Refusal::TooLarge { what: Oversized::Answer, limit, .. } if Some(*limit) == own
        )
    }

    /// Keeps `permit` until the socket has taken the answer that the call returns in this poll. The
    /// connection is not charged for so many `bytes` meanwhile.
    pub fn keep_until_sent(&self, bytes: usize, permit: Box<dyn Any>) {
        self.connection.kept.set(Some(KeptPermit { bytes, _permit: permit }));
    }

    /// The forwarder's state for this connection. It must not hold the context.
    #[inline]
    pub fn forwarder_state<T: 'static>(&self, new: impl FnOnce() -> T) -> Rc<T> {
        let state = self.connection.forwarder_state.get_or_init(|| Rc::new(new())).clone();
        state.downcast().unwrap_or_else(|_| unreachable!("a core has one forwarder"))
    }

    /// Limits the answers of the calls that start from now on.
    pub(super) fn limit_later_answers(&self, bytes_max: u32) {
        self.connection.next_limit.set(NonZeroU32::new(bytes_max));
    }

    pub(super) fn limits_later_answers(&self) -> bool {
        self.connection.next_limit.get().is_some()
    }

    /// The context of a call that starts now.
    pub(super) fn for_new_call(&self) -> Self {
        Self { connection: self.connection.clone(), answer_limit: self.connection.next_limit.get() }
    }

    #[inline]
    pub(super) fn take_kept(&self) -> Option<KeptPermit> {
        self.connection.kept.take()
    }
}
