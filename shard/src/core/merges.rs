//! What a core keeps of the merges in which its regions take part, and as the scheduler.

use crate::replica::feed::Tails;
use pinion_engine::StagedMerge;
use pinion_scheduler::merge::MergePlanner;
use pinion_types::{RegionId, StoreId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

#[derive(Default)]
pub(crate) struct MergesUnderWay {
    /// The sources whose merges a task of this core coordinates.
    pub(crate) coordinated: RefCell<BTreeSet<RegionId>>,
    /// The staged tables that this core has to remove when their merges are over.
    pub(crate) staged: RefCell<Vec<StagedMerge>>,
    /// The ends of the logs that merges have removed.
    pub(crate) tails: Tails,
    /// The merges that leaders on this core have applied, and those that they have rolled back.
    pub(crate) merged: Cell<u64>,
    pub(crate) rolled_back: Cell<u64>,
}

/// What the scheduler of one term knows for merges.
#[derive(Default)]
pub(crate) struct ScheduledMerges {
    pub(crate) planner: MergePlanner,
    pub(crate) has_read_borders: bool,
    /// The stores that have shown that they know merges.
    pub(crate) known_by: BTreeSet<StoreId>,
}
