//! Handles the events of the core's transport.

use crate::core::{Core, Inner};
use crate::transport::{Event, Transport};
use pinion_types::{CoreId, RegionId};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Weak;

/// The regions that must wake because the liveness of a store has changed.
#[derive(Default)]
pub(super) struct WakeQueue(RefCell<BTreeSet<RegionId>>);

impl Core {
    /// Takes a region that must wake because the liveness of a store has changed.
    pub(crate) fn next_to_wake(&self) -> Option<RegionId> {
        self.wake_queue.0.borrow_mut().pop_first()
    }
}

impl AsRef<Transport> for Inner {
    fn as_ref(&self) -> &Transport {
        &self.transport
    }
}

pub(super) fn handle(core: &Weak<Inner>, event: Event) {
    let Some(core) = core.upgrade().map(Core) else { return };
    match event {
        Event::ForOtherCores(update) => core.tell_others(move |it: &Core| update(&it.transport)),
        Event::ForFirstCore(update) => core.tell(CoreId(0), |it: &Core| update(&it.transport)),
        Event::MessageLost(region, to) => {
            if let Some(peer) = core.peer(region) {
                peer.report_unreachable(to);
            }
        }
        Event::LivenessChanged { store, before, now } => {
            let woken = core.peers().into_iter().filter(|it| it.is_woken_by(store, before, now));
            core.wake_queue.0.borrow_mut().extend(woken.map(|peer| peer.id()));
        }
    }
}
