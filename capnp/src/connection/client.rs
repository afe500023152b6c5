//! A client of one store, over one connection.
//!
//! Calls run concurrently: each is a future, and what is called in one iteration of the event loop
//! leaves with one write. It routes nothing and retries nothing. Runs on `pinion_runtime`.

mod batches;
mod connection;
mod describe;
mod identity;
mod link;
mod load;
pub mod scope;
mod server_txn;
mod size;
mod version;
mod watch;

pub use connection::Pending;
pub use link::LinkConnection;
pub use load::BulkLoad;
pub use server_txn::{RemoteHost, RemoteTransaction};

use crate::calls::admin::Admin;
use crate::calls::raw::answer::read_answer;
use crate::calls::raw::method::RawMethod;
use crate::calls::raw::request::{method_of, request_words, write_request};
use crate::calls::txn::{Get, GetBatch, Locks, ScanCall, TxnKv};
use crate::connection::frame::FrameError;
use crate::connection::methods::{BULK_LOAD, PINION, PINION_ADMIN, PINION_RAW, PINION_TXN, RAW};
use crate::convert::exception::{RIGHTS_CHANGED, STOPPED_DURING_CALL};
use crate::generated::raw_capnp;
use crate::interface::{Answer, Interface, MESSAGE_WORDS, Method};
use crate::{OperationKind, RawCall, RawReply, RawRequest, Refusal};
use capnp_rpc::rpc_capnp::payload;
use connection::{ReadKind, Response, Shared, Target, read_capability};
use futures_util::io::{AsyncRead, AsyncWrite};
use pinion_runtime::net::TcpStream;
use pinion_runtime::{now, spawn, time};
use pinion_security::{Access, Rights};
use pinion_types::{ColumnFamily, ErrorCode};
use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

/// How much longer than the server's time this end waits, so that the server's own `timedOut`
/// arrives first.
const GRACE: Duration = Duration::from_millis(500);

/// Why a call brought no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The store refused the call, as data.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The store did not understand the call, or failed in it.
    #[error("the server failed: {0}")]
    Exception(String),
    /// The store has no such method: it is older than this client.
    #[error("the store is too old for this call ({0}): upgrade the stores before their clients")]
    Unimplemented(String),
    /// The connection has too much in flight.
    #[error("the server is overloaded: {0}")]
    Overloaded(String),
    /// The connection takes no more calls, because its rights have changed. Nothing was done.
    #[error("the server is overloaded: {}", RIGHTS_CHANGED)]
    RightsChanged,
    /// The store stopped during the call. A write may be done.
    #[error("the connection is closed: {}", STOPPED_DURING_CALL)]
    StoppedDuringCall,
    /// The connection is closed.
    #[error("the connection is closed: {0}")]
    Closed(String),
    /// The socket failed.
    #[error("the socket failed: {0}")]
    Io(String),
    /// What came is no answer of a Pinion store.
    #[error("the server does not speak this protocol: {0}")]
    Protocol(String),
    /// No answer came in time. A write may still be done.
    #[error("no answer within {0:?}")]
    TimedOut(Duration),
    /// This end has too many calls in flight.
    #[error("{0} calls are in flight already")]
    TooManyCalls(usize),
    /// The caller lacks a right, or its identity is refused. Nothing was done.
    #[error("permission denied: {0}")]
    Denied(String),
    /// The store cannot sign the certificate of a new store. Another store may be able to.
    #[error("permission denied: {0}")]
    NoAuthorityKey(String),
    /// The two ends do not agree on TLS, or one refuses the other's certificate.
    #[error("{0}")]
    Tls(String),
    /// A forwarder had no memory for an answer of so many bytes. The call has changed nothing.
    #[doc(hidden)]
    #[error("there is no room for an answer of {0} bytes")]
    NoRoom(usize),
}

