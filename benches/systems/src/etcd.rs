//! `cargo xtask bench etcd`: three stores beside Debian's etcd with three members, all on this
//! machine.
//!
//! The two clusters run in turn, several times, each in a fresh folder on the same disk, and the
//! medians count. Nothing is bound to a processor. etcd is called twice, through all members and
//! through its leader alone; the ratio is to whichever of the two was faster.
//!
//! The gets of both are linearizable, but our leader answers under a lease, while etcd's asks a
//! quorum. conda-forge has no newer etcd than Debian.

use super::against::AgainstArguments;
use super::cluster::{Cluster, label};
use super::load::{Interface, Load, Operation};
use super::reports;
use super::rounds::existing;
use crate::dist::ProgramArguments;
use crate::server::{Server, free_port, fresh};
use crate::workspace::{self, Tree};
use crate::{setup, shell, stores};
use anyhow::Result;
use clap::{Args, ValueEnum};
use pinion_harness::figures::{figure, median, operations_per_second};
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

const MEMBERS: usize = 3;

/// What is run, and where.
#[derive(Args)]
#[command(mut_arg("program", |program| program.conflicts_with("against")))]
pub(crate) struct EtcdArguments {
    /// The loads, with commas between them
    #[arg(long, value_delimiter = ',', default_value = "put,put64,batch-put,get,transfer")]
    rows: Vec<RowName>,
    /// Our numbers of regions, with commas between them
    #[arg(long, value_delimiter = ',', default_value = "1,64", conflicts_with = "against")]
    regions: Vec<NonZeroUsize>,
    /// Call etcd with this `pinion-bench-etcd` program. By default it is built
    #[arg(long, value_name = "PATH")]
    etcd_client: Option<PathBuf>,
    /// Alternating runs; the medians count
    #[arg(long, default_value_t = 3)]
    runs: usize,
    /// Seconds of each row
    #[arg(long, default_value_t = 2)]
    seconds: u64,
    /// Different keys
    #[arg(long, default_value_t = 100_000)]
    keys: u64,
    /// Bytes of a value
    #[arg(long, default_value_t = 256)]
    value_size: u64,
    /// Folder on a real disk for the data of both
    #[arg(long)]
    directory: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) program: ProgramArguments,
    #[command(flatten)]
    against: AgainstArguments,
}

/// One row of the table: the same work for both clusters, by 64 clients with one call each.
struct Row {
    name: &'static str,
    /// The workload of pinion-bench-etcd.
    etcd: &'static str,
    load: Load,
    /// Under which name both print its latency.
    kind: &'static str,
    /// What the ratio must at least be with one region.
    wanted: f64,
}

#[derive(Clone, Copy, ValueEnum)]
enum RowName {
    Put,
    Put64,
    BatchPut,
    Get,
    Transfer,
}

impl RowName {
    fn row(self) -> Row {
        // 16 clients share a connection, as etcd's own clients do.
        let shared = |operation| Load::single(operation, 4, 16);
        let load = shared(Operation::Put);
        let put = Row { name: "put, 64 clients", etcd: "put", load, kind: "update", wanted: 4.0 };
        match self {
            Self::Put => put,
            Self::Put64 => Row {
                name: "put, 64 clients, a connection each",
                load: Load::single(Operation::Put, 64, 1),
                ..put
            },
            Self::BatchPut => Row {
                name: "put, 64 clients, 32 in a batch or transaction",
                etcd: "txn",
                load: Load { batch: 32, ..load },
                kind: "batch",
                ..put
            },
            Self::Get => Row {
                name: "linearizable get, 64 clients",
                etcd: "get",
                load: shared(Operation::Get),
                kind: "read",
                wanted: 5.0,
            },
            Self::Transfer => Row {
                name: "transfer, 64 clients: two reads, two writes",
                etcd: "transfer",
                load: shared(Operation::Transfer),
                kind: "transfer",
                wanted: 3.0,
            },
        }
    }
}

/// One measurement.
#[derive(Clone, Copy)]
struct Figure {
    operations_a_second: f64,
    p99_us: f64,
}

/// What was measured of one row, a figure for each run.
#[derive(Default)]
struct Figures {
    etcd_all: Vec<Figure>,
    etcd_leader: Vec<Figure>,
    /// For each number of regions.
    pinion: BTreeMap<NonZeroUsize, Vec<Figure>>,
}

