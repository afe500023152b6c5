//! Distributions of sizes, lengths and times. Each is a histogram with uniform buckets.

use super::random::Random;
use super::{real, whole};
use anyhow::ensure;
use serde_json::Value;

/// Shares may miss their total by this part of it, as three times 33.3 % does.
const ROUNDING_MAX: f64 = 0.0011;
/// A bucket of a curve is one part in so many of its start wide.
const BUCKET_PARTS: u64 = 64;

/// A distribution of whole numbers.
#[derive(Clone, PartialEq)]
pub(super) struct Amounts {
    buckets: Vec<Bucket>,
    /// An amount is the sum of so many draws, as a record of YCSB is the sum of its fields.
    terms: u64,
}

#[derive(Clone, PartialEq)]
struct Bucket {
    min: u64,
    max: u64,
    share: f64,
    /// The sum of the shares of the buckets before it.
    before: f64,
}

impl Amounts {
    pub(super) fn fixed(amount: u64) -> Self {
        Self::uniform(amount, amount)
    }

    pub(super) fn uniform(min: u64, max: u64) -> Self {
        Self::weighted(&[((min, max), 1.0)])
    }

    /// Inclusive ranges with their weights, whose sum is positive.
    pub(super) fn weighted(ranges: &[((u64, u64), f64)]) -> Self {
        let (total, mut sum) = (ranges.iter().map(|(_, weight)| weight).sum::<f64>(), 0.0);
        let buckets = ranges.iter().map(|&((min, max), weight)| {
            let bucket = Bucket { min, max, share: weight / total, before: sum };
            sum += bucket.share;
            bucket
        });
        Self { buckets: buckets.collect(), terms: 1 }
    }

    /// Amounts from `min` to `max`, in proportion to a density.
    pub(super) fn curve(min: u64, max: u64, density: impl Fn(f64) -> f64) -> Self {
        let weigh = |(from, to): (u64, u64)| {
            ((from, to), density(real(from).midpoint(real(to))) * (real(to - from) + 1.0))
        };
        Self::weighted(&growing_ranges(min, max).map(weigh).collect::<Vec<_>>())
    }

    /// The sum of so many draws.
    pub(super) fn times(self, terms: u64) -> Self {
        Self { terms, ..self }
    }

    /// A fixed amount takes no random number.
    pub(super) fn draw(&self, random: &mut Random) -> u64 {
        match &self.buckets[..] {
            [only] if only.min == only.max => only.min * self.terms,
            _ => (0..self.terms).map(|_| self.at(random.fraction())).sum(),
        }
    }

    /// The draw that a fraction in `[0, 1)` stands for.
    pub(super) fn at(&self, fraction: f64) -> u64 {
        let index = self.buckets.partition_point(|bucket| bucket.before <= fraction) - 1;
        let Bucket { min, max, share, before } = self.buckets[index];
        min + whole((fraction - before) / share * (real(max - min) + 1.0)).min(max - min)
    }

    pub(super) fn min(&self) -> u64 {
        self.buckets.iter().map(|it| it.min).min().unwrap_or(0).saturating_mul(self.terms)
    }

    pub(super) fn max(&self) -> u64 {
        self.buckets.iter().map(|it| it.max).max().unwrap_or(0).saturating_mul(self.terms)
    }

    pub(super) fn mean(&self) -> f64 {
        self.mean_of(|amount| amount) * real(self.terms)
    }

    /// The mean of a function of one draw, taken at the middle of each bucket.
    pub(super) fn mean_of(&self, function: impl Fn(f64) -> f64) -> f64 {
        self.buckets.iter().map(|it| it.share * function(real(it.min).midpoint(real(it.max)))).sum()
    }

    /// The number if it is fixed, or else a description.
    pub(super) fn json(&self) -> Value {
        if self.min() == self.max() { self.min().into() } else { self.text().into() }
    }

    pub(super) fn text(&self) -> String {
        match (self.min(), self.max()) {
            (min, max) if min == max => min.to_string(),
            (min, max) => format!("{min} to {max}, mean {:.1}", self.mean()),
        }
    }
}

fn growing_ranges(min: u64, max: u64) -> impl Iterator<Item = (u64, u64)> {
    let from =
        move |start: u64| (start, start.saturating_add((start - min) / BUCKET_PARTS).min(max));
    std::iter::successors(Some(from(min)), move |&(_, end)| (end < max).then(|| from(end + 1)))
}

/// Checks that shares add up to 1 or to 100. Returns the positive ones as fractions.
pub(super) fn fractions<T>(shares: Vec<(T, f64)>) -> anyhow::Result<Vec<(T, f64)>> {
    let total = shares.iter().fold(0.0, |total, (_, share)| total + share);
    ensure!(
        [1.0, 100.0].iter().any(|full| (total / full - 1.0_f64).abs() < ROUNDING_MAX),
        "the shares add up to {}, not to 1 or 100",
        (total * 1e6).round() / 1e6
    );
    Ok(shares.into_iter().filter(|it| it.1 > 0.0).map(|(it, share)| (it, share / total)).collect())
}
