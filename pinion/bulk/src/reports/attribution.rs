//! Tells whether the client's own lateness decides a figure of an open loop.
//!
//! A latency has three parts: the service time, the time for which the call was held back because
//! the stores had not answered earlier calls, and the client's own lateness. The first two are the
//! stores' share. To leave out the second would be coordinated omission.

#![expect(clippy::cast_precision_loss, reason = "latencies are far below 2^53 ns")]

use super::cells::{has_enough, latency_text, marked_text, time_text};
use super::recorder::tag_of;
use super::{FAILED, Latencies, NAMED, SERVICE, all, histogram};
use hdrhistogram::Histogram;
use serde_json::Value;

/// The field of a summary, and of its steps, that says how long the stores held calls back.
pub(crate) const HELD: &str = "held_by_stores_us";
/// Explains the mark in a terminal's table.
pub(crate) const FOOTNOTE: &str = "* The client's own lateness decides this figure.";
/// The client decides a figure that is so many times the stores' share.
const FACTOR: f64 = 2.0;

/// The times of some calls, and the delay that the stores may have added by holding calls back.
pub(crate) struct Attribution {
    /// From when each call was due.
    pub(crate) calls: Histogram<u64>,
    /// From when each call was sent. It is empty in a closed loop.
    services: Histogram<u64>,
    /// `None` if the run does not tell it, as the log of another tool.
    held_us: Option<u64>,
    seconds: f64,
}

impl Attribution {
    /// Takes the calls of one tag, or else all answered calls, from a run of so many seconds.
    pub(crate) fn new(
        latencies: &Latencies,
        tag: Option<&str>,
        held_us: Option<u64>,
        seconds: f64,
    ) -> Self {
        let tag = tag.map(|tag| tag_of(latencies, tag).unwrap_or(tag));
        let mut services = histogram();
        for (other, times) in latencies {
            let kind = other.strip_suffix(SERVICE);
            if kind.is_some_and(|kind| tag.map_or(kind != FAILED, |tag| tag == kind)) {
                services.add(times).expect("it holds all that the parts hold");
            }
        }
        let calls = match tag {
            Some(tag) => latencies.get(tag).cloned().unwrap_or_else(histogram),
            None => all(latencies),
        };
        Self { calls, services, held_us, seconds }
    }

    /// The service time in microseconds at a quantile, if the client decides the latency there.
    /// Without a quantile it judges the mean.
    pub(crate) fn client_decides(&self, quantile: Option<f64>) -> Option<f64> {
        let held_us = self.held_us.filter(|_| !self.services.is_empty())? as f64;
        let [latency_us, service_us] = [&self.calls, &self.services].map(|times| {
            quantile.map_or_else(|| times.mean(), |at| times.value_at_quantile(at) as f64) / 1000.0
        });
        // Holds delay the calls that are due meanwhile, and none for longer than all holds last.
        // They cannot reach a quantile if they delay too few of the calls beyond it.
        let beyond_us = quantile.map_or(0.0, |at| (1.0 - at) * self.seconds * 1e6);
        let delay_us = if held_us * FACTOR < beyond_us { 0.0 } else { held_us };
        (latency_us >= FACTOR * (service_us + delay_us)).then_some(service_us)
    }

    /// The named figures that the client decides, each with its service time in microseconds.
    fn decided(&self) -> impl Iterator<Item = (&'static str, f64)> {
        let named = NAMED.into_iter().chain([("max", 1.0)]).map(|(name, at)| (name, Some(at)));
        let figures = named.chain([("mean", None)]);
        figures.filter_map(|(name, quantile)| Some((name, self.client_decides(quantile)?)))
    }

    /// The service time of a figure that tables show, if the client decides that figure.
    fn service_text(&self, name: &str) -> Option<String> {
        let (_, service_us) = self.decided().find(|(decided, _)| *decided == name)?;
        has_enough(self.calls.len(), name).then(|| time_text(service_us))
    }

    /// A figure as a table's cell. It begins with `*` if the client decides it.
    pub(crate) fn cell(&self, name: &str) -> String {
        let text = if self.service_text(name).is_some() { marked_text } else { latency_text };
        text(&self.calls, name)
    }

