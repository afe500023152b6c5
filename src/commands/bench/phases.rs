//! The phases of a benchmark: find the existing records, load the others, measure, report, and
//! remove the records that the run created. The last phase runs however the others end.

use super::caller::{Caller, Start};
use super::interrupt::{self, or_signal};
use super::meter::Meter;
use super::records::{self, Records};
use super::report::{Outcome, Report};
use super::schedule::Schedule;
use super::threads::Threads;
use super::worker::Window;
use super::{CHOSEN_BATCH_BYTES_MAX, Interface, cleanup, records_in, say};
use crate::cli::bench::{BenchOptions, Workload};
use crate::cli::exit;
use crate::reports::{Folder, Log, Progress, Recorder, Step, describe_machine};
use anyhow::{Context as _, bail, ensure};
use pinion_client::Cluster;
use pinion_runtime::{now, wall_clock};
use serde_json::{Value, json};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

/// Puts in one call at most while records are loaded before a measurement.
const LOAD_BATCH_MAX: usize = 128;
/// Connections of a thread that load the records. Further threads add theirs up to `--connections`.
const LOAD_CONNECTIONS: usize = 8;
const NOT_MEASURED: &str = "interrupted before anything was measured";

/// Runs all phases.
pub(super) async fn run(
    threads: Threads,
    arguments: &BenchOptions,
    interface: Interface,
    folder: Option<&Folder>,
) -> anyhow::Result<ExitCode> {
    let mut bench =
        or_signal(Bench::connect(threads, arguments, interface)).await.context(NOT_MEASURED)??;
    let measured = bench.load_and_measure(arguments, folder).await;
    let removed =
        cleanup::remove(&bench.threads, interface, &bench.records, arguments.timeout).await;
    // If this fails, the next reader of each key removes the lock of the finished transaction.
    let _ = bench.threads.each(Caller::finish_cleanups, |_| ()).await;
    if let (Err(_), Err(error)) = (&measured, &removed) {
        say(format!("pinion: {error:#}"));
    }
    measured.and_then(|status| removed.map(|()| status))
}

/// The state that the phases share.
struct Bench {
    threads: Threads,
    /// The first thread's client.
    cluster: Cluster,
    interface: Interface,
    records: Records,
    /// The bytes of an existing record's value, if they are not `--value-size`.
    other_value_size: Option<u64>,
}

/// The reason for which calls are made.
enum Purpose {
    /// The load before a measurement, of so many records.
    Preload(u64),
    Measurement(Option<Log>),
}

impl Bench {
    async fn connect(
        threads: Threads,
        arguments: &BenchOptions,
        interface: Interface,
    ) -> anyhow::Result<Self> {
        threads.each(Caller::connect, |_| arguments.clone()).await?;
        let cluster = threads.own.cluster().clone();
        let records = match needs_existing_records(arguments) {
            true => Records::find(&cluster, interface, !arguments.keep)
                .await
                .context("cannot find out which records exist")?,
            false => Records::default(),
        };
        Ok(Self { threads, cluster, interface, records, other_value_size: None })
    }

