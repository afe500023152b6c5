//! Writers that are faster than flushes and compactions.

use super::*;
use crate::Slowed;
use pinion_runtime::{now, sleep};
use std::time::Duration;

const SECOND: RegionId = RegionId(2);
const SLOW: Duration = Duration::from_millis(20);

fn with_two_regions(test: impl AsyncFnOnce(Engine, sim::Host) + Send) {
    sim::run(sim::Config::new(1), |simulation| {
        simulation.block_on(async {
            fs::create_dir_durably("/", "store").await.unwrap();
            let tree = TreeOptions { table_bytes: 64 << 10, ..TreeOptions::default() };
            let options = EngineOptions { tree, replay_bytes_max: u64::MAX, ..options() };
            let (engine, _) = Opening::open(options).await.unwrap().finish(|_| true).await.unwrap();
            let trees = [FIRST, SECOND].map(new_tree).into();
            engine.bootstrap(Bytes::from_static(b"identity"), trees).await.unwrap();
            test(engine, simulation.driver().clone()).await;
        });
    });
}

/// Leaves so many overlapping tables in level 0 of a region that the caller holds.
async fn pile_up(engine: &Engine, id: RegionId, tables: u64, keys: u64) {
    for _ in 0..tables {
        fill(engine, id, 0..keys, &[7; 4000]).await;
        engine.tree(id).unwrap().flush().await.unwrap();
    }
}

#[test]
fn a_writer_on_a_slow_disk_is_slowed_evenly_and_never_stopped() {
    with_two_regions(async |engine, host| {
        host.set_io_latency(SLOW..SLOW + SLOW / 10);
        let (tree, mut longest) = (engine.tree(FIRST).unwrap(), Duration::ZERO);
        for number in 0..8000 {
            let begun = now();
            for cause in [Slowed::Compaction(FIRST), Slowed::Flushes] {
                let Some(mut queued) = engine.queue_writer(cause, 1000) else { continue };
                while let Some(delay) = queued.delay() {
                    queued.wait(delay).await;
                }
            }
            longest = longest.max(begun.elapsed());
            let mut batch = WriteBatch::new();
            batch.put(Values, &key(number * 7919 % 4000), &[7; 1000]);
            drop(append(&engine, FIRST, &tree, batch, Durability::Buffered));
            engine.after_writes();
            assert!(engine.pressure() < 2.0, "write {number}");
        }
        // A flush takes about ten operations of the disk, and a compaction several hundred.
        assert!(longest < 10 * SLOW, "{longest:?}");
        let (flushes, compaction) = engine.slowed_times();
        assert!(!flushes.is_zero() && !compaction.is_zero() && engine.slowed().is_some());
        sleep(Duration::from_secs(10)).await;
        assert_eq!(engine.slowed(), None);
    });
}

#[test]
fn the_debt_of_a_region_holds_back_its_own_writers_only() {
    with_two_regions(async |engine, _| {
        let held = engine.hold(&engine.region(FIRST).unwrap()).await.unwrap();
        pile_up(&engine, FIRST, 40, 1).await;
        let mut queued = engine.queue_writer(Slowed::Compaction(FIRST), 1).unwrap();
        assert_eq!(queued.delay(), Some(Duration::MAX));
        assert!(engine.has_too_much_debt(FIRST) && !engine.has_too_much_debt(SECOND));
        for cause in [Slowed::Compaction(SECOND), Slowed::Flushes] {
            assert!(engine.queue_writer(cause, 1).is_none());
        }
        drop(held);
        while let Some(delay) = queued.delay() {
            queued.wait(delay).await;
        }
        assert!(!engine.has_too_much_debt(FIRST));
    });
}

#[test]
fn a_writer_that_gives_up_leaves_its_turn_to_the_next() {
    with_two_regions(async |engine, _| {
        let _held = engine.hold(&engine.region(FIRST).unwrap()).await.unwrap();
        pile_up(&engine, FIRST, 30, 1).await;
        let queue = |bytes| engine.queue_writer(Slowed::Compaction(FIRST), bytes).unwrap();
        let (large, mut small) = (queue(1 << 20), queue(1));
        drop(queue(1 << 20));
        assert!(small.delay() > Some(Duration::from_secs(1)), "a later writer frees no turn");
        drop(large);
        assert_eq!(small.delay(), None);
    });
}

#[test]
fn a_long_compaction_pauses_for_a_region_that_holds_writers_back() {
    with_two_regions(async |engine, host| {
        let (large, urgent) = (engine.region(FIRST).unwrap(), engine.region(SECOND).unwrap());
        let held = (engine.hold(&large).await.unwrap(), engine.hold(&urgent).await.unwrap());
        pile_up(&engine, FIRST, 4, 250).await;
        pile_up(&engine, SECOND, 25, 1).await;
        host.set_io_latency(SLOW..SLOW + SLOW / 10);
        drop(held.0);
        sleep(SLOW).await;
        assert!(large.is_busy());
        drop(held.1);
        while urgent.tree.compaction_debt() > 0 {
            sleep(SLOW).await;
        }
        assert!(large.tree.compaction_debt() > 0);
        while !engine.is_settled() {
            sleep(SLOW).await;
        }
        assert_eq!(content(&large.tree).await.len(), 250);
    });
}

#[test]
fn a_write_outside_the_queue_counts_and_passes_no_waiting_one() {
    with_two_regions(async |engine, _| {
        let _held = engine.hold(&engine.region(FIRST).unwrap()).await.unwrap();
        pile_up(&engine, FIRST, 30, 1).await;
        assert!(!engine.delays_writer(FIRST));
        engine.count_writer(FIRST, 1 << 10);
        assert!(engine.delays_writer(FIRST) && !engine.delays_writer(SECOND));
        let mut queued = engine.queue_writer(Slowed::Compaction(FIRST), 0).unwrap();
        sleep(2 * queued.delay().unwrap()).await;
        assert!(engine.delays_writer(FIRST), "the waiting writer has not run yet");
        drop(queued);
        assert!(!engine.delays_writer(FIRST));
    });
}
