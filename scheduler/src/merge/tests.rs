//! Tests of which neighbours merge, and when.

use super::*;
use crate::model::Model;
use crate::settings::Settings;

const MIB: u64 = 1 << 20;

/// The system region, and regions from 2 on with these sizes and replicas.
fn cluster(cause: SplitCause, regions: &[(u64, &str)]) -> (Model, MergePlanner) {
    let (mut model, mut planner) = (Model::new(Settings::default()), MergePlanner::default());
    (1..=5).for_each(|store| model.store(store, ""));
    model.region(1, 0, "1* 2 3 4 5");
    for (id, (bytes, replicas)) in (2..).zip(regions) {
        model.region(id, *bytes, replicas);
        model.regions.get_mut(&RegionId(id)).unwrap().keys = bytes / 1024;
        planner.add_border(RegionId(id), cause, model.now);
    }
    (model, planner)
}

/// Lets time pass, with stores that do each merge at once. Returns the regions that are left.
fn run(model: &mut Model, planner: &mut MergePlanner, seconds: u64, split_keys: u64) -> Vec<u64> {
    for _ in 0..seconds {
        model.pass(1);
        for ready in planner.plan(&mut model.view, split_keys, model.now).merges {
            let source = model.regions.remove(&ready.source.id).unwrap();
            let target = model.regions.get_mut(&ready.target.id).unwrap();
            assert!(are_together(&target.region, &source.region));
            assert_eq!(target.region.end, source.region.start);
            target.region.epoch.version += source.region.epoch.version;
            target.region.end = source.region.end;
            target.bytes += source.bytes;
            target.keys += source.keys;
        }
        model.execute();
    }
    model.regions.keys().map(|id| id.0).collect()
}

#[test]
fn regions_merge_up_to_half_of_the_limits() {
    let regions = [(30 * MIB, "1* 2 3"); 8];
    let (mut model, mut planner) = cluster(SplitCause::Size, &regions);
    assert_eq!(run(&mut model, &mut planner, 9, 0).len(), 9);
    assert_eq!(run(&mut model, &mut planner, 100, 120 << 10), [1, 2, 4, 6, 8]);
    assert_eq!(run(&mut model, &mut planner, 100, 0), [1, 2, 6]);
    assert_eq!((planner.borders.len(), planner.is_busy()), (2, false));
}

#[test]
fn a_border_that_an_administrator_wants_stays() {
    let (mut model, mut planner) = cluster(SplitCause::Size, &[(0, "1* 2 3"); 4]);
    assert!(planner.keep_border(RegionId(4)));
    let settings = model.view.settings().clone();
    model.view.set_settings(Settings { merges: false, ..settings.clone() });
    assert_eq!(run(&mut model, &mut planner, 60, 0).len(), 5);
    model.view.set_settings(settings);
    assert_eq!(run(&mut model, &mut planner, 60, 0), [1, 2, 4]);
}

#[test]
fn a_split_by_load_outlasts_a_pause_of_the_load() {
    let regions = [(MIB, "1* 2 3"), (MIB, "1* 2 3"), (0, "1* 2 3")];
    let (mut model, mut planner) = cluster(SplitCause::Load, &regions);
    assert_eq!(run(&mut model, &mut planner, 590, 0), [1, 2, 3]);
    assert_eq!(run(&mut model, &mut planner, 20, 0), [1, 2]);
}

#[test]
fn the_smaller_region_moves_to_the_other_unless_an_administrator_has_placed_it() {
    let regions = [(MIB, "1* 2 3"), (9 * MIB, "3 4* 5")];
    let (mut model, mut planner) = cluster(SplitCause::Size, &regions);
    model.view.hold(RegionId(2), Duration::from_secs(61), model.now);
    assert_eq!(run(&mut model, &mut planner, 60, 0), [1, 2, 3]);
    assert_eq!(run(&mut model, &mut planner, 5, 0), [1, 2]);
    assert_eq!(model.placement(2), "3* 4 5");
    let moved = &model.view.ended_operators().next().unwrap().operator;
    assert_eq!(model.view.reason_of(moved), "merge");
}

#[test]
fn the_border_of_a_failed_split_is_forgotten_late() {
    let (mut model, mut planner) = cluster(SplitCause::Size, &[]);
    planner.add_border(RegionId(9), SplitCause::Size, model.now);
    run(&mut model, &mut planner, 599, 0);
    assert_eq!(planner.plan(&mut model.view, 0, SPLIT_WITHIN).gone, [RegionId(9)]);
}
