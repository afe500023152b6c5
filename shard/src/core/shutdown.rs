//! How far a core is on its way to a stop, and the error that has ended it, if any.

use pinion_runtime::Notify;
use std::cell::{Cell, RefCell};

/// The phases of a core, in their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// The core serves.
    #[default]
    Serving,
    /// The store is stopping. Other cores may have stopped already.
    Ending,
    /// The core accepts no more calls.
    Draining,
    /// The core accepts no more connections.
    Closing,
    /// The core's loop ends, and the core takes no more messages.
    Stopping,
    /// The engine is closed.
    Stopped,
}

/// The phase and the failure of a core.
#[derive(Default)]
pub(crate) struct Shutdown {
    phase: Cell<Phase>,
    advanced: Notify,
    failure: RefCell<Option<String>>,
    failed: Notify,
}

impl Shutdown {
    pub(crate) fn enter(&self, phase: Phase) {
        self.phase.set(self.phase.get().max(phase));
        self.advanced.notify();
    }

    pub(crate) fn has_reached(&self, phase: Phase) -> bool {
        self.phase.get() >= phase
    }

    pub(crate) fn is_ending(&self) -> bool {
        self.has_reached(Phase::Ending)
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.has_reached(Phase::Draining)
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.has_reached(Phase::Stopping)
    }

    /// Waits until the core accepts no more connections. Only one task may wait.
    pub(crate) async fn until_closing(&self) {
        while !self.has_reached(Phase::Closing) {
            self.advanced.wait().await;
        }
    }

    /// Waits until the core has reached a phase. Any number of tasks may wait.
    pub(crate) async fn until(&self, phase: Phase) {
        while !self.has_reached(phase) {
            self.advanced.notified().await;
        }
    }

    /// Records why the core stops serving. The first reason stays.
    pub(crate) fn fail(&self, reason: String) {
        self.failure.borrow_mut().get_or_insert(reason);
        self.failed.notify();
    }

    pub(crate) fn failure(&self) -> Option<String> {
        self.failure.borrow().clone()
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.failure.borrow().is_some()
    }

    /// Waits for a failure, and returns its reason. Only one task may wait.
    pub(crate) async fn until_failed(&self) -> String {
        loop {
            match self.failure() {
                Some(failure) => return failure,
                None => self.failed.wait().await,
            }
        }
    }
}
