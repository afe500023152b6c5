//! The row `restore` of `bench size`: sorted data that leaves a store in pages, and enters another.

use super::bed::{Shape, TestBed};
use super::table::FULL_SPEED;
use super::{PAIR_BYTES, Run};
use crate::bounds::Bound;
use anyhow::{Context, Result};
use pinion_harness::figures::median;
use std::time::{Duration, Instant};

const KEYS: u32 = 4_000_000;
/// Pages are read in stretches, whose median counts: now and then a store reads by itself.
const STRETCHES: usize = 5;
const PAGES: u32 = 40;
const PAGE_PAIRS: u32 = 1024;
/// Within this time after its start, a store begins to copy the tables that splits have shared.
const FIRST_EXAMINATION: Duration = Duration::from_secs(5);
const READ_BY_PAGES: Bound = Bound::new(1.3, 1.1).exact();
const WRITTEN_BY_RESTORE: Bound = Bound::new(2.2, 2.0).exact();

pub(super) fn measure(run: &Run) -> Result<()> {
    let start = || TestBed::start(run, "pages and a restore", Shape::of(KEYS));
    let mut source = start()?;
    source.until_idle(|| source.bench(&format!("load {FULL_SPEED}")))?;
    source.restart()?;
    std::thread::sleep(FIRST_EXAMINATION);
    source.wait_until_idle()?;
    scan_pages(&source, "pages forward", "--start")?;
    scan_pages(&source, "pages in reverse", "--reverse --end")?;
    source.pinion("backup create backup")?;
    source.stop(0)?;

    let target = start()?;
    std::fs::rename(source.folder.path().join("backup"), target.folder.path().join("backup"))?;
    let used = target.until_idle(|| {
        let begun = Instant::now();
        target.pinion("restore --parallel 4 backup")?;
        target.note("restore: seconds", begun.elapsed().as_secs_f64());
        Ok(())
    })?;
    let written = used.written_bytes / target.shape.bytes();
    target.judge("restore: bytes written for a byte", written, WRITTEN_BY_RESTORE);
    target.note("restore: processor us a key", used.processor_us / f64::from(target.shape.keys));
    target.judge_memory()
}

/// Reads page after page from the middle of the keys. `flag` takes the last key of the page before.
fn scan_pages(bed: &TestBed, phase: &str, flag: &str) -> Result<()> {
    let (pages, mut key) = (bed.run.scaled(PAGES), "user8".to_owned());
    let mut read_stretch = || {
        for _ in 0..pages {
            let page = bed.pinion(&format!("raw scan --limit {PAGE_PAIRS} {flag} {key}"))?;
            let last = page.lines().last().and_then(|line| line.split_once('\t'));
            last.context("a page is empty")?.0.clone_into(&mut key);
        }
        Ok(())
    };
    let (mut bytes, mut reads) = (Vec::new(), Vec::new());
    for _ in 0..STRETCHES {
        let ((), used) = bed.using(&mut read_stretch)?;
        bytes.push(used.read_bytes / f64::from(pages * PAGE_PAIRS * PAIR_BYTES));
        reads.push(used.reads / f64::from(pages));
    }
    let [bytes, reads] = [bytes, reads].map(|all| median(&all).unwrap_or(f64::NAN));
    bed.judge(&format!("{phase}: bytes read for a byte"), bytes, READ_BY_PAGES);
    bed.note(&format!("{phase}: disk reads a page"), reads);
    Ok(())
}
