//! Handles each message that a client sends on a connection, and sends the answers.

use super::admission::guard::Guard;
use super::admission::methods::Rule;
use super::admission::{Arrival, Resumed, permits};
use super::connection::Connection;
use super::exports::{Grant, Target, grant_message};
use super::point_message::PointMessage;
use super::work::{Answered, Loader, Task};
use super::{ConnectionError, server_txn};
use crate::link::{Link, LinkCall};
use crate::services::{AdminCall, TxnCall, WatchCall};
use capnp::{Word, any_pointer};
use capnp_rpc::rpc_capnp::{call, disembargo, exception, message, message_target};
use futures_util::io::{AsyncRead, AsyncWrite};
use pinion_capnp::admin::Admin;
use pinion_capnp::convert::DecodeError;
use pinion_capnp::convert::refusal::write_error;
use pinion_capnp::convert::region::read_family;
use pinion_capnp::frame::{MessageReader, read_message};
use pinion_capnp::generated::pinion_capnp::pinion;
use pinion_capnp::generated::raw_capnp;
use pinion_capnp::hello::read_hello;
use pinion_capnp::interface::{Interface, MESSAGE_WORDS, Message, read_call};
use pinion_capnp::methods::{
    BULK_LOAD, LOADER, LOADER_DONE, LOADER_PUT, PINION, PINION_ADMIN, PINION_BOUND_ANSWERS,
    PINION_DESCRIBE, PINION_ENROLL, PINION_HOST, PINION_IDENTITY, PINION_LIMITS, PINION_LINK,
    PINION_LOGIN, PINION_RAW, PINION_TXN, PINION_WATCH, RAW, RAW_EACH, RAW_OUTCOME,
};
use pinion_capnp::raw::answer::raw_answer;
use pinion_capnp::raw::method::RawMethod;
use pinion_capnp::raw::request::{read_pairs, read_point_request, read_request};
use pinion_capnp::txn::TxnKv;
use pinion_capnp::txn::server_txn::wire::{
    BEGIN, LOCK, LOCK_FREE, REGIONS, ResultsKind, TRANSACTION, TXN, WRITE,
};
use pinion_capnp::watch::Watch;
use pinion_capnp::{Context, LinkHello, Operations, RawCall, Refusal, RequestLimits, Ticket, rpc};
use pinion_runtime::Instant;
use pinion_types::StoreId;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

const NO_REDIRECT: &str = "answers go to the caller alone";

/// A call as it came: its question, and the bytes of its message.
#[derive(Clone, Copy)]
struct Question {
    id: u32,
    bytes: usize,
    now: Instant,
    /// How long its user's limit has held it since then.
    waited: Duration,
}

