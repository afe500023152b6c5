//! Options of `pinion bench`.

use super::given::Given;
use super::rounds::RoundsOptions;
use crate::reports::{Condition, Limit, Unit};
use clap::{Args, Subcommand, ValueEnum};
use pinion_console::connection::{ClusterId, ConnectArguments, IdentityArguments, Priority};
use pinion_console::failure::Failure;
use pinion_console::printer::Output;
use pinion_console::units::{count, duration, size};
use std::path::PathBuf;
use std::time::Duration;

/// Options of `pinion bench`.
#[derive(Clone, Debug, Args)]
pub struct BenchArguments {
    /// What to measure.
    #[command(subcommand)]
    pub(crate) target: BenchTarget,
}

/// What `pinion bench` can measure.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum BenchTarget {
    /// Raw keys.
    Raw(BenchOptions),
    /// Transactions: each operation is one, with all that it reads and writes.
    Txn(BenchOptions),
}

/// Options of `pinion bench raw` and `pinion bench txn`.
#[derive(Clone, Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub(crate) struct BenchOptions {
    #[command(flatten)]
    pub(crate) given: Given,
    /// Addresses of stores of the cluster that is measured, with commas between them. Without it, a
    /// cluster is started for the run, and removed after it.
    #[arg(long, env = "PINION_CONNECT", value_name = "ADDRESS,...")]
    pub(crate) connect: Option<String>,
    /// How many stores the cluster has that is started for the run.
    #[arg(long, default_value_t = 1, value_name = "N", conflicts_with = "connect")]
    pub(crate) stores: u16,
    /// How many cores each of these stores has; by default they share the machine's processors.
    #[arg(long, value_name = "N", conflicts_with = "connect")]
    pub(crate) cores: Option<u16>,
    /// How much memory each of these stores may take, such as 256M.
    #[arg(long, value_parser = size, value_name = "SIZE", conflicts_with = "connect")]
    pub(crate) memory: Option<u64>,
    /// How long to wait for an answer.
    #[arg(
        long,
        env = "PINION_TIMEOUT",
        default_value = "10s",
        value_parser = duration,
        value_name = "TIME"
    )]
    pub(crate) timeout: Duration,
    /// How to print.
    #[arg(long, env = "PINION_OUTPUT", default_value = "plain", value_enum)]
    pub(crate) output: Output,
    /// Which cluster must answer.
    #[command(flatten)]
    pub(crate) cluster: ClusterId,
    /// Who connects.
    #[command(flatten)]
    pub(crate) identity: IdentityArguments,
    /// Whether other clients go first.
    #[command(flatten)]
    pub(crate) priority: Priority,
    /// The folder and the name of the report.
    #[command(flatten)]
    pub(crate) report: ReportFolder,
    /// Rounds, and the baseline of a comparison.
    #[command(flatten)]
    pub(crate) rounds: RoundsOptions,
    /// The mix of operations.
    #[arg(long, value_enum, default_value = "a")]
    pub(crate) workload: Workload,
    /// A file that describes the workload: TOML with a mix of operations or with your own
    /// transactions, or the properties of YCSB. Flags override it.
    #[arg(long, value_name = "FILE")]
    pub(crate) workload_file: Option<PathBuf>,
    /// Replays a trace, in Twitter's format or with lines `SECONDS OPERATION KEY SIZE TTL`. It may
    /// be compressed with zstd or gzip, and `-` is standard input.
    #[arg(long, value_name = "FILE", conflicts_with_all = [
        "workload", "workload_file", "records", "value_size", "distribution", "batch", "rate",
        "find_rate", "operations", "print_operations", "one_call", "snapshot",
    ])]
    pub(crate) trace: Option<PathBuf>,
    /// Replays the trace of --trace so many times faster; `max` ignores its times.
    #[arg(long, value_parser = speed, value_name = "FACTOR|max")]
    pub(crate) speed: Option<f64>,
    /// Puts this before every key, so that the run reads and writes only keys with this prefix. A
    /// trace then overwrites and deletes the cluster's own keys; without it, a trace gets a prefix
    /// that no key has. It may be empty.
    #[arg(long, value_name = "PREFIX")]
    pub(crate) key_prefix: Option<String>,
    /// How many records there are, or `load` writes, such as 1M.
    #[arg(long, default_value_t = 100_000, value_parser = count::<u64>, value_name = "N")]
    pub(crate) records: u64,
    /// Bytes of a value.
    #[arg(long, default_value = "100", value_parser = size, value_name = "BYTES")]
    pub(crate) value_size: u64,
    /// How long to measure. A trace ends with its last line by default, and `load` takes no
    /// duration. With --find-rate it is the time for each rate, by default 2s.
    #[arg(long, default_value = "10s", value_parser = duration, value_name = "TIME")]
    pub(crate) duration: Duration,
    /// Ends after so many operations, or after --duration if that is given and comes first.
    #[arg(long, value_parser = count::<u64>, value_name = "N", conflicts_with = "find_rate")]
    pub(crate) operations: Option<u64>,
    /// How long to run before measuring.
    #[arg(long, default_value = "0s", value_parser = duration, value_name = "TIME")]
    pub(crate) warmup: Duration,
    /// How many threads make the calls. They divide the connections, the rate and the records to
    /// load, and give one report.
    #[arg(long, default_value_t = 1, value_name = "N", conflicts_with = "print_operations")]
    pub(crate) threads: usize,
    /// How many connections, of all threads together. The default is raised to --threads.
    #[arg(long, default_value_t = 50, value_parser = count::<usize>, value_name = "C")]
    pub(crate) connections: usize,
    /// Makes each connection a client of its own, as in separate programs. Without it, the
    /// connections of a thread share timestamps, known regions and the queues for busy keys.
    #[arg(long)]
    pub(crate) independent: bool,
    /// How many calls each connection has outstanding. If it is not given, a run with a rate has
    /// as many as the rate needs.
    #[arg(long, default_value_t = 1, value_parser = count::<usize>, value_name = "D")]
    pub(crate) depth: usize,
    /// How many operations go in one call, or in one transaction.
    #[arg(long, default_value_t = 1, value_parser = count::<usize>, value_name = "B")]
    pub(crate) batch: usize,
    /// Operations a second to send, whether or not earlier ones were answered; latency then counts
    /// from the moment that each was planned for. Several rates, such as 5k,10k,20k, share
    /// the duration equally. Operations that are not sent by the end count as missed. Without it,
    /// each answer is followed by the next call.
    #[arg(long, value_parser = count::<u64>, value_name = "R,...", value_delimiter = ',')]
    pub(crate) rate: Vec<u64>,
    /// Offers overload: sends each call of --rate when it is due, however many are unanswered, and
    /// gives it this time. The report then counts successes, refusals, timeouts and unknown
    /// outcomes. They do not change the exit status, unless no call succeeds.
    #[arg(long, value_parser = duration, value_name = "TIME", conflicts_with_all = [
        "depth", "find_rate", "trace",
    ])]
    pub(crate) deadline: Option<Duration>,
    /// How the calls of --rate and --find-rate are spread over time.
    #[arg(long, value_enum, default_value = "even", conflicts_with = "trace")]
    pub(crate) arrivals: Arrivals,
    /// Finds the highest rate that keeps a limit, such as 'p99<2ms' or 'read.p50<300us,max<1s'.
    /// A run of ten times --duration confirms it. The status is 1 if no rate keeps it.
    #[arg(long, value_name = "LIMIT", conflicts_with = "rate")]
    pub(crate) find_rate: Option<Limit>,
    /// Which records are chosen.
    #[arg(long, value_enum, default_value = "zipfian")]
    pub(crate) distribution: Distribution,
    /// Seed of all random choices. Without it, a run on an existing cluster draws a new seed, so
    /// that it does not find the last run's keys in the cache.
    #[arg(long, default_value_t = 1, value_name = "S")]
    pub(crate) seed: u64,
    /// Makes the changes of an operation by one call, without a transaction: all or nothing, in one
    /// region. Only for `put`, `load` and `add` of transactional keys.
    #[arg(long)]
    pub(crate) one_call: bool,
    /// Takes one account of each transfer from the keys before `user8`, and one from the rest.
    /// After `pinion cluster split --txn user8`, every transfer spans two regions. A
    /// --key-prefix stands before `user8`.
    #[arg(long)]
    pub(crate) across: bool,
    /// Reads a snapshot, a new one each second, instead of running transactions. Only for `get` of
    /// transactional keys.
    #[arg(long)]
    pub(crate) snapshot: bool,
    /// Sends all calls to the first store of `--connect`, which forwards them and runs the
    /// transactions, as for the clients of Python, Go, TypeScript and C++. The load and the cleanup
    /// take that way too.
    #[arg(long)]
    pub(crate) through_store: bool,
    /// Makes the transactions serializable.
    #[arg(long, conflicts_with_all = ["snapshot", "one_call"])]
    pub(crate) serializable: bool,
    /// Prints the first N operations, one in a line, and runs none. Another system can then be
    /// given the same sequence.
    #[arg(long, value_parser = count::<usize>, value_name = "N", conflicts_with = "batch")]
    pub(crate) print_operations: Option<usize>,
    /// Does not write the records first; they are there already.
    #[arg(long)]
    pub(crate) no_load: bool,
    /// Does not remove the records that it has created. Records that existed before, and those of
    /// `load`, always stay.
    #[arg(long, env = "PINION_BENCH_KEEP")]
    pub(crate) keep: bool,
    /// The processor that the client runs on; unpinned without it. Further threads take the
    /// processors with the next numbers.
    #[arg(long, value_name = "CPU")]
    pub(crate) cpu: Option<usize>,
}

