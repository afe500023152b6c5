//! The description of a workload. Built-in workloads, TOML files and YCSB's files all become one.

use super::amounts::Amounts;
use super::script::Script;
use crate::options::bench::{Distribution, Workload};
use pinion_types::cold_sort::ColdSort as _;
use serde_json::{Value, json};
use std::fmt;
use std::sync::Arc;

/// Pairs of the longest scan by default, as in YCSB's workload E.
const SCAN_MAX: u64 = 100;
/// The largest Zipf exponent. Far below it, one record already gets all operations.
pub(super) const EXPONENT_MAX: f64 = 100.0;

/// A kind of operations or calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Read,
    Update,
    Scan,
    Insert,
    ReadModifyWrite,
    Delete,
    Transfer,
    Timestamp,
    Add,
    Batch,
    Lock,
    Check,
    /// One of the transactions that a file describes.
    Scripted,
}

impl Kind {
    pub(super) const ALL: [Self; 13] = [
        Self::Read,
        Self::Update,
        Self::Scan,
        Self::Insert,
        Self::ReadModifyWrite,
        Self::Delete,
        Self::Transfer,
        Self::Timestamp,
        Self::Add,
        Self::Batch,
        Self::Lock,
        Self::Check,
        Self::Scripted,
    ];
    /// The kinds that a file may name.
    pub(super) const IN_FILES: &str = "read, update, insert, delete, scan and read-modify-write";

    /// The kind that a file names, in lower case.
    pub(super) fn named(name: &[u8]) -> Option<Self> {
        Some(match name {
            b"read" | b"get" => Self::Read,
            b"update" | b"put" | b"set" => Self::Update,
            b"insert" => Self::Insert,
            b"delete" => Self::Delete,
            b"scan" => Self::Scan,
            b"read-modify-write" | b"read_modify_write" | b"rmw" => Self::ReadModifyWrite,
            _ => return None,
        })
    }

    pub(super) fn index(self) -> usize {
        self as usize
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Update => "update",
            Self::Scan => "scan",
            Self::Insert => "insert",
            Self::ReadModifyWrite => "read-modify-write",
            Self::Delete => "delete",
            Self::Transfer => "transfer",
            Self::Timestamp => "timestamp",
            Self::Add => "add",
            Self::Batch => "batch",
            Self::Lock => "lock",
            Self::Check => "check",
            Self::Scripted => "transaction",
        }
    }

    pub(super) fn can_find_nothing(self) -> bool {
        matches!(self, Self::Read | Self::ReadModifyWrite | Self::Transfer)
    }
}

/// How records are chosen.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Choice {
    Uniform,
    /// YCSB's scrambled zipfian.
    Zipfian,
    /// An exact Zipf distribution with this exponent.
    Zipf(f64),
    /// A share of the records gets a share of the operations.
    Hotspot {
        records: f64,
        operations: f64,
    },
    /// The mean rank is this share of the records.
    Exponential {
        mean: f64,
    },
    Sequential,
}

impl From<Distribution> for Choice {
    fn from(distribution: Distribution) -> Self {
        match distribution {
            Distribution::Zipfian => Self::Zipfian,
            Distribution::Uniform => Self::Uniform,
            Distribution::Hotspot => Self::Hotspot { records: 0.2, operations: 0.8 },
        }
    }
}

impl fmt::Display for Choice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Uniform => write!(f, "uniform"),
            Self::Zipfian => write!(f, "zipfian"),
            Self::Zipf(exponent) => write!(f, "zipf {exponent}"),
            usual if usual == Distribution::Hotspot.into() => write!(f, "hotspot"),
            Self::Hotspot { records, operations } => write!(f, "hotspot {operations} on {records}"),
            Self::Exponential { mean } => write!(f, "exponential {mean:.4}"),
            Self::Sequential => write!(f, "sequential"),
        }
    }
}

/// A workload.
#[derive(Clone)]
pub(super) struct Shape {
    pub(super) name: String,
    /// Positive shares that add up to 1, in the order of the kinds.
    mix: Vec<(Kind, f64)>,
    pub(super) choice: Choice,
    /// Whether ranks count back from the latest record whose insert is answered.
    pub(super) prefers_latest: bool,
    /// Whether the keys sort as the numbers of their records do.
    pub(super) has_ordered_keys: bool,
    pub(super) key_size: Amounts,
    pub(super) value_size: Amounts,
    pub(super) scan_length: Amounts,
    /// A value with 0 lives for ever.
    pub(super) ttl_ms: Amounts,
    /// The share of a value that a compressor can save.
    pub(super) compressibility: f64,
    /// The sets and transactions of a file. The sets then decide the keys and values.
    pub(super) script: Option<Arc<Script>>,
}