impl<S, F, M, J> Connection<S, F, M, J>
where
    S: AsyncRead + AsyncWrite + Unpin,
    F: Future<Output = Answered> + 'static,
    M: Fn(u32, Task) -> Pin<Box<F>>,
    J: Fn(&LinkHello, u64) -> Result<u64, Refusal>,
{
    /// Queues the message if it is a point request that passes all checks. Any other message needs
    /// [`Self::handle`].
    pub(super) fn queue_message(&mut self, message: &[u8], now: Instant) -> bool {
        let Some(call) = PointMessage::read(message) else { return false };
        let Some((operation, timeout_ms)) = call.raw(&self.limits.request) else {
            return self.start_txn_get(&call, message.len());
        };
        let PointMessage { question, export, .. } = call;
        let may_start = matches!(self.exports.imported(export), Some(Target::Raw))
            && self.check_question(question).is_ok()
            && self.admission.pay_point(message.len(), now);
        if !may_start {
            return false;
        }
        let point = (operation, Context::default(), timeout_ms);
        let is_queued = self.queue_point(question, point, now).is_ok();
        if !is_queued {
            self.admission.undo_point(message.len());
        }
        is_queued
    }

    /// Starts the call if it is a small `Txn.get` that no user's limit has to judge.
    #[inline(never)]
    fn start_txn_get(&mut self, call: &PointMessage<'_>, bytes: usize) -> bool {
        let PointMessage { question, export, method, .. } = *call;
        let Some(Target::Host(host)) = self.exports.imported(export) else { return false };
        let may_start = !self.admission.is_limited() && self.check_question(question).is_ok();
        let get = may_start.then(|| call.txn_get(&self.limits.request)).flatten();
        let Some((get, rule)) = get.zip(Rule::of(method)) else { return false };
        let guard = self.admission.guard();
        let results = ResultsKind::SnapshotGet;
        let start = |()| server_txn::start(&*host, guard, (question, results), get);
        match guard.admit(question, method).and_then(start) {
            Ok(task) => self.start(question, bytes, rule, task),
            Err(answer) => {
                self.failed.note(question, &answer, false);
                self.send.push(&answer);
            }
        }
        true
    }

    /// Does what the message says. An error ends the connection.
    pub(super) fn handle(
        &mut self,
        reader: &MessageReader<'_>,
        bytes: &[u8],
        now: Instant,
    ) -> Result<(), ConnectionError> {
        let root = reader.get_root::<message::Reader<'_>>()?;
        let Ok(which) = root.which() else { return self.refuse(root) };
        match which {
            message::Call(call) => self.handle_call(call?, bytes, now),
            message::Finish(finish) => {
                let finish = finish?;
                let question = finish.get_question_id();
                if self.points.inbox.borrow().contains(question) {
                    self.collect_points();
                }
                if self.calls.finish(question)
                    || self.points.inbox.borrow_mut().finish(question)
                    || self.admission.cancel(question)
                {
                    self.send.push(&rpc::canceled(question));
                } else {
                    self.failed.forget(question);
                    self.exports.finish(question, finish.get_release_result_caps());
                }
                Ok(())
            }
            message::Bootstrap(bootstrap) => {
                let question = bootstrap?.get_question_id();
                self.check_question(question)?;
                self.grant(question, Grant::Pinion);
                Ok(())
            }
            message::Release(release) => {
                let release = release?;
                self.exports.release(release.get_id(), release.get_reference_count());
                Ok(())
            }
            message::Disembargo(disembargo) => self.echo(disembargo?),
            message::Abort(exception) => {
                let reason = pinion_capnp::convert::text(exception?.get_reason()?);
                Err(ConnectionError::Aborted(reason))
            }
            // What this end sends and the peer does not know, this end can do without. Capabilities
            // of the peer are never kept.
            message::Unimplemented(_) | message::Resolve(_) => Ok(()),
            message::Return(_) => Err(ConnectionError::Protocol("a return without a call".into())),
            _ => self.refuse(root),
        }
    }

    /// Answers that the message is of a kind that is not implemented.
    fn refuse(&mut self, root: message::Reader<'_>) -> Result<(), ConnectionError> {
        let mut builder = rpc::message(MESSAGE_WORDS);
        builder.init_root::<message::Builder<'_>>().set_unimplemented(root)?;
        self.send.push(&builder);
        Ok(())
    }

    pub(super) fn check_question(&mut self, question: u32) -> Result<(), ConnectionError> {
        if self.calls.contains(question)
            || self.points.inbox.borrow().contains(question)
            || self.exports.has_answer(question)
        {
            return Err(ConnectionError::Protocol(format!(
                "question {question} is in use already"
            )));
        }
        self.failed.forget(question);
        Ok(())
    }

    /// Every capability here is of this end, so an embargo ends as soon as it comes by.
    fn echo(&mut self, disembargo: disembargo::Reader<'_>) -> Result<(), ConnectionError> {
        let disembargo::context::SenderLoopback(id) = disembargo.get_context().which()? else {
            return Err(ConnectionError::Protocol(
                "an embargo that this end never asked for".into(),
            ));
        };
        let mut builder = rpc::message(MESSAGE_WORDS);
        let mut echo = builder.init_root::<message::Builder<'_>>().init_disembargo();
        echo.set_target(disembargo.get_target()?)?;
        echo.init_context().set_receiver_loopback(id);
        self.send.push(&builder);
        Ok(())
    }

    fn handle_call(
        &mut self,
        call: call::Reader<'_>,
        bytes: &[u8],
        now: Instant,
    ) -> Result<(), ConnectionError> {
        let id = call.get_question_id();
        self.check_question(id)?;
        let target = self.target_of(call)?;
        if let Ok(target) = &target {
            let arrival = Arrival { call, message: bytes, target, now };
            if !self.admission.pay_call(&arrival, &mut self.send, self.bytes_in_flight_max) {
                return Ok(());
            }
        }
        let question = Question { id, bytes: bytes.len(), now, waited: Duration::ZERO };
        self.start_call(question, call, target)
    }

    /// Starts a call that has waited for its user's limit.
    pub(super) fn resume_call(&mut self, resumed: Resumed) -> Result<(), ConnectionError> {
        let Resumed { message, target, arrived } = resumed;
        let message = Word::words_to_bytes(&message);
        let bytes = message.len();
        let reader = read_message(message)?;
        let message::Call(call) = reader.get_root::<message::Reader<'_>>()?.which()? else {
            unreachable!("only calls wait")
        };
        let call = call?;
        let id = call.get_question_id();
        self.check_question(id)?;
        let question = Question { id, bytes, now: arrived, waited: arrived.elapsed() };
        self.start_call(question, call, Ok(target))
    }

    fn start_call(
        &mut self,
        question: Question,
        call: call::Reader<'_>,
        target: Result<Target, Message>,
    ) -> Result<(), ConnectionError> {
        let method = (call.get_interface_id(), call.get_method_id());
        let params = call.get_params()?.get_content();
        let admitted = self.admission.guard().admit(question.id, method);
        // A missing right says more than the missing capability that follows from it.
        let (target, admitted) = match (target, admitted) {
            (Err(_), Err(denial)) => (Err(denial), Ok(())),
            other => other,
        };
        let begun = target.and_then(|target| {
            let begun = match call.get_send_results_to().which() {
                Ok(call::send_results_to::Caller(())) => {
                    admitted.and_then(|()| self.begin(question, &target, method, params))
                }
                _ => Err(rpc::exception(question.id, exception::Type::Unimplemented, NO_REDIRECT)),
            };
            match (&begun, target, method) {
                (Err(_), Target::Loader(loader), (LOADER, LOADER_PUT)) => {
                    loader.fail(Refusal::invalid("a chunk of the load is malformed or denied"));
                }
                (Err(_), Target::Transaction(transaction), (TRANSACTION, WRITE)) => {
                    transaction.fail(Refusal::invalid("a write is malformed or denied"));
                }
                (Err(_), Target::Transaction(transaction), (TRANSACTION, LOCK | LOCK_FREE)) => {
                    transaction.fail(Refusal::invalid("a lock request is malformed or denied"));
                }
                _ => {}
            }
            begun
        });
        if method.0 == PINION {
            self.review_priority();
        }
        if let Err(answer) = begun {
            self.failed.note(
                question.id,
                &answer,
                matches!(method, (PINION, _) | (RAW, BULK_LOAD) | (TXN, BEGIN | REGIONS)),
            );
            self.send.push(&answer);
        }
        Ok(())
    }

    /// The capability that a call is addressed to. If there is none, the call's answer.
    pub(super) fn target_of(
        &mut self,
        call: call::Reader<'_>,
    ) -> Result<Result<Target, Message>, ConnectionError> {
        let id = call.get_question_id();
        let missing = || rpc::exception(id, exception::Type::Failed, "there is no such capability");
        Ok(match call.get_target()?.which()? {
            message_target::ImportedCap(export) => {
                self.exports.imported(export).ok_or_else(missing)
            }
            message_target::PromisedAnswer(answer) => {
                let answer = answer?;
                self.exports.promised(answer)?.ok_or_else(|| {
                    self.failed.pass_on(answer.get_question_id(), id).unwrap_or_else(missing)
                })
            }
        })
    }

    /// Starts a call. An error is the answer to a call that makes no sense.
    fn begin(
        &mut self,
        question: Question,
        target: &Target,
        method: (u64, u16),
        params: any_pointer::Reader<'_>,
    ) -> Result<(), Message> {
        let (id, limits) = (question.id, &self.limits.request);
        let rule = Rule::of(method).ok_or_else(|| rpc::no_such_method(id))?;
        let task = match (target, method) {
            (Target::Pinion, (PINION, PINION_LOGIN)) => {
                let login = read_call(id, params, limits)?;
                self.admission
                    .try_token(self.call_context.presence(), |guard| guard.log_in(id, &login))?
            }
            (Target::Pinion, (PINION, PINION_ENROLL)) => {
                let call = read_call(id, params, limits)?;
                self.admission
                    .try_token(self.call_context.presence(), |guard| guard.enroll(id, call))?
            }
            (Target::Pinion, (PINION, method)) => return self.hand_out(id, method, params),
            (Target::Raw, (RAW, BULK_LOAD)) => {
                return self.open_loader(id, params).map_err(|error| refuse(id, error));
            }
            (Target::Raw, (RAW, RAW_EACH)) => Task::Batch(Box::new(read_call(id, params, limits)?)),
            (Target::Raw, (RAW, RAW_OUTCOME)) => {
                let params: raw_capnp::raw::outcome_params::Reader<'_> =
                    params.get_as().map_err(|error| rpc::malformed(id, &error))?;
                Task::Outcome(Ticket(params.get_ticket()))
            }
            (Target::Raw, (RAW, method)) => return self.begin_raw(question, method, params),
            (Target::Loader(loader), (LOADER, method)) => {
                begin_load(loader, self.admission.guard(), id, method, params, limits)?
            }
            (Target::Admin, (Admin::ID, method)) => {
                let call = AdminCall::read(id, method, params, limits)?;
                self.admission.guard().check_admin(id, call)?
            }
            (Target::Link, (Link::ID, method)) => {
                Task::Link(Box::new(LinkCall::read(id, method, params, limits)?))
            }
            (Target::Txn, (TxnKv::ID, method)) => {
                Task::Txn(Box::new(TxnCall::read(id, method, params, limits)?))
            }
            (Target::Watch, (Watch::ID, method)) => {
                let mut call = WatchCall::read(id, method, params, limits)?;
                if let WatchCall::Next(next) = &mut call {
                    next.bytes_max = self.admission.batch_bytes_max();
                }
                Task::Watch(Box::new(call))
            }
            _ => return self.begin_hosted(question, target, (method, rule), params),
        };
        let task = self.admission.guard().check(id, task)?;
        self.start(id, question.bytes, rule, task);
        Ok(())
    }

    fn begin_hosted(
        &mut self,
        question: Question,
        target: &Target,
        (method, rule): ((u64, u16), Rule),
        params: any_pointer::Reader<'_>,
    ) -> Result<(), Message> {
        let id = question.id;
        let limits = &self.admission.narrow(&self.limits.request);
        let task = match (target, method) {
            // Its results have the layout of those of `Pinion.txnKv`.
            (Target::Host(_), (TXN, REGIONS)) => return self.hand_out(id, PINION_TXN, params),
            (Target::Host(host), (TXN, BEGIN)) => {
                server_txn::begin(&**host, self.admission.guard(), &mut self.exports, id, params)?
            }
            (Target::Host(host), (TXN, method)) => server_txn::single(
                &**host,
                self.admission.guard(),
                id,
                method,
                params,
                limits,
                question.waited,
            )?,
            (Target::Transaction(transaction), (TRANSACTION, method)) => {
                if method == WRITE {
                    self.count_write(&**transaction, question.bytes);
                }
                let guard = self.admission.guard();
                server_txn::step(&**transaction, guard, id, method, params, limits)?
            }
            _ => return Err(rpc::no_such_method(id)),
        };
        self.start(id, question.bytes, rule, task);
        Ok(())
    }

    fn begin_raw(
        &mut self,
        question: Question,
        method: u16,
        params: any_pointer::Reader<'_>,
    ) -> Result<(), Message> {
        let id = question.id;
        let method = RawMethod::of(method).ok_or_else(|| rpc::no_such_method(id))?;
        if let Ok(Some(point)) = read_point_request(method, params, &self.limits.request) {
            let Err(why) = self.queue_point(id, point, question.now) else { return Ok(()) };
            self.points.count_fallback(why);
        }
        let limits = self.admission.narrow(&self.limits.request);
        let request = read_request(method, params, &limits, question.now);
        let request = request.map_err(|error| match error {
            DecodeError::Malformed(error) => rpc::malformed(id, &error),
            DecodeError::Refused(refusal) => raw_answer(id, method, &Err(refusal)),
        })?;
        self.admission.guard().check_keys(id, |keys| permits::raw(keys, &request.call))?;
        // A forwarded scan takes a permit when its page is ready, and holds none while it waits.
        let answer_bytes = match &request.call {
            RawCall::Scan(_) | RawCall::ScanWithTtls(_)
                if request.context.is_none() && self.points.service_forwards() =>
            {
                0
            }
            RawCall::Scan(scan) | RawCall::ScanWithTtls(scan) => self
                .call_context
                .for_new_call()
                .answer_limit()
                .map_or(scan.bytes_max, |limit| limit.min(scan.bytes_max)),
            _ => 0,
        };
        self.start(id, question.bytes, Rule::of_raw(method), Task::Raw { method, request });
        self.calls.reserve(id, answer_bytes);
        Ok(())
    }

    /// Answers a call of the bootstrap object.
    fn hand_out(
        &mut self,
        question: u32,
        method: u16,
        params: any_pointer::Reader<'_>,
    ) -> Result<(), Message> {
        match method {
            PINION_RAW => self.grant(question, Grant::Raw),
            PINION_ADMIN => self.grant(question, Grant::Admin),
            PINION_TXN => self.grant(question, Grant::Txn),
            PINION_WATCH => self.grant(question, Grant::Watch),
            PINION_HOST if self.exports.host.is_some() => self.grant(question, Grant::Host),
            PINION_LIMITS => {
                let mut message = rpc::message(MESSAGE_WORDS);
                let mut results: pinion::limits_results::Builder<'_> =
                    rpc::begin_results(&mut message, question).init_as();
                results.set_message_bytes_max(self.limits.message_bytes_max as u64);
                results.set_bounds_answers(true);
                self.send.push(&message);
            }
            PINION_BOUND_ANSWERS => {
                let params: pinion::bound_answers_params::Reader<'_> =
                    params.get_as().map_err(|error| rpc::malformed(question, &error))?;
                // Earlier gets that fall back from the queue now start without this limit.
                self.collect_points();
                self.call_context.limit_later_answers(params.get_bytes_max());
                self.send.push(&rpc::empty(question));
            }
            PINION_DESCRIBE => {
                let caller = self.call_context.presence().caller();
                let described = caller.read_description(params, &self.admission.guard().rights());
                described.map_err(|error| rpc::malformed(question, &error))?;
                self.send.push(&rpc::empty(question));
            }
            PINION_IDENTITY => self.send.push(&self.admission.guard().identify(question)),
            PINION_LINK => {
                let hello: pinion::link_hello::Reader<'_> =
                    params.get_as().map_err(|error| rpc::malformed(question, &error))?;
                self.admission.guard().check_link(question, StoreId(hello.get_from_store_id()))?;
                self.open_link(question, params).map_err(|error| refuse_link(question, error))?;
            }
            _ => return Err(rpc::no_such_method(question)),
        }
        Ok(())
    }

    fn open_loader(
        &mut self,
        question: u32,
        params: any_pointer::Reader<'_>,
    ) -> Result<(), DecodeError> {
        let params: raw_capnp::bulk_load_request::Reader<'_> = params.get_as()?;
        let family = read_family(params.get_family())?;
        if self.exports.is_full() {
            return Err(capnp::Error::overloaded("too many bulk loads are open".into()).into());
        }
        let grant = self.exports.open(question, Loader::new(family, params.get_ttl_ms()));
        self.send.push(&grant_message(question, grant));
        Ok(())
    }

    /// Judged at once, so that calls on the link may be sent before its answer came.
    fn open_link(
        &mut self,
        question: u32,
        params: any_pointer::Reader<'_>,
    ) -> Result<(), DecodeError> {
        let hello: pinion::link_hello::Reader<'_> = params.get_as()?;
        let known = hello.get_known_formats();
        let judged = read_hello(hello).and_then(|hello| Ok((self.judge)(&hello, known)?));
        if let Err(DecodeError::Refused(refusal)) = &judged {
            // The answer carries this refusal as data, but pipelined calls need an exception.
            self.failed.note(question, &rpc::refusal(question, refusal), true);
        }
        self.grant(question, Grant::Link(judged?));
        self.call_context.presence().caller().mark_as_link(StoreId(hello.get_from_store_id()));
        Ok(())
    }

    /// Answers with a capability.
    fn grant(&mut self, question: u32, grant: Grant) {
        if self.exports.is_full() {
            let reason = "too many capabilities are unfinished";
            let answer = rpc::exception(question, exception::Type::Overloaded, reason);
            self.failed.note(question, &answer, true);
            return self.send.push(&answer);
        }
        self.exports.grant(question, grant);
        self.send.push(&grant_message(question, grant));
    }
}

