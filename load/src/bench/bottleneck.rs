//! The processor time of client and stores, and which part limited a step.

use super::outcome::Tally;
use super::real;
use crate::reports::{FAILED, SATURATED};
use pinion_runtime::usage::{Usage, UsageMeter};
use pinion_runtime::{Instant, now, sleep, spawn};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

/// A client that waits for a processor for this share of the time is on a full machine.
const CROWDED: f64 = 0.2;
/// A step is behind if it held calls back, or ran over, for one part in so many of its time.
const BEHIND_PARTS: u32 = 10;
/// A busy client that sends most calls so late has a backlog, even if it reaches the rate.
const BACKLOG_MIN: Duration = Duration::from_millis(1);

/// The client's load in a step.
#[derive(Clone, Copy, Default)]
pub(super) struct ClientUsage {
    /// Of all threads that make calls.
    processor: Duration,
    /// The largest share of the time that one thread ran.
    pub(super) busy: f64,
    /// The largest share of the time that one thread waited for a processor.
    waiting: f64,
}

impl ClientUsage {
    pub(super) fn add(&mut self, other: Self) {
        self.processor += other.processor;
        self.busy = self.busy.max(other.busy);
        self.waiting = self.waiting.max(other.waiting);
    }
}

/// Reads this thread's clocks at the start of each step.
#[derive(Clone)]
pub(super) struct Sampler(Rc<RefCell<(UsageMeter, Vec<Usage>)>>);

impl Sampler {
    pub(super) fn start(starts: Vec<Instant>) -> Self {
        let sampler = Self(Rc::new(RefCell::new((UsageMeter::begin(), Vec::new()))));
        let shared = sampler.clone();
        drop(spawn(async move {
            for start in starts {
                sleep(start.since(now())).await;
                shared.read();
            }
        }));
        sampler
    }

    /// The usage of each step that has begun.
    pub(super) fn finish(self) -> Vec<ClientUsage> {
        self.read();
        let usage = |&Usage { elapsed, busy, processor, .. }: &Usage| {
            let share = |time: Duration| time.div_duration_f64(elapsed).min(1.0);
            let waiting = share(busy.saturating_sub(processor));
            ClientUsage { processor, busy: share(processor), waiting }
        };
        // The first reading covers the time before the first step.
        self.0.borrow().1.iter().skip(1).map(usage).collect()
    }

    fn read(&self) {
        let (meter, readings) = &mut *self.0.borrow_mut();
        readings.push(meter.read(0));
    }
}

/// The `processor` of a step. `grows` says that the calls in flight were free to grow.
pub(super) fn json(step: &Tally, grows: bool) -> Value {
    let each = |time: Duration| {
        (step.operations > 0).then(|| time.as_secs_f64() * 1e6 / real(step.operations))
    };
    let (limit, advice) = limit(step, grows);
    json!({
        "client_us_per_operation": each(step.client.processor),
        "stores_us_per_operation": step.stores.and_then(|stores| each(stores.processor)),
        "client_busy": step.client.busy,
        "stores_busy": step.stores.map(|stores| stores.busiest_core),
        "limit": limit,
        "advice": advice,
    })
}

/// Whether a step of an open loop did not keep its pace.
pub(super) fn is_behind(step: &Tally) -> bool {
    let planned = step.end.saturating_sub(step.start);
    let overrun = step.length().saturating_sub(planned);

    step.missed > 0 || step.held.max(overrun).max(median_lateness(step)) > planned / BEHIND_PARTS
}

fn median_lateness(step: &Tally) -> Duration {
    Duration::from_nanos(step.lateness.as_ref().map_or(0, |it| it.value_at_quantile(0.5)))
}

/// The part that limited a step, as a word and as a sentence.
pub(super) fn limit(step: &Tally, grows: bool) -> (&'static str, &'static str) {
    let ClientUsage { busy, waiting, .. } = step.client;
    let (core, disk) = step.stores.map_or((0.0, 0.0), |it| (it.busiest_core, it.busiest_disk));
    let is_closed = step.lateness.is_none();
    let is_behind =
        is_closed || is_behind(step) || (busy >= SATURATED && median_lateness(step) > BACKLOG_MIN);
    if step.latencies.contains_key(FAILED) {
        ("stores", "The stores refused calls, or did not answer them in time.")
    } else if !is_behind && step.is_kept != Some(false) {
        let crowded =
            "The rate was kept, but latencies include the client's waits for a processor.";
        ("none", if waiting >= CROWDED { crowded } else { "The rate was kept." })
    } else if busy >= SATURATED.max(core) {
        ("client", "A thread of the client was always busy: raise --threads.")
    } else if waiting >= CROWDED && busy + waiting >= SATURATED {
        ("machine", "The client waited for a processor: give it processors of its own.")
    } else if core >= SATURATED {
        ("stores", "A core of the stores was always busy.")
    } else if is_behind && !grows && (is_closed || !step.held.is_zero()) {
        ("calls-in-flight", "The client waited for answers: raise --depth, or give only --rate.")
    } else if disk >= SATURATED {
        ("disk", "A disk of the stores was always busy.")
    } else if waiting >= CROWDED {
        ("machine", "The client waited for a processor: give it processors of its own.")
    } else if is_behind {
        ("stores", "The client had time to spare, and the stores did not answer fast enough.")
    } else {
        ("none", "The rate was kept, and no processor or disk was always busy.")
    }
}

#[cfg(test)]
mod tests {
    use super::super::stores::Usage;
    use super::*;

    #[test]
    fn a_busy_client_that_sends_most_calls_late_is_the_limit_of_a_rate_that_it_reaches() {
        let mut step = Tally::default();
        (step.end, step.client.busy) = (Duration::from_secs(2), 0.99);
        step.lateness.insert(crate::reports::histogram()).record(4_000_000).unwrap();
        assert_eq!(limit(&step, true).0, "client");
    }

    #[test]
    fn the_saturated_part_is_the_limit_of_a_missed_rate() {
        for (missed, [busy, waiting, busiest_core, busiest_disk], grows, expected) in [
            (0, [0.9, 0.0, 0.5, 1.0], true, "none"),
            (9, [0.99, 0.0, 0.9, 0.0], true, "client"),
            (9, [0.5, 0.0, 0.95, 1.0], false, "stores"),
            (9, [0.5, 0.45, 0.9, 0.0], true, "machine"),
            (9, [0.2, 0.0, 0.3, 1.0], false, "calls-in-flight"),
            (9, [0.2, 0.0, 0.3, 1.0], true, "disk"),
            (9, [0.1, 0.0, 0.1, 0.1], true, "stores"),
        ] {
            let (mut step, processor) = (Tally::default(), Duration::ZERO);
            (step.missed, step.held) = (missed, Duration::from_secs(missed));
            step.lateness = Some(crate::reports::histogram());
            step.client = ClientUsage { processor, busy, waiting };
            step.stores = Some(Usage { processor, busiest_core, busiest_disk });
            assert_eq!(limit(&step, grows).0, expected);
            step.latencies.insert(FAILED.to_owned(), crate::reports::histogram());
            assert_eq!(limit(&step, grows).0, "stores");
        }
    }
}
