//! The peak memory of stores with a small budget, while many connections send large reads.

use super::Bench;
use super::reads::{self, Read};
use super::trio::{GATEWAY, Trio};
use crate::bounds::{Bound, Verdicts, print_header};
use crate::load::Interface;
use crate::server::memory_kib;
use anyhow::Result;
use clap::{Args, ValueEnum};
use futures_util::future::{join, join_all, try_join_all};
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::Path;
use std::time::Duration;

const BUDGET_MIB: u32 = 256;
const CONNECTIONS: usize = 100;
const REGIONS: NonZeroUsize = NonZeroUsize::new(2).expect("it is not 0");
/// In this time the client has sent all its calls.
const SENDING: Duration = Duration::from_millis(20);

/// The load of the part `memory`.
#[derive(Args)]
pub(super) struct MemoryArguments {
    /// The kinds of reads of the part `memory`, with commas between them; by default all
    #[arg(long, value_delimiter = ',')]
    reads: Vec<Read>,
    /// MiB of values that each of its 100 connections asks for at once
    #[arg(long, default_value_t = 8, value_name = "MIB")]
    asked: usize,
    /// Milliseconds for which they read no answers at first
    #[arg(long, default_value_t = 1000, value_name = "MS")]
    late: u64,
}

/// The calls, failures and closed connections that the clients have counted.
struct Outcome {
    calls: usize,
    failures: Vec<anyhow::Error>,
    closed: usize,
}

pub(super) fn run(bench: &Bench<'_>, verdicts: &mut Verdicts) -> Result<()> {
    let chosen = &bench.arguments.memory.reads;
    let reads = if chosen.is_empty() { Read::value_variants() } else { chosen };
    let columns = ["leader", "leader, MiB", "gateway, MiB", "third, MiB", "failed", "cut off"];
    print_header("read", &columns);
    for (name, leader) in bench.programs() {
        let mut highest_kib = 0;
        let mut failed = 0;
        for &read in reads {
            let (peaks_kib, outcome) = measure(bench, leader, read)?;
            let Outcome { calls, failures, closed } = outcome;
            let peaks: Vec<_> = peaks_kib.iter().map(|kib| (kib >> 10).to_string()).collect();
            let count = failures.len();
            println!(
                "| {read:?} | {name} | {} | {count} of {calls} | {closed} |",
                peaks.join(" | ")
            );
            if let Some(first) = failures.first() {
                eprintln!("  the first failure: {first:#}");
            }
            highest_kib = peaks_kib.into_iter().fold(highest_kib, u64::max);
            failed += count + closed;
        }
        let ratio = f64::from(u32::try_from(highest_kib)?) / f64::from(BUDGET_MIB << 10);
        let row = format!("peak memory / {BUDGET_MIB}M, with the leader of {name}");
        verdicts.add(row, ratio, Bound::new(1.2, 1.0).exact());
        let row = format!("failed reads and closed connections, with the leader of {name}");
        verdicts.add(row, f64::from(u32::try_from(failed)?), Bound::new(0.0, 0.0).exact());
    }
    Ok(())
}

/// Returns the peak of each store. Each read has a new cluster, because a peak never falls.
fn measure(bench: &Bench<'_>, leader: &Path, read: Read) -> Result<(Vec<u64>, Outcome)> {
    let flags = ["--memory", &format!("{BUDGET_MIB}M")];
    let trio = Trio::start(bench, [leader, &bench.now, &bench.now], &flags)?;
    trio.split(Interface::Raw, REGIONS)?;
    let MemoryArguments { asked, late, .. } = bench.arguments.memory;
    let depth = (asked << 20).div_ceil(read.value_bytes());
    let crowd = send_reads(trio.address(GATEWAY)?, read, depth, Duration::from_millis(late));
    let outcome = pinion_runtime::executor::block_on(crowd)??;
    let peaks = trio.cluster.servers.iter().map(|server| memory_kib(server.id(), "VmHWM:"));
    Ok((peaks.collect::<Result<_>>()?, outcome))
}

async fn send_reads(
    gateway: SocketAddr,
    read: Read,
    depth: usize,
    late: Duration,
) -> Result<Outcome> {
    let connections = try_join_all((0..CONNECTIONS).map(|_| reads::connect(gateway))).await?;
    let written = read.write_value(&connections[0]).await?;
    written.read(&connections[0]).await?;
    let callers = connections.iter().flat_map(|connection| std::iter::repeat_n(connection, depth));
    let stall = async {
        pinion_runtime::sleep(SENDING).await;
        // This thread reads all connections.
        std::thread::sleep(late);
    };
    let (outcomes, ()) = join(join_all(callers.map(|it| written.read(it))), stall).await;
    Ok(Outcome {
        calls: outcomes.len(),
        failures: outcomes.into_iter().filter_map(Result::err).collect(),
        closed: connections.iter().filter(|connection| connection.is_closed()).count(),
    })
}
