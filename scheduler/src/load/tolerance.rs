//! How uneven the load of cores may be.
//!
//! Loads and samples vary, so a store that rests just below a threshold would cross it sooner or
//! later. Therefore a wide tolerance begins splits and moves, and a narrow one ends them.

use super::tracker::LoadTracker;
use pinion_types::CoreId;

/// Rounds after a split or a move in which the narrow tolerance holds.
const SETTLING_ROUNDS: u64 = 12;

/// Thresholds, all in percent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tolerance {
    /// A core stands out above this share of the mean load.
    above_mean: u64,
    /// A core has headroom below this share of a busier core's load.
    headroom: u64,
    /// A region that moves has at most this share of the gap between the two cores.
    pub(super) of_gap: u64,
    /// Each part of a split has at least this share of the calls.
    pub(super) part: usize,
    /// A key with this share of the calls leaves too little to split off.
    pub(super) hot_key: u8,
}

const WIDE: Tolerance =
    Tolerance { above_mean: 128, headroom: 60, of_gap: 58, part: 10, hot_key: 70 };
const NARROW: Tolerance =
    Tolerance { above_mean: 116, headroom: 72, of_gap: 72, part: 6, hot_key: 80 };

impl Tolerance {
    /// Whether a core has more load than the mean, and some other core has headroom.
    pub(super) fn stands_out(self, loads: &[u64], core: CoreId) -> bool {
        let own = loads[usize::from(core.0)];
        own * 100 * loads.len() as u64 > loads.iter().sum::<u64>() * self.above_mean
            && self.cores_with_headroom(loads, core) > 0
    }

    /// The number of cores with much less load than this one.
    pub(super) fn cores_with_headroom(self, loads: &[u64], core: CoreId) -> usize {
        loads
            .iter()
            .filter(|load| **load * 100 < loads[usize::from(core.0)] * self.headroom)
            .count()
    }
}

impl LoadTracker {
    pub(super) fn tolerance(&self) -> Tolerance {
        if self.round < self.settles_until { NARROW } else { WIDE }
    }

    pub(super) fn begin_settling(&mut self) {
        self.settles_until = self.round + SETTLING_ROUNDS;
    }
}
