//! The spans of time in which a cluster has issued timestamps.
//!
//! A cluster that goes back to a copy has the spans of that copy, and its next oracle begins a new
//! span at the present time. So the timestamps of the lost history lie between two spans.
//!
//! But a new oracle may issue milliseconds that the lost history has issued too: that history may
//! have been ahead of the clocks, and after a long pause the oracle stays behind them for a minute.
//! Such a span has a *name*, which the logical part of its timestamps shows.
//!
//! Not every span has a name, because programs compute timestamps by subtraction or from a clock.
//! The spans belong to a cluster id: after a recovery any region may lack commits, so the list
//! begins anew.

use pinion_types::Timestamp;
use std::ops::Range;

/// The most spans. Beyond that, the two oldest become one, together with the time between them.
const SPANS_MAX: usize = 96;
/// Names are 1 to this. 0 is no name.
const NAME_MAX: u16 = 511;
/// The logical values of one name. The first and the last few are not issued, because marks and
/// commits lie next to issued timestamps.
const NAME_WIDTH: u64 = 256;
const NAME_MARGIN: u64 = 8;
/// A millisecond that needs more timestamps than its name has goes on here.
const OVERFLOW: u64 = (NAME_MAX as u64 + 1) * NAME_WIDTH;

/// A time in which timestamps were issued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Span {
    /// Its first millisecond.
    pub from_ms: u64,
    /// The millisecond after it.
    pub to_ms: u64,
    /// 0 if its timestamps may have any logical part.
    pub name: u16,
}

/// All spans of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Spans {
    /// The cluster's id. 0 if only oracles without spans have run.
    pub cluster: u64,
    list: Vec<Span>,
}

impl Span {
    /// The span of these milliseconds.
    pub fn new(ms: Range<u64>, name: u16) -> Self {
        Self { from_ms: ms.start, to_ms: ms.end, name }
    }

    fn has(&self, ts: Timestamp) -> bool {
        let is_of_name = ts.logical() / NAME_WIDTH == u64::from(self.name);
        (self.from_ms..self.to_ms).contains(&ts.physical_ms())
            && (self.name == 0 || is_of_name || ts.logical() >= OVERFLOW)
    }
}

impl Spans {
    /// Those of a cluster that has issued nothing.
    pub fn new(cluster: u64) -> Self {
        Self { cluster, list: Vec::new() }
    }

    /// The spans that count for a cluster of this id. One that has gone on without a majority has
    /// a new id, and may lack any earlier commit.
    #[must_use]
    pub fn of_cluster(self, cluster: u64) -> Self {
        match self.cluster == 0 || self.cluster == cluster {
            true => Self { cluster, ..self },
            false => Self::new(cluster),
        }
    }

    /// The spans, the oldest first.
    pub fn list(&self) -> &[Span] {
        &self.list
    }

    /// The end of the last span. Later spans change nothing before it.
    pub fn end_ms(&self) -> u64 {
        self.list.last().map_or(0, |span| span.to_ms)
    }

    /// Adds a span after the others.
    pub fn add(&mut self, span: Span) {
        match self.list.last_mut() {
            _ if span.from_ms >= span.to_ms => {}
            Some(last) if (last.to_ms, last.name) == (span.from_ms, span.name) => {
                last.to_ms = span.to_ms;
            }
            _ => self.list.push(span),
        }
        if self.list.len() > SPANS_MAX {
            let oldest = self.list.remove(0);
            self.list[0] = Span::new(oldest.from_ms..self.list[0].to_ms, 0);
        }
    }

    /// The timestamp that stands for a millisecond. In a span with a name it has that name, so that
    /// it is of this history.
    pub fn at(&self, ms: u64) -> Timestamp {
        let span = self.list.iter().find(|span| (span.from_ms..span.to_ms).contains(&ms));
        match span.filter(|span| span.name != 0) {
            Some(span) => named(span.name, Timestamp::from_ms(ms), 1),
            None => Timestamp::from_ms(ms),
        }
    }

