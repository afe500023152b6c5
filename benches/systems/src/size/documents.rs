//! The rows of `bench size` with real text: the package records of this machine's apt, as JSON.

use super::bed::{LOGGED_BYTES, Shape, TestBed};
use super::table::gets;
use super::{KEY_BYTES, Run};
use crate::bounds::Bound;
use crate::shell;
use anyhow::{Result, ensure};
use serde_json::Value;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::process::Command;

const COMPRESSIONS: [(&str, &str); 2] = [
    ("LZ4", "tree.last_level_compression = 'lz4'"),
    ("zstd", "tree.last_level_compression = 'zstd'"),
];
const SPACE: &str = "bytes of tables for a byte";
const LOAD_TIME: &str = "load: processor us a key";
/// The bounds of figures with zstd, over those with LZ4.
const BOUNDS: [(&str, Bound); 3] = [
    (SPACE, Bound::new(0.8, 0.72).exact()),
    (LOAD_TIME, Bound::new(1.3, 1.1)),
    ("get: processor us", Bound::new(1.4, 1.3)),
];
const LOGGED_BY_IMPORT: Bound = Bound::new(1.5, 1.2).exact();
const INPUT: &str = "documents.jsonl";

/// One JSON object for each package.
struct Documents(Vec<String>);

pub(super) fn compare_compression(run: &Run) -> Result<()> {
    let documents = Documents::of_apt()?;
    for (table, is_shuffled) in [("documents in order", false), ("documents shuffled", true)] {
        let mut columns = Vec::new();
        for (name, settings) in COMPRESSIONS.repeat(run.arguments.rounds.get()) {
            let shape = Shape { settings, ..documents.shape(500_000_000)? };
            let mut bed = TestBed::start(run, table, shape)?;
            name.clone_into(&mut bed.column.name);
            documents.write(&bed, is_shuffled)?;
            let used = bed.until_idle(|| bed.pinion(&format!("import raw {INPUT}")))?;
            bed.note(LOAD_TIME, used.processor_us / f64::from(bed.shape.keys));
            bed.note(SPACE, bed.table_bytes()? / bed.shape.bytes());
            gets(&bed, "get", None)?;
            bed.judge_memory()?;
            columns.push(bed.column);
        }
        for (figure, bound) in BOUNDS {
            let [lz4, zstd] = [0, 1].map(|side| run.sheet.median(&columns[side], figure));
            run.sheet.add(&columns[1], &format!("{figure} / LZ4's"), zstd / lz4, bound);
        }
    }
    Ok(())
}

pub(super) fn import_txn(run: &Run) -> Result<()> {
    let documents = Documents::of_apt()?;
    let bed = TestBed::start(run, "import txn", documents.shape(100_000_000)?)?;
    documents.write(&bed, false)?;
    bed.pinion("cluster split --txn user4 user8 userc")?;
    bed.pinion(&format!("import txn {INPUT}"))?;
    let logged = bed.metric(0, LOGGED_BYTES)? / bed.shape.bytes();
    bed.judge("bytes logged for a byte", logged, LOGGED_BY_IMPORT);
    Ok(())
}

impl Documents {
    fn of_apt() -> Result<Self> {
        let text = shell::output(Command::new("apt-cache").arg("dumpavail"))?.replace("\n ", " ");
        ensure!(!text.trim().is_empty(), "apt knows no package: run `apt-get update`");
        let json = |record: &str| {
            record.lines().filter_map(|line| line.split_once(": ")).collect::<Value>().to_string()
        };
        Ok(Self(text.trim().split("\n\n").map(json).collect()))
    }

    /// One store with so many bytes of pairs.
    fn shape(&self, bytes: u32) -> Result<Shape> {
        let mean = self.0.iter().map(String::len).sum::<usize>() / self.0.len();
        let pair_bytes = KEY_BYTES + u32::try_from(mean)?;
        Ok(Shape { pair_bytes, ..Shape::of(bytes / pair_bytes) })
    }

    /// Writes the bed's input. The documents repeat in their order along the sorted keys.
    fn write(&self, bed: &TestBed, is_shuffled: bool) -> Result<()> {
        let mut keys: Vec<u64> = (0..bed.shape.keys.into()).map(key_of_record).collect();
        keys.sort_unstable();
        let mut pairs: Vec<_> = keys.into_iter().zip(self.0.iter().cycle()).collect();
        if is_shuffled {
            fastrand::Rng::with_seed(1).shuffle(&mut pairs);
        }
        let mut file = BufWriter::new(File::create(bed.folder.path().join(INPUT))?);
        for (key, document) in pairs {
            writeln!(file, r#"{{"key":"user{key:016x}","value":{document}}}"#)?;
        }
        Ok(file.into_inner()?.sync_data()?)
    }
}

/// The digits of a key of `pinion bench`, which makes the gets: SplitMix64.
fn key_of_record(record: u64) -> u64 {
    let step = |x: u64, shift: u32, factor: u64| (x ^ (x >> shift)).wrapping_mul(factor);
    let x = step(record.wrapping_add(0x9e37_79b9_7f4a_7c15), 30, 0xbf58_476d_1ce4_e5b9);
    step(step(x, 27, 0x94d0_49bb_1331_11eb), 31, 1)
}
