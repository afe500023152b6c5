//! The lowest id that the cluster may give out.

use std::cell::Cell;

/// It is 0 unless the cluster has gone on without a majority since this store began. The cluster
/// metadata may then lack what was written last.
#[derive(Default)]
pub(crate) struct IdFloor(Cell<u64>);

impl IdFloor {
    pub(crate) fn floor(&self) -> u64 {
        self.0.get()
    }

    pub(crate) fn raise(&self, floor: u64) {
        self.0.set(self.floor().max(floor));
    }
}
