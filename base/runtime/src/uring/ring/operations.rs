//! Operations with one completion: those on files, and waits for a new connection.
//!
//! Reads are submitted between two tasks: at once if the disk has little to do, and else together.
//! If they waited until all ready tasks have run, disk and core would take turns being idle.
//!
//! Invariant: an operation keeps its file and its memory until its completion, even if nobody
//! waits for it.

use super::with_ring;
use futures_channel::oneshot;
use futures_util::FutureExt as _;
use io_uring::{opcode, squeue, types};
use slab::Slab;
use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, IntoRawFd, OwnedFd};
use std::task::{Poll, Waker};

/// The highest byte of `user_data`, for all operations here. The low half is the operation's key.
pub(super) const TAG: u64 = 0xfd << 56;

/// Owns what an operation refers to, and takes its result.
type Callback = Box<dyn FnOnce(i32)>;

/// The receiver of an operation's result.
enum Taker {
    Callback(Callback),
    /// A [`Read`](super::read::Read), with its task once it has been polled.
    Reader(Option<Waker>),
    /// The read has ended, and its future has yet to take this result.
    Ended(i32),
}

/// When an operation is submitted, and whether it may be cancelled.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OperationKind {
    /// It may wait for other reads.
    Read,
    /// It is cancelled when nobody waits for it.
    Poll,
    Other,
}

/// Begins `entry` on the core's ring, and makes the output from the kernel's result by `finish`.
///
/// # Safety
/// `finish` owns all memory that `entry` refers to, and that memory does not move with it.
pub(crate) unsafe fn perform<T: 'static>(
    kind: OperationKind,
    entry: squeue::Entry,
    finish: impl FnOnce(u32) -> T + 'static,
) -> impl Future<Output = io::Result<T>> {
    let (answer, answered) = oneshot::channel();
    let callback = Box::new(move |result: i32| {
        let result = u32::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result));
        // The caller may have stopped waiting; ignore the error.
        let _ = answer.send(result.map(finish));
    });
    let id = with_ring(|ring| ring.operations.begin(kind, entry, Taker::Callback(callback)));
    let cancel = id.filter(|_| kind == OperationKind::Poll).map(Cancel);
    answered.map(move |answer| {
        drop(cancel);
        answer.unwrap_or_else(|_| Err(io::Error::other("the core has ended")))
    })
}

/// Waits until `socket` has one of the `events` of poll(2), or an error.
pub(crate) async fn ready(socket: BorrowedFd<'_>, events: libc::c_short) -> io::Result<()> {
    let poll = opcode::PollAdd::new(types::Fd(socket.as_raw_fd()), events.cast_unsigned().into());
    // SAFETY: a poll refers to no memory.
    unsafe { perform(OperationKind::Poll, poll.build(), drop) }.await
}

/// Closes a file on the ring, because some file systems ask their server first.
pub(crate) fn close(file: OwnedFd) {
    with_ring(|ring| {
        let close = opcode::Close::new(types::Fd(file.into_raw_fd()));
        ring.operations.begin(OperationKind::Other, close.build(), Taker::Callback(Box::new(drop)));
    });
}

/// Names an operation. A later one may get the same key, but not the same number.
#[derive(Clone, Copy)]
pub(super) struct Id {
    key: usize,
    number: u64,
}

/// Cancels a poll when it is dropped.
struct Cancel(Id);

impl Drop for Cancel {
    fn drop(&mut self) {
        with_ring(|ring| ring.operations.cancel_poll(self.0));
    }
}

/// The operations of one ring.
#[derive(Default)]
pub(super) struct Operations {
    /// Those whose results were not handed out, with their numbers.
    open: Slab<(OperationKind, u64, Taker)>,
    begun: u64,
    open_reads: usize,
    /// Those of [`OperationKind::Other`] that the kernel has not completed.
    open_others: usize,
    /// Submissions that are not in the kernel's ring yet, in order.
    pub(super) queued: VecDeque<squeue::Entry>,
    queued_reads: usize,
    /// Callbacks that are due, with their results.
    pub(super) ended: VecDeque<(Callback, i32)>,
}

