//! TCP on non-blocking sockets.

use super::reactor::Watched;
use futures_util::io::{AsyncRead, AsyncWrite};
use mio::Interest;
use std::future::poll_fn;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr};
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// Does nothing, because this backend makes every write at once.
pub(crate) fn write_promptly(_until: crate::Instant) {}

/// A listening socket that owns its port alone.
pub(crate) struct TcpListener {
    inner: Watched<mio::net::TcpListener>,
    address: SocketAddr,
}

impl TcpListener {
    pub(crate) fn bind(address: SocketAddr) -> io::Result<Self> {
        let (listener, address) = crate::os::net::listen(address)?;
        Ok(Self { inner: Watched::new(listener, Interest::READABLE)?, address })
    }

    pub(crate) fn local_addr(&self) -> SocketAddr {
        self.address
    }

    pub(crate) async fn accept(&self) -> io::Result<TcpStream> {
        let Watched { socket, readiness, .. } = &self.inner;
        let (stream, _) =
            poll_fn(|context| readiness.read.poll(context, || socket.accept())).await?;
        TcpStream::prepared(stream)
    }
}

/// A connected socket, with TCP_NODELAY.
pub(crate) struct TcpStream(Watched<mio::net::TcpStream>);

impl TcpStream {
    pub(crate) async fn connect(address: SocketAddr) -> io::Result<Self> {
        let stream = Self::prepared(mio::net::TcpStream::connect(address)?)?;
        poll_fn(|context| stream.0.readiness.write.poll(context, || stream.connected())).await?;
        Ok(stream)
    }

    pub(crate) fn attach(socket: OwnedFd) -> io::Result<Self> {
        Self::prepared(socket.into())
    }

    pub(crate) fn descriptor(&self) -> BorrowedFd<'_> {
        self.0.socket.as_fd()
    }

    fn prepared(stream: mio::net::TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        Watched::new(stream, Interest::READABLE | Interest::WRITABLE).map(Self)
    }

    /// How the attempt to connect has ended; `WouldBlock` while it goes on.
    fn connected(&self) -> io::Result<()> {
        match (self.0.socket.take_error()?, self.peer_addr()) {
            (None, Err(error)) if error.kind() == io::ErrorKind::NotConnected => {
                Err(io::ErrorKind::WouldBlock.into())
            }
            (Some(error), _) | (None, Err(error)) => Err(error),
            (None, Ok(_)) => Ok(()),
        }
    }

    pub(crate) fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.0.socket.peer_addr()
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let Watched { socket, readiness, .. } = &mut self.get_mut().0;
        let count = ready!(readiness.read.poll(cx, || socket.read(buf)))?;
        // A short read has emptied the socket, so the call that would block can be saved.
        if (1..buf.len()).contains(&count) && !readiness.has_ended.get() {
            readiness.read.is_blocked.set(true);
        }
        Poll::Ready(Ok(count))
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let Watched { socket, readiness, .. } = &mut self.get_mut().0;
        readiness.write.poll(cx, || socket.write(buf))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.0.socket.shutdown(Shutdown::Write))
    }
}
