//! Checks of the engine's invariants: those of its parts, and those between the log and the trees.

use super::{Engine, OpenRegion};

impl Engine {
    /// Panics if the engine breaks an invariant. It reads no file.
    #[inline]
    pub fn check_invariants(&self) {
        self.0.log.check_invariants();
        self.0.cache.check_invariants();
        for (id, region) in &*self.0.regions.borrow() {
            assert_eq!(region.id, *id, "a region is listed under its own id");
            region.tree.check_invariants();
            // A structural step changes the log first, and the tree when that is durable.
            if !region.is_held() {
                self.check_log_of(region);
            }
        }
    }

    #[inline]
    fn check_log_of(&self, region: &OpenRegion) {
        let id = region.id;
        let log = &self.0.log;
        assert!(
            log.released_through(id) <= region.tree.flushed().0,
            "region {id}: the log keeps each entry until the tree has flushed it"
        );
        assert!(
            region.tree.applied().0 <= log.last_index(id),
            "region {id}: a tree has no entry that the log was not given"
        );
    }
}
