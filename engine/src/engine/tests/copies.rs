//! Structural steps on a disk without hard links.

use super::*;
use crate::engine::StagedMerge;
use crate::manifest::table_file_number;
use pinion_runtime::sim::{DiskError, Failing};
use pinion_types::Epoch;
use std::time::Duration;

const CHILD: RegionId = RegionId(2);
const BORDER: u64 = 10;
const EOPNOTSUPP: i32 = 95;

async fn split(engine: &Engine) -> Result<Vec<RecoveredRegion>, crate::Error> {
    let parent = NewTree { end: key(BORDER), ..new_tree(FIRST) };
    let child = NewTree { start: key(BORDER), ..new_tree(CHILD) };
    let position = engine.tree(FIRST).unwrap().applied();
    engine.split(FIRST, position, parent, vec![child], || {}).await
}

async fn merge(engine: &Engine) {
    let staged = StagedMerge { target: FIRST, epoch: Epoch::default() };
    engine.stage_merge(CHILD, staged).await.unwrap();
    let position = engine.tree(FIRST).unwrap().applied();
    engine.merge(staged, position, &key(BORDER), new_tree(FIRST), async || {}).await.unwrap();
}

/// Checks that a region's directory has its tables, whole, and nothing else but a manifest.
async fn check_files(engine: &Engine, id: RegionId) {
    let tables = engine.tree(id).unwrap().state().tables;
    for entry in fs::read_dir(engine.region_directory(id)).await.unwrap() {
        let table = tables.iter().find(|it| Some(it.file) == table_file_number(&entry.name));
        let is_whole = table.is_some_and(|table| table.meta.file_len == entry.len);
        assert!(is_whole || entry.name.starts_with("MANIFEST"), "{entry:?}");
    }
}

#[test]
fn a_split_and_a_merge_that_copy_are_whole_after_any_power_cut() {
    cut_at_every_operation_with(
        Some(EOPNOTSUPP),
        2,
        start_with_first,
        async move |engine, done| {
            split(&engine).await.unwrap();
            merge(&engine).await;
            done.set(true);
        },
        async move |found, was_done| {
            let first = content(&found.region(FIRST).unwrap().tree).await;
            check_files(&found.engine, FIRST).await;
            let child = found.region(CHILD);
            if let Some(child) = child {
                assert_eq!(content(&child.tree).await, pairs(BORDER..20, b"first"));
                check_files(&found.engine, CHILD).await;
            }
            if first != pairs(0..20, b"first") {
                assert!(child.is_some() && !was_done);
                assert_eq!(first, pairs(0..BORDER, b"first"));
                merge(&found.engine).await;
                let merged = found.engine.tree(FIRST).unwrap();
                assert_eq!(content(&merged).await, pairs(0..20, b"first"));
            }
        },
    );
}

/// Runs a test with a flushed region whose table takes several chunks of a copy.
fn with_large_table(link_error: i32, test: impl AsyncFnOnce(Engine, &sim::Host) + Send) {
    sim::run(sim::Config::new(1), |simulation| {
        let host = simulation.driver();
        host.refuse_links(Some(link_error));
        simulation.block_on(async {
            let engine = start_with_first().await.engine;
            let (tree, mut batch) = (engine.tree(FIRST).unwrap(), WriteBatch::new());
            (0..20).for_each(|number| batch.put(Values, &key(number), &LARGE));
            let position = (tree.applied().0, TERM);
            tree.write(&batch, position);
            engine.flush_region(FIRST).await.unwrap();
            pinion_runtime::sleep(Duration::from_secs(2)).await;
            test(engine, host).await;
        });
    });
}

static LARGE: [u8; 60_001] = [7; 60_001];

#[test]
fn each_refusal_of_a_link_leads_to_a_copy() {
    // EPERM, EXDEV, EMLINK and ENOSYS.
    for error in [1, 18, 31, 38] {
        with_large_table(error, async |engine, _| {
            let child = split(&engine).await.unwrap().remove(0);
            assert_eq!(content(&child.tree).await, pairs(BORDER..20, &LARGE));
        });
    }
}

#[test]
fn a_split_without_space_for_its_copies_is_refused_and_writes_nothing() {
    with_large_table(EOPNOTSUPP, async |engine, host| {
        engine.expect_copies();
        engine.check_space_for_split(FIRST, &[key(BORDER)]).unwrap();
        host.set_disk_size(Some(host.disk_used() + (1 << 20)));
        pinion_runtime::sleep(Duration::from_secs(2)).await;
        assert!(engine.check_space_for_split(FIRST, &[key(BORDER)]).unwrap_err().is_disk_full());
        assert!(engine.shortages()[0].contains("no hard links"), "{:?}", engine.shortages());
        assert!(engine.make_snapshot(FIRST).await.is_err_and(|error| error.is_disk_full()));
        // A follower has to apply it all the same.
        let writes = host.io_counts().writes;
        assert!(split(&engine).await.is_err_and(|error| error.may_pass()));
        assert!(host.io_counts().writes == writes && engine.accepts_writes());
        host.set_disk_size(None);
        split(&engine).await.unwrap();
    });
}

#[test]
fn a_read_that_fails_once_leaves_no_damage_in_a_copy() {
    with_large_table(EOPNOTSUPP, async |engine, host| {
        let tree = engine.tree(FIRST).unwrap();
        let name = tree.state().tables[0].file_name();
        let original = host.file_content(engine.region_directory(FIRST).join(&name)).unwrap();
        let mut survived = 0;
        for operation in 0..12 {
            let directory = std::path::PathBuf::from(format!("/copy-{operation}"));
            fs::create_dir_all(&directory).await.unwrap();
            let reads = host.io_counts().reads;
            host.fail_io(Failing::Once(host.io_count() + operation), DiskError::Io);
            match tree.checkpoint(&directory).await {
                Ok(_) => assert!(host.file_content(directory.join(&name)).unwrap() == original),
                Err(_) => assert!(host.file_content(directory.join(&name)).is_err()),
            }
            survived += u32::from(host.io_counts().reads > reads + 20);
            host.clear_disk_faults();
        }
        assert!(survived > 0, "a chunk was read again block by block");
    });
}
