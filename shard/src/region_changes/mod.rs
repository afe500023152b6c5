//! Changes of a region's range or location: opening and deleting peers, splits, merges, moves
//! between cores, and snapshots for other stores.

pub(crate) mod core_moves;
pub(crate) mod departures;
pub(crate) mod load;
pub(crate) mod load_splits;
pub(crate) mod merge;
pub(crate) mod merges;
mod peers;
pub(crate) mod recover;
pub(crate) mod relocate;
mod slow_entries;
mod snapshot_pace;
mod snapshot_receive;
mod snapshot_send;
mod snapshot_stream;
mod split;
mod split_check;
pub(crate) mod split_flush;
pub(crate) mod transfer_limits;
pub(crate) mod transfers;

use crate::cluster::ClusterState;
use crate::core::Core;
use crate::proposals::Proposer;
use crate::reads::Reads;
use departures::Departures;
use load::LoadState;
use merges::MergesUnderWay;
use split_check::SplitFailures;
use std::cell::Cell;
use std::ops::Deref;
use std::rc::Rc;
use transfers::SnapshotTransfers;

/// A handle to the splits, merges, moves and snapshots of a core.
#[derive(Clone)]
pub(crate) struct RegionChanges(Rc<Inner>);

pub(crate) struct Inner {
    core: Core,
    reads: Reads,
    proposer: Proposer,
    cluster: ClusterState,
    snapshots: SnapshotTransfers,
    merges: MergesUnderWay,
    departures: Departures,
    load: LoadState,
    /// How many regions this core has split because of their size.
    size_splits: Cell<u64>,
    split_failures: SplitFailures,
}

impl Deref for RegionChanges {
    type Target = Inner;

    #[inline]
    fn deref(&self) -> &Inner {
        &self.0
    }
}

impl RegionChanges {
    pub(crate) fn new(
        core: &Core,
        reads: &Reads,
        proposer: &Proposer,
        cluster: &ClusterState,
    ) -> Self {
        let inner = Rc::new(Inner {
            core: core.clone(),
            reads: reads.clone(),
            proposer: proposer.clone(),
            cluster: cluster.clone(),
            snapshots: SnapshotTransfers::default(),
            merges: MergesUnderWay::default(),
            departures: Departures::default(),
            load: LoadState::default(),
            size_splits: Cell::default(),
            split_failures: SplitFailures::default(),
        });
        cluster.set_merge_participant(Rc::<Inner>::downgrade(&inner));
        Self(inner)
    }

    pub(crate) fn snapshots(&self) -> &SnapshotTransfers {
        &self.snapshots
    }

    pub(crate) fn merges(&self) -> &MergesUnderWay {
        &self.merges
    }

    pub(crate) fn departures(&self) -> &Departures {
        &self.departures
    }

    pub(crate) fn load(&self) -> &LoadState {
        &self.load
    }

    pub(crate) fn size_splits(&self) -> u64 {
        self.size_splits.get()
    }
}
