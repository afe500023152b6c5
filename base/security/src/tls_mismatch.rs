//! A store's failures to agree on certificates with the stores that it connects to.
//!
//! A folder can be in order by itself, and yet have another cluster's name, or an authority that
//! the other stores do not trust. Only they can show that. Connections that the store accepts do
//! not count, because anybody can make those fail.

use arc_swap::ArcSwapOption;
use pinion_runtime::Instant;
use std::sync::Arc;
use std::time::Duration;

/// How long a failure must repeat. A store that starts needs a moment to reach the system region.
const LASTING: Duration = Duration::from_secs(3);
/// How long a failure is remembered.
const RECENT: Duration = Duration::from_secs(15);

/// One failure at a time, so that the log names it once.
#[derive(Default)]
pub(crate) struct TlsMismatch(ArcSwapOption<Failure>);

pub(crate) struct Failure {
    pub(crate) why: String,
    /// Whether the other store has refused this one. Otherwise this one has refused the other.
    pub(crate) is_refused: bool,
    first: Instant,
    last: Instant,
}

impl TlsMismatch {
    pub(crate) fn note(&self, why: String, is_refused: bool, now: Instant) {
        let first = match self.recent(now) {
            Some(known) if known.why == why => known.first,
            Some(known) if known.is_refused || !is_refused => return,
            _ => now,
        };
        self.0.store(Some(Arc::new(Failure { why, is_refused, first, last: now })));
    }

    pub(crate) fn forget(&self) {
        self.0.store(None);
    }

    /// The failure that has repeated for a while, and still does.
    pub(crate) fn lasting(&self, now: Instant) -> Option<Arc<Failure>> {
        self.recent(now).filter(|it| it.last.since(it.first) >= LASTING)
    }

    fn recent(&self, now: Instant) -> Option<Arc<Failure>> {
        self.0.load_full().filter(|it| now.since(it.last) < RECENT)
    }
}
