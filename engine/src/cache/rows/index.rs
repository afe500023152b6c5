//! The row cache's index: from a hash to a position.
//!
//! A hash has one bucket, which is one cache line. A full bucket loses an entry, so keys that are
//! chosen to collide cause misses but no long searches. The index consists of parts that are
//! resized one by one, so that no resizing stalls the core.

use pinion_runtime::prefetch;

const PARTS: usize = 256;
const SLOTS: usize = 8;
/// The mean number of entries in a bucket at which a part doubles. About 1 % are lost by then.
const LOAD_MAX: usize = SLOTS / 2;
/// The tag of an unused slot.
const FREE: u32 = 0;

pub(super) struct RowIndex {
    parts: Box<[Part]>,
    len: usize,
    buckets: usize,
}

#[derive(Default)]
struct Part {
    buckets: Box<[Bucket]>,
    len: usize,
}

/// No two used slots have the same tag.
#[derive(Clone, Copy, Default)]
#[repr(align(64))]
struct Bucket {
    tags: [u32; SLOTS],
    positions: [u32; SLOTS],
}

impl Default for RowIndex {
    fn default() -> Self {
        Self { parts: (0..PARTS).map(|_| Part::default()).collect(), len: 0, buckets: 0 }
    }
}

impl RowIndex {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn byte_len(&self) -> usize {
        self.buckets * size_of::<Bucket>()
    }

    #[inline]
    pub(super) fn touch(&self, hash: u64) {
        let (part, tag) = split(hash);
        self.parts[part].bucket(tag).into_iter().for_each(prefetch);
    }

    #[inline]
    pub(super) fn get(&self, hash: u64) -> Option<u32> {
        let (part, tag) = split(hash);
        let bucket = self.parts[part].bucket(tag)?;
        Some(bucket.positions[bucket.slot_of(tag)?])
    }

    /// Sets the position of a hash. `may_grow` says whether the index may take so many more bytes.
    pub(super) fn insert(
        &mut self,
        hash: u64,
        position: u32,
        may_grow: impl FnOnce(usize) -> bool,
    ) {
        let (part, tag) = split(hash);
        let buckets = self.parts[part].buckets.len();
        let more = buckets.max(1);
        if self.parts[part].len >= buckets * LOAD_MAX && may_grow(more * size_of::<Bucket>()) {
            self.resize(part, buckets + more);
        }
        self.put(part, tag, position);
    }

    #[inline]
    pub(super) fn remove(&mut self, hash: u64) {
        let (part, tag) = split(hash);
        let part = &mut self.parts[part];
        if let Some(bucket) = part.bucket_mut(tag)
            && let Some(slot) = bucket.slot_of(tag)
        {
            bucket.tags[slot] = FREE;
            part.len -= 1;
            self.len -= 1;
        }
    }

    /// Gives back the memory of parts that are nearly empty.
    pub(super) fn shrink(&mut self) {
        for part in 0..PARTS {
            if self.parts[part].len < self.parts[part].buckets.len() {
                self.resize(part, self.parts[part].len.div_ceil(LOAD_MAX / 2));
            }
        }
    }

    fn put(&mut self, part: usize, tag: u32, position: u32) {
        let part = &mut self.parts[part];
        let Some(bucket) = part.bucket_mut(tag) else { return };
        let slot = bucket.slot_of(tag).or_else(|| bucket.slot_of(FREE));
        let slot = slot.unwrap_or(tag as usize % SLOTS);
        let added = usize::from(bucket.tags[slot] == FREE);
        (bucket.tags[slot], bucket.positions[slot]) = (tag, position);
        part.len += added;
        self.len += added;
    }

    fn resize(&mut self, part: usize, buckets: usize) {
        let new = Part { buckets: vec![Bucket::default(); buckets].into(), len: 0 };
        let old = std::mem::replace(&mut self.parts[part], new);
        self.len -= old.len;
        self.buckets = self.buckets + buckets - old.buckets.len();
        for bucket in &old.buckets {
            for (tag, position) in bucket.tags.into_iter().zip(bucket.positions) {
                if tag != FREE {
                    self.put(part, tag, position);
                }
            }
        }
    }
}

impl Part {
    #[inline]
    fn bucket(&self, tag: u32) -> Option<&Bucket> {
        self.buckets.get(self.index_of(tag))
    }

    #[inline]
    fn bucket_mut(&mut self, tag: u32) -> Option<&mut Bucket> {
        self.buckets.get_mut(self.index_of(tag))
    }

    #[inline]
    fn index_of(&self, tag: u32) -> usize {
        (tag as usize * self.buckets.len()) >> u32::BITS
    }
}

impl Bucket {
    /// Compares all tags, because a branch for each would be mispredicted.
    #[inline]
    fn slot_of(&self, tag: u32) -> Option<usize> {
        let bit = |slot: usize| u32::from(self.tags[slot] == tag) << slot;
        let matches = (0..SLOTS).fold(0, |matches, slot| matches | bit(slot));
        (matches != 0).then(|| matches.trailing_zeros() as usize)
    }
}

/// The part and the tag of a hash.
#[inline]
fn split(hash: u64) -> (usize, u32) {
    let [_, _, _, part, tag @ ..] = hash.to_le_bytes();
    (usize::from(part), u32::from_le_bytes(tag).max(FREE + 1))
}
