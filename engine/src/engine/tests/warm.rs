//! Cached blocks through a split and a merge.

use super::*;
use crate::StagedMerge;
use pinion_types::Epoch;
use std::ops::Range;
use std::time::Duration;

const CHILD: RegionId = RegionId(2);
const VALUE: &[u8] = &[7; 100];

/// Flushes, waits for the compactions, and checks that no get of these keys needs the disk.
async fn assert_cached(engine: &Engine, id: RegionId, keys: Range<u64>) {
    engine.flush_region(id).await.unwrap();
    pinion_runtime::sleep(Duration::from_secs(1)).await;
    let tree = engine.tree(id).unwrap();
    for number in keys {
        assert!(tree.get_cached(Values, &key(number)).is_some(), "key {number} of region {id}");
    }
}

#[test]
fn the_parts_of_a_split_and_a_merged_region_stay_cached() {
    simulated(1, async || {
        let engine = start_with_first().await.engine;
        let parent = engine.tree(FIRST).unwrap();
        assert!(parent.get(Values, &key(0)).await.unwrap().is_some());
        write(&engine, FIRST, 0..400, VALUE).await;
        engine.flush_region(FIRST).await.unwrap();

        let left = NewTree { end: key(200), ..new_tree(FIRST) };
        let right = NewTree { start: key(200), ..new_tree(CHILD) };
        engine.split(FIRST, parent.applied(), left, vec![right], || ()).await.unwrap();
        write(&engine, CHILD, 300..500, VALUE).await;
        assert_cached(&engine, CHILD, 200..500).await;
        assert_cached(&engine, FIRST, 0..200).await;

        let staged = StagedMerge { target: FIRST, epoch: Epoch { conf_ver: 1, version: 1 } };
        engine.stage_merge(CHILD, staged).await.unwrap();
        let (position, border) = (parent.applied(), key(200));
        engine.merge(staged, position, &border, new_tree(FIRST), async || ()).await.unwrap();
        engine.remove_region(CHILD, Bytes::from_static(b"merged")).await.unwrap();
        write(&engine, FIRST, 100..300, VALUE).await;
        assert_cached(&engine, FIRST, 0..500).await;
    });
}
