//! The instructions that the three stores run in user space for a small pipelined call.
//!
//! The stores are many times slower under Callgrind, so their batches are larger than usual. Their
//! size depends on the load of the machine, so both programs run at the same time.

use super::trio::{STORES, Trio};
use super::{Bench, EARLIER, NOW};
use crate::bounds::{Bound, Verdicts, print_header};
use crate::callgrind::Callgrind;
use crate::load::{Interface, Load, Operation, with_retries};
use crate::server::output;
use anyhow::{Context, Result};
use clap::{Args, ValueEnum, value_parser};
use pinion_harness::figures::{figure, median};
use std::num::NonZeroUsize;
use std::panic::resume_unwind;
use std::path::Path;
use std::thread::ScopedJoinHandle;

const KEYS: u64 = 10_000;
const REGIONS: NonZeroUsize = NonZeroUsize::new(4).expect("it is not 0");

/// The loads of the part `instructions`.
#[derive(Args)]
pub(super) struct InstructionsArguments {
    /// The calls whose instructions are counted, with commas between them
    #[arg(long, value_delimiter = ',', default_value = "get,put,transfer")]
    calls: Vec<Call>,
    /// How often each is counted; the median is shown
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..))]
    counts: u32,
}

#[derive(Clone, Copy, ValueEnum)]
enum Call {
    Get,
    Put,
    Transfer,
}

impl Call {
    /// The load, and the operations of one count.
    fn load(self) -> (Load, u32) {
        match self {
            Self::Get => (Load::single(Operation::Get, 4, 64), 50_000),
            Self::Put => (Load::single(Operation::Put, 4, 64), 20_000),
            Self::Transfer => (Load::single(Operation::Transfer, 4, 16), 1000),
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Route {
    Routed,
    Forwarded,
}

pub(super) fn run(bench: &Bench<'_>, verdicts: &mut Verdicts) -> Result<()> {
    let InstructionsArguments { calls, counts } = &bench.arguments.instructions;
    Callgrind::install()?;
    let programs = bench.programs();
    let clusters = at_once(&programs, |(_, program)| ProfiledStores::start(bench, program, calls))?;
    print_header("instructions for an operation", &["program", "median", "least", "most"]);
    for (load, operations) in calls.iter().map(|call| call.load()) {
        for route in [Route::Routed, Route::Forwarded] {
            let row = format!("{}, {route:?}", load.operation.name()).to_lowercase();
            let count = |it: &ProfiledStores| with_retries(|| it.count(route, load, operations));
            // The stores open their connections and fill their caches.
            at_once(&clusters, count)?;
            let rounds = (0..*counts).map(|_| at_once(&clusters, count));
            let rounds: Vec<_> = rounds.collect::<Result<_>>()?;
            for (index, (name, _)) in programs.iter().enumerate() {
                let counted: Vec<_> = rounds.iter().map(|round| round[index]).collect();
                println!("| {row} | {name} | {} |", spread(&counted, 0)?);
            }
            if programs.len() > 1 {
                let ratios: Vec<_> = rounds.iter().map(|round| round[0] / round[1]).collect();
                println!("| {row} | {NOW} / {EARLIER} | {} |", spread(&ratios, 3)?);
                let ratio = median(&ratios).context("nothing was counted")?;
                let row = format!("{row}: instructions, {NOW} / {EARLIER}");
                verdicts.add(row, ratio, Bound::new(1.02, 0.95).exact());
            }
        }
    }
    Ok(())
}

/// Does the work for each item in a thread of its own.
fn at_once<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> Result<R> + Sync) -> Result<Vec<R>> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.iter().map(|item| scope.spawn(|| work(item))).collect();
        let results = threads.into_iter().map(ScopedJoinHandle::join);
        results.map(|result| result.unwrap_or_else(|panic| resume_unwind(panic))).collect()
    })
}

/// The median, the least and the most, as cells of a table.
fn spread(figures: &[f64], decimals: usize) -> Result<String> {
    let middle = median(figures).context("nothing was counted")?;
    let least = figures.iter().copied().fold(middle, f64::min);
    let most = figures.iter().copied().fold(middle, f64::max);
    Ok(format!("{middle:.decimals$} | {least:.decimals$} | {most:.decimals$}"))
}

/// Three stores under Callgrind.
struct ProfiledStores {
    trio: Trio,
    callgrind: Callgrind,
}

impl ProfiledStores {
    fn start(bench: &Bench<'_>, program: &Path, calls: &[Call]) -> Result<Self> {
        let callgrind = Callgrind::new(bench.arguments.directory.as_deref())?;
        let trio =
            Trio::start_with(bench, [program; STORES], &["--memory", "1G"], |index, store| {
                store.callgrind = Some(callgrind.counts(index));
            })?;
        for interface in [Interface::Raw, Interface::Txn] {
            if calls.iter().any(|call| call.load().0.interface() == interface) {
                trio.split(interface, REGIONS)?;
                trio.routing_client(KEYS).fill(interface)?;
            }
        }
        Ok(Self { trio, callgrind })
    }

    /// Returns the instructions for an operation.
    fn count(&self, route: Route, load: Load, operations: u32) -> Result<f64> {
        let client = match route {
            Route::Routed => self.trio.routing_client(KEYS),
            Route::Forwarded => self.trio.forwarded_client(KEYS),
        };
        let interface = load.interface().name();
        let line = format!("{interface} --workload {} {}", load.operation.name(), load.callers());
        let mut command = client.command(&line)?;
        command.args(["--no-load", "--timeout", "1m", "--operations", &operations.to_string()]);
        self.trio.gather_leaders()?;
        self.take_instructions()?;
        let done = figure(&output(&mut command)?, "/operations")?;
        Ok(self.take_instructions()? / done)
    }

    fn take_instructions(&self) -> Result<f64> {
        self.callgrind.take_instructions(&self.trio.cluster.servers)
    }
}
