//! Scans of raw keys. Each pair is copied once, from the tree into the page that is sent.

use super::Peer;
use crate::error::ShardError;
use crate::records::value;
use pinion_capnp::raw::PageBounds;
use pinion_capnp::{Page, Pairs};
use pinion_engine::tree::{IterOptions, TreeIterator};
use pinion_runtime::yield_now;
use pinion_types::{ClusterTime, ColumnFamily, RegionStamp};
use std::time::Duration;

/// The limits of a scan.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScanLimits {
    /// The number of pairs.
    pub(crate) pairs: usize,
    /// Bytes of stored keys and of values.
    pub(crate) bytes: usize,
    /// Entries to look at, deleted and expired ones included. `None` is no limit.
    pub(crate) entries: Option<u64>,
    /// Whether to return the keys without their values.
    pub(crate) keys_only: bool,
    /// Whether to return how long each pair has still to live, and when it expires.
    pub(crate) with_ttls: bool,
    /// Whether to scan from the end of the range to its start.
    pub(crate) reverse: bool,
    /// Bytes at the start of a stored key that the page leaves out.
    pub(crate) prefix_len: usize,
}

impl Peer {
    /// The pairs of `[start, end)` within the region, from one snapshot. The page has a key to go
    /// on with only if a limit has ended it.
    pub(crate) async fn scan(
        &self,
        family: ColumnFamily,
        start: &[u8],
        end: &[u8],
        limits: ScanLimits,
    ) -> Result<Page, ShardError> {
        let stamp = self.stamp.tick();
        let lead = if limits.with_ttls { self.stamp_lead() } else { Duration::ZERO };
        let options = IterOptions { entries_max: limits.entries, ..IterOptions::default() };
        let mut iterator = self.tree().iter(family, start, end, options);
        iterator.defer_large_values();
        // One more pair shows whether the scan goes on.
        iterator.expect_page(limits.pairs.saturating_add(1), limits.bytes);
        let mut scanner = Scanner { limits, stamp, lead, pairs: Pairs::default() };
        match limits.reverse {
            true => iterator.seek_to_last().await?,
            false => iterator.seek_to_first().await?,
        };
        loop {
            match scanner.take_ready(&mut iterator)? {
                Stop::End => return Ok(scanner.finish(&iterator)),
                Stop::Full => return Ok(scanner.finish_full()),
                Stop::Yield => yield_now().await,
                Stop::Value => iterator.read_value().await?,
                Stop::Step if limits.reverse => drop(iterator.prev().await?),
                Stop::Step => drop(iterator.next().await?),
            }
        }
    }
}

/// A page while it is filled.
struct Scanner {
    limits: ScanLimits,
    stamp: RegionStamp,
    /// How far that stamp is ahead of the cluster's time.
    lead: Duration,
    pairs: Pairs,
}

/// Why a scanner has stopped taking pairs.
enum Stop {
    /// The iterator has no more.
    End,
    /// The pair at hand does not fit.
    Full,
    /// Other tasks are due.
    Yield,
    /// The value at hand must be read.
    Value,
    /// The step to the next pair must wait.
    Step,
}

impl Scanner {
    /// Takes pairs as long as nothing must be waited for.
    fn take_ready(&mut self, iterator: &mut TreeIterator) -> Result<Stop, ShardError> {
        let ScanLimits { keys_only, with_ttls, prefix_len, .. } = self.limits;
        let bounds = PageBounds { pairs: self.limits.pairs, bytes: self.limits.bytes };
        while iterator.is_valid() {
            let (key, stored) = iterator.pair();
            let stored_bytes = key.len() + stored.len();
            let Some(opened) = value::open(stored) else { return Err(ShardError::MalformedValue) };
            if !opened.is_expired(self.stamp) {
                let value = if keys_only { &[] } else { &stored[opened.value_offset..] };
                let deferred = if keys_only { 0 } else { iterator.deferred_len() };
                let bytes = key.len() + value.len() + deferred;
                if !self.has_space(bytes) {
                    return Ok(Stop::Full);
                }
                if deferred > 0 {
                    return Ok(Stop::Value);
                }
                self.pairs.push_within(bounds, &key[prefix_len..], value);
                if with_ttls {
                    self.pairs.push_ttl(opened.expiry.map_or(0, |at| at.ms() - self.stamp.ms()));
                    let date = opened.date_of_expiry(self.lead);
                    self.pairs.push_expiry(date.map_or(0, ClusterTime::ms));
                }
                iterator.count_pair(bytes);
            }
            let stepped =
                if self.limits.reverse { iterator.try_prev() } else { iterator.try_next() };
            if stepped.is_none() {
                return Ok(Stop::Step);
            }
            // There may be millions of expired pairs in a row, all of them in memory.
            if iterator.should_yield(stored_bytes) {
                return Ok(Stop::Yield);
            }
        }
        Ok(Stop::End)
    }

    /// One pair always fits.
    fn has_space(&self, bytes: usize) -> bool {
        let used = self.pairs.size_bytes() + self.pairs.len() * self.limits.prefix_len;
        self.pairs.is_empty()
            || (self.pairs.len() < self.limits.pairs && used + bytes <= self.limits.bytes)
    }

    /// Ends the page where the iterator has ended.
    fn finish(self, iterator: &TreeIterator) -> Page {
        let next = iterator.stopped_at().map(|next| &next[self.limits.prefix_len..]);
        let resume =
            next.map(|next| if self.limits.reverse { successor(next) } else { next.to_vec() });
        Page { pairs: self.pairs, resume }
    }

    /// Ends the page after its last pair.
    fn finish_full(self) -> Page {
        let last = self.pairs.outer_keys().map(|(_, last)| last);
        let resume =
            last.map(|last| if self.limits.reverse { last.to_vec() } else { successor(last) });
        Page { pairs: self.pairs, resume }
    }
}

/// The first key after `key`.
fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
