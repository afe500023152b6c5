//! A core's reports to the scheduler, and the placement steps that it executes.

use crate::core::load::LoadState;
use crate::core::survey::Survey;
use pinion_runtime::Notify;
use pinion_runtime::mailbox::oneshot;
use pinion_scheduler::StepKind;
use pinion_scheduler::view::RegionReport;
use pinion_types::map::HashMap;
use pinion_types::{Epoch, RegionId, StoreId};
use std::cell::{Cell, RefCell};

/// A core's state for the placement of regions.
#[derive(Default)]
pub(crate) struct PlacementState {
    /// What the scheduler was told of the regions that this core leads.
    pub(crate) told: RefCell<HashMap<RegionId, RegionReport>>,
    pub(crate) summaries: RefCell<Survey<PeerSummary>>,
    /// The regions that this core leads, each with the stores that do not answer.
    pub(crate) led: RefCell<Survey<Vec<StoreId>>>,
    /// Steps that this core executes.
    pub(crate) steps: RefCell<HashMap<RegionId, StepUnderWay>>,
    /// The scheduler should hear from this store before the next heartbeat is due. Used on core 0
    /// only.
    pub(crate) news: Notify,
    /// The scheduler expects the next heartbeat soon. Used on core 0 only.
    pub(crate) is_hurried: Cell<bool>,
    pub(crate) load: LoadState,
}

/// A peer's part in the totals of its store's heartbeat.
pub(crate) struct PeerSummary {
    pub(crate) bytes: u64,
    /// The region's epoch, if the peer serves as its leader.
    pub(crate) led_in: Option<Epoch>,
}

/// A step that the core executes.
pub(crate) struct StepUnderWay {
    pub(crate) kind: StepKind,
    /// Ends the step when it is dropped.
    pub(crate) _canceled: oneshot::Sender<()>,
}
