//! TCP on the core's ring.

use super::ring;
use crate::Instant;
use futures_util::io::{AsyncRead, AsyncWrite};
use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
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
    socket: mio::net::TcpListener,
    address: SocketAddr,
}

impl TcpListener {
    pub(crate) fn bind(address: SocketAddr) -> io::Result<Self> {
        let (socket, address) = crate::os::net::listen(address)?;
        Ok(Self { socket, address })
    }

    pub(crate) fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// The ring only waits, so a future that is dropped loses no connection.
    pub(crate) async fn accept(&self) -> io::Result<TcpStream> {
        loop {
            match self.socket.accept() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    ring::ready(self.socket.as_fd(), libc::POLLIN).await?;
                }
                accepted => return TcpStream::attach(accepted?.0.into()),
            }
        }
    }
}

/// A connected socket, with TCP_NODELAY.
pub(crate) struct TcpStream(ring::Stream);

impl TcpStream {
    pub(crate) async fn connect(address: SocketAddr) -> io::Result<Self> {
        let socket = mio::net::TcpStream::connect(address)?;
        ring::ready(socket.as_fd(), libc::POLLOUT).await?;
        socket.take_error()?.map_or_else(|| Self::attach(socket.into()), Err)
    }

    pub(crate) fn attach(socket: OwnedFd) -> io::Result<Self> {
        let stream = std::net::TcpStream::from(socket);
        stream.set_nodelay(true)?;
        Ok(Self(ring::Stream::new(stream)))
    }

    pub(crate) fn descriptor(&self) -> BorrowedFd<'_> {
        self.0.descriptor()
    }

    pub(crate) fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.0.peer_addr()
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        self.0.poll_read(cx, buf)
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.0.poll_write(cx, buf)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_flush(cx)
    }

    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_close(cx)
    }
}
