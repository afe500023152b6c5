//! The share of reads that found nothing. Such a read is cheap, so it makes a run look faster.

#![expect(clippy::cast_precision_loss, reason = "counts are far below 2^53")]

use serde_json::Value;

/// Workloads with deletes or times to live vary by so much between equal runs.
const SHARE_CHANGE_MIN: f64 = 0.01;
/// Standard errors that chance does not explain.
const DEVIATIONS_MIN: f64 = 4.0;

#[derive(Clone, Copy, Default)]
pub(super) struct NotFound {
    pub(super) count: u64,
    operations: u64,
    /// Earlier versions do not count them.
    reads: Option<u64>,
    /// Release 0.3.0 does not count scans as reads.
    lacks_scans: bool,
}

impl NotFound {
    /// The counts of a run's summary. A log alone has none.
    pub(super) fn of(summary: &Value) -> Option<Self> {
        let achieved = &summary["achieved"];
        Some(Self {
            count: summary["not_found"].as_u64()?,
            operations: summary["operations"].as_u64()?,
            reads: summary["reads"].as_u64(),
            lacks_scans: achieved["scan_length"].is_number()
                && achieved.get("read_size_bytes").is_none(),
        })
    }

    pub(super) fn add(&mut self, other: Self) {
        self.count += other.count;
        self.operations += other.operations;
        self.reads = other.reads.map(|reads| reads + self.reads.unwrap_or(0));
    }

    /// A sentence, if the share differs from the baseline's by more than chance.
    pub(super) fn change_from(self, baseline: Self) -> Option<String> {
        let (totals, noun) = match baseline.reads.zip(self.reads) {
            Some(reads) if self.lacks_scans == baseline.lacks_scans => (reads, "reads"),
            _ => ((baseline.operations, self.operations), "operations"),
        };
        let (before, after) =
            (totals.0.max(baseline.count) as f64, totals.1.max(self.count) as f64);
        let (from, to) = (baseline.count as f64 / before, self.count as f64 / after);
        let both = (from * before + to * after) / (before + after);
        let chance = DEVIATIONS_MIN * (both * (1.0 - both) * (1.0 / before + 1.0 / after)).sqrt();
        let usual = if baseline.count.min(self.count) == 0 { 0.0 } else { SHARE_CHANGE_MIN };
        (chance.is_finite() && (to - from).abs() > chance.max(usual)).then(|| {
            let (from, to) = (from * 100.0, to * 100.0);
            format!("{to:.2}% of the {noun} found nothing, but {from:.2}% in the baseline")
        })
    }
}
