//! Confidence intervals for figures of rounds that are neither independent nor normal.
//!
//! The rounds are cut into a few groups of consecutive rounds, and the figure is computed again
//! without each group (the block jackknife: Künsch, Annals of Statistics, 1989). Noise that is
//! shorter than a group then counts once, and not once for each round that it touches.

use pinion_types::cold_sort::ColdSort as _;

/// Groups at most. Fewer and longer groups bear longer noise, and give wider intervals.
const GROUPS_MAX: usize = 16;
/// A trimmed mean leaves out one value in so many at each end.
const TRIMMED_ONE_IN: usize = 10;
/// Quantiles 0.975 of Student's t, from one degree of freedom on.
const T_95: [f64; GROUPS_MAX - 1] =
    [12.71, 4.30, 3.18, 2.78, 2.57, 2.45, 2.36, 2.31, 2.26, 2.23, 2.20, 2.18, 2.16, 2.14, 2.13];
/// Quantiles 0.999.
const T_99_8: [f64; GROUPS_MAX - 1] =
    [318.3, 22.33, 10.21, 7.17, 5.89, 5.21, 4.79, 4.50, 4.30, 4.14, 4.02, 3.93, 3.85, 3.79, 3.73];

/// When rounds are judged. An early look demands more certainty, so that a few of them add little
/// to the errors of the last one (the Haybittle-Peto boundary).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Look {
    /// More rounds can follow.
    Early,
    /// The time is over.
    Last,
}

impl Look {
    pub(super) fn confidence_percent(self) -> f64 {
        if self == Self::Early { 99.8 } else { 95.0 }
    }
}

/// A figure with its interval.
#[derive(Clone, Copy, Debug, serde::Serialize)]
pub(super) struct Estimate {
    pub(super) value: f64,
    pub(super) low: f64,
    pub(super) high: f64,
}

impl Estimate {
    /// Estimates a positive figure of the rounds, given the function for its logarithm. Returns
    /// `None` if the rounds are too few, or too few of them have the figure.
    pub(super) fn new<T: Copy>(
        rounds: &[T],
        look: Look,
        logarithm: impl Fn(&[T]) -> f64,
    ) -> Option<Self> {
        let groups = rounds.len().min(GROUPS_MAX);
        let t = if look == Look::Early { T_99_8 } else { T_95 }[groups.checked_sub(2)?];
        let edge = |group| group * rounds.len() / groups;
        let without: Vec<_> = (0..groups)
            .map(|group| logarithm(&[&rounds[..edge(group)], &rounds[edge(group + 1)..]].concat()))
            .collect();
        let centre = mean(&without);
        let squares: Vec<_> = without.iter().map(|value| (value - centre).powi(2)).collect();
        let (value, reach) = (logarithm(rounds), t * (mean(&squares) * (groups - 1) as f64).sqrt());
        let estimate = Self { value, low: value - reach, high: value + reach }.map(f64::exp);
        estimate.high.is_finite().then_some(estimate)
    }

    /// Applies a monotonic function.
    pub(super) fn map(self, function: impl Fn(f64) -> f64) -> Self {
        let (a, b) = (function(self.low), function(self.high));
        Self { value: function(self.value), low: a.min(b), high: a.max(b) }
    }
}

/// The mean of the finite values, without the highest and the lowest ones.
pub(super) fn trimmed_mean(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<_> = values.filter(|value| value.is_finite()).collect();
    values.cold_sort_by(f64::total_cmp);
    let cut = values.len() / TRIMMED_ONE_IN;
    mean(&values[cut..values.len() - cut])
}

fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}
