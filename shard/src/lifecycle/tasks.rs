//! Starts, watches and stops the background tasks of a core.
//!
//! A task is an endless loop. It is not polled again once the core has reached the task's last
//! phase. Tasks that may be in the middle of the engine's work run until the engine is closed.

use crate::agent::{access, quotas, region};
use crate::cluster::read_rounds;
use crate::core::mailbox::Message;
use crate::core::shutdown::Phase;
use crate::core::{Shard, cold_gets, load};
use crate::driver::{archive, turn};
use crate::monitor::probes;
use crate::places::Places;
use crate::region_changes::merge::Merger;
use crate::region_changes::{core_moves, load_splits};
use crate::repair::files;
use crate::repair::scrub::{Scrub, ScrubOptions};
use futures_util::FutureExt as _;
use pinion_runtime::{mailbox, pause, spawn};
use pinion_scheduler::load::tracker::LoadTracker;
use pinion_types::CoreId;
use std::future::poll_fn;
use std::task::{Poll, ready};
use std::time::Duration;

/// The pause between two rounds of the tasks that have no schedule of their own.
const ROUND_PAUSE: Duration = Duration::from_millis(500);
/// The pause between two counts of the files that were set aside.
const SET_ASIDE_PAUSE: Duration = Duration::from_secs(10);

/// The background tasks of a core, in the groups in which they start.
pub(super) struct Tasks<'a>(pub(super) &'a Shard);

impl Tasks<'_> {
    /// Starts to take the messages of other cores.
    pub(super) fn start_mailbox(&self, receiver: mailbox::Receiver<Message>) {
        self.start("mailbox", Phase::Stopping, self.0.clone().receive(receiver));
    }

    /// Starts the work on the core's regions, which are open now.
    pub(super) fn start_regions(&self) {
        let (shard, limits) = (|| self.0.clone(), &self.0.0.limits);
        self.0.0.placement.load.tracker.replace(LoadTracker::new(self.0.0.mailbox.cores()));
        self.start("turns", Phase::Stopping, shard().run());
        self.start("rounds", Phase::Stopping, turn::run_rounds(shard()));
        self.start("writes", Phase::Stopping, shard().await_writes());
        self.start("ticks", Phase::Stopping, shard().tick());
        self.start("cold gets", Phase::Stopped, cold_gets::run(shard()));
        self.start("log failure", Phase::Stopped, watch_log(shard()));
        self.start("log bound", Phase::Stopped, shard().keep_log_in_bound());
        self.start("recovery", Phase::Stopped, shard().recover_regions());
        self.start("damage", Phase::Stopped, shard().watch_for_damage());
        self.start("files", Phase::Stopped, files::watch(shard()));
        self.start("lost entries", Phase::Stopped, files::drop_lost_entries(shard()));
        if limits.region_split_bytes > 0 || limits.region_split_keys > 0 {
            self.start("splits", Phase::Stopped, shard().split_large_regions());
        }
    }

    /// Starts the listener, and the work with other stores.
    pub(super) fn start_cluster(&self, listener: impl Future<Output = ()> + 'static) {
        let shard = || self.0.clone();
        self.start("listener", Phase::Stopped, listener);
        self.start("garbage", Phase::Stopped, shard().collect_garbage());
        if self.0.0.security.gate.is_some() {
            self.start("quotas", Phase::Stopped, quotas::reclaim(shard()));
        }
        if let Some(limits) = self.0.0.catch_up.limits.get() {
            self.start("archive", Phase::Ending, archive::keep_within_limits(shard(), limits));
        }
        if self.0.0.regions.roster().has_quorum_reads() {
            self.start("read rounds", Phase::Stopped, read_rounds::send(shard()));
        }
        self.start("coordinator", Phase::Ending, region::coordinate(shard()));
        self.repeat("doubted peers", Shard::remove_doubted_peers);
        self.repeat("merges", async |shard| Merger(shard.clone()).tend().await);
        self.repeat("old snapshots", Shard::release_snapshots);
        if self.0.core() == CoreId(0) {
            self.start("addresses", Phase::Stopped, shard().keep_place_in_cluster());
            self.start("probes", Phase::Ending, probes::run(shard()));
            self.start("log positions", Phase::Stopped, shard().tell_positions());
            self.start("own positions", Phase::Stopped, shard().track_positions());
            self.start("heartbeats", Phase::Stopping, shard().report_to_scheduler());
            self.start("load", Phase::Ending, load::measure(shard()));
            self.start("load splits", Phase::Ending, load_splits::split_busy_regions(shard()));
            if self.0.0.mailbox.cores() > 1 {
                self.start("core balance", Phase::Ending, core_moves::balance(shard()));
            }
            if let Some(gate) = self.0.0.security.gate.clone() {
                self.start("users", Phase::Stopped, access::keep_gate_current(shard(), gate));
            }
            if self.0.0.repair.set_aside().get().files > 0 {
                self.start("set aside", Phase::Ending, count_set_aside(shard()));
            }
            self.start("events", Phase::Ending, shard().log_events());
        }
    }

    /// Starts to compare the core's tables with the limit on file descriptors.
    pub(super) fn start_table_count(&self, places: Places) {
        let cache = self.0.engine().cache().clone();
        self.start("descriptors", Phase::Ending, places.watch_tables(move || cache.open_files()));
    }

    fn repeat(&self, name: &'static str, round: impl AsyncFn(&Shard) + 'static) {
        let shard = self.0.clone();
        self.start(name, Phase::Stopped, async move {
            loop {
                round(&shard).await;
                pause(ROUND_PAUSE).await;
            }
        });
    }

    fn start(&self, name: &'static str, until: Phase, task: impl Future<Output = ()> + 'static) {
        let (shard, mut task) = (self.0.clone(), task.boxed_local());
        spawn(poll_fn(move |context| {
            let shutdown = &shard.0.shutdown;
            if !shutdown.has_reached(until) {
                ready!(task.as_mut().poll(context));
            }
            if !shutdown.is_ending() && !shutdown.has_failed() {
                log::error!("core {}: the task \"{name}\" has ended early", shard.core());
            }
            Poll::Ready(())
        }));
    }
}

impl ScrubOptions {
    /// Gives a core the rate of the store's scrub, and starts the scrub if this is core 0.
    pub fn start(self, shard: &Shard) {
        shard.0.repair.scrub().set_pace(self.bytes_per_second, self.interval);
        if shard.core() == CoreId(0) {
            Tasks(shard).start("scrub", Phase::Ending, Scrub::run(shard.clone()));
        }
    }
}

/// Keeps the metrics current when the operator removes files.
async fn count_set_aside(shard: Shard) {
    loop {
        pause(SET_ASIDE_PAUSE).await;
        shard.0.repair.set_aside().refresh(&shard.engine().options().data_dir).await;
    }
}

/// The log may fail while nothing is written.
async fn watch_log(shard: Shard) {
    let error = shard.engine().log().until_failed().await;
    shard.fail(&error.into());
}
