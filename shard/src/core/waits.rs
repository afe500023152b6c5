//! What a call waits for while it is under way.
//!
//! [`Waits`] belongs to a call, not to a place in the code: [`Metrics::watch`] puts a call's own
//! into the core whenever the call runs, and whatever the call waits for is noted there. So nothing
//! has to be passed on through the functions that serve it. When a call goes to another core, what
//! it waited for there comes back with its answer.

use crate::core::metrics::Metrics;
use crate::replica::{EntryTimes, ProposalResult};
use pinion_capnp_server::CallerId;
use pinion_runtime::{Instant, now};
use pinion_types::{Outcome, RegionId};
use std::cell::Cell;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

/// What a call may wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Until other transactions have released a lock.
    Lock,
    /// A read: until it is sure that this store still leads the region, or has new enough data.
    Confirm,
    /// A raw read: until it has what is not in memory. A scan: until it has all.
    Read,
    /// A write: until the core proposes it, with all others that have come by then.
    Queue,
    /// A write: until this store has it on disk.
    LogWrite,
    /// A write: until most replicas have it on disk.
    Replicate,
    /// A write: until it is applied, and its answer is ready.
    Apply,
}

impl Stage {
    pub(crate) const ALL: [(Self, &'static str); 7] = [
        (Self::Lock, "lock"),
        (Self::Confirm, "confirm"),
        (Self::Read, "read"),
        (Self::Queue, "queue"),
        (Self::LogWrite, "log_write"),
        (Self::Replicate, "replicate"),
        (Self::Apply, "apply"),
    ];
}

/// What a call has waited for so far.
#[derive(Clone, Copy, Debug, Default)]
pub struct Waits {
    region: RegionId,
    pub(super) caller: CallerId,
    /// Whether the gateway has passed the call on.
    is_forwarded: bool,
    /// When the call came to this core.
    since: Instant,
    /// When the last thing that it has written began to be applied.
    applying_since: Option<Instant>,
    nanos: [u64; Stage::ALL.len()],
}

impl Waits {
    /// The waits of a call for this region that has not waited.
    pub(crate) fn in_region(region: RegionId) -> Self {
        Self { region, ..Self::default() }
    }

    /// The waits of a call that the gateway has passed on.
    pub(crate) fn forwarded(region: RegionId) -> Self {
        Self { region, is_forwarded: true, ..Self::default() }
    }

    /// These waits of a call of this connection.
    #[inline]
    pub(crate) fn by(self, caller: CallerId) -> Self {
        Self { caller, ..self }
    }

    pub(super) fn region(&self) -> RegionId {
        self.region
    }

    /// The waits of a write that came at `since`, and has waited only for its entry.
    pub(crate) fn for_entry(region: RegionId, since: Instant, times: Option<&EntryTimes>) -> Self {
        let mut waits = Self { region, since, ..Self::default() };
        if let Some(times) = times {
            waits.add_entry(times);
        }
        waits
    }

    /// These waits of a call for `region` that came at `since`. It has spent the rest of its time
    /// in `stage`.
    pub(crate) fn ending_with(mut self, stage: Stage, region: RegionId, since: Instant) -> Self {
        let before = Duration::from_nanos(self.nanos.iter().sum());
        self.region = region;
        self.add(stage, now().since(since + before));
        self
    }

    fn add(&mut self, stage: Stage, time: Duration) {
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let sum = &mut self.nanos[stage as usize];
        *sum = sum.saturating_add(nanos);
    }

    /// The call has waited for an entry.
    fn add_entry(&mut self, times: &EntryTimes) {
        let durable = times.durable.unwrap_or(times.applying).min(times.applying);
        // What the call waited for before was not this.
        let before = Duration::from_nanos(self.nanos.iter().sum());
        self.add(Stage::Queue, times.taken.since(self.since + before));
        self.add(Stage::LogWrite, durable.since(times.taken));
        self.add(Stage::Replicate, times.applying.since(durable));
        self.applying_since = Some(times.applying);
    }

    /// The call has its answer.
    pub(crate) fn end(&mut self, at: Instant) {
        if let Some(since) = self.applying_since.take() {
            self.add(Stage::Apply, at.since(since));
        }
    }

    /// How long the call waited for each stage, without those that it had not.
    pub(crate) fn stages(&self) -> impl Iterator<Item = (Stage, u64)> {
        let all = Stage::ALL.into_iter().zip(self.nanos);
        all.filter(|(_, nanos)| *nanos > 0).map(|((stage, _), nanos)| (stage, nanos))
    }
}

/// The stages of a call that took so long, for the log. The rest is its core's work, for this call
/// and for others meanwhile, and waiting for memory. For a forwarded call it is the wait for the
/// leader.
pub(super) struct SlowStages<'a>(pub(super) &'a Waits, pub(super) Duration);

