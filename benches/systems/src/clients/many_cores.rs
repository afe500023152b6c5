//! The row `rust`: one thread of the Rust client, against one store of many cores.
//!
//! Each program is both the store and its client. No core is pinned, so a small machine can count
//! the packets and the instructions of many cores, but its rates say little.

use super::ClientsArguments;
use crate::bounds::{Bound, Verdicts, print_header};
use crate::callgrind::Callgrind;
use crate::cluster::Builder;
use crate::cost::{CLIENT_TIME, Cost, RATE};
use crate::load::{Interface, Load, Operation, WARMUP, with_retries};
use crate::regions::LoadedCluster;
use crate::rounds::{Results, System};
use crate::server::{Server, output};
use crate::sockets::Sockets;
use crate::{data_folder, setup, stores};
use anyhow::{Context, Result, ensure};
use pinion_harness::figures::{figure, median};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::panic::resume_unwind;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};
use tempfile::TempDir;

pub(super) const ROW: &str = "rust";
const CORES: usize = 32;
const REGIONS: NonZeroUsize = NonZeroUsize::new(64).expect("it is not 0");
const IN_FLIGHT: u32 = 256;
const KEYS: u64 = 10_000;
/// The gets of one count of instructions.
const COUNTED_GETS: u32 = 50_000;
/// The load goes on for so much longer than asked: a closed socket has no counters.
const READINGS_MAX: Duration = Duration::from_secs(1);
/// Each core fills its log segments with zeros, which takes long at the default size.
const SETTINGS: &str = "log.segment_size = '8M'\nlimits.value_max = '1M'\n";
const PACKETS: Bound = Bound::new(0.15, 0.05).exact();
const INSTRUCTIONS: Bound = Bound::new(1.1, 1.0).exact();
const NAMES: [&str; 2] = ["now", "before"];

pub(super) fn run(arguments: &ClientsArguments, now: &Path, verdicts: &mut Verdicts) -> Result<()> {
    setup::debian(&["iproute2"])?;
    let before = arguments.rounds.earlier_program()?;
    let programs: Vec<_> = [now].into_iter().chain(before.as_deref()).collect();
    let subject = format!("Rust, one thread, a store of {CORES} cores");
    let packets = count_packets(arguments, &programs)?;
    verdicts.add(format!("{subject}: packets for a get"), packets, PACKETS);
    if before.is_none() {
        println!("\nThe store's instructions are counted with --against or --against-program.");
        return Ok(());
    }
    let ratio = count_instructions(arguments, &programs)?;
    let figure = "the store's instructions for a get, now / before";
    verdicts.add(format!("{subject}: {figure}"), ratio, INSTRUCTIONS);
    Ok(())
}

/// Prints the costs of gets and puts, and returns the first program's packets for a get.
fn count_packets(arguments: &ClientsArguments, programs: &[&Path]) -> Result<f64> {
    let stores = ManyCoreStore::start_all(arguments, programs, false)?;
    let duration = Duration::from_secs(arguments.rounds.seconds);
    let columns = ["program", "packets", "client's us", "store's us", "a second"];
    let mut lines = Vec::new();
    for operation in [Operation::Get, Operation::Put] {
        let load = Load::single(operation, 1, IN_FLIGHT);
        let all = in_turn(arguments, &stores, |store| {
            let (packets, cost) = store.measure(load, duration)?;
            Ok([packets, CLIENT_TIME.2(&cost), cost.usage.server_us, RATE.2(&cost)])
        })?;
        lines.extend(NAMES.into_iter().zip(all).map(|(name, medians)| (load, name, medians)));
    }
    print_header(&format!("Rust, {CORES} cores"), &columns);
    for (load, name, [packets, client, store, rate]) in &lines {
        println!("| {load} | {name} | {packets:.3} | {client:.2} | {store:.2} | {rate:.0} |");
    }
    Ok(lines[0].2[0])
}

/// Prints the stores' instructions for a get, and returns the ratio of the two programs.
fn count_instructions(arguments: &ClientsArguments, programs: &[&Path]) -> Result<f64> {
    Callgrind::install()?;
    let stores = ManyCoreStore::start_all(arguments, programs, true)?;
    let counts = in_turn(arguments, &stores, |store| Ok([store.count_instructions()?]))?;
    print_header("program", &["the store's instructions for a get"]);
    for (name, [count]) in NAMES.iter().zip(&counts) {
        println!("| {name} | {count:.0} |");
    }
    Ok(counts[0][0] / counts[1][0])
}