impl BenchOptions {
    /// How long a measured call or transaction may take.
    pub(crate) fn call_timeout(&self) -> Duration {
        self.deadline.unwrap_or(self.timeout)
    }

    /// How to reach the store at this address.
    pub(crate) fn connection(&self, connect: &str) -> ConnectArguments {
        ConnectArguments {
            connect: connect.to_owned(),
            timeout: self.timeout,
            output: self.output,
            cluster: self.cluster,
            identity: self.identity.clone(),
        }
    }
}

fn speed(text: &str) -> Result<f64, &'static str> {
    if text.eq_ignore_ascii_case("max") {
        return Ok(f64::INFINITY);
    }
    let factor = text.trim_end_matches('x').parse().ok();
    factor.filter(|factor| *factor >= 0.001).ok_or("write a factor of at least 0.001, or `max`")
}

/// Where a report is written.
#[derive(Clone, Debug, Args)]
pub(crate) struct ReportFolder {
    /// The folder in which each report gets a folder of its own; `none` for no report.
    #[arg(long, env = "PINION_REPORTS", default_value = "pinion-reports", value_name = "DIR")]
    reports: PathBuf,
    /// The name of the report and of its folder; by default the time and what was done.
    #[arg(long, env = "PINION_REPORT_NAME", value_name = "NAME")]
    pub(crate) name: Option<String>,
}

