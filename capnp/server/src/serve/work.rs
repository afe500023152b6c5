//! What a connection has in flight: calls to the services, each as one future.

use super::call_context::CallContext;
use super::inbox::push_answer;
use super::page_answer::PageAnswer;
use super::{Services, clipped};
use crate::link::LinkCall;
use crate::services::{AdminCall, TxnCall, WatchCall};
use crate::{AdminService, LinkService, RawService, TxnService, WatchService};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use pinion_capnp::admin::{FindRegion, Regions};
use pinion_capnp::convert::refusal::write_error;
use pinion_capnp::frame::SendBuffer;
use pinion_capnp::generated::raw_capnp::load_answer;
use pinion_capnp::identity::Enroll;
use pinion_capnp::interface::{AnswerOf, MESSAGE_WORDS, Message, write_answer};
use pinion_capnp::raw::OperationBatch;
use pinion_capnp::raw::answer::raw_answer;
use pinion_capnp::raw::method::RawMethod;
use pinion_capnp::txn::{Get, ScanCall};
use pinion_capnp::{
    Atomicity, Operations, RawAnswer, RawCall, RawReply, RawRequest, Refusal, Ticket, rpc,
};
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::{Instant, boxed, now, sleep};
use pinion_security::Rights;
use pinion_types::ColumnFamily;
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::time::Duration;

/// How often a chunk of a bulk load is tried while the store is busy.
const BUSY_TRIES_MAX: u32 = 100;

/// A call that has its future.
pub(super) type Running = LocalBoxFuture<'static, Answered>;

/// A call to do.
pub(super) enum Task {
    Raw { method: RawMethod, request: RawRequest },
    Batch(Box<OperationBatch>),
    Outcome(Ticket),
    Chunk { loader: Rc<Loader>, order: ChunkOrder, operations: Operations },
    LoadDone { loader: Rc<Loader>, order: ChunkOrder },
    Admin(Box<AdminCall>),
    Link(Box<LinkCall>),
    Txn(Box<TxnCall>),
    Watch(Box<WatchCall>),
    ServerTxn(Running),
    Guarded(Box<Guarded>),
}

/// The answer to a call.
pub(super) enum Answered {
    Message(Message),
    /// The value of a raw get. It may be large, and a message would be one more copy of it.
    Value(Bytes),
    Page(Box<PageAnswer>),
}

impl Answered {
    pub(super) fn push_to(&self, send: &mut SendBuffer, question: u32) {
        match self {
            Self::Message(message) => send.push(message),
            Self::Value(value) => {
                send.reserve_if_large(value.len());
                push_answer(send, question, Some(value));
            }
            Self::Page(page) => page.push_to(send, question),
        }
    }
}

/// A call whose answer depends on who has made it.
pub(super) enum Guarded {
    Regions(Rc<Rights>, Regions),
    Region(Rc<Rights>, FindRegion),
    /// A refusal is sent only after the pause.
    Enroll(Enroll, Duration),
}

impl Guarded {
    async fn run(self, question: u32, service: &impl AdminService) -> Message {
        match self {
            Self::Regions(rights, call) => {
                write_answer(question, &clipped::regions(service, &rights, call).await)
            }
            Self::Region(rights, call) => {
                write_answer(question, &clipped::region(service, &rights, call).await)
            }
            Self::Enroll(call, pause) => match service.enroll(call).await {
                Err(Refusal::InvalidArgument(why)) => {
                    sleep(pause).await;
                    rpc::denied(question, &why)
                }
                answer => write_answer(question, &answer),
            },
        }
    }
}

impl Task {
    /// The number of calls that this one stands for in the connection's load.
    pub(super) fn callers(&self) -> usize {
        match self {
            Self::Batch(call) if !call.is_batch => call.operations.len(),
            _ => 1,
        }
    }

    /// Whether a client makes this call all the time, even if its program does nothing.
    #[inline]
    pub(super) fn is_of_idle_client(&self) -> bool {
        matches!(self, Self::Admin(call) if matches!(**call, AdminCall::AwaitStores(_)))
    }

    /// Whether the call is for data. Stores and monitors make the others all the time.
    pub(super) fn is_for_data(&self) -> bool {
        use TxnCall::{AskClocks, GcBarrier, GetSafePoints, Locks};
        match self {
            Self::Raw { .. } | Self::Batch(_) | Self::Chunk { .. } | Self::ServerTxn(_) => true,
            Self::Txn(call) => {
                !matches!(**call, AskClocks(_) | GcBarrier(_) | GetSafePoints(_) | Locks(_))
            }
            _ => false,
        }
    }

