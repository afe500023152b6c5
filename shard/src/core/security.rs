//! A core's part in checking callers.

use futures_util::lock::Mutex;
use pinion_security::{Credentials, Gate};

#[derive(Default)]
pub(crate) struct Security {
    /// The store's gate, if it has one.
    pub(crate) gate: Option<Gate>,
    /// Held while core 0 asks for the table, so that an older answer never replaces a newer one.
    pub(crate) asking: Mutex<()>,
}

impl Security {
    pub(crate) fn new(gate: Option<Gate>) -> Self {
        Self { gate, ..Self::default() }
    }

    /// What the store connects with.
    pub(crate) fn credentials(&self) -> Credentials {
        self.gate.as_ref().map(Gate::credentials).cloned().unwrap_or_default().routing()
    }
}
