//! What stands beside the store in `bench size`: fio's reads, and RocksDB with the same memory.

use super::bed::{RESIDENT_MIB, Shape};
use super::{LARGE_KEYS, PAIR_BYTES, Run, SMALL_KEYS, table};
use crate::bounds::Bound;
use crate::load::Interface;
use crate::workspace::Tree;
use crate::{build_engines, rounds, setup, shell};
use anyhow::{Context, Result};
use serde_json::Value;
use std::process::Command;
use tempfile::TempDir;

/// The length of a key in benches/peers.
const PEERS_KEY_BYTES: u32 = 16;
/// For each figure of ours: the workload of benches/peers, its field, and the divisor.
const FIGURES: [(&str, &str, &str, f64); 9] = [
    ("load: the slowest call, s", "load", "latency_us_max", 1e6),
    ("load: keys a second", "load", "operations_per_second", 1.0),
    ("load: processor us a key", "load", "cpu_us_per_operation", 1.0),
    ("load: bytes written for a byte", "load", "write_amplification", 1.0),
    ("load: bytes kept for a byte", "load", "space_amplification", 1.0),
    ("load: resident at most, MiB", "load", "peak_rss_mib", 1.0),
    ("get: processor us", "get-hit-32", "cpu_us_per_operation", 1.0),
    ("get: bytes read", "get-hit-32", "read_bytes_per_operation", 1.0),
    ("get: bytes read, absent key", "get-miss", "read_bytes_per_operation", 1.0),
];

/// The folder of fio's file, which its first run writes.
pub(super) struct Fio(TempDir);

impl Fio {
    pub(super) fn new(run: &Run) -> Result<Self> {
        setup::debian(&["fio"])?;
        run.folder().map(Self)
    }

    /// The processor time of a direct random read of 4 KiB through io_uring, with 32 in flight.
    pub(super) fn read_us(&self, run: &Run) -> Result<f64> {
        let mut fio = shell::command("fio", ["--name=reads", "--output-format=json", "--direct=1"]);
        fio.args(["--ioengine=io_uring", "--rw=randread", "--bs=4k", "--iodepth=32"]);
        fio.args(["--norandommap", "--time_based", &format!("--size={}m", run.scaled(1024))]);
        fio.arg(format!("--runtime={}", run.arguments.seconds)).current_dir(&self.0);
        let printed = shell::output(&mut fio)?;
        us_of_read(&printed).with_context(|| format!("fio printed: {printed}"))
    }
}

fn us_of_read(printed: &str) -> Option<f64> {
    let job = &serde_json::from_str::<Value>(printed).ok()?["jobs"][0];
    let percent = job["usr_cpu"].as_f64()? + job["sys_cpu"].as_f64()?;
    Some(percent * 1e4 / job["read"]["iops"].as_f64()?)
}

/// RocksDB runs within its client, and does not sync its log. A quarter of the memory is for its
/// four memtables, and half for its cache, which also holds filters and indexes.
pub(super) fn rocksdb(run: &Run) -> Result<()> {
    let program = match &run.arguments.peers_program {
        Some(program) => rounds::existing(program)?,
        None => build_engines(&Tree::here(), setup::conda("rocksdb").as_deref())?,
    };
    for keys in [SMALL_KEYS, LARGE_KEYS] {
        let shape = Shape::of(keys).scaled(run);
        let folder = run.folder()?;
        let flags = format!(
            "--beyond-memory --filters-in-cache --engines rocksdb --workloads get-hit-32,get-miss \
             --rounds 1 --directory data --json lines --keys {} --value-bytes {} --seconds {} \
             --cache-mib {} --memtable-mib {}",
            shape.keys,
            PAIR_BYTES - PEERS_KEY_BYTES,
            run.arguments.seconds,
            shape.memory_mib / 2,
            shape.memory_mib / 16,
        );
        shell::quietly(Command::new(&program).args(flags.split(' ')).current_dir(&folder))?;
        let text = std::fs::read_to_string(folder.path().join("lines"))?;
        let lines: Vec<Value> = text.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
        let version = lines.iter().find_map(|line| line["version"].as_str()).unwrap_or_default();
        let mut column = shape.column(&table::title(Interface::Raw, 1));
        column.name = format!("RocksDB {version}, {}", column.name);
        for (figure, workload, field, divisor) in FIGURES {
            let line = lines.iter().find(|line| line["workload"] == workload);
            let value = line.and_then(|line| line[field].as_f64());
            let value = value.with_context(|| format!("{workload} has no {field}: {text}"))?;
            run.sheet.add(&column, figure, value / divisor, Bound::NONE);
        }
        let peaks = lines.iter().filter_map(|line| line["peak_rss_mib"].as_f64());
        run.sheet.add(&column, RESIDENT_MIB, peaks.fold(f64::NAN, f64::max), Bound::NONE);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_costs_the_time_in_fio_and_in_the_kernel() {
        let printed = r#"{"jobs":[{"usr_cpu":10.0,"sys_cpu":40.0,"read":{"iops":50000.0}}]}"#;
        assert_eq!((us_of_read(printed), us_of_read("{}")), (Some(10.0), None));
    }
}
