//! Aligned memory that can move to a file thread and back.

use crate::fs::ALIGNMENT;

/// Whole blocks, at an address that suits direct I/O.
pub(crate) struct Buffer(Box<[AlignedBlock]>);

#[derive(Clone)]
#[repr(C, align(4096))]
struct AlignedBlock([u8; ALIGNMENT]);

const _: () =
    assert!(align_of::<AlignedBlock>() == ALIGNMENT && size_of::<AlignedBlock>() == ALIGNMENT);

/// Zeroed blocks that hold `len` bytes.
pub(crate) fn buffer(len: usize) -> Buffer {
    Buffer(vec![AlignedBlock([0; ALIGNMENT]); len.div_ceil(ALIGNMENT)].into())
}

impl Buffer {
    pub(crate) fn as_bytes(&self) -> &[u8] {
        // SAFETY: the blocks are initialised bytes without padding.
        unsafe { std::slice::from_raw_parts(self.0.as_ptr().cast(), size_of_val(&*self.0)) }
    }

    pub(crate) fn as_bytes_mut(&mut self) -> &mut [u8] {
        let len = size_of_val(&*self.0);
        // SAFETY: the blocks are initialised bytes without padding, and any bytes are valid there.
        unsafe { std::slice::from_raw_parts_mut(self.0.as_mut_ptr().cast(), len) }
    }
}
