//! `cargo xtask bench`: measurements, each by one command. docs/performance.md says how to read
//! them.

mod against;
mod backup;
mod bounds;
mod busy;
mod callers;
mod callgrind;
mod cgroup;
mod clients;
mod cluster;
mod contention;
mod cost;
mod dist;
mod etcd;
mod features;
mod flushes;
mod forwarding;
mod idle_regions;
mod load;
mod metrics;
mod postgres;
mod postgres_server;
mod quorum;
mod reads;
mod regions;
mod reports;
mod resp;
mod rounds;
mod size;
mod sockets;
mod stock;
mod tail;
mod tls;
mod usage;
mod valkey;
mod watch;

use against::AgainstArguments;
use anyhow::{Context, Result, ensure};
use clap::{Parser, Subcommand};
use pinion_harness::{server, stores};
use pinion_xtask::workspace::{self, Tree};
use pinion_xtask::{orphans, setup, shell};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use tempfile::TempDir;

/// What is measured, and for whom.
#[derive(Parser)]
#[command(bin_name = "cargo xtask bench", about = "Measure")]
struct BenchArguments {
    #[command(subcommand)]
    bench: Benchmark,
    /// Puts the page with the latencies of all rows into docs/reports. Only for etcd and postgres
    #[arg(long, global = true)]
    publish: bool,
}

/// What is measured.
#[derive(Subcommand)]
enum Benchmark {
    /// The engine beside RocksDB and fjall, one run, every workload
    Peers {
        #[command(flatten)]
        against: AgainstArguments,
        /// Run one busy loop on each processor meanwhile, each in a session of its own
        #[arg(long)]
        busy: bool,
        /// Run this `pinion-bench-peers` program. By default it is built
        #[arg(long, value_name = "PATH", conflicts_with = "against")]
        program: Option<PathBuf>,
        /// Passed on to the program in benches/peers; `--help` lists its flags
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// The same keys in 1 to 1,024 regions of three stores: processor time of an operation
    Regions(regions::RegionsArguments),
    /// Large reads through a store that does not lead: memory, rate, fairness and instructions
    Forwarding(forwarding::ForwardingArguments),
    /// Processor time of 10,000 idle regions, and how soon they take writes after a store is killed
    IdleRegions(idle_regions::IdleRegionsArguments),
    /// One store beside Valkey, Redis and Kvrocks, with pipelines, batches and stock clients
    Valkey(valkey::ValkeyArguments),
    /// The processor time of each language's client, beside a client of Valkey
    Clients(clients::ClientsArguments),
    /// Each feature through each client and the command line, and the worst gaps between them
    Features(features::FeaturesArguments),
    /// Calls and transactions from tokio, Go and Python, beside redis-rs and an earlier commit
    Callers(callers::CallersArguments),
    /// Three stores beside a cluster of three etcd members, in turn, with durable writes and
    /// linearizable reads
    Etcd(etcd::EtcdArguments),
    /// Transfers between accounts, by one store and by PostgreSQL, in turn
    Postgres(postgres::PostgresArguments),
    /// Transactions on hot keys, beside PostgreSQL, one caller alone, and an earlier program
    Contention(contention::ContentionArguments),
    /// Stores with many times more data than memory, beside RocksDB and fio
    Size(size::SizeArguments),
    /// Scans, gets from the disk and rare reads beside a writer; the latency of an open loop
    Reads(reads::ReadsArguments),
    /// Latency against the offered rate; successes under overload; the longest wait in each event
    Tail(tail::TailArguments),
    /// Shortages and abuse, and what other callers notice of them
    Shortages(size::shortages::ShortagesArguments),
    /// A backup beside a scan, a restore beside a bulk load, and their memory
    Backup(backup::BackupArguments),
    /// What watchers of other keys add to the cost of a put
    Watch(watch::WatchArguments),
    /// What TLS and a role with a prefix add to a store's processor time
    Tls(tls::TlsArguments),
    /// Quorum reads beside lease reads, on three stores
    Quorum(quorum::QuorumArguments),
    /// Send single puts in the protocol of Redis; `bench tail` runs this as a client
    #[command(hide = true)]
    RespClient(resp::client::ClientArguments),
    /// Sync and answer the puts of `resp-client`; `bench tail` runs this as a server
    #[command(hide = true)]
    BareServer(tail::bare::BareArguments),
}

impl Benchmark {
    /// The folder under target/reports of a benchmark that measures latencies of calls.
    fn reports(&self) -> Option<&'static str> {
        match self {
            Self::Etcd(_) => Some("etcd"),
            Self::Postgres(_) => Some("postgres"),
            _ => None,
        }
    }

    /// The program that was measured, if the benchmark has come so far and can name one.
    fn program(&self) -> Option<&Path> {
        match self {
            Self::Etcd(etcd) => etcd.program.found(),
            Self::Postgres(postgres) => postgres.program.found(),
            _ => None,
        }
    }
}

fn main() -> ExitCode {
    orphans::adopt();
    let outcome = run(&BenchArguments::parse());
    orphans::kill();
    let Err(error) = outcome else { return ExitCode::SUCCESS };
    eprintln!("xtask: {error:#}");
    ExitCode::FAILURE
}

