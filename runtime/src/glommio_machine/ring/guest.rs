//! A ring as glommio sees it: the memory of io_uring_setup(2), with no kernel behind it.

use memmap2::{MmapOptions, MmapRaw};
use rustix::fs::{MemfdFlags, memfd_create};
use std::collections::VecDeque;
use std::ffi::c_void;
use std::fs::File;
use std::io;
use std::mem::{MaybeUninit, offset_of};
use std::os::fd::{AsRawFd, IntoRawFd, RawFd};
use std::sync::atomic::{AtomicU32, Ordering};

/// Where a ring's memory is mapped from; linux/io_uring.h.
const QUEUES_AT: u64 = 0;
const SUBMISSIONS_AT: u64 = 0x1000_0000;
/// `features`: one mapping holds both queues, and no completion is lost.
const SINGLE_MMAP: u32 = 1 << 0;
const NODROP: u32 = 1 << 1;
/// Flag of the submission queue: there are completions that its other queue had no room for.
const HAS_OVERFLOWN: u32 = 1 << 1;
/// A ring has room for twice as many completions as for submissions, as the kernel's have.
const COMPLETIONS_EACH: u32 = 2;

/// `struct io_uring_params`.
#[repr(C)]
pub(super) struct Parameters {
    submissions: u32,
    completions: u32,
    pub(super) flags: u32,
    thread: [u32; 2],
    features: u32,
    descriptor: u32,
    reserved: [u32; 3],
    submission_queue: Offsets,
    completion_queue: Offsets,
}

/// `struct io_sqring_offsets` and `struct io_cqring_offsets`: the last two differ.
#[repr(C)]
struct Offsets {
    head: u32,
    tail: u32,
    mask: u32,
    entries: u32,
    /// Flags, or the count of lost completions.
    fifth: u32,
    /// The count of refused submissions, or the completions themselves.
    sixth: u32,
    /// The submissions' order, or flags.
    seventh: u32,
    reserved: [u32; 3],
}

/// `struct io_uring_sqe`.
#[repr(C)]
#[derive(Clone, Copy)]
pub(super) struct Submission {
    pub(super) operation: u8,
    pub(super) flags: u8,
    priority: u16,
    pub(super) descriptor: RawFd,
    pub(super) offset: u64,
    pub(super) address: u64,
    len: u32,
    operation_flags: u32,
    pub(super) user_data: u64,
    rest: [u64; 3],
}

/// `struct io_uring_cqe`.
#[repr(C)]
#[derive(Clone, Copy)]
pub(super) struct Completion {
    pub(super) user_data: u64,
    pub(super) result: i32,
    pub(super) flags: u32,
}

/// The words at the beginning of the queues' memory. After them come the completions, and then the
/// submissions' order.
#[repr(C)]
struct Words {
    submission_head: AtomicU32,
    submission_tail: AtomicU32,
    submission_mask: AtomicU32,
    submission_entries: AtomicU32,
    submission_flags: AtomicU32,
    submissions_refused: AtomicU32,
    completion_head: AtomicU32,
    completion_tail: AtomicU32,
    completion_mask: AtomicU32,
    completion_entries: AtomicU32,
    completions_lost: AtomicU32,
    completion_flags: AtomicU32,
}

/// One ring of glommio's.
pub(super) struct GuestRing {
    /// What glommio knows the ring by. It closes it.
    descriptor: RawFd,
    /// Tells the ring's memory from what may have its descriptor's number later.
    identity: (libc::dev_t, libc::ino_t),
    queues: MmapRaw,
    submissions: MmapRaw,
    entries: u32,
    /// Completions that the ring had no room for.
    overflow: VecDeque<Completion>,
}

impl GuestRing {
    /// A ring for `entries` submissions; tells `parameters` where everything lies.
    pub(super) fn new(entries: u32, parameters: &mut Parameters) -> io::Result<Self> {
        let entries = entries.next_power_of_two();
        let completions = entries * COMPLETIONS_EACH;
        let number = |offset: usize| u32::try_from(offset).map_err(io::Error::other);
        let order_at = Self::order_at(entries);
        let queues_len = order_at + entries as usize * size_of::<u32>();
        let submissions_len = entries as usize * size_of::<Submission>();

        let memory = File::from(memfd_create("ring", MemfdFlags::CLOEXEC)?);
        memory.set_len(SUBMISSIONS_AT + submissions_len as u64)?;
        let map = |offset, len| MmapOptions::new().offset(offset).len(len).map_raw(&memory);
        let ring = Self {
            queues: map(QUEUES_AT, queues_len)?,
            submissions: map(SUBMISSIONS_AT, submissions_len)?,
            entries,
            overflow: VecDeque::new(),
            descriptor: memory.as_raw_fd(),
            identity: identity(memory.as_raw_fd())?,
        };
        let words = ring.words();
        words.submission_mask.store(entries - 1, Ordering::Relaxed);
        words.submission_entries.store(entries, Ordering::Relaxed);
        words.completion_mask.store(completions - 1, Ordering::Relaxed);
        words.completion_entries.store(completions, Ordering::Relaxed);

        parameters.submissions = entries;
        parameters.completions = completions;
        parameters.features = SINGLE_MMAP | NODROP;
        parameters.submission_queue = Offsets {
            head: number(offset_of!(Words, submission_head))?,
            tail: number(offset_of!(Words, submission_tail))?,
            mask: number(offset_of!(Words, submission_mask))?,
            entries: number(offset_of!(Words, submission_entries))?,
            fifth: number(offset_of!(Words, submission_flags))?,
            sixth: number(offset_of!(Words, submissions_refused))?,
            seventh: number(order_at)?,
            reserved: [0; 3],
        };
        parameters.completion_queue = Offsets {
            head: number(offset_of!(Words, completion_head))?,
            tail: number(offset_of!(Words, completion_tail))?,
            mask: number(offset_of!(Words, completion_mask))?,
            entries: number(offset_of!(Words, completion_entries))?,
            fifth: number(offset_of!(Words, completions_lost))?,
            sixth: number(size_of::<Words>())?,
            seventh: number(offset_of!(Words, completion_flags))?,
            reserved: [0; 3],
        };
        // From here on the C library owns the descriptor.
        let _ = memory.into_raw_fd();
        Ok(ring)
    }

