//! What regions and the oracle do: apply what is decided, change leaders, split, remove garbage.

use super::config::{KEYS, Kind, bits};
use super::queues::{Event, Queues};
use super::state::{Call, ClientResult, Model, OracleAnswer, Phase, Region, State};
use super::steps::Steps;
use pinion_txn::Clock;
use pinion_txn::command::Prewritten;
use pinion_txn::garbage::{Verdict, judge};
use pinion_types::Timestamp;

/// How far a new oracle may begin ahead of the last timestamp, in milliseconds.
const BOUND_AHEAD_MS: u64 = 1000;

impl Model {
    pub(crate) fn region(&self, s: &State, region: usize, out: &mut Steps) {
        let there = &s.regions[region];
        if !there.flights.is_empty() {
            let mut n = s.clone();
            if let Some((txn, call, answer)) = self.apply(&mut n, region) {
                if self.config.loses {
                    let mut n = n.clone();
                    self.lose(&mut n, txn, call);
                    out.push(n, "applies, without an answer", region, 0);
                }
                n.txns[txn].change_call(call, None);
                self.answer(&mut n, txn, call, answer);
            }
            out.push(n, "applies", region, 0);
        }
        if !there.clock.is_started() {
            self.start_clock(s, region, out);
        }
        for survivors in 0..=there.flights.len() {
            if s.changes < self.config.changes_max {
                let mut n = s.clone();
                self.end_leadership(&mut n, region, survivors);
                n.changes += 1;
                out.push(n, "has a new leader", region, survivors);
            }
            if self.config.splits && s.regions.len() == 1 {
                let mut n = s.clone();
                self.end_leadership(&mut n, region, survivors);
                let left = &mut n.regions[0];
                let data = left.data.split_off(self.keys[1].stored());
                let right = Region { data, ..left.clone() };
                n.regions.push(right);
                self.regroup(&mut n);
                out.push(n, "is split", region, survivors);
            }
        }
        if self.config.lapses {
            let mut n = s.clone();
            n.regions[region].queues.change(Event::ExpirePositions);
            out.push_if_new(s, n, "forgets who waits", region, 0);
        }
        if self.config.collects > 0 {
            collect(s, region, out);
        }
    }

    /// A new leader asks the oracle. Where that may move, the answer arrives in a step of its own.
    fn start_clock(&self, s: &State, region: usize, out: &mut Steps) {
        let mut n = s.clone();
        let on_its_way = n.regions[region].answer.take();
        let answer = on_its_way.unwrap_or_else(|| OracleAnswer {
            issued: self.issue(&mut n),
            txn_safe_point: s.txn_safe_point,
            gc_safe_point: s.gc_safe_point,
        });
        if on_its_way.is_none() && self.config.moves_max > 0 {
            n.regions[region].answer = Some(answer);
            return out.push(n, "asks the oracle", region, 0);
        }
        let clock = &mut n.regions[region].clock;
        clock.start(answer.issued, answer.txn_safe_point);
        clock.raise_safe_points(Timestamp::ZERO, answer.gc_safe_point);
        out.push(n, "hears from the oracle", region, 0);
    }

    /// The first entry in flight takes effect. Returns its call, unless it is a cleanup.
    fn apply(&self, s: &mut State, region: usize) -> Option<(usize, Call, Prewritten)> {
        let there = &mut s.regions[region];
        let flight = there.flights.remove(0);
        there.data.apply(&flight.writes);
        if flight.ended.is_some() {
            return None;
        }
        let id = flight.txn;
        if let Prewritten::Committed(commit_ts) = flight.answer {
            s.set_truth(id, commit_ts);
        } else {
            for key in bits(flight.call.keys) {
                let lock = s.regions[region].data.lock_table().get(&self.keys[key]);
                let lock = lock.filter(|lock| lock.start_ts == s.txns[id].start_ts);
                s.txns[id].stood[key] = lock.map(|lock| lock.min_commit_ts);
            }
            let locks = bits(self.program(id).keys()).map(|key| s.txns[id].stood[key]);
            let commit_ts = locks.collect::<Option<Vec<_>>>().and_then(|all| all.into_iter().max());
            if let Some(commit_ts) = commit_ts.filter(|_| s.txns[id].kind == Kind::Async) {
                s.set_truth(id, commit_ts);
            }
        }
        Some((id, flight.call, flight.answer))
    }

    /// An answer does not come: the client sends the call again, if it names a transaction.
    fn lose(&self, s: &mut State, id: usize, call: Call) {
        if s.txns[id].kind == Kind::AtomicWrite {
            s.txns[id].change_call(call, None);
            if s.txns[id].truth.is_none() {
                s.txns[id].seen = [None; KEYS];
            }
            s.txns[id].told = Some(ClientResult::Undetermined);
            s.txns[id].phase = Phase::Over;
            return;
        }
        // That it was sent before matters only behind a safe point.
        let is_repeated = self.config.collects > 0;
        let again = Call { is_decided: false, is_repeated, ..call };
        s.txns[id].change_call(call, Some(again));
    }

