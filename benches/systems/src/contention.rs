//! `cargo xtask bench contention`: transactions that want the same keys.
//!
//! Each row compares the rates of two sides, which run in turn. Both have servers of their own, and
//! get the same sequence of keys in a round.

use super::bounds::{Bound, Verdicts};
use super::cluster::{Builder, Cluster};
use super::cost::{Cost, P99, RATE, TIME};
use super::load::{Interface, VALUE_BYTES, WARMUP};
use super::postgres_server::{Database, Postgres, USER};
use super::regions::LoadedCluster;
use super::rounds::{Results, RoundsArguments, existing};
use crate::server::Server;
use crate::shell;
use crate::workspace::Tree;
use anyhow::{Context as _, Result, ensure};
use clap::{Args, ValueEnum};
use pinion_harness::figures::figure;
use rustix::process::Signal;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const ACCOUNTS: u64 = 100_000;
const SIDES: [&str; 2] = ["ours", "the other"];
const CALLERS: &str = "64";
/// Operations that PostgreSQL is given for each second of a round: more than it can play.
const OPERATIONS_A_SECOND: u64 = 100_000;

/// The rows to measure.
#[derive(Args)]
pub(crate) struct ContentionArguments {
    /// The rows, with commas between them. Those that compare with an earlier program need
    /// `--against`
    #[arg(long, value_delimiter = ',', default_value = "zipfian,regions,counter,add,serializable")]
    rows: Vec<RowName>,
    #[command(flatten)]
    rounds: RoundsArguments,
    /// Run this `pinion-bench-postgres` program. By default it is built
    #[arg(long, value_name = "PATH")]
    postgres_client: Option<PathBuf>,
    /// Folder on a real disk, in which the data get a temporary folder; under root, the user
    /// postgres, or else nobody, must be able to reach it
    #[arg(long)]
    directory: Option<PathBuf>,
}

#[derive(Clone, Copy, ValueEnum)]
enum RowName {
    /// Zipfian transfers on one store, beside PostgreSQL
    Zipfian,
    /// Zipfian transfers on three stores with 64 regions, beside the earlier program
    Regions,
    /// One counter that is read and written, beside one caller alone
    Counter,
    /// One counter that the store adds to, beside PostgreSQL
    Add,
    /// Uniform transfers that are serializable, beside snapshot isolation
    Serializable,
    /// Uniform transfers on one store, beside the earlier program
    Uniform,
    /// The same on three stores with 64 regions
    UniformRegions,
}

/// The side that ours is compared with.
#[derive(Clone, Copy)]
enum Competitor {
    Postgres,
    Earlier,
    /// The same program, with these flags instead of [`Row::own_flags`].
    Flags(&'static str),
}

struct Row {
    name: &'static str,
    stores: usize,
    regions: usize,
    /// Flags of `pinion bench txn` that choose the operations.
    load: &'static str,
    own_flags: &'static str,
    other: Competitor,
    bound: Bound,
}

impl RowName {
    fn row(self) -> Row {
        const UNIFORM: &str = "--workload transfer --distribution uniform --records 100000";
        let zipfian = Row {
            name: "zipfian transfers, one store / PostgreSQL",
            stores: 1,
            regions: 1,
            load: "--workload transfer --distribution zipfian --records 100000",
            own_flags: "--connections 4 --depth 16",
            other: Competitor::Postgres,
            bound: Bound::new(2.0, 5.0),
        };
        let spread = Row { stores: 3, regions: 64, other: Competitor::Earlier, ..zipfian };
        match self {
            Self::Zipfian => zipfian,
            Self::Regions => Row {
                name: "zipfian transfers, three stores, 64 regions / earlier",
                bound: Bound::new(3.0, 10.0),
                ..spread
            },
            Self::Counter => Row {
                name: "one counter, read and written / one caller alone",
                load: "--workload rmw --records 1",
                other: Competitor::Flags("--connections 1"),
                bound: Bound::new(0.8, 1.2),
                ..zipfian
            },
            Self::Add => Row {
                name: "one counter, added to by the store / PostgreSQL",
                load: "--workload add --records 1",
                bound: Bound::new(8.0, 30.0),
                ..zipfian
            },
            Self::Serializable => Row {
                name: "uniform transfers, serializable / snapshot isolation",
                load: UNIFORM,
                own_flags: "--connections 4 --depth 16 --serializable",
                other: Competitor::Flags(zipfian.own_flags),
                bound: Bound::new(0.6, 0.9),
                ..zipfian
            },
            Self::Uniform => Row {
                name: "uniform transfers, one store / earlier",
                load: UNIFORM,
                other: Competitor::Earlier,
                bound: Bound::floor(1.0),
                ..zipfian
            },
            Self::UniformRegions => Row {
                name: "uniform transfers, three stores, 64 regions / earlier",
                load: UNIFORM,
                bound: Bound::floor(1.0),
                ..spread
            },
        }
    }
}

/// Servers, and the way to call them.
enum Side {
    Pinion { program: PathBuf, cluster: Cluster, flags: &'static str },
    Postgres { client: PathBuf, database: Box<Database> },
}

/// What all rows share.
struct Bench<'a> {
    arguments: &'a ContentionArguments,
    pinion: PathBuf,
    earlier: Option<PathBuf>,
}

pub(super) fn run(arguments: &ContentionArguments) -> Result<()> {
    let (pinion, earlier) = (arguments.rounds.program()?, arguments.rounds.earlier_program()?);
    let rows: Vec<Row> = arguments.rows.iter().map(|name| name.row()).collect();
    let needs_earlier = rows.iter().any(|row| matches!(row.other, Competitor::Earlier));
    ensure!(earlier.is_some() || !needs_earlier, "give --against, or choose other --rows");
    let bench = Bench { arguments, pinion, earlier };
    let mut results = Results::new(arguments.rounds.rounds as usize, &[RATE, TIME, P99])?;
    rows.iter().try_for_each(|row| bench.measure(row, &mut results))?;
    results.print()?;
    let (mut verdicts, mut has_errors) = (Verdicts::default(), false);
    for Row { name, bound, .. } in rows {
        results.judge_by(&mut verdicts, name, SIDES, (RATE, bound.of_rate()));
        let errors = |side| results.costs(name, side).iter().map(|cost| cost.errors).sum::<f64>();
        let [ours, other] = SIDES.map(errors);
        if ours + other > 0.0 {
            println!("\n{name}: {ours} of our callers gave up, and {other} of the other side.");
        }
        has_errors |= ours > 0.0;
    }
    verdicts.finish("ratio")?;
    ensure!(!has_errors, "some of our callers gave up");
    Ok(())
}

impl Bench<'_> {
    fn measure(&self, row: &Row, results: &mut Results) -> Result<()> {
        let folder = super::data_folder(self.arguments.directory.as_deref())?;
        let (ours, other) = (folder.path().join("ours"), folder.path().join("other"));
        let earlier = self.earlier.as_ref().unwrap_or(&self.pinion);
        let ours = Side::pinion(&self.pinion, &ours, row, row.own_flags)?;
        let other = match row.other {
            Competitor::Postgres => self.postgres(&other)?,
            Competitor::Earlier => Side::pinion(earlier, &other, row, row.own_flags)?,
            Competitor::Flags(flags) => Side::pinion(&self.pinion, &other, row, flags)?,
        };
        results.compare(row.name, &[(SIDES[0], ours), (SIDES[1], other)], |side, round| {
            side.measure(self.command(side, row, round, folder.path())?)
        })
    }

