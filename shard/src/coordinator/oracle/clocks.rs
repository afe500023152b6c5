//! The cluster's time, on the core that leads the system region. The rules are those of
//! [`Timekeeper`]; this module gives it readings, logs its events, and answers questions from it.

use super::{LoadedOracle, spans_of};
use crate::coordinator::{Coordinator, SystemRegion, monotonic, wall_time};
use pinion_capnp::admin::StoreClock;
use pinion_capnp::txn::{ClockJump, ClockReport};
use pinion_scheduler::timekeeper::{AgeError, ClockEvent, JUMP_MS_MIN, Jump, Timekeeper};
use pinion_scheduler::timeline::Timeline;
use pinion_types::{Refusal, StoreId, Timestamp, Uptime, WallTime};
use std::time::Duration;

/// An idle oracle writes its record at the first report after this time. Otherwise the next oracle
/// would take the idle time for a jump of the clocks.
const IDLE_MS_MAX: u64 = 5000;
/// Retry delay while a new oracle has not heard the stores' clocks.
const RETRY_AFTER: Duration = Duration::from_millis(50);

impl<R: SystemRegion> Coordinator<R> {
    /// Looks at the oracle of this term, with its timeline up to date. `None` if it has not begun.
    pub(super) fn with_oracle<T>(&self, look: impl FnOnce(&mut LoadedOracle) -> T) -> Option<T> {
        let mut loaded = self.oracle.loaded.borrow_mut();
        let loaded = loaded.as_mut()?;
        loaded.keeper.advance(&loaded.oracle, monotonic());
        Some(look(loaded))
    }

    /// The time by which barriers end. `None` if the cluster has never issued a timestamp.
    pub(super) fn uptime(&self) -> Option<Uptime> {
        self.with_timeline(Timeline::uptime)
    }

    /// Looks at the timeline of this term's oracle, or else at the stored one.
    pub(super) fn with_timeline<T>(&self, look: impl Fn(&Timeline) -> T) -> Option<T> {
        let stored = || self.safe_points.with_stored_timeline(&look);
        self.with_oracle(|loaded| look(loaded.keeper.timeline())).or_else(stored)
    }

    /// Steers the oracle by the stores' wall clocks.
    pub(super) fn read_clocks(&self) {
        self.with_oracle(|loaded| {
            if let Some(time) = self.agreed_time() {
                loaded.keeper.read_clocks(&mut loaded.oracle, time, monotonic());
            }
            log_events(&mut loaded.keeper);
        });
    }

    /// Keeps the time while no client asks for timestamps. A cluster that has never issued one
    /// writes nothing, and neither does a store whose disk is full.
    pub(super) fn keep_time(&self) {
        self.read_clocks();
        self.log_far_off();
        let is_due = self.with_oracle(|LoadedOracle { oracle, keeper, ages_from_ms, .. }| {
            oracle.now_ms(monotonic()).saturating_sub(oracle.bound_ms()) > IDLE_MS_MAX
                || keeper.ages_from_ms() != *ages_from_ms
        });
        if is_due.unwrap_or_else(|| self.uptime().is_some())
            && !self.oracle.is_raising.get()
            && self.region.accepts_writes()
        {
            self.begin_raising();
        }
    }

    /// The timestamp of the state as it was `age` ago.
    pub(crate) async fn timestamp_ago(&self, age: Duration) -> Result<Timestamp, Refusal> {
        let latest = self.issue_timestamps(1).await?.first;
        if age.is_zero() {
            return Ok(latest);
        }
        self.read_clocks();
        match self.with_oracle(|loaded| loaded.keeper.ms_ago(age)) {
            Some(Ok(then_ms)) => {
                let record = self.with_oracle(|loaded| loaded.record.clone());
                Ok(spans_of(record.as_deref(), self.cluster())?.at(then_ms).min(latest))
            }
            Some(Err(AgeError::InDoubt)) => Err(Refusal::invalid(format!(
                "the cluster cannot tell which state is {age:?} old: since then it was down for \
                 long, or its clocks were set; give a smaller age, or a timestamp"
            ))),
            Some(Err(AgeError::NotYet)) | None => {
                Err(Refusal::ServerBusy { retry_after: RETRY_AFTER })
            }
        }
    }

    /// Recent jumps, and the clocks that are far off.
    pub(crate) async fn clock_report(&self) -> Result<ClockReport, Refusal> {
        self.load_safe_points().await?;
        if self.with_oracle(|_| ()).is_none() && self.uptime().is_some() {
            self.raise_timestamp_bound().await?;
        }
        self.read_clocks();
        let mut report = ClockReport::default();
        self.with_oracle(|LoadedOracle { keeper, .. }| {
            report.jumps = keeper.jumps().iter().map(|jump| describe(*jump, keeper)).collect();
        });
        report.offsets = self.far_off();
        Ok(report)
    }

    /// The clocks that are far from the oracle's time or, without an oracle, from most others.
    fn far_off(&self) -> Vec<StoreClock> {
        let now_ms = self.oracle_ms().or_else(|| Some(self.agreed_time()?.ms()));
        let offsets = now_ms.into_iter().flat_map(|now_ms| self.offsets(now_ms));
        offsets.filter(|clock| clock.ahead_ms.unsigned_abs() > JUMP_MS_MIN).collect()
    }

    fn log_far_off(&self) {
        let clocks = self.far_off();
        let logged = self.oracle.far_off.replace(clocks.iter().map(|it| it.store).collect());
        for StoreClock { store, ahead_ms } in clocks {
            if !logged.contains(&store) {
                let seconds = ahead_ms / 1000;
                log::warn!("the clock of store {store} is {seconds:+} s from the cluster's time");
            }
        }
    }

    /// How far each store's clock is ahead of `now_ms`.
    pub(super) fn offsets(&self, now_ms: u64) -> Vec<StoreClock> {
        let (mut clocks, now) = (self.carryover.clocks.borrow_mut(), monotonic());
        clocks.hear(self.store(), wall_time(), now);
        let clock = |(store, clock): (StoreId, WallTime)| StoreClock {
            store,
            ahead_ms: i64::try_from(i128::from(clock.ms()) - i128::from(now_ms))
                .unwrap_or(i64::MAX),
        };
        clocks.at(now).map(clock).collect()
    }
}

fn describe(Jump { by_ms, uptime, is_at_start }: Jump, keeper: &Timekeeper) -> ClockJump {
    ClockJump { by_ms, ago_ms: keeper.uptime().ms().saturating_sub(uptime.ms()), is_at_start }
}

fn log_events(keeper: &mut Timekeeper) {
    for event in keeper.take_events() {
        match event {
            ClockEvent::Jumped(jump) => {
                let jump = describe(jump, keeper);
                log::warn!("{jump}; holds and the retention do not count that time");
            }
            ClockEvent::Followed(by_ms) => {
                log::warn!("timestamps follow the clocks forward by {} s", by_ms / 1000);
            }
        }
    }
}
