//! The memory that the links of a core share.
//!
//! While the budget is not used up, a link is bounded only by its own limits. When it is used up,
//! each link may still hold an equal part of it, so a store that does not read starves no other
//! one. Together the links hold less than twice the budget, and a few messages each.

use std::cell::Cell;
use std::rc::Rc;

/// The least part of a link. A receiver delays its acknowledgement of less than half of this.
const PART_BYTES_MIN: usize = 256 << 10;

/// The budget of a core's links, at first without a bound. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct LinkBudget(Rc<Sum>);

#[derive(Debug, Default)]
struct Sum {
    bytes: Cell<usize>,
    bytes_max: Cell<Option<usize>>,
    links: Cell<usize>,
}

impl LinkBudget {
    /// Sets the bound.
    pub fn set_bytes_max(&self, bytes_max: usize) {
        self.0.bytes_max.set(Some(bytes_max));
    }

    /// Bytes of the messages that wait or are not yet acknowledged.
    pub fn bytes(&self) -> usize {
        self.0.bytes.get()
    }

    pub(super) fn join(&self) -> Account {
        self.0.links.update(|links| links + 1);
        Account { sum: self.0.clone(), bytes: 0 }
    }
}

/// What one link holds of the budget, until it is dropped.
pub(super) struct Account {
    sum: Rc<Sum>,
    bytes: usize,
}

impl Default for Account {
    fn default() -> Self {
        LinkBudget::default().join()
    }
}

impl Account {
    /// Notes what the link holds now.
    pub(super) fn hold(&mut self, bytes: usize) {
        self.sum.bytes.update(|sum| sum - self.bytes + bytes);
        self.bytes = bytes;
    }

    /// Whether a link that holds so many bytes may take more.
    pub(super) fn allows_more_than(&self, bytes: usize) -> bool {
        self.sum.bytes_max.get().is_none_or(|max| {
            self.sum.bytes.get() < max || bytes < PART_BYTES_MIN.max(max / self.sum.links.get())
        })
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.hold(0);
        self.sum.links.update(|links| links - 1);
    }
}
