//! The figures of a run, of one of its rates, or of several runs together.

use super::recorder::add;
use super::{ALL, Attribution, Latencies, NAMED, Transactions, all, brief, full};
use pinion_types::cold_sort::ColdCollect as _;
use serde_json::{Value, json};

/// Counts and latencies. A count is `None` if the run does not tell it.
#[derive(Clone, Default)]
pub(crate) struct Figures {
    /// The planned operations a second, if there was one rate.
    pub(super) rate: Option<u64>,
    pub(super) seconds: Option<f64>,
    /// Operations that succeeded.
    pub(super) operations: u64,
    /// Calls that failed.
    pub(crate) errors: Option<u64>,
    /// Operations that were due and not sent.
    pub(crate) missed: Option<u64>,
    /// How long the stores held calls back.
    pub(super) held_us: Option<u64>,
    /// The histograms by tag.
    pub(crate) latencies: Latencies,
    pub(crate) transactions: Transactions,
}

impl Figures {
    /// Merges figures as if their runs had followed each other.
    pub(super) fn merged(parts: &[&Self], rate: Option<u64>) -> Self {
        let mut latencies = Latencies::new();
        for (tag, part) in parts.iter().flat_map(|part| &part.latencies) {
            add(&mut latencies, tag, part);
        }
        let mut transactions = Transactions::default();
        for part in parts {
            transactions.add(&part.transactions);
        }
        let sum = |count: fn(&Self) -> Option<u64>| {
            parts.iter().try_fold(0, |sum, part| Some(count(part)?.saturating_add(sum)))
        };
        Self {
            rate,
            seconds: parts.iter().map(|part| part.seconds).sum(),
            operations: parts.iter().map(|part| part.operations).fold(0, u64::saturating_add),
            errors: sum(|part| part.errors),
            missed: sum(|part| part.missed),
            held_us: sum(|part| part.held_us),
            latencies,
            transactions,
        }
    }

    /// Operations a second that succeeded.
    pub(crate) fn throughput(&self) -> Option<f64> {
        self.per_second(self.operations)
    }

    #[expect(clippy::cast_precision_loss, reason = "counts are far below 2^53")]
    pub(super) fn per_second(&self, count: u64) -> Option<f64> {
        self.seconds.filter(|seconds| *seconds > 0.0).map(|seconds| count as f64 / seconds)
    }

    /// The calls of one tag, or else all answered calls.
    pub(crate) fn attribution(&self, tag: Option<&str>) -> Attribution {
        Attribution::new(&self.latencies, tag, self.held_us, self.seconds.unwrap_or(0.0))
    }

    /// The distributions by tag, and that of all answered calls together.
    pub(super) fn latencies_json(&self) -> Value {
        let json = |tag: Option<&str>| self.attribution(tag).json(full);
        let kinds = self.latencies.keys().map(|tag| (tag.clone(), json(Some(tag))));
        let together = (ALL.to_owned(), json(None));
        Value::Object(kinds.chain([together]).cold_collect())
    }

    /// The change of throughput and latencies against a baseline, in per cent, by name.
    pub(super) fn changes(&self, baseline: &Self) -> Value {
        let throughput = baseline.throughput().zip(self.throughput());
        let mut changes = json!({
            "operations_per_second": throughput.and_then(|(from, to)| change_percent(from, to)),
        });
        let (before, after) = (brief(&all(&baseline.latencies)), brief(&all(&self.latencies)));
        for name in NAMED.map(|(name, _)| name).into_iter().chain(["mean", "max"]) {
            let both = before[name].as_f64().zip(after[name].as_f64());
            // A run without an answered call has no latency; it is not faster by 100 %.
            let both = both.filter(|_| after["calls"] != 0);
            changes[name] = both.and_then(|(from, to)| change_percent(from, to)).into();
        }
        changes
    }
}

/// The change between two values in per cent of the first; `None` if that is 0.
pub(super) fn change_percent(from: f64, to: f64) -> Option<f64> {
    (from > 0.0).then(|| (to - from) * 100.0 / from)
}
