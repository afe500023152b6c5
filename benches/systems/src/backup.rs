//! `cargo xtask bench backup`: the processor time of a backup beside a scan, that of a restore
//! beside a bulk load, and their memory for two sizes of data.
//!
//! Each figure is of the command and the store together, until the store's compactions are over.
//! The values are random letters: a scan need not escape them, and a backup cannot compress them.

use super::bounds::{Bound, Verdicts, print_header};
use super::cluster::Builder;
use super::usage::processor_time;
use super::{data_folder, rounds};
use crate::server::{Server, memory_kib};
use anyhow::{Context, Result, ensure};
use clap::{Args, value_parser};
use pinion_harness::figures::median;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

const TIME: Bound = Bound::new(1.2, 0.5);
const MEMORY: Bound = Bound::floor(1.2);

/// What is run, and where.
#[derive(Args)]
pub(crate) struct BackupArguments {
    /// Measure this `pinion` program. By default a release build is made
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// MB of data for the processor time; 0 leaves these rows out
    #[arg(long, default_value_t = 2000)]
    size: u64,
    /// MB of the smaller data for the memory; 0 leaves these rows out
    #[arg(long, default_value_t = 400)]
    small: u64,
    /// MB of the larger data for the memory. The folder needs about three times as much space
    #[arg(long, default_value_t = 4000)]
    large: u64,
    /// Bytes of a value
    #[arg(long, default_value_t = 1024, value_parser = value_parser!(u32).range(1..))]
    value_size: u32,
    /// The store's budget of memory
    #[arg(long, default_value = "256M")]
    memory: String,
    /// Rounds for the processor time; the medians count
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// Folder on a real disk for the data
    #[arg(long)]
    directory: Option<PathBuf>,
}

/// What one command has cost: the figure of the command, and that of the store.
#[derive(Clone, Copy)]
struct CommandCost {
    seconds: [f64; 2],
    /// The most that was resident meanwhile.
    mib: [f64; 2],
}

const NAMES: [&str; 4] = ["bulk load", "scan", "backup", "restore"];
const LOAD: usize = 0;
const SCAN: usize = 1;
const BACKUP: usize = 2;
const RESTORE: usize = 3;

pub(crate) fn run(arguments: &BackupArguments) -> Result<()> {
    let bench =
        Bench { program: rounds::named_or_release(arguments.program.as_deref())?, arguments };
    let mut verdicts = Verdicts::default();
    if arguments.size > 0 {
        let rounds = (0..arguments.rounds).map(|_| bench.round(arguments.size));
        let rounds = rounds.collect::<Result<Vec<_>>>()?;
        let seconds = |row: usize, of: fn([f64; 2]) -> f64| {
            let figures: Vec<_> = rounds.iter().map(|costs| of(costs[row].seconds)).collect();
            median(&figures).unwrap_or(f64::NAN)
        };
        let both = |row| seconds(row, |[command, store]| command + store);
        print_header("seconds of processor time", &["command", "store", "both"]);
        for (row, name) in NAMES.iter().enumerate() {
            let (command, store) = (seconds(row, |it| it[0]), seconds(row, |it| it[1]));
            println!("| {name} | {command:.2} | {store:.2} | {:.2} |", both(row));
        }
        verdicts.add("a backup / a scan to a file".into(), both(BACKUP) / both(SCAN), TIME);
        verdicts.add("a restore / a bulk load".into(), both(RESTORE) / both(LOAD), TIME);
    }
    if arguments.small > 0 {
        let (small, large) = (bench.round(arguments.small)?, bench.round(arguments.large)?);
        let sizes = [arguments.small, arguments.large].map(|mb| format!("{mb} MB"));
        print_header("MiB resident at most", &[&sizes[0], &sizes[1]]);
        for row in [BACKUP, RESTORE] {
            for (index, process) in ["command", "store"].iter().enumerate() {
                let (name, small, large) =
                    (NAMES[row], small[row].mib[index], large[row].mib[index]);
                println!("| {name}, {process} | {small:.0} | {large:.0} |");
                let name = format!("memory of a {name}'s {process}, {} / {}", sizes[1], sizes[0]);
                verdicts.add(name, large / small, MEMORY);
            }
        }
    }
    verdicts.finish("ratio")
}

struct Bench<'a> {
    program: PathBuf,
    arguments: &'a BackupArguments,
}

