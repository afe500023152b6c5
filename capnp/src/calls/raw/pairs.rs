//! A scan's keys and values in one piece of memory.

use pinion_types::key::Escaped;
use std::fmt;

/// A list whose bounds are known grows to so many bytes at first, because its range may end soon.
const FIRST_BYTES_MAX: usize = 16 << 10;
/// It reserves no more than this for pairs that may not come: a usual page with its padding.
const RESERVED_BYTES_MAX: usize = 5 << 18;
const WORD_BYTES: usize = 8;

/// A list of keys with their values.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Pairs {
    /// Each key and each value is padded to a whole word, as it is in a message.
    bytes: Vec<u8>,
    /// The lengths of each pair's key and value.
    lengths: Vec<(u32, u32)>,
    size_bytes: usize,
    /// Few lists have them, and each answer to a raw call is as large as this struct.
    ttls: Option<Box<Ttls>>,
}

/// The times to live of a list's pairs and their dates of expiry, in milliseconds.
#[derive(Clone, Default, PartialEq, Eq)]
struct Ttls {
    left: Vec<u64>,
    expiries: Vec<u64>,
}

/// How many pairs, and bytes of keys and values, a list is expected to get at most.
#[derive(Clone, Copy, Debug)]
pub struct PageBounds {
    /// The pairs.
    pub pairs: usize,
    /// The bytes of their keys and values.
    pub bytes: usize,
}

impl PageBounds {
    /// The bounds of a list that gets exactly so many pairs.
    pub fn of_count(pairs: usize) -> Self {
        Self { pairs, bytes: usize::MAX }
    }
}

impl Pairs {
    /// An empty list with capacity for `count` pairs of `bytes` bytes.
    pub fn with_capacity(count: usize, bytes: usize) -> Self {
        let bytes = Vec::with_capacity(bytes + count * 2 * WORD_BYTES);
        Self { bytes, lengths: Vec::with_capacity(count), size_bytes: 0, ttls: None }
    }

    /// Appends a pair. Copies both.
    ///
    /// # Panics
    /// When one of them has 4 GiB; answers are bounded far below.
    #[inline]
    pub fn push(&mut self, key: &[u8], value: &[u8]) {
        self.lengths.push((length(key), length(value)));
        self.size_bytes += key.len() + value.len();
        self.push_padded(key);
        self.push_padded(value);
    }

    /// The same for a list with known bounds. It moves its pairs seldom while it grows.
    #[doc(hidden)]
    #[inline]
    pub fn push_within(&mut self, bounds: PageBounds, key: &[u8], value: &[u8]) {
        let bytes = key.len() + value.len();
        if self.bytes.capacity() - self.bytes.len() < bytes + 2 * WORD_BYTES {
            self.grow(bounds, bytes);
        }
        self.push(key, value);
    }

    /// Reserves space for a pair of `bytes` bytes, and for further ones of the mean size.
    #[cold]
    fn grow(&mut self, bounds: PageBounds, bytes: usize) {
        let count = self.len() + 1;
        let mean_bytes = (self.size_bytes + bytes).div_ceil(count).max(1);
        let padded_mean = mean_bytes + 2 * WORD_BYTES;
        let bytes_max = if self.is_empty() { FIRST_BYTES_MAX } else { RESERVED_BYTES_MAX };
        let expected = bounds.pairs.min(bounds.bytes / mean_bytes).min(bytes_max / padded_mean);
        let further = expected.saturating_sub(count);
        self.bytes.reserve(bytes + 2 * WORD_BYTES + further * padded_mean);
        self.lengths.reserve(1 + further);
    }

    #[inline]
    fn push_padded(&mut self, bytes: &[u8]) {
        let end = self.bytes.len() + padded(bytes.len());
        self.bytes.extend_from_slice(bytes);
        self.bytes.extend_from_slice(&[0; WORD_BYTES]);
        self.bytes.truncate(end);
    }

    /// Appends another list. If this one is empty, nothing is copied.
    #[doc(hidden)]
    pub fn append(&mut self, other: Self) {
        if self.is_empty() {
            *self = other;
            return;
        }
        self.bytes.extend_from_slice(&other.bytes);
        self.lengths.extend_from_slice(&other.lengths);
        self.size_bytes += other.size_bytes;
        if let (Some(own), Some(more)) = (&mut self.ttls, other.ttls) {
            own.left.extend(more.left);
            own.expiries.extend(more.expiries);
        }
    }

    /// Appends the time to live of the first pair that has none yet; 0 is for ever.
    #[doc(hidden)]
    pub fn push_ttl(&mut self, ttl_ms: u64) {
        self.ttls.get_or_insert_default().left.push(ttl_ms);
    }

