//! A stream of bytes between two tasks of one core.

use futures_util::io::{AsyncRead, AsyncWrite};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, Read as _};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// Bytes that wait for their reader at most.
const WAITING_BYTES_MAX: usize = 64 << 10;

/// One end. Dropping it closes both directions.
pub(crate) struct Pipe {
    incoming: Rc<RefCell<Direction>>,
    outgoing: Rc<RefCell<Direction>>,
}

#[derive(Default)]
struct Direction {
    bytes: VecDeque<u8>,
    is_closed: bool,
    /// The reader while `bytes` is empty, or the writer while it is full.
    waiting: Option<Waker>,
}

impl Direction {
    fn wait<T>(&mut self, context: &Context<'_>) -> Poll<T> {
        self.waiting = Some(context.waker().clone());
        Poll::Pending
    }

    fn wake(&mut self) {
        if let Some(task) = self.waiting.take() {
            task.wake();
        }
    }

    fn close(&mut self) {
        self.is_closed = true;
        self.wake();
    }
}

impl Pipe {
    pub(crate) fn pair() -> (Self, Self) {
        let one = Self { incoming: Rc::default(), outgoing: Rc::default() };
        (Self { incoming: one.outgoing.clone(), outgoing: one.incoming.clone() }, one)
    }
}

impl AsyncRead for Pipe {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let mut incoming = self.incoming.borrow_mut();
        if incoming.bytes.is_empty() && !incoming.is_closed {
            return incoming.wait(context);
        }
        incoming.wake();
        Poll::Ready(incoming.bytes.read(buffer))
    }
}

impl AsyncWrite for Pipe {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut outgoing = self.outgoing.borrow_mut();
        let count = match WAITING_BYTES_MAX - outgoing.bytes.len() {
            _ if outgoing.is_closed => return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
            0 => return outgoing.wait(context),
            space => space.min(bytes.len()),
        };
        outgoing.bytes.extend(&bytes[..count]);
        outgoing.wake();
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.outgoing.borrow_mut().close();
        Poll::Ready(Ok(()))
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        self.incoming.borrow_mut().close();
        self.outgoing.borrow_mut().close();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::{AsyncReadExt as _, AsyncWriteExt as _, FutureExt as _};

    #[test]
    fn a_pipe_is_bounded_and_delivers_what_was_written_before_its_end() {
        let ((mut near, mut far), mut read) = (Pipe::pair(), Vec::new());
        let bytes: Vec<u8> = (0..251).cycle().take(2 * WAITING_BYTES_MAX).collect();
        assert!(near.write_all(&bytes).now_or_never().is_none());
        drop(near);
        far.read_to_end(&mut read).now_or_never().unwrap().unwrap();
        assert_eq!(read, bytes[..WAITING_BYTES_MAX]);
        assert!(far.write(b"late").now_or_never().unwrap().is_err());
    }
}
