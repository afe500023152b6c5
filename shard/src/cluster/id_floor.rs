//! The lowest id that the cluster may give out.

use std::cell::Cell;

/// The floor is 0 unless the cluster has gone on without a majority since this store began. The
/// cluster metadata may then lack what was written last.
#[derive(Default)]
pub(crate) struct IdFloor {
    floor: Cell<u64>,
    /// The store has had regions with lower ids. If a log has lost its end, the metadata may not
    /// know that.
    first_unused: Cell<u64>,
}

impl IdFloor {
    pub(crate) fn floor(&self) -> u64 {
        self.floor.get()
    }

    pub(crate) fn raise(&self, floor: u64) {
        self.floor.set(self.floor().max(floor));
    }

    pub(crate) fn first_unused(&self) -> u64 {
        self.first_unused.get().max(self.floor())
    }

    pub(crate) fn skip_to(&self, id: u64) {
        self.first_unused.set(id);
    }
}