/// The medians of each store's figures. Only the measured store runs.
fn in_turn<const N: usize>(
    arguments: &ClientsArguments,
    stores: &[ManyCoreStore],
    measure: impl Fn(&ManyCoreStore) -> Result<[f64; N]>,
) -> Result<Vec<[f64; N]>> {
    let mut rounds = vec![Vec::new(); stores.len()];
    let sides: Vec<_> = stores.iter().enumerate().collect();
    let mut turns = Results::new(arguments.rounds.rounds as usize, &[])?;
    turns.take_turns(&sides, |_, &(index, store), _| {
        store.signal(Signal::CONT)?;
        let figures = with_retries(|| measure(store))?;
        eprintln!("  {} | {figures:.3?}", NAMES[index]);
        rounds[index].push(figures);
        store.signal(Signal::STOP)
    })?;
    let medians = |rounds: Vec<[f64; N]>| {
        let column = |at: usize| rounds.iter().map(|round| round[at]).collect::<Vec<_>>();
        std::array::from_fn(|at| median(&column(at)).unwrap_or(f64::NAN))
    };
    Ok(rounds.into_iter().map(medians).collect())
}

/// A store with all keys, whose regions are on all cores.
struct ManyCoreStore {
    filled: LoadedCluster,
    callgrind: Option<Callgrind>,
    _data: TempDir,
}

impl ManyCoreStore {
    /// Starts a store of each program, and stops it with SIGSTOP.
    fn start_all(arguments: &ClientsArguments, all: &[&Path], counts: bool) -> Result<Vec<Self>> {
        let directory = arguments.directory.as_deref();
        let start = |pinion: &&Path| {
            let callgrind = counts.then(|| Callgrind::new(directory)).transpose()?;
            let store = Self::start(pinion, data_folder(directory)?, callgrind)?;
            store.signal(Signal::STOP).map(|()| store)
        };
        all.iter().map(start).collect()
    }

    fn start(pinion: &Path, data: TempDir, callgrind: Option<Callgrind>) -> Result<Self> {
        let memory = format!("{}M", 256 * CORES);
        let store = Builder::new(pinion, 1).cores(CORES).flags(&["--memory", &memory]);
        let store = store.settings(SETTINGS);
        let cluster = store.clone().start(data.path())?;
        let mut filled = LoadedCluster::new(pinion, cluster, Interface::Raw, REGIONS, KEYS)?;
        stores::wait("each core has a region", || {
            let regions = filled.cluster.regions().unwrap_or_default();
            let cores: BTreeSet<_> = regions.iter().map(|it| it["core"].as_u64()).collect();
            cores.len() == CORES
        })?;
        // Under Callgrind, the splits could take longer than their timeout.
        if let Some(callgrind) = &callgrind {
            filled.cluster.servers.drain(..).try_for_each(Server::stop)?;
            let store = store.each(|index, store| store.callgrind = Some(callgrind.counts(index)));
            let cluster = store.open(data.path())?;
            filled = LoadedCluster { client: cluster.client(pinion, KEYS), cluster };
            filled.client.fill(Interface::Raw)?;
        }
        Ok(Self { filled, callgrind, _data: data })
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        self.filled.servers()[0].signal(signal)
    }

    /// The packets of an operation, in both directions, and its other costs.
    fn measure(&self, load: Load, duration: Duration) -> Result<(f64, Cost)> {
        self.filled.cluster.settle()?;
        let servers = self.filled.servers();
        let read_after = |pause| {
            sleep(pause);
            anyhow::Ok((Sockets::read(servers)?, Instant::now()))
        };
        std::thread::scope(|scope| {
            let readings = scope.spawn(|| [WARMUP, duration / 2].map(read_after));
            let cost = self.filled.client.measure(load, duration + READINGS_MAX, servers)?;
            let [first, last] = readings.join().unwrap_or_else(|panic| resume_unwind(panic));
            let ((first, begun), (last, ended)) = (first?, last?);
            let packets = last.client_packets_since(&first);
            ensure!(packets > 0.0, "the client had ended before its packets were counted");
            Ok((packets / (cost.rate * (ended - begun).as_secs_f64()), cost))
        })
    }

    /// The client runs under Callgrind too. Otherwise it would be many times faster than the store,
    /// and would gather fewer calls in a turn than it really does.
    fn count_instructions(&self) -> Result<f64> {
        let callgrind = self.callgrind.as_ref().context("the store is not under Callgrind")?;
        self.filled.cluster.settle()?;
        let callers = Load::single(Operation::Get, 1, IN_FLIGHT).callers();
        let line = format!("raw --workload get {callers} --no-load --operations {COUNTED_GETS}");
        let client = self.filled.client.command(&line)?;
        let mut command = Command::new("valgrind");
        command.args(["--quiet", "--tool=callgrind", "--callgrind-out-file=/dev/null"]);
        command.arg(client.get_program()).args(client.get_args()).args(["--timeout", "1m"]);
        command.envs(client.get_envs().filter_map(|(name, value)| Some((name, value?))));
        callgrind.take_instructions(self.filled.servers())?;
        let done = figure(&output(&mut command)?, "/operations")?;
        Ok(callgrind.take_instructions(self.filled.servers())? / done)
    }
}
