//! What a core keeps of the merges in which its regions take part.

use crate::replica::feed::Tails;
use pinion_engine::StagedMerge;
use pinion_types::RegionId;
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
