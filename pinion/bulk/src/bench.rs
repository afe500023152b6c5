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
//! `phases` leads through a run, which has four parts:
//!
//! | part | modules |
//! | --- | --- |
//! | workload | `plan` reads flags and files; `workload`, `script` or `trace` feeds `call` |
//! | pacing | `worker` (closed loop); `pacer` and its parts (open loop); `search` |
//! | recording | `meter` for latencies, `outcome`, `achieved` and `offered` for counts |
//! | report | `report`, `bottleneck` and `tail` |
//!
//! The figures go to a report's folder (`crate::reports`), and in short to standard output.

mod achieved;
mod amounts;
mod bottleneck;
mod call;
mod caller;
mod chooser;
mod cleanup;
mod descriptors;
mod housekeeper;
mod idle;
mod interrupt;
mod key_order;
mod keys;
mod meter;
mod neighbours;
mod offered;
mod outcome;
mod own_cluster;
mod pacer;
mod phases;
mod plan;
mod random;
mod records;
mod report;
mod request;
mod route;
mod schedule;
mod script;
mod search;
mod shape;
mod share;
mod side;
mod spread;
mod stores;
mod tail;
mod thin;
mod threads;
mod tick;
mod timer;
mod trace;
mod transaction;
mod turns;
mod window;
mod worker;
mod workload;

use crate::options::bench::{BenchArguments, BenchTarget};
use crate::reports::Folder;
use anyhow::Context as _;
use own_cluster::OwnCluster;
use pinion_console::exit;
use pinion_console::failure::Failure;
use pinion_runtime::executor::{ExecutorConfig, Io};
use pinion_runtime::resources::raise_open_files;
use pinion_runtime::wall_clock;
use plan::Plan;
use request::Request;
use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use workload::Generator;

/// Runs the mode.
pub fn run(arguments: &BenchArguments) -> anyhow::Result<ExitCode> {
    let (arguments, interface) = match &arguments.target {
        BenchTarget::Raw(arguments) => (arguments, Interface::Raw),
        BenchTarget::Txn(arguments) => (arguments, Interface::Txn),
    };
    let plan = Plan::new(arguments.clone(), interface)
        .and_then(turns::fit)
        .map_err(|error| Failure::new(exit::USAGE, format!("{error:#}")))?;
    if let Some(count) = arguments.print_operations {
        print_operations(&plan, count)?;
        return Ok(ExitCode::SUCCESS);
    }
    if plan::draws_seed(arguments) {
        say(format!("this run has --seed {}", plan.options.seed));
    }
    interrupt::listen().context("cannot receive signals")?;
    let ended = run_checked(plan);
    if interrupt::has_arrived() {
        if let Err(error) = &ended {
            say(format!("pinion: {error:#}"));
        }
        interrupt::end_process();
    }
    ended
}

/// Prints the operations of a run, without asking a cluster which records exist.
fn print_operations(plan: &Plan, count: usize) -> std::io::Result<()> {
    let mut generator = Generator::new(plan, records::Records::default(), share::Share::WHOLE);
    let mut stdout = std::io::BufWriter::new(std::io::stdout().lock());
    for _ in 0..count {
        let Some(action) = generator.next() else { break };
        // The request is made in any case, because a run draws a random number for each value.
        match (generator.request(action), &plan.shape.script) {
            (Request::Scripted(drawn), Some(script)) => {
                writeln!(stdout, "{}: {drawn}", script.transactions[drawn.index].name)?;
            }
            _ => writeln!(stdout, "{action}")?,
        }
        if let Some(first) = generator.end_call() {
            generator.acknowledge(first);
        }
    }
    stdout.flush()
}

fn run_checked(mut plan: Plan) -> anyhow::Result<ExitCode> {
    // The folder comes first, so that a name that is taken costs no run.
    let (what, report) = (plan.folder_name(), &plan.options.report);
    let name = report.name.as_deref();
    let folder = report.parent().map(|to| Folder::create(to, name, &what, wall_clock()));
    let folder = folder.transpose()?.map(Arc::new);
    if plan.options.rounds.is_used() {
        return turns::run(&plan, folder.as_deref());
    }
    // The stores end with this function.
    let (_own, config) = prepare(&mut plan, None)?;
    threads::run(&config, async move |threads| phases::run(threads, &plan, folder.as_deref()).await)
}

/// Chooses the client's threads. Without an address, `program` or else this one starts a cluster.
fn prepare(
    plan: &mut Plan,
    program: Option<&Path>,
) -> anyhow::Result<(Option<OwnCluster>, ExecutorConfig)> {
    let own = match &plan.options.connect {
        Some(_) => None,
        None => {
            let this = std::env::current_exe().context("where is this program?")?;
            Some(OwnCluster::start(program.unwrap_or(&this), &mut plan.options)?)
        }
    };
    plan.run_id = pinion_runtime::random_u64();
    let arguments = &plan.options;
    // Each connection has a socket for each core. If the limit stays too low, the calls say so.
    let files = raise_open_files().unwrap_or(u64::MAX);
    let connections = arguments.connections;
    if connections >= length(files) {
        say(format!("pinion: {connections} connections exceed the limit of {files} open files"));
    }
    let cpu = |thread| arguments.cpu.map(|first| first.saturating_add(thread));
    let cpus = (0..arguments.threads).map(cpu).collect();
    let config = ExecutorConfig { cpus };
    if Io::Portable.check(&config).is_ok() && Io::Uring.check(&config).is_err() {
        say("io_uring is not available, so the client uses epoll");
    }
    Ok((own, config))
}

/// Writes a line to standard error. Ctrl-C also ends the reader of a pipe; `eprintln!` would then
/// panic before the records are removed.
fn say(line: impl AsRef<str>) {
    let _ = writeln!(std::io::stderr(), "{}", line.as_ref());
}

/// A count as a number to calculate with.
#[expect(clippy::cast_precision_loss, reason = "counts and sizes are far below 2^53")]
fn real(count: u64) -> f64 {
    count as f64
}

/// The whole part of a number, within the range of a count.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
fn whole(number: f64) -> u64 {
    number as u64
}

/// A count as a length in memory.
fn length(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}

/// How the store is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Interface {
    Raw,
    Txn,
}
