//! What a salvage says: every finding as a line of JSON in a file, and the first ones as text.

use crate::ranges::{Keys, common};
use crate::shown;
use anyhow::Context as _;
use pinion_backup::BackupId;
use pinion_console::text::{Notation, printable, readable};
use pinion_engine::salvage::Doubt;
use pinion_types::key::{Escaped, Zone};
use pinion_types::{ColumnFamily, memcomparable};
use serde_json::{Value, json};
use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufWriter, Seek as _, Write as _};
use std::path::Path;

/// The report's name in the destination.
pub const FILE_NAME: &str = "salvage-report.jsonl";
/// Findings of each kind that are printed as text at most, and the bytes of a key among them.
const LINES_MAX: usize = 10;
const KEY_BYTES_MAX: usize = 80;

/// What a range has lost.
#[derive(Clone, Copy)]
pub(crate) enum Loss {
    MissingTable,
    DamagedTable,
    RangeDeletions,
    Log,
    Uncommitted,
    Guess,
    Record,
    OtherStores,
    Unknown,
}

/// Why a key is named.
#[derive(Clone, Copy)]
pub(crate) enum Reason {
    Doubt(Doubt),
    /// It has the lock of a transaction whose outcome is unknown.
    Undecided,
    /// The value that a swap in the log has met is unknown.
    Swap,
    /// An entry that cannot be used seems to write it.
    LostWrite,
}

/// The result of a salvage.
#[non_exhaustive]
pub struct Outcome {
    /// Its path, as text that is safe for a terminal.
    pub destination: String,
    /// `None` if the result is a store.
    pub backup: Option<BackupId>,
    /// Whether that backup is encrypted.
    pub is_encrypted: bool,
    /// The number of keys.
    pub keys: u64,
    /// The id of the new cluster.
    pub cluster: u64,
    /// Whether users or roles were saved.
    pub has_users: bool,
    /// Whether the result needs certificates.
    pub is_secure: bool,
}

/// What may be wrong with the result.
pub struct Report {
    file: BufWriter<File>,
    /// The files that are lost or damaged.
    pub files: Findings,
    /// The ranges in doubt.
    pub ranges: Findings,
    /// The keys in doubt.
    pub keys: Findings,
    /// All else that the operator should know.
    pub notes: Findings,
}

/// The findings of one kind.
#[derive(Default)]
#[non_exhaustive]
pub struct Findings {
    /// Their number.
    pub count: u64,
    /// The first ones, as text.
    pub lines: Vec<String>,
}

impl Loss {
    /// Its name in JSON, and a sentence.
    fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::MissingTable => ("missing_table", "a table is missing"),
            Self::DamagedTable => ("damaged_table", "a part of a table is damaged"),
            Self::RangeDeletions => {
                ("range_deletions", "a table may have lost deletions of ranges")
            }
            Self::Log => ("lost_log", "the log or the list of tables is lost, wholly or in part"),
            Self::Uncommitted => {
                ("uncommitted", "they are kept, but the log may have deleted them")
            }
            Self::Guess => {
                ("guessed", "a damaged part of the log or the list of tables is guessed")
            }
            Self::Record => ("doubtful_record", "a record of them may be lost or outdated"),
            Self::OtherStores => ("other_stores", "the store had no region for them"),
            Self::Unknown => ("nothing_left", "no log, manifest or table of a region has them"),
        }
    }
}

impl Reason {
    fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Swap => ("unjudged_swap", "a compare-and-swap may have changed it"),
            Self::LostWrite => ("lost_write", "a write of it may be lost"),
            Self::Doubt(Doubt::Guessed) => ("guessed", "its last write is a guess"),
            Self::Undecided => ("undecided", "a transaction that changes it may be committed"),
            Self::Doubt(Doubt::Uncommitted) => ("uncommitted", "its last write may not count"),
            Self::Doubt(Doubt::OtherRegion) => {
                ("shared_table", "another region may have deleted it")
            }
            Self::Doubt(Doubt::Leftover) => {
                ("unused_table", "it is from a table that was not in use")
            }
            Self::Doubt(Doubt::SetAside) => ("set_aside", "a table that was set aside has it"),
            Self::Doubt(Doubt::ValueLost) => ("lost_value", "its newest value is lost"),
            Self::Doubt(_) => ("beneath_loss", "a newer version may be lost"),
        }
    }
}

