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
/// The golden ratio in parts of 2^32. Its multiples spread evenly over the part, and unlike a fixed
/// step they do not follow the length of its records.
const GOLDEN: u64 = 0x9e37_79b9;

/// Whether a sample of the part has few different bytes. A short part is never worth zstd's tables.
pub(super) fn has_few_bytes(part: &[u8]) -> bool {
    let len = part.len() as u64;
    if len < 2 * SAMPLE_LEN {
        return false;
    }
    let mut seen = [0_u8; 256];
    for number in 0..SAMPLE_LEN {
        let fraction = (number * GOLDEN) & u64::from(u32::MAX);
        let place = usize::try_from((fraction * len) >> u32::BITS).unwrap_or(0);
        if let Some(seen) = part.get(place).and_then(|byte| seen.get_mut(usize::from(*byte))) {
            *seen = 1;
        }
    }
    seen.into_iter().fold(0, u8::wrapping_add) <= DIFFERENT_MAX
}
