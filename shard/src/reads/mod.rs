//! The resources that the reads of a core share, and the checks that make a read linearizable.
//!
//! - `quorum`, `read_rounds`: a leader confirms its term, once for all reads that wait;
//! - `snapshots`: a round also confirms later reads at earlier timestamps;
//! - `disk_reads`: which calls may read from disk;
//! - `cold_gets`, `small_reads`: the gets that read small blocks;
//! - `raw_cursors`: the views of regions that backups read.

pub(crate) mod cold_gets;
pub(crate) mod disk_reads;
pub(crate) mod quorum;
pub(crate) mod raw_cursors;
pub(crate) mod read_rounds;
pub(crate) mod small_reads;
mod snapshots;

use crate::core::Core;
use cold_gets::ColdGets;
use disk_reads::ReadBudgets;
use raw_cursors::RawCursors;
use read_rounds::ReadRounds;
use small_reads::SmallReads;
use snapshots::Snapshots;
use std::ops::Deref;
use std::rc::Rc;

/// A handle to the read budgets and the quorum rounds of a core.
#[derive(Clone)]
pub(crate) struct Reads(Rc<Inner>);

pub(crate) struct Inner {
    core: Core,
    budgets: ReadBudgets,
    cold_gets: ColdGets,
    small_reads: SmallReads,
    cursors: RawCursors,
    read_rounds: ReadRounds,
    snapshots: Snapshots,
}

impl Deref for Reads {
    type Target = Inner;

    #[inline]
    fn deref(&self) -> &Inner {
        &self.0
    }
}

impl Reads {
    pub(crate) fn new(core: &Core) -> Self {
        Self(Rc::new(Inner {
            core: core.clone(),
            budgets: ReadBudgets::default(),
            cold_gets: ColdGets::default(),
            small_reads: SmallReads::default(),
            cursors: RawCursors::default(),
            read_rounds: ReadRounds::default(),
            snapshots: Snapshots::default(),
        }))
    }

    pub(crate) fn budgets(&self) -> &ReadBudgets {
        &self.budgets
    }

    pub(crate) fn cold_gets(&self) -> &ColdGets {
        &self.cold_gets
    }

    pub(crate) fn small_reads(&self) -> &SmallReads {
        &self.small_reads
    }

    pub(crate) fn cursors(&self) -> &RawCursors {
        &self.cursors
    }

    /// How many rounds of quorum reads the core has begun.
    pub(crate) fn rounds_begun(&self) -> u64 {
        self.read_rounds.begun()
    }
}
