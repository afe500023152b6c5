//! Finds the steps of an open loop whose latencies say more about the client or the host than
//! about the stores.
//!
//! Calls are due evenly, so whatever stops a process for 1 % of the time delays 1 % of the calls. A
//! closed loop makes no calls meanwhile, and its p99 does not show that.

use super::outcome::Tally;
use super::stores::STOLEN_SHARE_MIN;
use crate::reports::{all, has_enough};
use std::time::Duration;

/// The kernel counts stolen time in steps of 10 ms, so less than this may be one short theft.
const STOLEN_MIN: Duration = Duration::from_millis(20);

/// A sentence for each cause that has decided a percentile of some steps.
pub(super) fn warnings(steps: &[Tally]) -> Vec<String> {
    // The probes of a search overload the client on purpose.
    let steps = steps.iter().filter(|step| step.is_kept.is_none() || step.is_confirmation);
    let warn = |explain: fn(&Tally) -> Option<String>| {
        let mut found = steps.clone().filter_map(explain);
        let first = found.next()?;
        Some(match found.count() {
            0 => first,
            others => format!("{first} The same holds for {others} more of the rates."),
        })
    };
    [warn(lateness), warn(stolen)].into_iter().flatten().collect()
}

/// The p99 of the answered calls in nanoseconds, if the step is an open loop and has enough calls.
fn p99(step: &Tally) -> Option<u64> {
    let calls = all(&step.latencies);
    let has_p99 = step.lateness.is_some() && has_enough(calls.len(), "p99");
    has_p99.then(|| calls.value_at_quantile(0.99))
}

fn at_rate(step: &Tally) -> String {
    step.rate.map_or_default(|rate| format!(" at {rate}/s"))
}

fn lateness(step: &Tally) -> Option<String> {
    step.attribution(None).warning(&at_rate(step))
}

fn stolen(step: &Tally) -> Option<String> {
    let latency = Duration::from_nanos(p99(step)?);
    let time = step.planned_length().mul_f64(step.stolen);
    // No call waits for the host longer than all thefts together last.
    (step.stolen >= STOLEN_SHARE_MIN && time >= STOLEN_MIN.max(latency / 2)).then(|| {
        format!(
            "The host stole {:.1}% of the processors' time{}, which is enough to decide the p99.",
            step.stolen * 100.0,
            at_rate(step)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::histogram;

    /// Ten seconds of an open loop, of whose 100 calls two are slow.
    fn step(latency_ms: u64, service_ms: u64) -> Tally {
        let mut step = Tally::default();
        step.rate = Some(10);
        step.end = Duration::from_secs(10);
        step.lateness = Some(histogram());
        for (tag, slow_ms) in [("read", latency_ms), ("read.service", service_ms)] {
            let mut times = histogram();
            times.record_n(100_000, 98).unwrap();
            times.record_n(slow_ms * 1_000_000, 2).unwrap();
            step.latencies.insert(tag.to_owned(), times);
        }
        step
    }

    #[test]
    fn lateness_is_named_unless_the_stores_have_caused_it() {
        let said = warnings(&[step(5, 4), step(150, 3), step(150, 3)]).concat();
        assert!(said.contains("lateness decides the p99 at 10/s") && said.contains("1 more"));
        let mut held = [step(150, 3)];
        held[0].held = Duration::from_secs(1);
        assert_eq!(warnings(&held), [] as [String; 0]);
        held[0].client.busy = 1.0;
        assert_eq!(warnings(&held).len(), 1);
    }

    #[test]
    fn stolen_time_is_named_from_one_percent_on_if_it_can_explain_the_p99() {
        for (share, p99_ms, is_named) in [(0.005, 15, false), (0.02, 15, true), (0.02, 900, false)]
        {
            let mut step = step(p99_ms, p99_ms);
            step.stolen = share;
            assert_eq!(warnings(&[step]).concat().contains("stole 2.0%"), is_named);
        }
    }
}
