//! The metrics of a core, gathered from all of its parts for the status pages.

use crate::coordinator::Coordinator;
use crate::core::metrics::{Measured, Sample, Samples};
use crate::monitor::Monitor;
use crate::monitor::health::CoreHealth;
use pinion_capnp::admin::GcHolder;
use pinion_engine::manifest::LEVELS_MAX;
use pinion_security::QuotaUse;
use pinion_txn::LockTable;
use pinion_types::{CoreId, StoreId};

/// The names of a tree's levels.
const LEVELS: [&str; LEVELS_MAX as usize] = ["0", "1", "2", "3", "4", "5", "6", "7"];

/// Everything that a core tells the status pages.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CoreReport {
    /// The store of the core.
    pub store: StoreId,
    /// The core.
    pub core: CoreId,
    /// Whether the core has stopped serving after an error.
    pub has_failed: bool,
    /// Whether the core takes calls: it has not failed, and is not stopping.
    pub takes_calls: bool,
    /// Whether the core has failed to give a newer report in time.
    pub is_stalled: bool,
    /// The core's own metrics.
    pub samples: Vec<Sample>,
    /// The core's part of the cluster's health.
    pub health: CoreHealth,
    /// The quotas as they were last measured, if the core runs the coordinator.
    pub quotas: Vec<QuotaUse>,
    /// The oldest holders of the safe point, if the core runs the coordinator.
    pub gc_holders: Vec<GcHolder>,
}

impl CoreReport {
    /// Makes this report stand for a core that no longer answers. Its counters, memory and files
    /// stay as they were, but it leads no region: other stores elect new leaders meanwhile.
    pub fn set_stalled(&mut self) {
        self.is_stalled = true;
        self.health.set_stalled();
        self.quotas.clear();
        self.gc_holders.clear();
        for sample in self.samples.iter_mut().filter(|sample| sample.name == "regions_led") {
            sample.value = Measured::Level(0.0);
        }
    }
}

impl Monitor {
    /// The state of the core now.
    pub(crate) fn report(&self) -> CoreReport {
        let has_failed = self.core.has_failed();
        let coordinator = self.cluster.coordinator_slot().get();
        CoreReport {
            store: self.core.store(),
            core: self.core.id(),
            has_failed,
            takes_calls: !has_failed && !self.core.shutdown().is_draining(),
            is_stalled: false,
            samples: self.samples(),
            health: CoreHealth::of(self),
            gc_holders: coordinator.as_ref().map_or_default(|it| it.gc_holders()),
            quotas: coordinator.map_or_default(|it| it.quota_use()),
        }
    }

    fn samples(&self) -> Vec<Sample> {
        let mut samples = Samples(vec![Sample {
            name: "io_backend_info",
            help: "The I/O backend that the core runs on",
            label: Some(("backend", pinion_runtime::io_backend())),
            value: Measured::Level(1.0),
        }]);
        self.add_calls(&mut samples);
        samples.0.extend(self.core.metrics().fallback_samples());
        samples.0.extend(long_tasks());
        self.add_connections(&mut samples);
        self.add_regions(&mut samples);
        self.add_cluster(&mut samples);
        self.add_coordinator(&mut samples);
        self.core.metrics().txns().add_samples(&mut samples);
        if self.core.id() == CoreId(0) {
            self.add_scrub(&mut samples);
            let files = usize::try_from(self.core.repair().set_aside().get().files);
            let help = "Files that a start could not explain, and has set aside";
            samples.level("set_aside_files", help, files.unwrap_or(usize::MAX));
        }
        self.add_storage(&mut samples);
        super::memory::add_shares(self, &mut samples);
        samples.0
    }

    fn add_scrub(&self, samples: &mut Samples) {
        let scrub = self.core.repair().scrub();
        for (name, help, count) in scrub.counters() {
            samples.count(name, help, count);
        }
        let ended = usize::try_from(scrub.record().ended_ms / 1000).unwrap_or(usize::MAX);
        let help = "Unix time at which a pass of the scrub last ended; 0 if none has";
        samples.level("scrub_last_pass_timestamp_seconds", help, ended);
    }

    fn add_calls(&self, samples: &mut Samples) {
        self.core.metrics().add_calls(samples);
        let in_progress = self.core.admission().calls() + self.reads.cold_gets().calls();
        samples.level("calls_in_progress", "Calls without an answer yet", in_progress);
        let forwarded = self.frontend.gateway().forwarding().forwarded();
        samples.count("calls_forwarded_total", "Calls passed on to their leaders", forwarded);
        let help = "Watches that read or wait at the regions which the core leads";
        samples.level("watches", help, self.frontend.watches().count());
    }