    /// Where the submissions' order lies: after the completions.
    fn order_at(entries: u32) -> usize {
        size_of::<Words>() + (entries * COMPLETIONS_EACH) as usize * size_of::<Completion>()
    }

    pub(super) fn descriptor(&self) -> RawFd {
        self.descriptor
    }

    pub(super) fn entries(&self) -> u32 {
        self.entries
    }

    /// Whether glommio has not closed it.
    pub(super) fn is_open(&self) -> bool {
        identity(self.descriptor).is_ok_and(|found| found == self.identity)
    }

    fn words(&self) -> &Words {
        // SAFETY: the mapping begins with the words, and atomics may be written to by others.
        unsafe { &*at::<Words>(&self.queues, 0) }
    }

    /// Takes the next submission.
    pub(super) fn take(&mut self) -> Option<Submission> {
        let words = self.words();
        let head = words.submission_head.load(Ordering::Relaxed);
        if head == words.submission_tail.load(Ordering::Acquire) {
            return None;
        }
        let turn = (head & (self.entries - 1)) as usize;
        let order = at::<u32>(&self.queues, Self::order_at(self.entries));
        // SAFETY: `turn` is below `entries`, which is how many numbers lie there.
        let index = unsafe { order.add(turn).read() } & (self.entries - 1);
        let submissions = at::<Submission>(&self.submissions, 0);
        // SAFETY: `index` is below `entries`, which is how many submissions lie there. Any bytes
        // are a submission.
        let submission = unsafe { submissions.add(index as usize).read() };
        words.submission_head.store(head.wrapping_add(1), Ordering::Release);
        Some(submission)
    }

    /// How many completions glommio has not taken yet.
    pub(super) fn completed(&self) -> u32 {
        let words = self.words();
        let tail = words.completion_tail.load(Ordering::Relaxed);
        tail.wrapping_sub(words.completion_head.load(Ordering::Acquire))
    }

    /// Gives glommio a completion; it waits here if the ring is full.
    pub(super) fn complete(&mut self, completion: Completion) {
        if !self.overflow.is_empty() || !self.put(completion) {
            self.overflow.push_back(completion);
            self.words().submission_flags.store(HAS_OVERFLOWN, Ordering::Release);
        }
    }

    /// Gives glommio the completions that there was no room for.
    pub(super) fn flush_overflow(&mut self) {
        while let Some(&completion) = self.overflow.front() {
            if !self.put(completion) {
                return;
            }
            self.overflow.pop_front();
            if self.overflow.is_empty() {
                self.words().submission_flags.store(0, Ordering::Release);
            }
        }
    }

    /// Writes a completion into the ring; false if there is no room.
    fn put(&mut self, completion: Completion) -> bool {
        let room = self.entries * COMPLETIONS_EACH;
        if self.completed() >= room {
            return false;
        }
        let tail = self.words().completion_tail.load(Ordering::Relaxed);
        let completions = at::<Completion>(&self.queues, size_of::<Words>());
        // SAFETY: the index is below `room`, which is how many completions lie there, and glommio
        // reads none that the tail does not include.
        unsafe { completions.add((tail & (room - 1)) as usize).write(completion) };
        self.words().completion_tail.store(tail.wrapping_add(1), Ordering::Release);
        true
    }
}

/// The device and the inode of the file that has this number now. The number may be closed, so it
/// must not become a `BorrowedFd`.
fn identity(descriptor: RawFd) -> io::Result<(libc::dev_t, libc::ino_t)> {
    let mut status = MaybeUninit::uninit();
    // SAFETY: fstat(2) takes any number and changes no file. It fills `status` if it succeeds.
    let status = unsafe {
        match libc::fstat(descriptor, status.as_mut_ptr()) {
            0 => status.assume_init(),
            _ => return Err(io::Error::last_os_error()),
        }
    };
    Ok((status.st_dev, status.st_ino))
}

/// A pointer to the `T` at `offset` of a mapping.
fn at<T>(memory: &MmapRaw, offset: usize) -> *mut T {
    assert!(offset < memory.len(), "{offset} is outside of the ring's memory");
    let pointer = memory.as_mut_ptr().wrapping_add(offset).cast::<c_void>().cast::<T>();
    assert!(pointer.is_aligned(), "nothing of this type lies at {offset}");
    pointer
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::fd::{FromRawFd, OwnedFd};

    #[test]
    fn a_ring_is_closed_if_its_number_is_free_or_names_another_file() {
        // SAFETY: the parameters are only numbers.
        let ring = GuestRing::new(8, &mut unsafe { std::mem::zeroed() }).unwrap();
        // SAFETY: the ring has given its descriptor away.
        let mut descriptor = unsafe { OwnedFd::from_raw_fd(ring.descriptor()) };
        assert!(ring.is_open());
        let other = memfd_create("other", MemfdFlags::CLOEXEC).unwrap();
        rustix::io::dup2(other, &mut descriptor).unwrap();
        assert!(!ring.is_open());
        drop(descriptor);
        assert!(!ring.is_open());
    }
}
