//! Rates and percentiles, from the counters that `/metrics` has as `pinion_call_seconds`.

use super::model::{Percentiles, float};
use pinion_client::{CallTimes, StoreLoad};
use std::collections::BTreeMap;
use std::time::Duration;

/// Calls during some time.
#[derive(Default)]
pub(super) struct Calls {
    pub(super) rate: f64,
    /// By the start and the end of their bucket. The last bucket ends where it starts.
    counts: BTreeMap<(Duration, Duration), u64>,
}

/// Calls by the name of their kind.
pub(super) type ByKind = BTreeMap<String, Calls>;

impl Calls {
    pub(super) fn sum<'a>(parts: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut sum = Self::default();
        for part in parts {
            sum.add(part);
        }
        sum
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.rate += other.rate;
        for (bucket, count) in &other.counts {
            *self.counts.entry(*bucket).or_default() += count;
        }
    }

    /// Adds the calls between two readings of a histogram, which are `time` apart. Returns `None`
    /// if a count has fallen.
    pub(super) fn add_between(
        &mut self,
        [before, after]: [&CallTimes; 2],
        bucket_ends: &[Duration],
        time: Duration,
    ) -> Option<()> {
        let mut start = Duration::ZERO;
        for (bucket, (before, after)) in before.buckets.iter().zip(&after.buckets).enumerate() {
            let end = bucket_ends.get(bucket).copied().unwrap_or(start);
            if let count @ 1.. = after.checked_sub(*before)? {
                self.rate += float(count) / time.as_secs_f64();
                *self.counts.entry((start, end)).or_default() += count;
            }
            start = end;
        }
        Some(())
    }

    /// `None` without calls.
    pub(super) fn latency_us(&self) -> Option<Percentiles> {
        let [p50, p99, p999] = [0.5, 0.99, 0.999].map(|quantile| self.quantile_us(quantile));
        Some(Percentiles { p50: p50?, p99: p99?, p999: p999? })
    }

    /// Interpolates within a bucket, as `histogram_quantile` of Prometheus does.
    fn quantile_us(&self, quantile: f64) -> Option<f64> {
        let mut rank = quantile * float(self.counts.values().sum::<u64>());
        for ((start, end), &count) in &self.counts {
            if rank <= float(count) {
                let (start, end) = (start.as_secs_f64(), end.as_secs_f64());
                return Some(1e6 * (start + (end - start) * rank / float(count)));
            }
            rank -= float(count);
        }
        None
    }
}

/// The calls of a store between two of its answers, without the cores that have stalled in either.
/// `None` if the store has restarted.
pub(super) fn between(earlier: &StoreLoad, later: &StoreLoad) -> Option<ByKind> {
    let time = time_between(earlier, later)?;
    let cores = earlier.cores.iter().zip(&later.cores);
    let mut kinds = ByKind::new();
    for (before, after) in cores.flat_map(|(before, after)| before.calls.iter().zip(&after.calls)) {
        let calls = kinds.entry(after.call.clone()).or_default();
        calls.add_between([before, after], &later.bucket_ends, time)?;
    }
    Some(kinds)
}

/// The time between two answers of a store. `None` if it has restarted.
pub(super) fn time_between(earlier: &StoreLoad, later: &StoreLoad) -> Option<Duration> {
    later.uptime.checked_sub(earlier.uptime).filter(|time| !time.is_zero())
}

/// Whether calls of this kind only read.
pub(super) fn is_read(kind: &str) -> bool {
    matches!(kind, "raw_get" | "raw_scan" | "txn_read" | "forwarded_txn_read")
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_client::CoreLoad;

    /// A core without buckets has stalled.
    fn answer(uptime_seconds: u64, cores: &[Option<[u64; 3]>]) -> StoreLoad {
        let mut load = StoreLoad::default();
        load.uptime = Duration::from_secs(uptime_seconds);
        load.bucket_ends = [1, 2].map(Duration::from_secs).into();
        for buckets in cores {
            let (mut core, mut times) = (CoreLoad::default(), CallTimes::default());
            times.buckets.extend(buckets.iter().flatten());
            core.calls.extend(buckets.map(|_| times));
            load.cores.push(core);
        }
        load
    }

    #[test]
    fn only_new_calls_count_and_a_core_that_returns_makes_no_spike() {
        let earlier = answer(10, &[Some([500, 0, 0]), None]);
        let later = answer(12, &[Some([510, 80, 10]), Some([9000, 0, 0])]);
        let calls = Calls::sum(between(&earlier, &later).unwrap().values());
        let latency = Percentiles { p50: 1.5e6, p99: 2e6, p999: 2e6 };
        assert_eq!((calls.rate, calls.latency_us()), (50.0, Some(latency)));
        assert_eq!(Calls::default().latency_us(), None);
    }

    #[test]
    fn a_restart_gives_no_rate() {
        let earlier = answer(2, &[Some([5, 0, 0])]);
        assert!(between(&earlier, &answer(1, &[Some([9, 0, 0])])).is_none());
        assert!(between(&earlier, &answer(3, &[Some([4, 0, 0])])).is_none());
    }
}
