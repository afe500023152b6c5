//! Checks runs against the conditions of `--fail-if`.
//!
//! A condition passes only if its figure was measured. Failed and missed calls have no latency and
//! make a run look faster, so they fail the run unless a condition sets a limit for them.

#![expect(clippy::cast_precision_loss, reason = "counts and latencies are far below 2^53")]

use super::condition::{Latency, Test};
use super::figures::change_percent;
use super::recorder::tag_of;
use super::{Condition, Figures, SavedRun, all};
use serde::Serialize;
use std::time::Duration;

/// No call over a network has a median below this. If a log of unknown unit has, its values are
/// probably not nanoseconds, and it would pass every limit.
const PLAUSIBLE_MEDIAN_NS_MIN: u64 = 10_000;

/// The result of the checks, as sentences for the user.
#[derive(Default, Serialize)]
pub(crate) struct Verdict {
    /// Conditions that a run meets.
    pub(crate) failed: Vec<String>,
    /// Conditions that cannot be checked for a run.
    pub(crate) unchecked: Vec<String>,
}

/// A figure in the unit of its limit and as text, or the reason why there is none.
type Measured = Result<(f64, String), String>;

impl Verdict {
    /// Checks each rate of each run. The first run is the baseline.
    pub(crate) fn new(runs: &[SavedRun], conditions: &[Condition]) -> Self {
        let mut verdict = Self::default();
        for (index, run) in runs.iter().enumerate() {
            let applies = |condition: &&Condition| index > 0 || !condition.needs_baseline();
            let conditions: Vec<_> = conditions.iter().filter(applies).collect();
            for condition in &conditions {
                verdict.check(condition, run, &runs[0]);
            }
            if !conditions.is_empty() {
                verdict.check_lost_calls(run, &conditions);
            }
        }
        verdict
    }

    fn check(&mut self, condition: &Condition, run: &SavedRun, baseline: &SavedRun) {
        let Condition { text, test, limit, or_equal } = condition;
        let unchecked = |name: &str, why: &str| format!("cannot check {text} for {name}: {why}");
        if let Some(why) = obstacle(condition, run, baseline) {
            return self.unchecked.push(unchecked(run.name(), &why));
        }
        for (index, part) in run.parts().iter().enumerate() {
            let name = run.name_of(part);
            match measure(test, part, run.counterpart(index, baseline)) {
                Ok((value, found)) => {
                    let excess =
                        if *test == Test::Throughput { limit - value } else { value - limit };
                    if excess > 0.0 || (*or_equal && excess >= 0.0) {
                        self.failed.push(format!("{name} fails by {text}: {found}"));
                    }
                }
                Err(why) => self.unchecked.push(unchecked(&name, &why)),
            }
        }
    }

    fn check_lost_calls(&mut self, run: &SavedRun, conditions: &[&Condition]) {
        let has_errors = conditions.iter().any(|one| matches!(one.test, Test::Errors { .. }));
        let has_missed = conditions.iter().any(|one| matches!(one.test, Test::Missed { .. }));
        let lost =
            [("errors", run.whole.errors, has_errors), ("missed", run.whole.missed, has_missed)];
        for (figure, count, has_limit) in lost {
            if let (Some(count @ 1..), false) = (count, has_limit) {
                let (name, advice) = (run.name(), format!("--fail-if '{figure}>1%' allows some"));
                self.failed.push(format!("{name} fails by {figure}>0: it has {count}; {advice}"));
            }
        }
    }
}

/// The reason why a condition cannot be checked for a run as a whole.
fn obstacle(condition: &Condition, run: &SavedRun, baseline: &SavedRun) -> Option<String> {
    let doubt = |run: &SavedRun| {
        let median = all(&run.whole.latencies).value_at_quantile(0.5);
        (run.is_unit_assumed && median < PLAUSIBLE_MEDIAN_NS_MIN)
            .then(|| format!("the median of {} would be {median} ns; give --unit", run.name()))
    };
    if run.summary["interrupted"] == true {
        return Some("the run was interrupted".to_owned());
    }
    if !condition.needs_baseline() {
        return doubt(run).filter(|_| matches!(condition.test, Test::Latency(_)));
    }
    if baseline.summary["interrupted"] == true {
        return Some("the baseline was interrupted".to_owned());
    }
    if (0..baseline.parts().len()).any(|index| baseline.counterpart(index, run).is_none()) {
        return Some("its rates are not those of the baseline".to_owned());
    }
    // A change in per cent is right if both logs are misread in the same way.
    doubt(run).xor(doubt(baseline))
}

