//! Tests all bytes of a key or a value with vector instructions.
//!
//! `memchr` knows no ranges of bytes, and its call costs more than the test of a short key.

/// Whether `is_wanted` holds for any byte. It should be a few comparisons.
#[inline]
pub fn has_byte(bytes: &[u8], is_wanted: impl Fn(u8) -> bool) -> bool {
    // A block has no early exit, so that it is vectorised.
    let is_in = |block: &[u8]| block.iter().fold(false, |found, &byte| found | is_wanted(byte));
    // The last block overlaps the one before it, which saves a loop over the remaining bytes.
    if let Some(last) = bytes.last_chunk::<16>() {
        bytes.as_chunks::<16>().0.iter().any(|block| is_in(block)) || is_in(last)
    } else if let (Some(first), Some(last)) = (bytes.first_chunk::<8>(), bytes.last_chunk()) {
        is_in([*first, *last].as_flattened())
    } else {
        is_in(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_is_found_at_each_position_of_each_length() {
        for length in 0..70 {
            let bytes: Vec<u8> = (0..length).collect();
            for wanted in 0..=length {
                assert_eq!(has_byte(&bytes, |byte| byte == wanted), wanted < length);
            }
        }
    }
}
