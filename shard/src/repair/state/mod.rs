//! The state of a core's repairs. The core holds it, so this module imports nothing of the core.

mod copies;
mod doubts;
mod files;
mod positions;
mod scrub;
mod set_aside;

pub(super) use doubts::PEERS_UNKNOWN;
pub(super) use scrub::ScrubProgress;

use crate::records::log_positions::{Doubts, LogPositions};

#[derive(Default)]
pub(crate) struct Repair {
    doubts: doubts::DoubtedPeers,
    positions: positions::Positions,
    copies: copies::Copies,
    scrub: ScrubProgress,
    set_aside: set_aside::SetAsideFiles,
    files: files::FileLosses,
}

impl Repair {
    pub(crate) fn new(doubts: Doubts, positions: LogPositions) -> Self {
        let repair = Self { positions: positions::Positions::new(positions), ..Self::default() };
        repair.doubts.set_doubts(doubts);
        repair
    }

    pub(crate) fn doubts(&self) -> &doubts::DoubtedPeers {
        &self.doubts
    }

    pub(crate) fn positions(&self) -> &positions::Positions {
        &self.positions
    }

    pub(crate) fn copies(&self) -> &copies::Copies {
        &self.copies
    }

    pub(crate) fn files(&self) -> &files::FileLosses {
        &self.files
    }

    pub(crate) fn scrub(&self) -> &ScrubProgress {
        &self.scrub
    }

    pub(crate) fn set_aside(&self) -> &set_aside::SetAsideFiles {
        &self.set_aside
    }
}