fn measure(test: &Test, part: &Figures, baseline: Option<&Figures>) -> Measured {
    let baseline = baseline.ok_or("the baseline did not run at this rate");
    let calls = || all(&part.latencies).len();
    match test {
        Test::Latency(latency) => nanos(latency, part)
            .map(|ns| (ns, format!("it is {}{}", time(ns), lateness(latency, part)))),
        Test::Rise(latency) => rise("it", latency, baseline?, part),
        Test::Slower => slowdown(baseline?, part),
        Test::Throughput => throughput(part).map(|rate| (rate, format!("it is {rate:.1}/s"))),
        Test::Errors { in_percent } => lost(part.errors, calls(), *in_percent),
        Test::Missed { in_percent } => lost(part.missed, part.operations, *in_percent),
    }
}

fn nanos(latency: &Latency, part: &Figures) -> Result<f64, String> {
    let answered = all(&part.latencies);
    if answered.is_empty() {
        return Err("no call was answered".to_owned());
    }
    let calls = match &latency.kind {
        None => &answered,
        Some(kind) => {
            let found = tag_of(&part.latencies, kind).map(|tag| &part.latencies[tag]);
            let kinds: Vec<_> = part.latencies.keys().map(String::as_str).collect();
            found.ok_or_else(|| format!("the kinds of calls are {}", kinds.join(", ")))?
        }
    };
    Ok(latency.percentile.map_or_else(|| calls.mean(), |at| calls.value_at_percentile(at) as f64))
}

fn throughput(part: &Figures) -> Result<f64, String> {
    part.throughput().ok_or_else(|| "a log without times has no throughput".to_owned())
}

fn rise(name: &str, latency: &Latency, baseline: &Figures, part: &Figures) -> Measured {
    let from = nanos(latency, baseline).map_err(|why| format!("in the baseline, {why}"))?;
    let to = nanos(latency, part)?;
    let percent = change_percent(from, to).ok_or("the baseline's latency is 0")?;
    let [from, to] =
        [(from, baseline), (to, part)].map(|(ns, side)| time(ns) + &lateness(latency, side));
    Ok((percent, format!("{name} rose by {percent:.1}%, from {from} to {to}")))
}

/// The words that follow a figure if the client decides it.
fn lateness(latency: &Latency, part: &Figures) -> String {
    let service_us = part.attribution(latency.kind.as_deref()).client_decides(latency.quantile());
    service_us.map_or_else(String::new, |us| {
        format!(" (decided by the client's own lateness; {} in service time)", time(us * 1000.0))
    })
}

fn slowdown(baseline: &Figures, part: &Figures) -> Measured {
    let (from, to) = (throughput(baseline)?, throughput(part)?);
    let fall = -change_percent(from, to).ok_or("in the baseline, no call was answered")?;
    let mut worst = (fall, format!("throughput fell by {fall:.1}%, from {from:.0}/s to {to:.0}/s"));
    for (name, percentile) in [("p50", Some(50.0)), ("p99", Some(99.0))] {
        let found = rise(name, &Latency { kind: None, percentile }, baseline, part)?;
        if found.0 > worst.0 {
            worst = found;
        }
    }
    Ok(worst)
}

/// Measures a count of failed or missed calls beside those that succeeded.
fn lost(count: Option<u64>, succeeded: u64, in_percent: bool) -> Measured {
    let count = count.ok_or("its log does not count them")?;
    if count == 0 && succeeded == 0 {
        return Err("no call was answered".to_owned());
    }
    let percent = count as f64 * 100.0 / count.saturating_add(succeeded) as f64;
    Ok((if in_percent { percent } else { count as f64 }, format!("it has {count} ({percent:.2}%)")))
}