impl Operations {
    fn begin(&mut self, kind: OperationKind, entry: squeue::Entry, taker: Taker) -> Id {
        if self.queued.is_empty() {
            self.queued_reads = 0;
        }
        if kind == OperationKind::Read {
            self.open_reads += 1;
            self.queued_reads += 1;
        }
        self.open_others += usize::from(kind == OperationKind::Other);
        self.begun += 1;
        let key = self.open.insert((kind, self.begun, taker));
        self.queued.push_back(entry.user_data(TAG | key as u64));
        Id { key, number: self.begun }
    }

    pub(super) fn begin_read(&mut self, entry: squeue::Entry) -> Id {
        self.begin(OperationKind::Read, entry, Taker::Reader(None))
    }

    /// Takes the result of a read. `None` if this ring does not know the read.
    pub(super) fn poll_read(&mut self, id: Id, task: &Waker) -> Option<Poll<i32>> {
        match self.taker(id)? {
            Taker::Callback(_) => return None,
            Taker::Reader(Some(known)) => known.clone_from(task),
            Taker::Reader(unknown) => *unknown = Some(task.clone()),
            &mut Taker::Ended(result) => {
                self.open.remove(id.key);
                return Some(Poll::Ready(result));
            }
        }
        Some(Poll::Pending)
    }

    /// Takes `callback` in place of a read's future, if this ring knows the read.
    pub(super) fn abandon_read(&mut self, id: Id, callback: &mut Option<Callback>) {
        let Some(taker) = self.taker(id) else { return };
        let Some(callback) = callback.take() else { return };
        if let Taker::Ended(result) = *taker {
            self.open.remove(id.key);
            self.ended.push_back((callback, result));
        } else {
            *taker = Taker::Callback(callback);
        }
    }

    fn taker(&mut self, id: Id) -> Option<&mut Taker> {
        let (_, number, taker) = self.open.get_mut(id.key)?;
        (*number == id.number).then_some(taker)
    }

    fn cancel_poll(&mut self, id: Id) {
        let open = self.open.get(id.key);
        if matches!(open, Some((OperationKind::Poll, number, _)) if *number == id.number) {
            let cancel = opcode::AsyncCancel::new(TAG | id.key as u64);
            self.begin(OperationKind::Other, cancel.build(), Taker::Callback(Box::new(drop)));
        }
    }

    /// Cancels the operations that might never end.
    pub(super) fn cancel_polls(&mut self) {
        let all: Vec<_> = self.open.iter().map(|(key, open)| Id { key, number: open.1 }).collect();
        for id in all {
            self.cancel_poll(id);
        }
    }

    /// Whether the kernel must hear of the queued operations before the next task runs. Reads wait
    /// for others as long as the kernel has more reads than are queued.
    pub(super) fn is_due(&self) -> bool {
        let queued = self.queued.len();
        queued > 0 && (queued != self.queued_reads || 2 * queued >= self.open_reads)
    }

    /// Whether an operation other than a poll is in progress.
    pub(super) fn waits_for_files(&self) -> bool {
        self.open_reads + self.open_others > 0
    }

    pub(super) fn is_idle(&self) -> bool {
        self.open.iter().all(|(_, (_, _, taker))| matches!(taker, Taker::Ended(_)))
    }

    pub(super) fn complete(&mut self, key: u32, result: i32) {
        let (kind, _, taker) = &mut self.open[key as usize];
        self.open_reads -= usize::from(*kind == OperationKind::Read);
        self.open_others -= usize::from(*kind == OperationKind::Other);
        match std::mem::replace(taker, Taker::Ended(result)) {
            Taker::Callback(callback) => {
                self.open.remove(key as usize);
                self.ended.push_back((callback, result));
            }
            Taker::Reader(Some(task)) => task.wake(),
            Taker::Reader(None) | Taker::Ended(_) => {}
        }
    }
}

impl Drop for Operations {
    /// Leaks the buffers that the kernel may still use: closing a ring does not wait for them.
    fn drop(&mut self) {
        self.open.drain().for_each(std::mem::forget);
        self.ended.drain(..).for_each(|(callback, result)| callback(result));
    }
}
