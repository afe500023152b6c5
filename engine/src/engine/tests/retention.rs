//! Entries that the log keeps for other stores, and its archive.

use super::log_bounds::compact;
use super::*;
use crate::Error;
use std::time::Duration;

/// The first entry of a new region.
const NEEDED: LogIndex = LogIndex(6);
const VALUE: &[u8] = &[7; 300];

/// Starts with a log that retains, and with some regions of which another store lacks everything.
async fn start_retaining(regions: u64) -> Result<Engine, Error> {
    fs::create_dir_durably("/", "store").await.unwrap();
    let log = LogConfig { cache_bytes: 64 << 10, ..options().log };
    let options = EngineOptions { log, ..log_bounds::with_space(8 << 20) };
    let opening = Opening::open(options).await?;
    opening.begin_retaining();
    let (engine, found) = opening.finish(|_| true).await?;
    if found.is_empty() {
        let trees = (1..=regions).map(RegionId).map(new_tree).collect();
        engine.bootstrap(Bytes::from_static(b"identity"), trees).await?;
    }
    (1..=regions).for_each(|id| engine.log().retain(RegionId(id), NEEDED));
    engine.log().limit_archive(Some(true), u64::MAX);
    Ok(engine)
}

async fn restart(engine: Engine) -> Result<Engine, Error> {
    engine.close().await?;
    start_retaining(1).await
}

pub(super) async fn commit(engine: &Engine, id: RegionId, keys: std::ops::Range<u64>) {
    for key in keys {
        write(engine, id, key..key + 1, VALUE).await;
        engine.log().note_commit(id, engine.log().last_index(id));
    }
}

async fn release(engine: &Engine, id: RegionId) {
    engine.flush_region(id).await.unwrap();
    compact(engine, id);
    pinion_runtime::sleep(Duration::from_secs(1)).await;
}

/// Demands that a member can get the entries of so many keys.
async fn demand_retained(engine: &Engine, id: RegionId, keys: u64) {
    let (log, mut next) = (engine.log(), NEEDED);
    assert_eq!(log.first_retained(id), NEEDED);
    assert_eq!(log.retained_term(id, NEEDED.previous()), Some(Term(5)));
    let end = LogIndex(NEEDED.0 + keys);
    while next < end {
        for entry in log.entries_for_member(id, next, end, usize::MAX).await.unwrap() {
            let mut batch = WriteBatch::new();
            batch.put(Values, &key(next.0 - NEEDED.0), VALUE);
            assert_eq!((entry.index, entry.term), (next, TERM));
            assert_eq!(entry.payload, batch.into_bytes());
            next = next.next();
        }
    }
}

async fn archive_files() -> Vec<std::path::PathBuf> {
    let directory = options().log_directory();
    let names = fs::read_dir(&directory).await.unwrap().into_iter();
    let paths = names.map(|entry| directory.join(entry.name));
    paths.filter(|path| path.extension().is_some_and(|it| it == "arc")).collect()
}

#[test]
fn retained_entries_leave_the_segments_outlive_a_start_and_go_when_nobody_needs_them() {
    simulated(1, async || {
        let engine = start_retaining(1).await.unwrap();
        commit(&engine, FIRST, 0..600).await;
        release(&engine, FIRST).await;
        assert!(engine.log().replay_bytes() <= 2 * options().log.segment_bytes);
        assert!(engine.log().index_bytes() < 600 * 16, "{}", engine.log().index_bytes());
        let engine = restart(engine).await.unwrap();
        assert_eq!(engine.log().archive_counts().1, 0, "the start has read runs");
        assert!(engine.log().retained_bytes() > 600 * 300);
        demand_retained(&engine, FIRST, 600).await;
        engine.log().retain(FIRST, engine.log().last_index(FIRST).next());
        for _ in 0..2 {
            engine.log().limit_archive(Some(true), u64::MAX);
            pinion_runtime::sleep(Duration::from_secs(1)).await;
        }
        assert_eq!((engine.log().retained_bytes(), archive_files().await.len()), (0, 0));
    });
}

#[test]
fn the_term_before_the_retained_entries_outlives_its_segment() {
    simulated(1, async || {
        let (engine, busy) = (start_retaining(2).await.unwrap(), RegionId(2));
        engine.log().limit_archive(None, u64::MAX);
        engine.log().retain(busy, LogIndex(u64::MAX));
        commit(&engine, FIRST, 0..3).await;
        release(&engine, FIRST).await;
        for _ in 0..8 {
            commit(&engine, busy, 0..40).await;
            release(&engine, busy).await;
        }
        assert!(engine.log().reuse().0 > 1);
        demand_retained(&restart(engine).await.unwrap(), FIRST, 3).await;
    });
}

#[test]
fn scattered_entries_are_not_read_once_for_each_region() {
    sim::run(sim::Config::new(1), |simulation| {
        simulation.block_on(async {
            let (engine, ids) = (start_retaining(8).await.unwrap(), (1..=8).map(RegionId));
            engine.log().pause_reclaiming(true);
            for key in 0..100 {
                for id in ids.clone() {
                    commit(&engine, id, key..key + 1).await;
                }
            }
            engine.log().pause_reclaiming(false);
            let before = simulation.driver().io_counts().reads;
            for id in ids {
                demand_retained(&engine, id, 100).await;
            }
            let reads = simulation.driver().io_counts().reads - before;
            assert!(reads < 200, "{reads} reads for 800 entries");
        });
    });
}

