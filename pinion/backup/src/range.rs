//! Ranges of callers' keys, and how they relate to the stored keys of regions and rules.

use crate::format::base64_bytes;
use pinion_types::key::Zone;
use pinion_types::memcomparable;
use serde::{Deserialize, Serialize};

/// The callers' keys `[start, end)`. An empty end is no end, so the default is all keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyRange {
    #[serde(with = "base64_bytes")]
    pub(crate) start: Vec<u8>,
    #[serde(with = "base64_bytes")]
    pub(crate) end: Vec<u8>,
}

impl KeyRange {
    pub(crate) fn new(start: &[u8], end: &[u8]) -> Self {
        Self { start: start.to_vec(), end: end.to_vec() }
    }

    /// The keys that begin with a prefix.
    pub(crate) fn of_prefix(prefix: &[u8]) -> Self {
        let mut end = prefix.to_vec();
        while end.pop_if(|byte| *byte == u8::MAX).is_some() {}
        if let Some(last) = end.last_mut() {
            *last += 1;
        }
        Self { start: prefix.to_vec(), end }
    }

    /// Whether the range reaches beyond the keys before `key`.
    pub(crate) fn ends_after(&self, key: &[u8]) -> bool {
        self.end.is_empty() || key < self.end.as_slice()
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.start.as_slice() <= key && self.ends_after(key)
    }

    /// The keys that are in both ranges, if there are any.
    pub(crate) fn intersection(&self, other: &Self) -> Option<Self> {
        let ends = [&self.end, &other.end].into_iter().filter(|end| !end.is_empty());
        let end = ends.min().cloned().unwrap_or_default();
        let both = Self { start: self.start.as_slice().max(&other.start).to_vec(), end };
        both.ends_after(&both.start).then_some(both)
    }

    /// Cuts the range at those of the ascending keys that are within it.
    pub(crate) fn cut_at(&self, borders: &[Vec<u8>]) -> Vec<Self> {
        let later = &borders[borders.partition_point(|border| *border <= self.start)..];
        let inner = later.iter().take_while(|border| self.ends_after(border));
        let starts = [&self.start].into_iter().chain(inner.clone());
        starts.zip(inner.chain([&self.end])).map(|(start, end)| Self::new(start, end)).collect()
    }
}

/// The keys that none of the ranges has. The ranges ascend and do not overlap.
pub(crate) fn gaps<'a>(ranges: impl Iterator<Item = &'a KeyRange>) -> Vec<KeyRange> {
    let (mut gaps, mut next) = (Vec::new(), &[][..]);
    for range in ranges {
        if next < range.start.as_slice() {
            gaps.push(KeyRange::new(next, &range.start));
        }
        if range.end.is_empty() {
            return gaps;
        }
        next = &range.end;
    }
    gaps.push(KeyRange::new(next, &[]));
    gaps
}

/// The caller's key of a region's or a rule's border, if that is within a zone.
pub(crate) fn border_in(zone: Zone, stored: &[u8]) -> Option<Vec<u8>> {
    let key = zone.caller_key(stored)?;
    let key = match zone {
        Zone::Transactional => memcomparable::decode(&key[..memcomparable::encoded_len(key)?])?,
        _ => key.to_vec(),
    };
    (!key.is_empty()).then_some(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(start: &str, end: &str) -> KeyRange {
        KeyRange::new(start.as_bytes(), end.as_bytes())
    }

    #[test]
    fn a_prefix_ends_after_its_last_key() {
        assert_eq!(KeyRange::of_prefix(b"a\xff").end, b"b");
        assert_eq!(KeyRange::of_prefix(b"\xff\xff").end, b"");
        assert_eq!(KeyRange::of_prefix(b""), KeyRange::default());
    }

    #[test]
    fn an_empty_end_is_no_end() {
        assert_eq!(range("a", "").intersection(&range("", "c")), Some(range("a", "c")));
        assert_eq!(range("c", "").intersection(&range("", "c")), None);
        let borders = [b"a".to_vec(), b"c".to_vec()];
        assert_eq!(range("a", "").cut_at(&borders), [range("a", "c"), range("c", "")]);
        assert_eq!(range("", "c").cut_at(&borders), [range("", "a"), range("a", "c")]);
    }

    #[test]
    fn gaps_are_before_between_and_after_ranges() {
        let done = [range("b", "c"), range("c", "d"), range("e", "f")];
        assert_eq!(gaps(done.iter()), [range("", "b"), range("d", "e"), range("f", "")]);
        assert_eq!(gaps([range("", "")].iter()), []);
    }
}
