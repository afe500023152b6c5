//! The calls that estimate how much some ranges of keys hold.

use super::schema;
use crate::Refusal;
use crate::convert::refusal::{read_error, write_error};
use crate::convert::{DecodeError, check_length, list_length, too_large};
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;
use capnp::{primitive_list, struct_list};
use pinion_types::{Oversized, StoreId};
use std::ops::Range;

/// About how much one replica of a range of keys holds, raw and transactional keys together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Usage {
    /// The keys. An empty end is no end.
    pub range: Range<Vec<u8>>,
    /// Tables count as they are stored, and memtables without compression. Overwritten and deleted
    /// values in tables count until a compaction removes them, unless a raw range deletion covers
    /// them.
    pub bytes: u64,
    /// The number of keys. It is rougher than the bytes where the sizes of values differ.
    pub keys: u64,
    /// The part of `bytes` that belongs to transactional keys, with their past versions and locks.
    pub transactional_bytes: u64,
    /// False if no replica has answered for a part of the range. That part counts as empty.
    pub is_complete: bool,
    /// True if leaders have answered for all of the range. A follower may be behind.
    pub is_of_leaders: bool,
}

/// Asks any store for the [`Usage`] of ranges in the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AskUsage {
    /// They may overlap. An empty end is no end.
    pub ranges: Vec<Range<Vec<u8>>>,
    /// Unless it is 0, the answer has about one sample for each so many bytes.
    pub sample_bytes: u64,
    /// Unless it is 0, the bytes leave out what a compaction could remove now. One entry is looked
    /// up for each so many bytes.
    pub waste_sample_bytes: u64,
    /// Whether the caller has only prefixes. It is not sent: the serving connection sets it.
    pub is_of_user: bool,
}

/// The answer to [`AskUsage`] and to `Link.measure`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsageReport {
    /// One for each range that was asked for, or for each part that was measured.
    pub ranges: Vec<Usage>,
    /// Keys or beginnings of keys, sorted.
    pub samples: Vec<Vec<u8>>,
    /// The first ranges of stored keys for which no replica has answered.
    pub missing: Vec<Range<Vec<u8>>>,
    /// If any are missing, the stores that have not answered.
    pub silent_stores: Vec<StoreId>,
}

impl AskUsage {
    /// Ranges of one call at most.
    pub const RANGES_MAX: u32 = 1024;
    /// Bytes of all their bounds at most.
    pub const BYTES_MAX: usize = 1 << 20;

    /// Reads a call that has at most so many ranges, and so many bytes in their bounds.
    pub fn read_within(
        params: schema::usage_request::Reader<'_>,
        count_max: u32,
        bytes_max: usize,
    ) -> Result<Self, DecodeError> {
        Ok(Self {
            ranges: read_ranges(params.get_ranges()?, count_max, bytes_max)?,
            sample_bytes: params.get_sample_bytes(),
            waste_sample_bytes: params.get_waste_sample_bytes(),
            is_of_user: false,
        })
    }
}

impl UsageReport {
    /// Samples of one answer at most.
    pub const SAMPLES_MAX: usize = 8192;
    /// Missing ranges of one answer at most.
    pub const MISSING_MAX: u32 = 4096;
}

fn write_range(mut builder: schema::usage_range::Builder<'_>, range: &Range<Vec<u8>>) {
    builder.set_start(&range.start);
    builder.set_end(&range.end);
}

fn read_range(range: schema::usage_range::Reader<'_>) -> capnp::Result<Range<Vec<u8>>> {
    Ok(range.get_start()?.to_vec()..range.get_end()?.to_vec())
}

fn write_ranges(
    mut list: struct_list::Builder<'_, schema::usage_range::Owned>,
    ranges: &[Range<Vec<u8>>],
) {
    for (index, range) in (0..).zip(ranges) {
        write_range(list.reborrow().get(index), range);
    }
}