    fn add_connections(&self, samples: &mut Samples) {
        let Some(pool) = self.frontend.connections().pool() else { return };
        samples.level("connections", "Open connections, of clients and stores", pool.len());
        samples.level("connections_bytes", "Memory of the connections", pool.bytes());
        let budget = pool.bytes_max();
        samples.level("connections_budget_bytes", "Memory limit of connections", budget);
        let traffic = pool.traffic();
        samples.count("received_bytes_total", "Bytes that came on connections", traffic.received);
        samples.count("sent_bytes_total", "Bytes that went on connections", traffic.sent);
        let held = pool.held_back();
        samples.count(
            "calls_limit_delayed_total",
            "Calls that a user's limit slowed",
            held.delayed,
        );
        samples.count(
            "calls_limit_refused_total",
            "Calls that a user's limit refused",
            held.refused,
        );
        for (reason, total) in self.frontend.connections().closes().totals() {
            samples.0.push(Sample {
                name: "connections_closed_total",
                help: "Connections that the store has closed",
                label: Some(("reason", reason)),
                value: Measured::Count(total),
            });
        }
    }

    /// Adds how many locks transactions hold, and how many timestamps and changes of placement this
    /// store has made for the cluster. Only the leader of the system region makes them.
    fn add_cluster(&self, samples: &mut Samples) {
        let locks = self.core.peers().iter().map(|peer| peer.with_locks(LockTable::len)).sum();
        samples.level("txn_locks", "Locks of transactions that have not ended", locks);
        let issued = self.cluster.coordinator_slot().timestamps_issued();
        samples.count("timestamps_issued_total", "Timestamps issued by this store", issued);
        let (begun, ended) = self.cluster.coordinator_slot().operators();
        samples.count("operators_begun_total", "Changes of placement that were begun", begun);
        samples.count("operators_ended_total", "Operators that have ended", ended);
    }

    /// Adds the figures of the whole cluster. They are 0 unless the core runs the coordinator.
    fn add_coordinator(&self, samples: &mut Samples) {
        let coordinator = self.cluster.coordinator_slot().get();
        let coordinator = coordinator.as_deref();
        let leases = coordinator.map_or(0, Coordinator::lease_count);
        samples.level("leases", "Leases of the cluster", leases);
        let age = coordinator.map_or_default(Coordinator::safe_point_age);
        let help = "Age of the GC safe point; 0 if no version is newer";
        samples.seconds("gc_safe_point_age_seconds", help, age);
        let help = "How long old versions are kept if nobody holds them";
        samples.seconds("gc_retention_seconds", help, self.core.limits().retention);
        let age = coordinator.and_then(Coordinator::backup_age).unwrap_or_default();
        let help = "Age of the snapshot in the last complete backup; 0 if there is none";
        samples.seconds("backup_age_seconds", help, age);
    }

    fn add_regions(&self, samples: &mut Samples) {
        let peers = self.core.peers();
        let leaders = peers.iter().filter(|peer| peer.is_leader()).count();
        samples.level("regions", "Regions that the core has a replica of", peers.len());
        samples.level("regions_led", "Regions that the core leads", leaders);
        let hibernating = self.core.regions().roster().hibernating_count();
        samples.level("regions_quiet", "Idle regions that get no ticks or heartbeats", hibernating);
        let has_failed = usize::from(self.core.has_failed());
        samples.level("core_failed", "1 if the core has stopped serving", has_failed);
        samples.level(
            "snapshots_sending",
            "Snapshots on their way out",
            self.changes.snapshots().sending(),
        );
        let incoming = self.changes.snapshots().receiving();
        samples.level("snapshots_receiving", "Snapshots on their way in", incoming);
        let held_back = self.driver.times_held_back();
        samples.count("applies_delayed_total", "Waits of committed entries for memory", held_back);
    }