impl ReportFolder {
    /// The folder for reports, if there is to be one.
    pub(crate) fn parent(&self) -> Option<&PathBuf> {
        Some(&self.reports).filter(|reports| reports.as_os_str() != "none")
    }

    /// Refuses a name for a report that is not written.
    pub(crate) fn check(&self, given: &Given) -> Result<(), Failure> {
        if self.parent().is_some() {
            return Ok(());
        }
        given.refuse(&["name"], "names a report, but --reports is none")
    }
}

/// Options of `pinion report`.
#[derive(Clone, Debug, Args)]
pub struct ReportArguments {
    #[command(flatten)]
    pub(crate) given: Given,
    /// Folders that `pinion bench` has written, or HdrHistogram logs of other tools. The first run
    /// is the baseline.
    #[arg(required = true, value_name = "RUN")]
    pub(crate) runs: Vec<PathBuf>,
    /// Ends with status 1 if a run meets the condition, such as 'p99>2ms' or 'slower>10%'.
    ///
    /// Further conditions: 'read.p99.9>5ms', 'mean>500us', 'max>1s', 'p50>10%', 'throughput<5000',
    /// 'errors>0.1%', 'missed>100'. 'slower' compares throughput, p50 and p99 with the baseline.
    /// Errors and missed operations fail a run unless a condition allows them. If a condition
    /// cannot be checked, the status is 2 or 3. The option may be repeated.
    #[arg(long, value_name = "CONDITION")]
    pub(crate) fail_if: Vec<Condition>,
    /// Adds up runs that ran at once, over their common time. --fail-if then checks the sum.
    #[arg(long)]
    pub(crate) sum: bool,
    /// The unit of logs that do not tell theirs: one for all of them, or one for each in order.
    /// Without it they are read as nanoseconds, with a warning.
    #[arg(long, value_enum, ignore_case = true, value_delimiter = ',', value_name = "UNIT,...")]
    pub(crate) unit: Vec<Unit>,
    /// How to print.
    #[arg(long, env = "PINION_OUTPUT", default_value = "plain", value_enum)]
    pub(crate) output: Output,
    /// The folder and the name of the comparison.
    #[command(flatten)]
    pub(crate) report: ReportFolder,
}

/// A mix of operations. The letters are YCSB's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Workload {
    /// Half reads, half updates.
    A,
    /// 95 % reads, 5 % updates.
    B,
    /// Reads.
    C,
    /// 95 % reads of what is new, 5 % inserts.
    D,
    /// 95 % short scans, 5 % inserts.
    E,
    /// Short scans.
    Scan,
    /// Half reads, half read-modify-writes.
    F,
    /// Writes every record once, in random order.
    Load,
    /// Updates.
    Put,
    /// Reads: as `c`.
    Get,
    /// Read-modify-writes.
    Rmw,
    /// Moves a unit between two records that are accounts. Only as transactions.
    Transfer,
    /// Takes a timestamp from the oracle, and touches no record. Only for `txn`.
    Timestamp,
    /// Lets the store add 1 to a counter. Counters have keys of their own. Only for `txn`.
    Add,
}

/// Which records are chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Distribution {
    /// A few often, most seldom: YCSB's scrambled zipfian, or its `latest` for workload `d`.
    Zipfian,
    /// All alike.
    Uniform,
    /// Four of five operations choose among a fifth of the records.
    Hotspot,
}

/// When the calls of an open loop are due.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Arrivals {
    /// At equal intervals.
    Even,
    /// At random times, as from many independent users: a Poisson process.
    #[value(alias = "poisson")]
    Random,
}
