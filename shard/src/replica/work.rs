//! Counts the work that a core does for each region, and samples the keys of calls.
//!
//! A unit of work is a key that is read or written, a few keys of a scan, or some hundred bytes.
//! Counting is a lookup by the region's id and a few additions. Only a sample allocates, a few
//! hundred times a second.

use super::Peer;
use pinion_capnp::Pairs;
use pinion_scheduler::load::batches::AtomicBatches;
use pinion_scheduler::load::tracker::{CoreWork, Sample, Work};
use pinion_types::RegionId;
use pinion_types::map::HashMap;

/// Samples of a round, and their bytes, at most. Then every second one is dropped.
const SAMPLES_MAX: usize = 512;
const SAMPLES_BYTES_MAX: usize = 256 << 10;
/// Keys of a scan that are one unit of work.
const SCANNED_KEYS: u64 = 4;
/// Bytes of applied entries that are one unit of work.
const APPLIED_BYTES: u64 = 256;

/// What a core has done in the present round.
#[derive(Default)]
pub(crate) struct WorkCounter {
    regions: HashMap<RegionId, Work>,
    other: u64,
    batches: HashMap<RegionId, AtomicBatches>,
    samples: Vec<(RegionId, Sample)>,
    samples_bytes: usize,
    /// The mean number of units that are skipped between two samples.
    gap: u64,
    /// Units that are skipped before the next sample.
    skipped: u64,
    /// Varies the gaps, so that a periodic load does not always show the same key.
    phase: u64,
}

impl WorkCounter {
    /// Counts a call that this core passes on.
    pub(crate) fn count_passed_on(&mut self) {
        // One unit for each way.
        self.other += 2;
    }

    /// Ends the round.
    pub(crate) fn take(&mut self) -> CoreWork {
        let serving: u64 = self.regions.values().map(|work| work.serving).sum();
        let gap = serving * 2 / SAMPLES_MAX as u64;
        let ended = std::mem::replace(self, Self { gap, phase: self.phase, ..Self::default() });
        let mut work = CoreWork::default();
        work.regions.extend(ended.regions);
        work.batches.extend(ended.batches);
        (work.other, work.samples) = (ended.other, ended.samples);
        work
    }

    #[inline]
    fn serve(&mut self, region: RegionId, units: u64, call: impl FnOnce() -> Sample) -> &mut Work {
        match self.skipped.checked_sub(units) {
            Some(skipped) => self.skipped = skipped,
            None => self.keep(region, call()),
        }
        let work = self.regions.entry(region).or_default();
        work.serving += units;
        work
    }

    #[cold]
    fn keep(&mut self, region: RegionId, sample: Sample) {
        if self.samples.len() >= SAMPLES_MAX || self.samples_bytes >= SAMPLES_BYTES_MAX {
            self.samples = self.samples.drain(..).step_by(2).collect();
            self.samples_bytes = self.samples.iter().map(|(_, kept)| kept.bytes()).sum();
            self.gap = 2 * self.gap + 1;
        }
        self.samples_bytes += sample.bytes();
        self.samples.push((region, sample));
        self.phase = self.phase.wrapping_add(0x9E37_79B9_7F4A_7C15);
        self.skipped = (self.phase >> 32) % (2 * self.gap + 1);
    }
}

impl Peer {
    /// Counts the read of a stored key.
    #[inline]
    pub(crate) fn count_read(&self, key: &[u8]) {
        self.roster.work().serve(self.id, 1, || Sample::of_key(key.to_vec())).reads += 1;
    }

    /// Counts the write of a stored key.
    #[inline]
    pub(crate) fn count_write(&self, key: &[u8]) {
        self.roster.work().serve(self.id, 1, || Sample::of_key(key.to_vec())).writes += 1;
    }

    /// Counts a scan from the stored key `start` that has found `pairs`.
    pub(crate) fn count_scan(&self, start: &[u8], pairs: &Pairs, stored: fn(&[u8]) -> Vec<u8>) {
        let sample = || match pairs.outer_keys() {
            Some((first, last)) => Sample::of_scan(stored(first), stored(last)),
            None => Sample::of_key(start.to_vec()),
        };
        let keys = pairs.len().max(1) as u64;
        self.roster.work().serve(self.id, 1 + keys / SCANNED_KEYS, sample).reads += keys;
    }

    /// Notes a batch that would be refused if these stored keys were in different regions.
    pub(crate) fn note_atomic_batch(&self, first: Vec<u8>, last: Vec<u8>) {
        let (batch, mut work) = (AtomicBatches::new(first, last), self.roster.work());
        work.batches.entry(self.id).and_modify(|all| all.add(&batch)).or_insert(batch);
    }

    /// Counts entries that were applied together.
    pub(super) fn count_applied(&self, bytes: usize) {
        let units = 1 + bytes as u64 / APPLIED_BYTES;
        self.roster.work().regions.entry(self.id).or_default().applying += units;
    }
}
