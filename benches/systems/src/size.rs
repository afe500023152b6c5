//! `cargo xtask bench size`: stores with many times more data than memory.

mod bed;
mod documents;
mod peers;
mod restart;
mod sheet;
pub(crate) mod shortages;
mod streams;
mod table;
mod trials;
mod values;

use crate::load::Interface::{Raw, Txn};
use crate::rounds::named_or_release;
use anyhow::{Result, ensure};
use clap::{Args, Parser, ValueEnum};
use sheet::Sheet;
use std::num::{NonZeroU64, NonZeroUsize};
use std::path::PathBuf;
use std::time::Duration;
use tempfile::TempDir;

/// A key of `pinion bench` and its value.
const PAIR_BYTES: u32 = 120;
const KEY_BYTES: u32 = 20;
const KEYS_IN_A_GB: u32 = 1_000_000_000 / PAIR_BYTES;
const SMALL_KEYS: u32 = 6_000_000;
const LARGE_KEYS: u32 = 60_000_000;
/// The memory of a store, unless a row has its own.
const MEMORY_MIB: u32 = 256;

/// What is run, and where.
#[derive(Parser)]
pub(crate) struct SizeArguments {
    /// The rows, with commas between them. By default all but `huge`, `rolling` and `restart`
    #[arg(long, value_enum, value_delimiter = ',')]
    rows: Vec<Row>,
    /// Multiplies all numbers of keys. The bounds are meant for 1
    #[arg(long, default_value_t = 1.0)]
    scale: f64,
    /// The memory of every store in MiB, instead of the row's own
    #[arg(long, value_name = "MIB")]
    memory: Option<u32>,
    /// Run RocksDB in this `pinion-bench-peers` program. By default it is built
    #[arg(long, value_name = "PATH")]
    peers_program: Option<PathBuf>,
    /// Rounds of gets and of fio, or of zstd and of LZ4, in turn; the medians count
    #[arg(long, default_value = "3")]
    rounds: NonZeroUsize,
    /// Rounds of the small and the large load, in turn. Three give a reliable processor time
    #[arg(long, default_value = "1")]
    load_rounds: NonZeroUsize,
    /// Seconds of each measurement of gets
    #[arg(long, default_value = "3")]
    seconds: NonZeroU64,
    #[command(flatten)]
    paths: Paths,
}

/// The program and its folder.
#[derive(Args, Clone)]
struct Paths {
    /// Measure this `pinion` program, as server and as client. By default a release build is made
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// Folder on a real disk for the data. Nothing else should read from that disk meanwhile
    #[arg(long)]
    directory: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Row {
    /// One store, 6 and 60 million raw keys: the load, gets, paced overwrites and a restart
    Raw,
    /// The same with 4 GB, for which cold gets have their floors
    Reads,
    /// As `raw`, with transactional keys
    Txn,
    /// As `raw`, on three stores with up to 4 GB each
    RawThree,
    /// As `txn`, on three stores with up to 5 GB each
    TxnThree,
    /// Snapshots after one of three stores missed 1 GB. Shares the load of `raw-three`
    Away,
    /// Memory with 2 million keys in 330 regions
    Regions,
    /// The size of flushes under single puts to 330 regions, with 2 GiB
    Flushes,
    /// Paced and unpaced overwrites of 970 MB in 48 regions, with 64 MiB
    Overwrites,
    /// The space of 1 GB of compressible pairs, loaded in order and shuffled
    Compression,
    /// Bytes written, kept and read for 256 MiB of values of 64 KiB, raw and transactional
    Values,
    /// 500 MB of Debian's package records as JSON, with zstd and with LZ4. Needs `apt-cache`
    Documents,
    /// Bytes read by cold scans in pages, and written by a restore, of 480 MB
    Restore,
    /// Bytes logged by `import txn` of 100 MB of the package records
    Import,
    /// The loads and gets of `raw` in RocksDB, with the same memory
    Rocksdb,
    /// 200 million keys with 1 GiB; every key is checked
    Huge,
    /// Three stores restart in turn under load; every key is checked. Shares the load of
    /// `txn-three`
    Rolling,
    /// One of two stores is killed under puts, five times
    Restart,
}

/// What all rows share.
struct Run<'a> {
    arguments: &'a SizeArguments,
    pinion: PathBuf,
    sheet: Sheet,
}

