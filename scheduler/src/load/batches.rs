//! Where a split would break atomic batches, which need all their keys in one region.
//!
//! A border between two keys is longer than the prefix that they share. So a border that is no
//! longer than the shortest shared prefix of any batch divides none. It also spares batches of the
//! same shape that were not seen: after `user7/a` and `user7/b`, those of `user8/`.
//!
//! Every atomic batch is noted, because samples would miss a rare batch among many gets. The
//! summary may forbid a harmless border.

use pinion_types::key::shared_bytes;

/// A summary of atomic batches, of constant size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AtomicBatches {
    first: Vec<u8>,
    last: Vec<u8>,
    /// The keys of each batch share a prefix of at least so many bytes.
    shared_bytes: usize,
}

impl AtomicBatches {
    /// One batch with this lowest and this highest stored key.
    pub fn new(first: Vec<u8>, last: Vec<u8>) -> Self {
        Self { shared_bytes: shared_bytes(&first, &last), first, last }
    }

    /// Adds more batches.
    pub fn add(&mut self, other: &Self) {
        self.shared_bytes = self.shared_bytes.min(other.shared_bytes);
        if other.first < self.first {
            self.first.clone_from(&other.first);
        }
        if other.last > self.last {
            self.last.clone_from(&other.last);
        }
    }

    /// Whether a region that begins at this stored key might divide one of the batches.
    pub(crate) fn may_span(&self, border: &[u8]) -> bool {
        border.len() > self.shared_bytes && *self.first < *border && *border <= *self.last
    }
}