pub(crate) fn run(arguments: &EtcdArguments) -> Result<()> {
    let directory =
        arguments.directory.clone().unwrap_or_else(|| workspace::target().join("bench-etcd"));
    let build = |tree: &Tree| tree.build_release("pinion", "pinion", &[]);
    let measure = |pinion: &Path, rows: &[Row], regions| {
        measure_pinion(arguments, pinion, &directory.join("pinion"), rows, regions)
    };
    let chosen = || arguments.rows.iter().map(|name| name.row());
    let rates = |pinion: &Path| {
        // Earlier versions have no transactions.
        let rows: Vec<_> = chosen().filter(|row| row.load.interface() == Interface::Raw).collect();
        let rate = |figure: Figure| figure.operations_a_second;
        let names = rows.iter().map(|row| row.name.to_owned());
        Ok(names.zip(measure(pinion, &rows, NonZeroUsize::MIN)?.into_iter().map(rate)).collect())
    };
    if arguments.against.run(build, rates)? {
        return Ok(std::fs::remove_dir_all(&directory)?);
    }
    setup::debian(&["etcd-server"])?;
    let pinion = arguments.program.path()?;
    let client = arguments.etcd_client.as_deref().map_or_else(build_client, existing)?;
    let rows: Vec<_> = chosen().collect();
    let mut figures: Vec<_> = rows.iter().map(|_| Figures::default()).collect();
    for run in 1..=arguments.runs {
        eprintln!("run {run} of {}", arguments.runs);
        measure_etcd(arguments, &client, &directory.join("etcd"), &rows, &mut figures)?;
        for &regions in &arguments.regions {
            for (figures, figure) in figures.iter_mut().zip(measure(&pinion, &rows, regions)?) {
                figures.pinion.entry(regions).or_default().push(figure);
            }
        }
    }
    std::fs::remove_dir_all(&directory)?;
    let version = setup::version(Path::new("etcd"))?;
    println!("The peer is etcd {version}. Its gets ask a quorum; Pinion's use a lease.\n");
    print_table(&rows, &figures);
    Ok(())
}

fn build_client() -> Result<PathBuf> {
    // The build reads the types that come with the first of these.
    setup::debian(&["libprotobuf-dev", "protobuf-compiler"])?;
    Tree::here().build_peers("pinion-bench-etcd")
}

fn measure_etcd(
    arguments: &EtcdArguments,
    client: &Path,
    directory: &Path,
    rows: &[Row],
    figures: &mut [Figures],
) -> Result<()> {
    fresh(directory)?;
    let (_members, endpoints) = start_etcd(directory)?;
    let call = |workload: &str, more: &[&str]| {
        let mut command = Command::new(client);
        command.args(["--endpoints", &endpoints, "--workload", workload]).args(more);
        command.args(["--records", &arguments.keys.to_string()]);
        command.args(["--value-size", &arguments.value_size.to_string()]);
        shell::output(command.args(["--seconds", &arguments.seconds.to_string()]))
    };
    call("load", &[])?;
    for (row, figures) in rows.iter().zip(figures) {
        let sharing = ["--clients-per-connection", &row.load.depth.to_string()];
        figures.etcd_all.push(parse("etcd", row, &call(row.etcd, &sharing)?)?);
        let leader = [&sharing[..], &["--leader-only"]].concat();
        figures.etcd_leader.push(parse("etcd, leader", row, &call(row.etcd, &leader)?)?);
    }
    Ok(())
}

/// A cluster of [`MEMBERS`] that serves, and its addresses for clients with commas between them.
fn start_etcd(directory: &Path) -> Result<(Vec<Server>, String)> {
    let mut ports = Vec::new();
    for _ in 0..MEMBERS {
        ports.push((free_port()?, free_port()?));
    }
    let peer = |port: &str| format!("http://127.0.0.1:{port}");
    let cluster: Vec<_> = ports
        .iter()
        .enumerate()
        .map(|(number, (_, port))| format!("n{number}={}", peer(port)))
        .collect();
    let mut members = Vec::new();
    for (number, (client_port, peer_port)) in ports.iter().enumerate() {
        let mut command =
            shell::command("etcd", ["--name", &format!("n{number}"), "--log-level", "error"]);
        command.arg("--data-dir").arg(directory.join(number.to_string()));
        command.args(["--listen-client-urls", &peer(client_port)]);
        command.args(["--advertise-client-urls", &peer(client_port)]);
        command.args(["--listen-peer-urls", &peer(peer_port)]);
        command.args(["--initial-advertise-peer-urls", &peer(peer_port)]);
        command.args(["--initial-cluster", &cluster.join(","), "--initial-cluster-state", "new"]);
        command.args(["--quota-backend-bytes", "8000000000"]);
        members.push(Server::spawn(command.stdout(Stdio::null()).stderr(Stdio::null()))?);
    }
    let endpoints: Vec<_> = ports.iter().map(|(port, _)| peer(port)).collect();
    stores::wait("etcd serves", || endpoints.iter().all(|endpoint| is_healthy(endpoint)))?;
    Ok((members, endpoints.join(",")))
}

