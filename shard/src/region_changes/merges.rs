//! What a core keeps of the merges in which its regions take part.

use crate::replica::feed::Tails;
use pinion_engine::StagedMerge;
use pinion_types::RegionId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

#[derive(Default)]
pub(crate) struct MergesUnderWay {
    /// The sources whose merges a task of this core coordinates.
    pub(super) coordinated: RefCell<BTreeSet<RegionId>>,
    /// The staged tables that this core has to remove when their merges are over.
    pub(super) staged: RefCell<Vec<StagedMerge>>,
    /// The ends of the logs that merges have removed.
    pub(super) tails: Tails,
    /// The merges that leaders on this core have applied, and those that they have rolled back.
    pub(super) merged: Cell<u64>,
    pub(super) rolled_back: Cell<u64>,
}

impl MergesUnderWay {
    /// Takes over the staged tables that the start has found.
    pub(crate) fn set_staged(&self, staged: Vec<StagedMerge>) {
        self.staged.replace(staged);
    }

    pub(crate) fn tails(&self) -> &Tails {
        &self.tails
    }

    pub(crate) fn merged(&self) -> u64 {
        self.merged.get()
    }

    pub(crate) fn rolled_back(&self) -> u64 {
        self.rolled_back.get()
    }
}
