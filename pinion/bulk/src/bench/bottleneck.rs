//! The processor time of client and stores, and which part limited a step.

use super::outcome::Tally;
use super::plan::Plan;
use super::stores::THROTTLED_SHARE_MIN;
use super::{descriptors, real};
use crate::reports::{FAILED, SATURATED, SERVICE};
use hdrhistogram::Histogram;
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
/// A quota that throttles for this share of the time limits the rate, and not only the tail.
const THROTTLED: f64 = 0.1;
/// The order of keys limits a replay if it takes more than this share of the calls' time.
const ORDER_SHARE_MIN: f64 = 0.5;
/// An answer is a stall if it takes more than one part in so many of the greatest lateness.
const STALL_PARTS: u64 = 2;

/// A part that limits a step, as a word and as a sentence.
type Named = (&'static str, &'static str);

/// The client's load in a step.
#[derive(Clone, Copy, Default)]
pub(super) struct ClientUsage {
    /// Of all threads that make calls.
    processor: Duration,
    /// The largest share of the time that one thread ran.
    pub(super) busy: f64,
    /// The largest share of the time that one thread waited for a processor.
    waiting: f64,
    /// The share of the time in which a quota held the process back.
    pub(super) throttled: f64,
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
pub(super) struct ClockSampler(Rc<RefCell<(UsageMeter, Vec<Usage>)>>);

impl ClockSampler {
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
            ClientUsage { processor, busy: share(processor), waiting, throttled: 0.0 }
        };
        // The first reading covers the time before the first step.
        self.0.borrow().1.iter().skip(1).map(usage).collect()
    }

    fn read(&self) {
        let (meter, readings) = &mut *self.0.borrow_mut();
        readings.push(meter.read(0));
    }
}

/// The `processor` of a step.
pub(super) fn json(step: &Tally, plan: &Plan) -> Value {
    let each = |time: Duration| {
        (step.operations > 0).then(|| time.as_secs_f64() * 1e6 / real(step.operations))
    };
    let (limit, advice) = limit(step, plan);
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
    let planned = step.planned_length();
    let overrun = step.length().saturating_sub(planned);

    step.missed > 0 || step.held.max(overrun).max(median_lateness(step)) > planned / BEHIND_PARTS
}

fn median_lateness(step: &Tally) -> Duration {
    Duration::from_nanos(step.lateness.as_ref().map_or(0, |it| it.value_at_quantile(0.5)))
}

/// The share of their time that a trace's calls spent behind earlier calls of their keys.
pub(super) fn order_share(step: &Tally) -> f64 {
    let is_open = step.lateness.is_some();
    let calls = step.latencies.iter().filter(|(tag, _)| tag.ends_with(SERVICE) == is_open);
    let seconds: f64 = calls.map(|(_, it)| it.mean() * real(it.len()) / 1e9).sum();
    let waits = step.order_waits.as_secs_f64();
    // A service time lacks the wait, and the latency of a closed loop has it.
    waits / if is_open { seconds + waits } else { seconds.max(waits) }.max(f64::EPSILON)
}

/// The microseconds for which the stores held calls back by not answering earlier ones.
pub(super) fn held_by_stores_us(step: &Tally) -> u64 {
    let mut held = (step.held + step.inherited).saturating_add(step.order_waits);
    let load = step.client.busy + step.client.waiting;
    let longest = Duration::from_nanos(longest_service(step).unwrap_or(0));
    if load >= SATURATED && step.stores.is_none_or(|it| it.busiest_core < SATURATED) {
        // A saturated client reaches the bound on calls in flight by itself, because it reads
        // answers late. It has waited for the stores only while it was idle. The longest answer is
        // a floor for that time, since `load` may add the shares of different threads.
        held = held.min(step.length().mul_f64((1.0 - load).max(0.0)).max(longest));
    } else if held > step.planned_length() / BEHIND_PARTS {
        // The backlog may have begun in the warm-up, whose holds are not counted.
        held = held.max(Duration::from_nanos(step.lateness.as_ref().map_or(0, Histogram::max)));
    } else if !held.is_zero() {
        // So may a stall.
        held = held.max(longest);
    }
    u64::try_from(held.as_micros()).unwrap_or(u64::MAX)
}

fn longest_service(step: &Tally) -> Option<u64> {
    let services = step.latencies.iter().filter(|(tag, _)| tag.ends_with(SERVICE));
    services.map(|(_, it)| it.max()).max()
}

/// Whether one slow answer explains most of the backlog. A hot key's grows from many answers.
fn has_stalled(step: &Tally) -> bool {
    longest_service(step) > step.lateness.as_ref().map(|it| it.max() / STALL_PARTS)
}

