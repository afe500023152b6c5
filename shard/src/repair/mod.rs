//! Finding and repairing the loss of data.
//!
//! - `log_positions`, `recovery`: a store has lost part of its log;
//! - `damage`: tables or entries of a region are damaged; `scrub` looks for that;
//! - `table_repair`: an administrator has damaged tables replaced;
//! - `files`, `small_files`: files are removed while the store runs;
//! - `no_space`: a snapshot does not fit beside the outdated replica;
//! - `lost_majority`: most voters of regions are lost for good;
//! - `state`: the records of all these. `Core` holds them, because lower parts read them too.

mod damage;
pub(crate) mod files;
pub(crate) mod log_positions;
mod lost_majority;
mod no_space;
pub(crate) mod recovery;
pub(crate) mod scrub;
mod small_files;
pub(crate) mod state;
pub(crate) mod table_repair;

use crate::cluster::ClusterState;
use crate::core::Core;
use crate::driver::Driver;
use crate::proposals::Proposer;
use crate::region_changes::RegionChanges;
use std::ops::Deref;
use std::rc::Rc;

/// A handle to the tasks that repair the replicas of a core.
#[derive(Clone)]
pub(crate) struct Repairer(Rc<Inner>);

pub(crate) struct Inner {
    core: Core,
    proposer: Proposer,
    cluster: ClusterState,
    changes: RegionChanges,
    driver: Driver,
}

impl Deref for Repairer {
    type Target = Inner;

    #[inline]
    fn deref(&self) -> &Inner {
        &self.0
    }
}

impl Repairer {
    pub(crate) fn new(
        core: &Core,

        proposer: &Proposer,
        cluster: &ClusterState,
        changes: &RegionChanges,
        driver: &Driver,
    ) -> Self {
        Self(Rc::new(Inner {
            core: core.clone(),

            proposer: proposer.clone(),
            cluster: cluster.clone(),
            changes: changes.clone(),
            driver: driver.clone(),
        }))
    }
}
