//! Adds up the stores' answers, so that each key counts once.
//!
//! The bounds of the caller's ranges cut the stored keys into *cells*. The stores answer with parts
//! of cells. A part counts only if all of it is still open, because replicas overlap, and may have
//! the bounds from before a split or a merge.

use super::thin_out;
use pinion_capnp::admin::{Usage, UsageReport};
use pinion_engine::tree::Amount;
use pinion_txn::lease::record;
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::key::Zone;
use pinion_types::memcomparable;
use std::ops::Range;

/// Missing ranges that an answer names.
const MISSING_MAX: usize = 64;
/// Samples that are kept until the answer is made.
const SAMPLES_MAX: usize = 4 * UsageReport::SAMPLES_MAX;
const ZONES: [Zone; 2] = [Zone::Raw, Zone::Transactional];

type UsageRange = Range<Vec<u8>>;

pub(super) struct Tally {
    /// The stored keys at which cells begin and end, sorted.
    borders: Vec<Vec<u8>>,
    /// By the border at which their cell begins.
    amounts: Vec<Amount>,
    has_followers: Vec<bool>,
    /// The parts of cells without an answer, sorted.
    open: Vec<UsageRange>,
    /// Callers' keys.
    samples: Vec<Vec<u8>>,
}

impl Tally {
    pub(super) fn new(ranges: &[UsageRange]) -> Self {
        let mut borders = Vec::new();
        for range in ranges {
            for zone in ZONES {
                let Range { start, end } = stored(zone, range);
                borders.extend([start, end]);
            }
        }
        borders.cold_sort();
        borders.dedup();
        let amounts = vec![Amount::default(); borders.len()];
        let has_followers = vec![false; borders.len()];
        let mut tally =
            Self { borders, amounts, has_followers, open: Vec::new(), samples: Vec::new() };
        let mut is_wanted = vec![false; tally.borders.len()];
        for range in ranges {
            for zone in ZONES {
                is_wanted[tally.cells(zone, range)].fill(true);
            }
        }
        for (cell, pair) in tally.borders.windows(2).enumerate() {
            if is_wanted[cell] {
                tally.open.push(pair[0].clone()..pair[1].clone());
            }
        }
        tally
    }

    /// The stored keys that no store has answered for.
    pub(super) fn open(&self) -> &[UsageRange] {
        &self.open
    }

    /// Takes a store's sorted parts and samples. Returns whether any part was new.
    pub(super) fn add(&mut self, report: UsageReport) -> bool {
        let (mut parts, mut has_grown) = (report.ranges.into_iter().peekable(), false);
        for Range { mut start, end } in std::mem::take(&mut self.open) {
            while let Some(part) = parts.next_if(|part| part.range.start < end) {
                let Usage { range, bytes, keys, is_of_leaders, .. } = part;
                if range.is_empty() || range.start < start || range.end > end {
                    continue;
                }
                let cell = self.cell_of(&range.start);
                self.amounts[cell] += Amount { bytes, keys };
                self.has_followers[cell] |= !is_of_leaders;
                for sample in report.samples.get(within(&report.samples, &range)).unwrap_or(&[]) {
                    self.samples.extend(caller_key(sample));
                }
                if start < range.start {
                    self.open.push(start..range.start);
                }
                (start, has_grown) = (range.end, true);
            }
            if start < end {
                self.open.push(start..end);
            }
        }
        if self.samples.len() > SAMPLES_MAX {
            thin_out(&mut self.samples);
        }
        has_grown
    }

