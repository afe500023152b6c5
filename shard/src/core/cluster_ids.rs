//! The ids that change when a cluster goes on without stores that are lost.

use std::cell::Cell;

pub(crate) struct ClusterIds {
    cluster: Cell<u64>,
    floor: Cell<u64>,
}

impl ClusterIds {
    pub(crate) fn new(cluster: u64) -> Self {
        Self { cluster: Cell::new(cluster), floor: Cell::default() }
    }

    /// The cluster's own id.
    pub(crate) fn cluster(&self) -> u64 {
        self.cluster.get()
    }

    /// No id below this one is given out. It is not 0 if the cluster has gone on without a majority
    /// since this store began: the cluster metadata may lack what was written last.
    pub(crate) fn floor(&self) -> u64 {
        self.floor.get()
    }

    /// Takes the ids of a recovery, and returns whether the cluster's id has changed.
    pub(crate) fn renew(&self, cluster: u64, floor: u64) -> bool {
        self.floor.set(self.floor.get().max(floor));
        self.cluster.replace(cluster) != cluster
    }
}
