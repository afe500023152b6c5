//! What clients do that read their keys as a range.

use super::client::number;
use super::config::{KEYS, ReadMode, bits};
use super::state::{ClientResult, Model, State, ValueRead};
use super::steps::Steps;
use pinion_txn::Key;
use pinion_txn::scan::{self, ScanEnd, ScanRange};
use pinion_txn::testing::now;
use pinion_types::Timestamp;
use std::ops::ControlFlow;

impl Model {
    /// A client scans what it has not seen yet of the next region.
    pub(crate) fn scan(&self, s: &State, id: usize, out: &mut Steps) {
        let is_reverse = self.program(id).reading == ReadMode::ReverseScan;
        let mut regions = (0..s.regions.len()).filter(|region| self.unread(s, id, *region) != 0);
        let region = if is_reverse { regions.next_back() } else { regions.next() };
        let Some(region) = region.filter(|_| s.txns[id].locking.wanted == 0) else { return };
        let (keys, at) = (self.unread(s, id, region), s.txns[id].read_ts);
        let mut n = s.clone();
        if n.admit(region, at).is_err() {
            n.report(id, ClientResult::Aborted);
            return out.push(n, "scans too late", id, region);
        }
        if bits(keys).any(|key| s.must_wait(key, at)) {
            return out.push_if_new(s, n, "waits", id, region);
        }
        let (start, end) = self.range(keys);
        let range = ScanRange { start: &start, end: &end, is_reverse };
        let (mut values, mut latest) = ([0; KEYS], Timestamp::ZERO);
        let take = |key: &Key, value: &[u8], commit_ts| {
            values[self.index_of(&key.caller_key())] = number(value);
            latest = latest.max(commit_ts);
            ControlFlow::Continue(())
        };
        let ended = now(scan::scan(&s.regions[region].data, range, at, &s.known(), take)).unwrap();
        let is_seen = |key: &usize| match &ended {
            ScanEnd::Complete => true,
            ScanEnd::Blocked(lock) if is_reverse => *key > self.index_of(&lock.key),
            ScanEnd::Blocked(lock) => *key < self.index_of(&lock.key),
            ScanEnd::Full | ScanEnd::Paused(_) => panic!("two keys are too few for {ended:?}"),
        };
        for key in bits(keys).filter(is_seen) {
            n.txns[id].seen[key] = Some(ValueRead { value: values[key], at });
        }
        n.txns[id].observed_ts = n.txns[id].observed_ts.max(latest);
        self.advance(&mut n, id);
        out.push_if_new(s, n, "scans", id, region);
    }

    /// The keys of a region that a client reads, and does not know as of its present snapshot.
    pub(crate) fn unread(&self, s: &State, id: usize, region: usize) -> u8 {
        let txn = &s.txns[id];
        let is_unread = |key: &usize| txn.seen[*key].is_none_or(|seen| seen.at < txn.read_ts);
        let keys = bits(self.program(id).reads).filter(|key| s.region_of(*key) == region);
        keys.filter(is_unread).fold(0, |mask, key| mask | 1 << key)
    }

    /// The range of stored keys from the first of some keys to the last.
    pub(crate) fn range(&self, keys: u8) -> (Vec<u8>, Vec<u8>) {
        let keys = self.masked(keys);
        (keys[0].stored().to_vec(), keys[keys.len() - 1].end())
    }

    /// The number of a caller's key.
    pub(crate) fn index_of(&self, key: &[u8]) -> usize {
        self.keys.iter().position(|there| there.caller_key() == key).unwrap()
    }
}