    /// Whether the call may write raw keys.
    pub(super) fn is_raw_write(&self) -> bool {
        match self {
            Self::Raw { request, .. } => request.call.is_write(),
            Self::Batch(call) => call.is_write(),
            Self::Chunk { .. } => true,
            _ => false,
        }
    }

    /// Whether the call may hold latches, so that other callers wait until it goes on.
    pub(super) fn takes_latches(&self) -> bool {
        use TxnCall::{Get, GetBatch, Locks, Refresh, ScanCall};
        let Self::Txn(call) = self else { return false };
        !matches!(**call, Get(_) | GetBatch(_) | ScanCall(_) | Locks(_) | Refresh(_))
    }
}

/// A stream of writes that one peer opened.
pub(super) struct Loader {
    pub(super) family: ColumnFamily,
    pub(super) ttl_ms: u64,
    pairs: Cell<u64>,
    failure: RefCell<Option<Refusal>>,
    /// Ends when the last call so far is done.
    last: Cell<Option<oneshot::Receiver<()>>>,
}

/// A call's position in its stream: it waits for the one before it, and its own end lets the next
/// one go.
pub(super) struct ChunkOrder {
    previous: Option<oneshot::Receiver<()>>,
    _done: oneshot::Sender<()>,
}

impl Loader {
    pub(super) fn new(family: ColumnFamily, ttl_ms: u64) -> Self {
        Self {
            family,
            ttl_ms,
            pairs: Cell::new(0),
            failure: RefCell::new(None),
            last: Cell::new(None),
        }
    }

    /// The next position in the stream.
    pub(super) fn next_order(&self) -> ChunkOrder {
        let (sender, receiver) = oneshot::channel();
        ChunkOrder { previous: self.last.replace(Some(receiver)), _done: sender }
    }

    /// Ends the stream. Only the first failure counts.
    pub(super) fn fail(&self, error: Refusal) {
        self.failure.borrow_mut().get_or_insert(error);
    }

    fn outcome(&self) -> Result<u64, Refusal> {
        self.failure.borrow().clone().map_or(Ok(self.pairs.get()), Err)
    }
}

impl ChunkOrder {
    async fn wait(&mut self) {
        if let Some(previous) = self.previous.take() {
            // The call before this one drops its sender when it ends.
            let _ = previous.await;
        }
    }
}

/// The future of the call `question`. It is polled after all calls that came with it are started.
pub(super) fn start<R, A, L, T, W>(
    services: &Rc<Services<R, A, L, T, W>>,
    call_context: &CallContext,
    question: u32,
    task: Task,
) -> Pin<Box<impl Future<Output = Answered> + use<R, A, L, T, W>>>
where
    R: RawService,
    A: AdminService,
    L: LinkService,
    T: TxnService,
    W: WatchService,
{
    if let Task::Txn(call) = &task
        && let Some((header, key)) = call.single_key()
    {
        services.txn.expect_read(header, key);
    }
    let services = services.clone();
    let call_context = call_context.for_new_call();
    boxed(|| run(services, call_context, question, task))
}

