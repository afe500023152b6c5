//! The asking end of a connection: its questions and their answers. The module `task` does the
//! I/O.

mod budgets;
mod outbox;
mod pipeline;
mod task;

pub(super) use budgets::ReadKind;
pub(super) use task::drive;

use self::budgets::Budgets;
use self::outbox::Outbox;
use super::ClientError;
use crate::connection::frame::MessageReader;
use crate::connection::rpc;
use crate::convert::DecodeError;
use crate::convert::exception::{is_stopping, read_exception};
use crate::interface::Message;
use crate::{RawReply, Refusal};
use capnp::any_pointer;
use capnp_rpc::rpc_capnp::{call, cap_descriptor, message, payload, return_};
use std::any::Any;
use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// Calls in flight at most; one more is refused.
const CALLS_MAX: usize = 1 << 16;
/// Words of a message that only says something about another one.
const NOTE_WORDS: usize = 32;

/// What a call returned.
#[derive(Debug)]
pub enum Response {
    /// A raw call's reply, in place: raw calls are many.
    Raw(RawReply),
    /// A capability.
    Capability(u32),
    /// Any other call's answer.
    Answer(Box<dyn Any>),
}

/// A method of an interface, and how its results are read.
#[derive(Clone, Copy)]
pub(crate) struct Target {
    pub(crate) interface: u64,
    pub(crate) method: u16,
    /// Is given the number of the method and the results. A refusal is an error.
    pub(crate) read: fn(u16, payload::Reader<'_>) -> Result<Response, ClientError>,
}

/// What the callers and the connection's task share.
#[derive(Default)]
pub(super) struct Shared(RefCell<State>);

#[derive(Default)]
struct State {
    outbox: Outbox,
    questions: Vec<Question>,
    free: Vec<u32>,
    task: Option<Waker>,
    budgets: Budgets,
    /// The store's limit on a message, once it is known.
    message_bytes_max: Option<usize>,
    /// The store and its version, once they are known.
    store: Option<String>,
    /// Why no call can be made any more.
    closed: Option<ClientError>,
    /// The last caller is gone: what is to be sent is sent, and that is all.
    ending: bool,
    /// The connection is to end at once.
    aborted: bool,
}

enum Question {
    Free,
    Waiting {
        target: Target,
        waker: Option<Waker>,
    },
    Answered(Result<Response, ClientError>),
    /// The caller gave up; the answer is still to come.
    Abandoned,
}

impl Shared {
    pub(super) fn calls_under_way(&self) -> usize {
        let state = self.0.borrow();
        state.questions.len() - state.free.len()
    }

    /// Asks for the server's bootstrap object.
    pub(super) fn bootstrap(self: &Rc<Self>, mark: Option<&[u8]>) -> Result<Pending, ClientError> {
        let mut state = self.0.borrow_mut();
        let id = state.ask(Target { interface: 0, method: 0, read: read_capability })?;
        let mut builder = rpc::message(NOTE_WORDS);
        let mut bootstrap = builder.init_root::<message::Builder<'_>>().init_bootstrap();
        bootstrap.set_question_id(id);
        if let Some(mark) = mark {
            bootstrap.init_deprecated_object_id().set_as::<capnp::data::Owned>(mark)?;
        }
        state.push(builder);
        Ok(Pending { shared: self.clone(), id })
    }