#[test]
fn a_log_that_may_not_archive_keeps_its_bound() {
    simulated(1, async || {
        let engine = start_retaining(1).await.unwrap();
        engine.log().limit_archive(Some(false), u64::MAX);
        for _ in 0..6 {
            fill(&engine, FIRST, 0..30, &[7; 10_000]).await;
            release(&engine, FIRST).await;
            assert!(engine.log().live_bytes() <= options().replay_bytes_max);
        }
        assert!(!engine.log().has_had_archive());
    });
}

/// Archives 400 entries, harms a file, and starts again. Returns the number of lost entries.
async fn lost_by(is_salted: bool, is_flushed: bool, file: usize, harm: fn(&mut Vec<u8>)) -> usize {
    let engine = start_retaining(1).await.unwrap();
    if is_salted {
        engine.formats().allow(crate::formats::Format::ArchiveChecksums);
    }
    commit(&engine, FIRST, 0..350).await;
    // The segments of the last file are not written over.
    engine.log().pause_reclaiming(true);
    commit(&engine, FIRST, 350..400).await;
    pinion_runtime::sleep(Duration::from_secs(1)).await;
    engine.log().pause_reclaiming(false);
    pinion_runtime::sleep(Duration::from_secs(1)).await;
    if is_flushed {
        engine.flush_region(FIRST).await.unwrap();
    }
    let files = archive_files().await;
    let path = &files[file.min(files.len() - 1)];
    let mut bytes = fs::read(path).await.unwrap();
    harm(&mut bytes);
    fs::remove_file(path).await.unwrap();
    if !bytes.is_empty() {
        fs::write_atomically(path, &bytes).await.unwrap();
    }
    assert_eq!(engine.log().scrub_archive(std::num::NonZeroU64::MAX).await.1, 1);
    let is_found = !engine.log().unreadable().is_empty();
    engine.close().await.unwrap();
    let opening = Opening::open(engine.options().clone()).await.unwrap();
    let (engine, found) = opening.finish(|_| true).await.unwrap();
    let RecoveredRegion { tree, damaged, .. } = &found[0];
    for index in (tree.flushed().0.next().0..NEEDED.0 + 400).map(LogIndex) {
        let read = engine.log().entries(FIRST, index, index.next(), 0).await;
        assert_eq!(read.is_err(), damaged.contains(&index), "entry {index}");
    }
    assert!(is_found || damaged.is_empty());
    if is_flushed && bytes.is_empty() {
        assert!(engine.log().first_retained(FIRST) > NEEDED);
    }
    damaged.len()
}

#[test]
fn a_lost_file_costs_only_the_entries_that_no_table_has() {
    for (is_flushed, file) in [(false, 0), (false, 1), (true, 1)] {
        simulated(1, async || {
            let lost = lost_by(false, is_flushed, file, Vec::clear).await;
            assert!((lost == 0) == is_flushed && lost < 100, "{lost}");
        });
    }
}

#[test]
fn a_bad_block_over_the_directory_costs_only_the_entries_in_it() {
    simulated(1, async || {
        let lost = lost_by(true, false, 1, |file| file[..4096].fill(0)).await;
        assert!((1..=4096 / VALUE.len()).contains(&lost), "{lost}");
    });
    simulated(1, async || assert_eq!(lost_by(true, false, 1, |it| it[..40].fill(0)).await, 0));
}

#[test]
fn damaged_runs_are_read_from_the_segments_that_still_have_them() {
    simulated(1, async || {
        assert_eq!(lost_by(true, false, usize::MAX, |file| file[200..900].fill(0)).await, 0);
    });
}

#[test]
fn a_power_cut_while_entries_are_archived_loses_none() {
    let before = async || {
        let engine = start_retaining(1).await.unwrap();
        engine.log().pause_reclaiming(true);
        commit(&engine, FIRST, 0..90).await;
        Started { engine, regions: Vec::new(), structures: Vec::new() }
    };
    let step = async |engine: Engine, done: Rc<Cell<bool>>| {
        engine.log().pause_reclaiming(false);
        // This writes over the segments that had the entries.
        while engine.log().reuse().0 < 2 {
            let stream = RegionId(9);
            let filling =
                [Record::Edit { stream, payload: &vec![0; 50 << 10] }, Record::Remove { stream }];
            drop(engine.log().append(&filling, Durability::Buffered));
            engine.log().sync().await.unwrap();
        }
        assert!(engine.log().archive_bytes() > 0);
        engine.log().retain(FIRST, LogIndex(u64::MAX));
        release(&engine, FIRST).await;
        done.set(true);
    };
    cut_at_every_operation(before, step, async |started: Started, _| {
        assert_eq!(content(&started.regions[0].tree).await, pairs(0..90, VALUE));
    });
}

#[test]
fn the_scrub_takes_a_file_that_the_disk_cannot_read_for_damaged() {
    use pinion_runtime::sim::{self, DiskError, Failing};
    sim::run(sim::Config::new(1), |simulation| {
        let host = simulation.add_host("store");
        let disk = host.clone();
        let scrub = host.spawn_core(pinion_types::CoreId(0), async move {
            let engine = start_retaining(1).await.unwrap();
            commit(&engine, FIRST, 0..400).await;
            pinion_runtime::sleep(Duration::from_secs(1)).await;
            disk.fail_io(Failing::Once(disk.io_count() + 1), DiskError::Io);
            assert_eq!(engine.log().scrub_archive(std::num::NonZeroU64::MAX).await.1, 1);
            assert_eq!(engine.log().unreadable()[0].0, FIRST);
        });
        simulation.block_on(scrub).unwrap();
    });
}
