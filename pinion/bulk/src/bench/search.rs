//! `--find-rate`: the highest rate that keeps a limit.
//!
//! Noise can make a good rate fail, but it cannot make a bad rate pass. So the search trusts only
//! the probes that pass. It tries multiples of the best rate so far, a smaller one after each
//! failure, and then the larger ones again. A bisection would never recover from one hiccup.
//!
//! A short probe may be lucky, and may see no flush. So only a rate that keeps the limit in a long
//! run is a result.

use super::bottleneck::is_behind;
use super::interrupt::or_signal;
use super::outcome::Outcome;
use super::phases::{Bench, NOT_MEASURED, Recording};
use super::plan::Plan;
use super::{real, say, whole};
use crate::reports::{Limit, Log};
use anyhow::{bail, ensure};
use pinion_console::exit;
use pinion_console::failure::Failure;
use pinion_runtime::{now, sleep};
use std::time::Duration;

/// How long each rate is measured by default.
pub(super) const PROBE: Duration = Duration::from_secs(2);
const PROBES_MAX: u32 = 26;
/// The search ends after so many failures in a row: two or more for each factor but the first.
const FAILURES_MAX: u32 = 10;
/// The multiples of the best rate. After the last one has failed, the second one follows.
const FACTORS: [f64; 5] = [2.0, 1.5, 1.22, 1.1, 1.05];
/// Calls of a probe below which the rate is not lowered: fewer have no 99th percentile.
const CALLS_MIN: u64 = 200;
/// The calls in flight of the closed loop that gives the first rate.
const FIRST_CALLS: usize = 50;
/// The warm-up before each probe is one part in so many of it.
const WARMUP_PARTS: u32 = 10;
/// The same for the pause in which the stores catch up after a probe that overloaded them.
const PAUSE_PARTS: u32 = 2;
/// No probe begins after the time of so many, or of so many default ones if those are longer.
const TIME_IN_PROBES_MAX: u32 = 20;
/// A confirmation lasts as long as so many probes.
const CONFIRMATION_PROBES: u32 = 10;
/// It is no longer than this, unless a probe is.
const CONFIRMATION_MAX: Duration = Duration::from_mins(5);
/// The shares of the best probe's rate that are confirmed, until one keeps the limit. The best of
/// many probes is at the very edge, so even the first share leaves a margin.
const CONFIRMED_SHARES: [f64; 6] = [0.8, 0.6, 0.4, 0.25, 0.12, 0.05];

pub(super) struct Search {
    limit: Limit,
    rates: Rates,
}

impl Search {
    /// If the plan has a search, runs the warm-up and a short closed loop that gives a first rate.
    pub(super) async fn prepare(bench: &mut Bench, plan: &Plan) -> anyhow::Result<Option<Self>> {
        let Some(limit) = plan.options.find_rate.clone() else { return Ok(None) };
        let mut closed = plan.clone();
        closed.options.duration = plan.options.duration.min(PROBE / 2);
        if !plan.options.given.has("depth") {
            closed.options.depth = FIRST_CALLS.div_ceil(plan.options.connections);
        }
        let outcome = bench.measure(&closed, Recording::default()).await?;
        ensure!(!outcome.is_interrupted, NOT_MEASURED);
        let all = outcome.whole();
        if limit.is_kept(&all.latencies).is_none() {
            if let Some((_, error)) = outcome.first_error {
                bail!("no rate can be measured: {error}");
            }
            let message = format!("the workload made no calls of the kind in '{}'", limit.text);
            bail!(Failure::new(exit::USAGE, message));
        }
        let lowest =
            real(CALLS_MIN * plan.options.batch as u64) / plan.options.duration.as_secs_f64();
        Ok(Some(Self { limit, rates: Rates::new(all.per_second(all.operations) / 2.0, lowest) }))
    }

