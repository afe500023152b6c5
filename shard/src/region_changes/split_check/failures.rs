//! The large regions of a core whose last split has failed: when to try again, and which of them an
//! operator should hear of.
//!
//! A region that only waits for its turn, as in a bulk load, has no failure, and is never reported.

use crate::replica::Peer;
use pinion_runtime::{Instant, now};
use pinion_types::key::Escaped;
use pinion_types::{Refusal, RegionId};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

/// How long to leave a region alone that has no border.
const REST: Duration = Duration::from_mins(1);
/// The rest ends when the region has grown by one part in so many.
const GROWTH_SHARE: u64 = 4;
/// Refused splits are reported when they have gone on for so long.
const REFUSED_MAX: Duration = Duration::from_secs(30);

/// Why a large region was not split.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// Nearly all of it belongs to the key of this record.
    GiantKey(Vec<u8>),
    /// It has far less than its size says: a range was deleted, or it shares tables whose entries
    /// differ much in size. Compaction corrects the size.
    Overestimated,
    /// The attempt has failed. The next one may succeed.
    Refused(Refusal),
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::GiantKey(key) => write!(f, "nearly all of it belongs to {}", Escaped(key)),
            Self::Overestimated => f.write_str("it has less data than its size says"),
            Self::Refused(refusal) => refusal.fmt(f),
        }
    }
}

/// The last failure of each region.
#[derive(Default)]
pub(crate) struct SplitFailures(RefCell<BTreeMap<RegionId, Failure>>);

struct Failure {
    /// The version of the region's range.
    version: u64,
    /// The first and the last of the attempts that have failed in a row.
    first: Instant,
    last: Instant,
    /// If the region had no border: the bytes of its tables.
    undivided_bytes: Option<u64>,
    /// What an operator is told. It has no key, because not all who see it may read keys.
    report: Option<&'static str>,
}

impl SplitFailures {
    /// Notes a failed attempt. `is_oversized` says whether the region is far above its limit.
    pub(super) fn note(&self, peer: &Peer, obstacle: &Obstacle, is_oversized: bool) {
        let (id, size) = (peer.id(), peer.tree().size());
        let earlier = self.0.borrow_mut().remove(&id);
        let is_refused = matches!(obstacle, Obstacle::Refused(_));
        let alike = earlier.as_ref().filter(|it| it.undivided_bytes.is_none() == is_refused);
        let first = alike.map_or_else(now, |failure| failure.first);
        let report = match obstacle {
            _ if !is_oversized => None,
            Obstacle::GiantKey(_) => Some("nearly all of it belongs to one key"),
            Obstacle::Refused(_) if first.elapsed() >= REFUSED_MAX => Some("its splits fail"),
            Obstacle::Refused(_) | Obstacle::Overestimated => None,
        };
        let is_news = report.is_some() && report != earlier.and_then(|failure| failure.report);
        let level = if is_news { log::Level::Warn } else { log::Level::Debug };
        log::log!(level, "region {id} is too large and is not split: {obstacle}");
        // The search for a border has not seen the memtables, so they count as growth.
        let undivided_bytes = (!is_refused).then_some(size.lasting_bytes - size.memtable_bytes);
        let version = peer.region().epoch.version;
        let failure = Failure { version, first, last: now(), undivided_bytes, report };
        self.0.borrow_mut().insert(id, failure);
    }

    pub(super) fn forget(&self, region: RegionId) {
        self.0.borrow_mut().remove(&region);
    }

    /// Keeps the failures of the regions that `find` gives, unless their ranges have changed.
    pub(super) fn retain(&self, find: impl Fn(RegionId) -> Option<Rc<Peer>>) {
        self.0.borrow_mut().retain(|id, failure| {
            find(*id).is_some_and(|peer| peer.region().epoch.version == failure.version)
        });
    }

    /// When the last attempt was, if it has failed.
    pub(super) fn last(&self, region: RegionId) -> Option<Instant> {
        self.0.borrow().get(&region).map(|failure| failure.last)
    }

    /// Whether another attempt would only find the same.
    pub(super) fn rests(&self, peer: &Peer) -> bool {
        let has_grown =
            |bytes: u64| peer.tree().size().lasting_bytes > bytes + bytes / GROWTH_SHARE;
        self.0.borrow().get(&peer.id()).is_some_and(|failure| {
            failure.last.elapsed() < REST
                && failure.undivided_bytes.is_some_and(|bytes| !has_grown(bytes))
        })
    }

    /// The regions that an operator should hear of, each with the reason.
    pub(super) fn lasting(&self) -> Vec<(RegionId, &'static str)> {
        let failures = self.0.borrow();
        failures.iter().filter_map(|(id, failure)| Some((*id, failure.report?))).collect()
    }
}