impl ClientError {
    /// The code of this error, if it has one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused(refusal) => refusal.code(),
            Self::RightsChanged => Some(ErrorCode::RightsChanged),
            Self::StoppedDuringCall => Some(ErrorCode::StoppedDuringCall),
            Self::NoAuthorityKey(_) => Some(ErrorCode::NoAuthorityKey),
            _ => None,
        }
    }

    /// Whether a write that was sent, and has ended with this, may be done, now or later.
    pub fn may_be_done(&self) -> bool {
        match self {
            Self::Refused(refusal) => refusal.may_be_done(),
            Self::Exception(_)
            | Self::StoppedDuringCall
            | Self::Closed(_)
            | Self::Io(_)
            | Self::Protocol(_)
            | Self::TimedOut(_)
            | Self::Tls(_) => true,
            Self::Unimplemented(_)
            | Self::Overloaded(_)
            | Self::RightsChanged
            | Self::TooManyCalls(_)
            | Self::Denied(_)
            | Self::NoAuthorityKey(_)
            | Self::NoRoom(_) => false,
        }
    }

    /// The same for a commit that a store runs. That store answers `timedOut` only when it has made
    /// sure that nothing is committed.
    #[doc(hidden)]
    pub fn may_be_committed(&self) -> bool {
        self.may_be_done() && !matches!(self, Self::Refused(Refusal::TimedOut))
    }
}

impl From<std::io::Error> for ClientError {
    fn from(error: std::io::Error) -> Self {
        match pinion_security::Error::within(&error) {
            Some(error) => Self::Tls(error.to_string()),
            None => Self::Io(error.to_string()),
        }
    }
}

impl From<capnp::Error> for ClientError {
    fn from(error: capnp::Error) -> Self {
        Self::Protocol(error.to_string())
    }
}

impl From<capnp::NotInSchema> for ClientError {
    fn from(error: capnp::NotInSchema) -> Self {
        Self::Protocol(error.to_string())
    }
}

impl From<FrameError> for ClientError {
    fn from(error: FrameError) -> Self {
        Self::Protocol(error.to_string())
    }
}

/// A connection to a store. Clones share it; it ends when the last one is dropped.
#[derive(Clone)]
pub struct Client {
    handle: Rc<Handle>,
    pinion: u32,
    raw: u32,
    admin: u32,
    /// Asked for with the first call of a transaction.
    txn: Rc<Cell<Option<u32>>>,
    /// The same for the first call of a watch.
    watch: Rc<Cell<Option<u32>>>,
    host: Rc<Cell<Option<u32>>>,
    /// What both ends have proved, if the connection has TLS.
    proved: Option<Rc<identity::Proved>>,
    timeout: Option<Duration>,
    /// It is 0 until the store has sent its limits.
    batch_bytes_max: usize,
}

struct Handle(Rc<Shared>);

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.end();
    }
}

impl Client {
    /// Connects to a store. Calls wait for ever; see [`Client::with_timeout`].
    pub async fn connect(address: SocketAddr) -> Result<Self, ClientError> {
        Self::over(TcpStream::connect(address).await?).await
    }

    /// Speaks to a store over a stream that is connected already.
    pub async fn over(
        stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
    ) -> Result<Self, ClientError> {
        Self::bootstrap(stream, None).await?.with_interfaces().await
    }

    /// A client that has only the bootstrap object.
    async fn bootstrap(
        stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
        mark: Option<&[u8]>,
    ) -> Result<Self, ClientError> {
        /// No store hands this out. It answers a call of it with the right that is missing.
        const NONE: u32 = u32::MAX;
        let shared = Rc::new(Shared::default());
        let handle = Rc::new(Handle(shared.clone()));
        spawn(connection::drive(stream, shared.clone()));
        let pinion = capability(shared.bootstrap(mark)?.await?)?;
        let (txn, watch, host, proved, timeout, batch_bytes_max) = Default::default();
        Ok(Self {
            handle,
            pinion,
            raw: NONE,
            admin: NONE,
            txn,
            watch,
            host,
            proved,
            timeout,
            batch_bytes_max,
        })
    }

