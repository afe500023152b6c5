//! The entries that the peers of a core propose in one iteration.

use super::EntryTimes;
use pinion_runtime::Instant;
use std::cell::Cell;
use std::rc::Rc;

/// How far the entries of an iteration have come.
pub(crate) struct ProposalRound {
    taken: Instant,
    durable: Cell<Option<Instant>>,
    /// The entries that need other stores, and those of them that still wait.
    replicated: Cell<usize>,
    open: Cell<usize>,
}

/// One entry of a round. It counts as open until it is dropped.
pub(crate) struct RoundEntry {
    round: Rc<ProposalRound>,
    is_replicated: bool,
}

impl ProposalRound {
    /// A round whose entries are given to Raft at `taken`.
    pub(crate) fn new(taken: Instant) -> Rc<Self> {
        let (durable, replicated, open) = Default::default();
        Rc::new(Self { taken, durable, replicated, open })
    }

    pub(crate) fn add_entry(self: &Rc<Self>, is_replicated: bool) -> RoundEntry {
        self.replicated.update(|count| count + usize::from(is_replicated));
        self.open.update(|count| count + usize::from(is_replicated));
        RoundEntry { round: self.clone(), is_replicated }
    }

    pub(super) fn set_durable(&self, at: Instant) {
        self.durable.set(Some(at));
    }

    /// Whether an entry needs other stores.
    pub(crate) fn is_replicated(&self) -> bool {
        self.replicated.get() > 0
    }

    /// Whether at most half of the entries that need other stores still wait.
    pub(crate) fn is_mostly_committed(&self) -> bool {
        2 * self.open.get() <= self.replicated.get()
    }
}

impl RoundEntry {
    pub(super) fn times(&self, applying: Instant) -> EntryTimes {
        EntryTimes { taken: self.round.taken, durable: self.round.durable.get(), applying }
    }
}

impl Drop for RoundEntry {
    fn drop(&mut self) {
        self.round.open.update(|count| count - usize::from(self.is_replicated));
    }
}
