//! One answer of a store to `Admin.statistics`, and the difference between two.

use pinion_types::small_map::SmallMap;
use serde_json::{Map, Value};
use std::ops::{Index, IndexMut};

/// Something that calls wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Queue,
    Sync,
    Replication,
    DiskRead,
    Lock,
    Confirm,
    Apply,
}

impl Stage {
    /// Each stage with its name in the statistics, and its name in a report.
    pub(super) const ALL: [(Self, &str, &str); 7] = [
        (Self::Queue, "queue", "queue_us"),
        (Self::Sync, "sync", "log_sync_us"),
        (Self::Replication, "replicate", "replication_us"),
        (Self::DiskRead, "disk_read", "disk_read_us"),
        (Self::Lock, "lock", "lock_us"),
        (Self::Confirm, "confirm", "confirm_us"),
        (Self::Apply, "apply", "apply_us"),
    ];
}

/// A count, or a time in seconds.
#[derive(Clone, Copy)]
pub(super) enum Metric {
    // Sums over the cores.
    Calls,
    Elections,
    Splits,
    // Times of the core that has the most.
    Running,
    /// Ready to run, while other threads had the processor.
    Runnable,
    /// With a write of the log in flight.
    Syncing,
    /// The times of reads from disk, added up.
    Reading,
    Slowed,
    // Times of the process and its machine.
    Process,
    Stolen,
    /// Held back by a control group's quota of processor time.
    Throttled,
    Paused,
}

/// What has happened in some time.
#[derive(Clone, Copy, Default)]
pub(super) struct Metrics {
    values: [f64; Metric::Paused as usize + 1],
    /// The number and the seconds of each stage's waits.
    waits: [(f64, f64); Stage::ALL.len()],
}

impl Index<Metric> for Metrics {
    type Output = f64;

    fn index(&self, figure: Metric) -> &f64 {
        &self.values[figure as usize]
    }
}

impl IndexMut<Metric> for Metrics {
    fn index_mut(&mut self, figure: Metric) -> &mut f64 {
        &mut self.values[figure as usize]
    }
}

impl Metrics {
    pub(super) fn add(&mut self, other: &Self, factor: f64) {
        for (value, other) in self.values.iter_mut().zip(other.values) {
            *value += other * factor;
        }
        for (wait, other) in self.waits.iter_mut().zip(other.waits) {
            *wait = (wait.0 + other.0 * factor, wait.1 + other.1 * factor);
        }
    }

    /// The mean seconds of a wait, if there was one.
    pub(super) fn mean(&self, stage: Stage) -> Option<f64> {
        let (count, seconds) = self.waits[stage as usize];
        (count > 0.0).then(|| seconds / count)
    }

    pub(super) fn forget_waits(&mut self) {
        self.waits = Default::default();
        (self[Metric::Syncing], self[Metric::Reading]) = (0.0, 0.0);
    }
}

/// The pairs `name=number` of a line.
#[derive(Clone, Default)]
pub(super) struct Counters(SmallMap<String, u64>);

impl Counters {
    fn parse(line: &str) -> Self {
        let pairs = line.split(' ').filter_map(|pair| pair.split_once('='));
        Self(pairs.filter_map(|(name, it)| Some((name.to_owned(), it.parse().ok()?))).collect())
    }

    pub(super) fn get(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }

    /// The rise of a counter, in seconds if it is a time. A counter that falls has not risen.
    #[expect(clippy::cast_precision_loss, reason = "differences are far below 2^53")]
    pub(super) fn since(&self, before: &Self, name: &str) -> f64 {
        let rise = self.get(name).saturating_sub(before.get(name)) as f64;
        if name.ends_with("_us") { rise / 1e6 } else { rise }
    }
}

/// The counters of a process at one moment.
#[derive(Clone, Default)]
pub(super) struct Reading {
    pub(super) host: Counters,
    pub(super) cores: SmallMap<u32, Counters>,
    pub(super) setup: Map<String, Value>,
}

impl Reading {
    /// Ignores the lines and names that it does not know.
    pub(super) fn parse(text: &str) -> Self {
        let mut reading = Self::default();
        for (name, rest) in text.lines().filter_map(|line| line.split_once(' ')) {
            match (name, name.strip_prefix("counters.").map(str::parse)) {
                ("host", _) => reading.host = Counters::parse(rest),
                ("setup", _) => reading.setup = serde_json::from_str(rest).unwrap_or_default(),
                (_, Some(Ok(core))) => _ = reading.cores.insert(core, Counters::parse(rest)),
                _ => {}
            }
        }
        reading
    }

    pub(super) fn since(&self, before: &Self) -> Metrics {
        use Metric::{Calls, Elections, Paused, Process, Splits, Stolen};
        let mut figures = Metrics::default();
        for (it, name) in [(Process, "process_us"), (Stolen, "stolen_us"), (Paused, "paused_us")] {
            figures[it] = self.host.since(&before.host, name);
        }
        let mut running = 0.0;
        for (core, now) in &self.cores {
            let Some(before) = before.cores.get(core) else { continue };
            running += now.since(before, "running_us");
            for (it, name) in [(Calls, "calls"), (Elections, "elections"), (Splits, "splits")] {
                figures[it] += now.since(before, name);
            }
            for (it, name) in [
                (Metric::Running, "running_us"),
                (Metric::Runnable, "runnable_us"),
                (Metric::Syncing, "syncing_us"),
                (Metric::Reading, "disk_read_us"),
                (Metric::Slowed, "slowed_us"),
            ] {
                figures[it] = figures[it].max(now.since(before, name));
            }
            for ((count, seconds), (_, name, _)) in figures.waits.iter_mut().zip(Stage::ALL) {
                *count += now.since(before, name);
                *seconds += now.since(before, &format!("{name}_us"));
            }
        }
        // The kernel adds up the throttled time of all processors that had work.
        let busy_cores = (running / figures[Metric::Running]).max(1.0);
        let throttled = self.host.since(&before.host, "throttled_us");
        let elapsed = self.host.since(&before.host, "clock_us");
        figures[Metric::Throttled] = (throttled / busy_cores).min(elapsed);
        // Some kernels also show that time as a wait for a processor, and others as a pause.
        for it in [Metric::Runnable, Paused] {
            figures[it] = (figures[it] - figures[Metric::Throttled]).max(0.0);
        }
        figures
    }
}
