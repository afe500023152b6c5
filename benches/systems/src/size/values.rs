//! The row `values` of `bench size`: what values of 64 KiB cost the disk.

use super::Run;
use super::bed::{LOGGED_BYTES, Shape, TestBed};
use super::table::judge_calls;
use crate::bounds::Bound;
use crate::load::Interface;
use anyhow::{Result, ensure};
use std::time::{Duration, Instant};

const KEYS: u32 = 4096;
/// A flush is as small a part of its region as in a store of 2 TB.
const SETTINGS: &str = "tree.memtable_size = '512K'\ntxn.retention_seconds = 10";
const LOGGED: Bound = Bound::new(1.25, 1.1).exact();
const WRITTEN_OVER_RAW: Bound = Bound::new(1.3, 1.1).exact();
const READ_FOR_KEYS: Bound = Bound::new(0.05, 0.02).exact();
const SPACE_AIM: f64 = 1.15;
const SPACE: Bound = Bound::new(1.3, SPACE_AIM).exact();
/// How long an idle store gets to free space, with the retention.
const FREED_WITHIN: Duration = Duration::from_secs(90);

pub(super) fn measure(run: &Run) -> Result<()> {
    let (mut raw, raw_written) = overwritten(run, Interface::Raw)?;
    scan_keys(&mut raw)?;
    drop(raw);
    let (mut txn, written) = overwritten(run, Interface::Txn)?;
    txn.judge("overwrites: bytes written / raw", written / raw_written, WRITTEN_OVER_RAW);
    judge_space(&txn, "overwritten")?;
    scan_keys(&mut txn)?;
    for digit in ["1", "3", "5", "7", "9", "b", "d", "f"] {
        txn.pinion(&format!("txn delete-range --prefix user{digit}"))?;
    }
    judge_space(&txn, "half deleted")?;
    txn.judge_memory()
}

/// Writes each key twice, four at a time. Returns the bytes that the second pass has written.
fn overwritten<'a>(run: &'a Run<'a>, interface: Interface) -> Result<(TestBed<'a>, f64)> {
    let shape = Shape { pair_bytes: 64 << 10, settings: SETTINGS, ..Shape::of(KEYS) };
    let mut bed =
        TestBed::start(run, "values of 64 KiB", Shape { interface, regions: 4, ..shape })?;
    interface.name().clone_into(&mut bed.column.name);
    let write = |phase: &str| {
        let before = bed.metric(0, LOGGED_BYTES)?;
        let load = || bed.bench("load --batch 4 --connections 8");
        let used = bed.until_idle(|| judge_calls(&bed, phase, &load()?, Bound::NONE))?;
        let (logged, bytes) = (bed.metric(0, LOGGED_BYTES)? - before, bed.shape.bytes());
        bed.judge(&format!("{phase}: bytes logged for a byte"), logged / bytes, LOGGED);
        bed.note(&format!("{phase}: bytes written for a byte"), used.written_bytes / bytes);
        bed.note(&format!("{phase}: processor ns a byte"), used.processor_us * 1e3 / bytes);
        anyhow::Ok(used.written_bytes)
    };
    write("load")?;
    let written = write("overwrites")?;
    Ok((bed, written))
}

fn count_keys(bed: &TestBed) -> Result<u32> {
    let (interface, limit) = (bed.shape.interface.name(), bed.shape.keys + 1);
    let keys =
        bed.pinion(&format!("{interface} scan --prefix user --keys-only --limit {limit}"))?;
    Ok(keys.lines().count().try_into()?)
}

fn scan_keys(bed: &mut TestBed) -> Result<()> {
    bed.restart()?;
    let (keys, used) = bed.using(|| count_keys(bed))?;
    ensure!(keys == bed.shape.keys, "the scan found {keys} keys");
    let read = used.read_bytes / bed.shape.bytes();
    bed.judge("scan of keys: bytes read for a byte of values", read, READ_FOR_KEYS);
    Ok(())
}

fn judge_space(bed: &TestBed, phase: &str) -> Result<()> {
    let live = Shape { keys: count_keys(bed)?, ..bed.shape }.bytes();
    let begun = Instant::now();
    let used = bed.until_idle(|| {
        while bed.table_bytes()? > live * SPACE_AIM && begun.elapsed() < FREED_WITHIN {
            std::thread::sleep(Duration::from_secs(1));
        }
        Ok(())
    })?;
    let written = used.written_bytes / bed.shape.bytes();
    bed.note(&format!("{phase}: bytes written for a byte, to free room"), written);
    bed.judge(&format!("{phase}: room / live values"), bed.table_bytes()? / live, SPACE);
    Ok(())
}