impl Bench<'_> {
    /// Loads a new store, scans it, backs it up, and restores that on another new store.
    fn round(&self, mb: u64) -> Result<[CommandCost; 4]> {
        let folder = data_folder(self.arguments.directory.as_deref())?;
        let (home, value_size) = (folder.path(), self.arguments.value_size);
        let pairs = mb * 1_000_000 / u64::from(value_size);
        let command = |address: &str, line: &str| {
            let mut command = Command::new(&self.program);
            command.args(line.split(' ')).args(["--connect", address]).current_dir(home);
            command.stdin(Stdio::piped()).stdout(File::create(home.join("output"))?);
            anyhow::Ok(command)
        };
        let (store, address) = self.start(&home.join("source"))?;
        // A file would be read twice, and so cost more than a program's bulk load.
        let mut load = command(&address, "raw batch-put --per-region -")?;
        let load = measure(&store, &mut load, |input| write_pairs(input, pairs, value_size))?;
        let run = |store: &Server, address: &str, line| {
            measure(store, &mut command(address, line)?, |_| Ok(()))
        };
        let scan = run(&store, &address, "raw scan --limit 1000000000000")?;
        let backup = run(&store, &address, "backup create backups --rate 0")?;
        drop(store);
        std::fs::remove_dir_all(home.join("source"))?;
        let (store, address) = self.start(&home.join("target"))?;
        let restore = run(&store, &address, "restore backups --output json")?;
        let printed: serde_json::Value = std::fs::read_to_string(home.join("output"))?.parse()?;
        ensure!(printed["keys"] == pairs, "{pairs} pairs were loaded, but: {printed}");
        let costs = [load, scan, backup, restore];
        for (name, CommandCost { seconds, mib }) in NAMES.iter().zip(costs) {
            eprintln!("{mb} MB, {name}: {seconds:.2?} s, {mib:.0?} MiB");
        }
        Ok(costs)
    }

    fn start(&self, directory: &Path) -> Result<(Server, String)> {
        let store = Builder::new(&self.program, 1).flags(&["--memory", &self.arguments.memory]);
        Ok(store.splitting_by_load().start(directory)?.into_store())
    }
}

fn write_pairs(input: &mut dyn Write, pairs: u64, value_size: u32) -> Result<()> {
    let (mut input, mut random) = (BufWriter::new(input), fastrand::Rng::with_seed(1));
    let mut value = vec![0; value_size as usize];
    for number in 0..pairs {
        random.fill(&mut value);
        for byte in &mut value {
            *byte = b'a' + *byte % 26;
        }
        write!(input, "key{number:012}\t")?;
        input.write_all(&value)?;
        input.write_all(b"\n")?;
    }
    Ok(input.flush()?)
}

/// Runs a command to its end. `feed` writes its standard input.
fn measure(
    store: &Server,
    command: &mut Command,
    feed: impl FnOnce(&mut dyn Write) -> Result<()>,
) -> Result<CommandCost> {
    store.wait_until_idle()?;
    // This resets the store's peak of memory; see proc_pid_clear_refs(5).
    std::fs::write(format!("/proc/{}/clear_refs", store.id()), "5")?;
    let before = processor_time(store.id())?;
    let mut child = command.spawn()?;
    let written = feed(&mut child.stdin.take().context("the command has no input")?);
    let usage =
        wait(&child).with_context(|| format!("{command:?}")).and_then(|it| written.map(|()| it))?;
    store.wait_until_idle()?;
    let store_seconds = processor_time(store.id())?.saturating_sub(before).as_secs_f64();
    let figure = |number: i64| u32::try_from(number).map_or(f64::NAN, f64::from);
    let seconds = |time: libc::timeval| figure(time.tv_sec) + figure(time.tv_usec) / 1e6;
    let store_kib = memory_kib(store.id(), "VmHWM:")?.cast_signed();
    Ok(CommandCost {
        seconds: [seconds(usage.ru_utime) + seconds(usage.ru_stime), store_seconds],
        mib: [usage.ru_maxrss, store_kib].map(|kib| figure(kib) / 1024.0),
    })
}

/// Waits for a child that must succeed, and returns what it has used.
fn wait(child: &Child) -> Result<libc::rusage> {
    let (id, mut status) = (child.id().cast_signed(), 0);
    // SAFETY: `rusage` has only integers, and the call writes only to the two local variables.
    let (ended, usage) = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        (libc::wait4(id, &raw mut status, 0, &raw mut usage), usage)
    };
    ensure!(ended == id && status == 0, "it has failed");
    Ok(usage)
}
