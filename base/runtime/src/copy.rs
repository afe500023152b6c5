//! A copy out of a buffer that begins at a page.

use std::mem::MaybeUninit;
use std::rc::Rc;

/// glibc copies more than about so many bytes with `rep movsb`. AMD's processors take over 20 times
/// as long for that if the target lies a few bytes further into its page than the source. An `Rc`
/// of about a page does, because its counts come first.
const PIECE_BYTES: usize = 2048;

/// The same as `Rc::from`.
pub fn shared_copy(bytes: &[u8]) -> Rc<[u8]> {
    let mut copy = SharedCopy::new(bytes.len());
    copy.append(bytes);
    copy.finish()
}

/// The same in parts, so that a task can yield between them.
pub struct SharedCopy {
    bytes: Rc<[MaybeUninit<u8>]>,
    filled: usize,
}

impl SharedCopy {
    /// Allocates `len` bytes without touching them.
    #[inline]
    pub fn new(len: usize) -> Self {
        Self { bytes: Rc::new_uninit_slice(len), filled: 0 }
    }

    /// Copies the next part.
    ///
    /// # Panics
    /// If it does not fit.
    #[inline]
    pub fn append(&mut self, part: &[u8]) {
        let bytes = Rc::get_mut(&mut self.bytes).expect("nobody else has it");
        let target = &mut bytes[self.filled..][..part.len()];
        for (to, from) in target.chunks_mut(PIECE_BYTES).zip(part.chunks(PIECE_BYTES)) {
            to.write_copy_of_slice(from);
        }
        self.filled += part.len();
    }

    /// Returns the copy.
    ///
    /// # Panics
    /// If a part is missing.
    #[inline]
    pub fn finish(self) -> Rc<[u8]> {
        assert_eq!(self.filled, self.bytes.len(), "all parts were appended");
        // SAFETY: `append` has written the first `filled` bytes, which are all of them.
        unsafe { self.bytes.assume_init() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_length_is_copied_whole() {
        let bytes: Vec<u8> = (0..=250).cycle().take(2 * PIECE_BYTES + 2).collect();
        for len in 0..=bytes.len() {
            assert_eq!(*shared_copy(&bytes[..len]), bytes[..len]);
        }
    }
}