impl Default for Shape {
    fn default() -> Self {
        Self {
            name: String::new(),
            mix: vec![(Kind::Read, 1.0)],
            choice: Choice::Zipfian,
            prefers_latest: false,
            has_ordered_keys: false,
            key_size: Amounts::fixed(20),
            value_size: Amounts::fixed(100),
            scan_length: Amounts::uniform(1, SCAN_MAX),
            ttl_ms: Amounts::fixed(0),
            compressibility: 0.0,
            script: None,
        }
    }
}

impl Shape {
    /// Whether records disappear during a run.
    pub(super) fn removes(&self) -> bool {
        let script_deletes = self.script.as_ref().is_some_and(|script| script.deletes());
        self.has(&[Kind::Delete]) || self.ttl_ms.max() > 0 || script_deletes
    }

    /// Takes the name and the mix of a built-in workload.
    pub(super) fn set_workload(&mut self, workload: Workload) {
        self.name = format!("{workload:?}").to_lowercase();
        self.prefers_latest = workload == Workload::D;
        self.mix = match workload {
            Workload::A => vec![(Kind::Read, 0.5), (Kind::Update, 0.5)],
            Workload::B => vec![(Kind::Read, 0.95), (Kind::Update, 0.05)],
            Workload::C | Workload::Get => vec![(Kind::Read, 1.0)],
            Workload::D => vec![(Kind::Read, 0.95), (Kind::Insert, 0.05)],
            Workload::E => vec![(Kind::Scan, 0.95), (Kind::Insert, 0.05)],
            Workload::F => vec![(Kind::Read, 0.5), (Kind::ReadModifyWrite, 0.5)],
            Workload::Scan => vec![(Kind::Scan, 1.0)],
            Workload::Load => vec![(Kind::Insert, 1.0)],
            Workload::Put => vec![(Kind::Update, 1.0)],
            Workload::Rmw => vec![(Kind::ReadModifyWrite, 1.0)],
            Workload::Transfer => vec![(Kind::Transfer, 1.0)],
            Workload::Timestamp => vec![(Kind::Timestamp, 1.0)],
            Workload::Add => vec![(Kind::Add, 1.0)],
        };
    }

    /// Takes the mix of a file.
    pub(super) fn set_mix(&mut self, shares: Vec<(Kind, f64)>) -> anyhow::Result<()> {
        self.mix = super::amounts::fractions(shares)?;
        self.mix.cold_sort_by_key(|(kind, _)| *kind);
        Ok(())
    }

    /// Takes the sets and transactions of a file. The sizes become those of its largest set.
    pub(super) fn set_script(&mut self, script: Script) {
        self.mix = vec![(Kind::Scripted, 1.0)];
        self.key_size = Amounts::fixed(script.sets.key_bytes_max());
        self.value_size = script.sets.largest_values();
        self.script = Some(Arc::new(script));
    }

    /// The names under which latencies are recorded: those of [`Kind::ALL`], and then those of a
    /// script's transactions.
    pub(super) fn tags(&self) -> Vec<String> {
        let scripted = self.script.iter().flat_map(|script| &script.transactions);
        let built_in = Kind::ALL.iter().map(|kind| kind.name().to_owned());
        built_in.chain(scripted.map(|transaction| transaction.name.clone())).collect()
    }

    /// Whether the mix has any of these kinds.
    pub(super) fn has(&self, kinds: &[Kind]) -> bool {
        self.mix.iter().any(|(kind, _)| kinds.contains(kind))
    }

    pub(super) fn has_only(&self, kinds: &[Kind]) -> bool {
        self.mix.iter().all(|(kind, _)| kinds.contains(kind))
    }

    /// The kind that a fraction in `[0, 1)` stands for.
    pub(super) fn kind_at(&self, mut fraction: f64) -> Kind {
        let found = self.mix.iter().find(|(_, share)| {
            fraction -= share;
            fraction < 0.0
        });
        found.unwrap_or(&self.mix[0]).0
    }

    /// The description as a flat object.
    pub(super) fn json(&self) -> Value {
        if let Some(script) = &self.script {
            let mut all = script.json();
            all["compressibility"] = self.compressibility.into();
            return all;
        }
        let mix = self.mix.iter().map(|(kind, share)| format!("{} {share:.4}", kind.name()));
        json!({
            "mix": mix.collect::<Vec<_>>().join(", "),
            "distribution": self.choice.to_string(),
            "latest": self.prefers_latest,
            "ordered_keys": self.has_ordered_keys,
            "key_size_bytes": self.key_size.json(),
            "value_size_bytes": self.value_size.json(),
            "scan_length": self.has(&[Kind::Scan]).then(|| self.scan_length.json()),
            "ttl_ms": self.ttl_ms.json(),
            "compressibility": self.compressibility,
        })
    }
}