/// Reads a call of a bulk load.
fn begin_load(
    loader: &Rc<Loader>,
    guard: &Guard,
    question: u32,
    method: u16,
    params: any_pointer::Reader<'_>,
    limits: &RequestLimits,
) -> Result<Task, Message> {
    match method {
        LOADER_PUT => {
            let operations = read_chunk(loader, params, limits).map_err(|error| {
                if let DecodeError::Refused(refusal) = &error {
                    loader.fail(refusal.clone());
                }
                refuse(question, error)
            })?;
            guard.check_keys(question, |keys| permits::operations(keys, &operations))?;
            Ok(Task::Chunk { loader: loader.clone(), order: loader.next_order(), operations })
        }
        LOADER_DONE => Ok(Task::LoadDone { loader: loader.clone(), order: loader.next_order() }),
        _ => Err(rpc::no_such_method(question)),
    }
}

fn read_chunk(
    loader: &Loader,
    params: any_pointer::Reader<'_>,
    limits: &RequestLimits,
) -> Result<Operations, DecodeError> {
    let params: raw_capnp::bulk_loader::put_params::Reader<'_> = params.get_as()?;
    read_pairs(params.get_pairs()?, loader.family, loader.ttl_ms, limits)
}

/// Answers a call that makes no sense with an exception.
fn refuse(question: u32, error: DecodeError) -> Message {
    match error {
        DecodeError::Malformed(error) => rpc::malformed(question, &error),
        DecodeError::Refused(refusal) => rpc::refusal(question, &refusal),
    }
}

/// Answers a store that gets no link.
fn refuse_link(question: u32, error: DecodeError) -> Message {
    let DecodeError::Refused(refusal) = error else { return refuse(question, error) };
    let mut message = rpc::message(MESSAGE_WORDS);
    let results = rpc::begin_results(&mut message, question);
    write_error(results.init_as::<pinion::link_answer::Builder<'_>>().init_error(), &refusal);
    message
}
