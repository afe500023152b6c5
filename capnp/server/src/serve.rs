//! The serving end of a connection.
//!
//! A connection is one task and speaks Cap'n Proto's RPC protocol (level 1) by itself instead of
//! through capnp-rpc, which spends more on a call than the engine does and takes calls without
//! bound. One iteration of the task
//! 1. reads what the socket has and starts the calls in it, in order; raw gets, puts and deletes
//!    join the core's queue, and get a future only if they fall back;
//! 2. collects the answers of all calls that are done;
//! 3. sends them all with one write.
//!
//! Invariants:
//! - At a bound of [`Limits`] the connection stops reading; nothing in it grows without bound.
//! - Who uses little of the core does not wait for those who use much.
//! - A large message is read only once the core's [`Pool`] has granted its memory.
//! - Of the memory that no grant bounds, the largest holder ends first when the pool is full.
//! - What the peer sends wrong ends this connection alone, or this call alone.
//! - A cut connection drops its handlers; a handler holds only a reply channel.
//! - A `Finish` cancels a read. A client's write that was delivered runs to its end: libraries send
//!   `Finish` for every promise that the program drops.
//! - No call begins that the connection's session has no right to, and a call above its user's
//!   rates waits and is then refused (`admission`).
//! - Answers with data say `noFinishNeeded`, so that nothing is kept for them.

mod acknowledgements;
mod admission;
mod backlog;
mod budget;
mod call_context;
mod caller;
mod calls;
mod clipped;
mod connection;
mod cork;
mod dispatch;
mod exports;
mod failed_answers;
mod fallback;
mod inbox;
mod linger;
mod page_answer;
mod point_message;
mod pool;
mod presence;
mod queue;
mod server_txn;
mod tickets;
mod unsent;
mod uploads;
mod work;

use crate::{AdminService, LinkService, RawService, TxnService, WatchService};
pub use admission::{Activity, HeldBack};
use admission::{Admission, guard};
pub use budget::{AnswerBudget, AnswerPermit};
pub use call_context::CallContext;
pub use caller::{Caller, CallerId};
use capnp_rpc::rpc_capnp::exception;
use connection::Connection;
pub use fallback::FallbackReason;
use futures_util::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use pinion_capnp::convert::addresses::{self, Addresses};
use pinion_capnp::convert::exception::{DENIED, STOPPING};
use pinion_capnp::frame::FrameError;
use pinion_capnp::{Limits, LinkHello, rpc};
use pinion_security::{Barred, Session};
use pinion_types::StoreId;
pub use pool::{Crowded, Need, Pool, Room, Traffic};
pub use presence::{Presence, Weight};
pub use queue::{PointGet, PointQueue, PointRequests};
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
pub use tickets::Tickets;

/// The services that answer the calls of a connection.
pub struct Services<R, A, L, T, W> {
    /// Raw calls.
    pub raw: R,
    /// Admin calls.
    pub admin: A,
    /// Calls of other stores; [`crate::NoLinks`] for a store that runs alone.
    pub link: L,
    /// Calls of transactions; [`crate::NoTxns`] for a server that has none.
    pub txn: T,
    /// Calls of watches; [`crate::NoWatches`] for a server that has none.
    pub watch: W,
}

/// The peer of a connection, as far as it is known before its first message.
#[derive(Default)]
pub struct Origin {
    /// Its address, if it has a socket.
    pub address: Option<SocketAddr>,
    /// Its id if it is a store, or else 0.
    pub store: StoreId,
    /// Its rights. Without a session, it may do anything.
    pub session: Option<Session>,
}

