//! The errors of calls that would have returned a capability, kept for calls pipelined on them.
//!
//! Exceptions say `noFinishNeeded`, so a `Finish` may never come. An error is also forgotten when
//! its question's id is used again, or when it is the least recently used of too many.

use super::exports::CAPABILITIES_MAX;
use capnp_rpc::rpc_capnp::{exception, message, return_};
use pinion_capnp::interface::Message;
use pinion_capnp::rpc;
use pinion_types::map::HashMap;

/// The failed answers of one connection.
#[derive(Default)]
pub(super) struct FailedAnswers {
    by_question: HashMap<u32, Failure>,
    uses: u64,
}

struct Failure {
    kind: exception::Type,
    reason: String,
    last_use: u64,
}

impl FailedAnswers {
    /// Keeps the exception in `answer`, if it has one. `grants` says whether the method returns a
    /// capability. An unknown method may do so in the caller's schema.
    pub(super) fn note(&mut self, question: u32, answer: &Message, grants: bool) {
        let Some((kind, reason)) = exception_of(answer) else { return };
        if !grants && kind != exception::Type::Unimplemented {
            return;
        }
        if self.by_question.len() >= CAPABILITIES_MAX
            && let Some((&oldest, _)) = self.by_question.iter().min_by_key(|(_, it)| it.last_use)
        {
            self.by_question.remove(&oldest);
        }
        self.uses += 1;
        let failure = Failure { kind, reason: reason.to_owned(), last_use: self.uses };
        self.by_question.insert(question, failure);
    }

    /// The answer to the call `question`, if it is pipelined on a failed answer.
    pub(super) fn pass_on(&mut self, failed: u32, question: u32) -> Option<Message> {
        let failure = self.by_question.get_mut(&failed)?;
        self.uses += 1;
        failure.last_use = self.uses;
        Some(rpc::exception(question, failure.kind, &failure.reason))
    }

    /// Forgets a question that the peer has finished, or uses for a new call.
    #[inline]
    pub(super) fn forget(&mut self, question: u32) {
        if !self.by_question.is_empty() {
            self.by_question.remove(&question);
        }
    }
}

fn exception_of(answer: &Message) -> Option<(exception::Type, &str)> {
    let root = answer.get_root_as_reader::<message::Reader<'_>>().ok()?;
    let Ok(message::Return(Ok(returned))) = root.which() else { return None };
    let Ok(return_::Exception(Ok(exception))) = returned.which() else { return None };
    Some((exception.get_type().ok()?, exception.get_reason().ok()?.to_str().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_in_use_outlasts_any_number_of_others() {
        let mut failed = FailedAnswers::default();
        failed.note(0, &rpc::no_such_method(0), false);
        for question in 1..1000 {
            let answer = failed.pass_on(0, question).unwrap();
            failed.note(question, &answer, false);
        }
        assert_eq!(failed.by_question.len(), CAPABILITIES_MAX);
        failed.forget(0);
        assert!(failed.pass_on(0, 1).is_none());
    }
}
