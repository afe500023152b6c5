//! Small reads of files on the core's ring.
//!
//! glommio submits its reads when all ready tasks have run. If many reads end together, the disk is
//! idle while their tasks run, and the core is idle while the disk serves the next ones. So these
//! reads are submitted between two tasks: at once if the disk has little to do, and else together.
//!
//! Invariant: a read keeps its buffer until its completion, even if nobody waits for it.

use super::with_ring;
use io_uring::{opcode, squeue, types};
use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::collections::VecDeque;
use std::io;
use std::marker::PhantomData;
use std::ops::Deref;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::pin::Pin;
use std::ptr::NonNull;
use std::task::{Context, Poll, Waker};

/// The highest byte of `user_data`, for all reads. The low half is the read's place.
pub(super) const TAG: u64 = 0xfd << 56;

/// Aligned memory. It dereferences to the bytes that were read.
pub(crate) struct ReadBytes {
    start: NonNull<u8>,
    layout: Layout,
    len: usize,
}

impl ReadBytes {
    fn new(layout: Layout) -> Self {
        assert!(layout.size() > 0, "a read asks for something");
        // SAFETY: the layout is not empty.
        let start = NonNull::new(unsafe { alloc(layout) });
        Self { start: start.unwrap_or_else(|| handle_alloc_error(layout)), layout, len: 0 }
    }
}

impl Deref for ReadBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: the kernel has written so many bytes, and has ended the read.
        unsafe { std::slice::from_raw_parts(self.start.as_ptr(), self.len) }
    }
}

impl Drop for ReadBytes {
    fn drop(&mut self) {
        // SAFETY: the memory was allocated with this layout.
        unsafe { dealloc(self.start.as_ptr(), self.layout) };
    }
}

enum Slot {
    Free,
    Waited(ReadBytes, Waker),
    Abandoned(#[expect(dead_code, reason = "the kernel writes to it")] ReadBytes),
    Ended(io::Result<ReadBytes>),
}

/// The reads of one ring.
#[derive(Default)]
pub(super) struct Reads {
    slots: Vec<Slot>,
    free: Vec<u32>,
    /// Submissions that are not in the kernel's ring yet, in order.
    pub(super) queued: VecDeque<squeue::Entry>,
    /// Reads without a completion, including the queued ones.
    open: usize,
}

impl Reads {
    /// Whether the kernel must hear of the queued reads before the next task runs. They wait for
    /// others as long as the kernel has more reads than are queued.
    pub(super) fn is_due(&self) -> bool {
        let queued = self.queued.len();
        queued > 0 && queued >= self.open - queued
    }

    /// Whether no read refers to a buffer.
    pub(super) fn is_idle(&self) -> bool {
        self.open == 0
    }

    /// Handles the completion of the read at `place`. Returns whether it has woken a task.
    pub(super) fn complete(&mut self, place: u32, result: i32) -> bool {
        self.open -= 1;
        let slot = &mut self.slots[place as usize];
        let Slot::Waited(mut bytes, waker) = std::mem::replace(slot, Slot::Free) else {
            self.free.push(place);
            return false;
        };
        *slot = Slot::Ended(match usize::try_from(result) {
            Ok(count) => {
                bytes.len = count.min(bytes.layout.size());
                Ok(bytes)
            }
            Err(_) => Err(io::Error::from_raw_os_error(-result)),
        });
        waker.wake();
        true
    }

    fn begin(&mut self, read: &Read<'_>, waker: Waker) -> u32 {
        let place = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot::Free);
            u32::try_from(self.slots.len() - 1).expect("each read has a task")
        });
        let bytes = ReadBytes::new(read.layout);
        let len = u32::try_from(read.layout.size()).expect("the read is small");
        let entry = opcode::Read::new(read.file, bytes.start.as_ptr(), len).offset(read.offset);
        self.queued.push_back(entry.build().user_data(TAG | u64::from(place)));
        self.slots[place as usize] = Slot::Waited(bytes, waker);
        self.open += 1;
        place
    }

    /// Takes the result of a read, or else leaves `waker` for it and gives the previous one back.
    fn take(&mut self, place: u32, waker: &mut Waker) -> Option<io::Result<ReadBytes>> {
        let slot = &mut self.slots[place as usize];
        if let Slot::Waited(_, known) = slot {
            std::mem::swap(known, waker);
            return None;
        }
        let Slot::Ended(result) = std::mem::replace(slot, Slot::Free) else {
            unreachable!("a read is not polled after its end")
        };
        self.free.push(place);
        Some(result)
    }

    /// Gives up a read. One that is still queued is never submitted: its file may be closed now.
    fn abandon(&mut self, place: u32) -> Option<Waker> {
        let is_own = |entry: &squeue::Entry| entry.get_user_data() == TAG | u64::from(place);
        let slot = self.slots.get_mut(place as usize)?;
        let Slot::Waited(bytes, waker) = std::mem::replace(slot, Slot::Free) else {
            self.free.push(place);
            return None;
        };
        *slot = Slot::Abandoned(bytes);
        if let Some(queued) = self.queued.iter().position(is_own) {
            self.queued.remove(queued);
            self.complete(place, -libc::ECANCELED);
        }
        Some(waker)
    }
}

impl Drop for Reads {
    /// Leaks the buffers that the kernel may still use: closing a ring does not wait for them.
    fn drop(&mut self) {
        let is_open = |slot: &Slot| matches!(slot, Slot::Waited(..) | Slot::Abandoned(_));
        self.slots.drain(..).filter(is_open).for_each(std::mem::forget);
    }
}

/// A read that begins when it is first polled. The thread's executor must use one ring.
pub(crate) struct Read<'a> {
    file: types::Fd,
    offset: u64,
    layout: Layout,
    place: Option<u32>,
    /// It borrows the file, and stays on the thread of its ring.
    open_file: PhantomData<(BorrowedFd<'a>, *const ())>,
}

impl<'a> Read<'a> {
    /// Reads at `offset` into new memory with this layout, which is not empty.
    pub(crate) fn new(file: BorrowedFd<'a>, offset: u64, layout: Layout) -> Self {
        let file = types::Fd(file.as_raw_fd());
        Self { file, offset, layout, place: None, open_file: PhantomData }
    }
}

impl Future for Read<'_> {
    type Output = io::Result<ReadBytes>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        // No waker is dropped while the ring is borrowed: it may own a future, and its reads.
        let (mut waker, mut result) = (context.waker().clone(), None);
        match self.place {
            Some(place) => with_ring(|ring| result = ring.reads.take(place, &mut waker)),
            None => with_ring(|ring| self.place = Some(ring.reads.begin(&self, waker))),
        }
        self.place = self.place.filter(|_| result.is_none());
        result.map_or(Poll::Pending, Poll::Ready)
    }
}

impl Drop for Read<'_> {
    fn drop(&mut self) {
        if let Some(place) = self.place {
            let mut waker = None;
            with_ring(|ring| waker = ring.reads.abandon(place));
            drop(waker);
        }
    }
}
