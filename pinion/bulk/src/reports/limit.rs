//! The limit of `pinion bench --find-rate`: `[KIND.]FIGURE<TIME`, or several with commas.

use super::condition::{Condition, Latency, Test};
use super::recorder::tag_of;
use super::{Attribution, Latencies, all, micros};
use hdrhistogram::Histogram;
use std::str::FromStr;

/// Latencies that a rate has to keep.
#[derive(Clone, Debug)]
pub(crate) struct Limit {
    /// The limit as the user wrote it.
    pub(crate) text: String,
    /// The conditions under which the limit is not kept.
    breaches: Vec<Condition>,
}

impl Limit {
    /// Whether the latencies keep the limit; `None` if they lack the calls that it names.
    pub(crate) fn is_kept(&self, latencies: &Latencies) -> Option<bool> {
        let all = all(latencies);
        self.breaches.iter().try_fold(true, |is_kept, breach| {
            let Test::Latency(latency) = &breach.test else { return None };
            let calls = match &latency.kind {
                Some(kind) => latencies.get(tag_of(latencies, kind)?)?,
                None => &all,
            };
            (!calls.is_empty()).then_some(is_kept && nanos(latency, calls) <= breach.limit)
        })
    }

    /// Whether the limit is not kept, and the client's own lateness is the only reason. `calls`
    /// gives the calls of a kind, or all answered calls.
    pub(crate) fn is_broken_by_client(&self, calls: impl Fn(Option<&str>) -> Attribution) -> bool {
        let is_by_client = |breach: &Condition| {
            let Test::Latency(latency) = &breach.test else { return None };
            let times = calls(latency.kind.as_deref());
            let service_us = times.client_decides(latency.quantile());
            (nanos(latency, &times.calls) > breach.limit)
                .then_some(service_us.is_some_and(|us| us * 1000.0 <= breach.limit))
        };
        self.breaches.iter().filter_map(is_by_client).reduce(|all, one| all && one) == Some(true)
    }
}

fn nanos(latency: &Latency, calls: &Histogram<u64>) -> f64 {
    match latency.percentile {
        Some(percentile) => micros(calls.value_at_percentile(percentile)) * 1000.0,
        None => calls.mean(),
    }
}

impl FromStr for Limit {
    type Err = &'static str;

    fn from_str(written: &str) -> Result<Self, Self::Err> {
        let text = written.trim().trim_matches(['\'', '"']);
        let breach = |part: &str| {
            let (figure, time) = part.split_once('<')?;
            let breach: Condition = format!("{figure}>{time}").parse().ok()?;
            matches!(breach.test, Test::Latency(_)).then_some(breach)
        };
        let breaches = text.split(',').map(breach).collect::<Option<_>>().ok_or(
            "write the latency to keep with < and a unit, in quotes: 'p99<2ms', 'read.mean<300us'",
        )?;
        Ok(Self { text: text.to_owned(), breaches })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_client_breaks_a_limit_only_if_the_stores_keep_all_of_it() {
        let reads = crate::reports::attribution::tests::late_reads(20);
        for (text, held_us, expected) in [
            ("p50<2ms,read.p99<2ms", 0, true),
            ("p99<2ms", 100_000, false),
            ("p99<1s", 0, false),
            ("p99<500us", 0, false),
            ("p50<500us,p99<2ms", 0, false),
        ] {
            let limit: Limit = text.parse().unwrap();
            let is_broken =
                limit.is_broken_by_client(|tag| Attribution::new(&reads, tag, Some(held_us), 1.0));
            assert_eq!(is_broken, expected, "{text}");
        }
    }

    #[test]
    fn a_limit_is_kept_if_all_of_its_parts_are() {
        let mut reads = crate::reports::histogram();
        (1..=100).for_each(|millis| reads.record(millis * 1_000_000).unwrap());
        let latencies = Latencies::from([("read".to_owned(), reads)]);
        let is_kept = |text: &str| text.parse::<Limit>().unwrap().is_kept(&latencies);
        assert_eq!(is_kept("'P50 < 51 ms, read.max<=1s'"), Some(true));
        assert_eq!(is_kept("p50<51ms,p99<51ms"), Some(false));
        assert_eq!(is_kept("scan.p50<1s"), None);
        for wrong in ["", "p99", "p99>2ms", "p99<2", "p99<1,5ms", "p99<5%", "errors<1"] {
            assert!(wrong.parse::<Limit>().is_err(), "{wrong}");
        }
    }
}
