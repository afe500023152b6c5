//! Compresses a sequence of chunks, and spends little time on values that are compressed or
//! encrypted already.

use crate::format::chunk;

/// Chunks that are stored as they are before the next try, at most. Larger: more chunks stay
/// uncompressed where the kind of values changes.
const SKIPS_MAX: u32 = 15;
/// A try fails unless it saves more than one byte in so many.
const SAVES_ONE_IN: usize = 16;

#[derive(Default)]
pub(super) struct Packer {
    buffer: Vec<u8>,
    /// Chunks to skip after the next try that fails.
    backoff: u32,
    /// Chunks that are still to be skipped.
    skips: u32,
}

impl Packer {
    /// The stored form of the next chunk.
    pub(super) fn pack<'a>(&'a mut self, plain: &'a [u8]) -> &'a [u8] {
        if self.skips > 0 {
            self.skips -= 1;
            return plain;
        }
        let stored = chunk::pack(plain, &mut self.buffer);
        (self.skips, self.backoff) = match plain.len() - stored.len() > plain.len() / SAVES_ONE_IN {
            true => (0, 0),
            false => (self.backoff, SKIPS_MAX.min(2 * self.backoff + 1)),
        };
        stored
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compression_pauses_after_many_random_chunks_and_begins_again() {
        let (mut random, zeros, mut packer) = (vec![0; 4096], vec![0; 4096], Packer::default());
        fastrand::Rng::with_seed(1).fill(&mut random);
        let mut skipped_after = |count: usize| {
            (0..count).for_each(|_| assert_eq!(packer.pack(&random), random));
            (0..100).filter(|_| packer.pack(&zeros) == zeros).count()
        };
        assert!((1..=15).contains(&skipped_after(100)));
        assert_eq!(skipped_after(1), 0);
    }
}
