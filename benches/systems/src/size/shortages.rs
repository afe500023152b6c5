//! `cargo xtask shortages`: plays shortages and abuse against real stores.
//!
//! While something is short, a few other callers go on with small gets and puts. Their p99 is
//! compared with that of the same callers before, and the store's memory with its budget. Whoever
//! causes the fault runs at the lowest priority, so that it does not take the processor from the
//! store.

mod abuse;
mod files;
mod rows;

use super::bed::{Shape, TestBed};
use super::sheet::Column;
use super::{Paths, Run};
use crate::bounds::Bound;
use crate::{setup, shell, stores};
use anyhow::{Context, Result, ensure};
use clap::Args;
use pinion_harness::figures::figure;
use std::process::Command;
use std::time::Instant;

/// How many times as long the slowest of a hundred calls may take as it did before.
const P99_TIMES: Bound = Bound::floor(5.0).exact();
/// How much more than its budget a store may have resident.
const RESIDENT_TIMES: Bound = Bound::floor(1.2).exact();
/// The load of the other callers.
const CALLERS: &str = "--rate 500 --connections 4 --depth 4 --no-load --warmup 2s";
const RECORDS: u32 = 1000;

/// What is played, and where.
#[derive(Args)]
pub(crate) struct ShortagesArguments {
    /// Names of rows; all of them by default
    rows: Vec<String>,
    /// How long the other callers are measured, before and during each, in seconds
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// How often each row is played; the medians of the latencies count, and the most memory
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    runs: u32,
    /// Each store's budget, MiB
    #[arg(long, default_value_t = 256)]
    memory: u32,
    #[command(flatten)]
    paths: Paths,
}

/// What is short, or who does harm.
struct Row {
    name: &'static str,
    what: &'static str,
    /// How many stores the cluster has.
    stores: u8,
    /// Whether puts are refused meanwhile: the others only get.
    refuses_puts: bool,
    /// The stores' settings.
    settings: &'static str,
    /// Causes it. It ends when what is returned is dropped.
    begin: fn(&mut ShortageBed) -> Result<Box<dyn std::any::Any>>,
}

/// Where a row is played.
struct ShortageBed<'a> {
    bed: TestBed<'a>,
    /// File systems that the stores' directories are on, if they have their own.
    disks: Vec<files::Disk>,
}

pub(crate) fn run(arguments: &ShortagesArguments) -> Result<()> {
    ensure!(setup::is_root()?, "small disks and limits need root: run this task as root");
    let chosen = |row: &&Row| {
        arguments.rows.is_empty() || arguments.rows.iter().any(|name| name == row.name)
    };
    let rows: Vec<&Row> = rows::ROWS.iter().filter(chosen).collect();
    let names = || rows::ROWS.iter().map(|row| row.name).collect::<Vec<_>>().join(", ");
    ensure!(rows.len() >= arguments.rows.len().max(1), "the rows are {}", names());
    super::run_alone(&arguments.paths, |run| {
        for row in rows {
            eprintln!("=== {}: {}", row.name, row.what);
            let column = Column { table: "shortages".into(), name: row.name.into() };
            for _ in 0..arguments.runs {
                play(run, row, &column, arguments).context(row.name)?;
            }
            let medians = row.kinds().iter().map(|kind| run.sheet.median(&column, &p99_name(kind)));
            run.sheet.add(&column, "the worse median", medians.fold(0.0, f64::max), P99_TIMES);
        }
        Ok(())
    })
}

impl Row {
    /// The kinds of calls that the other callers make.
    fn kinds(&self) -> &[&str] {
        if self.refuses_puts { &["read"] } else { &["read", "update"] }
    }
}

fn p99_name(kind: &str) -> String {
    format!("{kind}: p99 / the quiet one")
}

fn play(run: &Run, row: &Row, column: &Column, arguments: &ShortagesArguments) -> Result<()> {
    let (stores, settings, folder) = (row.stores, row.settings, run.folder()?);
    let shape = Shape { stores, settings, memory_mib: arguments.memory, ..Shape::of(RECORDS) };
    let disks = rows::disks_of(row.name, folder.path())?;
    let mut shortage = ShortageBed { bed: TestBed::start_in(run, row.name, shape, folder)?, disks };
    shortage.bed.column = column.clone();
    shortage.wait_until_healthy()?;
    shell::output(&mut shortage.bench("load")?)?;
    let workload = if row.refuses_puts { "get" } else { "a" };
    let mut callers =
        shortage.bench(&format!("{workload} {CALLERS} --duration {}s", arguments.seconds))?;
    let quiet = shell::output(&mut callers)?;
    let fault = (row.begin)(&mut shortage)?;
    let during = shell::output(&mut callers)?;
    shortage.check_writes(row.refuses_puts)?;
    let resident = shortage.bed.resident_mib()? / f64::from(arguments.memory);
    drop(fault);
    let ended = Instant::now();
    shortage.wait_until_healthy()?;
    shortage.bed.note("recovery, s", ended.elapsed().as_secs_f64());
    shortage.bed.judge("resident at most / memory", resident, RESIDENT_TIMES);
    for kind in row.kinds() {
        let p99 = |printed: &str| figure(printed, &format!("/latency_us/{kind}/p99"));
        let (quiet, during) = (p99(&quiet)?, p99(&during)?);
        eprintln!("  {kind}: p99 {quiet:.0} us, and {during:.0} us meanwhile");
        shortage.bed.note(&p99_name(kind), during / quiet);
    }
    Ok(())
}

impl ShortageBed<'_> {
    /// `pinion bench` with this workload and these flags.
    fn bench(&self, workload: &str) -> Result<Command> {
        self.bed.command(RECORDS.into(), &format!("{workload} --distribution zipfian"))
    }

    /// Checks that a delete is answered, and that a put is answered or says that the disk is full.
    fn check_writes(&self, refuses_puts: bool) -> Result<()> {
        self.bed.pinion("raw delete meanwhile")?;
        match self.bed.pinion("raw put meanwhile value") {
            Ok(_) => ensure!(!refuses_puts, "a put succeeded on full disks"),
            Err(error) => ensure!(refuses_puts && error.to_string().contains("full"), error),
        }
        Ok(())
    }

    /// Waits until a put is answered, and the cluster misses nothing.
    fn wait_until_healthy(&self) -> Result<()> {
        let lines = ["raw put well again --timeout 2s", "cluster status --timeout 2s"];
        stores::wait("the cluster is healthy", || {
            lines.iter().all(|line| self.bed.pinion(line).is_ok())
        })
    }
}

impl Drop for ShortageBed<'_> {
    fn drop(&mut self) {
        // The disks are unmounted after their stores end, and before their folder is removed.
        self.bed.cluster.servers.clear();
        self.disks.clear();
    }
}