    /// Appends the date of expiry of the first pair that has none yet; 0 is never.
    #[doc(hidden)]
    pub fn push_expiry(&mut self, unix_ms: u64) {
        self.ttls.get_or_insert_default().expiries.push(unix_ms);
    }

    /// When each pair expires, by the cluster's time; 0 is never. `None` unless that is known of
    /// all pairs.
    #[doc(hidden)]
    pub fn expiries_ms(&self) -> Option<&[u64]> {
        self.ttls
            .as_ref()
            .map(|ttls| ttls.expiries.as_slice())
            .filter(|all| all.len() == self.len())
    }

    /// How long each pair had still to live when it was read; 0 is for ever. `None` unless that is
    /// known of all pairs.
    #[doc(hidden)]
    pub fn ttls_ms(&self) -> Option<&[u64]> {
        self.ttls.as_ref().map(|ttls| ttls.left.as_slice()).filter(|ttls| ttls.len() == self.len())
    }

    /// How many pairs there are.
    #[inline]
    pub fn len(&self) -> usize {
        self.lengths.len()
    }

    /// Whether there are none.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.lengths.is_empty()
    }

    /// Its capacity in pairs.
    pub(crate) fn capacity(&self) -> usize {
        self.lengths.capacity()
    }

    /// Bytes of all keys and values.
    #[inline]
    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// Keys with their values, in their order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&[u8], &[u8])> {
        let mut rest = self.bytes.as_slice();
        self.lengths.iter().map(move |&(key_len, value_len)| {
            let (key, value);
            (key, rest) = rest.split_at(padded(key_len as usize));
            (value, rest) = rest.split_at(padded(value_len as usize));
            (&key[..key_len as usize], &value[..value_len as usize])
        })
    }

    /// The first key and the last one.
    #[doc(hidden)]
    pub fn outer_keys(&self) -> Option<(&[u8], &[u8])> {
        let (first, _) = self.iter().next()?;
        let &(key_len, value_len) = self.lengths.last()?;
        let start = self.bytes.len() - padded(key_len as usize) - padded(value_len as usize);
        Some((first, &self.bytes[start..start + key_len as usize]))
    }

    /// The keys and values as a message has them, and their lengths.
    #[doc(hidden)]
    #[inline]
    pub fn wire_form(&self) -> (&[u8], &[(u32, u32)]) {
        (&self.bytes, &self.lengths)
    }
}

#[inline]
fn padded(bytes: usize) -> usize {
    bytes.next_multiple_of(WORD_BYTES)
}

#[inline]
fn length(bytes: &[u8]) -> u32 {
    u32::try_from(bytes.len()).expect("an answer is far below 4 GiB")
}

impl fmt::Debug for Pairs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map()
            .entries(self.iter().map(|(key, value)| (Escaped(key), Escaped(value))))
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_come_back_as_they_went_in() {
        let mut pairs = Pairs::default();
        pairs.push(b"a", b"1");
        pairs.push(b"bb", b"");
        assert_eq!(pairs.iter().collect::<Vec<_>>(), [(&b"a"[..], &b"1"[..]), (b"bb", b"")]);
        assert_eq!(pairs.size_bytes(), 4);
        assert_eq!(pairs.outer_keys(), Some((&b"a"[..], &b"bb"[..])));
    }

    #[test]
    fn joined_lists_have_times_to_live_only_if_all_parts_have_them() {
        let joined = |ttls: [Option<u64>; 3]| {
            let mut all = Pairs::default();
            for ttl in ttls {
                let mut part = Pairs::default();
                part.push(b"key", b"value");
                if let Some(ttl) = ttl {
                    part.push_ttl(ttl);
                }
                all.append(part);
                all.append(Pairs::default());
            }
            all.ttls_ms().map(<[u64]>::to_vec)
        };
        assert_eq!(joined([Some(1), Some(0), Some(3)]), Some(vec![1, 0, 3]));
        assert_eq!(joined([Some(1), None, Some(3)]), None);
        assert_eq!(joined([None, Some(2), Some(3)]), None);
    }

    #[test]
    fn a_page_within_its_bounds_moves_once_and_reserves_little_more_than_it_needs() {
        for (count, bytes_max) in [(10, 1 << 20), (4096, 1 << 20), (65_536, 100_000)] {
            let bounds = PageBounds { pairs: count, bytes: bytes_max };
            let (mut pairs, mut capacities) = (Pairs::default(), Vec::new());
            while pairs.len() < count && pairs.size_bytes() + 120 <= bytes_max {
                pairs.push_within(bounds, &[1; 20], &[2; 100]);
                capacities.push(pairs.bytes.capacity());
            }
            capacities.dedup();
            assert!(capacities.len() <= 2, "{capacities:?}");
            assert!(pairs.bytes.capacity() < pairs.bytes.len() * 9 / 8, "{capacities:?}");
        }
    }
}
