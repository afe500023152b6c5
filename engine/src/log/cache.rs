//! The payloads of entries in memory: the latest ones, and those that were loaded again.

use super::stream::Stream;
use bytes::Bytes;
use pinion_types::map::HashMap;
use pinion_types::{LogIndex, RegionId};
use std::collections::{BTreeMap, VecDeque};

/// Memory that a cached payload takes beside its bytes: its slots in two queues, and its count of
/// references.
const OVERHEAD_BYTES: usize = 112;
/// Needed entries that an eviction may pass over, and one more for so many bytes that were added.
const PASSED_MIN: usize = 64;
const BYTES_PER_PASSED: usize = 64;

/// The cached payloads of one stream.
#[derive(Debug, Default)]
pub(super) struct Payloads {
    /// Those of the last entries, from `first` on.
    tail: VecDeque<Bytes>,
    first: LogIndex,
    others: BTreeMap<LogIndex, Bytes>,
    /// An entry whose eviction was due before it was applied, and the bytes evicted until then.
    overdue: (LogIndex, u64),
}

impl Payloads {
    pub(super) fn get(&self, index: LogIndex) -> Option<&Bytes> {
        let in_tail = self.offset(index).and_then(|offset| self.tail.get(offset));
        in_tail.or_else(|| self.others.get(&index))
    }

    /// Whether all entries from this one on are cached.
    pub(super) fn has_all_from(&self, index: LogIndex) -> bool {
        !self.tail.is_empty() && self.first <= index
    }

    /// Adds the payload of the last entry; whatever was there and behind it is gone.
    pub(super) fn push(&mut self, index: LogIndex, payload: Bytes) {
        self.tail.truncate(self.offset(index).unwrap_or(0));
        if self.tail.is_empty() {
            self.first = index;
        }
        if !self.others.is_empty() {
            self.others.split_off(&index);
        }
        self.tail.push_back(payload);
    }

    /// Adds the payload of an older entry.
    pub(super) fn insert(&mut self, index: LogIndex, payload: Bytes) {
        self.others.insert(index, payload);
    }

    pub(super) fn forget_before(&mut self, index: LogIndex) {
        self.others = self.others.split_off(&index);
        self.cut_tail(index);
    }

    fn cut_tail(&mut self, first: LogIndex) {
        while self.first < first && self.tail.pop_front().is_some() {
            self.first = self.first.next();
        }
        if self.tail.capacity() > 4 * (self.tail.len() + 1) {
            self.tail.shrink_to(2 * self.tail.len());
        }
    }

    fn offset(&self, index: LogIndex) -> Option<usize> {
        usize::try_from(index.0.checked_sub(self.first.0)?).ok()
    }
}

/// The cached payloads of all streams, oldest first, within a budget.
#[derive(Debug, Default)]
pub(super) struct PayloadCache {
    order: VecDeque<(RegionId, LogIndex, usize)>,
    bytes: usize,
    /// What the last eviction left.
    bytes_left: usize,
    bytes_evicted: u64,
}

impl PayloadCache {
    /// Bytes of memory.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub(super) fn check_invariants(&self) {
        assert_eq!(
            self.order.iter().map(|(.., bytes)| bytes).sum::<usize>(),
            self.bytes,
            "the log counts the bytes of its cached entries"
        );
    }

    /// Notes a payload that its stream was given.
    pub(super) fn note(&mut self, stream: RegionId, index: LogIndex, len: usize) {
        self.order.push_back((stream, index, len + OVERHEAD_BYTES));
        self.bytes += len + OVERHEAD_BYTES;
    }

    /// Bytes of newer entries that were evicted while an entry after `applied` had to stay.
    pub(super) fn evicted_past(&self, payloads: &Payloads, applied: LogIndex) -> u64 {
        let (index, evicted) = payloads.overdue;
        if index > applied { self.bytes_evicted - evicted } else { 0 }
    }

    /// Drops the oldest payloads until the rest is within `bytes_max`, or up to one that is not
    /// durable. An entry that is not applied is passed over: its region may wait for long.
    pub(super) fn shrink(
        &mut self,
        bytes_max: usize,
        streams: &mut HashMap<RegionId, Stream>,
        applied: &HashMap<RegionId, LogIndex>,
        durable_through: u64,
    ) {
        let added = self.bytes - self.bytes_left;
        let mut passes = (PASSED_MIN + added / BYTES_PER_PASSED).min(self.order.len());
        while self.bytes > bytes_max && passes > 0 {
            let Some(&(id, index, bytes)) = self.order.front() else { break };
            if let Some(Stream { slots, payloads, .. }) = streams.get_mut(&id)
                && let Some(slot) = slots.get(index)
            {
                if slot.location.group > durable_through {
                    break;
                }
                let applied = applied.get(&id).copied().unwrap_or_default();
                if index > applied {
                    if payloads.overdue.0 <= applied {
                        payloads.overdue = (index, self.bytes_evicted);
                    }
                    passes -= 1;
                    self.order.rotate_left(1);
                    continue;
                }
                payloads.others.remove(&index);
                payloads.cut_tail(index.next());
            }
            self.order.pop_front();
            self.bytes -= bytes;
            self.bytes_evicted += bytes as u64;
        }
        self.bytes_left = self.bytes;
    }
}