    /// The row below marked cells, with their service times. Two columns precede the figures.
    pub(crate) fn service_row(&self, names: &[&str]) -> Option<Vec<String>> {
        let services: Vec<_> = names.iter().map(|name| self.service_text(name)).collect();
        let is_marked = services.iter().any(Option::is_some);
        let cells = [None, Some("service".to_owned())].into_iter().chain(services);
        is_marked.then(|| cells.map(Option::unwrap_or_default).collect())
    }

    /// The object that `describe` makes of the calls, with the figures that the client decides.
    pub(crate) fn json(&self, describe: fn(&Histogram<u64>) -> Value) -> Value {
        let mut object = describe(&self.calls);
        for (name, service_us) in self.decided() {
            object["decided_by_client"][name] = service_us.into();
        }
        object
    }

    /// A sentence if the client decides p50, p99 or p99.9. `at` names the rate.
    pub(crate) fn warning(&self, at: &str) -> Option<String> {
        let service = |name| Some((name, self.service_text(name)?));
        let decided: Vec<_> = ["p50", "p99", "p99.9"].into_iter().filter_map(service).collect();
        let (name, service) = decided.last()?;
        let names: Vec<_> = decided.iter().map(|(name, _)| *name).collect();
        Some(format!(
            "The client's own lateness decides the {}{at}: the {name} is {}, but {service} in \
             service time.",
            names.join(" and "),
            latency_text(&self.calls, name)
        ))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::reports::brief;

    /// 1,000 reads that are each served in 1 ms. So many of them were late, and took 100 ms.
    pub(in crate::reports) fn late_reads(late: u64) -> Latencies {
        let mut services = histogram();
        services.record_n(1_000_000, 1000 - late).unwrap();
        let mut calls = services.clone();
        services.record_n(1_000_000, late).unwrap();
        calls.record_n(100_000_000, late).unwrap();
        [("read".to_owned(), calls), (format!("read{SERVICE}"), services)].into()
    }

    fn decided(latencies: &Latencies, held_us: Option<u64>, seconds: f64) -> String {
        let calls = Attribution::new(latencies, None, held_us, seconds);
        calls.decided().map(|(name, _)| name).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_client_decides_only_the_figures_that_holds_cannot_explain() {
        let reads = late_reads(20);
        assert_eq!(decided(&reads, Some(0), 10.0), "p99 p99.9 p99.99 max mean");
        assert_eq!(decided(&reads, Some(10_000), 10.0), "p99 p99.9 p99.99 max");
        assert_eq!(decided(&reads, Some(100_000), 10.0), "");
        // In a longer run, the same hold delays too few calls for the p99.
        assert_eq!(decided(&reads, Some(100_000), 100.0), "p99");
    }

    #[test]
    fn a_closed_loop_and_a_run_that_does_not_tell_its_holds_are_not_judged() {
        let mut reads = late_reads(20);
        assert_eq!(decided(&reads, None, 10.0), "");
        reads.remove("read.service");
        assert_eq!(decided(&reads, Some(0), 10.0), "");
    }

    #[test]
    fn cells_objects_and_warnings_agree() {
        let reads = late_reads(20);
        let calls = Attribution::new(&reads, Some("read"), Some(0), 10.0);
        let row = ["p50", "p99", "p99.99"].map(|name| calls.cell(name));
        assert_eq!(row, ["1.00ms", "*100ms", "-"]);
        assert_eq!(calls.service_row(&["p50", "p99"]).unwrap(), ["", "service", "", "1.00ms"]);
        assert_eq!(calls.service_row(&["p50", "p99.99"]), None);
        let object = calls.json(brief);
        assert_eq!(object["p99"], brief(&reads["read"])["p99"]);
        assert_eq!(object["decided_by_client"]["p99"], brief(&reads["read.service"])["p99"]);
        assert!(object["decided_by_client"]["p50"].is_null());
        let warning = calls.warning(" at 9/s").unwrap();
        assert!(warning.contains("p99 and p99.9 at 9/s: the p99.9 is 100ms, but 1.00ms"));
        let services = Attribution::new(&reads, Some("read.service"), Some(0), 10.0);
        assert_eq!(services.json(brief), brief(&reads["read.service"]));
    }
}