    /// Calls a method of a capability; `write` writes the parameters. `words` is what the message
    /// will take.
    pub(super) fn call(
        self: &Rc<Self>,
        capability: u32,
        target: Target,
        words: usize,
        write: impl FnOnce(any_pointer::Builder<'_>),
    ) -> Result<Pending, ClientError> {
        let mut state = self.0.borrow_mut();
        let id = state.ask(target)?;
        state.push_call(id, call_message(id, capability, target, words, write), words)?;
        Ok(Pending { shared: self.clone(), id })
    }

    /// Refuses later calls that are larger than this.
    pub(super) fn limit_messages(&self, bytes_max: Option<usize>) {
        self.0.borrow_mut().message_bytes_max = bytes_max;
    }

    pub(super) fn name_store(&self, name: String) {
        self.0.borrow_mut().store = Some(name);
    }

    /// Gives a capability back.
    pub(super) fn release(&self, capability: u32) {
        let mut builder = rpc::message(NOTE_WORDS);
        let mut release = builder.init_root::<message::Builder<'_>>().init_release();
        release.set_id(capability);
        release.set_reference_count(1);
        self.0.borrow_mut().push(builder);
    }

    /// Lets the connection's task end once everything is sent.
    pub(super) fn end(&self) {
        let mut state = self.0.borrow_mut();
        state.ending = true;
        state.wake();
    }

    /// Ends the connection at once, whatever is under way.
    pub(super) fn abort(&self) {
        let mut state = self.0.borrow_mut();
        state.aborted = true;
        state.close(&aborted());
        state.wake();
    }

    /// Whether no call can be made any more.
    pub(super) fn is_closed(&self) -> bool {
        self.0.borrow().closed.is_some()
    }
}

impl State {
    fn ask(&mut self, target: Target) -> Result<u32, ClientError> {
        if let Some(error) = &self.closed {
            return Err(error.clone());
        }
        if self.questions.len() - self.free.len() >= CALLS_MAX {
            return Err(ClientError::TooManyCalls(CALLS_MAX));
        }
        let id = self.free.pop().unwrap_or_else(|| {
            self.questions.push(Question::Free);
            u32::try_from(self.questions.len() - 1).expect("there are CALLS_MAX at most")
        });
        self.questions[id as usize] = Question::Waiting { target, waker: None };
        Ok(id)
    }

    /// Sends a call of about so many words, or gives its question up if it is too large.
    #[inline]
    fn push_call(&mut self, id: u32, message: Message, words: usize) -> Result<(), ClientError> {
        // The estimate may be a little low.
        if let Some(limit) = self.message_bytes_max.filter(|limit| 8 * words > limit / 2) {
            super::size::check(&message, limit).inspect_err(|_| {
                self.questions[id as usize] = Question::Free;
                self.free.push(id);
            })?;
        }
        self.push(message);
        Ok(())
    }

    fn push(&mut self, message: Message) {
        self.outbox.push(message);
        self.wake();
    }

    fn wake(&mut self) {
        if let Some(task) = self.task.take() {
            task.wake();
        }
    }

    fn finish(&mut self, id: u32) {
        let mut builder = rpc::message(NOTE_WORDS);
        let mut finish = builder.init_root::<message::Builder<'_>>().init_finish();
        finish.set_question_id(id);
        finish.set_release_result_caps(false);
        finish.set_require_early_cancellation_workaround(false);
        self.push(builder);
    }

    /// Answers every question that waits, and every one to come.
    fn close(&mut self, error: &ClientError) {
        self.withdraw_unsent(&ClientError::Overloaded(format!("the call was not sent: {error}")));
        self.closed = Some(error.clone());
        self.budgets.abandon_all();
        for question in &mut self.questions {
            if let Question::Waiting { waker, .. } = question {
                let waker = waker.take();
                *question = Question::Answered(Err(error.clone()));
                waker.into_iter().for_each(Waker::wake);
            }
        }
    }

    fn handle(&mut self, reader: &MessageReader<'_>) -> Result<(), ClientError> {
        match reader.get_root::<message::Reader<'_>>()?.which() {
            Ok(message::Return(returned)) => self.handle_return(returned?),
            Ok(message::Abort(exception)) => {
                let exception = exception?;
                if is_stopping(exception)? {
                    self.close(&Refusal::ShuttingDown.into());
                }
                Err(read_exception(exception)?)
            }
            Ok(message::Unimplemented(_)) => Err(ClientError::Protocol(
                "the server does not implement a message of this client".into(),
            )),
            // This end keeps no promises that could be resolved, and exports nothing that could be
            // called.
            _ => Ok(()),
        }
    }