/// The part that limited a step.
pub(super) fn limit(step: &Tally, plan: &Plan) -> Named {
    let resource = saturated(step, plan.grows());
    let stores = step.stores.unwrap_or_default();
    let is_limited = resource.0 != "none" || step.is_kept == Some(false);
    let throttled_min = if step.is_kept == Some(false) { THROTTLED_SHARE_MIN } else { THROTTLED };
    let threads = plan.options.threads;
    let is_held_in_order = order_share(step) > ORDER_SHARE_MIN && !has_stalled(step);
    if step.lacks_descriptors {
        ("descriptors", descriptors::ADVICE)
    } else if stores.throttled >= throttled_min {
        ("quota", "A processor quota throttled a store: raise or remove its CPU limit.")
    } else if step.client.throttled >= throttled_min {
        ("quota", "A processor quota throttled the client: raise or remove its CPU limit.")
    } else if !is_limited || step.latencies.contains_key(FAILED) {
        resource
    } else if is_held_in_order && stores.busiest_core < SATURATED {
        ("key-order", "The replay keeps each key's requests in order, so hot keys held it back.")
    } else if step.starved > step.length() / 2 {
        ("trace", "The client waited for the trace's lines, which one thread reads.")
    } else if threads > plan.processors && matches!(resource.0, "client" | "machine") {
        ("client", "The client has more threads than processors: lower --threads.")
    } else if threads == plan.processors && resource.0 == "client" {
        ("client", "The client was always busy, and has no processor for another thread.")
    } else {
        resource
    }
}

/// The limit as far as processors, disks and calls in flight show it. `grows` says that the calls
/// in flight were free to grow.
fn saturated(step: &Tally, grows: bool) -> Named {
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
        assert_eq!(saturated(&step, true).0, "client");
    }

    #[test]
    fn a_hold_counts_for_the_stores_unless_the_client_had_no_time_to_spare() {
        for (busy, waiting, busiest_core, held_us) in [
            (0.25, 0.25, 0.5, 8_000_000),
            (0.375, 0.5, 0.5, 1_000_000),
            (1.0, 0.0, 0.5, 2),
            (1.0, 0.0, 0.9, 8_000_000),
        ] {
            let mut step = Tally::default();
            step.end = Duration::from_secs(8);
            step.held = step.end;
            step.client = ClientUsage { busy, waiting, ..ClientUsage::default() };
            step.stores = Some(Usage { busiest_core, ..Usage::default() });
            let mut services = crate::reports::histogram();
            services.record(2000).unwrap();
            step.latencies.insert(format!("read{SERVICE}"), services);
            assert_eq!(held_by_stores_us(&step), held_us);
        }
    }

    #[test]
    fn a_backlog_or_a_stall_that_began_in_the_warm_up_counts_for_the_stores() {
        for (held_ms, seconds) in [(0, 0), (1, 3), (1000, 9)] {
            let mut step = Tally::default();
            step.end = Duration::from_secs(1);
            step.held = Duration::from_millis(held_ms);
            let mut services = crate::reports::histogram();
            step.lateness.insert(services.clone()).record(9_000_000_000).unwrap();
            services.record(3_000_000_000).unwrap();
            step.latencies.insert(format!("read{SERVICE}"), services);
            assert_eq!(held_by_stores_us(&step) / 1_000_000, seconds);
        }
    }

    #[test]
    fn quotas_and_the_tools_own_limits_are_named() {
        let mut plan = crate::bench::plan::tests::plan("raw --threads 4").unwrap();
        let mut advice = |processors, change: fn(&mut Tally)| {
            let mut step = Tally::default();
            change(&mut step);
            plan.processors = processors;
            limit(&step, &plan).1
        };
        assert!(advice(8, |it| it.client.busy = 1.0).contains("raise --threads"));
        assert!(advice(4, |it| it.client.busy = 1.0).contains("no processor for another"));
        assert!(advice(2, |it| it.client.waiting = 0.9).contains("lower --threads"));
        assert!(advice(8, |it| it.client.throttled = 0.5).contains("throttled the client"));
        assert!(
            advice(8, |it| it.stores.get_or_insert_default().throttled = 0.5).contains("store")
        );
        assert!(advice(8, |it| it.starved = Duration::MAX).contains("trace's lines"));
        assert!(advice(8, |it| it.order_waits = Duration::MAX).contains("in order"));
    }

    #[test]
    fn a_stall_of_the_stores_is_not_blamed_on_hot_keys() {
        let plan = crate::bench::plan::tests::plan("raw --rate 9").unwrap();
        for (service, expected) in [(10, "key-order"), (1000, "stores")] {
            let (mut step, mut calls) = (Tally::default(), crate::reports::histogram());
            (step.missed, step.order_waits) = (1, Duration::MAX);
            step.lateness.insert(calls.clone()).record(1000).unwrap();
            calls.record(service).unwrap();
            step.latencies.insert(format!("update{SERVICE}"), calls);
            assert_eq!(limit(&step, &plan).0, expected);
        }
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
            step.client = ClientUsage { processor, busy, waiting, throttled: 0.0 };
            step.stores = Some(Usage { processor, busiest_core, busiest_disk, throttled: 0.0 });
            assert_eq!(saturated(&step, grows).0, expected);
            step.latencies.insert(FAILED.to_owned(), crate::reports::histogram());
            assert_eq!(saturated(&step, grows).0, "stores");
        }
    }
}
