//! The memory that the links of a core share.
//!
//! While the budget is not used up, a link is bounded only by its own limits. When it is used up,
//! each link may still hold an equal part of it, so a store that does not read starves no other
//! one. Together the links hold less than twice the budget, and a few messages each.

use pinion_runtime::{Semaphore, SemaphorePermit};

/// The least part of a link. A receiver delays its acknowledgement of less than half of this.
const PART_BYTES_MIN: usize = 256 << 10;

/// The budget of a core's links, at first without a bound. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct LinkBudget {
    bytes: Semaphore,
    links: Semaphore,
}

/// The part of the budget that one link holds, until this is dropped.
pub(super) struct Account {
    budget: LinkBudget,
    bytes: SemaphorePermit,
    _link: SemaphorePermit,
}

impl LinkBudget {
    /// Sets the bound.
    pub fn set_bytes_max(&self, bytes_max: usize) {
        self.bytes.set_capacity(bytes_max);
    }

    /// Bytes of the messages that wait or are not yet acknowledged.
    pub fn bytes(&self) -> usize {
        self.bytes.taken()
    }

    pub(super) fn join(&self) -> Account {
        Account { budget: self.clone(), bytes: self.bytes.take(0), _link: self.links.enter() }
    }
}

impl Default for Account {
    fn default() -> Self {
        LinkBudget::default().join()
    }
}

impl Account {
    /// Notes the bytes that the link holds now.
    pub(super) fn hold(&self, bytes: usize) {
        self.bytes.resize(bytes);
    }

    /// Whether a link that holds so many bytes may take more.
    pub(super) fn allows_more_than(&self, held_bytes: usize) -> bool {
        let LinkBudget { bytes, links } = &self.budget;
        bytes.taken() < bytes.capacity()
            || held_bytes < PART_BYTES_MIN.max(bytes.capacity() / links.taken())
    }
}
