//! A transaction of a script with its keys and values.

use super::step_name;
use crate::bench::achieved::Found;
use crate::bench::request::Value;
use crate::bench::shape::Kind;
use crate::bench::transaction::Attempt;
use pinion_client::{Error, TxnScan};
use pinion_console::text::readable;
use std::fmt;

/// All tries of a transaction play the same steps.
pub(in crate::bench) struct Drawn {
    /// Its position among the transactions of the script.
    pub(in crate::bench) index: usize,
    pub(in crate::bench) is_serializable: bool,
    pub(in crate::bench) steps: Vec<Step>,
}

pub(in crate::bench) struct Step {
    pub(in crate::bench) kind: Kind,
    /// A scan has its start here.
    pub(in crate::bench) keys: Vec<Vec<u8>>,
    /// For each key of a put or an insert, its value.
    pub(in crate::bench) values: Vec<Value>,
    /// For each key of a read or a lock, whether it is not new. Only those count as reads.
    pub(super) may_exist: Vec<bool>,
    /// An estimate of the bytes that the answer has.
    pub(super) read_bytes: u64,
    /// The end and the pairs of a scan.
    pub(super) end: Vec<u8>,
    pub(super) limit: usize,
    /// The amount of an addition.
    pub(super) amount: i64,
}

impl Drawn {
    /// Does the steps one after the other, and returns what they have read.
    pub(in crate::bench) async fn play(&self, attempt: &impl Attempt) -> Result<Found, Error> {
        let mut found = Found::default();
        for step in &self.steps {
            step.play(attempt, &mut found).await?;
        }
        Ok(found)
    }

    /// The operations that could find nothing.
    pub(in crate::bench) fn reads(&self) -> u64 {
        let keys = self.steps.iter().flat_map(|step| &step.may_exist).filter(|it| **it);
        let scans = self.steps.iter().filter(|step| step.kind == Kind::Scan);
        (keys.count() + scans.count()) as u64
    }

    /// About the bytes of the values that it writes and reads.
    pub(in crate::bench) fn bytes(&self) -> u64 {
        let values = self.steps.iter().flat_map(|step| &step.values);
        let written = values.map(|value| value.bytes().len() as u64).sum();
        self.steps.iter().map(|step| step.read_bytes).fold(written, u64::saturating_add)
    }

    /// The keys that it may create.
    pub(in crate::bench) fn written_keys(&self) -> impl Iterator<Item = &[u8]> {
        let writes = self.steps.iter().filter(|it| matches!(it.kind, Kind::Update | Kind::Add));
        writes.flat_map(|step| &step.keys).map(Vec::as_slice)
    }
}

impl Step {
    pub(super) fn new(kind: Kind) -> Self {
        Self {
            kind,
            keys: Vec::new(),
            values: Vec::new(),
            may_exist: Vec::new(),
            read_bytes: 0,
            end: Vec::new(),
            limit: 0,
            amount: 0,
        }
    }

    async fn play(&self, attempt: &impl Attempt, found: &mut Found) -> Result<(), Error> {
        let mut keys = self.keys.iter();
        let values = match (self.kind, &self.keys[..]) {
            (Kind::Read, [only]) => vec![attempt.get(only).await?],
            (Kind::Read, all) => attempt.batch_get(all).await?,
            (Kind::Lock, all) => attempt.lock(all).await?,
            (Kind::Scan, [start]) => {
                let scan =
                    TxnScan { start: start.clone(), end: self.end.clone(), limit: self.limit };
                found.note_scan(attempt.scan(scan).await?);
                return Ok(());
            }
            (Kind::Update | Kind::Insert, _) => {
                let mut pairs = keys.zip(&self.values);
                return pairs.try_for_each(|(key, value)| attempt.put(key, value.bytes()));
            }
            (Kind::Delete, _) => return keys.try_for_each(|key| attempt.delete(key)),
            (Kind::Check, _) => return keys.try_for_each(|key| attempt.check(key)),
            (Kind::Add, _) => return keys.try_for_each(|key| attempt.add(key, self.amount)),
            _ => unreachable!("no file has such a step"),
        };
        let counted = values.iter().zip(&self.may_exist).filter(|(_, may_exist)| **may_exist);
        counted.for_each(|(value, _)| found.note_read(value.as_deref()));
        Ok(())
    }
}

/// The steps, as `--print-operations` shows them.
impl fmt::Display for Drawn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, step) in self.steps.iter().enumerate() {
            write!(f, "{}{}", if index == 0 { "" } else { "; " }, step_name(step.kind))?;
            step.keys.iter().try_for_each(|key| write!(f, " {}", readable(key)))?;
            match step.kind {
                Kind::Scan => write!(f, " {}", step.limit)?,
                Kind::Add => write!(f, " {}", step.amount)?,
                _ => {}
            }
        }
        Ok(())
    }
}
