//! Whether what a client has read is the same later: for a snapshot that moves to the versions of
//! pessimistic locks, and for the validation of a serializable transaction.

use super::config::{ReadMode, bits};
use super::state::{ClientResult, Model, Phase, State};
use super::steps::Steps;
use pinion_txn::read::{self, Refreshed};
use pinion_txn::scan;
use pinion_txn::testing::now;
use pinion_types::{LockInfo, Timestamp};

impl Model {
    /// A leader refreshes keys of its region. Returns whether they are unchanged, or the lock that
    /// is in the way; `None` while it waits for writes in flight.
    pub(crate) fn is_unchanged(
        &self,
        s: &mut State,
        id: usize,
        keys: u8,
        (from, to): (Timestamp, Timestamp),
    ) -> Option<Result<bool, LockInfo>> {
        let region = s.region_of(bits(keys).next().unwrap());
        if s.admit(region, to).is_err() {
            return Some(Ok(false));
        }
        if bits(keys).any(|key| s.must_wait(key, to)) {
            return None;
        }
        let (data, clock) = (&s.regions[region].data, &s.regions[region].clock);
        let (own, known) = (s.txns[id].start_ts, s.known());
        let (start, end) = self.range(keys);
        let refreshed = match self.program(id).reading {
            ReadMode::Gets => now(read::refresh(data, &self.masked(keys), (from, to), own, &known)),
            _ => now(scan::refresh_range(data, &start..&end, (from, to), own, &known)),
        };
        let is_known = clock.check_read(from).is_ok();
        Some(refreshed.unwrap().map(|refreshed| refreshed == Refreshed::Unchanged && is_known))
    }

    /// A client refreshes what it has read up to the versions of its locks. It passes others' locks
    /// as a reader does.
    pub(crate) fn move_snapshot(&self, s: &State, id: usize, out: &mut Steps) {
        let (stale, to) = self.move_of(s, id).unwrap();
        for keys in s.by_region(stale) {
            let mut n = s.clone();
            match self.is_unchanged(&mut n, id, keys, (s.txns[id].read_ts, to)) {
                Some(Ok(true)) => {
                    bits(keys).for_each(|key| n.txns[id].seen[key].as_mut().unwrap().at = to);
                    self.advance(&mut n, id);
                }
                Some(Ok(false)) => n.report(id, ClientResult::Aborted),
                Some(Err(_)) | None => {}
            }
            out.push_if_new(s, n, "refreshes for a lock", id, keys.into());
        }
    }

    /// The reads that a client with all its keys locked has still to validate, and up to when.
    pub(crate) fn validation_of(&self, s: &State, id: usize) -> Option<(u8, Timestamp)> {
        let (program, txn) = (self.program(id), &s.txns[id]);
        let left = bits(program.validates).filter(|key| txn.validated[*key] < txn.min_commit_ts);
        let keys = left.fold(0, |mask, key| mask | 1 << key);
        let is_locked = txn.phase == Phase::Committing && txn.known == program.keys();
        (is_locked && keys != 0).then_some((keys, txn.min_commit_ts))
    }

    /// A serializable transaction refreshes its reads up to its commit. It gives way to the lock of
    /// an older one.
    pub(crate) fn validate(&self, s: &State, id: usize, out: &mut Steps) {
        let Some((left, to)) = self.validation_of(s, id) else { return };
        let txn = &s.txns[id];
        for keys in s.by_region(left) {
            let (mut n, mut step) = (s.clone(), "validates");
            match self.is_unchanged(&mut n, id, keys, (txn.read_ts, to)) {
                Some(Ok(true)) => bits(keys).for_each(|key| n.txns[id].validated[key] = to),
                Some(Ok(false)) => n.report(id, ClientResult::Aborted),
                Some(Err(lock)) if lock.start_ts < txn.start_ts => {
                    n.report(id, ClientResult::Aborted);
                    step = "gives way";
                }
                Some(Err(_)) | None => {}
            }
            out.push_if_new(s, n, step, id, keys.into());
        }
    }

    /// The timestamps of these refreshes that a transaction's lock blocks now, and that make it
    /// commit later.
    pub(crate) fn refreshes_behind(&self, s: &State, id: usize) -> Vec<Timestamp> {
        let start_ts = s.txns[id].start_ts;
        let is_blocked = |(keys, to): &(u8, Timestamp)| {
            bits(*keys).any(|key| {
                let lock = s.regions[s.region_of(key)].data.lock_table().get(&self.keys[key]);
                lock.is_some_and(|lock| lock.start_ts == start_ts && lock.min_commit_ts <= *to)
            })
        };
        let refreshes = (0..s.txns.len()).filter(|other| *other != id).filter_map(|other| {
            let is_older = s.txns[other].start_ts < start_ts;
            self.move_of(s, other).or_else(|| self.validation_of(s, other).filter(|_| is_older))
        });
        refreshes.filter(is_blocked).map(|(_, to)| to).collect()
    }
}
