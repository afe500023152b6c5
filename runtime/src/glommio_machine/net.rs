//! TCP through io_uring; names of hosts through the system's resolver.

use super::ring;
use crate::Instant;
use futures_util::io::{AsyncRead, AsyncWrite};
use std::cell::Cell;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, IntoRawFd};
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

/// Lookups of names at the same time, of the whole process; each has a thread.
const LOOKUPS_MAX: usize = 16;

static LOOKUPS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// Before this time, no write waits for those of other sockets.
    pub(crate) static PROMPT_UNTIL: Cell<Instant> = const { Cell::new(Instant::from_nanos(0)) };
}

/// Asks the system's resolver, which blocks its thread: neither the core's nor the one helper
/// thread that the core's files need.
pub(crate) async fn resolve(name: &str) -> io::Result<Vec<SocketAddr>> {
    let (answer, answered) = futures_channel::oneshot::channel();
    if LOOKUPS.fetch_add(1, Ordering::Relaxed) >= LOOKUPS_MAX {
        LOOKUPS.fetch_sub(1, Ordering::Relaxed);
        return Err(io::Error::new(
            io::ErrorKind::WouldBlock,
            format!("{LOOKUPS_MAX} host names are being looked up already"),
        ));
    }
    let name = name.to_owned();
    let lookup = std::thread::Builder::new().name("resolver".to_owned()).spawn(move || {
        let found = name.to_socket_addrs().map(Iterator::collect);
        LOOKUPS.fetch_sub(1, Ordering::Relaxed);
        // The caller may have stopped waiting; ignore the error.
        let _ = answer.send(found);
    });
    if let Err(error) = lookup {
        LOOKUPS.fetch_sub(1, Ordering::Relaxed);
        return Err(error);
    }
    answered.await.unwrap_or_else(|_| Err(io::Error::other("the resolver's thread panicked")))
}

/// A listening socket that owns its port alone.
pub(crate) struct TcpListener {
    inner: glommio::net::TcpListener,
    address: SocketAddr,
}

impl TcpListener {
    pub(crate) fn bind(address: SocketAddr) -> io::Result<Self> {
        use socket2::{Domain, Protocol, Socket, Type};
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        // SO_REUSEADDR lets a restarted store have its port back from connections in TIME_WAIT.
        // SO_REUSEPORT, which glommio's own bind sets, would let a second server steal connections
        // in silence.
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
        socket.listen(crate::net::BACKLOG_MAX)?;
        let address = socket
            .local_addr()?
            .as_socket()
            .ok_or_else(|| io::Error::other("a TCP socket without an IP address"))?;
        // SAFETY: the descriptor is a bound, listening socket whose ownership moves to glommio's
        // listener.
        let inner = unsafe { glommio::net::TcpListener::from_raw_fd(socket.into_raw_fd()) };
        Ok(Self { inner, address })
    }

    pub(crate) fn local_addr(&self) -> SocketAddr {
        self.address
    }

    pub(crate) async fn accept(&self) -> io::Result<TcpStream> {
        TcpStream::prepared(self.inner.accept().await.map_err(io::Error::from)?)
    }
}

/// A connected socket, with TCP_NODELAY.
pub(crate) enum TcpStream {
    OnRing(ring::Stream),
    /// glommio keeps the socket: it uses its own rings, or no descriptor was free.
    Glommio(Box<glommio::net::TcpStream>),
}

impl TcpStream {
    pub(crate) async fn connect(address: SocketAddr) -> io::Result<Self> {
        Self::prepared(glommio::net::TcpStream::connect(address).await.map_err(io::Error::from)?)
    }

    fn prepared(stream: glommio::net::TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true).map_err(io::Error::from)?;
        // SAFETY: the descriptor is open while `stream` is.
        let descriptor = unsafe { BorrowedFd::borrow_raw(stream.as_raw_fd()) };
        // glommio does not give its descriptor away. If none is left for a duplicate, it keeps the
        // socket.
        Ok(match ring::is_one().then(|| descriptor.try_clone_to_owned()) {
            Some(Ok(duplicate)) => Self::OnRing(ring::Stream::new(duplicate.into())),
            _ => Self::Glommio(Box::new(stream)),
        })
    }

    pub(crate) fn peer_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::OnRing(stream) => stream.peer_addr(),
            Self::Glommio(stream) => stream.peer_addr().map_err(io::Error::from),
        }
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::OnRing(stream) => stream.poll_read(cx, buf),
            Self::Glommio(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::OnRing(stream) => stream.poll_write(cx, buf),
            Self::Glommio(stream) => Pin::new(stream).poll_write(cx, buf),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::OnRing(stream) => stream.poll_flush(cx),
            Self::Glommio(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::OnRing(stream) => stream.poll_close(cx),
            Self::Glommio(stream) => Pin::new(stream).poll_close(cx),
        }
    }
}