fn time(nanos: f64) -> String {
    format!("{:.3?}", Duration::from_secs_f64(nanos / 1e9))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::attribution::tests::late_reads;
    use crate::reports::{Comparison, Folder, HELD, composed::Composed, histogram};

    const PASSES: (usize, usize) = (0, 0);
    const FAILS: (usize, usize) = (1, 0);
    const UNCHECKED: (usize, usize) = (0, 1);

    /// A second in which so many reads succeeded, each with the same latency.
    fn run(operations: u64, latency_us: u64) -> SavedRun {
        let mut reads = histogram();
        reads.record_n(latency_us * 1000, operations).unwrap();
        let latencies = [("read".to_owned(), reads)].into();
        let whole = Figures { seconds: Some(1.0), operations, latencies, ..Figures::default() };
        SavedRun {
            summary: serde_json::json!({}),
            whole,
            steps: Vec::new(),
            is_unit_assumed: false,
        }
    }

    fn stepped(steps: &[(u64, u64)]) -> SavedRun {
        let step =
            |&(rate, latency_us)| Figures { rate: Some(rate), ..run(rate, latency_us).whole };
        SavedRun { steps: steps.iter().map(step).collect(), ..run(1, 1) }
    }

    fn check(runs: &[SavedRun], conditions: &str) -> (usize, usize) {
        let conditions: Vec<_> = conditions.split(' ').map(|text| text.parse().unwrap()).collect();
        let verdict = Verdict::new(runs, &conditions);
        (verdict.failed.len(), verdict.unchecked.len())
    }

    #[test]
    fn a_run_fails_beyond_its_limit() {
        assert_eq!(check(&[run(100, 1900)], "p99>2ms read.mean>2ms throughput<100"), PASSES);
        assert_eq!(check(&[run(100, 2100)], "p99>2ms read.mean>2ms throughput<=100"), (3, 0));
    }

    #[test]
    fn slower_is_less_throughput_or_more_latency() {
        for (after, verdict) in
            [(run(91, 109), PASSES), (run(89, 50), FAILS), (run(200, 111), FAILS)]
        {
            assert_eq!(check(&[run(100, 100), after], "slower>10%"), verdict);
        }
    }

    #[test]
    fn a_faster_run_with_errors_fails_unless_they_are_allowed() {
        let mut runs = [run(10_000, 100), run(10_000, 50)];
        (runs[0].whole.errors, runs[1].whole.errors) = (Some(0), Some(192));
        assert_eq!(check(&runs, "slower>10%"), FAILS);
        assert_eq!(check(&runs, "slower>10% errors>1%"), FAILS);
        assert_eq!(check(&runs, "slower>10% errors>2%"), PASSES);
    }

    #[test]
    fn a_saved_run_fails_by_a_late_figure_and_says_if_the_client_decided_it() {
        let home = tempfile::tempdir().unwrap();
        for (held_us, is_named) in [(0, true), (100_000, false)] {
            let folder = Folder::create(home.path(), None, "run", Duration::ZERO).unwrap();
            let mut run = Composed::new(serde_json::json!({ "batch": 1 }), &[Some(1000)]);
            run.add_counts(&serde_json::json!({ HELD: held_us }));
            run.add_interval(0, Duration::from_secs(1), &late_reads(20)).unwrap();
            run.write(&folder, false).unwrap();
            let run = SavedRun::open(&folder.path, || None).unwrap();
            let marks = &run.summary["latency_us"]["all"]["decided_by_client"];
            assert_eq!(marks["p99"].is_number(), is_named);
            let comparison = Comparison::new(vec![run]);
            let verdict = Verdict::new(&comparison.runs, &["read.p99>9ms".parse().unwrap()]);
            assert_eq!(verdict.failed.len(), 1);
            for said in [verdict.failed, comparison.warnings()] {
                assert_eq!(said.concat().contains("own lateness"), is_named, "{said:?}");
            }
        }
    }

    #[test]
    fn steps_are_compared_by_their_rate() {
        let against =
            |steps| check(&[stepped(&[(5, 100), (900, 500)]), stepped(steps)], "slower>10%");
        assert_eq!(against(&[(900, 500), (5, 100)]), PASSES);
        assert_eq!(against(&[(5, 200), (900, 500)]), FAILS);
        assert_eq!(against(&[(5, 100)]), UNCHECKED);
        assert_eq!(against(&[(5, 100), (900, 500), (7, 100)]), UNCHECKED);
    }

    #[test]
    fn a_figure_that_was_not_measured_does_not_pass() {
        assert_eq!(check(&[run(0, 1)], "p99>2ms"), UNCHECKED);
        assert_eq!(check(&[run(0, 1), run(9, 1)], "slower>10%"), UNCHECKED);
        assert_eq!(check(&[run(9, 1)], "scan.p99>2ms"), UNCHECKED);
        let interrupted =
            SavedRun { summary: serde_json::json!({ "interrupted": true }), ..run(9, 1) };
        assert_eq!(check(&[interrupted, run(9, 1)], "slower>10%"), UNCHECKED);
        assert_eq!(check(&[run(9, 1)], "errors>0"), UNCHECKED);
        assert_eq!(check(&[SavedRun { is_unit_assumed: true, ..run(9, 3) }], "p99>2ms"), UNCHECKED);
    }
}
