//! Tells a transaction that a range is the rest of one of its scans.
//!
//! A `TxnPage` has only public fields, so it cannot name its scan. The range whose page is read
//! notes the scan instead, and `TxnRange::after` passes it on.

#![expect(clippy::disallowed_types, reason = "a store's core shares no range with another thread")]

use super::OpenScan;
use std::sync::{Arc, Mutex, PoisonError};

/// The scans of a range. They are no part of its value, so all lineages are equal.
#[derive(Clone, Debug, Default)]
pub(in crate::txn) struct Lineage {
    /// The scan whose rest the range is.
    continued: Option<OpenScan>,
    /// The scan that has last read the range or one of its clones.
    latest: Arc<Mutex<Option<OpenScan>>>,
}

impl Lineage {
    pub(in crate::txn) fn of(scan: OpenScan) -> Self {
        Self { continued: Some(scan), latest: Arc::default() }
    }

    pub(super) fn continued(&self) -> Option<&OpenScan> {
        self.continued.as_ref()
    }

    pub(in crate::txn) fn note_read(&self, scan: OpenScan) {
        *self.latest.lock().unwrap_or_else(PoisonError::into_inner) = Some(scan);
    }

    /// The lineage of the rest of the range.
    pub(super) fn following(&self) -> Self {
        let continued = self.latest.lock().unwrap_or_else(PoisonError::into_inner).clone();
        Self { continued, latest: Arc::default() }
    }
}

impl PartialEq for Lineage {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Lineage {}
