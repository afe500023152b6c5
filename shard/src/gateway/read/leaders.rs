//! The forwarded reads of a core remember which leaders are silent or old. `None` stands for an
//! unknown leader.

use pinion_client::StoreId;
use pinion_runtime::{Instant, now};
use pinion_types::small_map::SmallMap;
use std::cell::RefCell;
use std::time::Duration;

/// For how long a leader that has ignored a limit is remembered.
const UNLIMITED_FOR: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(crate) struct Leaders {
    silent_at: RefCell<SmallMap<Option<StoreId>, Instant>>,
    unlimited: RefCell<SmallMap<Option<StoreId>, (Instant, usize)>>,
}

impl Leaders {
    /// Notes that a try has held room for this leader in vain.
    pub(super) fn note_silence(&self, leader: Option<StoreId>) {
        self.silent_at.borrow_mut().insert(leader, now());
    }

    pub(super) fn was_silent_since(&self, leader: Option<StoreId>, since: Instant) -> bool {
        self.silent_at.borrow().get(&leader).is_some_and(|at| *at >= since)
    }

    /// Notes that a leader has sent an answer of `bytes` far beyond the limit, as stores before
    /// 0.4.0 do. To ask such a store for a size costs as much as the answer.
    pub(super) fn note_unlimited(&self, leader: Option<StoreId>, bytes: usize) {
        self.unlimited.borrow_mut().insert(leader, (now(), bytes));
    }

    /// Bytes of that answer, if it came lately.
    pub(super) fn unlimited_bytes(&self, leader: Option<StoreId>) -> Option<usize> {
        let (at, bytes) = *self.unlimited.borrow().get(&leader)?;
        (at.elapsed() < UNLIMITED_FOR).then_some(bytes)
    }
}
