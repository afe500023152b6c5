//! A cheap test for data that zstd shrinks although it has no repetitions.
//!
//! Digests in hexadecimal, decimal numbers and base64 use few of the 256 bytes. LZ4 only finds
//! repetitions, but zstd also gives frequent bytes short codes. The number of different bytes in a
//! sample tells such data from that which is random, encrypted or compressed already:
//!
//! | bits of entropy in a byte | different bytes among 128 |
//! | --- | --- |
//! | 4 (hexadecimal) | 16 |
//! | 6 (base64) | 55 |
//! | 6.6 (printable ASCII) | 70 |
//! | 7, at which zstd saves too little | 81 |
//! | 8 | 101, with a standard deviation of 4 |
//!
//! A wrong answer costs the time of one compression, or leaves one part as it is.

const SAMPLE_LEN: u64 = 128;
const DIFFERENT_MAX: u8 = 74;
/// The test for text looks at so many bytes, of which so many need not be ASCII.
const GLANCE_LEN: u64 = 24;
const OTHERS_MAX: usize = 4;
/// The golden ratio in parts of 2^32. Its multiples spread evenly over the part, and unlike a fixed
/// step they do not follow the length of its records.
const GOLDEN: u64 = 0x9e37_79b9;

/// Whether a sample of the part has few different bytes. A short part is never worth zstd's tables.
pub(super) fn has_few_bytes(part: &[u8]) -> bool {
    if (part.len() as u64) < 2 * SAMPLE_LEN {
        return false;
    }
    let mut seen = [0_u8; 256];
    for number in 0..SAMPLE_LEN {
        let byte = part.get(offset(number, part));
        if let Some(seen) = byte.and_then(|byte| seen.get_mut(usize::from(*byte))) {
            *seen = 1;
        }
    }
    seen.into_iter().fold(0, u8::wrapping_add) <= DIFFERENT_MAX
}

/// Whether the part looks like text. This test is cheap enough for each part of a pause.
pub(super) fn is_mostly_ascii(part: &[u8]) -> bool {
    let bytes = (0..GLANCE_LEN).filter_map(|number| part.get(offset(number, part)));
    bytes.filter(|byte| !byte.is_ascii()).count() <= OTHERS_MAX
}

/// Where a sample's byte is.
fn offset(number: u64, part: &[u8]) -> usize {
    let fraction = (number * GOLDEN) & u64::from(u32::MAX);
    usize::try_from((fraction * part.len() as u64) >> u32::BITS).unwrap_or(0)
}
