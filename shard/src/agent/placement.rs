//! A core's reports to the scheduler, and the placement steps that it executes.

use crate::core::survey::Survey;
use pinion_runtime::mailbox::oneshot;
use pinion_scheduler::StepKind;
use pinion_scheduler::view::RegionReport;
use pinion_types::map::HashMap;
use pinion_types::{Epoch, RegionId};
use std::cell::{Cell, RefCell};

/// A core's state for the placement of regions.
#[derive(Default)]
pub(super) struct PlacementState {
    /// What the scheduler was told of the regions that this core leads.
    pub(super) told: RefCell<HashMap<RegionId, RegionReport>>,
    pub(super) summaries: RefCell<Survey<PeerSummary>>,
    /// Steps that this core executes.
    pub(super) steps: RefCell<HashMap<RegionId, StepUnderWay>>,
    /// The scheduler expects the next heartbeat soon. Used on core 0 only.
    pub(super) is_hurried: Cell<bool>,
}

/// A peer's part in the totals of its store's heartbeat.
pub(super) struct PeerSummary {
    pub(super) bytes: u64,
    /// The region's epoch, if the peer serves as its leader.
    pub(super) led_in: Option<Epoch>,
}

/// A step that the core executes.
pub(super) struct StepUnderWay {
    pub(super) kind: StepKind,
    /// Ends the step when it is dropped.
    pub(super) _canceled: oneshot::Sender<()>,
}
