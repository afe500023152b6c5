//! `pinion bench`: measures a running store.
//!
//! The cluster's client makes the calls; a connection is a client with connections of its own to
//! every core that it calls. In a closed loop each of `connections` × `depth` workers sends its
//! next call when the last one is answered. In an open loop (`--rate`) calls have planned times,
//! and latency counts from the planned time, so that a store that stalls pays for every call that
//! the stall held up.
//!
//! Each of `threads` threads has a fixed share of the work, so no call waits for another thread.
//!
//! The figures go to a report's folder (`crate::reports`), and in short to standard output.

mod caller;
mod cleanup;
mod interrupt;
mod meter;
mod own_cluster;
mod phases;
mod random;
mod records;
mod report;
mod schedule;
mod share;
mod thin;
mod threads;
mod ticks;
mod transaction;
mod worker;
mod workload;

use crate::cli::bench::{BenchArguments, BenchOptions, BenchTarget, Workload};
use crate::cli::exit;
use crate::reports::Folder;
use anyhow::Context as _;
use own_cluster::OwnCluster;
use pinion_runtime::machine::{Io, MachineConfig, raise_open_files};
use pinion_runtime::wall_clock;
use std::io::Write as _;
use std::process::ExitCode;
use std::sync::Arc;
use workload::{Action, Generator};

/// Bytes of the records in one call at most: just under the message that a store takes by default.
const BATCH_BYTES_MAX: u64 = (32 << 20) - (64 << 10);
/// The same for a batch with reads, whose values must fit one answer.
const READ_BATCH_BYTES_MAX: u64 = pinion_capnp::raw::VALUES_BYTES_MAX as u64;
/// Bytes of a batch whose size the run chooses, unless one record is larger. Every connection has
/// one in flight, and a small store must write them all within the timeout.
const CHOSEN_BATCH_BYTES_MAX: u64 = 1 << 20;
/// Bytes that a record takes in a call beside its value.
const RECORD_OVERHEAD_BYTES: u64 = 64;
/// Connections at most.
const CONNECTIONS_MAX: usize = 4096;
/// Threads at most.
const THREADS_MAX: usize = 256;

/// Runs the mode.
pub(crate) fn run(arguments: &BenchArguments) -> anyhow::Result<ExitCode> {
    let (arguments, interface) = match &arguments.target {
        BenchTarget::Raw(arguments) => (arguments, Interface::Raw),
        BenchTarget::Txn(arguments) => (arguments, Interface::Txn),
    };
    if let Some(wrong) = wrong_usage(arguments, interface) {
        eprintln!("pinion: {wrong}");
        return Ok(ExitCode::from(exit::USAGE));
    }
    if let Some(count) = arguments.print_operations {
        print_operations(arguments, count)?;
        return Ok(ExitCode::SUCCESS);
    }
    interrupt::listen().context("cannot receive signals")?;
    let ended = run_checked(arguments.clone(), interface);
    if interrupt::has_arrived() {
        if let Err(error) = &ended {
            say(format!("pinion: {error:#}"));
        }
        interrupt::end_process();
    }
    ended
}

/// Prints the operations of a run, without asking a cluster which records exist.
fn print_operations(arguments: &BenchOptions, count: usize) -> std::io::Result<()> {
    let mut generator = Generator::new(arguments, records::Records::default(), share::Share::WHOLE);
    let mut stdout = std::io::BufWriter::new(std::io::stdout().lock());
    for _ in 0..count {
        let Some(action) = generator.next() else { break };
        writeln!(stdout, "{action}")?;
        // A run draws a random number for each value.
        if matches!(action, Action::Update(_) | Action::Insert(_) | Action::ReadModifyWrite(_)) {
            generator.value();
        }
        if let Some(first) = generator.end_call() {
            generator.acknowledge(first);
        }
    }
    stdout.flush()
}

fn run_checked(mut arguments: BenchOptions, interface: Interface) -> anyhow::Result<ExitCode> {
    // The folder comes first, so that a name that is taken costs no run.
    let what = format!("{interface:?}-{:?}", arguments.workload).to_lowercase();
    let name = arguments.report.name.as_deref();
    let folder = arguments.report.parent().map(|to| Folder::create(to, name, &what, wall_clock()));
    let folder = folder.transpose()?.map(Arc::new);
    bound_batch(&mut arguments, interface);
    // The stores end with this function.
    let own = match &arguments.connect {
        Some(_) => None,
        None => Some(OwnCluster::start(arguments.stores)?),
    };
    if let Some(own) = &own {
        arguments.connect = Some(own.address.clone());
        arguments.identity.is_unused = true;
        // Nobody reads them again.
        arguments.keep = true;
    }
    // Each connection has a socket for each core. If the limit stays too low, the calls say so.
    let _ = raise_open_files();
    let cpu = |thread| arguments.cpu.map(|first| first.saturating_add(thread));
    let cpus = (0..arguments.threads).map(cpu).collect();
    let config = MachineConfig { cpus, ..MachineConfig::unpinned(1) };
    if Io::Portable.check(&config).is_ok() && Io::Uring.check(&config).is_err() {
        say("io_uring is not available, so the client uses epoll and takes more processor time");
    }
    threads::run(&config, async move |threads| {
        phases::run(threads, &arguments, interface, folder.as_deref()).await
    })
}

