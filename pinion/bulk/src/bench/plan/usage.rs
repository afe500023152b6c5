//! Options that do not go together.

use super::super::Interface;
use super::super::shape::Kind;
use super::Plan;
use crate::options::bench::{BenchOptions, Distribution, Workload};
use pinion_console::failure::Failure;
use pinion_console::printer::Output;

/// Connections at most.
const CONNECTIONS_MAX: usize = 4096;
/// Threads at most.
const THREADS_MAX: usize = 256;
/// The options that ask for calls to a cluster, or for their report.
const OF_A_RUN: [&str; 19] = [
    "connect",
    "stores",
    "cores",
    "memory",
    "duration",
    "operations",
    "warmup",
    "connections",
    "independent",
    "depth",
    "rate",
    "deadline",
    "find_rate",
    "one_call",
    "snapshot",
    "through_store",
    "serializable",
    "name",
    "cpu",
];

/// The reason why the plan cannot run, if there is one.
pub(super) fn wrong(plan: &Plan) -> Option<&'static str> {
    wrong_options(plan).or_else(|| wrong_for_workload(plan))
}

/// Refuses the flags that do not go with the transactions of a file.
pub(super) fn check_for_script(options: &BenchOptions) -> Result<(), Failure> {
    let given = &options.given;
    given.refuse(&["records"], "is not for a file with sets: give `records` in each set")?;
    if options.workload == Workload::Load {
        return Ok(());
    }
    given.refuse(&["workload"], "can only be `load` for a file with transactions")?;
    let why = "is not for a file with transactions, which says what each of them does";
    if options.batch > 1 {
        given.refuse(&["batch"], why)?;
    }
    given.refuse(&["one_call", "snapshot", "across"], why)
}

/// Refuses the flags that the run would not use.
pub(super) fn check_unused(plan: &Plan) -> Result<(), Failure> {
    let options = &plan.options;
    let given = &options.given;
    if options.print_operations.is_some() {
        given.refuse(&OF_A_RUN, "is for a run, and --print-operations runs nothing")?;
        if options.output == Output::Json {
            given.refuse(&["output"], "json does not go with --print-operations")?;
        }
        if options.report.parent().is_some() {
            given.refuse(&["reports"], "is for a run, and --print-operations runs nothing")?;
        }
    }
    options.report.check(given)?;
    if options.connect.is_none() {
        let why = "needs --connect: without it, the run starts a cluster of its own";
        given.refuse(&["cluster_id"], why)?;
        if options.rounds.against.is_none() {
            given.refuse(&["certs", "keep"], why)?;
        }
    }
    // clap waives a `requires` if the missing option conflicts with a given one, as --trace may.
    if options.trace.is_none() {
        given.refuse(&["speed"], "needs --trace")?;
    }
    if options.rate.is_empty() && options.find_rate.is_none() {
        given.refuse(&["arrivals"], "needs --rate or --find-rate")?;
    }
    let is_skewed = options.distribution != Distribution::Uniform;
    match options.workload {
        Workload::Load => {
            let why = "is not for --workload load, which writes every record once; see `put`";
            given.refuse(&["duration"], why)?;
            if is_skewed { given.refuse(&["distribution"], why) } else { Ok(()) }
        }
        Workload::Timestamp => {
            let why = "is not for --workload timestamp, which touches no record";
            given.refuse(&["serializable", "value_size"], why)?;
            if is_skewed { given.refuse(&["distribution"], why) } else { Ok(()) }
        }
        Workload::Add => {
            given.refuse(&["value_size"], "is not for --workload add, whose values are numbers")
        }
        _ => Ok(()),
    }
}

fn wrong_options(plan: &Plan) -> Option<&'static str> {
    let arguments = &plan.options;
    let interface = plan.interface;
    // A script may insert all of its keys.
    if arguments.records == 0 && plan.shape.script.is_none()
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
    if arguments.workload == Workload::Timestamp && arguments.through_store && arguments.batch > 1 {
        return Some("a thin client asks for one timestamp at a time: drop --batch");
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
    if arguments.rate.contains(&0) {
        return Some("a rate is at least 1; a comma separates rates, so write 10,000 as 10k");
    }
    if arguments.rate.len() > 1 && arguments.workload == Workload::Load {
        return Some("nobody knows how long `load` takes: give it one rate");
    }
    if arguments.duration.is_zero() {
        return Some("the duration is more than 0");
    }
    None
}

fn wrong_for_workload(plan: &Plan) -> Option<&'static str> {
    let Plan { options, shape, .. } = plan;
    let is_raw = plan.interface == Interface::Raw;
    let writes = shape.has_only(&[Kind::Update, Kind::Insert, Kind::Delete, Kind::Add]);
    if options.one_call && (is_raw || !writes) {
        return Some("--one-call is for `pinion bench txn` with --workload put, load or add");
    }
    if options.snapshot && (is_raw || !shape.has_only(&[Kind::Read])) {
        return Some("--snapshot is for `pinion bench txn` with --workload get or c");
    }
    if is_raw && options.batch > 1 && shape.has(&[Kind::Scan, Kind::ReadModifyWrite]) {
        return Some("scans and read-modify-writes do not go in batches");
    }
    if options.workload_file.is_some() && shape.has(&[Kind::Transfer, Kind::Add, Kind::Timestamp]) {
        return Some("--workload transfer, add and timestamp take no --workload-file");
    }
    if plan.is_load() && (options.find_rate.is_some() || options.operations.is_some()) {
        return Some("`load` writes every record once: it takes no --find-rate or --operations");
    }
    if options.deadline.is_some_and(|time| time.is_zero() || options.rate.is_empty()) {
        return Some("--deadline is more than 0, and needs --rate");
    }
    if options.deadline.is_some() && options.rounds.is_used() {
        return Some("rounds compare runs without failed calls, so they take no --deadline");
    }
    if options.operations.is_some_and(|count| count == 0 || options.rate.len() > 1) {
        return Some("--operations is at least 1, and goes with one rate at most");
    }
    None
}
