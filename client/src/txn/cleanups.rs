//! The cleanups of concurrent commits leave with the client's next prewrite to their core.
//!
//! A cleanup that leaves alone costs the store a packet and a call, only to wait there for its
//! region's next entry. While it is held here, other clients that need its keys wait. So it is held
//! no longer than its commit took, and not at all after a lone commit.

use super::region::Part;
use super::shared_gets::Core;
use futures_channel::oneshot;
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, now};
use pinion_txn::Key;
use pinion_types::RegionId;
use std::cell::{Cell, RefCell};
use std::ops::RangeInclusive;
use std::time::Duration;

/// How long a cleanup is held at most, however slow its commit was.
const HOLD_MAX: Duration = Duration::from_millis(5);
/// Held cleanups at most. So many are worth their own calls, and each get searches them.
const HELD_MAX: usize = 64;

/// The cleanups that one client holds.
#[derive(Default)]
pub(crate) struct HeldCleanups {
    held: RefCell<Vec<Held>>,
    /// Counts the starts and the ends of commits.
    events: Cell<u64>,
}

/// A cleanup is held until this is dropped.
struct Held {
    core: Core,
    region: RegionId,
    keys: RangeInclusive<Key>,
    _release: oneshot::Sender<()>,
}

/// When a commit began.
#[derive(Clone, Copy)]
pub(super) struct CommitStart {
    time: Instant,
    event: u64,
}

impl HeldCleanups {
    pub(super) fn begin_commit(&self) -> CommitStart {
        CommitStart { time: now(), event: self.count_event() }
    }

    /// Returns how long the commit's cleanups may be held.
    pub(super) fn end_commit(&self, start: CommitStart) -> Duration {
        let was_alone = self.count_event() == start.event + 1;
        if was_alone { Duration::ZERO } else { start.time.elapsed().min(HOLD_MAX) }
    }

    fn count_event(&self) -> u64 {
        self.events.replace(self.events.get() + 1)
    }

    /// Waits until the cleanup of a part should leave. The part's keys are sorted.
    pub(super) async fn hold(&self, core: Core, (entry, keys): &Part<Key>, time_max: Duration) {
        let Some((first, last)) = keys.first().zip(keys.last()) else { return };
        if time_max.is_zero() || self.held.borrow().len() >= HELD_MAX {
            return self.release_core(core);
        }
        let (release, released) = oneshot::channel();
        let (region, keys) = (entry.region.id, first.clone()..=last.clone());
        self.held.borrow_mut().push(Held { core, region, keys, _release: release });
        if timeout(time_max, released).await.is_none() {
            self.release_core(core);
        }
    }

    /// Lets all cleanups for a core leave.
    pub(super) fn release_core(&self, core: Core) {
        self.held.borrow_mut().retain(|held| held.core != core);
    }

    /// Lets the cleanups leave that a call in this region could wait for.
    pub(super) fn release_region(&self, region: RegionId) {
        self.release_with(|held| held.region == region);
    }

    /// Lets the cleanup of this key leave.
    pub(super) fn release_key(&self, region: RegionId, key: &Key) {
        self.release_with(|held| held.region == region && held.keys.contains(key));
    }

    fn release_with(&self, is_needed: impl Fn(&Held) -> bool) {
        let core = self.held.borrow().iter().find(|held| is_needed(held)).map(|held| held.core);
        if let Some(core) = core {
            self.release_core(core);
        }
    }
}
