//! Reads the wall clocks of the stores, and gives [the cluster's time](ClusterTime) to all cores.
//!
//! The readings come with the answers to the [probes](super::probes), so they need neither a quorum
//! nor the scheduler. A store of a release before 0.6.0 tells its clock only to the timestamp
//! oracle, which is asked while there is such a store.

use super::{Dialer, Transport};
use crate::replica::stamp::{Clock, monotonic, wall_ms};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use pinion_capnp::Client;
use pinion_capnp::admin::{AskHealth, AskOracle, HealthReport};
use pinion_scheduler::cluster_time::{ClusterTime, Reading, STORES_MIN};
use pinion_scheduler::timekeeper::JUMP_MS_MIN;
use pinion_types::health::{Cause, Fault};
use pinion_types::small_map::SmallSet;
use pinion_types::{CoreId, StoreId};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// How often the oracle is asked for the clocks that only it hears, once the time is settled.
const ASK_ORACLE_EVERY: Duration = Duration::from_secs(5);

pub(super) struct Clocks {
    /// This core's copy of the result. The other fields are used on core 0 only.
    clock: Rc<Clock>,
    time: RefCell<ClusterTime>,
    /// The stores that answer probes without their clocks.
    untold: RefCell<SmallSet<StoreId>>,
    next_question: Cell<Duration>,
    /// Set by tests: the store answers probes like one of 0.5.0.
    is_hidden: Cell<bool>,
}

impl Clocks {
    pub(super) fn new(clock: Rc<Clock>) -> Self {
        Self {
            clock,
            time: RefCell::default(),
            untold: RefCell::default(),
            next_question: Cell::default(),
            is_hidden: Cell::default(),
        }
    }
}

impl Transport {
    /// The cluster's time, as this core knows it.
    pub(crate) fn clock(&self) -> &Clock {
        &self.clocks.clock
    }

    /// For tests: the core leaves its clock out of its answers to probes.
    pub(crate) fn hide_clock(&self) {
        self.clocks.is_hidden.set(true);
    }

    /// Adds this store's clock and time to its answer to a probe.
    pub(crate) fn tell_clock(&self, report: &mut HealthReport) {
        if !self.clocks.is_hidden.get() {
            report.clock_ms = Some(wall_ms());
            report.time_ms = self.clock().settled_ms();
        }
    }

    /// Reads the clocks of the other stores until the time is settled, or all have answered. Runs
    /// on core 0.
    pub(crate) async fn settle_time(&self) {
        let stores = self.stores.others().into_iter();
        let mut reads: FuturesUnordered<_> = stores.map(|store| self.read_clock(store)).collect();
        while self.clock().is_unsettled() && reads.next().await.is_some() {}
    }

    /// Takes the clock in a store's report to the oracle, on any core.
    pub(crate) fn hear_reported_clock(&self, store: StoreId, clock_ms: u64) {
        let now = monotonic();
        self.on_first_core(move |it| it.hear_relayed(store, Reading::new(clock_ms, now, now)));
    }

    /// Reads the clock of a store that has started. Before the next probe it could be given a
    /// leader, or its vote could make this store a leader.
    pub(super) fn read_clock_of_newcomer(&self, store: StoreId) {
        if self.members().len() >= STORES_MIN {
            self.spawn(async move |transport| transport.read_clock(store).await);
        }
    }

    async fn read_clock(&self, store: StoreId) {
        // A store that does not answer is left to the probes.
        let Ok(client) = Dialer::new(self, store).admin().await else { return };
        let asked = monotonic();
        if let Ok(report) = client.ask(&AskHealth::default()).await {
            self.hear_clock(store, &report, asked);
            self.update_time();
        }
    }

    /// Takes the clock in a store's answer, which has just arrived.
    pub(super) fn hear_clock(&self, store: StoreId, report: &HealthReport, asked: Duration) {
        let Some(clock_ms) = report.clock_ms else {
            self.clocks.untold.borrow_mut().insert(store);
            return;
        };
        self.clocks.untold.borrow_mut().remove(&store);
        let reading = Reading::new(clock_ms, asked, monotonic()).with_settled(report.time_ms);
        self.clocks.time.borrow_mut().hear(store, reading);
        if self.clock().is_unsettled() {
            self.update_time();
        }
    }

    fn hear_relayed(&self, store: StoreId, reading: Reading) {
        if self.clocks.untold.borrow().contains(&store) {
            self.clocks.time.borrow_mut().hear(store, reading.relayed());
        }
    }

    /// Asks the store that leads the system region for the clocks that only it hears, if there are
    /// such clocks and that is due.
    pub(super) fn ask_oracle_for_clocks(&self, leader: Client) {
        let (asked, members) = (monotonic(), self.members());
        let is_untold = |store| self.clocks.untold.borrow().contains(store);
        let is_due = asked >= self.clocks.next_question.get() || self.clock().is_unsettled();
        if !is_due || members.len() < STORES_MIN || !members.iter().any(is_untold) {
            return;
        }
        self.clocks.next_question.set(asked + ASK_ORACLE_EVERY);
        self.spawn(async move |transport| {
            let Ok(oracle) = leader.ask(&AskOracle).await else { return };
            for clock in oracle.clocks {
                let clock_ms = oracle.now_ms.saturating_add_signed(clock.ahead_ms);
                transport.hear_relayed(clock.store, Reading::new(clock_ms, asked, monotonic()));
            }
            transport.update_time();
        });
    }

    /// The stores whose clocks count, with this one.
    fn members(&self) -> Vec<StoreId> {
        let others = self.stores.others().into_iter();
        others.filter(|store| !self.stores.has_left(*store)).chain([self.store]).collect()
    }

    /// Reads this store's own clock, and gives the time to all cores if it has changed. Does
    /// nothing on other cores than core 0.
    pub(super) fn update_time(&self) {
        if self.core != CoreId(0) {
            return;
        }
        let (asked, clock_ms, now) = (monotonic(), wall_ms(), monotonic());
        let mut time = self.clocks.time.borrow_mut();
        time.hear(self.store, Reading::new(clock_ms, asked, now));
        let estimate = time.update(self.store, &self.members(), now);
        let far_off = time.far_off().clone();
        drop(time);
        match (self.clock().ahead_ms(self.store), far_off.get(&self.store)) {
            (None, Some(ahead_ms)) => {
                let seconds = ahead_ms / 1000;
                log::error!("this store's clock is {seconds:+} s from the cluster's time; set it");
            }
            (Some(_), None) => log::info!("this store's clock no longer counts as far off"),
            _ => {}
        }
        if !self.clock().has(estimate, &far_off) {
            self.on_all_cores(move |it| it.clock().set(estimate, far_off.clone()));
        }
    }

    /// The faults of this store's clock, and of the stores that cannot judge their own.
    pub(super) fn clock_faults(&self) -> Vec<Fault> {
        let fault = |store: StoreId| {
            let side = if self.clock().ahead_ms(store)? > 0 { "ahead of" } else { "behind" };
            let seconds = JUMP_MS_MIN / 1000;
            let what = format!(
                "it should not lead: its clock is over {seconds} s {side} those of the others"
            );
            Some(Fault::new(store, Cause::Clock, what))
        };
        let untold = self.clocks.untold.borrow();
        untold.iter().copied().chain([self.store]).filter_map(fault).collect()
    }
}
