//! The forwarded reads of a core remember which leaders are silent. `None` stands for an unknown
//! leader.

use pinion_client::StoreId;
use pinion_runtime::{Instant, now};
use pinion_types::small_map::SmallMap;
use std::cell::RefCell;

#[derive(Default)]
pub(crate) struct Leaders {
    silent_at: RefCell<SmallMap<Option<StoreId>, Instant>>,
}

impl Leaders {
    /// Notes that a try has held budget for this leader in vain.
    pub(super) fn note_silence(&self, leader: Option<StoreId>) {
        self.silent_at.borrow_mut().insert(leader, now());
    }

    pub(super) fn was_silent_since(&self, leader: Option<StoreId>, since: Instant) -> bool {
        self.silent_at.borrow().get(&leader).is_some_and(|at| *at >= since)
    }
}
