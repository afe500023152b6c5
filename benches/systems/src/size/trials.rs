//! The rows of `bench size` that each try one limit.

use super::bed::{Shape, TestBed, printed_by};
use super::table::{FULL_SPEED, ZERO, gets, judge_calls, overwrite, write};
use super::{KEYS_IN_A_GB, PAIR_BYTES, Run};
use crate::bounds::Bound;
use crate::load::VALUE_BYTES;
use anyhow::{Context, Result, ensure};
use pinion_harness::figures::figure;
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufWriter, Write};
use std::process::{Command, Stdio};
use std::thread::sleep;

const FLUSH_KB: Bound = Bound::floor(400.0).of_rate().exact();
const WRITTEN_FOR_A_BYTE: Bound = Bound::new(8.0, 5.0).exact();
/// The tables at the end of unpaced overwrites, over those after paced ones.
const SPACE_AT_FULL_SPEED: Bound = Bound::aim(1.3);
const ORDERED_OVER_SHUFFLED: Bound = Bound::new(1.2, 1.0).exact();
/// A core has so many in a store of 2 TB and 32 cores.
const MANY_REGIONS: u16 = 330;
const SNAPSHOTS: &str = "pinion_snapshots_installed_total";

fn load(bed: &TestBed, callers: &str) -> Result<()> {
    write(bed, "load", &format!("load {callers}"), [Bound::NONE; 2])
}

pub(super) fn regions(run: &Run) -> Result<()> {
    let shape = Shape { regions: MANY_REGIONS.into(), ..Shape::of(2_000_000) };
    let bed = TestBed::start(run, "many regions", shape)?;
    load(&bed, "--batch 64 --connections 4 --depth 4")?;
    gets(&bed, "get", None)?;
    bed.judge_memory()
}

/// One caller makes the puts, so each has a sync of its own, and the log is mostly padding.
pub(super) fn flushes(run: &Run) -> Result<()> {
    let shape = Shape { regions: MANY_REGIONS.into(), memory_mib: 2048, ..Shape::of(1_200_000) };
    let bed = TestBed::start(run, "single puts", shape)?;
    let read = || anyhow::Ok((bed.metric(0, "pinion_flushes_total")?, bed.table_bytes()?));
    let before = read()?;
    load(&bed, "--connections 1")?;
    let after = read()?;
    let (flushes, regions) = (after.0 - before.0, f64::from(MANY_REGIONS));
    bed.note("flushes", flushes);
    // No key is written twice, so the tables hold what was flushed. While most regions have had
    // no flush, their memtables show how large it will be at least.
    let bytes = match flushes < regions / 2.0 {
        true => bed.shape.bytes() / regions,
        false => (after.1 - before.1) / flushes,
    };
    bed.judge("KB of a flush", bytes / 1e3, FLUSH_KB);
    bed.judge_memory()
}

pub(super) fn overwrites(run: &Run) -> Result<()> {
    let shape = Shape { regions: 48, memory_mib: 64, ..Shape::of(970_000_000 / PAIR_BYTES) };
    let bed = TestBed::start(run, "overwrites", shape)?;
    load(&bed, FULL_SPEED)?;
    overwrite(&bed, bed.shape.keys, WRITTEN_FOR_A_BYTE)?;
    let paced = bed.table_bytes()?;
    judge_calls(&bed, "full speed", &bed.bench(&format!("load {FULL_SPEED}"))?, Bound::NONE)?;
    bed.judge("full speed: room / paced", bed.table_bytes()? / paced, SPACE_AT_FULL_SPEED);
    bed.judge_memory()
}

pub(super) fn compression(run: &Run) -> Result<()> {
    let import = |name: &str, arrange: fn(&mut [u32])| {
        let mut bed = TestBed::start(run, "compressible pairs", Shape::of(KEYS_IN_A_GB))?;
        bed.column.name = format!("{}, {name}", bed.column.name);
        let mut keys: Vec<_> = (0..bed.shape.keys).collect();
        arrange(&mut keys);
        import_compressible(&bed, &keys)?;
        bed.wait_until_idle()?;
        let space = bed.table_bytes()?;
        bed.note("tables, MB", space / 1e6);
        bed.judge_memory().map(|()| (bed.column, space))
    };
    let (_, shuffled) = import("shuffled", |keys| fastrand::Rng::with_seed(1).shuffle(keys))?;
    let (column, ordered) = import("in order", |_| ())?;
    run.sheet.add(&column, "room / shuffled", ordered / shuffled, ORDERED_OVER_SHUFFLED);
    Ok(())
}

