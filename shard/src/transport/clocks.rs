//! Reads the wall clocks of the stores, and gives [the cluster's time](ClockVote) to all cores.
//!
//! The readings come with the answers to the [probes](super::probes), so they need neither a quorum
//! nor the scheduler.

use super::{Dialer, Transport};
use crate::records::clocks;
use crate::replica::clock::{Clock, monotonic, wall_time};
use futures_util::future::select;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use pinion_capnp::admin::{AskHealth, HealthReport};
use pinion_runtime::{Notify, fs, now, pause};
use pinion_scheduler::cluster_time::{ClockMemory, ClockVote, Progress, Reading, SAVE_EVERY};
use pinion_scheduler::timekeeper::JUMP_MS_MIN;
use pinion_security::Gate;
use pinion_types::health::{Cause, Fault};
use pinion_types::time::NOISE;
use pinion_types::{CoreId, StoreId};
use std::cell::RefCell;
use std::io::ErrorKind;
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// How often a store looks whether a save is due.
const LOOK_EVERY: Duration = Duration::from_millis(500);

pub(super) struct Clocks {
    /// This core's copy of the result. The other fields are used on core 0 only.
    clock: Rc<Clock>,
    vote: RefCell<ClockVote>,
    /// It gets a copy too, for the expiry of tokens.
    gate: Option<Gate>,
    /// Wakes the task that saves the time.
    changed: Notify,
}

impl Clocks {
    pub(super) fn new(clock: Rc<Clock>, gate: Option<Gate>) -> Self {
        Self { clock, vote: RefCell::default(), gate, changed: Notify::default() }
    }
}

impl Transport {
    /// The cluster's time, as this core knows it.
    pub(crate) fn clock(&self) -> &Clock {
        &self.clocks.clock
    }

    /// Adds this store's clock and time to its answer to a probe.
    pub(crate) fn tell_clock(&self, report: &mut HealthReport) {
        report.clock = wall_time();
        report.time = self.clock().settled();
        let progress = self.clocks.vote.borrow().progress(monotonic());
        (report.floor, report.reached) = (progress.floor, progress.reached_before_stop);
    }

    /// Reads what the store knew of the time before its stop. Core 0 must do that before it learns
    /// of other stores.
    pub(crate) async fn recall_time(&self, data_dir: &Path) {
        let path = data_dir.join(clocks::FILE);
        match fs::read(&path).await.map(|bytes| clocks::decode(&bytes)) {
            Ok(Some(memory)) => {
                self.clocks.vote.replace(ClockVote::new(memory, monotonic()));
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            _ => log::warn!("{} cannot be read; the store learns the time anew", path.display()),
        }
    }

    /// Keeps saving what the store knows of the time. Runs on core 0. A store that goes by its own
    /// clock has nothing to save.
    pub(crate) async fn keep_saving_time(&self, data_dir: &Path) {
        let mut saved = self.clocks.vote.borrow().memory(monotonic());
        let (mut saved_at, mut due) = (now(), now());
        self.clocks.vote.borrow_mut().note_asked();
        loop {
            let memory = self.clocks.vote.borrow().memory(monotonic());
            let is_due = now() >= due && (memory != ClockMemory::default() || memory != saved);
            // Many keys expire at a step forward, and a stop must not bring them back.
            let expected = saved.floor.map(|floor| floor.plus(saved_at.elapsed() + NOISE));
            if is_due || memory.floor > expected || !memory.far_off.keys().eq(saved.far_off.keys())
            {
                (saved_at, due) = (now(), now() + SAVE_EVERY);
                let path = data_dir.join(clocks::FILE);
                if let Err(error) = fs::write_atomically(&path, &clocks::encode(&memory)).await {
                    log::debug!("{} stays as it is for now: {error}", path.display());
                }
                saved = memory;
            }
            select(pin!(pause(LOOK_EVERY)), pin!(self.clocks.changed.wait())).await;
        }
    }

    /// Reads the clocks of the other stores until the time is settled, or all have answered. Runs
    /// on core 0.
    pub(crate) async fn settle_time(&self) {
        let stores = self.stores.others().into_iter();
        let mut reads: FuturesUnordered<_> = stores.map(|store| self.read_clock(store)).collect();
        while self.clock().is_unsettled() && reads.next().await.is_some() {}
    }

    /// Reads a store's clock without waiting for the next probe. A store that has started could be
    /// given a leader before that, or its vote could make this store a leader.
    pub(super) fn read_clock_now(&self, store: StoreId) {
        self.spawn(async move |transport| transport.read_clock(store).await);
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
        let reading = Reading::new(report.clock, asked, monotonic()).with_settled(report.time);
        let progress = Progress { floor: report.floor, reached_before_stop: report.reached };
        let is_news = self.clocks.vote.borrow_mut().hear(store, reading);
        let has_progressed = self.clocks.vote.borrow_mut().hear_progress(progress, monotonic());
        if is_news || has_progressed || self.clock().is_unsettled() {
            self.update_time();
        }
    }

    /// Reads this store's own clock, and gives the time to all cores if it has changed. Does
    /// nothing on other cores than core 0.
    pub(crate) fn update_time(&self) {
        if self.core != CoreId(0) {
            return;
        }
        let mut members = self.stores.others();
        members.retain(|store| !self.stores.has_left(*store));
        let asked = monotonic();
        let reading = Reading::new(wall_time(), asked, monotonic());
        let mut vote = self.clocks.vote.borrow_mut();
        if vote.hear_own(self.store, reading) {
            for store in &members {
                self.read_clock_now(*store);
            }
        }
        members.push(self.store);
        let estimate = vote.update(self.store, &members, monotonic());
        let far_off = vote.far_off().clone();
        drop(vote);
        match (self.clock().ahead_ms(self.store), far_off.get(&self.store)) {
            (None, Some(ahead_ms)) => {
                let seconds = ahead_ms / 1000;
                log::error!("this store's clock is {seconds:+} s from the cluster's time; set it");
            }
            (Some(_), None) => log::info!("this store's clock no longer counts as far off"),
            _ => {}
        }
        if !self.clock().has(estimate, &far_off) {
            if let Some(gate) = &self.clocks.gate {
                gate.set_time(estimate);
            }
            self.clocks.changed.notify();
            self.on_all_cores(move |it| it.clock().set(estimate, far_off.clone()));
        }
    }

    /// The fault of this store's clock, if it is far off.
    pub(super) fn clock_fault(&self) -> Option<Fault> {
        let side = if self.clock().ahead_ms(self.store)? > 0 { "ahead of" } else { "behind" };
        let seconds = JUMP_MS_MIN / 1000;
        let what =
            format!("it should not lead: its clock is over {seconds} s {side} those of the others");
        Some(Fault::new(self.store, Cause::Clock, what))
    }
}
