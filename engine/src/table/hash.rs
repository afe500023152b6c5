//! The hash of a key that filters are made of. It is part of the file format: changing it needs a
//! new format version.
//!
//! Folded multiplication over 16 bytes at a time, as in wyhash and foldhash; about 3 ns for a key
//! of 18 bytes. It does not withstand an adversary: who chooses keys to collide makes lookups of
//! absent keys read a block, nothing worse.

const SEED: u64 = 0x243f_6a88_85a3_08d3;
const LEFT: u64 = 0x1319_8a2e_0370_7344;
const RIGHT: u64 = 0xa409_3822_299f_31d0;
const FINAL: u64 = 0x9e37_79b9_7f4a_7c15;

/// The hash of a tree key, to be computed once for a lookup in any number of tables.
pub fn hash_key(key: &[u8]) -> u64 {
    let mut state = SEED ^ (key.len() as u64).wrapping_mul(FINAL);
    let (pairs, rest) = key.as_chunks::<16>();
    for pair in pairs {
        let (left, right) = halves(*pair);
        state = fold(left ^ state ^ LEFT, right ^ RIGHT);
    }
    if !rest.is_empty() {
        let mut last = [0; 16];
        for (to, from) in last.iter_mut().zip(rest) {
            *to = *from;
        }
        let (left, right) = halves(last);
        state = fold(left ^ state ^ RIGHT, right ^ LEFT);
    }
    fold(state, FINAL)
}

fn halves(pair: [u8; 16]) -> (u64, u64) {
    let both = u128::from_le_bytes(pair);
    (low(both), low(both >> 64))
}

/// Both halves of the product, one over the other.
#[inline]
pub(crate) fn fold(left: u64, right: u64) -> u64 {
    let product = u128::from(left) * u128::from(right);
    low(product) ^ low(product >> 64)
}

#[expect(clippy::cast_possible_truncation, reason = "the low half is what is wanted")]
fn low(both: u128) -> u64 {
    both as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_is_what_files_were_written_with() {
        assert_eq!(hash_key(b""), 16_250_260_098_581_018_180);
        assert_eq!(hash_key(b"\0rk000000000000042"), 13_586_096_970_940_592_815);
    }

    #[test]
    fn keys_that_differ_in_trailing_zeros_hash_apart() {
        assert_ne!(hash_key(b"a"), hash_key(b"a\0"));
        assert_ne!(hash_key(&[0; 15]), hash_key(&[0; 16]));
    }
}
