//! Where a region is split, by size and by load.
//!
//! Of the borders that leave each part `PART_PERCENT` of the weight, the best is the one whose
//! neighbours share the shortest prefix. So borders tend to fall between tenants or tables, whose
//! keys are used together. Among equal ones, the most even split wins. If no border leaves each
//! part that much, because one key has the middle, only evenness counts.
//!
//! A border is the shortest key that divides its neighbours. So later keys of a tenant stay with
//! it, also those that sort before all present ones.
//!
//! The rule works on samples, because the keys between two samples have the prefix that those
//! share. It compares the callers' keys, so all records of a transactional key stay together.

use pinion_types::key::{Zone, shared_bytes};
use pinion_types::memcomparable;
use std::borrow::Cow;
use std::ops::Range;

/// The share of the weight that each part should have.
pub(crate) const PART_PERCENT: u64 = 30;
/// A split by size demands so much more of its samples, so that the parts have their share in fact.
const SAMPLING_ERROR_PERCENT: u64 = 1;

/// The stored key at which to split in two. `samples` are stored keys in their order, each with the
/// weight that it stands for. `None` if no border leaves each part `part_min`.
pub fn of_samples(samples: &[(Vec<u8>, u64)], part_min: u64) -> Option<Vec<u8>> {
    let whole = samples.iter().map(|(_, weight)| weight).sum();
    let mut before = 0;
    let cuts = samples.array_windows().filter_map(|[(low, weight), (high, _)]| {
        before += weight;
        Cut::between(low, high, before)
    });
    let percent = PART_PERCENT + SAMPLING_ERROR_PERCENT;
    cuts.filter(|cut| cut.before.min(whole - cut.before) >= part_min)
        .min_by_key(|cut| cut.cost(0..whole, whole / 2, percent))
        .map(|cut| cut.border)
}

/// A possible border between two neighbouring samples.
pub(crate) struct Cut {
    border: Vec<u8>,
    /// The length of the prefix that the callers' keys on both sides share.
    shared_bytes: usize,
    /// The weight of all samples before it.
    before: u64,
}

impl Cut {
    /// The cut above the stored key `low`, and not above `high`. `None` if they belong to one
    /// caller's key, or if nothing shows whether they do.
    pub(crate) fn between(low: &[u8], high: &[u8], before: u64) -> Option<Self> {
        let zone =
            if Zone::Raw.caller_key(high).is_some() { Zone::Raw } else { Zone::Transactional };
        let (low, high) = (owner(zone, low)?, owner(zone, high)?);
        let shared_bytes = shared_bytes(&low, &high);
        let border = zone.stored_start(high.get(..=shared_bytes)?);
        Some(Self { border, shared_bytes, before })
    }

    /// The stored key at which the right part begins.
    pub(crate) fn border(&self) -> &[u8] {
        &self.border
    }

    /// The weight of all samples before it.
    pub(crate) fn before(&self) -> u64 {
        self.before
    }

    /// The best cut within the weights `whole` has the lowest cost. Each part should have `percent`
    /// of them, and `goal` is where the split would be even.
    pub(crate) fn cost(&self, whole: Range<u64>, goal: u64, percent: u64) -> (usize, u64) {
        let smaller = (self.before - whole.start).min(whole.end - self.before);
        let has_shares = smaller * 100 >= (whole.end - whole.start) * percent;
        (if has_shares { self.shared_bytes } else { usize::MAX }, self.before.abs_diff(goal))
    }
}

/// The caller's key to which a stored key of this zone belongs.
fn owner(zone: Zone, stored: &[u8]) -> Option<Cow<'_, [u8]>> {
    let key = zone.caller_key(stored)?;
    if zone == Zone::Raw {
        return Some(key.into());
    }
    memcomparable::decode(&key[..memcomparable::encoded_len(key)?]).map(Cow::Owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn border(zone: Zone, samples: &[(&str, u64)]) -> Option<Vec<u8>> {
        let stored = |(key, weight): &(&str, u64)| (zone.stored_start(key.as_bytes()), *weight);
        of_samples(&samples.iter().map(stored).collect::<Vec<_>>(), 10)
    }

    #[test]
    fn the_shortest_shared_prefix_wins_if_each_part_has_its_share() {
        for zone in [Zone::Raw, Zone::Transactional] {
            let at = |key: &str| Some(zone.stored_start(key.as_bytes()));
            assert_eq!(border(zone, &[("ada/1", 32), ("bob/1", 18), ("bob/2", 50)]), at("b"));
            assert_eq!(border(zone, &[("ada/1", 28), ("bob/1", 22), ("bob/2", 50)]), at("bob/2"));
            assert_eq!(border(zone, &[("a", 35), ("bb", 14), ("cc", 16), ("d", 35)]), at("c"));
            assert_eq!(border(zone, &[("a", 15), ("b1", 60), ("b2", 25)]), at("b2"), "most even");
            assert_eq!(border(zone, &[("a", 9), ("b", 82), ("c", 9)]), None);
            // The padding of a transactional key is no shared prefix.
            let zeros = [("a", 35), ("a\0\0\0x", 15), ("a\0\0y", 50)];
            assert_eq!(border(zone, &zeros), at("a\0"));
        }
    }

    #[test]
    fn the_records_of_a_key_stay_together() {
        let record = |suffix: &[u8]| [&Zone::Transactional.stored_start(b"k"), suffix].concat();
        assert!(Cut::between(&record(b""), &record(&[7; 8]), 0).is_none());
        assert!(Cut::between(&record(&[7; 8]), &record(&[0xff; 20]), 0).is_none());
        for (low, high) in [("rk", "rk"), ("xshort", "xshorter"), ("\0a", "\0b"), ("", "ra")] {
            assert!(Cut::between(low.as_bytes(), high.as_bytes(), 0).is_none(), "{high}");
        }
    }
}
