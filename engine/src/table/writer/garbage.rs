//! When it pays to write a table anew: as soon as half of its bytes, or of its entries, are
//! garbage. These are two medians of the entries' watermarks, each taken from a small sample.

/// Watermarks at which a sample is thinned. Half as many give the median within some percent.
const WATERMARKS_MAX: usize = 1024;
/// The watermark of an entry that never becomes garbage.
const NEVER: u64 = u64::MAX;

/// The watermarks of a table's entries.
#[derive(Default)]
pub(super) struct Garbage {
    by_bytes: GarbageSample,
    by_entries: GarbageSample,
}

impl Garbage {
    /// Counts an entry of the table.
    #[inline]
    pub(super) fn count(&mut self, bytes: usize) {
        self.by_bytes.count(bytes as u64);
        self.by_entries.count(1);
    }

    /// Notes that the entry that was counted last is garbage from this watermark on.
    pub(super) fn set_last(&mut self, from: u64) {
        for sample in [&mut self.by_bytes, &mut self.by_entries] {
            sample.watermarks[sample.last_from..].fill(from);
        }
    }

    /// The first watermark at which more than half of the table is garbage, if that ever comes.
    pub(super) fn due_from(&mut self) -> Option<u64> {
        let watermark = self.by_bytes.median().min(self.by_entries.median());
        (1..NEVER).contains(&watermark).then_some(watermark)
    }
}

/// One watermark for each step of weight. The offset within a step is random, so that a pattern in
/// the keys does not bias the sample.
#[derive(Default)]
struct GarbageSample {
    watermarks: Vec<u64>,
    /// The index of the last entry's first watermark.
    last_from: usize,
    /// The step is 2 to this power.
    step_bits: u32,
    weight: u64,
    /// The weight at which the next watermark is taken.
    next: u64,
    random: u64,
}

impl GarbageSample {
    #[inline]
    fn count(&mut self, weight: u64) {
        self.weight += weight;
        self.last_from = self.watermarks.len();
        if self.next < self.weight {
            self.take_watermarks();
        }
    }

    fn take_watermarks(&mut self) {
        while self.weight >> self.step_bits >= WATERMARKS_MAX as u64 {
            self.thin();
        }
        self.last_from = self.watermarks.len();
        while self.next < self.weight {
            self.watermarks.push(NEVER);
            let step = self.watermarks.len() as u64;
            self.next = (step << self.step_bits) + self.random() % (1 << self.step_bits);
        }
    }

    /// Doubles the step, and keeps one of each two watermarks.
    fn thin(&mut self) {
        let watermarks = std::mem::take(&mut self.watermarks);
        let mut pick = |pair: &[u64]| pair[usize::from(self.random() % 2 == 1) % pair.len()];
        self.watermarks = watermarks.chunks(2).map(&mut pick).collect();
        self.step_bits += 1;
        self.next = (self.watermarks.len() as u64) << self.step_bits;
    }

    /// A linear congruential generator with Knuth's MMIX constants. Its low bits are weak.
    fn random(&mut self) -> u64 {
        const MULTIPLIER: u64 = 6_364_136_223_846_793_005;
        const INCREMENT: u64 = 1_442_695_040_888_963_407;
        self.random = self.random.wrapping_mul(MULTIPLIER).wrapping_add(INCREMENT);
        self.random >> 24
    }

    fn median(&mut self) -> u64 {
        self.watermarks.sort_unstable();
        self.watermarks.get(self.watermarks.len() / 2).copied().unwrap_or(NEVER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `entry` gives the bytes of each of a million entries, and its watermark if it has one.
    fn due_from(entry: impl Fn(u64) -> (usize, Option<u64>)) -> Option<u64> {
        let mut garbage = Garbage::default();
        for (bytes, watermark) in (0..1_000_000).map(entry) {
            garbage.count(bytes);
            if let Some(watermark) = watermark {
                garbage.set_last(watermark);
            }
            assert!(garbage.by_bytes.watermarks.len() <= 2 * WATERMARKS_MAX);
        }
        garbage.due_from()
    }

    #[test]
    fn a_few_late_watermarks_do_not_delay_the_others() {
        let watermark = |number| if number % 100 == 0 { 1 << 40 } else { 10 };
        assert_eq!(due_from(|number| (100, Some(watermark(number)))), Some(10));
    }

    #[test]
    fn large_garbage_counts_beside_many_small_entries_that_stay() {
        let entry = |number| if number % 3 == 0 { (2000, Some(10)) } else { (20, None) };
        assert_eq!(due_from(entry), Some(10));
        assert_eq!(due_from(|number| (20, entry(number).1)), None);
    }

    #[test]
    fn half_of_evenly_spread_watermarks_have_passed() {
        let due = due_from(|number| (100, Some(1 + number * 7919 % 1000))).unwrap();
        assert!((430..570).contains(&due), "{due}");
    }
}