/// Writes a line to standard error. Ctrl-C also ends the reader of a pipe; `eprintln!` would then
/// panic before the records are removed.
fn say(line: impl AsRef<str>) {
    let _ = writeln!(std::io::stderr(), "{}", line.as_ref());
}

/// Lowers `--batch` if it does not fit one call. A measured transaction keeps its size, because the
/// client sends it in several calls.
fn bound_batch(arguments: &mut BenchOptions, interface: Interface) {
    let is_bounded =
        interface == Interface::Raw || arguments.one_call || arguments.workload == Workload::Load;
    let asked = arguments.batch;
    let bytes_max = match arguments.workload {
        Workload::Load | Workload::Put => BATCH_BYTES_MAX,
        _ => READ_BATCH_BYTES_MAX,
    };
    if is_bounded && asked > records_in(bytes_max, arguments.value_size) {
        let batch = records_in(CHOSEN_BATCH_BYTES_MAX, arguments.value_size);
        say(format!("pinion: {asked} such values do not fit one call; using --batch {batch}"));
        arguments.batch = batch;
    }
}

/// How many records fit into so many bytes; at least one.
fn records_in(bytes: u64, value_size: u64) -> usize {
    let records = bytes / value_size.saturating_add(RECORD_OVERHEAD_BYTES);
    usize::try_from(records).unwrap_or(usize::MAX).max(1)
}

/// How the store is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Interface {
    Raw,
    Txn,
}

fn wrong_usage(arguments: &BenchOptions, interface: Interface) -> Option<&'static str> {
    if arguments.records == 0
        || arguments.connections == 0
        || arguments.depth == 0
        || arguments.batch == 0
    {
        return Some("records, connections, depth and batch are at least 1");
    }
    if arguments.connections > CONNECTIONS_MAX {
        return Some("there are 4096 connections at most");
    }
    if !(1..=THREADS_MAX).contains(&arguments.threads) {
        return Some("--threads is from 1 to 256");
    }
    if arguments.threads > arguments.connections {
        return Some("each thread needs a connection: raise --connections, or lower --threads");
    }
    if arguments.workload == Workload::Timestamp && interface == Interface::Raw {
        return Some("timestamps are for transactions: use `pinion bench txn`");
    }
    if arguments.workload == Workload::Timestamp && arguments.through_store {
        return Some("--through-store is not for --workload timestamp");
    }
    let is_too_many = arguments.batch > pinion_capnp::txn::TIMESTAMPS_MAX as usize;
    if arguments.workload == Workload::Timestamp && is_too_many {
        return Some("a batch has 65536 timestamps at most");
    }
    if arguments.workload == Workload::Transfer {
        if interface == Interface::Raw {
            return Some("a transfer is a transaction: use `pinion bench txn`");
        }
        if arguments.records < 2 || arguments.value_size < 8 {
            return Some("a transfer needs two records, of 8 bytes or more");
        }
    }
    if arguments.across && arguments.workload != Workload::Transfer {
        return Some("--across is for `pinion bench txn` with --workload transfer");
    }
    if interface == Interface::Raw
        && (arguments.serializable || arguments.workload == Workload::Add)
    {
        return Some("--serializable and --workload add are for `pinion bench txn`");
    }
    let writes = matches!(arguments.workload, Workload::Put | Workload::Load | Workload::Add);
    if arguments.one_call && (interface == Interface::Raw || !writes) {
        return Some("--one-call is for `pinion bench txn` with --workload put, load or add");
    }
    let gets = matches!(arguments.workload, Workload::Get | Workload::C);
    if arguments.snapshot && (interface == Interface::Raw || !gets) {
        return Some("--snapshot is for `pinion bench txn` with --workload get or c");
    }
    if interface == Interface::Raw
        && arguments.batch > 1
        && matches!(arguments.workload, Workload::E | Workload::Scan | Workload::F | Workload::Rmw)
    {
        return Some("scans and read-modify-writes do not go in batches");
    }
    if arguments.rate.contains(&0) {
        return Some("a rate is at least 1");
    }
    if arguments.rate.len() > 1 && arguments.workload == Workload::Load {
        return Some("nobody knows how long `load` takes: give it one rate");
    }
    if arguments.duration.is_zero() {
        return Some("the duration is more than 0");
    }
    None
}
