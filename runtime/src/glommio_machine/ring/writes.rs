//! Synced writes of files on the core's ring. Through glommio each takes two runs of its reactor.
//!
//! Invariant: a write keeps its file and its buffer until its completion, even if nobody waits.

use crate::glommio_machine::fs::{Buffer, File};
use futures_channel::oneshot;
use io_uring::{opcode, squeue, types};
use slab::Slab;
use std::io;
use std::os::fd::AsRawFd;

/// The highest byte of `user_data`, for all writes. The low half is the write's place.
pub(super) const TAG: u64 = 0xfb << 56;

/// Takes the buffer back, with the number of bytes that were written.
pub(super) type Written = oneshot::Sender<io::Result<(Buffer, usize)>>;

/// The writes of one ring.
#[derive(Default)]
pub(super) struct Writes(Slab<(File, Buffer, Written)>);

impl Writes {
    /// The submission of a write.
    pub(super) fn begin(
        &mut self,
        file: File,
        buffer: Buffer,
        offset: u64,
        written: Written,
    ) -> squeue::Entry {
        let descriptor = types::Fd(file.descriptor().as_raw_fd());
        let len = u32::try_from(buffer.len()).unwrap_or(u32::MAX);
        let write = opcode::Write::new(descriptor, buffer.as_bytes().as_ptr(), len).offset(offset);
        write.build().user_data(TAG | self.0.insert((file, buffer, written)) as u64)
    }

    pub(super) fn complete(&mut self, place: usize, result: i32) {
        let (_file, buffer, written) = self.0.remove(place);
        let count = usize::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result));
        drop(written.send(count.map(|count| (buffer, count))));
    }

    pub(super) fn is_idle(&self) -> bool {
        self.0.is_empty()
    }
}

impl Drop for Writes {
    /// Leaks the buffers that the kernel may still use: closing a ring does not wait for them.
    fn drop(&mut self) {
        self.0.drain().for_each(std::mem::forget);
    }
}