    fn add_storage(&self, samples: &mut Samples) {
        let engine = self.core.engine();
        let (log, done) = (engine.log(), engine.statistics());
        samples.count("flushes_total", "Memtables written out as tables", done.flushes);
        samples.count("compactions_total", "Compactions that were finished", done.compactions);
        samples.count("splits_total", "Regions split", done.splits);
        let by_load = self.changes.load().splits();
        samples.count("load_splits_total", "Splits that the core has led for load", by_load);
        let merges = self.changes.merges();
        samples.count("merges_total", "Merges that the core has led", merges.merged());
        let rolled_back = merges.rolled_back();
        samples.count("merges_rolled_back_total", "Merges that were rolled back", rolled_back);
        let (made, installed) = (done.snapshots_made, done.snapshots_installed);
        samples.count("snapshots_made_total", "Snapshots made of regions", made);
        samples.count("snapshots_installed_total", "Snapshots installed", installed);

        let live = usize::try_from(log.replay_bytes()).unwrap_or(usize::MAX);
        samples.level("log_bytes", "Log that a start would have to read", live);
        samples.count("log_written_bytes_total", "Bytes written to the log", log.written_bytes());
        samples.level("log_cached_bytes", "Log entries in memory", log.cached_bytes());
        let [retained, archive] = [log.retained_bytes(), log.archive_bytes()]
            .map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        samples.level("log_retained_bytes", "Log kept only for stores that are behind", retained);
        samples.level("log_archive_bytes", "Files of the log's archive", archive);
        samples.level("memtable_bytes", "Memory of the memtables", engine.memtable_bytes());
        let budget = engine.options().memtables_bytes_max;
        samples.level("memtable_budget_bytes", "Memory that the memtables may have", budget);
        self.add_levels(samples);
        let pressure = Measured::Level(engine.pressure());
        let help = "How far flushes and compactions are behind; above 1 writers wait, at 2 they \
                    are refused";
        samples.add("write_pressure", help, pressure);
        let (flushes, compaction) = engine.slowed_times();
        for (cause, time) in [("flushes", flushes), ("compaction", compaction)] {
            samples.0.push(Sample {
                name: "writes_slowed_seconds_total",
                help: "Whole seconds in which writers have waited for work that is behind",
                label: Some(("cause", cause)),
                value: Measured::Count(time.as_secs()),
            });
        }

        let reads_max = engine.reads_max().and_then(|it| usize::try_from(it).ok()).unwrap_or(0);
        let help = "Reads of calls that may be in flight while they delay the log; 0 for no limit";
        samples.level("disk_read_limit", help, reads_max);

        let cache = engine.cache().stats();
        samples.count("cache_hits_total", "Blocks found in the cache", cache.hits);
        samples.count("cache_misses_total", "Blocks read from disk", cache.misses);
        samples.level("cache_bytes", "Memory of the block cache", cache.used_bytes);
        let budget = cache.budget_bytes;
        samples.level("cache_budget_bytes", "Memory that the block cache may have", budget);
        let help = "Filters and indexes that are not in memory; gets then read more blocks";
        samples.level("cache_missing_bytes", help, engine.cache().missing_bytes());
        samples.level(
            "tables_open",
            "Tables that have a file descriptor",
            engine.cache().open_files(),
        );

        let available = usize::try_from(engine.available_bytes()).unwrap_or(usize::MAX);
        samples.level("disk_available_bytes", "Free space of the disk", available);
        let is_full = usize::from(engine.lacks_space());
        samples.level("disk_full", "1 if writes are refused until there is room", is_full);
        let help = "Times that files were found removed, truncated or replaced";
        samples.count("file_losses_total", help, self.core.repair().files().losses());
    }

    /// Bytes on disk by level, over all regions of the core, and what compaction is behind.
    fn add_levels(&self, samples: &mut Samples) {
        let (mut levels, mut debt) = ([0; LEVELS.len()], 0);
        for peer in self.core.peers() {
            let tree = peer.tree();
            levels.iter_mut().zip(tree.bytes_by_level()).for_each(|(sum, bytes)| *sum += bytes);
            debt += tree.compaction_debt();
        }
        let level = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        for (name, bytes) in LEVELS.into_iter().zip(levels) {
            samples.level("level_bytes", "Tables on disk by level", level(bytes));
            samples.0.last_mut().expect("it was just added").label = Some(("level", name));
        }
        let help = "What compactions have to read and write until every level has its size";
        samples.level("compaction_debt_bytes", help, level(debt));
    }
}

/// How often a task has held this thread's core for long.
fn long_tasks() -> impl Iterator<Item = Sample> {
    pinion_runtime::task::long_tasks().into_iter().map(|(over, count)| Sample {
        name: "long_tasks_total",
        help: "Times that one task held the core for longer than this, while all others waited",
        label: Some(("over", over)),
        value: Measured::Count(count),
    })
}
