//! A connection, with TLS or without.

use crate::tls::records::Records;
use crate::{Credentials, Digest, Error, Subject};
use futures_util::io::{AsyncRead, AsyncWrite};
use pinion_runtime::net::TcpStream;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// A connection whose handshake is over.
///
/// After a write has returned `Pending`, the next one must begin with the same bytes.
pub struct Stream {
    pub(crate) socket: TcpStream,
    pub(crate) layer: Layer,
    /// The store at the other end, if this end has connected and that one has proved it.
    pub(crate) store: Option<Box<Reached>>,
}

/// A store that was connected to. Nothing is sent to it once its key is known to be revoked.
pub(crate) struct Reached {
    pub(crate) subject: Subject,
    pub(crate) key_id: Digest,
    pub(crate) by: Credentials,
}

pub(crate) enum Layer {
    /// It has the first byte, if that was read to tell the protocols apart.
    Plain(Option<u8>),
    Tls(Box<Records>),
}

impl Stream {
    pub(crate) fn plain(socket: TcpStream, first: Option<u8>) -> Self {
        Self { socket, layer: Layer::Plain(first), store: None }
    }

    /// The store that this end has connected to, if it has shown a certificate.
    pub fn store(&self) -> Option<&Subject> {
        self.store.as_ref().map(|store| &store.subject)
    }
}

impl From<TcpStream> for Stream {
    fn from(socket: TcpStream) -> Self {
        Self::plain(socket, None)
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let Self { socket, layer, store } = self.get_mut();
        match layer {
            Layer::Plain(first) => match first.take_if(|_| !buffer.is_empty()) {
                None => Pin::new(socket).poll_read(context, buffer),
                Some(byte) => {
                    buffer[0] = byte;
                    Poll::Ready(Ok(1))
                }
            },
            Layer::Tls(records) => {
                let read = records.poll_read(socket, context, buffer);
                // In TLS 1.3 the refusal of a client's certificate follows the handshake.
                if let (Poll::Ready(Err(error)), Some(store)) = (&read, store) {
                    store.by.note_failure(error);
                }
                read
            }
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let Self { socket, layer, store } = self.get_mut();
        if let Some(store) = store.as_ref().filter(|store| store.by.is_revoked(&store.key_id)) {
            let why = format!("the key of {} was revoked", store.subject);
            return Poll::Ready(Err(Error::Tls(why).into()));
        }
        match layer {
            Layer::Plain(_) => Pin::new(socket).poll_write(context, bytes),
            Layer::Tls(records) => records.poll_write(socket, context, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { socket, layer, .. } = self.get_mut();
        if let Layer::Tls(records) = layer {
            ready!(records.poll_send(socket, context))?;
        }
        Pin::new(socket).poll_flush(context)
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Layer::Tls(records) = &mut self.layer {
            records.tls.send_close_notify();
        }
        ready!(self.as_mut().poll_flush(context))?;
        Pin::new(&mut self.socket).poll_close(context)
    }
}
