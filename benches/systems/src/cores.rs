//! `cargo xtask bench cores`: what grows with the number of a store's cores.
//!
//! No core is pinned, so a small machine can count sockets and packets of many cores. It cannot
//! time them: rates are measured only for as many cores as it has processors.

mod counts;
mod rates;
pub(crate) mod sockets;

use crate::bounds::{Bound, Verdicts};
use crate::cluster::Builder;
use crate::data_folder;
use crate::load::Interface;
use crate::regions::LoadedCluster;
use crate::rounds::named_or_release;
use anyhow::{Result, ensure};
use clap::{Args, ValueEnum, value_parser};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

const STORES: u16 = 3;
const REGIONS: usize = 128;
/// A store of very many cores gets more regions, so that each core has so many.
const REGIONS_PER_CORE_MIN: usize = 4;
const KEYS: u64 = 100_000;
const MEMORY_PER_CORE_MIB: usize = 256;

/// What is run, and where.
#[derive(Args)]
pub(crate) struct CoresArguments {
    /// The rows, with commas between them. By default all
    #[arg(long, value_enum, value_delimiter = ',')]
    rows: Vec<Row>,
    /// Measure this `pinion` program, as server and as client. By default a release build is made
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// The numbers of cores of `rates`, with commas between them. By default 1, 2, 4 and so on, and
    /// the number of processors
    #[arg(long, value_delimiter = ',', value_parser = value_parser!(u16).range(1..))]
    cores: Vec<u16>,
    /// Seconds of each load before it is measured, in which regions move between cores
    #[arg(long, default_value_t = 15, value_parser = value_parser!(u64).range(1..=3600))]
    warmup_seconds: u64,
    /// Seconds of each measurement
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Rounds of `uring` and `rates`; the medians count
    #[arg(long, default_value = "3")]
    rounds: NonZeroUsize,
    /// Folder on a real disk, in which the data get a temporary folder
    #[arg(long)]
    directory: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Row {
    /// Three stores of 8 cores, 32 connections that do not route: the busiest core, and sockets
    Plain,
    /// Three stores of 8 cores, 256 puts in flight: sockets, packets, and the cores of replicas
    Links,
    /// As `plain`, with 32 cores. Only the sockets have bounds
    Plain32,
    /// As `links`, with 32 cores. Only the sockets have bounds
    Links32,
    /// Three stores of one core: pipelined gets on io_uring and on portable I/O
    Uring,
    /// One store, and a client thread for each core: gets and puts a second
    Rates,
}

/// What all rows share.
struct Run<'a> {
    arguments: &'a CoresArguments,
    pinion: PathBuf,
    verdicts: Verdicts,
}

/// Measures the chosen rows, and goes on after one that fails. Fails if a floor is missed.
pub(crate) fn run(arguments: &CoresArguments) -> Result<()> {
    let core_counts = rates::core_counts(&arguments.cores, rates::processors()?)?;
    let pinion = named_or_release(arguments.program.as_deref())?;
    let mut run = Run { arguments, pinion, verdicts: Verdicts::default() };
    let rows = if arguments.rows.is_empty() { Row::value_variants() } else { &arguments.rows };
    let mut broken = Vec::new();
    for row in rows {
        let folder = data_folder(arguments.directory.as_deref())?;
        let measured = match row {
            Row::Plain => counts::plain(&mut run, folder.path(), 8),
            Row::Links => counts::links(&mut run, folder.path(), 8),
            Row::Plain32 => counts::plain(&mut run, folder.path(), 32),
            Row::Links32 => counts::links(&mut run, folder.path(), 32),
            Row::Uring => rates::uring(&mut run, folder.path()),
            Row::Rates => rates::by_cores(&run, folder.path(), &core_counts),
        };
        if let Err(error) = measured {
            eprintln!("{row:?}: {error:#}");
            broken.push(row);
        }
    }
    let judged = run.verdicts.finish("figure");
    ensure!(broken.is_empty(), "these rows did not reach their end: {broken:?}");
    judged
}

impl Run<'_> {
    /// Starts stores of so many cores in `folder`, splits the keys, and writes them.
    fn start(&self, stores: Builder, cores: u16, folder: &Path) -> Result<LoadedCluster> {
        let cores = usize::from(cores);
        let regions = REGIONS.max(REGIONS_PER_CORE_MIN * cores).try_into()?;
        let memory = format!("{}M", MEMORY_PER_CORE_MIB * cores);
        let cluster = stores.cores(cores).flags(&["--memory", &memory]).start(folder)?;
        LoadedCluster::new(&self.pinion, cluster, Interface::Raw, regions, KEYS)
    }

    /// Prints a figure at once, and keeps it for the table at the end.
    fn judge(&mut self, subject: &str, figure: &str, value: f64, bound: Bound) {
        eprintln!("{subject}: {figure}: {value:.2}");
        self.verdicts.add(format!("{subject}: {figure}"), value, bound);
    }

    fn warmup(&self) -> Duration {
        Duration::from_secs(self.arguments.warmup_seconds)
    }

    fn duration(&self) -> Duration {
        Duration::from_secs(self.arguments.seconds)
    }
}
