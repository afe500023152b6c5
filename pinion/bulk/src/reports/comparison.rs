//! Runs side by side. The first run is the baseline of the others.

use super::figures::change_percent;
use super::{Figures, SavedRun, TRANSACTIONS, all, differences};
use pinion_types::cold_sort::ColdCollect as _;
use pinion_types::small_map::SmallSet;
use serde_json::{Value, json};

/// At least one run, and all runs merged.
pub(crate) struct Comparison {
    /// The runs in the user's order.
    pub(crate) runs: Vec<SavedRun>,
    pub(super) merged: SavedRun,
    /// Whether the last run is the sum of the others. Then there is no baseline.
    has_sum: bool,
}

/// A row of the comparison's tables.
pub(crate) struct Row<'a> {
    /// The run's name, with the rate for a step.
    pub(crate) name: String,
    /// The figures of the run or step.
    pub(crate) figures: &'a Figures,
    /// Per cent against the baseline, by name of the figure; null if nothing corresponds there.
    pub(crate) changes: Value,
    /// The answered calls of this row or of the baseline's, whichever has fewer.
    pub(crate) compared_calls: u64,
    /// Reads that found nothing, if the run tells them.
    pub(crate) not_found: Option<u64>,
    /// The `limit`, the `rate` and its `change_percent` of a search; otherwise null.
    pub(crate) search: Value,
    /// A row for each rate, if the run had several.
    pub(crate) steps: Vec<Self>,
}

impl Comparison {
    /// Merges the runs: all calls together, and by rate if a run had several rates.
    pub(crate) fn new(runs: Vec<SavedRun>) -> Self {
        let wholes: Vec<_> = runs.iter().map(|run| &run.whole).collect();
        let rates: SmallSet<_> =
            runs.iter().flat_map(|run| &run.steps).map(|step| step.rate).cold_collect();
        let at_rate = |rate| {
            let parts = runs.iter().flat_map(SavedRun::parts).filter(|part| part.rate == rate);
            Figures::merged(&parts.collect::<Vec<_>>(), rate)
        };
        let add = |sum: u64, run: &SavedRun| sum.checked_add(run.summary["not_found"].as_u64()?);
        let merged = SavedRun {
            summary: json!({ "name": "merged", "not_found": runs.iter().try_fold(0, add) }),
            whole: Figures::merged(&wholes, None),
            steps: rates.into_iter().map(at_rate).collect(),
            is_unit_assumed: false,
        };
        Self { runs, merged, has_sum: false }
    }

    /// Appends the sum of the runs.
    pub(crate) fn add_sum(&mut self, sum: SavedRun) {
        self.runs.push(sum);
        self.has_sum = true;
    }

    /// The runs that limits apply to: the sum, or else all.
    pub(crate) fn checked(&self) -> &[SavedRun] {
        &self.runs[if self.has_sum { self.runs.len() - 1 } else { 0 }..]
    }

    /// A row for each run, and last the row of the merged runs.
    pub(crate) fn rows(&self) -> Vec<Row<'_>> {
        let baseline = &self.runs[0];
        let mut rows = vec![Row::new(baseline, None)];
        rows.extend(
            self.runs[1..].iter().map(|run| Row::new(run, (!self.has_sum).then_some(baseline))),
        );
        rows.push(Row::new(&self.merged, None));
        rows
    }

    /// The reasons why the figures may mislead.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let runs = self.checked();
        for run in runs {
            let mut summary = run.summary.clone();
            // A log alone has its errors only among its figures.
            summary["errors"] = run.whole.errors.into();
            let mut found = differences::warnings(&summary, &runs[0].summary);
            for (index, part) in run.parts().iter().enumerate() {
                // The probes of a search overload the client on purpose.
                if run.summary["search"].is_null()
                    || summary["steps"][index]["confirmation"] == true
                {
                    let at = part.rate.map_or_default(|rate| format!(" at {rate}/s"));
                    found.extend(part.attribution(None).warning(&at));
                }
            }
            if run.is_unit_assumed {
                let text = "the log does not tell its unit, and is read as nanoseconds; see --unit";
                found.push(text.to_owned());
            }
            warnings.extend(found.iter().map(|text| format!("{}: {text}", run.name())));
        }
        let logs = runs.iter().filter(|run| run.summary["batch"].is_null());
        let has_only = |tag: &str| {
            logs.clone().any(|run| run.whole.latencies.keys().map(String::as_str).eq([tag]))
        };
        if has_only("read-modify-write") && (has_only("read") || has_only("update")) {
            let text = "merged: YCSB's files repeat operations; join those of one run with `cat`";
            warnings.push(text.to_owned());
        }
        if let ([first, parts @ .., _], true) = (&self.runs[..], self.has_sum) {
            for part in parts {
                let found = differences::between(&part.summary, &first.summary, first.name());
                warnings.extend(found.iter().map(|text| format!("{}: {text}", part.name())));
            }
        }
        warnings
    }
}

impl<'a> Row<'a> {
    fn new(run: &'a SavedRun, baseline: Option<&SavedRun>) -> Self {
        let calls = |figures: &Figures| all(&figures.latencies).len();
        let row = |figures: &'a Figures, before: Option<&Figures>| Self {
            name: run.name_of(figures),
            figures,
            changes: before.map(|before| figures.changes(before)).into(),
            compared_calls: before.map_or(0, calls).min(calls(figures)),
            not_found: run.summary["not_found"].as_u64(),
            search: Value::Null,
            steps: Vec::new(),
        };
        let part =
            |index| row(&run.parts()[index], baseline.and_then(|to| run.counterpart(index, to)));
        let step = |index: usize| Self {
            not_found: run.summary["steps"][index]["not_found"].as_u64(),
            ..part(index)
        };
        let mut search = run.summary["search"].clone();
        if search.is_object() {
            let found = |run: &SavedRun| run.summary["search"]["rate"].as_f64();
            let rates = baseline.and_then(found).zip(found(run));
            search["change_percent"] = rates.and_then(|(from, to)| change_percent(from, to)).into();
        }
        match run.steps.len() {
            0 => Self { search, ..part(0) },
            steps => {
                Self { search, steps: (0..steps).map(step).collect(), ..row(&run.whole, None) }
            }
        }
    }

    /// The rows of its rates, or else this row. Percentiles of several rates hold for none of them.
    pub(crate) fn parts(&self) -> &[Self] {
        if self.steps.is_empty() { std::slice::from_ref(self) } else { &self.steps }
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
            "not_found": self.not_found,
            TRANSACTIONS: figures.transactions.json(),
            "search": self.search,
            "change_percent": self.changes,
            "compared_calls": self.compared_calls,
            "latency_us": figures.latencies_json(),
            "steps": self.steps.iter().map(Self::json).collect::<Vec<_>>(),
        })
    }
}