    /// Whether a timestamp is of this history. A mark may be one less than an issued timestamp, and
    /// the first millisecond stands for the beginning of every history.
    pub fn has(&self, ts: Timestamp) -> bool {
        let next = Timestamp(ts.0.saturating_add(1));
        ts.physical_ms() == 0 || self.list.iter().rev().any(|span| span.has(ts) || span.has(next))
    }
}

/// The name of an oracle that starts at this time of the wall clock.
pub(crate) fn name_at(wall_ms: u64) -> u16 {
    1 + u16::try_from(wall_ms % u64::from(NAME_MAX)).expect("a remainder is small")
}

/// The first of `count` timestamps of a name, in the millisecond of `least` and not below it.
pub(crate) fn named(name: u16, least: Timestamp, count: u32) -> Timestamp {
    let start = u64::from(name) * NAME_WIDTH;
    let mut logical = least.logical().max(start + NAME_MARGIN);
    if logical + u64::from(count) > start + NAME_WIDTH - NAME_MARGIN {
        logical = logical.max(OVERFLOW);
    }
    Timestamp(Timestamp::from_ms(least.physical_ms()).0 + logical)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TimestampOracle;
    use crate::tso::COUNT_MAX;
    use std::time::Duration;

    /// Runs an oracle for 10 s from a time of the wall clock on, and returns what it has issued.
    fn run(spans: &mut Spans, wall_ms: u64, is_late: bool) -> Vec<Timestamp> {
        let mut oracle = TimestampOracle::new(spans.end_ms(), Duration::ZERO);
        if spans.end_ms() > 0 {
            oracle.take_name(pinion_types::WallTime::from_ms(wall_ms));
        }
        if !is_late {
            oracle.approach(wall_ms, Duration::ZERO);
        }
        let issue = |step: u64| {
            let now = Duration::from_millis(10 * step);
            if let Some(bound_ms) = oracle.wanted_bound_ms(now) {
                let span = oracle.span_to(bound_ms);
                spans.add(span);
                oracle.enter(span);
            }
            oracle.allocate(1, now).unwrap()
        };
        (0..1000).map(issue).collect()
    }

    #[test]
    fn a_history_has_its_own_timestamps_and_none_of_a_lost_one() {
        for (is_lost_late, is_late) in [(false, false), (false, true), (true, true)] {
            let mut spans = Spans::new(1);
            let shared = run(&mut spans, 100_000, false);
            let lost = run(&mut spans.clone(), 112_000, is_lost_late);
            // The lost history was ahead of the clocks.
            let own = run(&mut spans, 121_000, is_late);
            let is_own = |ts: &Timestamp| [ts.0 - 1, ts.0, ts.0 + 1].map(Timestamp);
            assert!(shared.iter().chain(&own).flat_map(is_own).all(|ts| spans.has(ts)));
            assert!(own.iter().all(|ts| spans.has(spans.at(ts.physical_ms()))));
            assert!(!lost.iter().any(|ts| spans.has(*ts)), "{is_lost_late} {is_late}");
        }
    }

    #[test]
    fn a_name_has_space_for_the_largest_calls() {
        let mut oracle = TimestampOracle::new(1000, Duration::ZERO);
        oracle.take_name(pinion_types::WallTime::from_ms(510));
        let (span, mut last) = (oracle.span_to(2000), Timestamp::ZERO);
        oracle.enter(span);
        for count in [1, 200, 100, COUNT_MAX, COUNT_MAX, 1, COUNT_MAX] {
            let first = oracle.allocate(count, Duration::ZERO).unwrap();
            assert!(first > last && span.has(first) && span.has(oracle.last()));
            last = oracle.last();
        }
    }

    #[test]
    fn only_the_oldest_gaps_are_forgotten_and_a_new_id_forgets_all_spans() {
        let mut spans = Spans::new(1);
        for second in 1..200 {
            spans.add(Span::new(1000 * second..1000 * second + 500, 0));
        }
        let has = [900, 1100, 1900, 150_100, 150_900].map(|ms| spans.has(Timestamp::from_ms(ms)));
        assert_eq!((spans.list().len(), has), (SPANS_MAX, [false, true, true, true, false]));
        assert_eq!(spans.of_cluster(2), Spans::new(2));
    }
}
