//! Runs side by side. The first run is the baseline of the others.

use super::{Figures, Run};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The fields of a summary that describe the load. Runs that differ in one did different work.
const SETTINGS: [&str; 10] = [
    "interface",
    "workload",
    "distribution",
    "records",
    "value_size_bytes",
    "threads",
    "connections",
    "depth",
    "batch",
    "rate",
];

/// At least one run, and all runs merged.
pub(crate) struct Comparison {
    /// The runs in the user's order.
    pub(crate) runs: Vec<Run>,
    pub(super) merged: Run,
}

/// A row of the comparison's tables.
pub(crate) struct Row<'a> {
    /// The run's name, with the rate for a step.
    pub(crate) name: String,
    /// The figures of the run or step.
    pub(crate) figures: &'a Figures,
    /// Per cent against the baseline, by name of the figure; null if nothing corresponds there.
    pub(crate) changes: Value,
    /// A row for each rate, if the run had several.
    pub(crate) steps: Vec<Self>,
}

impl Comparison {
    /// Merges the runs: all calls together, and by rate if a run had several rates.
    pub(crate) fn new(runs: Vec<Run>) -> Self {
        let wholes: Vec<_> = runs.iter().map(|run| &run.whole).collect();
        let rates: BTreeSet<_> =
            runs.iter().flat_map(|run| &run.steps).map(|step| step.rate).collect();
        let at_rate = |rate| {
            let parts = runs.iter().flat_map(Run::parts).filter(|part| part.rate == rate);
            Figures::merged(&parts.collect::<Vec<_>>(), rate)
        };
        let merged = Run {
            summary: json!({ "name": "merged" }),
            whole: Figures::merged(&wholes, None),
            steps: rates.into_iter().map(at_rate).collect(),
            is_unit_assumed: false,
        };
        Self { runs, merged }
    }

    /// A row for each run, and last the row of the merged runs.
    pub(crate) fn rows(&self) -> Vec<Row<'_>> {
        let baseline = &self.runs[0];
        let mut rows = vec![Row::new(baseline, None)];
        rows.extend(self.runs[1..].iter().map(|run| Row::new(run, Some(baseline))));
        rows.push(Row::new(&self.merged, None));
        rows
    }

    /// The reasons why the figures may mislead.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let baseline = &self.runs[0].summary;
        for run in &self.runs {
            let (name, summary) = (run.name(), &run.summary);
            let mut warn = |text: &str| warnings.push(format!("{name}: {text}"));
            if let Some(errors @ 1..) = run.whole.errors {
                warn(&format!("{errors} calls failed, and are not among its latencies"));
            }
            if let Some(missed @ 1..) = run.whole.missed {
                warn(&format!("it missed its rate, and did not send {missed} operations"));
            }
            if summary["interrupted"] == true {
                warn("it was interrupted");
            }
            if let Some(bytes) = summary["other_value_size_bytes"].as_u64() {
                warn(&format!("it used existing records of {bytes} B, not of its --value-size"));
            }
            if run.is_unit_assumed {
                warn("the log does not tell its unit, and is read as nanoseconds; see --unit");
            }
            for setting in SETTINGS {
                let (theirs, ours) = (&baseline[setting], &summary[setting]);
                if theirs != ours && !theirs.is_null() && !ours.is_null() {
                    warn(&format!("{setting} is {ours}, but {theirs} in the baseline"));
                }
            }
            let is_skewed =
                |run: &Value| matches!(run["distribution"].as_str(), Some("zipfian" | "hotspot"));
            if is_skewed(summary)
                && is_skewed(baseline)
                && summary["key_choice"] != baseline["key_choice"]
            {
                warn("the baseline is from a version of pinion that chooses keys differently");
            }
        }
        warnings
    }
}

impl<'a> Row<'a> {
    fn new(run: &'a Run, baseline: Option<&Run>) -> Self {
        let row = |figures: &'a Figures, before: Option<&Figures>| Self {
            name: run.name_of(figures),
            figures,
            changes: before.map(|before| figures.changes(before)).into(),
            steps: Vec::new(),
        };
        let part =
            |index| row(&run.parts()[index], baseline.and_then(|to| run.counterpart(index, to)));
        match run.steps.len() {
            0 => part(0),
            steps => Self { steps: (0..steps).map(part).collect(), ..row(&run.whole, None) },
        }
    }

    /// The row as `--output json` prints it.
    pub(crate) fn json(&self) -> Value {
        let figures = self.figures;
        json!({
            "run": self.name,
            "rate": figures.rate,
            "seconds": figures.seconds,
            "operations": figures.operations,
            "operations_per_second": figures.throughput(),
            "errors": figures.errors,
            "missed": figures.missed,
            "change_percent": self.changes,
            "latency_us": figures.latencies_json(),
            "steps": self.steps.iter().map(Self::json).collect::<Vec<_>>(),
        })
    }
}
