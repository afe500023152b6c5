//! A socket that is not read while its valve is closed.

use futures_util::io::{AsyncRead, AsyncWrite};
use pinion_runtime::net::TcpStream;
use std::cell::Cell;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// It is open at first. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Valve(Rc<State>);

#[derive(Default)]
struct State {
    is_closed: Cell<bool>,
    reader: Cell<Option<Waker>>,
}

pub(super) struct Socket {
    stream: TcpStream,
    valve: Valve,
}

impl Valve {
    pub(super) fn around(&self, stream: TcpStream) -> Socket {
        Socket { stream, valve: self.clone() }
    }

    pub(super) fn close(&self) {
        self.0.is_closed.set(true);
    }

    pub(super) fn open(&self) {
        self.0.is_closed.set(false);
        if let Some(reader) = self.0.reader.take() {
            reader.wake();
        }
    }
}

pub(super) fn close_all<T>(connections: &[(T, Valve)]) {
    for (_, valve) in connections {
        valve.close();
    }
}

pub(super) fn open_all<T>(connections: &[(T, Valve)]) {
    for (_, valve) in connections {
        valve.open();
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        if self.valve.0.is_closed.get() {
            self.valve.0.reader.set(Some(context.waker().clone()));
            return Poll::Pending;
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, buffer)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(context)
    }
}