    /// Asks for those of `Raw` and `Admin` that are due to this client.
    async fn with_interfaces(mut self) -> Result<Self, ClientError> {
        let (shared, rights) = (&self.handle.0, self.rights().clone());
        let interface = |method, is_due: bool| is_due.then(|| self.ask_for(method)).transpose();
        let raw = interface(PINION_RAW, rights.has_any(Access::Read))?;
        let admin = interface(PINION_ADMIN, rights != Rights::Anonymous)?;
        let limits = shared.call(self.pinion, size::LIMITS, MESSAGE_WORDS, |_| {})?;
        // After an error, the next call meets the same one, and its caller knows what to do.
        let message_bytes_max = limits.await.and_then(answer).ok();
        self.batch_bytes_max = message_bytes_max.map_or(0, batches::bytes_max);
        shared.limit_messages(message_bytes_max);
        shared.allow_bounds(self.pinion);
        for (slot, pending) in [(&mut self.raw, raw), (&mut self.admin, admin)] {
            if let Some(pending) = pending {
                *slot = capability(pending.await?)?;
            }
        }
        Ok(self)
    }

    /// The same connection with a limit on the time of each call.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self.clone() }
    }

    /// Whether the connection has ended: a call would fail without having been sent.
    pub fn is_closed(&self) -> bool {
        self.handle.0.is_closed()
    }

    /// The calls without an answer.
    pub fn calls_under_way(&self) -> usize {
        self.handle.0.calls_under_way()
    }

    /// Fails the calls for keys that wait behind a full socket, with an error which says that they
    /// are not done. Returns whether there were any.
    pub fn withdraw_unsent(&self) -> bool {
        self.handle.0.withdraw_unsent()
    }

    /// Makes a call of the interface `Admin`.
    pub async fn ask<C: Method<Admin>>(&self, call: &C) -> Result<C::Answer, ClientError> {
        let reply = self.wait(begin(&self.handle.0, self.admin, call)?).await?;
        answer(reply)
    }

    /// Makes a call of the interface `TxnKv`.
    pub async fn ask_txn<C: Method<TxnKv>>(&self, call: &C) -> Result<C::Answer, ClientError> {
        let txn = self.interface(&self.txn, PINION_TXN).await?;
        let send = || begin(&self.handle.0, txn, call);
        answer(self.wait(self.handle.0.read(txn_read_kind(C::NUMBER), send)?).await?)
    }

    /// The capability that a method of the bootstrap object returns. `known` keeps it.
    async fn interface(&self, known: &Cell<Option<u32>>, method: u16) -> Result<u32, ClientError> {
        if let Some(interface) = known.get() {
            return Ok(interface);
        }
        let interface = capability(self.wait(self.ask_for(method)?).await?)?;
        known.set(Some(interface));
        Ok(interface)
    }

    fn ask_for(&self, method: u16) -> Result<Pending, ClientError> {
        let target = Target { interface: PINION, method, read: read_capability };
        self.handle.0.call(self.pinion, target, MESSAGE_WORDS, |_| {})
    }

    /// Does any raw call. A batch that is to be one whole has operations of one kind, one family
    /// and one time to live. An answer to one that writes carries no results: all of it was done.
    pub async fn call(&self, request: &RawRequest) -> Result<RawReply, ClientError> {
        // On the wire, a limit of 0 asks for a full page.
        if let RawCall::Scan(scan) | RawCall::ScanWithTtls(scan) = &request.call
            && scan.limit == 0
        {
            return Ok(RawReply::Page(crate::Page::default()));
        }
        let method = method_of(&request.call)?;
        let now = now();
        let deadline = request.deadline.or_else(|| self.timeout.map(|timeout| now + timeout));
        let timeout = deadline.map(|deadline| deadline.since(now));
        let target = Target { interface: RAW, method: method.number(), read: read_raw };
        let send = || {
            self.handle.0.call(self.raw, target, request_words(request), |params| {
                write_request(method, request, timeout, params);
            })
        };
        match self.wait(self.handle.0.read(read_kind(&request.call), send)?).await? {
            Response::Raw(reply) => check_results(&request.call, &reply).map(|()| reply),
            other => Err(mismatch(&other)),
        }
    }

    /// Opens a stream of writes.
    pub async fn bulk_load(
        &self,
        family: ColumnFamily,
        ttl: Option<Duration>,
    ) -> Result<BulkLoad, ClientError> {
        let target = Target { interface: RAW, method: BULK_LOAD, read: read_capability };
        let pending = self.handle.0.call(self.raw, target, MESSAGE_WORDS, |params| {
            let mut params: raw_capnp::bulk_load_request::Builder<'_> = params.init_as();
            params.set_family(crate::convert::region::write_family(family));
            params.set_ttl_ms(ttl.map_or(0, crate::calls::raw::ttl_ms));
        })?;
        let loader = capability(self.wait(pending).await?)?;
        Ok(BulkLoad::new(self.handle.clone(), loader, family))
    }

    async fn wait(&self, pending: Pending) -> Result<Response, ClientError> {
        let Some(timeout) = self.timeout else { return pending.await };
        time::timeout(timeout + GRACE, pending).await.unwrap_or(Err(ClientError::TimedOut(timeout)))
    }
}