    /// The answer for the ranges that the tally was made for.
    pub(super) fn into_report(mut self, ranges: Vec<UsageRange>) -> UsageReport {
        thin_out(&mut self.samples);
        self.samples.cold_sort();
        let mut is_visible = vec![false; self.samples.len()];
        let mut is_open = vec![false; self.borders.len()];
        for part in &self.open {
            is_open[self.cell_of(&part.start)] = true;
        }
        let mut report = UsageReport::default();
        for range in ranges {
            let (mut usage, mut sum) = (Usage::default(), Amount::default());
            (usage.is_complete, usage.is_of_leaders) = (true, true);
            for zone in ZONES {
                let (cells, before) = (self.cells(zone, &range), sum.bytes);
                usage.is_complete &= !is_open[cells.clone()].contains(&true);
                usage.is_of_leaders &=
                    usage.is_complete && !self.has_followers[cells.clone()].contains(&true);
                self.amounts[cells].iter().for_each(|amount| sum += *amount);
                if zone == Zone::Transactional {
                    usage.transactional_bytes = sum.bytes - before;
                }
            }
            // A short key of an index may begin a key that lies behind the range.
            is_visible[within(&self.samples, &range)].fill(true);
            (usage.range, usage.bytes, usage.keys) = (range, sum.bytes, sum.keys);
            report.ranges.push(usage);
        }
        let mut is_visible = is_visible.into_iter();
        self.samples.retain(|_| is_visible.next() == Some(true));
        self.open.dedup_by(|next, kept| {
            let is_adjacent = kept.end == next.start;
            if is_adjacent {
                kept.end = std::mem::take(&mut next.end);
            }
            is_adjacent
        });
        self.open.truncate(MISSING_MAX);
        UsageReport { samples: self.samples, missing: self.open, ..report }
    }

    /// The cell of a stored key that lies in one.
    fn cell_of(&self, stored: &[u8]) -> usize {
        self.borders.partition_point(|border| **border <= *stored) - 1
    }

    fn cells(&self, zone: Zone, range: &UsageRange) -> Range<usize> {
        within(&self.borders, &stored(zone, range))
    }
}

/// The stored keys of a zone for a range of callers' keys.
fn stored(zone: Zone, range: &UsageRange) -> UsageRange {
    let end =
        if range.end.is_empty() { zone.end().to_vec() } else { zone.stored_start(&range.end) };
    zone.stored_start(&range.start)..end
}

/// The indexes of the sorted keys that lie in a range. An empty end is no end.
fn within(keys: &[Vec<u8>], range: &UsageRange) -> Range<usize> {
    let end = keys.partition_point(|key| range.end.is_empty() || *key < range.end);
    keys.partition_point(|key| *key < range.start)..end
}

/// As much of a caller's key as a sample has. No prefix gives a right to the records of leases.
fn caller_key(sample: &[u8]) -> Option<Vec<u8>> {
    let Some(encoded) = Zone::Transactional.caller_key(sample) else {
        return Zone::Raw.caller_key(sample).map(<[u8]>::to_vec);
    };
    Some(memcomparable::decode_start(encoded)).filter(|key| !key.starts_with(record::PREFIX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(start: &str, end: &str) -> UsageRange {
        start.into()..end.into()
    }

    fn answer(parts: &[(&str, &str, u64)], samples: &[&[u8]]) -> UsageReport {
        let part = |(start, end, bytes): &(&str, &str, u64)| {
            let mut part = Usage::default();
            (part.range, part.bytes) = (keys(start, end), *bytes);
            part
        };
        let samples = samples.iter().map(|sample| sample.to_vec()).collect();
        UsageReport { ranges: parts.iter().map(part).collect(), samples, ..UsageReport::default() }
    }

    #[test]
    fn overlapping_replicas_count_once_and_gaps_are_named() {
        let ranges = vec![keys("a", "z"), keys("c", "e"), keys("d", "d")];
        let mut tally = Tally::new(&ranges);
        assert!(tally.add(answer(&[("ra", "rb", 1), ("rc", "rd", 2)], &[b"raa", b"rbb"])));
        assert!(!tally.add(answer(&[("ra", "rc", 100), ("rc", "rd", 100)], &[b"rab"])));
        assert!(tally.add(answer(&[("rd", "re", 4), ("re", "rz", 8)], &[])));
        let report = tally.into_report(ranges);
        let rows: Vec<_> = report.ranges.iter().map(|it| (it.bytes, it.is_complete)).collect();
        assert_eq!(rows, [(15, false), (6, false), (0, true)]);
        assert_eq!(report.missing, [keys("rb", "rc"), stored(ZONES[1], &keys("a", "z"))]);
        assert_eq!(report.samples, [b"aa"]);
    }

    #[test]
    fn no_sample_shows_the_beginning_of_a_neighbours_key() {
        let ranges = vec![keys("a/", "a0")];
        let mut tally = Tally::new(&ranges);
        let mut report = answer(&[("", "", 1)], &[b"xa/1", b"xa0"]);
        report.ranges[0].range = stored(Zone::Transactional, &ranges[0]);
        assert!(report.ranges[0].range.contains(&report.samples[1]));
        tally.add(report);
        assert_eq!(tally.into_report(ranges).samples, [b"a/1"]);
    }
}
