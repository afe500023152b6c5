//! TCP through io_uring.

use super::ring;
use super::turns::{Closing, by_reactor, polled};
use crate::Instant;
use futures_util::io::{AsyncRead, AsyncWrite};
use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, IntoRawFd, OwnedFd};
use std::pin::Pin;
use std::task::{Context, Poll};

thread_local! {
    /// Before this time, no write waits for those of other sockets.
    pub(super) static PROMPT_UNTIL: Cell<Instant> = const { Cell::new(Instant::from_nanos(0)) };
}

pub(crate) fn write_promptly(until: Instant) {
    PROMPT_UNTIL.set(until);
}

/// A listening socket that owns its port alone.
pub(crate) struct TcpListener {
    inner: glommio::net::TcpListener,
    address: SocketAddr,
    _closing: Closing,
}

impl TcpListener {
    pub(crate) fn bind(address: SocketAddr) -> io::Result<Self> {
        let (socket, address) = crate::os::net::listen(address)?;
        // SAFETY: the descriptor is a bound, listening socket whose ownership moves to glommio's
        // listener.
        let inner = unsafe { glommio::net::TcpListener::from_raw_fd(socket.into_raw_fd()) };
        Ok(Self { inner, address, _closing: Closing })
    }

    pub(crate) fn local_addr(&self) -> SocketAddr {
        self.address
    }

    pub(crate) async fn accept(&self) -> io::Result<TcpStream> {
        TcpStream::prepared(by_reactor(self.inner.accept()).await.map_err(io::Error::from)?)
    }
}

/// A connected socket, with TCP_NODELAY.
pub(crate) enum TcpStream {
    OnRing(ring::Stream),
    /// glommio keeps the socket: it uses its own rings, or no descriptor was free.
    Glommio {
        stream: Box<glommio::net::TcpStream>,
        _closing: Closing,
    },
}

impl TcpStream {
    pub(crate) async fn connect(address: SocketAddr) -> io::Result<Self> {
        Self::prepared(by_reactor(glommio::net::TcpStream::connect(address)).await?)
    }

    pub(crate) fn attach(socket: OwnedFd) -> io::Result<Self> {
        // SAFETY: the descriptor is a connected socket whose ownership moves to glommio's stream.
        Self::prepared(unsafe { glommio::net::TcpStream::from_raw_fd(socket.into_raw_fd()) })
    }

    pub(crate) fn descriptor(&self) -> BorrowedFd<'_> {
        match self {
            Self::OnRing(stream) => stream.descriptor(),
            // SAFETY: the descriptor is open while `stream` is.
            Self::Glommio { stream, .. } => unsafe { BorrowedFd::borrow_raw(stream.as_raw_fd()) },
        }
    }

    fn prepared(stream: glommio::net::TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true).map_err(io::Error::from)?;
        // SAFETY: the descriptor is open while `stream` is.
        let descriptor = unsafe { BorrowedFd::borrow_raw(stream.as_raw_fd()) };
        // glommio does not give its descriptor away. If none is left for a duplicate, it keeps the
        // socket.
        Ok(match ring::is_one().then(|| descriptor.try_clone_to_owned()) {
            Some(Ok(duplicate)) => Self::OnRing(ring::Stream::new(duplicate.into())),
            _ => Self::Glommio { stream: Box::new(stream), _closing: Closing },
        })
    }

    pub(crate) fn peer_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::OnRing(stream) => stream.peer_addr(),
            Self::Glommio { stream, .. } => stream.peer_addr().map_err(io::Error::from),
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
            Self::Glommio { stream, .. } => polled(Pin::new(stream).poll_read(cx, buf)),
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
            Self::Glommio { stream, .. } => polled(Pin::new(stream).poll_write(cx, buf)),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::OnRing(stream) => stream.poll_flush(cx),
            Self::Glommio { stream, .. } => polled(Pin::new(stream).poll_flush(cx)),
        }
    }

    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::OnRing(stream) => stream.poll_close(cx),
            Self::Glommio { stream, .. } => polled(Pin::new(stream).poll_close(cx)),
        }
    }
}