fn import_compressible(bed: &TestBed, keys: &[u32]) -> Result<()> {
    let mut command = Command::new(&bed.run.pinion);
    command.args(["import", "--connect", &bed.cluster.addresses[0], "raw", "--format", "tsv", "-"]);
    let mut import = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn()?;
    let mut input = BufWriter::new(import.stdin.take().context("the import has no input")?);
    let value = "v".repeat(VALUE_BYTES);
    let written = keys.iter().try_for_each(|key| writeln!(input, "user{key:016x}\t{value}"));
    let written = written.and(input.flush());
    drop(input);
    ensure!(import.wait()?.success(), "pinion import failed");
    Ok(written?)
}

/// Stops the last of three loaded stores while a quarter of the keys is written again.
pub(super) fn away(mut bed: TestBed) -> Result<()> {
    bed.column = bed.shape.column("a store is away");
    bed.stop(2)?;
    let client = bed.spawn(bed.shape.keys.div_ceil(4).into(), &format!("load {FULL_SPEED}"))?;
    judge_calls(&bed, "missed writes", &printed_by(client)?, Bound::NONE)?;
    let begun = std::time::Instant::now();
    bed.start_again(2)?;
    bed.wait_until_whole()?;
    bed.wait_until_idle()?;
    bed.note("seconds until all stores are idle", begun.elapsed().as_secs_f64());
    bed.judge("snapshots", bed.metric(2, SNAPSHOTS)?, ZERO);
    bed.judge_memory()
}

pub(super) fn huge(run: &Run) -> Result<()> {
    let mut bed =
        TestBed::start(run, "huge", Shape { memory_mib: 1024, ..Shape::of(200_000_000) })?;
    load(&bed, FULL_SPEED)?;
    bed.stop(0)?;
    let seconds = bed.start_again(0)?;
    bed.note("restart: seconds until ready", seconds);
    bed.wait_until_idle()?;
    gets(&bed, "get", None)?;
    check_keys(&bed)?;
    bed.judge_memory()
}

/// Restarts three loaded stores in turn, while transactions read and write at full speed.
pub(super) fn rolling(mut bed: TestBed) -> Result<()> {
    bed.column = bed.shape.column("restarts under load");
    let mut client =
        bed.spawn(bed.shape.keys.into(), "a --batch 16 --connections 16 --duration 2h")?;
    let restarted = (0..3).try_for_each(|store| {
        sleep(bed.run.duration());
        bed.stop(store)?;
        sleep(bed.run.duration() * 5);
        let seconds = bed.start_again(store)?;
        bed.note("seconds until ready", seconds);
        sleep(bed.run.duration());
        bed.wait_until_whole()
    });
    ensure!(client.try_wait()?.is_none(), "the load ended before the last restart");
    kill_process(Pid::from_child(&client), Signal::INT)?;
    let printed = restarted.and(printed_by(client))?;
    judge_calls(&bed, "transactions", &printed, Bound::NONE)?;
    bed.judge("transactions: keys not found", figure(&printed, "/not_found")?, ZERO);
    bed.note("snapshots", (0..3).map(|store| bed.metric(store, SNAPSHOTS)).sum::<Result<_>>()?);
    check_keys(&bed)?;
    bed.judge_memory()
}

/// Before it measures gets, `pinion bench` scans all keys, and says how many it had to add.
fn check_keys(bed: &TestBed) -> Result<()> {
    let output = bed.command(bed.shape.keys.into(), "get --duration 100ms")?.output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    let added = said.lines().find_map(|line| line.strip_prefix("loaded ")?.split(' ').next());
    let missing = added.with_context(|| format!("the keys were not checked: {said}"))?;
    bed.judge("missing keys", missing.parse()?, ZERO);
    Ok(())
}
