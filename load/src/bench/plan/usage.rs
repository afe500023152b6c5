//! Options that do not go together.

use super::super::Interface;
use super::super::shape::Kind;
use super::Plan;
use crate::options::bench::{Arrivals, BenchOptions, Workload};

/// Connections at most.
const CONNECTIONS_MAX: usize = 4096;
/// Threads at most.
const THREADS_MAX: usize = 256;

/// The reason why the plan cannot run, if there is one.
pub(super) fn wrong(plan: &Plan) -> Option<&'static str> {
    wrong_options(&plan.options, plan.interface).or_else(|| wrong_for_workload(plan))
}

fn wrong_options(arguments: &BenchOptions, interface: Interface) -> Option<&'static str> {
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
    if !is_raw && options.through_store && (options.trace.is_some() || shape.has(&[Kind::Delete])) {
        return Some("`pinion bench txn --through-store` takes neither deletes nor a trace");
    }
    if options.workload_file.is_some() && shape.has(&[Kind::Transfer, Kind::Add, Kind::Timestamp]) {
        return Some("--workload transfer, add and timestamp take no --workload-file");
    }
    if plan.is_load() && (options.find_rate.is_some() || options.operations.is_some()) {
        return Some("`load` writes every record once: it takes no --find-rate or --operations");
    }
    if options.arrivals == Arrivals::Random
        && options.rate.is_empty()
        && options.find_rate.is_none()
    {
        return Some("--arrivals needs --rate or --find-rate");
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
