//! The task that writes a connection's questions to its stream, and reads the answers.
//!
//! All calls made in one iteration of the event loop leave with one write; all answers of one read
//! wake their callers together.

use super::{ClientError, Shared, State, aborted};
use crate::connection::frame::ReceiveBuffer;
use futures_util::io::{AsyncRead, AsyncWrite};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

/// Bytes of an answer at most: what a server may put in one, with a margin.
const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// Bytes of answers that a forwarder's connection reads before their callers get to take them.
const POLL_BYTES_MAX: usize = 256 << 10;

/// Sends and receives until the connection ends or the last caller is gone.
pub(in crate::connection::client) async fn drive<S: AsyncRead + AsyncWrite + Unpin>(
    mut stream: S,
    shared: Rc<Shared>,
) {
    let mut receive = ReceiveBuffer::default();
    let end = std::future::poll_fn(|context| {
        let mut state = shared.0.borrow_mut();
        poll(&mut stream, &mut receive, &mut state, context)
    })
    .await;
    let error = end.err().unwrap_or_else(aborted);
    shared.0.borrow_mut().close(&error);
}

fn poll<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    receive: &mut ReceiveBuffer,
    state: &mut State,
    context: &mut Context<'_>,
) -> Poll<Result<(), ClientError>> {
    if state.aborted {
        return Poll::Ready(Ok(()));
    }
    let mut polled_bytes = 0;
    loop {
        while !state.outbox.is_empty() {
            match Pin::new(&mut *stream).poll_write(context, state.outbox.pending()) {
                Poll::Pending => break,
                Poll::Ready(Ok(0)) => {
                    return Poll::Ready(Err(ClientError::Closed("the server left".into())));
                }
                Poll::Ready(Ok(count)) => state.outbox.taken(count),
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error.into())),
            }
        }
        if state.ending
            && state.outbox.is_empty()
            && let Poll::Ready(flushed) = Pin::new(&mut *stream).poll_flush(context)
        {
            return Poll::Ready(flushed.map_err(ClientError::from));
        }
        match Pin::new(&mut *stream).poll_read(context, receive.spare()) {
            Poll::Pending => break,
            Poll::Ready(Ok(0)) => {
                return Poll::Ready(Err(ClientError::Closed("the server closed it".into())));
            }
            Poll::Ready(Ok(count)) => {
                receive.filled(count);
                polled_bytes += count;
            }
            Poll::Ready(Err(error)) => return Poll::Ready(Err(error.into())),
        }
        while state.admit_front(receive, MESSAGE_BYTES_MAX)?
            && let Some(length) = receive.first(MESSAGE_BYTES_MAX)?
        {
            state.handle(&receive.reader(length)?)?;
            receive.take(length);
            state.budgets.end_message();
        }
        if state.budgets.is_used() && polled_bytes >= POLL_BYTES_MAX {
            context.waker().wake_by_ref();
            break;
        }
    }
    match &mut state.task {
        Some(task) if task.will_wake(context.waker()) => {}
        task => *task = Some(context.waker().clone()),
    }
    Poll::Pending
}
