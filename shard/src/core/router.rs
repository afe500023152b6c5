//! Where each region of this store is: its key range, and the core that works on it.
//!
//! Every core has a copy, and changes travel by mailbox, so a copy can be behind for a moment. A
//! core that gets a call for a region that it no longer has says so, and the caller looks again.

use pinion_types::{CoreId, HasRegion, Region, RegionMap};

/// The store's regions by their first key.
pub(crate) type Router = RegionMap<Route>;

/// A region and its core.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The region, with its range and epoch.
    pub region: Region,
    /// The core that works on it.
    pub core: CoreId,
    /// The number of times that the region has moved to another core. Of two routes with the same
    /// epoch, the one with the higher generation is newer.
    pub generation: u64,
}

impl HasRegion for Route {
    fn region(&self) -> &Region {
        &self.region
    }

    fn revision(&self) -> u64 {
        self.generation
    }
}
