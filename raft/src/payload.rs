//! The data of a small entry in one allocation.
//!
//! `Bytes::copy_from_slice` allocates a second time when the result is first cloned, as the data of
//! every entry is. Slices of a shared buffer would need no allocation, but one entry that waits
//! would keep those of other groups in memory.

use bytes::Bytes;

/// The step between two sizes of allocation.
const STEP_BYTES: usize = 64;

/// Copies the data of an entry.
pub fn copy_payload(data: &[u8]) -> Bytes {
    macro_rules! by_steps {
        ($($steps:literal)*) => {
            match data.len().div_ceil(STEP_BYTES) {
                $($steps => with_count::<{ $steps * STEP_BYTES }>(data),)*
                _ => Bytes::copy_from_slice(data),
            }
        };
    }
    by_steps!(1 2 3 4 5 6 7 8 9 10 11 12)
}

/// Puts the bytes and their count of references into one allocation.
fn with_count<const BYTES: usize>(data: &[u8]) -> Bytes {
    let mut array = [0; BYTES];
    array[..data.len()].copy_from_slice(data);
    let mut bytes = Bytes::from_owner(array);
    bytes.truncate(data.len());
    bytes
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_copy_of_any_length_is_equal() {
        let data: Vec<u8> = (1..=251).cycle().take(1000).collect();
        for len in 0..data.len() {
            assert_eq!(super::copy_payload(&data[..len]), data[..len]);
        }
    }
}
