//! The salvage after seeded damage, judged by a model of what was written.
//!
//! `PINION_SALVAGE_SEEDS=FIRST..END` runs other seeds. A seed decides the writes, but the store is
//! real, so its files differ from run to run.

use super::segments::{groups, segments};
use super::{contents, copy_store, keep_only_tables, salvage, start_result, start_small};
use crate::backup::{done, json};
use crate::cluster::{cluster, region};
use crate::process::{Server, scratch};
use fastrand::Rng;
use pinion_client::{Client, ColumnFamily, Error, Options, TxnOptions};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

const KEYS: usize = 150;
const WRITES: usize = 700;
const FAMILY: ColumnFamily = ColumnFamily::Default;
/// Each value begins with a mark of this length, which no other value has.
const MARK_LEN: usize = 10;

/// A zone and a key.
type Key = (&'static str, String);

/// All values that each key has had; `None` for a deletion.
#[derive(Default)]
struct Model(BTreeMap<Key, Vec<Option<String>>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Damage {
    Nothing,
    AllButTables,
    TwoFiles,
    Folder,
    LogSuffix,
    /// Zeros in one table, and another one is cut short.
    Bytes,
    /// The same in two segments.
    LogBytes,
    Segment,
    SegmentAndManifests,
    TwoTables,
}

impl Damage {
    const ALL: [Self; 10] = [
        Self::Nothing,
        Self::AllButTables,
        Self::TwoFiles,
        Self::Folder,
        Self::LogSuffix,
        Self::Bytes,
        Self::LogBytes,
        Self::Segment,
        Self::SegmentAndManifests,
        Self::TwoTables,
    ];
}

impl Model {
    fn note(&mut self, zone: &'static str, key: &str, value: Option<String>) {
        self.0.entry((zone, key.to_owned())).or_default().push(value);
    }

    fn last(&self, key: &Key) -> Option<&String> {
        self.0.get(key)?.last()?.as_ref()
    }
}

/// Writes to a store while its regions split and merge.
fn fill(store: &Server, random: &mut Rng) -> Model {
    let client = Client::connect_blocking(&[store.address.parse().unwrap()], Options::default());
    let (client, mut model) = (client.unwrap(), Model::default());
    let (client, name) = (client.blocking(), |number: usize| format!("k{number:03}"));
    for step in 0..WRITES {
        let number = random.usize(..KEYS);
        let len = if random.u8(..25) == 0 { 20_000 } else { random.usize(..2000) };
        let (key, value) = (name(number), format!("<~{step:07}>{}", "v".repeat(len)));
        match random.u8(..40) {
            0 => {
                client.delete_range(FAMILY, key.as_bytes(), name(number + 5).as_bytes()).unwrap();
                (number..number + 5).for_each(|number| model.note("raw", &name(number), None));
            }
            1..4 => {
                client.delete(FAMILY, key.as_bytes()).unwrap();
                model.note("raw", &key, None);
            }
            4..8 => {
                let present = model.last(&("raw", key.clone())).cloned();
                let expected = present.as_ref().filter(|_| random.bool());
                let (bytes, old) = (value.as_bytes(), expected.map(String::as_bytes));
                client.compare_and_swap(FAMILY, key.as_bytes(), old, bytes, None).unwrap();
                if expected == present.as_ref() {
                    model.note("raw", &key, Some(value));
                }
            }
            8..24 => {
                client.put(FAMILY, key.as_bytes(), value.as_bytes(), None).unwrap();
                model.note("raw", &key, Some(value));
            }
            kind => {
                let deleted = (kind < 28).then(|| name((number + KEYS / 2) % KEYS));
                let committed = client.transact_with(TxnOptions::default(), |txn| {
                    deleted.iter().try_for_each(|key| txn.delete(key.as_bytes()))?;
                    txn.put(key.as_bytes(), value.as_bytes())
                });
                assert_eq!(committed, Ok::<_, Error>(()));
                if let Some(key) = &deleted {
                    model.note("txn", key, None);
                }
                model.note("txn", &key, Some(value));
            }
        }
        let change = match step {
            200 => "split k050 k100".to_owned(),
            300 => "split --txn k075".to_owned(),
            500 => format!("merge {} {}", region(store, "k000")["id"], region(store, "k050")["id"]),
            _ => continue,
        };
        assert!(cluster(store, &change).status.success(), "{change}");
    }
    model
}

/// Does the damage, and returns the paths that it has touched.
fn damage(store: &Path, kind: Damage, random: &mut Rng) -> Vec<PathBuf> {
    let (folders, mut files): (Vec<_>, Vec<_>) =
        contents(store).into_keys().partition(|it| it.is_dir());
    let with = |files: &[PathBuf], end: &str| -> Vec<PathBuf> {
        files.iter().filter(|it| it.extension().is_some_and(|it| it == end)).cloned().collect()
    };
    // A segment that is only made ready has nothing to lose.
    let is_unused = |path: &PathBuf| {
        path.extension().is_some_and(|end| end == "log")
            && groups(&fs::read(path).unwrap()).is_empty()
    };
    files.retain(|path| kind == Damage::LogSuffix || !is_unused(path));
    random.shuffle(&mut files);
    let removed = match kind {
        Damage::Nothing => Vec::new(),
        Damage::AllButTables => {
            keep_only_tables(store);
            return vec![store.join("cores")];
        }
        Damage::TwoFiles => files[..2].to_vec(),
        Damage::Folder => vec![random.choice(folders).unwrap()],
        Damage::LogSuffix => {
            let mut logs = with(&files, "log");
            let first = logs[0].clone();
            logs.retain(|log| log.parent() == first.parent() && *log >= first);
            logs
        }
        Damage::Segment => with(&files, "log")[..1].to_vec(),
        Damage::SegmentAndManifests => {
            let manifests = files.iter().filter(|path| path.ends_with("MANIFEST"));
            manifests.chain(&with(&files, "log")[..1]).cloned().collect()
        }
        Damage::TwoTables => with(&files, "sst")[..2].to_vec(),
        Damage::Bytes | Damage::LogBytes => {
            let (end, zeros) = if kind == Damage::Bytes { ("sst", 100) } else { ("log", 100_000) };
            let damaged = with(&files, end)[..2].to_vec();
            for (path, is_cut) in damaged.iter().zip([false, true]) {
                let mut bytes = fs::read(path).unwrap();
                let at = random.usize(..=bytes.len());
                bytes.iter_mut().skip(at).take(zeros).for_each(|byte| *byte = 0);
                fs::write(path, if is_cut { &bytes[..at] } else { &bytes }).unwrap();
            }
            return damaged;
        }
    };
    for path in &removed {
        fs::remove_file(path).or_else(|_| fs::remove_dir_all(path)).unwrap();
    }
    removed
}

/// The marks of all values in the files of a store's regions.
fn marks_in_tables(store: &Path) -> BTreeSet<Vec<u8>> {
    let tables = contents(store).into_iter().filter(|(path, _)| {
        path.starts_with(store.join("regions")) && path.extension().is_some_and(|end| end == "sst")
    });
    tables.filter_map(|(_, (_, bytes))| bytes).flat_map(|bytes| marks(&bytes)).collect()
}

/// The marks in those entries of a store's logs that its damaged copy still has byte for byte, with
/// their groups and their segment's header. Any other entry may be a part of a value.
fn marks_in_logs(store: &Path, copy: &Path) -> BTreeSet<Vec<u8>> {
    let mut found = BTreeSet::new();
    for (path, whole) in segments(store) {
        let left = fs::read(copy.join(path.strip_prefix(store).unwrap())).unwrap_or_default();
        for group in groups(&whole) {
            let is_sound = left.get(group.clone()) == whole.get(group.clone());
            // The epoch and the segment's number.
            let header = left.get(24..32).zip(left.get(16..24)).map(|it| [it.0, it.1].concat());
            if is_sound && header.as_deref() == whole.get(group.start + 8..group.start + 24) {
                found.extend(marks(&whole[group]));
            }
        }
    }
    for (path, (_, whole)) in contents(&store.join("cores")) {
        let left = fs::read(copy.join(path.strip_prefix(store).unwrap())).ok();
        if path.extension().is_some_and(|end| end == "arc") && left == whole {
            found.extend(marks(&left.unwrap()));
        }
    }
    found
}

fn marks(bytes: &[u8]) -> Vec<Vec<u8>> {
    bytes
        .windows(MARK_LEN)
        .filter(|it| it[0] == b'<' && it[1] == b'~')
        .map(<[u8]>::to_vec)
        .collect()
}

/// The segment with each core's last group, within the store.
fn last_segments(store: &Path) -> Vec<PathBuf> {
    let mut last = BTreeMap::new();
    for (path, bytes) in segments(store) {
        // The file that is made ready keeps the groups of its earlier number.
        let number = groups(&bytes).first().map(|it| bytes[it.start + 16..][..8].to_vec());
        let number = number.map(|it| u64::from_le_bytes(it.try_into().unwrap()));
        if number.is_some_and(|number| path.ends_with(format!("{number:016x}.log"))) {
            let path = path.strip_prefix(store).unwrap();
            last.insert(path.parent().unwrap().to_owned(), path.to_owned());
        }
    }
    last.into_values().collect()
}

/// The reasons for which a report names a key, by itself or by a range.
fn reasons<'a>(report: &'a [Value], (zone, key): &Key) -> Vec<&'a str> {
    let has_key = |it: &&Value| {
        let is_within = it["start"].as_str().is_some_and(|start| start <= key.as_str())
            && it["end"].as_str().is_none_or(|end| key.as_str() < end);
        it["zone"] == *zone && (it["key"] == *key || is_within)
    };
    report.iter().filter(has_key).map(|it| it["reason"].as_str().unwrap()).collect()
}

