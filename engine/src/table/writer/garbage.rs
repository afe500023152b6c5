//! When it pays to write a table anew: as soon as half of its bytes, or of its entries, are
//! garbage. These are two medians of the entries' marks, each taken from a small sample.

/// Marks at which a sample is thinned. Half as many give the median within some percent.
const MARKS_MAX: usize = 1024;
/// The mark of an entry that never becomes garbage.
const NEVER: u64 = u64::MAX;

/// The marks of a table's entries.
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

    /// Notes that the entry that was counted last is garbage from this mark on.
    pub(super) fn mark_last(&mut self, from: u64) {
        for sample in [&mut self.by_bytes, &mut self.by_entries] {
            sample.marks[sample.last_from..].fill(from);
        }
    }

    /// The first mark at which more than half of the table is garbage, if that ever comes.
    pub(super) fn due_from(&mut self) -> Option<u64> {
        let mark = self.by_bytes.median().min(self.by_entries.median());
        (1..NEVER).contains(&mark).then_some(mark)
    }
}

/// One mark for each step of weight. The offset within a step is random, so that a pattern in the
/// keys does not bias the sample.
#[derive(Default)]
struct GarbageSample {
    marks: Vec<u64>,
    /// The index of the last entry's first mark.
    last_from: usize,
    /// The step is 2 to this power.
    step_bits: u32,
    weight: u64,
    /// The weight at which the next mark is taken.
    next: u64,
    random: u64,
}

impl GarbageSample {
    #[inline]
    fn count(&mut self, weight: u64) {
        self.weight += weight;
        self.last_from = self.marks.len();
        if self.next < self.weight {
            self.take_marks();
        }
    }

    fn take_marks(&mut self) {
        while self.weight >> self.step_bits >= MARKS_MAX as u64 {
            self.thin();
        }
        self.last_from = self.marks.len();
        while self.next < self.weight {
            self.marks.push(NEVER);
            let step = self.marks.len() as u64;
            self.next = (step << self.step_bits) + self.random() % (1 << self.step_bits);
        }
    }

    /// Doubles the step, and keeps one of each two marks.
    fn thin(&mut self) {
        let marks = std::mem::take(&mut self.marks);
        let mut pick = |pair: &[u64]| pair[usize::from(self.random() % 2 == 1) % pair.len()];
        self.marks = marks.chunks(2).map(&mut pick).collect();
        self.step_bits += 1;
        self.next = (self.marks.len() as u64) << self.step_bits;
    }

    /// A linear congruential generator with Knuth's MMIX constants. Its low bits are weak.
    fn random(&mut self) -> u64 {
        const MULTIPLIER: u64 = 6_364_136_223_846_793_005;
        const INCREMENT: u64 = 1_442_695_040_888_963_407;
        self.random = self.random.wrapping_mul(MULTIPLIER).wrapping_add(INCREMENT);
        self.random >> 24
    }

    fn median(&mut self) -> u64 {
        self.marks.sort_unstable();
        self.marks.get(self.marks.len() / 2).copied().unwrap_or(NEVER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `entry` gives the bytes of each of a million entries, and its mark if it has one.
    fn due_from(entry: impl Fn(u64) -> (usize, Option<u64>)) -> Option<u64> {
        let mut garbage = Garbage::default();
        for (bytes, mark) in (0..1_000_000).map(entry) {
            garbage.count(bytes);
            if let Some(mark) = mark {
                garbage.mark_last(mark);
            }
            assert!(garbage.by_bytes.marks.len() <= 2 * MARKS_MAX);
        }
        garbage.due_from()
    }

    #[test]
    fn a_few_late_marks_do_not_delay_the_others() {
        let mark = |number| if number % 100 == 0 { 1 << 40 } else { 10 };
        assert_eq!(due_from(|number| (100, Some(mark(number)))), Some(10));
    }

    #[test]
    fn large_garbage_counts_beside_many_small_entries_that_stay() {
        let entry = |number| if number % 3 == 0 { (2000, Some(10)) } else { (20, None) };
        assert_eq!(due_from(entry), Some(10));
        assert_eq!(due_from(|number| (20, entry(number).1)), None);
    }

    #[test]
    fn half_of_evenly_spread_marks_have_passed() {
        let due = due_from(|number| (100, Some(1 + number * 7919 % 1000))).unwrap();
        assert!((430..570).contains(&due), "{due}");
    }
}