impl Report {
    pub(crate) fn create(path: &Path) -> anyhow::Result<Self> {
        let file =
            File::create_new(path).with_context(|| format!("cannot make {}", shown(path)))?;
        Ok(Self::writing_to(file))
    }

    /// A report that nobody reads, for a trial run.
    pub(crate) fn discarded() -> anyhow::Result<Self> {
        let file = File::options().write(true).open("/dev/null");
        Ok(Self::writing_to(file.context("cannot open /dev/null")?))
    }

    fn writing_to(file: File) -> Self {
        let [files, ranges, keys, notes] = <[Findings; 4]>::default();
        Self { file: BufWriter::new(file), files, ranges, keys, notes }
    }

    /// Names a file or a folder that is lost, wholly or in part.
    pub(crate) fn lost_file(&mut self, path: &Path, why: &dyn Display) -> anyhow::Result<()> {
        let (path, why) = (shown(path), printable(why.to_string().as_bytes()));
        self.files.add(|| format!("{path}: {why}"));
        self.write(&json!({"kind": "file", "file": path, "error": why}))
    }

    /// Names a range of tree keys.
    pub(crate) fn range(
        &mut self,
        loss: Loss,
        keys: &Keys,
        file: Option<&Path>,
    ) -> anyhow::Result<()> {
        let family = keys.start.first().and_then(|byte| ColumnFamily::from_byte(*byte));
        let [start, end] =
            [&keys.start, &keys.end].map(|key| key.get(1..).unwrap_or_default().to_vec());
        self.in_zones(loss, family, &(start..end), file)
    }

    /// Names a range of stored keys in all families.
    pub(crate) fn stored_range(&mut self, loss: Loss, keys: &Keys) -> anyhow::Result<()> {
        self.in_zones(loss, None, keys, None)
    }

    fn in_zones(
        &mut self,
        loss: Loss,
        family: Option<ColumnFamily>,
        keys: &Keys,
        file: Option<&Path>,
    ) -> anyhow::Result<()> {
        let ((name, sentence), file) = (loss.words(), file.map(shown));
        for zone in [Zone::System, Zone::Raw, Zone::Transactional] {
            let keys = common(keys, &(vec![zone.prefix()]..zone.end().to_vec()));
            if keys.is_empty() {
                continue;
            }
            let family = family.filter(|_| zone == Zone::Raw);
            let (start, end) = callers_range(zone, &keys);
            self.ranges.add(|| {
                let from = (!start.is_empty()).then(|| format!(" from {}", excerpt(&start)));
                let before = end.as_ref().map(|end| format!(" before {}", excerpt(end)));
                let keys = match zone {
                    Zone::System => "users, roles, rules and settings".to_owned(),
                    _ => {
                        keyspace(zone, family)
                            + " keys"
                            + &from.unwrap_or_default()
                            + &before.unwrap_or_default()
                    }
                };
                let file = file.as_ref().map(|file| format!(" ({file})"));
                format!("{keys}: {sentence}{}", file.unwrap_or_default())
            });
            self.write(&json!({
                "kind": "range",
                "reason": name,
                "zone": keyspace(zone, None),
                "family": family.map(ColumnFamily::name),
                "start": Escaped(&start).to_string(),
                "end": end.as_ref().map(|end| Escaped(end).to_string()),
                "start_hex": Notation::Hex.show(&start),
                "end_hex": end.map(|end| Notation::Hex.show(&end)),
                "file": file,
            }))?;
        }
        Ok(())
    }