/// Damages a copy of `home/store`, salvages it, and compares the result with the model.
fn play(home: &Path, model: &Model, kind: Damage, seed: u64) {
    let scratch = scratch();
    let (work, copy) = (scratch.path(), scratch.path().join("copy"));
    copy_store(&home.join("store"), &copy);
    let touched = damage(&copy, kind, &mut Rng::with_seed(seed));
    let before = contents(&copy);
    let in_tables = marks_in_tables(&copy);
    let in_logs = marks_in_logs(&home.join("store"), &copy);
    let report = salvage(work, "copy new");
    let what = format!("seed {seed}, {kind:?} {touched:?}");
    assert!(contents(&copy) == before, "{what}: the source has changed");
    assert!(kind != Damage::Nothing || report.len() == 1, "{what}: {report:?}");

    let (result, mut found) = (start_result(&work.join("new")), BTreeMap::new());
    for zone in ["raw", "txn"] {
        for line in done(work, &result, &format!("{zone} scan --limit 1000")).lines() {
            let (key, value) = line.split_once('\t').unwrap();
            found.insert((zone, key.to_owned()), value.to_owned());
        }
    }
    assert_eq!(json(work, &result, "backup create backups")[0]["keys"], found.len(), "{what}");
    for (key, value) in &found {
        assert!(model.0[key].contains(&Some(value.clone())), "{what}: {key:?} was never so");
    }
    let has_touched = |folder: &str| touched.iter().any(|it| it.starts_with(copy.join(folder)));
    // Nothing may show that a log has lost its last writes.
    let ends = last_segments(&home.join("store"));
    let has_lost_end =
        ends.iter().any(|end| touched.iter().any(|it| copy.join(end).starts_with(it)));
    let may_be_unseen = has_lost_end && kind != Damage::AllButTables;
    for key in model.0.keys().filter(|key| found.get(*key) != model.last(key)) {
        let mark = model.last(key).map(|value| &value.as_bytes()[..MARK_LEN]);
        let is_in_table = mark.is_some_and(|mark| in_tables.contains(mark));
        let reasons = reasons(&report, key);
        // The mark may be in a damaged block, or in a lock that was released.
        let is_excused = reasons.contains(&"damaged_table")
            || reasons.contains(&"lost_value")
            || reasons.contains(&"undecided")
            || (key.0 == "txn" && has_touched("regions") && !reasons.is_empty());
        assert!(!is_in_table || is_excused, "{what}: {key:?} is in a table; {reasons:?}");
        // The entry may be a swap whose condition is unknown, or a lock whose commit is lost.
        let is_excused = reasons.contains(&"unjudged_swap") || reasons.contains(&"undecided");
        let is_in_log = mark.is_some_and(|mark| in_logs.contains(mark));
        assert!(!is_in_log || is_excused, "{what}: {key:?} is in a log; {reasons:?}");
        assert!(!reasons.is_empty() || may_be_unseen, "{what}: {key:?} is wrong, and not named");
    }
}

#[test]
fn every_key_of_the_remaining_tables_is_salvaged_and_every_wrong_one_is_named() {
    let seeds = std::env::var("PINION_SALVAGE_SEEDS").unwrap_or_else(|_| "0..1".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    for seed in first.parse::<u64>().unwrap()..end.parse().unwrap() {
        let home = scratch();
        let model = &fill(&start_small(home.path(), "2"), &mut Rng::with_seed(seed));
        std::thread::scope(|scope| {
            for kind in Damage::ALL {
                let home = home.path();
                scope.spawn(move || play(home, model, kind, seed));
            }
        });
    }
}
