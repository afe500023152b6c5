//! A connected socket on the core's ring, as its task sees it.

use super::sockets::{SMALL_BYTES, Socket};
use super::with_ring;
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, recv, send};
use std::io;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::rc::Rc;
use std::task::{Context, Poll, ready};

/// A connected socket. It is closed when it is dropped and its operations have ended.
pub(crate) struct Stream(Rc<Socket>);

impl Stream {
    pub(crate) fn new(stream: TcpStream) -> Self {
        Self(Rc::new(Socket::new(stream)))
    }

    pub(crate) fn descriptor(&self) -> BorrowedFd<'_> {
        self.0.stream.as_fd()
    }

    pub(crate) fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.0.stream.peer_addr()
    }

    pub(crate) fn poll_read(
        &self,
        context: &Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let socket = &self.0;
        if let Some(received) = socket.received.take() {
            return Poll::Ready(received.map(|bytes| self.take(bytes, buffer)));
        }
        if socket.read.get().is_none() && (!socket.is_empty.get() || socket.has_ended.get()) {
            match recv(&socket.stream, &mut *buffer, RecvFlags::DONTWAIT) {
                Ok((count, _)) => {
                    socket.is_empty.set((1..buffer.len()).contains(&count));
                    socket.reads_little.set(count < SMALL_BYTES && socket.is_empty.get());
                    return Poll::Ready(Ok(count));
                }
                Err(Errno::AGAIN) => socket.is_empty.set(true),
                Err(error) => return Poll::Ready(Err(error.into())),
            }
        }
        socket.reader.wait(context);
        if socket.poll.get().is_none() {
            with_ring(|ring| ring.sockets.poll(socket));
        }
        Poll::Pending
    }

    /// Copies what the ring has read, as much as `buffer` holds. Returns how many bytes that is.
    fn take(&self, mut bytes: Vec<u8>, buffer: &mut [u8]) -> usize {
        let count = bytes.len().min(buffer.len());
        buffer[..count].copy_from_slice(&bytes[..count]);
        self.0.reads_little.set(bytes.len() < SMALL_BYTES);
        if count < bytes.len() {
            bytes.drain(..count);
            self.0.received.replace(Some(Ok(bytes)));
        } else {
            with_ring(|ring| ring.sockets.give_back(bytes));
        }
        count
    }

    pub(crate) fn poll_write(
        &self,
        context: &Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_flush(context))?;
        let socket = &self.0;
        if with_ring(|ring| ring.sockets.queue_write(socket, bytes)) == Some(true) {
            return Poll::Ready(Ok(bytes.len()));
        }
        match send(&socket.stream, bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL) {
            Err(Errno::AGAIN) => {
                socket.writer.wait(context);
                with_ring(|ring| ring.sockets.poll_writable(socket, Vec::new()));
                Poll::Pending
            }
            sent => Poll::Ready(Ok(sent?)),
        }
    }

    /// Waits until the kernel has all that was written. That needs no wait unless the socket is
    /// full.
    pub(crate) fn poll_flush(&self, context: &Context<'_>) -> Poll<io::Result<()>> {
        let socket = &self.0;
        if socket.write.get().is_some() {
            super::flush_sockets();
        }
        if socket.write.get().is_some() {
            socket.writer.wait(context);
            return Poll::Pending;
        }
        let error = socket.write_error.get().map(io::Error::from_raw_os_error);
        Poll::Ready(error.map_or(Ok(()), Err))
    }

    pub(crate) fn poll_close(&self, context: &Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_flush(context))?;
        Poll::Ready(self.0.stream.shutdown(Shutdown::Write))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.0.reader.forget();
        self.0.writer.forget();
        with_ring(|ring| ring.sockets.cancel(&self.0));
    }
}