    /// Names a raw key of a family, or else a transactional key.
    pub(crate) fn key(
        &mut self,
        reason: Reason,
        family: Option<ColumnFamily>,
        key: &[u8],
        is_kept: bool,
    ) -> anyhow::Result<()> {
        let zone = if family.is_some() { Zone::Raw } else { Zone::Transactional };
        let ((name, sentence), fate) = (reason.words(), if is_kept { "kept" } else { "absent" });
        self.keys.add(|| {
            format!("{} key {} ({fate}): {sentence}", keyspace(zone, family), excerpt(key))
        });
        self.write(&json!({
            "kind": "key",
            "reason": name,
            "zone": keyspace(zone, None),
            "family": family.map(ColumnFamily::name),
            "key": Escaped(key).to_string(),
            "kept": is_kept,
        }))
    }

    pub(crate) fn note(&mut self, text: &str) -> anyhow::Result<()> {
        let text = printable(text.as_bytes());
        self.notes.add(|| text.clone());
        self.write(&json!({"kind": "note", "text": text}))
    }

    fn write(&mut self, finding: &Value) -> anyhow::Result<()> {
        writeln!(self.file, "{finding}").context("cannot write the report")
    }

    /// Adds the last line, and makes the file durable.
    pub(crate) fn finish(&mut self, outcome: &Outcome) -> anyhow::Result<()> {
        self.write(&json!({
            "kind": "salvaged",
            "keys": outcome.keys,
            "cluster_id": format!("{:016x}", outcome.cluster),
            "backup": outcome.backup,
            "secure": outcome.is_secure,
            "lost_files": self.files.count,
            "ranges_in_doubt": self.ranges.count,
            "keys_in_doubt": self.keys.count,
        }))?;
        let synced = self.file.flush().and_then(|()| self.file.get_ref().sync_all());
        synced.context("cannot write the report")
    }

    /// Whether the salvage has found no loss, has no doubt, and has made no guess.
    pub fn is_clean(&self) -> bool {
        self.files.count + self.ranges.count + self.keys.count == 0
    }

    /// The finished file, from its start.
    pub fn json_lines(&mut self) -> io::Result<&mut File> {
        self.file.rewind()?;
        Ok(self.file.get_mut())
    }
}

impl Findings {
    fn add(&mut self, line: impl FnOnce() -> String) {
        self.count += 1;
        if self.lines.len() < LINES_MAX {
            self.lines.push(line());
        }
    }
}

fn keyspace(zone: Zone, family: Option<ColumnFamily>) -> String {
    match (zone, family) {
        (Zone::System, _) => "system".to_owned(),
        (Zone::Transactional, _) => "txn".to_owned(),
        (Zone::Raw, None | Some(ColumnFamily::Default)) => "raw".to_owned(),
        (Zone::Raw, Some(family)) => format!("raw ({family})"),
    }
}

fn excerpt(key: &[u8]) -> String {
    let more = if key.len() > KEY_BYTES_MAX { "..." } else { "" };
    format!("`{}{more}`", readable(&key[..key.len().min(KEY_BYTES_MAX)]))
}

/// The callers' keys that have records among these stored keys of a zone.
fn callers_range(zone: Zone, keys: &Keys) -> (Vec<u8>, Option<Vec<u8>>) {
    let (start, end) = (&keys.start[1..], zone.caller_key(&keys.end));
    if zone != Zone::Transactional {
        return (start.to_vec(), end.map(<[u8]>::to_vec));
    }
    // The key with which a record begins, and whether more follows.
    let decode = |encoded: &[u8]| {
        let (key, rest) = encoded.split_at(memcomparable::encoded_len(encoded)?);
        Some((memcomparable::decode(key)?, !rest.is_empty()))
    };
    let end =
        end.and_then(decode).map(|(key, is_within)| [key, vec![0; is_within.into()]].concat());
    (decode(start).unwrap_or_default().0, end)
}
