//! Moves TLS records between rustls and a socket.
//!
//! Hot path. One read of the socket brings many records, and one write takes many. Both go through
//! a buffer of the thread, so a connection keeps bytes only while its reader or its socket is full.

use super::explain;
use futures_util::io::{AsyncRead as _, AsyncWrite as _};
use pinion_runtime::net::TcpStream;
use rustls::Connection;
use std::cell::RefCell;
use std::io::{self, Read as _, Write as _};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// Bytes of one read of the socket, and of the plain text of one write, at most.
const CHUNK_BYTES: usize = 64 << 10;

thread_local! {
    static INCOMING: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    static OUTGOING: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// One end of a TLS connection, without its socket.
pub(crate) struct Records {
    pub(crate) tls: Connection,
    /// What has come and rustls has not taken yet.
    unread: Vec<u8>,
    /// What is encrypted and the socket has not taken yet.
    unsent: Vec<u8>,
    /// Bytes of the caller's that `unsent` stands for. They count as written when it is empty.
    owed: usize,
}

impl Records {
    /// `unread` was taken from the socket already.
    pub(crate) fn new(mut tls: Connection, unread: Vec<u8>) -> Self {
        tls.set_buffer_limit(None);
        Self { tls, unread, unsent: Vec::new(), owed: 0 }
    }

    pub(crate) fn poll_handshake(
        &mut self,
        socket: &mut TcpStream,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            ready!(self.poll_send(socket, context))?;
            if !self.tls.is_handshaking() {
                return Poll::Ready(Ok(()));
            }
            if self.unread.is_empty() {
                let mut piece = [0; 4096];
                match ready!(Pin::new(&mut *socket).poll_read(context, &mut piece))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
                    count => self.unread.extend_from_slice(&piece[..count]),
                }
            }
            let unread = std::mem::take(&mut self.unread);
            let mut rest = unread.as_slice();
            if let Err(error) = self.feed(&mut rest) {
                // The alert says why.
                let _ = self.poll_send(socket, context);
                return Poll::Ready(Err(error));
            }
            self.unread = rest.to_vec();
        }
    }

    pub(crate) fn poll_read(
        &mut self,
        socket: &mut TcpStream,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let unread = std::mem::take(&mut self.unread);
        if let Some(count) = self.decrypt(&unread, buffer)? {
            return Poll::Ready(Ok(count));
        }
        INCOMING.with_borrow_mut(|incoming| {
            incoming.resize(CHUNK_BYTES, 0);
            let wanted = buffer.len().clamp(1 << 10, CHUNK_BYTES);
            // Only records without content keep this going. Other tasks get their turn then.
            for _ in 0..CHUNK_BYTES >> 10 {
                let came = Pin::new(&mut *socket).poll_read(context, &mut incoming[..wanted]);
                // Messages have lengths of their own, so an end without `close_notify` hides none.
                let came @ 1.. = ready!(came)? else { return Poll::Ready(Ok(0)) };
                if let Some(count) = self.decrypt(&incoming[..came], buffer)? {
                    return Poll::Ready(Ok(count));
                }
            }
            context.waker().wake_by_ref();
            Poll::Pending
        })
    }

    /// Fills `buffer` with plain text, and keeps the rest of `records`. `None` if there is no text
    /// yet, and 0 at the end.
    fn decrypt(&mut self, mut records: &[u8], buffer: &mut [u8]) -> io::Result<Option<usize>> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.tls.reader().read(&mut buffer[filled..]) {
                Ok(0) => return Ok(Some(filled)),
                Ok(count) => filled += count,
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                Err(_) if records.is_empty() => break,
                Err(_) => self.feed(&mut records)?,
            }
        }
        self.unread = records.to_vec();
        Ok((filled > 0).then_some(filled))
    }

    /// Gives rustls the first bytes of `records`.
    fn feed(&mut self, records: &mut &[u8]) -> io::Result<()> {
        if self.tls.read_tls(records)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let is_client = matches!(self.tls, Connection::Client(_));
        match self.tls.process_new_packets() {
            Ok(_) => Ok(()),
            Err(rustls::Error::InvalidMessage(_)) if is_client && self.tls.is_handshaking() => {
                Err(crate::Error::NoTls.into())
            }
            Err(error) => Err(explain(&error, if is_client { "store" } else { "client" }).into()),
        }
    }

    /// After `Pending`, the next call must begin with the same bytes. So nothing waits here that
    /// the caller takes for sent, and the caller needs no flush.
    pub(crate) fn poll_write(
        &mut self,
        socket: &mut TcpStream,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.owed == 0 {
            self.owed = self.tls.writer().write(&bytes[..bytes.len().min(CHUNK_BYTES)])?;
        }
        ready!(self.poll_send(socket, context))?;
        assert!(self.owed <= bytes.len(), "a write that had to wait is repeated");
        Poll::Ready(Ok(std::mem::take(&mut self.owed)))
    }

    /// Hands all records that wait to the socket.
    pub(crate) fn poll_send(
        &mut self,
        socket: &mut TcpStream,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        OUTGOING.with_borrow_mut(|outgoing| {
            outgoing.clear();
            outgoing.extend(std::mem::take(&mut self.unsent));
            while self.tls.wants_write() {
                self.tls.write_tls(outgoing)?;
            }
            let mut rest = outgoing.as_slice();
            while !rest.is_empty() {
                match Pin::new(&mut *socket).poll_write(context, rest)? {
                    Poll::Ready(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    Poll::Ready(count) => rest = &rest[count..],
                    Poll::Pending => {
                        self.unsent = rest.to_vec();
                        return Poll::Pending;
                    }
                }
            }
            Poll::Ready(Ok(()))
        })
    }
}
