//! How many connections a store may have open, on all of its cores together.
//!
//! Each takes a file descriptor, and so do the log's segments and the tables. Without a bound, idle
//! connections would leave none for these, and no write could be stored.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// One in so many file descriptors is kept for the store's own files.
const RESERVE_PART: u64 = 4;

/// The places that all cores of a store share.
#[derive(Clone, Debug)]
pub struct Places {
    taken: Arc<AtomicU64>,
    max: u64,
}

impl Places {
    /// Places for the connections of a process that may have `open_files_max` files open.
    pub fn new(open_files_max: u64) -> Self {
        Self { taken: Arc::default(), max: open_files_max - open_files_max / RESERVE_PART }
    }

    /// A place, if one is free.
    pub(crate) fn take(&self) -> Option<Place> {
        let more = |taken| (taken < self.max).then_some(taken + 1);
        let taken = self.taken.fetch_update(Ordering::Relaxed, Ordering::Relaxed, more);
        taken.ok().map(|_| Place(self.taken.clone()))
    }
}

/// A connection's place, until it is dropped.
#[derive(Debug)]
pub(crate) struct Place(Arc<AtomicU64>);

impl Drop for Place {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quarter_of_the_descriptors_is_kept_from_the_connections_of_all_cores() {
        let places = Places::new(16);
        let other_core = places.clone();
        let mut taken: Vec<_> = (0..6).map_while(|_| places.take()).collect();
        taken.extend((0..9).map_while(|_| other_core.take()));
        assert_eq!(taken.len(), 12);
        taken.pop();
        assert!(places.take().is_some());
    }
}
