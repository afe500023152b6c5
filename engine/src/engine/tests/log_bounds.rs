//! The bounds of the log, and the flushes that they force.

use super::*;

/// An engine with so many regions, whose logs are compacted when it asks for that.
async fn with_regions(count: u64, options: EngineOptions) -> Engine {
    fs::create_dir_durably("/", "store").await.unwrap();
    let (engine, _) = Opening::open(options).await.unwrap().finish(|_| true).await.unwrap();
    let trees = (1..=count).map(RegionId).map(new_tree).collect();
    engine.bootstrap(Bytes::from_static(b"identity"), trees).await.unwrap();
    let owner = engine.clone();
    pinion_runtime::spawn(async move {
        while let Some(id) = owner.logs_past_bound().await.first().copied() {
            compact(&owner, id);
        }
    });
    engine
}

pub(super) fn compact(engine: &Engine, id: RegionId) {
    let (index, term) = engine.tree(id).unwrap().applied();
    engine.compact_log(id, index, term, new_tree(id).meta);
}

/// Options with which no memtable is ever full.
pub(super) fn with_space(memtables_bytes_max: usize) -> EngineOptions {
    EngineOptions { tree: TreeOptions::default(), memtables_bytes_max, ..options() }
}

#[test]
fn many_small_entries_leave_the_index_within_its_bound() {
    let test = async || {
        let options = EngineOptions { replay_bytes_max: u64::MAX, ..with_space(512 << 10) };
        let bound = options.log_index_bytes_max();
        let engine = with_regions(8, options).await;
        for round in 0..1000 {
            fill(&engine, RegionId(1 + round % 8), 0..10, b"").await;
            pinion_runtime::sleep(std::time::Duration::from_millis(2)).await;
            let bytes = engine.log().index_bytes();
            assert!(bytes < bound * 3 / 2, "{bytes} bytes in round {round}");
        }
    };
    sim::run(sim::Config::new(1), |simulation| simulation.block_on(test()));
}

#[test]
fn single_puts_over_many_regions_are_flushed_by_their_bytes_and_not_by_their_syncs() {
    const REGIONS: u64 = 128;
    const KEYS: u64 = 100;
    simulated(1, async || {
        let log = LogConfig { segment_bytes: 512 << 10, cache_bytes: 128 << 10, ..options().log };
        let bound = 3 << 19;
        let options =
            EngineOptions { log, replay_bytes_max: bound, edits_max: 1, ..with_space(64 << 20) };
        let engine = with_regions(REGIONS, options).await;
        engine.log().limit_archive(Some(true), u64::MAX);
        for key in 0..KEYS {
            for id in (1..=REGIONS).map(RegionId) {
                retention::commit(&engine, id, key..key + 1).await;
                assert!(engine.log().replay_bytes() < 2 * bound);
                assert!(engine.log().archive_bytes() < 2 * bound);
            }
        }
        // The segments alone hold three puts of each region.
        let flushes = engine.statistics().flushes;
        assert!((REGIONS..REGIONS * KEYS / 25).contains(&flushes), "{flushes} flushes");
        engine.close().await.unwrap();
        for region in start().await.regions {
            assert_eq!(content(&region.tree).await, pairs(0..KEYS, &[7; 300]));
        }
    });
}

#[test]
fn compacting_a_log_forces_no_flush() {
    simulated(1, async || {
        let engine = with_regions(1, with_space(8 << 20)).await;
        for round in 0..20 {
            retention::commit(&engine, FIRST, 10 * round..10 * round + 10).await;
            compact(&engine, FIRST);
        }
        pinion_runtime::sleep(std::time::Duration::from_secs(1)).await;
        assert_eq!(engine.statistics().flushes, 0);
    });
}
