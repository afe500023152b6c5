//! The figures of an open loop, from the counts of its steps. A step lasts for half a deadline, and
//! a call counts for the step in which it was sent.

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::Value;
use std::fmt;
use std::time::Duration;

pub(super) const STEPS_PER_DEADLINE: usize = 2;
/// The steps after an overload: two deadlines to recover, and one step that must succeed.
pub(super) const RECOVERY_STEPS: usize = 2 * STEPS_PER_DEADLINE + 1;
/// In the first steps of an overload the queues fill, and the limits adapt.
const FIRST_STEPS: usize = 2 * STEPS_PER_DEADLINE;
/// The calls of its last steps may be served after its end, when they have no rivals.
const LAST_STEPS: usize = STEPS_PER_DEADLINE;

pub(super) fn step_length(deadline: Duration) -> Duration {
    deadline.div_f64(real(STEPS_PER_DEADLINE))
}

/// The figures of one overload.
pub(super) struct Overload {
    /// The rate that the generator has reached, as a multiple of the capacity.
    pub(super) offered: f64,
    /// The rate of the calls that have succeeded in time, as a multiple of the capacity.
    pub(super) successes: f64,
    /// The share of all the overload's calls whose outcome is unknown.
    pub(super) undetermined: f64,
    /// The time after the overload from which all calls succeed, if it is two deadlines at most.
    pub(super) recovery: Option<Duration>,
    /// Whether a call has failed for another reason than load.
    pub(super) has_other_errors: bool,
}

/// The counts of each step of a run.
pub(super) struct Steps(Vec<Counts>);

/// The `outcomes` of a step, as docs/reports.md describes them.
#[derive(Clone, Copy, Default, Deserialize)]
struct Counts {
    succeeded: f64,
    late: f64,
    refused: f64,
    timed_out: f64,
    unknown: f64,
    failed: f64,
}

impl Steps {
    pub(super) fn of(report: &Value) -> Result<Self> {
        let steps = report["steps"].as_array().context("the report has no steps")?;
        let counts = steps.iter().map(|step| Counts::deserialize(&step["outcomes"]));
        Ok(Self(counts.collect::<Result<_, _>>()?))
    }

    /// The share of the calls that have not succeeded in time. It is 1 if there were none.
    pub(super) fn failures(&self) -> f64 {
        1.0 - sum(&self.0, |step| step.succeeded) / sum(&self.0, Counts::offered).max(1.0)
    }

    /// The figures of a run whose first `length` steps are an overload.
    pub(super) fn overload(mut self, length: usize, capacity: f64, deadline: Duration) -> Overload {
        // A generator that has lost its store reports fewer steps.
        self.0.resize(length + RECOVERY_STEPS, Counts::default());
        let (during, after) = self.0.split_at(length);
        let counted = &during[FIRST_STEPS..length - LAST_STEPS];
        let step = step_length(deadline);
        let possible = capacity * step.as_secs_f64() * real(counted.len());
        let slow_steps = after.iter().rposition(|it| !it.is_served()).map_or(0, |last| last + 1);
        Overload {
            offered: sum(counted, Counts::offered) / possible,
            successes: sum(counted, |it| it.succeeded) / possible,
            undetermined: sum(during, |it| it.unknown) / sum(during, Counts::offered).max(1.0),
            recovery: (slow_steps < RECOVERY_STEPS).then(|| step.mul_f64(real(slow_steps))),
            has_other_errors: self.0.iter().any(|it| it.failed > 0.0),
        }
    }
}

/// The successes of each step, and the sums of the other outcomes.
impl fmt::Display for Steps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let successes: Vec<_> = self.0.iter().map(|it| it.succeeded.to_string()).collect();
        write!(
            f,
            "succeeded {}; late {}, refused {}, timed out {}, unknown {}, failed {}",
            successes.join(" "),
            sum(&self.0, |it| it.late),
            sum(&self.0, |it| it.refused),
            sum(&self.0, |it| it.timed_out),
            sum(&self.0, |it| it.unknown),
            sum(&self.0, |it| it.failed)
        )
    }
}

impl Counts {
    fn offered(&self) -> f64 {
        self.succeeded + self.late + self.refused + self.timed_out + self.unknown + self.failed
    }

    /// Whether there were calls, and all of them have succeeded in time.
    fn is_served(&self) -> bool {
        self.succeeded > 0.0 && self.succeeded >= self.offered()
    }
}

fn sum(steps: &[Counts], count: fn(&Counts) -> f64) -> f64 {
    steps.iter().map(count).sum()
}

#[expect(clippy::cast_precision_loss, reason = "a run has few steps")]
fn real(steps: usize) -> f64 {
    steps as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Five seconds at three times a capacity of 100, and then these successes of 10 calls a step.
    fn overload(after: &[f64]) -> Overload {
        let step = |succeeded: f64, calls: f64| Counts {
            succeeded,
            refused: calls - succeeded,
            ..Counts::default()
        };
        let during = [50.0, 50.0, 50.0, 50.0, 10.0, 20.0, 20.0, 30.0, 50.0, 50.0];
        let mut steps = during.map(|succeeded| step(succeeded, 150.0)).to_vec();
        steps[0].refused -= 30.0;
        steps[0].unknown = 30.0;
        steps.extend(after.iter().map(|succeeded| step(*succeeded, 10.0)));
        Steps(steps).overload(during.len(), 100.0, Duration::from_secs(1))
    }

    #[test]
    fn the_edges_of_an_overload_count_only_for_the_undetermined_calls() {
        let Overload { offered, successes, undetermined, .. } = overload(&[]);
        assert_eq!(format!("{offered:.2} {successes:.2} {undetermined:.2}"), "3.00 0.40 0.02");
    }

    #[test]
    fn a_store_has_recovered_after_the_last_step_with_a_failure() {
        let recovery = |after: &[f64]| overload(after).recovery.map(|time| time.as_millis());
        assert_eq!(recovery(&[10.0; 5]), Some(0));
        assert_eq!(recovery(&[0.0, 10.0, 10.0, 9.0, 10.0]), Some(2000));
        assert_eq!(recovery(&[10.0, 10.0, 10.0, 10.0, 9.0]), None);
        assert_eq!(recovery(&[10.0; 4]), None);
    }
}
