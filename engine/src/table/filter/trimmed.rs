//! A filter of which only the first words of each line are in memory.
//!
//! A key sets one bit in each word, so any of the words make a valid filter. At 10 bits a key, each
//! word stops about 45 % of the absent keys that the others let pass.
//!
//! The words lie in pages of the size of a block. Filters change their size with the budget, and
//! the allocator can use a freed page again for any filter or block.
#![deny(clippy::indexing_slicing, clippy::expect_used)]

use super::{LINE_LEN, line_of, mask_of};
use crate::cache::allocated;
use pinion_runtime::{should_yield, yield_now};

const PAGE_WORDS: usize = 512;

/// The first `words` words of each line. Without words, every key passes.
#[derive(Default)]
pub(in crate::table) struct Trimmed {
    pages: Box<[Box<[u64]>]>,
    lines: usize,
    words: usize,
}

impl Trimmed {
    /// The filter from its bytes; `None` when they are no whole number of lines.
    pub(in crate::table) async fn decode(bytes: &[u8], words: usize) -> Option<Self> {
        let (lines @ [_, ..], []) = bytes.as_chunks::<LINE_LEN>() else { return None };
        let mut kept = lines.iter().flat_map(|line| line.as_chunks().0.iter().take(words));
        let count = lines.len() * words;
        let mut pages = Vec::with_capacity(count.div_ceil(PAGE_WORDS));
        for start in (0..count).step_by(PAGE_WORDS) {
            let mut page = Vec::with_capacity(PAGE_WORDS.min(count - start));
            page.extend(kept.by_ref().take(PAGE_WORDS).map(|word| u64::from_le_bytes(*word)));
            pages.push(page.into());
            if should_yield() {
                yield_now().await;
            }
        }
        Some(Self { pages: pages.into(), lines: lines.len(), words })
    }

    /// Bytes in memory of a filter that has `disk_bytes` in its file.
    pub(in crate::table) fn byte_len(disk_bytes: usize, words: usize) -> usize {
        let (bytes, page) = (disk_bytes / LINE_LEN * words * 8, PAGE_WORDS * 8);
        let list = bytes.div_ceil(page) * size_of::<Box<[u64]>>();
        bytes - bytes % page + allocated(bytes % page) + allocated(list)
    }

    /// Prefetches the first word of a hash.
    pub(in crate::table) fn touch(&self, hash: u64) {
        let first = self.word(line_of(hash, self.lines) * self.words);
        first.into_iter().for_each(pinion_runtime::prefetch);
    }

    /// `false` when the table has no key with this hash.
    pub(in crate::table) fn may_contain(&self, hash: u64) -> bool {
        let first = line_of(hash, self.lines) * self.words;
        let from = |page: usize, at: usize| self.pages.get(page).and_then(|page| page.get(at..));
        let front = from(first / PAGE_WORDS, first % PAGE_WORDS).unwrap_or_default();
        // A branch for each word would be mispredicted half of the time.
        let lacks = |missing: u64, (word, bit): (&u64, u64)| missing | (!word & bit);
        if let Some(line) = front.get(..self.words) {
            return line.iter().zip(mask_of(hash)).fold(0, lacks) == 0;
        }
        let line = front.iter().chain(from(first / PAGE_WORDS + 1, 0).unwrap_or_default());
        line.take(self.words).zip(mask_of(hash)).fold(0, lacks) == 0
    }

    #[inline]
    fn word(&self, index: usize) -> Option<&u64> {
        self.pages.get(index / PAGE_WORDS)?.get(index % PAGE_WORDS)
    }
}
