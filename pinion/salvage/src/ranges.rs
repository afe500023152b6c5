//! Sets of tree keys. A tree key is a family's byte and a stored key.

use pinion_types::ColumnFamily;
use pinion_types::cold_sort::ColdSort as _;
use std::ops::Range;

/// The keys `[start, end)`. It is empty unless `start < end`.
pub(crate) type Keys = Range<Vec<u8>>;

/// A stored key after those of all zones.
const END: &[u8] = &[0xff];

/// The tree keys of a range of stored keys. An empty end is no end.
pub(crate) fn in_family(family: u8, start: &[u8], end: &[u8]) -> Keys {
    let end = if end.is_empty() { END } else { end };
    [&[family], start].concat()..[&[family], end].concat()
}

/// The same in all families.
pub(crate) fn in_all_families(start: &[u8], end: &[u8]) -> [Keys; 3] {
    ColumnFamily::ALL.map(|family| in_family(family.as_byte(), start, end))
}

/// The range of one tree key.
pub(crate) fn only(key: &[u8]) -> Keys {
    key.to_vec()..[key, &[0]].concat()
}

/// The keys that are in both ranges.
pub(crate) fn common(left: &Keys, right: &Keys) -> Keys {
    (&left.start).max(&right.start).clone()..(&left.end).min(&right.end).clone()
}

/// The least range that has all of these.
pub(crate) fn hull(ranges: impl Iterator<Item = Keys>) -> Option<Keys> {
    let ranges = ranges.filter(|range| !range.is_empty());
    ranges.reduce(|all, next| all.start.min(next.start)..all.end.max(next.end))
}

/// Ascending ranges that do not touch each other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeySet(Vec<Keys>);

impl FromIterator<Keys> for KeySet {
    fn from_iter<I: IntoIterator<Item = Keys>>(ranges: I) -> Self {
        let mut ranges: Vec<_> = ranges.into_iter().filter(|range| !range.is_empty()).collect();
        ranges.cold_sort_by(|left, right| left.start.cmp(&right.start));
        ranges.dedup_by(|next, last| {
            let touches = next.start <= last.end;
            if touches && next.end > last.end {
                last.end = std::mem::take(&mut next.end);
            }
            touches
        });
        Self(ranges)
    }
}

impl KeySet {
    pub(crate) fn ranges(&self) -> &[Keys] {
        &self.0
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        !self.within(&only(key)).is_empty()
    }

    /// The parts of a range that are in the set.
    pub(crate) fn within(&self, range: &Keys) -> Vec<Keys> {
        let later = &self.0[self.0.partition_point(|own| own.end <= range.start)..];
        later.iter().map(|own| common(own, range)).take_while(|both| !both.is_empty()).collect()
    }

    /// The other parts of the range.
    pub(crate) fn outside(&self, range: &Keys) -> Vec<Keys> {
        let (mut parts, mut next) = (Vec::new(), range.start.clone());
        for inner in self.within(range) {
            parts.push(std::mem::replace(&mut next, inner.end)..inner.start);
        }
        parts.push(next..range.end.clone());
        parts.retain(|part| !part.is_empty());
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_divides_each_range_into_its_own_keys_and_the_others() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut range = || vec![random.u8(..12)]..vec![random.u8(..12)];
        for _ in 0..500 {
            let (given, asked) = ([range(), range(), range()], range());
            let set: KeySet = given.iter().cloned().collect();
            for key in (0..12).map(|byte| vec![byte]) {
                let has = |ranges: &[Keys]| ranges.iter().any(|range| range.contains(&key));
                assert_eq!(set.contains(&key), has(&given));
                assert_eq!(has(&set.within(&asked)), asked.contains(&key) && has(&given));
                assert_eq!(has(&set.outside(&asked)), asked.contains(&key) && !has(&given));
            }
        }
    }
}
