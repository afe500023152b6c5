//! The object `stores_side` of a summary, and its lines for the terminal.

use super::marks::{self, StoreEvent};
use super::reading::{Metric, Metrics, Stage};
use super::spans::{self, Span, TimelineColumn};
use super::track::{TimeRange, Track};
use super::{Observed, causes, time};
use pinion_types::cold_sort::{ColdCollect as _, ColdSort as _};
use pinion_types::small_map::SmallMap;
use serde_json::{Value, json};

/// Stores with series over time. All others have only their means.
pub(super) const SERIES_MAX: usize = 12;
/// Marks of each kind. Beyond that, the shortest ones go.
const MARKS_MAX: usize = 100;
/// Slow spans that the terminal names.
const LINES_MAX: usize = 3;
/// The marks that the terminal names if there is no slow span.
const FAULTS: [&str; 7] =
    ["paused", "client-paused", "gone", "silent", "disk", "slowed", "throttled"];

impl Observed {
    /// The stores' side for the columns of the client's timeline. Without one it has no spans.
    pub(crate) fn json(&self, timeline: &Value) -> Value {
        let columns = spans::columns(timeline);
        let sampled = self.client.slices.last().map_or(0.0, |slice| slice.window.to - self.begin);
        let run = self.window(0.0, columns.last().map_or(sampled, |column| column.window.to));
        let missing = self.missing();
        let explain = |span: &Span| self.span_json(span, run, missing.is_empty());
        let spans: Vec<_> = spans::find(&columns).iter().map(explain).collect();

        // The stores that are blamed get series first, then those with the most calls.
        let mut stores: Vec<_> = self.stores.iter().collect();
        stores.retain(|(_, track)| !track.slices.is_empty());
        let calls = |track: &Track| track.sum(run).unwrap_or_default()[Metric::Calls];
        stores.cold_sort_by(|a, b| calls(b.1).total_cmp(&calls(a.1)));
        stores.cold_sort_by_key(|(id, _)| !spans.iter().any(|span| span["store"] == **id));
        let stores = stores.into_iter().enumerate().map(|(rank, (id, track))| {
            let mut store = means(track.sum(run), run);
            store["store"] = (*id).into();
            store["filesystem"] = json!(track.setup().and_then(|it| it.get("filesystem")));
            store["series"] = (rank < SERIES_MAX).then(|| self.series(track, &columns)).into();
            (id, store)
        });
        let (marks, left_out) = self.marks(run);
        json!({
            "missing": missing,
            "stores": stores.collect::<SmallMap<_, _>>().values().cloned().collect::<Value>(),
            "throughout": causes::throughout(self, run),
            "slow_spans": spans,
            "marks": marks,
            "marks_left_out": left_out,
        })
    }

    /// Sentences that say which part of the stores' side is missing, and why.
    fn missing(&self) -> Vec<String> {
        let mut refusals = SmallMap::<_, Vec<_>>::new();
        for (id, track) in &self.stores {
            if let Some(why) = &track.refusal {
                refusals.entry(why).or_default().push(id.to_string());
            }
        }
        let some = refusals.iter().map(|(why, ids)| {
            let stores = if ids.len() == 1 { "store" } else { "stores" };
            format!("the report lacks the side of {stores} {}: {why}", ids.join(", "))
        });
        let all =
            self.failure.iter().map(|why| format!("the report lacks the stores' side: {why}"));
        all.chain(some).collect()
    }

    fn span_json(&self, span: &Span, run: TimeRange, is_complete: bool) -> Value {
        let causes = causes::of(self, span, run);
        let texts: Vec<_> = causes.iter().map(|cause| cause.text.as_str()).collect();
        let (cause, text) = match causes.first() {
            Some(first) => (first.kind, texts.join("; ")),
            None if is_complete => ("none", "no cause shows on the stores' side".to_owned()),
            None => ("unknown", "the cause is unknown without the stores' side".to_owned()),
        };
        json!({
            "start_seconds": rounded(span.window.from),
            "end_seconds": rounded(span.window.to),
            "max_us": span.slowest.map(|seconds| (seconds * 1e6).round()),
            "cause": cause,
            "store": causes.first().and_then(|first| first.store),
            "text": text,
        })
    }

