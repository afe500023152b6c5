//! Starts, watches and stops the background tasks of a core.
//!
//! A task is an endless loop. It is not polled again once the core has reached the task's last
//! phase. Tasks that may be in the middle of the engine's work run until the engine is closed.

use crate::agent::quotas;
use crate::cluster::access;
use crate::cluster::coordinator_host;
use crate::connection_limit::ConnectionLimit;
use crate::core::Core;
use crate::core::mailbox::Message;
use crate::core::shutdown::Phase;
use crate::driver::{archive, ready_loop};
use crate::lifecycle::Parts;
use crate::lifecycle::Shard;
use crate::monitor::probes;
use crate::reads::cold_gets;
use crate::reads::quorum;
use crate::region_changes::RegionChanges;
use crate::region_changes::load;
use crate::region_changes::merge::Merger;
use crate::region_changes::{core_moves, load_splits};
use crate::repair::Repairer;
use crate::repair::files;
use crate::repair::scrub::Scrub;
use futures_util::FutureExt as _;
use pinion_runtime::{mailbox, pause, spawn};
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
        self.start("mailbox", Phase::Stopping, self.0.core.clone().receive(receiver));
    }

    /// Starts the work on the core's regions, which are open now.
    pub(super) fn start_regions(&self) {
        let Parts { core, reads, changes, driver, repairer, frontend, monitor, .. } = &**self.0;
        let limits = core.limits();
        let monitor = monitor.clone();
        let frontend = frontend.clone();
        let on_tick = move || {
            monitor.balance_memory();
            frontend.watches().recent_ranges().release_unused();
        };
        changes.load().track(core.cores());
        self.start("ready loop", Phase::Stopping, driver.clone().run());
        self.start("rounds", Phase::Stopping, ready_loop::run_rounds(driver.clone()));
        self.start("writes", Phase::Stopping, driver.clone().await_writes());
        self.start("ticks", Phase::Stopping, driver.clone().tick(on_tick));
        self.start("cold gets", Phase::Stopped, cold_gets::run(reads.clone()));
        self.start("log failure", Phase::Stopped, watch_log(core.clone()));
        self.start("log bound", Phase::Stopped, driver.clone().keep_log_in_bound());
        self.start("recovery", Phase::Stopped, repairer.clone().recover_regions());
        self.start("damage", Phase::Stopped, repairer.clone().watch_for_damage());
        self.start("files", Phase::Stopped, files::watch(repairer.clone()));
        self.start("lost entries", Phase::Stopped, files::drop_lost_entries(repairer.clone()));
        if limits.region_split_bytes > 0 || limits.region_split_keys > 0 {
            self.start("splits", Phase::Stopped, changes.clone().split_large_regions());
        }
    }

    /// Starts the listener, and the work with other stores.
    pub(super) fn start_cluster(&self, listener: impl Future<Output = ()> + 'static) {
        let Parts { core, reads, cluster, changes, driver, agent, repairer, .. } = &**self.0;
        self.start("listener", Phase::Stopped, listener);
        self.start("garbage", Phase::Stopped, agent.clone().collect_garbage());
        if core.gate().is_some() {
            self.start("quotas", Phase::Stopped, quotas::reclaim(agent.clone()));
        }
        if let Some(limits) = cluster.catch_up().limits() {
            self.start(
                "archive",
                Phase::Ending,
                archive::keep_within_limits(driver.clone(), limits),
            );
        }
        if core.regions().roster().has_quorum_reads() {
            self.start("read rounds", Phase::Stopped, quorum::send(reads.clone()));
        }
        self.start("coordinator", Phase::Ending, coordinator_host::coordinate(cluster.clone()));
        self.repeat("doubted peers", repairer.clone(), Repairer::remove_doubted_peers);
        self.repeat("merges", Merger(changes.clone()), Merger::tend);
        self.repeat("old snapshots", changes.clone(), RegionChanges::release_snapshots);
        if core.id() == CoreId(0) {
            self.start_for_store();
        }
    }

    /// Starts the work that core 0 does for the whole store.
    fn start_for_store(&self) {
        let Parts { core, cluster, changes, agent, repairer, monitor, .. } = &**self.0;
        self.start("addresses", Phase::Stopped, agent.clone().maintain_membership());
        self.start("probes", Phase::Ending, probes::run(monitor.clone()));
        self.start("clocks", Phase::Ending, save_time(core.clone()));
        self.start("log positions", Phase::Stopped, repairer.clone().tell_positions());
        self.start("own positions", Phase::Stopped, repairer.clone().track_positions());
        self.start("heartbeats", Phase::Stopping, agent.clone().report_to_scheduler());
        self.start("load", Phase::Ending, load::measure(changes.clone()));
        self.start("load splits", Phase::Ending, load_splits::split_busy_regions(changes.clone()));
        if core.cores() > 1 {
            self.start("core balance", Phase::Ending, core_moves::balance(changes.clone()));
        }
        if let Some(gate) = core.gate().cloned() {
            self.start("users", Phase::Stopped, access::keep_gate_current(cluster.clone(), gate));
        }
        if core.repair().set_aside().get().files > 0 {
            self.start("set aside", Phase::Ending, count_set_aside(core.clone()));
        }
        self.start("events", Phase::Ending, monitor.clone().log_events());
    }

    pub(super) fn start_scrub(&self) {
        self.start("scrub", Phase::Ending, Scrub::run(self.0.repairer.clone()));
    }

    /// Starts to compare the core's tables with the limit on file descriptors.
    pub(super) fn start_table_count(&self, connection_limit: ConnectionLimit) {
        let cache = self.0.core.engine().cache().clone();
        self.start(
            "descriptors",
            Phase::Ending,
            connection_limit.watch_tables(move || cache.open_files()),
        );
    }

    fn repeat<P: 'static>(&self, name: &'static str, part: P, round: impl AsyncFn(&P) + 'static) {
        self.start(name, Phase::Stopped, async move {
            loop {
                round(&part).await;
                pause(ROUND_PAUSE).await;
            }
        });
    }

    fn start(&self, name: &'static str, until: Phase, task: impl Future<Output = ()> + 'static) {
        let (shard, mut task) = (self.0.clone(), task.boxed_local());
        spawn(poll_fn(move |context| {
            let shutdown = shard.core.shutdown();
            if !shutdown.has_reached(until) {
                ready!(task.as_mut().poll(context));
            }
            if !shutdown.is_ending() && !shutdown.has_failed() {
                log::error!("core {}: the task \"{name}\" has ended early", shard.core.id());
            }
            Poll::Ready(())
        }));
    }
}

/// Keeps the metrics current when the operator removes files.
async fn count_set_aside(core: Core) {
    loop {
        pause(SET_ASIDE_PAUSE).await;
        core.repair().set_aside().refresh(&core.engine().options().data_dir).await;
    }
}

/// The log may fail while nothing is written.
async fn watch_log(core: Core) {
    let error = core.engine().log().until_failed().await;
    core.fail(&error.into());
}

async fn save_time(core: Core) {
    core.transport().keep_saving_time(&core.engine().options().data_dir).await;
}
