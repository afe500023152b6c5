//! The most contended keys of a core, by the Space-Saving algorithm (Metwally, Agrawal and El
//! Abbadi, 2005).
//!
//! A sketch has [`KEYS_MAX`] counters. A new key takes the lightest one, and inherits its weight.
//! So every key with more than one in [`KEYS_MAX`] of the events is in the sketch. A key's reported
//! counts begin when it got its counter, so they are never too high.
//!
//! Each sketch covers one minute, and a report adds the present one to the one before.

use pinion_capnp::admin::ContendedKey;
use pinion_runtime::Instant;
use pinion_txn::Key;
use std::time::Duration;

const KEYS_MAX: usize = 64;
const PERIOD_NS: u64 = 60_000_000_000;

/// What has happened at a key.
#[derive(Clone, Copy)]
pub(super) enum Event {
    Conflict,
    LockWait,
    /// A wait has lasted so much longer.
    Waited(Duration),
}

#[derive(Default)]
pub(super) struct Contention {
    /// The number of the present period, counted from the clock's start.
    period: u64,
    present: Vec<Counter>,
    previous: Vec<Counter>,
}

#[derive(Default)]
struct Counter {
    /// The caller's key.
    key: Vec<u8>,
    hash: u64,
    /// Its events, and those of the keys that had the counter before.
    weight: u64,
    conflicts: u64,
    lock_waits: u64,
    waited: Duration,
}

impl Contention {
    /// Notes an event at a caller's key.
    pub(super) fn note(&mut self, key: &[u8], event: Event, now: Instant) {
        self.advance(now);
        let counter = self.counter_of(key);
        match event {
            Event::Conflict => counter.conflicts += 1,
            Event::LockWait => counter.lock_waits += 1,
            Event::Waited(time) => counter.waited += time,
        }
        counter.weight += 1;
    }

    /// The keys of the last two periods. A key may be listed twice.
    pub(super) fn keys(&mut self, now: Instant) -> Vec<ContendedKey> {
        self.advance(now);
        let report = |counter: &Counter| {
            let mut contended = ContendedKey::default();
            contended.key = Key::new(&counter.key).stored().to_vec();
            contended.conflicts = counter.conflicts;
            contended.lock_waits = counter.lock_waits;
            contended.waited = counter.waited;
            contended
        };
        self.present.iter().chain(&self.previous).map(report).collect()
    }

    fn advance(&mut self, now: Instant) {
        let period = now.as_nanos() / PERIOD_NS;
        if period != self.period {
            let ended = std::mem::take(&mut self.present);
            self.previous = if period == self.period + 1 { ended } else { Vec::new() };
            self.period = period;
        }
    }

    fn counter_of(&mut self, key: &[u8]) -> &mut Counter {
        let hash = hash_of(key);
        if let Some(index) = self.present.iter().position(|it| it.hash == hash && it.key == key) {
            return &mut self.present[index];
        }
        if self.present.len() < KEYS_MAX {
            self.present.push(Counter::default());
        }
        let lightest = self.present.iter_mut().min_by_key(|it| it.weight).expect("there is one");
        let mut buffer = std::mem::take(&mut lightest.key);
        key.clone_into(&mut buffer);
        *lightest = Counter { key: buffer, hash, weight: lightest.weight, ..Counter::default() };
        lightest
    }
}

/// A hash that is the same in every run.
pub(super) fn hash_of(value: impl std::hash::Hash) -> u64 {
    use std::hash::BuildHasher as _;
    pinion_types::map::HashSet::<()>::default().hasher().hash_one(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::from_nanos(seconds * 1_000_000_000)
    }

    #[test]
    fn a_contended_key_stands_out_among_many_that_conflict_once() {
        let mut contention = Contention::default();
        for number in 0..10_000_u32 {
            contention.note(&number.to_be_bytes(), Event::Conflict, at(0));
            if number >= 5000 && number % 20 == 0 {
                contention.note(b"shared", Event::Conflict, at(0));
            }
        }
        let keys = contention.keys(at(0));
        assert_eq!(keys.len(), KEYS_MAX);
        let ranked = ContendedKey::ranked(keys, 2);
        assert_eq!(ranked[0].key, Key::new(b"shared").stored());
        assert_eq!([ranked[0].conflicts, ranked[1].conflicts], [250, 1]);
    }

    #[test]
    fn a_key_is_reported_for_one_to_two_minutes() {
        let mut contention = Contention::default();
        contention.note(b"key", Event::LockWait, at(59));
        contention.note(b"key", Event::LockWait, at(60));
        let waits = [119, 120, 180].map(|seconds| {
            ContendedKey::ranked(contention.keys(at(seconds)), 1).first().map(|it| it.lock_waits)
        });
        assert_eq!(waits, [Some(2), Some(1), None]);
    }
}