/// Reads ranges that do not end before they start, and have at most so many bytes.
fn read_ranges(
    list: struct_list::Reader<'_, schema::usage_range::Owned>,
    count_max: u32,
    bytes_max: usize,
) -> Result<Vec<Range<Vec<u8>>>, DecodeError> {
    check_length("the number of ranges", list.len(), count_max)?;
    let (mut ranges, mut bytes) = (Vec::new(), 0);
    for range in list {
        let range = read_range(range)?;
        bytes += range.start.len() + range.end.len();
        if bytes > bytes_max {
            return Err(
                too_large(Oversized::other("the bytes of all bounds"), bytes_max, bytes).into()
            );
        }
        if !range.end.is_empty() && range.end < range.start {
            return Err(Refusal::invalid("a range ends before its start").into());
        }
        ranges.push(range);
    }
    Ok(ranges)
}

fn write_stores(mut list: primitive_list::Builder<'_, u64>, stores: &[StoreId]) {
    for (index, store) in (0..).zip(stores) {
        list.set(index, store.0);
    }
}

fn read_stores(list: primitive_list::Reader<'_, u64>) -> Vec<StoreId> {
    list.iter().map(StoreId).collect()
}

impl Call for AskUsage {
    type Params = schema::usage_request::Owned;
    type Answer = UsageReport;

    fn write(&self, mut params: schema::usage_request::Builder<'_>) {
        params.set_sample_bytes(self.sample_bytes);
        params.set_waste_sample_bytes(self.waste_sample_bytes);
        write_ranges(params.init_ranges(list_length(self.ranges.len())), &self.ranges);
    }

    fn read(
        params: schema::usage_request::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Self::read_within(params, Self::RANGES_MAX, Self::BYTES_MAX)
    }
}

impl Answer for UsageReport {
    type Results = schema::usage_answer::Owned;

    fn write(&self, results: schema::usage_answer::Builder<'_>) {
        let mut estimate = results.init_estimate();
        let mut ranges = estimate.reborrow().init_ranges(list_length(self.ranges.len()));
        for (index, usage) in (0..).zip(&self.ranges) {
            let mut row = ranges.reborrow().get(index);
            row.set_bytes(usage.bytes);
            row.set_keys(usage.keys);
            row.set_transactional_bytes(usage.transactional_bytes);
            row.set_is_complete(usage.is_complete);
            row.set_is_of_leaders(usage.is_of_leaders);
            write_range(row.init_range(), &usage.range);
        }
        let mut samples = estimate.reborrow().init_samples(list_length(self.samples.len()));
        for (index, sample) in (0..).zip(&self.samples) {
            samples.set(index, sample);
        }
        let Self { missing, silent_stores: silent, .. } = self;
        write_ranges(estimate.reborrow().init_missing(list_length(missing.len())), missing);
        write_stores(estimate.init_silent_store_ids(list_length(silent.len())), silent);
    }

    fn write_refusal(refusal: &Refusal, results: schema::usage_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::usage_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        let estimate = match results.which()? {
            schema::usage_answer::Estimate(estimate) => estimate,
            schema::usage_answer::Error(error) => return Ok(Err(read_error(error?)?)),
        };
        let mut report = Self {
            missing: read_ranges(estimate.get_missing()?, Self::MISSING_MAX, usize::MAX)?,
            silent_stores: read_stores(estimate.get_silent_store_ids()?),
            ..Self::default()
        };
        for row in estimate.get_ranges()? {
            report.ranges.push(Usage {
                range: read_range(row.get_range()?)?,
                bytes: row.get_bytes(),
                keys: row.get_keys(),
                transactional_bytes: row.get_transactional_bytes(),
                is_complete: row.get_is_complete(),
                is_of_leaders: row.get_is_of_leaders(),
            });
        }
        for sample in estimate.get_samples()? {
            report.samples.push(sample?.to_vec());
        }
        Ok(Ok(report))
    }
}