    fn handle_return(&mut self, returned: return_::Reader<'_>) -> Result<(), ClientError> {
        let id = returned.get_answer_id();
        let Some(question) = self.questions.get_mut(id as usize) else {
            return Err(ClientError::Protocol(format!(
                "an answer to question {id}, which was never asked"
            )));
        };
        match std::mem::replace(question, Question::Free) {
            Question::Waiting { target, waker } => {
                let mut reply = read_return(target, returned, self.store.as_deref());
                self.budgets.end_read(id, &mut reply);
                *question = Question::Answered(reply);
                waker.into_iter().for_each(Waker::wake);
                if !returned.get_no_finish_needed() {
                    self.finish(id);
                }
            }
            // Its `Finish` went when the caller gave up.
            Question::Abandoned => self.free.push(id),
            Question::Free | Question::Answered(_) => {
                return Err(ClientError::Protocol(format!("a second answer to question {id}")));
            }
        }
        Ok(())
    }
}

/// The message that calls a method of a capability. It takes about `words` words.
fn call_message(
    question: u32,
    capability: u32,
    target: Target,
    words: usize,
    write: impl FnOnce(any_pointer::Builder<'_>),
) -> Message {
    let mut builder = rpc::message(words);
    let mut call = begin_call(&mut builder, question, target);
    call.reborrow().init_target().set_imported_cap(capability);
    write(call.init_params().get_content());
    builder
}

fn begin_call(builder: &mut Message, question: u32, target: Target) -> call::Builder<'_> {
    let mut call = builder.init_root::<message::Builder<'_>>().init_call();
    call.set_question_id(question);
    call.set_interface_id(target.interface);
    call.set_method_id(target.method);
    call
}

fn read_return(
    target: Target,
    returned: return_::Reader<'_>,
    store: Option<&str>,
) -> Result<Response, ClientError> {
    match returned.which()? {
        return_::Results(payload) => (target.read)(target.method, payload?),
        return_::Exception(exception) => Err(match (read_exception(exception?)?, store) {
            (ClientError::Unimplemented(why), Some(store)) => {
                ClientError::Unimplemented(format!("{store}: {why}"))
            }
            (error, _) => error,
        }),
        return_::Canceled(()) => {
            Err(ClientError::Protocol("the server canceled a call by itself".into()))
        }
        _ => Err(ClientError::Protocol("an answer that is said to be elsewhere".into())),
    }
}

/// The one capability that an answer carries.
pub(super) fn read_capability(
    _: u16,
    payload: payload::Reader<'_>,
) -> Result<Response, ClientError> {
    let table = payload.get_cap_table()?;
    let first = table.try_get(0).map(cap_descriptor::Reader::which).transpose()?;
    match first {
        Some(cap_descriptor::SenderHosted(id) | cap_descriptor::SenderPromise(id)) => {
            Ok(Response::Capability(id))
        }
        _ => {
            Err(ClientError::Protocol("an answer without the capability that was asked for".into()))
        }
    }
}

impl From<DecodeError> for ClientError {
    fn from(error: DecodeError) -> Self {
        match error {
            DecodeError::Malformed(error) => error.into(),
            DecodeError::Refused(error) => Self::Protocol(error.to_string()),
        }
    }
}

/// A question that is on its way. Dropping it tells the server that nobody waits.
pub struct Pending {
    shared: Rc<Shared>,
    id: u32,
}

impl Future for Pending {
    type Output = Result<Response, ClientError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut state = self.shared.0.borrow_mut();
        match &mut state.questions[self.id as usize] {
            Question::Waiting { waker, .. } => {
                if !waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
                    *waker = Some(context.waker().clone());
                }
                Poll::Pending
            }
            question @ Question::Answered(_) => {
                let Question::Answered(reply) = std::mem::replace(question, Question::Free) else {
                    unreachable!("it was just seen to be answered")
                };
                state.free.push(self.id);
                Poll::Ready(reply)
            }
            Question::Free | Question::Abandoned => {
                panic!("a question is polled after its answer")
            }
        }
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        let mut state = self.shared.0.borrow_mut();
        let closed = state.closed.is_some();
        match &mut state.questions[self.id as usize] {
            question @ Question::Waiting { .. } if !closed => {
                *question = Question::Abandoned;
                state.budgets.abandon(self.id);
                state.finish(self.id);
            }
            question @ (Question::Answered(_) | Question::Waiting { .. }) => {
                *question = Question::Free;
                state.free.push(self.id);
            }
            Question::Free | Question::Abandoned => {}
        }
    }
}

fn aborted() -> ClientError {
    ClientError::Closed("this end closed it".into())
}
