//! Messages for peers that are moving to another core. They wait here until the move has ended.
//! Raft would bear their loss, but a lost vote or read costs its region a second.

use pinion_capnp_server::link::RegionMessage;
use pinion_types::RegionId;
use pinion_types::small_map::SmallMap;
use std::cell::{Cell, RefCell};

/// Messages that wait for one region; later ones are dropped. The sender's window bounds their
/// bytes.
const MESSAGES_MAX: usize = 256;

/// The regions that are leaving this core, each with the messages that wait for it.
#[derive(Default)]
pub(crate) struct Departures {
    waiting: RefCell<SmallMap<RegionId, Vec<RegionMessage>>>,
    /// How many leaders have left.
    pub(super) leaders: Cell<u64>,
}

impl Departures {
    pub(crate) fn begin(&self, region: RegionId) {
        self.waiting.borrow_mut().insert(region, Vec::new());
    }

    /// Keeps a message if its region is leaving. The files of a snapshot belong to this core, so
    /// its message is not kept.
    pub(crate) fn keep(&self, message: RegionMessage) {
        if let Some(waiting) = self.waiting.borrow_mut().get_mut(&message.region)
            && waiting.len() < MESSAGES_MAX
            && message.message.snapshot.is_none()
        {
            waiting.push(message);
        }
    }

    pub(crate) fn end(&self, region: RegionId) -> Vec<RegionMessage> {
        self.waiting.borrow_mut().remove(&region).unwrap_or_default()
    }

    pub(crate) fn leaders_moved(&self) -> u64 {
        self.leaders.get()
    }
}
