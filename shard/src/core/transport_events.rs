//! Handles the events of the core's transport.

use crate::core::{Inner, Shard};
use crate::transport::{Event, Transport};
use pinion_types::{CoreId, RegionId};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Weak;

/// The regions that must wake because the liveness of a store has changed.
#[derive(Default)]
pub(crate) struct WakeQueue(RefCell<BTreeSet<RegionId>>);

impl WakeQueue {
    pub(crate) fn pop(&self) -> Option<RegionId> {
        self.0.borrow_mut().pop_first()
    }
}

impl AsRef<Transport> for Inner {
    fn as_ref(&self) -> &Transport {
        &self.transport
    }
}

pub(super) fn handle(core: &Weak<Inner>, event: Event) {
    let Some(shard) = core.upgrade().map(Shard) else { return };
    match event {
        Event::ForOtherCores(update) => shard.tell_others(move |it| update(&it.0.transport)),
        Event::ForFirstCore(update) => shard.tell(CoreId(0), |it| update(&it.0.transport)),
        Event::MessageLost(region, to) => {
            if let Some(peer) = shard.peer(region) {
                peer.report_unreachable(to);
            }
        }
        Event::LivenessChanged { store, before, now } => {
            let woken = shard.peers().into_iter().filter(|it| it.is_woken_by(store, before, now));
            shard.0.wake_queue.0.borrow_mut().extend(woken.map(|peer| peer.id()));
        }
    }
}
