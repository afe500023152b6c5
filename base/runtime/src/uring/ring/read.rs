//! A read on the ring, without an allocation.
//!
//! The future owns the memory of the read. If it is dropped before the completion, it gives that
//! memory to the ring.

use super::operations::Id;
use super::with_ring;
use io_uring::squeue;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// Begins the read `entry` on the core's ring. The future returns `held` and the number of bytes.
///
/// # Safety
/// `held` owns the file and the memory that `entry` refers to, and that memory does not move with
/// it.
pub(crate) unsafe fn read<T: Unpin + 'static>(entry: squeue::Entry, held: T) -> Read<T> {
    Read(with_ring(|ring| ring.operations.begin_read(entry)).map(|id| (id, held)))
}

/// A read whose result has not been taken. It is empty if the core has no ring.
pub(crate) struct Read<T: 'static>(Option<(Id, T)>);

impl<T: Unpin> Future for Read<T> {
    type Output = io::Result<(T, usize)>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = self.0.as_ref().and_then(|(id, _)| poll_result(*id, context));
        let Some(polled) = polled else {
            return Poll::Ready(Err(io::Error::other("the core has ended")));
        };
        let result = ready!(polled);
        let (_, held) = self.0.take().expect("a read with a result has begun");
        let count = usize::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result));
        Poll::Ready(count.map(|count| (held, count)))
    }
}

fn poll_result(id: Id, context: &Context<'_>) -> Option<Poll<i32>> {
    with_ring(|ring| ring.operations.poll_read(id, context.waker())).flatten()
}

impl<T> Drop for Read<T> {
    fn drop(&mut self) {
        if let Some((id, held)) = self.0.take() {
            abandon(id, Box::new(move |_| drop(held)));
        }
    }
}

/// Lets the ring call `free` after the completion.
fn abandon(id: Id, free: Box<dyn FnOnce(i32)>) {
    let mut free = Some(free);
    with_ring(|ring| ring.operations.abandon_read(id, &mut free));
    // The read's ring is gone, and the kernel may still write to the memory.
    std::mem::forget(free);
}
