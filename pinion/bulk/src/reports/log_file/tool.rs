//! The units and tags of the tools that write interval logs.

use crate::reports::interval_log::COMMENT;
use crate::reports::{ALL, FAILED, SERVICE};
use clap::ValueEnum;
use std::collections::BTreeSet;

/// The kind of calls of a line without a tag.
const UNTAGGED: &str = "calls";
/// YCSB logs each scan again under this name, with its latency divided by its records.
const PER_RECORD: &str = "-LATENCY-PER-RECORD";

/// The unit of the values in a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Unit {
    /// Nanoseconds.
    Ns,
    /// Microseconds.
    #[value(alias = "µs")]
    Us,
    /// Milliseconds.
    Ms,
}

impl Unit {
    pub(super) fn nanos(self) -> u64 {
        match self {
            Self::Ns => 1,
            Self::Us => 1000,
            Self::Ms => 1_000_000,
        }
    }
}

/// The program that wrote a log.
#[derive(PartialEq, Eq)]
pub(super) enum Tool {
    Pinion,
    /// YCSB writes a file for each operation, and names the operation in a comment.
    Ycsb(String),
    CassandraStress,
    ScyllaBench,
    JHiccup,
    Unknown,
}

impl Tool {
    pub(super) fn of_comment(comment: &str) -> Option<Self> {
        let comment = comment.trim_matches(['[', ']', ' ', '"', ',']);
        if let Some(operation) = comment.strip_prefix("Logging for: ") {
            return Some(Self::Ycsb(operation.to_owned()));
        }
        match comment {
            COMMENT => Some(Self::Pinion),
            "Logging op latencies for Cassandra Stress" => Some(Self::CassandraStress),
            _ => comment.starts_with("Logged with jHiccup").then_some(Self::JHiccup),
        }
    }

    /// scylla-bench writes the comment of cassandra-stress, so only its tags identify it.
    pub(super) fn of_tags(tags: &BTreeSet<String>) -> Option<Self> {
        tags.contains("co-fixed").then_some(Self::ScyllaBench)
    }

    pub(super) fn unit(&self) -> Option<Unit> {
        match self {
            Self::Pinion | Self::CassandraStress | Self::JHiccup => Some(Unit::Ns),
            Self::Ycsb(_) => Some(Unit::Us),
            // scylla-bench has an option for the unit.
            Self::ScyllaBench | Self::Unknown => None,
        }
    }

    pub(super) fn default_tag(&self) -> &str {
        match self {
            Self::Ycsb(operation) => operation,
            _ => UNTAGGED,
        }
    }

    /// Our name for one of a log's `tags`, or `None` if the tag is left out. Several tools record
    /// each call under more than one tag, and a call must count once.
    pub(super) fn kind(&self, tag: &str, tags: &BTreeSet<String>) -> Option<String> {
        match self {
            Self::Ycsb(_) => ycsb_kind(tag, tags),
            Self::ScyllaBench => scylla_bench_kind(tag, tags),
            // Reports use this name for the sum of all tags.
            _ if tag == ALL => Some(format!("{ALL}-{UNTAGGED}")),
            // A transaction may have a name that means something to another tool.
            Self::Pinion => Some(tag.to_owned()),
            // Other tools follow the tags of cassandra-stress without its comment.
            _ => cassandra_stress_kind(tag, tags),
        }
    }
}

/// `Intended-READ` counts from when a call was due. `CLEANUP` is the end of a thread, and `VERIFY`
/// the check of a read's result. A failed call may have its status, as in `READ-NOT_FOUND`.
fn ycsb_kind(tag: &str, tags: &BTreeSet<String>) -> Option<String> {
    let operation = tag.strip_prefix("Intended-").unwrap_or(tag);
    if let Some((whole, _)) = operation.split_once(PER_RECORD)
        && tags.iter().any(|tag| tag.contains(whole) && !tag.contains(PER_RECORD))
    {
        return None;
    }
    let kind = match operation.rsplit_once('-') {
        Some((kind, "OK" | "BATCHED_OK")) => kind,
        Some((_, "FAILED") | ("READ" | "UPDATE" | "INSERT" | "SCAN" | "DELETE", _)) => FAILED,
        _ => operation,
    };
    let suffix = if tags.contains(&format!("Intended-{tag}")) { SERVICE } else { "" };
    let is_part = kind == "VERIFY" && !tags.iter().all(|tag| tag.contains(kind));
    (kind != "CLEANUP" && !is_part).then(|| format!("{}{suffix}", kind.to_lowercase()))
}

/// `-st` is the service time. A fixed rate adds the response time `-rt` and the wait `-wt`.
fn cassandra_stress_kind(tag: &str, tags: &BTreeSet<String>) -> Option<String> {
    let has = |kind: &str, suffix: &str| tags.contains(&format!("{kind}-{suffix}"));
    match tag.rsplit_once('-') {
        Some((kind, "wt")) if has(kind, "st") || has(kind, "rt") => None,
        Some((kind, "st")) if has(kind, "rt") => Some(format!("{}{SERVICE}", kind.to_lowercase())),
        Some((kind, "st" | "rt")) => Some(kind.to_lowercase()),
        _ => Some(tag.to_owned()),
    }
}

/// `co-fixed` counts from when a call was due, `raw` from when it was sent. A mixed run records
/// the same calls again by kind, as in `co-fixed-read`.
fn scylla_bench_kind(tag: &str, tags: &BTreeSet<String>) -> Option<String> {
    let (rest, suffix) = match (tag.strip_prefix("co-fixed"), tag.strip_prefix("raw")) {
        (Some(rest), _) => (rest, ""),
        (_, Some(rest)) => (rest, SERVICE),
        _ => return Some(tag.to_owned()),
    };
    match rest.strip_prefix('-') {
        Some(kind) => Some(format!("{kind}{suffix}")),
        None if tags.iter().any(|tag| tag.starts_with("co-fixed-")) => None,
        None => Some(format!("{UNTAGGED}{suffix}")),
    }
}
