//! How a scan tells its iterator what it needs, so that no more than that is read.

use super::{Direction, IteratorState, TreeIterator};
use crate::Error;
use crate::table::{Block, Demand, FramedValue};
use pinion_runtime::ShortSteps;

/// Bytes of a pair that take about as long as a step.
const STEP_BYTES: usize = 256;

/// The work of an iterator since it has last looked at the clock.
#[derive(Default)]
pub(super) struct YieldCheck {
    steps: ShortSteps,
    /// The iterator's `entries_left` when it was last asked.
    entries_left: u64,
}

/// The limits of a scan's page, and how much it has. Limits of 0 are unknown.
#[derive(Default)]
pub(super) struct Page {
    pairs_max: usize,
    bytes_max: usize,
    pairs: usize,
    bytes: usize,
    entries_max: u64,
}

impl Page {
    /// What is still wanted on the way to one of the bounds.
    pub(super) fn demand<'a>(
        &self,
        direction: Direction,
        entries_left: u64,
        lower: &'a [u8],
        upper: &'a [u8],
    ) -> Demand<'a> {
        let share =
            |count: u64, max: u64| Demand::FULL.saturating_mul(count).checked_div(max).unwrap_or(0);
        let pairs = share(self.pairs as u64, self.pairs_max as u64);
        let bytes = share(self.bytes as u64, self.bytes_max as u64);
        let entries = share(self.entries_max.saturating_sub(entries_left), self.entries_max);
        Demand {
            filled: pairs.max(bytes).max(entries),
            bound: Some(if direction == Direction::Forward { upper } else { lower }),
        }
    }
}

/// The framed value of the key at hand, with its bytes once they are read.
pub(super) struct LargeValue {
    framed: FramedValue,
    pub(super) whole: Option<Block>,
}

impl LargeValue {
    #[cold]
    #[expect(clippy::unnecessary_box_returns, reason = "the allocation stays off the hot path")]
    pub(super) fn new(framed: FramedValue) -> Box<Self> {
        Box::new(Self { framed, whole: None })
    }
}

impl TreeIterator {
    /// A hint that the scan ends when it has [counted](Self::count_pair) so many pairs or bytes.
    pub fn expect_page(&mut self, pairs_max: usize, bytes_max: usize) {
        self.page =
            Page { pairs_max, bytes_max, pairs: 0, bytes: 0, entries_max: self.entries_left };
    }

    /// From now on, the iterator may also leave out the values that are
    /// [absent](crate::tree::CompactionFilter::absent_from) at `watermark`.
    pub fn skip_absent_at(&mut self, watermark: u64) {
        self.finder.raise_watermark(watermark);
    }

    /// Notes that the page has got a pair of so many bytes.
    #[inline]
    pub fn count_pair(&mut self, bytes: usize) {
        self.page.pairs += 1;
        self.page.bytes += bytes;
    }

    /// Whether a loop over `try_next` or `try_prev` should yield. The loop asks for each pair, and
    /// gives its bytes. The hidden entries before the pair count too.
    #[inline]
    pub fn should_yield(&mut self, pair_bytes: usize) -> bool {
        let before = std::mem::replace(&mut self.pace.entries_left, self.entries_left);
        let entries = before.saturating_sub(self.entries_left);
        self.pace.steps.should_yield(entries + (pair_bytes / STEP_BYTES) as u64)
    }

    /// [`Self::key`] and [`Self::value`] together.
    #[inline]
    pub fn pair(&self) -> (&[u8], &[u8]) {
        if self.large.is_none()
            && self.state == IteratorState::At(Direction::Forward)
            && let Some(entry) = self.merging.entry()
        {
            return (&entry.key[1..], entry.value);
        }
        (self.key(), self.value())
    }

    /// From now on, [`Self::value`] may have only the first 32 bytes of a large value, until
    /// [`Self::read_value`] is called.
    pub fn defer_large_values(&mut self) {
        self.defers_large = true;
    }

    /// How many bytes [`Self::value`] lacks.
    #[inline]
    pub fn deferred_len(&self) -> usize {
        let unread = self.large.as_ref().filter(|large| large.whole.is_none());
        unread.map_or(0, |large| large.framed.len().saturating_sub(self.value().len()))
    }

    /// Completes the value of the key at hand.
    ///
    /// # Errors
    /// When it cannot be read or is damaged.
    pub async fn read_value(&mut self) -> Result<(), Error> {
        if let Some(LargeValue { framed, whole: whole @ None }) = self.large.as_deref_mut() {
            let direction = self.merging.direction();
            let demand = self.page.demand(direction, self.entries_left, &self.lower, &self.upper);
            *whole = Some(framed.read(&demand).await?);
        }
        Ok(())
    }
}
