//! Answers to raw gets that wait until a quorum has confirmed their leaders.
//!
//! The gets of one lookup share one future. If the confirmation fails, their answers are dropped,
//! and the gets become ordinary calls.

use crate::RawRequest;
use crate::calls::raw::RegionOperations;
use crate::connection::frame::SendBuffer;
use futures_util::FutureExt as _;
use futures_util::future::{LocalBoxFuture, Shared};
use pinion_runtime::Instant;
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::{Context, Poll};

/// One connection's part of a lookup.
pub(super) struct HeldLookup {
    pub(super) confirmation: Shared<LocalBoxFuture<'static, bool>>,
    /// The gets of all connections.
    pub(super) gets: Rc<RegionOperations>,
    /// The question, the index in `gets` and the deadline of each answer.
    pub(super) callers: Vec<(u32, usize, Option<Instant>)>,
}

/// The answers that a connection holds back, oldest first. Confirmations end in that order too.
#[derive(Default)]
pub(super) struct HeldGets {
    lookups: VecDeque<(HeldLookup, SendBuffer)>,
    questions: VecDeque<u32>,
    bytes: usize,
}

impl HeldGets {
    pub(super) fn push(&mut self, lookup: HeldLookup, answers: &mut SendBuffer) {
        let mut held = SendBuffer::default();
        held.append(answers);
        self.questions.extend(lookup.callers.iter().map(|(question, ..)| question));
        self.bytes += lookup.gets.message_bytes() + held.len();
        self.lookups.push_back((lookup, held));
    }

    pub(super) fn questions(&self) -> &VecDeque<u32> {
        &self.questions
    }

    /// Bytes of the gets and their answers.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Moves the confirmed answers to `send`, and returns the gets that need ordinary calls.
    pub(super) fn release(
        &mut self,
        context: &mut Context<'_>,
        send: &mut SendBuffer,
    ) -> Vec<(u32, RawRequest)> {
        let mut unanswered = Vec::new();
        while let Some((lookup, answers)) = self.lookups.front_mut()
            && let Poll::Ready(is_confirmed) = lookup.confirmation.poll_unpin(context)
        {
            self.questions.drain(..lookup.callers.len());
            self.bytes -= lookup.gets.message_bytes() + answers.len();
            if is_confirmed {
                send.append(answers);
            } else {
                unanswered.extend(lookup.callers.iter().map(|&(question, index, deadline)| {
                    (question, RawRequest { deadline, ..lookup.gets.request(index) })
                }));
            }
            self.lookups.pop_front();
        }
        unanswered
    }
}