/// Measures, and puts the reports of all rows on one page.
fn run(arguments: &BenchArguments) -> Result<()> {
    let Some(measurement) = arguments.bench.reports() else {
        ensure!(!arguments.publish, "this benchmark has no page to publish");
        return measure(&arguments.bench);
    };
    reports::begin(measurement)?;
    // A row that misses its bound is all the more worth a look.
    let measured = measure(&arguments.bench);
    let compared = reports::end(measurement, arguments.publish, arguments.bench.program());
    measured.and(compared)
}

fn measure(bench: &Benchmark) -> Result<()> {
    match bench {
        Benchmark::Peers { against, busy, program, arguments } => {
            peers(against, *busy, program.as_deref(), arguments)
        }
        Benchmark::Regions(arguments) => regions::run(arguments),
        Benchmark::Forwarding(arguments) => forwarding::run(arguments),
        Benchmark::IdleRegions(arguments) => idle_regions::run(arguments),
        Benchmark::Valkey(arguments) => valkey::run(arguments),
        Benchmark::Clients(arguments) => clients::run(arguments),
        Benchmark::Features(arguments) => features::run(arguments),
        Benchmark::Callers(arguments) => callers::run(arguments),
        Benchmark::Etcd(arguments) => etcd::run(arguments),
        Benchmark::Postgres(arguments) => postgres::run(arguments),
        Benchmark::Contention(arguments) => contention::run(arguments),
        Benchmark::Size(arguments) => size::run(arguments),
        Benchmark::Reads(arguments) => reads::run(arguments),
        Benchmark::Tail(arguments) => tail::run(arguments),
        Benchmark::BareServer(arguments) => tail::bare::run(arguments),
        Benchmark::Shortages(arguments) => size::shortages::run(arguments),
        Benchmark::Backup(arguments) => backup::run(arguments),
        Benchmark::Watch(arguments) => watch::run(arguments),
        Benchmark::Tls(arguments) => tls::run(arguments),
        Benchmark::Quorum(arguments) => quorum::run(arguments),
        Benchmark::RespClient(arguments) => resp::client::run(arguments),
    }
}

/// A temporary folder in `parent`, or else in the target folder.
fn data_folder(parent: Option<&Path>) -> Result<TempDir> {
    let parent = parent.map_or_else(workspace::target, Path::to_owned);
    std::fs::create_dir_all(&parent).with_context(|| parent.display().to_string())?;
    let folder = TempDir::with_prefix_in("bench-", parent)?;
    // PostgreSQL may run as another user.
    std::fs::set_permissions(&folder, PermissionsExt::from_mode(0o755))?;
    Ok(folder)
}

fn peers(
    against: &AgainstArguments,
    is_busy: bool,
    program: Option<&Path>,
    arguments: &[String],
) -> Result<()> {
    // The loops start after the build, which they would slow down.
    let start_loops = || is_busy.then(busy::start).transpose();
    let measure = |program: &Path| {
        let _loops = start_loops()?;
        engine_alone(program, arguments)
    };
    if against.run(|tree| build_engines(tree, None), measure)? {
        return Ok(());
    }
    let program = match program {
        Some(program) => rounds::existing(program)?,
        None => build_engines(&Tree::here(), setup::conda("rocksdb").as_deref())?,
    };
    let _loops = start_loops()?;
    shell::run(&mut in_peers(&program, arguments))
}

/// Builds the program of `bench peers` with the RocksDB under `prefix`, or else with Debian's.
fn build_engines(tree: &Tree, prefix: Option<&Path>) -> Result<PathBuf> {
    setup::debian(&["libclang1-14", "libclang-common-14-dev"])?;
    if prefix.is_none() {
        setup::debian(&["librocksdb-dev"])?;
    }
    let library = prefix.map(|prefix| ("ROCKSDB_LIB_DIR", prefix.join("lib")));
    tree.build_peers_with("pinion-bench-peers", library.as_slice())
}

/// Every workload of our engine alone, with values of 100 bytes: operations in a second of
/// processor time.
fn engine_alone(program: &Path, arguments: &[String]) -> Result<Vec<(String, f64)>> {
    let lines = workspace::target().join("against/peers.jsonl");
    let mut command = in_peers(program, arguments);
    command.args(["--engines", "pinion", "--value-bytes", "100", "--json"]).arg(&lines);
    shell::output(&mut command)?;
    let text = std::fs::read_to_string(&lines)?;
    text.lines().map(|line| rate_of(line).with_context(|| line.to_owned())).collect()
}

/// The workload and its rate in one line of what the program in benches/peers writes.
fn rate_of(line: &str) -> Option<(String, f64)> {
    let line: serde_json::Value = serde_json::from_str(line).ok()?;
    let name = line["workload"].as_str()?.to_owned();
    Some((name, 1e6 / line["cpu_us_per_operation"].as_f64()?))
}

/// A program of benches/peers, run there.
fn in_peers(program: &Path, arguments: &[String]) -> Command {
    let mut command = Command::new(program);
    command.args(arguments).current_dir(workspace::root().join("benches/peers"));
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_of_processor_time() {
        let line = r#"{"engine":"pinion","workload":"get-hit","cpu_us_per_operation":2.0}"#;
        assert_eq!(rate_of(line), Some(("get-hit".to_owned(), 500_000.0)));
        assert_eq!(rate_of("{}"), None);
    }
}
