//! Decides whether a figure jumps between two neighbouring points.

use super::point::Figures;

/// A figure that may jump.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Measure {
    /// The stores' busy time for a success.
    Work,
    /// The stores' tasks for a success. A call that leaves a cheap route gets its own.
    Tasks,
    /// The successes a second.
    Rate,
    /// The longest wait.
    Wait,
    /// An operation has failed.
    Failure,
}

/// By which factor each figure may be worse than at the neighbouring point.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    pub(super) work: f64,
    pub(super) rate: f64,
    pub(super) wait: f64,
}

/// Smaller figures count as these, because a factor between two tiny figures costs a caller little.
const TASKS_MIN: f64 = 0.05;
const WAIT_MIN_MS: f64 = 10.0;

impl Bounds {
    /// For a step that should change little.
    pub(super) const FLAT: Self = Self { work: 2.0, rate: 2.0, wait: 3.0 };
    /// For a figure that is not judged.
    pub(super) const ANY: f64 = f64::INFINITY;

    /// The figures that jump from `before` to `after`.
    pub(super) fn jumps(self, before: &Figures, after: &Figures) -> Vec<Measure> {
        let checks = [
            (Measure::Work, after.busy_us / before.busy_us, self.work),
            (Measure::Tasks, after.tasks / before.tasks.max(TASKS_MIN), self.work),
            (Measure::Rate, before.successes_per_second / after.successes_per_second, self.rate),
            (
                Measure::Wait,
                after.longest_wait_ms / before.longest_wait_ms.max(WAIT_MIN_MS),
                self.wait,
            ),
        ];
        let jumps = checks.into_iter().filter(|(_, factor, bound)| factor > bound);
        let failure = after.failure.as_ref().map(|_| Measure::Failure);
        jumps.map(|(measure, ..)| measure).chain(failure).collect()
    }
}
