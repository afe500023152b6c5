//! Decides whether a scan's page goes on into its next region.
//!
//! A gateway must not wait long for one region while it holds the large values of others, because
//! the reads for healthy regions need that memory.

use super::{Calls, Retry};
use pinion_capnp::client::scope::Scope;
use pinion_capnp::txn::RegionLocator;
use pinion_runtime::now;
use std::time::Duration;

/// Bytes of a page that take none of the memory which a core's connections share.
const SMALL_PAGE_BYTES_MAX: usize = 16 << 10;

/// How long a larger page waits for its next region. The gateway waits slightly longer.
const NEXT_REGION_MAX: Duration = Duration::from_millis(900);

/// How a scan goes on to its next region.
pub(crate) enum NextRegion {
    AsUsual,
    /// With these tries. If they fail, the page ends before the region.
    Briefly(Retry),
    /// The page ends before the region, because its leader is in doubt.
    Later,
}

impl Calls {
    /// How a scan whose page has `bytes` goes on in the region that `next` returns.
    pub(crate) fn next_region(
        &self,
        bytes: usize,
        next: impl FnOnce() -> Option<RegionLocator>,
        retry: &Retry,
    ) -> NextRegion {
        if bytes <= SMALL_PAGE_BYTES_MAX || !Scope::is_limited() {
            return NextRegion::AsUsual;
        }
        let cache = self.router().cache();
        let entry = next().and_then(|locator| match locator {
            RegionLocator::Of(key) => cache.find(&key),
            RegionLocator::Before(key) => cache.find_before(&key),
        });
        if entry.is_some_and(|entry| entry.leader().is_none()) {
            return NextRegion::Later;
        }
        NextRegion::Briefly(Retry::until(
            retry.timeout,
            retry.deadline.min(now() + NEXT_REGION_MAX),
        ))
    }
}