/// Does the call `question`: the message that answers it.
///
/// Raw calls are polled where they are. The other ones get a future of their own in memory, because
/// this future is as large as the largest one in it.
async fn run<R, A, L, T, W>(
    services: Rc<Services<R, A, L, T, W>>,
    call_context: CallContext,
    question: u32,
    task: Task,
) -> Answered
where
    R: RawService,
    A: AdminService,
    L: LinkService,
    T: TxnService,
    W: WatchService,
{
    Answered::Message(match task {
        Task::Raw { method, request } => {
            let deadline = request.deadline;
            let call = pin!(services.raw.call(request, call_context));
            let answer = match deadline {
                None => call.await,
                Some(deadline) => within(deadline, call).await,
            };
            match answer {
                Ok(RawReply::Value(Some(value))) if method == RawMethod::Get => {
                    return Answered::Value(value);
                }
                // The fixed layout has no times to live.
                Ok(RawReply::Page(page))
                    if method == RawMethod::Scan && page.pairs.ttls_ms().is_none() =>
                {
                    return Answered::Page(Box::new(PageAnswer::Raw(page)));
                }
                answer => raw_answer(question, method, &answer),
            }
        }
        Task::Batch(call) => {
            let answer = boxed(|| services.raw.run_batch(*call, &call_context)).await;
            if let Ok(answer) = &answer {
                call_context.presence().note_skipped_parts(&answer.progress);
            }
            write_answer(question, &answer)
        }
        Task::Outcome(ticket) => {
            write_answer::<()>(question, &call_context.tickets().redeem(ticket).await.flatten())
        }
        Task::Chunk { loader, mut order, operations } => {
            order.wait().await;
            match Box::pin(write_chunk(&services.raw, &call_context, &loader, operations)).await {
                Ok(()) => rpc::empty(question),
                Err(refusal) => rpc::refusal(question, &refusal),
            }
        }
        Task::LoadDone { loader, mut order } => {
            order.wait().await;
            load_answer(question, &loader.outcome())
        }
        Task::ServerTxn(answer) => return answer.await,
        Task::Guarded(call) => boxed(|| call.run(question, &services.admin)).await,
        Task::Admin(call) => call.run(question, &services.admin, &call_context).await,
        Task::Link(call) => call.run(question, &services.link, &call_context).await,
        Task::Watch(call) => call.run(question, &services.watch, &call_context).await,
        Task::Txn(call) => {
            if let TxnCall::Get(get) = &*call
                && let Some(found) = services.txn.get_at_once(get)
                && call_context.check_answer(found.value.as_ref().map_or(0, Bytes::len)).is_ok()
            {
                let answer: AnswerOf<Get> = Ok(Ok(vec![found]));
                return Answered::Message(write_answer(question, &answer));
            }
            if matches!(*call, TxnCall::ScanCall(_)) {
                return boxed(|| scan(&services.txn, &call_context, question, call)).await;
            }
            call.run(question, &services.txn, &call_context).await
        }
    })
}

/// Does the call `TxnKv.scan`.
async fn scan(
    service: &impl TxnService,
    call_context: &CallContext,
    question: u32,
    call: Box<TxnCall>,
) -> Answered {
    let TxnCall::ScanCall(call) = *call else { unreachable!("the call is a scan") };
    let refused: AnswerOf<ScanCall> = match service.scan(call, call_context).await {
        Ok(Ok(page)) => return Answered::Page(Box::new(PageAnswer::of_region(page))),
        Ok(Err(refusal)) => Ok(Err(refusal)),
        Err(refusal) => Err(refusal),
    };
    Answered::Message(write_answer(question, &refused))
}

/// The answer to the call that ends a bulk load.
fn load_answer(question: u32, answer: &Result<u64, Refusal>) -> Message {
    let mut message = rpc::message(MESSAGE_WORDS);
    let results = rpc::begin_results(&mut message, question);
    let mut results: load_answer::Builder<'_> = results.init_as();
    match answer {
        Ok(pairs) => results.set_pairs(*pairs),
        Err(refusal) => write_error(results.init_error(), refusal),
    }
    message
}

/// The call's answer, or `TimedOut` when the deadline comes first.
async fn within(deadline: Instant, call: impl Future<Output = RawAnswer>) -> RawAnswer {
    pinion_runtime::time::timeout(deadline.since(now()), call)
        .await
        .unwrap_or(Err(Refusal::TimedOut))
}

/// Writes a chunk, waiting while the store is busy; keeps the stream's first failure.
async fn write_chunk<R: RawService>(
    raw: &R,
    call_context: &CallContext,
    loader: &Loader,
    operations: Operations,
) -> Result<(), Refusal> {
    loader.outcome()?;
    let pairs = operations.len() as u64;
    let mut tries = 0;
    let answer = loop {
        let call =
            RawCall::Batch { operations: operations.clone(), atomicity: Atomicity::PerRegion };
        tries += 1;
        match chunk_outcome(raw.call(RawRequest::new(call), call_context.clone()).await) {
            Err(Refusal::ServerBusy { retry_after }) if tries < BUSY_TRIES_MAX => {
                sleep(retry_after).await;
            }
            answer => break answer,
        }
    };
    match &answer {
        Ok(()) => loader.pairs.set(loader.pairs.get() + pairs),
        Err(error) => loader.fail(error.clone()),
    }
    answer
}

fn chunk_outcome(answer: RawAnswer) -> Result<(), Refusal> {
    match answer? {
        RawReply::Results(results) => results.first_error().cloned().map_or(Ok(()), Err),
        _ => Err(Refusal::Internal("the answer to a batch is of another kind".into())),
    }
}
