//! The reports of a store about itself. This part reads all others, and none of them reads it.
//!
//! - `report`: the metrics of a core; `health`: the health of the cluster as this store sees it;
//! - `probes`: the store's checks of its cores and its disk;
//! - `events`: the changes that go to the log;
//! - `memory`: the shares of a core's memory, and the cache's budget that follows from them.

pub(crate) mod events;
pub(crate) mod health;
pub(crate) mod memory;
pub(crate) mod probes;
pub(crate) mod report;

use crate::cluster::ClusterState;
use crate::core::Core;
use crate::core::survey::Survey;
use crate::driver::Driver;
use crate::frontend::Frontend;
use crate::reads::Reads;
use crate::region_changes::RegionChanges;
use memory::Memory;
use pinion_types::StoreId;
use std::cell::RefCell;
use std::ops::Deref;
use std::rc::Rc;

/// A handle to a core's reports about itself.
#[derive(Clone)]
pub(crate) struct Monitor(Rc<Inner>);

pub(crate) struct Inner {
    core: Core,
    reads: Reads,
    cluster: ClusterState,
    changes: RegionChanges,
    driver: Driver,
    frontend: Frontend,
    memory: Memory,
    /// The regions that this core leads, each with the stores that do not answer.
    led: RefCell<Survey<Vec<StoreId>>>,
}

impl Deref for Monitor {
    type Target = Inner;

    #[inline]
    fn deref(&self) -> &Inner {
        &self.0
    }
}

impl Monitor {
    pub(crate) fn new(
        core: &Core,
        reads: &Reads,
        cluster: &ClusterState,
        changes: &RegionChanges,
        driver: &Driver,
        frontend: &Frontend,
    ) -> Self {
        Self(Rc::new(Inner {
            core: core.clone(),
            reads: reads.clone(),
            cluster: cluster.clone(),
            changes: changes.clone(),
            driver: driver.clone(),
            frontend: frontend.clone(),
            memory: Memory::default(),
            led: RefCell::default(),
        }))
    }
}