    /// The first entries in flight are applied, the others never; nobody gets an answer. The next
    /// leader has a new clock, and no pessimistic locks.
    fn end_leadership(&self, s: &mut State, region: usize, survivors: usize) {
        for _ in 0..survivors {
            if let Some((txn, call, _)) = self.apply(s, region) {
                self.lose(s, txn, call);
            }
        }
        for flight in std::mem::take(&mut s.regions[region].flights) {
            if flight.ended.is_none() {
                self.lose(s, flight.txn, flight.call);
            }
        }
        let clock = &mut s.regions[region].clock;
        *clock = Clock::new(clock.gc_safe_point());
        s.regions[region].queues = Queues::default();
        // An answer to an earlier leader's question does not count.
        s.regions[region].answer = None;
    }

    /// After a split, clients group the keys of their calls by the new regions.
    fn regroup(&self, s: &mut State) {
        for id in 0..s.txns.len() {
            let is_apart = s.txns[id].kind == Kind::OnePhase && self.program(id).keys() == 3;
            for call in s.txns[id].calls.clone() {
                if call.keys != 3 && !is_apart {
                    continue;
                }
                s.txns[id].change_call(call, None);
                if s.txns[id].kind == Kind::AtomicWrite {
                    s.report(id, ClientResult::Aborted);
                } else if s.txns[id].phase == Phase::Committing {
                    self.send(s, id, call.keys, call.is_refreshed, call.is_repeated);
                }
            }
        }
    }

    /// The oracle moves, and the safe points rise.
    pub(crate) fn oracle(&self, s: &State, out: &mut Steps) {
        if s.moves < self.config.moves_max {
            // The new one has what is durable: the upper bound and the safe points. Regions must
            // tell it again that they are clean.
            let mut n = s.clone();
            n.moves += 1;
            n.oracle_start = s.issued.max(s.oracle_start).plus_ms(BOUND_AHEAD_MS);
            n.regions.iter_mut().for_each(|region| region.clean = Timestamp::ZERO);
            out.push(n, "is a new oracle", 0, 0);
        }
        if s.txn_safe_point == s.gc_safe_point && s.rounds < self.config.collects {
            // The present time without a retention: the hardest case.
            for is_later in [false, true] {
                let mut n = s.clone();
                if is_later {
                    self.issue(&mut n);
                }
                n.txn_safe_point = n.issued;
                n.rounds += 1;
                out.push_if_new(s, n, "raises the txn safe point", 0, 0);
            }
        }
        let is_clean = s.regions.iter().all(|region| region.clean >= s.txn_safe_point);
        if s.txn_safe_point > s.gc_safe_point && is_clean {
            let mut n = s.clone();
            n.gc_safe_point = s.txn_safe_point;
            out.push(n, "raises the GC safe point", 0, 0);
        }
    }
}

/// A region hears of the safe points, says up to where it is clean, and removes records.
fn collect(s: &State, region: usize, out: &mut Steps) {
    let there = &s.regions[region];
    let clock = &there.clock;
    if clock.is_started() && clock.txn_safe_point() < s.txn_safe_point {
        let mut n = s.clone();
        n.regions[region].clock.raise_safe_points(s.txn_safe_point, Timestamp::ZERO);
        out.push(n, "hears the txn safe point", region, 0);
    }
    let safe_point = clock.txn_safe_point();
    let oldest_lock = there.data.lock_table().oldest().unwrap_or(Timestamp::MAX);
    let has_old_flight = there.flights.iter().any(|flight| {
        let txn = &s.txns[flight.txn];
        txn.kind != Kind::AtomicWrite && txn.start_ts < safe_point
    });
    let is_clean = oldest_lock >= safe_point && !has_old_flight;
    if clock.is_started() && there.clean < safe_point && is_clean {
        let mut n = s.clone();
        n.regions[region].clean = safe_point;
        out.push(n, "is clean", region, 0);
    }
    if clock.gc_safe_point() < s.gc_safe_point {
        let mut n = s.clone();
        n.regions[region].clock.raise_safe_points(Timestamp::ZERO, s.gc_safe_point);
        out.push(n, "hears the GC safe point", region, 0);
    }
    for (family, key, value) in there.data.records() {
        if judge(family, key, value, clock.gc_safe_point()) != Verdict::Keep {
            let mut n = s.clone();
            n.regions[region].data.remove(family, key);
            out.push(n, "removes a record", region, 0);
        }
    }
}