/// Whether a member of etcd says that it can write: it answers with JSON over plain HTTP.
fn is_healthy(endpoint: &str) -> bool {
    use std::io::{Read as _, Write as _};
    let address = endpoint.trim_start_matches("http://");
    let ask = || {
        let mut stream = std::net::TcpStream::connect(address).ok()?;
        stream.set_read_timeout(Some(Duration::from_secs(5))).ok()?;
        write!(stream, "GET /health HTTP/1.0\r\nHost: {address}\r\n\r\n").ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;
        Some(answer.contains("\"health\":\"true\""))
    };
    ask().unwrap_or(false)
}

/// A figure for each row.
fn measure_pinion(
    arguments: &EtcdArguments,
    pinion: &Path,
    directory: &Path,
    rows: &[Row],
    regions: NonZeroUsize,
) -> Result<Vec<Figure>> {
    let cluster = Cluster::start(pinion, directory, MEMBERS)?;
    let (address, label) = (&cluster.addresses[0], label(regions.get()));
    let bench = |row: &[&str]| {
        let mut command = Command::new(pinion);
        reports::record(&mut command, "etcd", &[row, &["in", &label]].concat())?;
        command.args(["bench", row[0], "--connect", address, "--output", "json"]);
        command.args(["--distribution", "uniform", "--records", &arguments.keys.to_string()]);
        command.args(["--value-size", &arguments.value_size.to_string(), "--warmup", "1s"]);
        shell::output(
            command.args(["--duration", &format!("{}s", arguments.seconds)]).args(&row[1..]),
        )
    };
    for interface in [Interface::Raw, Interface::Txn] {
        if rows.iter().any(|row| row.load.interface() == interface) {
            cluster.split(interface, regions)?;
            bench(&[interface.name(), "--workload", "load", "--batch", "100"])?;
        }
    }
    // One region is also measured with earlier versions, which may never spread their leaders.
    if regions > NonZeroUsize::MIN {
        cluster.settle()?;
    }
    let measure = |row: &Row| {
        let line = format!("{} {} --no-load", row.load.interface().name(), row.load.arguments());
        parse(&label, row, &bench(&line.split(' ').collect::<Vec<_>>())?)
    };
    rows.iter().map(measure).collect()
}

fn parse(who: &str, row: &Row, printed: &str) -> Result<Figure> {
    let figure = Figure {
        operations_a_second: operations_per_second(printed)?,
        p99_us: figure(printed, &format!("/latency_us/{}/p99", row.kind))?,
    };
    let (rate, p99) = (figure.operations_a_second, figure.p99_us / 1000.0);
    eprintln!("  {who:12} {:45} {rate:8.0} a second, p99 {p99:5.1} ms", row.name);
    Ok(figure)
}

impl Figures {
    /// What etcd does by whichever way is faster.
    fn etcd(&self) -> &[Figure] {
        let (all, leader) = (rate(&self.etcd_all), rate(&self.etcd_leader));
        if leader > all { &self.etcd_leader } else { &self.etcd_all }
    }
}

/// The median.
fn rate(figures: &[Figure]) -> f64 {
    let rates: Vec<f64> = figures.iter().map(|figure| figure.operations_a_second).collect();
    median(&rates).unwrap_or(0.0)
}

/// The median.
fn p99_ms(figures: &[Figure]) -> f64 {
    let latencies: Vec<f64> = figures.iter().map(|figure| figure.p99_us / 1000.0).collect();
    median(&latencies).unwrap_or(0.0)
}

fn print_table(rows: &[Row], figures: &[Figures]) {
    println!(
        "| row | regions | etcd, a second | etcd, leader alone | Pinion | ratio | wanted | \
         etcd, p99 | Pinion, p99 |"
    );
    println!("| --- |{}", " ---: |".repeat(8));
    for (row, figures) in rows.iter().zip(figures) {
        let etcd = figures.etcd();
        for (regions, pinion) in &figures.pinion {
            println!(
                "| {} | {regions} | {:.0} | {:.0} | {:.0} | {:.1} | {} | {:.1} ms | {:.1} ms |",
                row.name,
                rate(&figures.etcd_all),
                rate(&figures.etcd_leader),
                rate(pinion),
                rate(pinion) / rate(etcd),
                if regions.get() == 1 { row.wanted.to_string() } else { String::new() },
                p99_ms(etcd),
                p99_ms(pinion),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etcd_is_taken_at_its_faster_way() {
        let figure = |rate| Figure { operations_a_second: rate, p99_us: 1000.0 };
        let figures = Figures {
            etcd_all: vec![figure(1.0), figure(3.0), figure(2.0)],
            etcd_leader: vec![figure(5.0)],
            pinion: BTreeMap::new(),
        };
        assert_eq!(rate(figures.etcd()).to_string(), "5");
    }
}