    fn series(&self, track: &Track, columns: &[TimelineColumn]) -> Value {
        let mut series = SmallMap::<String, Vec<Value>>::new();
        for column in columns {
            let window = self.window(column.window.from, column.window.to);
            for (name, value) in means(track.sum(window), window).as_object().into_iter().flatten()
            {
                series.entry(name.clone()).or_default().push(value.clone());
            }
        }
        let known = series.into_iter().filter(|(_, values)| !values.iter().all(Value::is_null));
        Value::Object(known.map(|(name, values)| (name, values.into())).cold_collect())
    }

    /// The marks in order of time, and how many are left out.
    fn marks(&self, run: TimeRange) -> (Vec<Value>, usize) {
        let mut marks: Vec<_> =
            self.tracks().flat_map(|(store, track)| marks::of(store, track, run)).collect();
        let (all, mut counts) = (marks.len(), SmallMap::<_, usize>::new());
        marks.cold_sort_by(|a, b| b.window.length().total_cmp(&a.window.length()));
        marks.retain(|mark| {
            let count = counts.entry(mark.kind).or_default();
            *count += 1;
            *count <= MARKS_MAX
        });
        marks.cold_sort_by(|a, b| a.window.from.total_cmp(&b.window.from));
        let json = |StoreEvent { kind, store, window, text }: &StoreEvent| {
            json!({
                "kind": kind,
                "store": store,
                "start_seconds": rounded(window.from.max(run.from) - self.begin),
                "end_seconds": rounded(window.to.min(run.to) - self.begin),
                "text": text,
            })
        };
        (marks.iter().map(json).collect(), all - marks.len())
    }
}

/// The mean waits of a window, and the shares of its time.
fn means(sum: Option<Metrics>, window: TimeRange) -> Value {
    let waits = Stage::ALL.map(|(stage, _, name)| {
        (name, sum.and_then(|sum| sum.mean(stage)).map(|mean| (mean * 1e7).round() / 10.0))
    });
    let share = |figure| sum.map(|sum| rounded((sum[figure] / window.length()).min(1.0)));
    let shares = [
        ("core_busy", share(Metric::Running)),
        ("core_waiting", share(Metric::Runnable)),
        ("stolen", share(Metric::Stolen)),
        ("throttled", share(Metric::Throttled)),
    ];
    let figures = waits.into_iter().chain(shares);
    Value::Object(figures.map(|(name, value)| (name.to_owned(), value.into())).cold_collect())
}

fn rounded(number: f64) -> f64 {
    (number * 1e3).round() / 1e3
}

/// What the terminal says of a summary's `stores_side`: its gaps, and the slowest spans.
pub(crate) fn lines(side: &Value) -> Vec<String> {
    let list = |name: &str| side[name].as_array().into_iter().flatten();
    let number = |span: &Value, name: &str| span[name].as_f64().unwrap_or(f64::INFINITY);
    let mut lines: Vec<_> = list("missing").filter_map(Value::as_str).map(str::to_owned).collect();
    let lasting: Vec<_> = list("throughout").filter_map(Value::as_str).collect();
    if !lasting.is_empty() {
        lines.push(format!("throughout the run: {}", lasting.join("; ")));
    }
    let mut spans: Vec<_> = list("slow_spans").collect();
    spans.cold_sort_by(|a, b| number(b, "max_us").total_cmp(&number(a, "max_us")));
    for span in spans.iter().take(LINES_MAX) {
        let (from, to) = (number(span, "start_seconds"), number(span, "end_seconds"));
        let how = span["max_us"].as_f64().map(|us| format!("up to {}", time(us / 1e6)));
        let (how, why) = (how.as_deref().unwrap_or("no answers"), span["text"].as_str());
        lines.push(format!("slow from {from:.1} s to {to:.1} s ({how}): {}", why.unwrap_or("")));
    }
    if spans.is_empty() {
        let faults = list("marks").filter(|mark| FAULTS.iter().any(|kind| mark["kind"] == *kind));
        let faults = faults.filter(|mark| !lasting.iter().any(|text| mark["text"] == *text));
        lines.extend(faults.take(LINES_MAX).filter_map(|mark| {
            Some(format!("at {:.1} s {}", number(mark, "start_seconds"), mark["text"].as_str()?))
        }));
    }
    if spans.len() > LINES_MAX {
        lines.push(format!("these are the slowest of {} slow spans", spans.len()));
    }
    lines
}
