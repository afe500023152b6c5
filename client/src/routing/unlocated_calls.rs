//! Calls whose region the client does not know, and no store that answers has.
//!
//! Without the region's bounds there can be no [search](super::elections) for all of its calls, so
//! each looks its own key up again. The pauses grow with the number of such calls, which bounds a
//! client's lookups. As soon as one call has found the region, the others go on too.

use super::elections::LOST_HOLD_MAX;
use super::{PAUSE_MAX, Pause, Router};
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, Notify, compiled_once, now};
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

/// The pause of a call is at least this for each call that waits.
const PAUSE_PER_CALL: Duration = Duration::from_millis(1);

/// Wakes the waiting calls of a client. Each of them has a reference.
#[derive(Default)]
pub(crate) struct UnlocatedCalls(Rc<Notify>);

/// The stored key whose region a call lacks.
#[derive(Clone)]
pub(crate) struct UnlocatedKey {
    router: Router,
    stored: Vec<u8>,
}

impl Router {
    /// The pause of a call that has not found the region of a stored key.
    pub(super) fn pause_for_region(&self, stored: &[u8]) -> Pause {
        Pause::ForRegion(Box::new(UnlocatedKey { router: self.clone(), stored: stored.to_vec() }))
    }
}

impl UnlocatedKey {
    /// Waits in place of a `pause`. The call keeps the time for a last try before its `deadline`.
    #[compiled_once(?Send)]
    pub(crate) async fn wait(&self, pause: Duration, deadline: Instant) {
        let found = self.router.inner.unlocated.0.clone();
        let calls = u32::try_from(Rc::strong_count(&found) - 1).unwrap_or(u32::MAX);
        let hold_max = LOST_HOLD_MAX.min(deadline.since(now()).saturating_sub(PAUSE_MAX));
        let hold = (PAUSE_PER_CALL * calls).min(hold_max).max(pause);
        let until_located = async {
            found.notified().await;
            while !self.is_located() {
                found.notified().await;
            }
        };
        if timeout(hold, until_located).await.is_none() && self.is_located() {
            found.notify();
        }
    }

    fn is_located(&self) -> bool {
        self.router.inner.cache.borrow().find(&self.stored).is_some()
    }
}

impl fmt::Debug for UnlocatedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the region of a key")
    }
}
