//! The cluster's time, on the core that leads the system region. The rules are those of
//! [`Timekeeper`]; this module gives it readings, logs its events, and answers questions from it.

use crate::coordinator::oracle::{monotonic, spans_of, wall_ms};
use crate::core::Shard;
use crate::core::timestamps::PresentOracle;
use crate::replica::Peer;
use pinion_capnp::admin::StoreClock;
use pinion_capnp::txn::{ClockJump, ClockReport};
use pinion_scheduler::timekeeper::{AgeError, ClockEvent, JUMP_MS_MIN, Jump, Timekeeper};
use pinion_types::{Refusal, StoreId, Timestamp};
use std::rc::Rc;
use std::time::Duration;

/// An idle oracle writes its record at the first report after this time. Otherwise the next oracle
/// would take the idle time for a jump of the clocks.
const IDLE_MS_MAX: u64 = 5000;
/// Retry delay while a new oracle has not heard the stores' clocks.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// The cluster's time, as the leader of the system region knows it.
pub(crate) struct ClusterClock<'a> {
    shard: &'a Shard,
    peer: &'a Rc<Peer>,
}

impl<'a> ClusterClock<'a> {
    /// `peer` leads the system region on this core.
    pub(crate) fn new(shard: &'a Shard, peer: &'a Rc<Peer>) -> Self {
        Self { shard, peer }
    }

    /// Looks at the oracle of this term, with its timeline up to date. `None` if it has not begun.
    pub(crate) fn with_oracle<T>(&self, look: impl FnOnce(&mut PresentOracle) -> T) -> Option<T> {
        let mut present = self.shard.0.oracle.present.borrow_mut();
        let present = present.as_mut().filter(|present| present.term == self.peer.term())?;
        present.keeper.advance(&present.oracle, monotonic());
        Some(look(present))
    }

    /// The time by which barriers end. `None` if the cluster has never issued a timestamp.
    pub(crate) fn uptime_ms(&self) -> Option<u64> {
        let stored = || self.shard.0.oracle.safe_points.borrow().as_ref()?.uptime_ms;
        self.with_oracle(|present| present.keeper.uptime_ms()).or_else(stored)
    }

    /// Steers the oracle by the stores' wall clocks.
    pub(super) fn read(&self) {
        self.with_oracle(|present| {
            if let Some(agreed_ms) = self.shard.agreed_ms() {
                present.keeper.read_clocks(&mut present.oracle, agreed_ms, monotonic());
            }
            log_events(&mut present.keeper);
        });
    }

    /// Keeps the time while no client asks for timestamps. A cluster that has never issued one
    /// writes nothing, and neither does a store whose disk is full.
    pub(crate) fn keep(&self) {
        self.read();
        self.log_far_off();
        let is_due = self.with_oracle(|PresentOracle { oracle, keeper, ages_from_ms, .. }| {
            oracle.now_ms(monotonic()).saturating_sub(oracle.bound_ms()) > IDLE_MS_MAX
                || keeper.ages_from_ms() != *ages_from_ms
        });
        if is_due.unwrap_or_else(|| self.uptime_ms().is_some())
            && !self.shard.0.oracle.is_raising.get()
            && self.shard.0.engine.check_writes().is_ok()
        {
            self.shard.begin_raising(self.peer);
        }
    }

    /// The timestamp of the state as it was `age` ago.
    pub(crate) async fn timestamp_ago(&self, age: Duration) -> Result<Timestamp, Refusal> {
        let latest = self.shard.issue_timestamps(self.peer, 1).await?.first;
        if age.is_zero() {
            return Ok(latest);
        }
        self.read();
        match self.with_oracle(|present| present.keeper.ms_ago(age)) {
            Some(Ok(then_ms)) => {
                let record = self.with_oracle(|present| present.record.clone());
                Ok(spans_of(record.as_deref(), self.shard.cluster())?.at(then_ms).min(latest))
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
    pub(crate) async fn report(&self) -> Result<ClockReport, Refusal> {
        self.shard.load_safe_points(self.peer).await?;
        if self.with_oracle(|_| ()).is_none() && self.uptime_ms().is_some() {
            self.shard.raise_timestamp_bound(self.peer).await?;
        }
        self.read();
        let mut report = ClockReport::default();
        self.with_oracle(|PresentOracle { keeper, .. }| {
            report.jumps = keeper.jumps().iter().map(|jump| describe(*jump, keeper)).collect();
        });
        report.offsets = self.far_off();
        Ok(report)
    }

    /// The clocks that are far from the oracle's time or, without an oracle, from most others.
    fn far_off(&self) -> Vec<StoreClock> {
        let now_ms = self.shard.oracle_ms(self.peer).or_else(|| self.shard.agreed_ms());
        let offsets = now_ms.into_iter().flat_map(|now_ms| self.offsets(now_ms));
        offsets.filter(|clock| clock.ahead_ms.unsigned_abs() > JUMP_MS_MIN).collect()
    }

    fn log_far_off(&self) {
        let clocks = self.far_off();
        let logged =
            self.shard.0.oracle.far_off.replace(clocks.iter().map(|it| it.store).collect());
        for StoreClock { store, ahead_ms } in clocks {
            if !logged.contains(&store) {
                let seconds = ahead_ms / 1000;
                log::warn!("the clock of store {store} is {seconds:+} s from the cluster's time");
            }
        }
    }

    /// How far each store's clock is ahead of `now_ms`.
    pub(super) fn offsets(&self, now_ms: u64) -> Vec<StoreClock> {
        let (mut clocks, now) = (self.shard.0.oracle.clocks.borrow_mut(), monotonic());
        clocks.hear(self.shard.0.store, wall_ms(), now);
        let clock = |(store, ms): (StoreId, u64)| StoreClock {
            store,
            ahead_ms: i64::try_from(i128::from(ms) - i128::from(now_ms)).unwrap_or(i64::MAX),
        };
        clocks.at(now).map(clock).collect()
    }
}

fn describe(Jump { by_ms, uptime_ms, is_at_start }: Jump, keeper: &Timekeeper) -> ClockJump {
    ClockJump { by_ms, ago_ms: keeper.uptime_ms().saturating_sub(uptime_ms), is_at_start }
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
