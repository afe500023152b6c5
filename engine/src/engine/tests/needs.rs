//! Maintenance of many regions.

use super::*;
use std::time::Duration;

/// Compares the running figures with those of a visit to all regions.
pub(super) fn check(engine: &Engine) {
    let (needs, regions) = (engine.needs(), engine.0.regions.borrow());
    let trees = || regions.values().map(|region| &region.tree);
    assert_eq!(needs.memtable_bytes.total(), trees().map(Tree::memtable_bytes).sum::<usize>());
    assert_eq!(needs.obsolete_files.total(), trees().map(Tree::obsolete_count).sum::<usize>());
    let mut due: Vec<_> = regions.values().filter(|it| it.tree.compaction_debt() > 0).collect();
    due.sort_by_key(|region| (region.tree.write_pressure().to_bits(), region.id));
    assert!(needs.urgency.descending().eq(due.iter().rev().map(|region| region.id)));
    assert_eq!(needs.full.len(), trees().filter(|tree| tree.wants_flush()).count());
    let pressure = trees().map(Tree::write_pressure).fold(0.0, f64::max);
    assert_eq!(needs.pressure().to_bits(), pressure.to_bits());
}

#[test]
fn all_holders_of_the_oldest_segment_are_flushed_before_any_log_is_compacted() {
    sim::run(sim::Config::new(1), |simulation| {
        simulation.block_on(async {
            fs::create_dir_durably("/", "store").await.unwrap();
            let tree = TreeOptions::default();
            let options = EngineOptions { tree, memtables_bytes_max: 64 << 20, ..options() };
            let bound = options.replay_bytes_max;
            let (engine, _) = Opening::open(options).await.unwrap().finish(|_| true).await.unwrap();
            let ids: Vec<_> = (1..=8).map(RegionId).collect();
            let trees = ids.iter().copied().map(new_tree).collect();
            engine.bootstrap(Bytes::from_static(b"identity"), trees).await.unwrap();
            while engine.log().live_bytes() <= bound {
                for id in &ids {
                    fill(&engine, *id, 0..8, &[7; 1000]).await;
                }
            }
            pinion_runtime::sleep(Duration::from_secs(5)).await;
            assert_eq!(engine.logs_past_bound().await, ids);
            assert_eq!(engine.statistics().flushes, 8);
            for id in ids {
                fill(&engine, id, 0..1, b"last").await;
                engine.forget(id);
            }
            assert_eq!(engine.memtable_bytes(), 0);
        });
    });
}