    async fn load_and_measure(
        &mut self,
        arguments: &BenchOptions,
        folder: Option<&Folder>,
    ) -> anyhow::Result<ExitCode> {
        let needs_records =
            !matches!(arguments.workload, Workload::Load | Workload::Timestamp | Workload::Add);
        if !arguments.no_load && needs_records {
            self.load(arguments).await?;
        }
        let stores = or_signal(describe_cluster(&self.cluster)).await.context(NOT_MEASURED)??;
        if !arguments.warmup.is_zero() {
            // This fills the region cache. The calls would look up one region at a time, which can
            // outlast the warm-up. If it fails, they still do that.
            let filled = self.threads.each(Caller::fill_region_cache, |_| ());
            let _ = or_signal(filled).await.context(NOT_MEASURED)?;
        }
        let started = wall_clock() + arguments.warmup;
        let log = folder.map(|folder| folder.begin_log(started)).transpose()?;
        let outcome = self.make_calls(arguments, Purpose::Measurement(log)).await?;
        if outcome.is_interrupted && outcome.elapsed.is_zero() {
            folder.map(Folder::remove_log).transpose()?;
            bail!(NOT_MEASURED);
        }

        let report = Report { arguments, outcome: &outcome };
        let written = folder.map(|folder| {
            let mut summary = report.json();
            summary["interface"] = format!("{:?}", self.interface).to_lowercase().into();
            let words = std::env::args_os().skip(1).map(|word| word.display().to_string());
            summary["command"] = ["pinion".to_owned()].into_iter().chain(words).collect();
            let started = humantime::format_rfc3339_seconds(std::time::UNIX_EPOCH + started);
            summary["started"] = started.to_string().into();
            summary["machine"] = describe_machine();
            summary["stores"] = stores;
            summary["other_value_size_bytes"] = self.other_value_size.into();
            folder.finish(summary, &steps(arguments, &outcome))?;
            say(format!("report: {}", folder.page()));
            anyhow::Ok(())
        });
        // The figures are printed even if their files cannot be written.
        report.print()?;
        written.transpose()?;
        Ok(if outcome.errors.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(exit::ERROR) })
    }

    /// Writes those records of the workload that do not exist.
    async fn load(&mut self, arguments: &BenchOptions) -> anyhow::Result<()> {
        let BenchOptions { records, value_size, connections, threads, .. } = *arguments;
        let load = BenchOptions {
            workload: Workload::Load,
            one_call: false,
            across: false,
            snapshot: false,
            through_store: false,
            connections: connections.clamp(LOAD_CONNECTIONS, LOAD_CONNECTIONS * threads),
            depth: 1,
            batch: records_in(CHOSEN_BATCH_BYTES_MAX, value_size).min(LOAD_BATCH_MAX),
            rate: Vec::new(),
            warmup: Duration::ZERO,
            ..arguments.clone()
        };
        let existing = self.records.existing_below(records).count() as u64;
        let outcome = self.make_calls(&load, Purpose::Preload(records - existing)).await?;
        if let Some((_, error)) = &outcome.first_error {
            bail!("cannot load the records: {error}");
        }
        ensure!(!interrupt::has_arrived(), NOT_MEASURED);
        let Outcome { operations, elapsed, .. } = outcome;
        say(format!("loaded {operations} records of {value_size} B in {elapsed:.2?}"));
        let Some(sample) = self.records.existing_below(records).min() else { return Ok(()) };
        say(format!("{existing} records exist already: the run uses them, and they stay"));
        let found = records::value_size(&self.cluster, self.interface, sample).await?;
        self.other_value_size = found.filter(|found| *found != value_size);
        if let Some(found) = self.other_value_size {
            say(format!(
                "pinion: an existing record has {found} B, not {value_size} B; `--workload load` \
                 writes all records anew"
            ));
        }
        Ok(())
    }

    async fn make_calls(
        &mut self,
        arguments: &BenchOptions,
        purpose: Purpose,
    ) -> anyhow::Result<Outcome> {
        let input = |share| (arguments.clone(), self.records.for_thread(), share);
        self.threads.each(Caller::prepare, input).await?;
        let (to_load, log, has_failed) = match purpose {
            Purpose::Preload(absent) => (absent, None, Some(Arc::default())),
            Purpose::Measurement(log) => (arguments.records, log, None),
        };
        let rates = &arguments.rate;
        let (parts, progress) = match arguments.workload {
            Workload::Load => (None, Progress::of_calls(to_load / arguments.batch as u64)),
            _ => {
                let parts = u32::try_from(rates.len().max(1)).unwrap_or(u32::MAX);
                (Some((parts, step_length(arguments))), Progress::of_time(arguments.duration))
            }
        };
        let step = parts.map_or(Duration::MAX, |(_, length)| length);
        let mut recorder = Recorder::start(log, progress, arguments.threads)?;

        let start = now();
        let begin = start + arguments.warmup;
        let window = Window { start, begin, end: begin + arguments.duration };
        let ended = self.threads.each(Caller::make_calls, |share| {
            let schedule = (!rates.is_empty())
                .then(|| Schedule::new(rates, arguments.batch, arguments.warmup, step, share));
            let meter = Meter::new(recorder.feed(), begin, parts, schedule.is_some());
            let (interface, has_failed) = (self.interface, has_failed.clone());
            Start { interface, window, schedule, meter, has_failed }
        });
        let mut outcome = Outcome::default();
        for (counts, records) in ended.await? {
            outcome.merge(counts);
            self.records.merge(records);
        }
        Ok(Outcome { latencies: recorder.finish()?, ..outcome })
    }
}

/// Whether the run could load over an existing record, insert over one, or remove one.
fn needs_existing_records(arguments: &BenchOptions) -> bool {
    match arguments.workload {
        Workload::Load | Workload::Timestamp => false,
        Workload::D | Workload::E => true,
        Workload::Add => !arguments.keep,
        // A transfer writes only to accounts that it has found.
        Workload::C | Workload::Get | Workload::Scan | Workload::Transfer => !arguments.no_load,
        Workload::A | Workload::B | Workload::F | Workload::Put | Workload::Rmw => {
            !arguments.no_load || !arguments.keep
        }
    }
}

/// The stores, each with its version and its number of cores.
async fn describe_cluster(cluster: &Cluster) -> anyhow::Result<Value> {
    let mut stores = Vec::new();
    for record in cluster.stores().await?.into_iter().filter(|record| !record.is_removed) {
        // One that is away can't say.
        let info = cluster.store(record.id).await.ok();
        let (version, cores) = info.map(|store| (store.version, store.cores)).unzip();
        stores.push(json!({ "store": record.id.0, "version": version, "cores": cores }));
    }
    Ok(stores.into())
}

/// How long each rate of an open loop lasts.
fn step_length(arguments: &BenchOptions) -> Duration {
    arguments.duration / u32::try_from(arguments.rate.len().max(1)).unwrap_or(u32::MAX)
}

/// The rates that a run with several rates has reached.
fn steps(arguments: &BenchOptions, outcome: &Outcome) -> Vec<Step> {
    let length = step_length(arguments);
    (0..)
        .zip(arguments.rate.iter().zip(&outcome.missed))
        .map(|(place, (&rate, &missed))| Step {
            rate,
            start: length * place,
            end: length * (place + 1),
            missed,
        })
        .filter(|step| arguments.rate.len() > 1 && step.start < outcome.elapsed)
        .collect()
}
