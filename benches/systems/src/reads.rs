//! `cargo xtask bench reads`: what reads cost and how long they wait, for pairs of 120 bytes.
//!
//! - `costs`: the stores' processor time for an operation, beside an earlier program;
//! - `waits`: how long a rare reader waits after and beside a bulk writer;
//! - `open_loop`: the latency at a part of the highest rate.

mod costs;
mod open_loop;
mod stores;
mod waits;

use crate::bounds::Verdicts;
use crate::rounds::RoundsArguments;
use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};
use std::path::{Path, PathBuf};

const NOW: &str = "now";
const EARLIER: &str = "earlier";

/// These options choose the programs and the rows.
#[derive(Args)]
pub(crate) struct ReadsArguments {
    #[command(flatten)]
    rounds: RoundsArguments,
    /// The rows, with commas between them. By default all but `open-loop`
    #[arg(long, value_enum, value_delimiter = ',')]
    rows: Vec<Row>,
    /// Multiplies the numbers of keys and of writes. The bounds are meant for 1
    #[arg(long, default_value_t = 1.0)]
    scale: f64,
    /// The memory in MiB of the stores of `cold-get` and `lone-cold-get`. They get 30 times as
    /// much data, which is on the disk once for each program
    #[arg(long, value_name = "MIB", default_value_t = 256)]
    cold_memory: u32,
    /// Folder on a real disk, in which the data get a temporary folder
    #[arg(long)]
    directory: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Row {
    /// The first get after 350,000 puts
    FirstGet,
    /// One get a second beside a writer that saturates the core
    RareGet,
    /// The same for a scan of ten keys
    RareScan,
    /// Raw scans of 8,192 pairs from memory
    Scan,
    /// Raw scans of ten keys from memory
    ShortScan,
    /// Pipelined gets from memory
    Get,
    /// Pipelined puts
    Put,
    /// Half gets and half puts, pipelined
    A,
    /// Transactional scans of 8,192 pairs from memory, through a store that forwards
    TxnScan,
    /// A load of incompressible values beyond memory
    Load,
    /// Gets from the disk, 32 in flight
    ColdGet,
    /// The same with one in flight
    LoneColdGet,
    /// The latency of gets and of puts at a fifth and at half of the highest rate
    OpenLoop,
}

/// All rows run with these options and programs.
struct Bench<'a> {
    arguments: &'a ReadsArguments,
    now: PathBuf,
    earlier: Option<PathBuf>,
}

impl Bench<'_> {
    fn has(&self, row: Row) -> bool {
        match self.arguments.rows.as_slice() {
            [] => row != Row::OpenLoop,
            rows => rows.contains(&row),
        }
    }

    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it saturates")]
    fn scaled(&self, count: u32) -> u32 {
        (f64::from(count) * self.arguments.scale).ceil() as u32
    }

    /// The programs with their names, the earlier one first.
    fn programs(&self) -> Vec<(&'static str, &Path)> {
        let earlier = self.earlier.as_deref().map(|program| (EARLIER, program));
        earlier.into_iter().chain([(NOW, self.now.as_path())]).collect()
    }

    /// The program that makes the load. It is the same for both, so that only the stores differ.
    fn client(&self) -> &Path {
        self.earlier.as_deref().unwrap_or(&self.now)
    }
}

/// Measures the chosen rows, and goes on after a part that fails. Fails if a floor is missed.
pub(super) fn run(arguments: &ReadsArguments) -> Result<()> {
    ensure!(arguments.scale > 0.0 && arguments.scale <= 20.0, "--scale is above 0 and at most 20");
    let now = arguments.rounds.program()?;
    let bench = Bench { arguments, now, earlier: arguments.rounds.earlier_program()? };
    let mut verdicts = Verdicts::default();
    let outcomes = [
        waits::measure(&bench, &mut verdicts),
        costs::measure(&bench, &mut verdicts),
        open_loop::measure(&bench),
    ];
    let errors: Vec<_> = outcomes.into_iter().filter_map(Result::err).collect();
    for error in &errors {
        eprintln!("error: {error:#}");
    }
    let judged = verdicts.finish("row");
    ensure!(errors.is_empty(), "some rows did not reach their end");
    judged
}
