//! The loads from which the compiler learns what is frequent.
//!
//! Code that never runs here is optimized for size. So the loads include scans, large values,
//! compaction, recovery, snapshots and calls between cores, and not only what benchmarks compare.

use crate::server::{Server, fresh};
use crate::{shell, stores};
use anyhow::Result;
use std::path::Path;
use std::process::Command;

/// The records that [`LOADS`] use. A flush and a compaction follow from the large ones.
const RECORDS: [&str; 3] = [
    "raw --workload load --batch 100 --records 250000 --value-size 1024",
    "raw --workload load --batch 100",
    "txn --workload load --batch 100",
];

/// Arguments of `pinion bench`, and for how many seconds each load runs.
const LOADS: [(&str, u32); 18] = [
    ("raw --workload put --connections 1", 3),
    ("raw --workload put --connections 50", 2),
    ("raw --workload put --connections 50 --depth 8 --rate 6000", 1),
    ("raw --workload put --connections 4 --depth 16", 1),
    ("raw --workload put --connections 8 --batch 32", 1),
    ("raw --workload get --connections 50", 1),
    ("raw --workload get --connections 4 --depth 16", 1),
    ("raw --workload get --connections 8 --batch 32", 1),
    ("raw --workload a --records 250000 --value-size 1024", 1),
    ("raw --workload e", 1),
    ("txn --workload rmw --connections 4 --depth 16", 2),
    ("txn --workload put --connections 8 --batch 100", 1),
    ("txn --workload put --one-call", 1),
    ("txn --workload get --snapshot --connections 4 --depth 16", 1),
    ("txn --workload timestamp --connections 4 --depth 256", 1),
    ("txn --workload transfer", 1),
    ("txn --workload transfer --records 100", 1),
    ("txn --workload e", 1),
];

/// Runs stores in `directory` under all loads: first one store, then three. A process writes its
/// counts when it ends, unless it is killed.
pub(crate) fn run(pinion: &Path, directory: &Path) -> Result<()> {
    fresh(directory)?;
    let start = |name: &str, cores, join| {
        stores::start_with_cores(pinion, cores, &directory.join(name), join, &[])
    };
    let (first, address) = start("first", "1", None)?;
    for records in RECORDS {
        bench(pinion, &address, records)?;
    }
    first.stop()?;
    let (first, address) = start("first", "1", None)?;
    play_loads(pinion, &address)?;

    let (second, _) = start("second", "1", Some(&address))?;
    let (third, _) = start("third", "2", Some(&address))?;
    stores::wait_until_whole(pinion, &address, 3)?;
    stores::split(pinion, &address, "c")?;
    stores::split_raw(pinion, &address, "c")?;
    play_loads(pinion, &address)?;
    [third, second, first].into_iter().try_for_each(Server::stop)?;
    Ok(std::fs::remove_dir_all(directory)?)
}

fn play_loads(pinion: &Path, address: &str) -> Result<()> {
    for (load, seconds) in LOADS {
        bench(pinion, address, &format!("{load} --no-load --keep --duration {seconds}s"))?;
    }
    Ok(())
}

fn bench(pinion: &Path, address: &str, arguments: &str) -> Result<()> {
    eprintln!("training: {arguments}");
    let mut command = Command::new(pinion);
    command.arg("bench").args(arguments.split(' '));
    command.args(["--connect", address, "--distribution", "uniform", "--reports", "none"]);
    shell::output(&mut command).map(drop)
}