/// Fails unless a batch has a result for each operation. One that only writes may have none.
fn check_results(call: &RawCall, reply: &RawReply) -> Result<(), ClientError> {
    let (RawCall::Batch { operations, .. }, RawReply::Results(results)) = (call, reply) else {
        return Ok(());
    };
    if results.is_empty() && operations.iter().all(|it| it.kind != OperationKind::Get) {
        return Ok(());
    }
    check_count(operations.len(), results.len())
}

fn check_count(asked: usize, answered: usize) -> Result<(), ClientError> {
    match asked == answered {
        true => Ok(()),
        false => Err(ClientError::Protocol(format!("{answered} results for a list of {asked}"))),
    }
}

/// `None` if the answer to a call has no values.
fn read_kind(call: &RawCall) -> Option<ReadKind> {
    match call {
        RawCall::Get { .. } | RawCall::Scan(_) | RawCall::ScanWithTtls(_) => {
            Some(ReadKind::Repeatable)
        }
        RawCall::CompareAndSwap { expected, .. } => {
            Some(ReadKind::Swap(expected.as_ref().map_or(0, Vec::len)))
        }
        RawCall::Batch { .. } if !call.is_write() => Some(ReadKind::Repeatable),
        RawCall::Batch { operations, .. } => {
            let has_gets = operations.iter().any(|it| it.kind == OperationKind::Get);
            has_gets.then_some(ReadKind::WithWrites)
        }
        _ => None,
    }
}

/// The same for a method of `TxnKv`.
fn txn_read_kind(method: u16) -> Option<ReadKind> {
    const GET: u16 = <Get as Method<TxnKv>>::NUMBER;
    const SCAN: u16 = <ScanCall as Method<TxnKv>>::NUMBER;
    const LOCKS: u16 = <Locks as Method<TxnKv>>::NUMBER;
    const GET_EACH: u16 = <GetBatch as Method<TxnKv>>::NUMBER;
    match method {
        GET | SCAN | LOCKS => Some(ReadKind::Repeatable),
        GET_EACH => Some(ReadKind::Small),
        _ => None,
    }
}

fn capability(reply: Response) -> Result<u32, ClientError> {
    match reply {
        Response::Capability(id) => Ok(id),
        other => Err(mismatch(&other)),
    }
}

/// Sends a call to the capability of its interface.
fn begin<I: Interface, C: Method<I>>(
    shared: &Rc<Shared>,
    capability: u32,
    call: &C,
) -> Result<Pending, ClientError> {
    let target = Target { interface: I::ID, method: C::NUMBER, read: read_results::<C::Answer> };
    let words = MESSAGE_WORDS + call.words();
    shared.call(capability, target, words, |params| call.write(params.init_as()))
}

fn read_results<A: Answer>(_: u16, payload: payload::Reader<'_>) -> Result<Response, ClientError> {
    Ok(Response::Answer(Box::new(A::read(payload.get_content().get_as()?)??)))
}

fn read_raw(method: u16, payload: payload::Reader<'_>) -> Result<Response, ClientError> {
    let method = RawMethod::of(method).expect("a method is read by the number that it was sent by");
    Ok(Response::Raw(read_answer(method, payload.get_content())??))
}

/// The answer that a call was replied to with.
fn answer<A: 'static>(reply: Response) -> Result<A, ClientError> {
    match reply {
        Response::Answer(answer) => match answer.downcast() {
            Ok(answer) => Ok(*answer),
            Err(other) => Err(mismatch(&other)),
        },
        other => Err(mismatch(&other)),
    }
}

pub(crate) fn mismatch(reply: &impl std::fmt::Debug) -> ClientError {
    ClientError::Protocol(format!("an answer of another kind than the call's: {reply:?}"))
}