    fn postgres(&self, directory: &Path) -> Result<Side> {
        let client = match &self.arguments.postgres_client {
            Some(client) => existing(client)?,
            None => Tree::here().build_peers("pinion-bench-postgres")?,
        };
        let postgres = Postgres::install()?;
        eprintln!("The peer is PostgreSQL {}.", postgres.version()?);
        Ok(Side::Postgres { client, database: postgres.start(directory, ACCOUNTS)?.into() })
    }

    /// The client of one round.
    fn command(&self, side: &Side, row: &Row, round: usize, folder: &Path) -> Result<Command> {
        let (seconds, warmup_ms) = (self.arguments.rounds.seconds, WARMUP.as_millis());
        let bench = |program: &Path, flags: String| {
            let mut command = Command::new(program);
            command.args(["bench", "txn", "--seed", &round.to_string()]);
            if !row.load.contains("--workload add") {
                command.args(["--value-size", &VALUE_BYTES.to_string()]);
            }
            command.args(row.load.split(' ')).args(flags.split(' '));
            command
        };
        Ok(match side {
            Side::Pinion { program, cluster, flags } => {
                let stores = cluster.addresses.join(",");
                let flags = format!(
                    "{flags} --connect {stores} --no-load --keep --output json --reports none \
                     --warmup {warmup_ms}ms --duration {seconds}s"
                );
                bench(program, flags)
            }
            Side::Postgres { client, database } => {
                let print = format!("--print-operations {}", (seconds + 1) * OPERATIONS_A_SECOND);
                let operations = folder.join("operations");
                std::fs::write(&operations, shell::output(&mut bench(&self.pinion, print))?)?;
                let server = format!("host=127.0.0.1 port={} user={USER}", database.port);
                let mut command = Command::new(client);
                command.args(["--connect", &server, "--clients", CALLERS]);
                command.args(["--warmup-ms", &warmup_ms.to_string()]);
                command.args(["--seconds", &seconds.to_string(), "--operations"]).arg(operations);
                command
            }
        })
    }
}

impl Side {
    /// Starts stores with all accounts, and stops them until their turn.
    fn pinion(program: &Path, directory: &Path, row: &Row, flags: &'static str) -> Result<Self> {
        let cluster = Builder::new(program, row.stores).start(directory)?;
        let regions = NonZeroUsize::try_from(row.regions)?;
        let cluster =
            LoadedCluster::new(program, cluster, Interface::Txn, regions, ACCOUNTS)?.cluster;
        cluster.servers.iter().try_for_each(|server| server.signal(Signal::STOP))?;
        Ok(Self::Pinion { program: program.to_owned(), cluster, flags })
    }

    fn measure(&self, client: Command) -> Result<Cost> {
        match self {
            Self::Postgres { database, .. } => play(client, std::slice::from_ref(&database.server)),
            Self::Pinion { cluster, .. } => {
                let signal = |signal| cluster.servers.iter().try_for_each(|it| it.signal(signal));
                signal(Signal::CONT)?;
                cluster.settle()?;
                let figure = play(client, &cluster.servers)?;
                signal(Signal::STOP).map(|()| figure)
            }
        }
    }
}

/// Runs a client. The servers' processor time includes the warm-up, and so do the operations that
/// it is divided by.
fn play(mut client: Command, servers: &[Server]) -> Result<Cost> {
    let spent = || servers.iter().map(Server::processor_seconds).sum::<Result<f64>>();
    let before = spent()?;
    // A client whose callers give up prints its figures too.
    let output = client.stderr(Stdio::inherit()).output()?;
    let spent = spent()? - before;
    let printed = String::from_utf8_lossy(&output.stdout);
    let mut cost = Cost::parse(&printed).with_context(|| format!("{client:?}"))?;
    let operations = figure(&printed, "/operations")? + cost.rate * WARMUP.as_secs_f64();
    cost.usage.server_us = spent * 1e6 / operations;
    Ok(cost)
}
