//! Draws the ranks of records by one of the distributions of [`Choice`].

use super::achieved::Ranks;
use super::plan::SEED_END;
use super::random::{Random, Zipf, Zipfian, mix};
use super::shape::Choice;
use super::share::Share;
use super::{real, whole};

/// YCSB draws a zipfian rank among so many items, whatever the number of records, and hashes it to
/// a record. The first rank gets 3.8 % of the draws.
const SCRAMBLED_ITEMS: u64 = 10_000_000_000;

/// One thread's draws among a number of records.
pub(super) struct Chooser {
    choice: Choice,
    prefers_latest: bool,
    /// The number of records at the start. Inserts do not change it, so the same records stay
    /// popular.
    records: u64,
    /// All inserts below this record are answered.
    end: u64,
    share: Share,
    zipfian: Zipfian,
    zipf: Zipf,
    /// The position of `Choice::Sequential`. A small seed starts it at 0, a drawn one anywhere.
    sequence: u64,
    /// The ranks that `Choice::Zipf` has drawn.
    pub(super) ranks: Ranks,
}

impl Chooser {
    pub(super) fn new(choice: Choice, records: u64, seed: u64, share: Share) -> Self {
        Self {
            choice,
            prefers_latest: false,
            records,
            end: records,
            share,
            zipfian: Zipfian::new(SCRAMBLED_ITEMS),
            zipf: Zipf::new(records, if let Choice::Zipf(it) = choice { it } else { 0.0 }),
            sequence: whole(real(seed % SEED_END) / real(SEED_END) * real(records / share.count)),
            ranks: Ranks::default(),
        }
    }

    /// Leaves zipfian ranks unscattered if they are to count back from the latest record.
    pub(super) fn of_latest(mut self, prefers_latest: bool) -> Self {
        if prefers_latest {
            self.prefers_latest = true;
            self.extend_to(self.records);
        }
        self
    }

    /// The number of records, with the inserted ones.
    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// Takes inserted records into the choice of the latest ones.
    pub(super) fn extend_to(&mut self, end: u64) {
        self.end = end;
        self.zipfian = Zipfian::new(end);
    }

    #[inline]
    pub(super) fn next(&mut self, random: &mut Random) -> u64 {
        match self.choice {
            Choice::Uniform => random.below(self.end),
            Choice::Zipfian if self.prefers_latest => self.zipfian.next(random),
            // Scattered, so that the most popular records are not neighbours.
            Choice::Zipfian => mix(self.zipfian.next(random)) % self.records,
            Choice::Zipf(_) => self.ranks.note(self.zipf.next(random)),
            Choice::Hotspot { records, operations } => {
                let hot = whole(real(self.records) * records).max(1);
                if random.fraction() < 1.0 - operations && hot < self.records {
                    hot + random.below(self.records - hot)
                } else {
                    random.below(hot)
                }
            }
            Choice::Exponential { mean } => {
                let share = -(1.0 - random.fraction()).ln() * mean;
                whole(share * real(self.records)) % self.end
            }
            Choice::Sequential => {
                self.sequence += 1;
                self.share.item(self.sequence - 1) % self.records
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seed_chooses_where_a_sequence_starts() {
        let start =
            |seed| Chooser::new(Choice::Sequential, 1000, seed, Share::WHOLE).next(&mut Random(1));
        assert_eq!([1, 777, SEED_END / 2].map(start), [0, 0, 500]);
    }
}