impl Run<'_> {
    fn has(&self, row: Row) -> bool {
        match self.arguments.rows.as_slice() {
            [] => !matches!(row, Row::Huge | Row::Rolling | Row::Restart),
            rows => rows.contains(&row),
        }
    }

    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it saturates")]
    fn scaled(&self, count: u32) -> u32 {
        (f64::from(count) * self.arguments.scale).ceil() as u32
    }

    fn folder(&self) -> Result<TempDir> {
        crate::data_folder(self.arguments.paths.directory.as_deref())
    }

    fn duration(&self) -> Duration {
        Duration::from_secs(self.arguments.seconds.get())
    }

    fn measure(&self, row: Row) -> Result<()> {
        match row {
            Row::Raw => table::small_and_large(self, Raw, 1, LARGE_KEYS).map(drop),
            Row::Reads => table::reads(self),
            Row::Txn => table::small_and_large(self, Txn, 1, LARGE_KEYS).map(drop),
            Row::Away if self.has(Row::RawThree) => Ok(()),
            Row::Rolling if self.has(Row::TxnThree) => Ok(()),
            Row::RawThree | Row::Away => {
                let load = if row == Row::Away { table::loaded } else { table::small_and_large };
                let bed = load(self, Raw, 3, 4 * KEYS_IN_A_GB)?;
                if self.has(Row::Away) { trials::away(bed) } else { Ok(()) }
            }
            Row::TxnThree | Row::Rolling => {
                let load = if row == Row::Rolling { table::loaded } else { table::small_and_large };
                let bed = load(self, Txn, 3, 5 * KEYS_IN_A_GB)?;
                if self.has(Row::Rolling) { trials::rolling(bed) } else { Ok(()) }
            }
            Row::Regions => trials::regions(self),
            Row::Flushes => trials::flushes(self),
            Row::Overwrites => trials::overwrites(self),
            Row::Compression => trials::compression(self),
            Row::Values => values::measure(self),
            Row::Documents => documents::compare_compression(self),
            Row::Restore => streams::measure(self),
            Row::Import => documents::import_txn(self),
            Row::Rocksdb => peers::rocksdb(self),
            Row::Huge => trials::huge(self),
            Row::Restart => restart::measure(self),
        }
    }
}

/// Measures a row that has a command of its own.
fn run_alone(paths: &Paths, measure: impl FnOnce(&Run) -> Result<()>) -> Result<()> {
    let arguments = &SizeArguments { paths: paths.clone(), ..SizeArguments::parse_from(["bench"]) };
    let pinion = named_or_release(paths.program.as_deref())?;
    let run = Run { arguments, pinion, sheet: Sheet::default() };
    measure(&run).and(run.sheet.finish())
}

/// Measures the chosen rows, and goes on after one that fails. Fails if a floor is missed.
pub(crate) fn run(arguments: &SizeArguments) -> Result<()> {
    ensure!(arguments.scale > 0.0 && arguments.scale <= 20.0, "--scale is above 0 and at most 20");
    let pinion = named_or_release(arguments.paths.program.as_deref())?;
    let run = Run { arguments, pinion, sheet: Sheet::default() };
    let mut broken = Vec::new();
    for &row in Row::value_variants().iter().filter(|&&row| run.has(row)) {
        if let Err(error) = run.measure(row) {
            eprintln!("{row:?}: {error:#}");
            broken.push(row);
        }
    }
    let judged = run.sheet.finish();
    ensure!(broken.is_empty(), "these rows did not reach their end: {broken:?}");
    judged
}