    /// Returns all measurements as the steps of one outcome, and gives `plan` their rates.
    pub(super) async fn run(
        mut self,
        bench: &mut Bench,
        plan: &mut Plan,
        log: Option<Log>,
    ) -> anyhow::Result<Outcome> {
        let (origin, mut probe, mut all) = (now(), plan.clone(), Outcome::default());
        let length = plan.options.duration;
        probe.options.warmup = length / WARMUP_PARTS;
        let time_max = length.max(PROBE).saturating_mul(TIME_IN_PROBES_MAX);
        let mut shares = CONFIRMED_SHARES.into_iter();
        loop {
            let probed = self.rates.next().filter(|_| origin.elapsed() < time_max);
            let to_confirm = || Some(rounded(real(self.rates.best?) * shares.next()?));
            let Some(rate) = probed.or_else(to_confirm) else { break };
            let is_confirmation = probed.is_none();
            if is_confirmation {
                probe.options.duration =
                    length.saturating_mul(CONFIRMATION_PROBES).min(CONFIRMATION_MAX).max(length);
                say(format!("confirming {rate} operations/s for {:.0?}", probe.options.duration));
            }
            probe.options.rate = vec![rate];
            let log = log.as_ref().map(Log::try_clone).transpose()?;
            let outcome = bench.measure(&probe, Recording { log, origin: Some(origin) }).await?;
            let has_errors = !outcome.errors.is_empty();
            all.append(outcome);
            let Some(step) = all.steps.last_mut().filter(|_| !all.is_interrupted) else { break };
            let is_overloaded = has_errors || is_behind(step);
            let is_kept = !is_overloaded && self.limit.is_kept(&step.latencies) == Some(true);
            step.is_kept = Some(is_kept);
            step.is_confirmation = is_confirmation;
            let verb = if is_kept { "keep" } else { "do not keep" };
            let is_late = self.limit.is_broken_by_client(|tag| step.attribution(tag));
            let why = if is_late { ": the client was late" } else { "" };
            say(format!("{rate} operations/s {verb} {}{why}", self.limit.text));
            if !is_confirmation {
                self.rates.note(rate, is_kept);
            } else if is_kept {
                break;
            }
            if is_overloaded {
                or_signal(sleep(length / PAUSE_PARTS)).await;
            }
        }
        plan.options.rate = all.steps.iter().filter_map(|step| step.rate).collect();
        Ok(all)
    }
}

/// Three digits are more than a probe can tell.
fn rounded(rate: f64) -> u64 {
    let rate = whole(rate.ceil());
    let unit = 10_u64.pow(rate.ilog10().saturating_sub(2));
    rate / unit * unit
}

/// Chooses the rate of each probe.
#[derive(Default)]
struct Rates {
    first: f64,
    lowest: f64,
    best: Option<u64>,
    /// An index of [`FACTORS`].
    factor: usize,
    probes: u32,
    failures: u32,
}

impl Rates {
    fn new(first: f64, lowest: f64) -> Self {
        Self { first, lowest: lowest.min(first / 4.0).max(1.0), ..Self::default() }
    }

    fn next(&self) -> Option<u64> {
        let rate = match self.best {
            Some(best) => real(best) * FACTORS[self.factor],
            None => (self.first / real(1 << self.failures)).max(self.lowest),
        };
        (self.probes < PROBES_MAX && self.failures < FAILURES_MAX).then(|| rounded(rate))
    }

    fn note(&mut self, rate: u64, is_kept: bool) {
        self.probes += 1;
        if is_kept {
            // The failure of the larger factor may have been noise.
            self.factor = self.factor.saturating_sub(1);
            (self.best, self.failures) = (Some(rate), 0);
            return;
        }
        self.failures += 1;
        if self.best.is_some() {
            self.factor = self.factor % (FACTORS.len() - 1) + 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn search(mut is_kept: impl FnMut(u64) -> bool) -> Option<u64> {
        let mut rates = Rates::new(10_000.0, 100.0);
        while let Some(rate) = rates.next() {
            rates.note(rate, is_kept(rate));
        }
        rates.best
    }

    #[test]
    fn the_search_ends_near_the_highest_rate() {
        for highest in [150, 3000, 10_000, 64_000, 2_000_000] {
            let found = search(|rate| rate <= highest).unwrap();
            assert!((highest * 95 / 100..=highest).contains(&found), "{found} of {highest}");
        }
        assert_eq!(search(|_| false), None);
    }

    #[test]
    fn the_search_bears_a_hiccup_in_every_third_probe() {
        let mut random = fastrand::Rng::with_seed(1);
        let near = (0..1000).filter(|_| {
            let highest = random.u64(2000..100_000);
            search(|rate| rate <= highest && random.u8(..3) > 0) >= Some(highest * 8 / 10)
        });
        assert!(near.count() >= 980);
    }
}