impl fmt::Display for SlowStages<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest = self.1;
        for (stage, nanos) in self.0.stages() {
            let time = Duration::from_nanos(nanos);
            write!(f, "{} {time:.1?}, ", Stage::ALL[stage as usize].1)?;
            rest = rest.saturating_sub(time);
        }
        let name = if self.0.is_forwarded { "forward" } else { "rest" };
        write!(f, "{name} {rest:.1?}")
    }
}

/// What a core knows of the call that it runs at the moment.
#[derive(Debug, Default)]
pub(super) struct Watching {
    present: Cell<Waits>,
}

impl Metrics {
    /// Runs a call that came to this core at `since`, and says what it waited for.
    pub async fn watch<T>(
        &self,
        since: Instant,
        call: Pin<&mut impl Future<Output = T>>,
    ) -> (T, Waits) {
        // Without `dyn`, all calls are compiled in the unit of `poll_fn`, again after each edit.
        let mut call: Pin<&mut dyn Future<Output = T>> = call;
        let mut waits = Waits { since, ..Waits::default() };
        let answer = poll_fn(|context| {
            let others = self.watching.present.replace(waits);
            let polled = call.as_mut().poll(context);
            waits = self.watching.present.replace(others);
            polled
        });
        (answer.await, waits)
    }

    fn change(&self, change: impl FnOnce(&mut Waits)) {
        let mut waits = self.watching.present.get();
        change(&mut waits);
        self.watching.present.set(waits);
    }

    /// The present call is for this region.
    pub(crate) fn is_for(&self, region: RegionId) {
        self.change(|waits| waits.region = region);
    }

    /// The gateway has passed the present call on to the leader of this region.
    pub(crate) fn is_forwarded_to(&self, region: RegionId) {
        self.change(|waits| (waits.region, waits.is_forwarded) = (region, true));
    }

    /// Does what the present call waits for.
    pub(crate) async fn wait<T>(&self, stage: Stage, what: impl Future<Output = T>) -> T {
        let begun = now();
        let done = what.await;
        self.has_waited(stage, begun);
        done
    }

    /// The present call has waited since `begun`.
    pub(crate) fn has_waited(&self, stage: Stage, begun: Instant) {
        self.change(|waits| waits.add(stage, begun.elapsed()));
    }

    /// The present call has waited for a proposal.
    pub(crate) fn proposed(&self, ProposalResult { outcome, times }: ProposalResult) -> Outcome {
        if let Some(times) = times {
            self.change(|waits| waits.add_entry(&times));
        }
        outcome
    }

    /// The present call has waited on another core, too.
    pub(crate) fn waited_elsewhere(&self, there: &Waits) {
        self.change(|waits| {
            if there.region != RegionId::default() {
                waits.region = there.region;
            }
            for (stage, nanos) in there.stages() {
                waits.add(stage, Duration::from_nanos(nanos));
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_runtime::sim::{Config, run};
    use pinion_runtime::sleep;
    use std::pin::pin;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn each_call_has_its_own_waits_though_calls_run_in_turn() {
        run(Config::new(1), |simulation| {
            simulation.block_on(async {
                let metrics = Metrics::default();
                let call = async |region: u64, times: u32| {
                    metrics.is_for(RegionId(region));
                    for _ in 0..times {
                        metrics.wait(Stage::Read, sleep(MS)).await;
                    }
                };
                let watch = async |region, times| {
                    let call = pin!(call(region, times));
                    metrics.watch(now(), call).await.1
                };
                let (one, two) = futures_util::join!(watch(1, 2), watch(2, 9));
                for (waits, region, times) in [(one, 1, 2), (two, 2, 9)] {
                    let stages: Vec<_> = waits.stages().collect();
                    assert_eq!((waits.region, stages.len()), (RegionId(region), 1));
                    let waited = Duration::from_nanos(stages[0].1);
                    assert!(waited >= MS * times && waited < MS * (times + 1), "{waited:?}");
                }
            });
        });
    }

    #[test]
    fn the_stages_of_a_write_add_up_to_its_time() {
        let at = |ms: u32| Instant::from_nanos(u64::from(ms) * 1_000_000);
        let metrics = Metrics::default();
        let times = EntryTimes { taken: at(3), durable: Some(at(10)), applying: at(30) };
        metrics.change(|waits| waits.since = at(1));
        metrics.proposed(ProposalResult { outcome: Outcome::Done, times: Some(times) });
        let mut waits = metrics.watching.present.get();
        waits.end(at(31));
        assert_eq!(
            SlowStages(&waits, 32 * MS).to_string(),
            "queue 2.0ms, log_write 7.0ms, replicate 20.0ms, apply 1.0ms, rest 2.0ms"
        );
    }
}
