//! A copy out of a buffer that begins at a page.

use std::rc::Rc;

/// glibc copies more than about so many bytes with `rep movsb`. AMD's processors take over 20 times
/// as long for that if the target lies a few bytes further into its page than the source. An `Rc`
/// of about a page does, because its counts come first.
const PIECE_BYTES: usize = 2048;

/// The same as `Rc::from`.
#[doc(hidden)]
pub fn shared_copy(bytes: &[u8]) -> Rc<[u8]> {
    let mut copy = Rc::new_uninit_slice(bytes.len());
    let target = Rc::get_mut(&mut copy).expect("nobody else has it");
    for (to, from) in target.chunks_mut(PIECE_BYTES).zip(bytes.chunks(PIECE_BYTES)) {
        to.write_copy_of_slice(from);
    }
    // SAFETY: the pieces cover all of it.
    unsafe { copy.assume_init() }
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