/// Why a connection ended, other than by its peer's wish.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectionError {
    /// The socket failed.
    #[error("the socket failed: {0}")]
    Io(#[from] io::Error),
    /// What came is no message.
    #[error("{0}")]
    Frame(#[from] FrameError),
    /// What came is a message and makes no sense.
    #[error("the peer broke the protocol: {0}")]
    Protocol(String),
    /// The peer ended it with a reason.
    #[error("the peer aborted: {0}")]
    Aborted(String),
    /// Nothing came for too long.
    #[error("nothing came for {0:?}")]
    Idle(Duration),
    /// The peer does not read its answers.
    #[error("the peer left answers unread for {0:?}")]
    SlowReader(Duration),
    /// The pool had no slot or no memory for all connections.
    #[error(transparent)]
    Crowded(#[from] Crowded),
    /// The pool was closed, and all calls that had begun were answered.
    #[error("{}", STOPPING)]
    Stopping,
    /// The peer has shown no certificate, and has not logged in.
    #[error("{}no login within {:?}", DENIED, guard::LOGIN_MAX)]
    NoLogin,
    /// The peer has stopped sending in the middle of a large message.
    #[error("the rest of a large message did not come for {0:?}")]
    Stalled(Duration),
    /// An administrator has closed it.
    #[error("an administrator has closed this connection")]
    Closed,
}

impl From<capnp::Error> for ConnectionError {
    fn from(error: capnp::Error) -> Self {
        Self::Protocol(error.to_string())
    }
}

impl From<capnp::NotInSchema> for ConnectionError {
    fn from(error: capnp::NotInSchema) -> Self {
        Self::Protocol(error.to_string())
    }
}

/// Tells a peer why it is not served, and waits for it to leave. The caller must bound the time.
pub async fn reject_connection(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    why: &Barred,
) -> io::Result<()> {
    let abort = match why {
        Barred::Unconfirmed => rpc::abort(exception::Type::Overloaded, &why.to_string()),
        _ => rpc::abort(exception::Type::Failed, &format!("{DENIED}{why}")),
    };
    stream.write_all(&capnp::serialize::write_message_to_words(&abort)).await?;
    stream.close().await?;
    // Closing a socket with unread bytes resets the connection, which could overtake the reason.
    let rest = stream.take(guard::ANONYMOUS_BYTES_MAX as u64);
    futures_util::io::copy(rest, &mut futures_util::io::sink()).await.map(drop)
}

/// Serves one connection of a pool until it ends. `Ok` when the peer closed it.
pub async fn serve<S, R, A, L, T, W>(
    stream: S,
    Origin { address, store, session }: Origin,
    services: Rc<Services<R, A, L, T, W>>,
    limits: Rc<Limits>,
    pool: &Rc<Pool>,
) -> Result<(), ConnectionError>
where
    S: AsyncRead + AsyncWrite + Unpin,
    R: RawService,
    A: AdminService,
    L: LinkService,
    T: TxnService,
    W: WatchService,
{
    let call_context = CallContext::new(limits.answer_bytes_max);
    call_context.presence().caller().connect(address, store);
    call_context.presence().caller().identify(session.as_ref());
    let start = |question, task| work::start(&services, &call_context, question, task);
    let judge = |hello: &LinkHello, known_formats: u64| {
        services.link.hello(hello)?;
        services.link.compare_formats(hello.from, known_formats)
    };
    let points = queue::QueueEnd::new(services.clone(), call_context.clone());
    let membership = pool.join(&call_context);
    let mut connection =
        Connection::new(stream, limits, membership, &call_context, points, start, judge);
    connection.admission = Admission::new(session);
    if address.is_none() && store != StoreId(0) {
        connection.admission.mark_as_own();
    }
    connection.exports.host = services.txn.host(&call_context);
    let services = services.clone();
    let addresses: Addresses = Rc::new(move |store| services.raw.address_of(store));
    let ended = poll_fn(|context| addresses::lend(&addresses, || connection.poll(context))).await;
    if matches!(ended, Err(ConnectionError::Stopping)) {
        // A closed socket answers late calls with a reset, which could overtake the `Abort`.
        pinion_runtime::sleep(pool::CLOSE_WAIT).await;
    } else if matches!(ended, Err(ConnectionError::Closed)) {
        let (mut stream, unsent) = connection.into_unsent();
        Box::pin(linger::finish(&mut stream, unsent)).await;
    }
    ended
}
