//! Reports of latencies: what a run of `pinion bench` leaves in a folder of its own, and what
//! `pinion report` makes of several such folders.
//!
//! | file | what |
//! | --- | --- |
//! | `latency.hlog` | the histograms of every second, as HdrHistogram's tools read them |
//! | `KIND.hgrm` | the whole run's percentiles of one kind of calls, for HdrHistogram's plotter |
//! | `summary.json` | the settings, the machine, and every figure that the page shows |
//! | `index.html` | the page, which needs no other file and no network |
//!
//! Histograms are merged, and percentiles are taken from what was merged. No figure is an average
//! of percentiles.
//!
//! Nothing here runs on a core that serves: files are written by a thread, or after the run.

#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the benchmark's own files, written where no core waits for them"
)]

mod attribution;
mod cells;
mod comparison;
mod composed;
mod condition;
mod differences;
mod figures;
mod folder;
mod interval_log;
mod limit;
mod log_file;
mod machine;
mod merger;
mod not_found;
mod page;
mod percentiles;
mod progress;
mod recorder;
mod rounds;
mod run;
mod sum;
mod timeline;
mod transactions;
mod verdict;

pub(crate) use attribution::{Attribution, FOOTNOTE, HELD};
pub(crate) use cells::{has_enough, latency_text, short_count, time_text};
pub(crate) use comparison::{Comparison, Row};
pub(crate) use condition::Condition;
pub(crate) use figures::Figures;
pub(crate) use folder::Folder;
pub(crate) use interval_log::Interval;
pub(crate) use limit::Limit;
pub(crate) use log_file::Unit;
pub(crate) use machine::describe as describe_machine;
pub(crate) use percentiles::{NAMED, brief, full, micros};
pub(crate) use progress::Progress;
pub(crate) use recorder::{Feed, Latencies, Log, Recorder, add};
pub(crate) use rounds::{Answer, Look, ROUNDS_IN_TURN, Round, Rounds};
pub(crate) use run::{SavedRun, Step};
pub(crate) use sum::sum;
pub(crate) use transactions::{TRANSACTIONS, TransactionCounts, TransactionTable, Transactions};
pub(crate) use verdict::Verdict;

use hdrhistogram::Histogram;

/// The longest latency that is told apart from longer ones, in nanoseconds.
const LATENCY_NS_MAX: u64 = 600_000_000_000;
/// What a tag ends with that counts from when a call was sent, and not from when it was due.
pub(crate) const SERVICE: &str = ".service";
/// The tag of calls that ended with an error.
pub(crate) const FAILED: &str = "failed";
/// A thread, a core or a disk that is busy for this share of the time is saturated.
pub(crate) const SATURATED: f64 = 0.85;
/// The name of all kinds of answered calls together.
pub(crate) const ALL: &str = "all";

/// An empty histogram of latencies in nanoseconds, exact to a thousandth.
pub(crate) fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_NS_MAX, 3).expect("the bounds are in order")
}

/// All answered calls of a run in one histogram.
pub(crate) fn all(latencies: &Latencies) -> Histogram<u64> {
    let mut all = histogram();
    for (_, part) in latencies.iter().filter(|(tag, _)| timeline::is_answered(tag)) {
        all.add(part).expect("it holds all that the parts hold");
    }
    all
}

/// A path as a terminal may show it.
fn shown(path: &std::path::Path) -> String {
    pinion_console::text::name(&path.to_string_lossy())
}
