//! The newest epochs of the regions cover every key once.
//!
//! A key belongs to the region with the highest version among those that have had it. A region that
//! is merged away keeps its last range here, beneath the higher version of its neighbour.

use pinion_types::{Region, RegionId};
use std::collections::BTreeMap;

/// The newest version that any peer knew of each region.
#[derive(Default)]
pub(super) struct Ranges(BTreeMap<RegionId, Region>);

fn overlap(a: &Region, b: &Region) -> bool {
    (a.end.is_empty() || b.start < a.end) && (b.end.is_empty() || a.start < b.end)
}

impl Ranges {
    /// Takes what a peer knows of its region. Fails if a key then has two owners.
    pub(super) fn take(&mut self, region: &Region) -> Result<(), String> {
        let version = region.epoch.version;
        let mut of_version = self.0.values().filter(|other| other.epoch.version == version);
        let rival = of_version.find(|other| {
            if other.id == region.id { other.end != region.end } else { overlap(other, region) }
        });
        if let Some(rival) = rival {
            return Err(format!("{region:?} contradicts {rival:?}"));
        }
        if self.0.get(&region.id).is_none_or(|there| there.epoch.version < version) {
            self.0.insert(region.id, region.clone());
        }
        Ok(())
    }

    /// Fails if a key has no owner, or one that has lost other keys of its range. That may be so
    /// only while a split is under way.
    pub(super) fn check_cover(&self) -> Result<(), String> {
        let is_current = |region: &&Region| {
            let mut newer = self.0.values().filter(|it| it.epoch.version > region.epoch.version);
            !newer.any(|other| overlap(other, region))
        };
        let mut current: Vec<_> = self.0.values().filter(is_current).collect();
        current.sort_by_key(|region| &region.start);
        let mut next: &[u8] = &[];
        for region in current {
            if region.start != next {
                break;
            }
            if region.end.is_empty() {
                return Ok(());
            }
            next = &region.end;
        }
        Err(format!("the newest epochs have no region for {next:?}"))
    }
}

#[test]
fn gaps_and_overlaps_are_found_and_a_merge_leaves_none() {
    let region = |id, version, start: &str, end: &str| {
        let mut region = Region { start: start.into(), end: end.into(), ..Region::default() };
        region.id = RegionId(id);
        region.epoch.version = version;
        region
    };
    let mut ranges = Ranges::default();
    ranges.take(&region(1, 2, "", "m")).unwrap();
    assert!(ranges.check_cover().is_err());
    assert!(ranges.take(&region(2, 2, "k", "")).is_err());
    assert!(ranges.take(&region(1, 2, "", "k")).is_err());
    ranges.take(&region(2, 2, "m", "")).unwrap();
    ranges.take(&region(1, 1, "", "")).unwrap();
    ranges.check_cover().unwrap();
    ranges.take(&region(1, 4, "", "")).unwrap();
    ranges.check_cover().unwrap();
}
