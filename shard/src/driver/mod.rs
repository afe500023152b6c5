//! Drives the Raft nodes of a core: gives them ticks and messages, and does the work they return.
//!
//! - `ready_loop`: the loop that turns calls into durable, applied entries;
//! - `tick`, `receive`, `snapshots`: the input of the nodes;
//! - `copies`: what a damaged peer asks the other members;
//! - `writes`, `backlog`: the writes in flight, and the entries that followers apply later;
//! - `invariants`: the checks of debug builds;
//! - `appends`, `apply`, `loads`, `log_bound`: steps that have rules of their own.

mod appends;
mod apply;
pub(crate) mod archive;
pub(crate) mod backlog;
pub(crate) mod copies;
pub(crate) mod invariants;
mod loads;
mod log_bound;
pub(crate) mod ready_loop;
mod receive;
mod snapshots;
mod tick;
mod writes;

use crate::cluster::ClusterState;
use crate::core::Core;
use crate::proposals::Proposer;
use crate::region_changes::RegionChanges;
use backlog::Backlog;
use invariants::Checker;
use std::cell::Cell;
use std::ops::Deref;
use std::rc::Rc;
use writes::{IterationBuffers, LogWrites};

/// A handle to the core's loop.
#[derive(Clone)]
pub(crate) struct Driver(Rc<Inner>);

pub(crate) struct Inner {
    core: Core,
    proposer: Proposer,
    cluster: ClusterState,
    changes: RegionChanges,
    writes: LogWrites,
    buffers: IterationBuffers,
    backlog: Backlog,
    invariants: Checker,
    /// How often committed entries had to wait for space in the memtables.
    held_back: Cell<u64>,
}

impl Deref for Driver {
    type Target = Inner;

    #[inline]
    fn deref(&self) -> &Inner {
        &self.0
    }
}

impl Driver {
    pub(crate) fn new(
        core: &Core,
        proposer: &Proposer,
        cluster: &ClusterState,
        changes: &RegionChanges,
    ) -> Self {
        Self(Rc::new(Inner {
            core: core.clone(),
            proposer: proposer.clone(),
            cluster: cluster.clone(),
            changes: changes.clone(),
            writes: LogWrites::default(),
            buffers: IterationBuffers::default(),
            backlog: Backlog::default(),
            invariants: Checker::default(),
            held_back: Cell::default(),
        }))
    }
}
