//! What is planned, and that planning ends. The names ending in `_3c` are rows of the TinyKV
//! course.

use super::*;
use crate::model::{GIB, Model};
use crate::operator::OperatorResult;
use crate::placement::Placement;
use crate::settings::Settings;
use crate::view::StoreState;
use pinion_types::PeerId;
use proptest::prelude::*;

fn settings(replicas: usize) -> Settings {
    Settings { replicas, space_tolerance_percent: 0, ..Settings::default() }
}

/// Regions with these replicas, on stores with these sizes in 10 GiB. The sizes are not those of
/// the regions: the course sets them as it likes.
fn sized(replicas: usize, sizes: &[u64], regions: &[&str]) -> Model {
    let mut model = Model::new(settings(replicas));
    for id in 1..=sizes.len() as u64 {
        model.store(id, "");
    }
    for (id, replicas) in (1..).zip(regions) {
        model.region(id, 10 * GIB, replicas);
    }
    // The first region has the system's keys, which are not moved for balance.
    model.region(9, 0, "1*");
    let system = model.regions.remove(&RegionId(9)).unwrap();
    let first = model.regions.get_mut(&RegionId(1)).unwrap();
    first.region.start = b"r".to_vec();
    let end = first.region.start.clone();
    let mut system = system;
    system.region.start.clear();
    system.region.end = end;
    system.region.peers.clear();
    system.leader = None;
    model.regions.iter_mut().last().unwrap().1.region.end.clear();
    model.report();
    model.view.report_region(system, model.now).unwrap();
    for (id, size) in (1..).zip(sizes) {
        set_size(&mut model, id, *size);
    }
    model
}

fn set_size(model: &mut Model, id: u64, size: u64) {
    model.view.stores.get_mut(&StoreId(id)).unwrap().bytes = size * 10 * GIB;
}

/// The moves that are planned for space, such as `1: 4 -> 1`. They are canceled again.
fn moves(model: &mut Model) -> Vec<String> {
    let sizes: Vec<_> = model.view.stores.iter().map(|(id, there)| (*id, there.bytes)).collect();
    model.plan();
    let space = model.view.operators().filter(|there| there.reason == Component::Space);
    let moved = space.map(|operator| {
        let from = operator.from.stores().find(|store| !operator.goal.has(*store)).unwrap();
        let to = operator.newcomers().next().unwrap();
        format!("{}: {from} -> {to}", operator.region)
    });
    let moved = moved.collect();
    let regions: Vec<_> = model.view.operators().map(|operator| operator.region).collect();
    for region in regions {
        model.view.cancel_operator(region, model.now);
        model.view.placed.get_mut(&region).unwrap().cooldown = crate::view::Backoff::default();
    }
    for (id, bytes) in sizes {
        model.view.stores.get_mut(&id).unwrap().bytes = bytes;
    }
    model.view.stores_changed();
    moved
}

fn go_down(model: &mut Model, id: u64) {
    model.away.insert(StoreId(id));
    let store = model.view.stores.get_mut(&StoreId(id)).unwrap();
    store.condition = crate::view::Condition::Down;
    model.view.stores_changed();
    while model.view.search.all_after.is_some() {
        let next = model.view.search.all_after.take();
        let regions: Vec<_> = model.view.placed.keys().copied().collect();
        assert!(next.is_some());
        for region in regions {
            model.view.examine(region);
        }
    }
}

#[test]
fn test_replicas1_3c() {
    let mut model = sized(1, &[6, 8, 8, 16], &["4*"]);
    assert_eq!(moves(&mut model), ["1: 4 -> 1"]);
    go_down(&mut model, 1);
    set_size(&mut model, 2, 6);
    assert_eq!(moves(&mut model), ["1: 4 -> 2"]);
    model.view.set_settings(settings(3));
    assert_eq!(moves(&mut model), Vec::<String>::new(), "it lacks replicas, which comes first");
    model.view.set_settings(settings(1));
    assert_eq!(moves(&mut model), ["1: 4 -> 2"]);
}

#[test]
fn test_replicas3_3c() {
    let mut model = sized(3, &[16, 15, 14], &["1* 2 3"]);
    assert_eq!(moves(&mut model), Vec::<String>::new(), "there is no other store");
    for (id, size) in [(4, 2), (5, 1), (6, 0)] {
        model.store(id, "");
        model.report();
        set_size(&mut model, id, size);
        for (id, size) in [(1, 16), (2, 15), (3, 14)] {
            set_size(&mut model, id, size);
        }
        assert_eq!(moves(&mut model), [format!("1: 1 -> {id}")], "the emptiest");
    }
    go_down(&mut model, 6);
    assert_eq!(moves(&mut model), ["1: 1 -> 5"]);
    go_down(&mut model, 4);
    go_down(&mut model, 5);
    assert_eq!(moves(&mut model), Vec::<String>::new());
    model.store(7, "");
    model.report();
    set_size(&mut model, 7, 17);
    assert_eq!(moves(&mut model), Vec::<String>::new(), "it is fuller than all others");
}

#[test]
fn test_replicas5_3c() {
    let mut model = sized(5, &[4, 5, 6, 7, 28], &["1* 2 3 4 5"]);
    assert_eq!(moves(&mut model), Vec::<String>::new());
    let mut with = |id, size, expected: &[&str]| {
        if !model.view.has_store(StoreId(id)) {
            model.store(id, "");
            model.report();
        }
        for (id, size) in [(1, 4), (2, 5), (3, 6), (4, 7), (5, 28)] {
            set_size(&mut model, id, size);
        }
        set_size(&mut model, id, size);
        assert_eq!(moves(&mut model), expected, "store {id} with {size}");
    };
    with(6, 8, &["1: 5 -> 6"]);
    with(6, 28, &[]);
    with(6, 27, &[]);
    with(7, 3, &["1: 5 -> 7"]);
    with(7, 29, &[]);
}

#[test]
fn test_replace_pending_region_3c() {
    let regions = ["1* 2 3", "1* 2 3", "1 2* 3"];
    let mut model = sized(3, &[16, 7, 15, 10], &regions);
    let mut lagging = model.view.region(RegionId(3)).unwrap().clone();
    let on_first = lagging.region.peer_on(StoreId(1)).unwrap().id;
    lagging.pending = vec![on_first];
    model.view.report_region(lagging, model.now).unwrap();
    let from_store_1 = |model: &mut Model| {
        let mut moves = moves(model);
        moves.retain(|there| there.contains(": 1 ->"));
        moves
    };
    assert_eq!(from_store_1(&mut model), ["3: 1 -> 4"], "the replica that lags goes first");
    let without = model.view.region(RegionId(3)).unwrap().clone();
    let without = crate::view::RegionReport { pending: Vec::<PeerId>::new(), ..without };
    model.view.report_region(without, model.now).unwrap();
    assert_eq!(from_store_1(&mut model), ["3: 1 -> 4"], "then a follower");
}

/// The steps that lead a region of 1 GiB from one placement to rest.
fn rests(stores: u64, replicas: usize, region: &str) -> Vec<String> {
    let mut model = Model::new(Settings { replicas, ..Settings::default() });
    (1..=stores).for_each(|id| model.store(id, ""));
    model.region(1, GIB, region);
    model.settle()
}

#[test]
fn one_voter_becomes_three_in_one_change() {
    assert_eq!(rests(1, 3, "1*"), Vec::<String>::new());
    assert_eq!(rests(2, 3, "1*"), ["missing 1: 1* -> 1* 2l"]);
    assert_eq!(rests(3, 3, "1* 2l"), ["missing 1: 1* 2l -> 1* 2 3"]);
    assert_eq!(rests(3, 3, "1*"), ["missing 1: 1* -> 1* 2 3"]);
    assert_eq!(rests(3, 3, "1* 2l 3l"), ["missing 1: 1* 2l 3l -> 1* 2 3"]);
    assert_eq!(rests(4, 5, "1* 2 3"), ["missing 1: 1* 2 3 -> 1* 2 3 4l"]);
    assert_eq!(rests(5, 5, "1* 2 3 4l"), ["missing 1: 1* 2 3 4l -> 1* 2 3 4 5"]);
    assert_eq!(rests(5, 0, "1*"), Vec::<String>::new(), "the administrator places the replicas");
}

#[test]
fn two_voters_become_three_or_one() {
    assert_eq!(rests(3, 3, "1* 2"), ["missing 1: 1* 2 -> 1* 2 3"]);
    assert_eq!(rests(2, 3, "1* 2"), ["extra 1: 1* 2 -> 1* 2l"]);
    assert_eq!(rests(2, 3, "1 2*"), ["extra 1: 1 2* -> 1* 2l"]);
}

#[test]
fn nobody_keeps_a_replica_too_many() {
    assert_eq!(rests(4, 3, "1* 2 3 4l"), ["extra 1: 1* 2 3 4l -> 1* 2 3"]);
    assert_eq!(rests(5, 3, "1* 2 3 4 5"), ["extra 1: 1* 2 3 4 5 -> 1* 2 3"]);
}

fn three_of_four() -> Model {
    let mut model = Model::new(Settings { balance: false, ..Settings::default() });
    (1..=4).for_each(|id| model.store(id, ""));
    model.region(1, GIB, "1* 2 3");
    model.region(2, GIB, "2* 3 1");
    model.report();
    model
}

#[test]
fn a_lost_store_is_replaced_when_it_is_down() {
    let mut model = three_of_four();
    model.away.insert(StoreId(1));
    model.pass(299);
    assert_eq!(model.settle(), Vec::<String>::new(), "it may come back");
    model.pass(2);
    let repaired = model.settle();
    assert_eq!(repaired[..2], ["missing 1: 1 2* 3 -> 2* 3 4", "missing 2: 1 2* 3 -> 2* 3 4"]);
    model.away.clear();
    model.pass(1);
    assert_eq!(model.settle(), Vec::<String>::new());
}

#[test]
fn a_store_that_returns_in_time_keeps_its_replicas() {
    let mut model = three_of_four();
    model.away.insert(StoreId(3));
    model.pass(301);
    let planned = model.plan();
    assert_eq!(planned[0], "missing 1: 1* 2 3 -> 1* 2 4");
    model.away.clear();
    model.pass(1);
    assert_eq!(
        (model.view.operators().count(), model.last_result()),
        (0, Some(OperatorResult::NotNeeded))
    );
}

#[test]
fn without_a_place_for_its_replicas_a_lost_store_is_waited_for() {
    let mut model = Model::new(Settings::default());
    (1..=3).for_each(|id| model.store(id, ""));
    model.region(1, GIB, "1* 2 3");
    model.away.insert(StoreId(3));
    model.pass(3600);
    assert_eq!(model.settle(), Vec::<String>::new());
    assert_eq!(model.placement(1), "1* 2 3");
    // Two of three voters are away: nobody can agree to anything.
    model.store(4, "");
    model.away.insert(StoreId(2));
    model.pass(3600);
    assert_eq!(model.settle(), Vec::<String>::new());
}

#[test]
fn a_store_is_drained_leaders_first() {
    let mut model = three_of_four();
    model.set_state(1, StoreState::Draining);
    let drained = model.settle();
    assert_eq!(drained[..2], ["misplaced 1: 1* 2 3 -> 2 3* 4", "misplaced 2: 1 2* 3 -> 2* 3 4"]);
    assert!(!model.placement(1).contains('1') && !model.placement(2).contains('1'));
    // There is no other place now: only the leaders go.
    model.set_state(2, StoreState::Draining);
    model.settle();
    let leaders = [1, 2].map(|region| model.placement(region));
    assert!(
        leaders.iter().all(|there| there.contains("2 ") && !there.contains("2*")),
        "{leaders:?}"
    );
}

#[test]
fn a_store_that_leaves_takes_what_has_no_other_place_along() {
    let mut model = Model::new(Settings::default());
    (1..=3).for_each(|id| model.store(id, ""));
    model.region(1, GIB, "1* 2 3");
    model.report();
    model.set_state(3, StoreState::Leaving);
    assert_eq!(model.settle(), ["misplaced 1: 1* 2 3 -> 1* 2l"]);
    model.set_state(1, StoreState::Leaving);
    assert_eq!(model.settle(), ["missing 1: 1* 2l -> 2*"]);
    model.set_state(2, StoreState::Leaving);
    assert_eq!(model.settle(), Vec::<String>::new(), "the last copy stays");
}

#[test]
fn a_region_waits_with_a_store_that_leaves_for_one_that_has_just_joined() {
    let mut model = Model::new(Settings::default());
    (1..=3).for_each(|id| model.store(id, ""));
    model.region(1, GIB, "1* 2 3");
    model.report();
    model.set_state(3, StoreState::Leaving);
    model.store(4, "");
    model.away.insert(StoreId(4));
    assert_eq!(model.settle(), Vec::<String>::new(), "two voters would be worse than three");
    model.away.clear();
    assert_eq!(model.settle(), ["missing 1: 1* 2 3 -> 1* 2 4"]);
}

#[test]
fn balance_that_is_off_for_a_time_goes_on_by_itself() {
    let mut model = Model::new(Settings::default());
    (1..=2).for_each(|id| model.store(id, ""));
    model.status.values_mut().for_each(|status| status.replicas = Some(1));
    (1..=6).for_each(|id| model.region(id, GIB, "1*"));
    let off = Settings { balance_off_for: Duration::from_hours(1), ..Settings::default() };
    model.report();
    model.view.set_settings(off);
    assert_eq!(model.settle(), Vec::<String>::new());
    model.view.set_settings(Settings::default());
    assert!(model.settle().iter().all(|moved| moved.starts_with("space ")));
    assert!(!model.view.stores[&StoreId(2)].regions.is_empty());
}

#[test]
fn voters_are_kept_apart() {
    let mut model = Model::new(Settings::default());
    for (id, zone) in [(1, "a"), (2, "a"), (3, "b"), (4, "c")] {
        model.store(id, &format!("zone={zone}"));
    }
    model.region(1, GIB, "1* 2 3");
    assert_eq!(model.settle(), ["isolation 1: 1* 2 3 -> 1* 3 4"]);
    let mut model = Model::new(Settings::default());
    for (id, labels) in [(1, "zone=a rack=1"), (2, "zone=a rack=1"), (3, "zone=b rack=1")] {
        model.store(id, labels);
    }
    model.region(1, GIB, "1* 2 3");
    assert_eq!(model.settle(), Vec::<String>::new(), "there is no better place");
    model.store(4, "zone=a rack=2");
    assert_eq!(model.settle(), ["isolation 1: 1* 2 3 -> 1* 3 4"]);
}

#[test]
fn a_region_that_an_administrator_has_changed_is_left_alone() {
    let mut model = three_of_four();
    model.view.hold(RegionId(1), model.now + Duration::from_hours(1), model.now);
    let region = model.regions.get_mut(&RegionId(1)).unwrap();
    region.region.peers.push(pinion_types::Peer {
        id: PeerId(99),
        store: StoreId(4),
        ..Default::default()
    });
    region.region.epoch.conf_ver += 1;
    assert_eq!(model.settle(), Vec::<String>::new());
    // The right half of it was changed like the left one.
    let left = model.regions.get_mut(&RegionId(1)).unwrap();
    let mut right = left.clone();
    left.region.end = b"k".to_vec();
    left.region.epoch.version += 1;
    (right.region.id, right.region.start) = (RegionId(8), b"k".to_vec());
    right.region.epoch.version += 1;
    model.regions.insert(RegionId(8), right);
    assert_eq!(model.settle(), Vec::<String>::new());
    model.pass(3601);
    assert_eq!(model.settle().len(), 2, "then the fourth voters go");
}

#[test]
fn a_repair_that_was_planned_before_an_administrators_change_does_not_undo_it() {
    let mut model = Model::new(Settings::default());
    for id in 1..=5 {
        model.store(id, "");
    }
    model.region(1, GIB, "1*");
    model.report();
    model.view.hold(RegionId(1), model.now + Duration::from_hours(1), model.now);
    model.plan();
    assert_eq!(model.view.operators().count(), 1, "the region seems to lack replicas");
    let region = &mut model.regions.get_mut(&RegionId(1)).unwrap().region;
    region.peers.extend((2..=5).map(|id| pinion_types::Peer {
        id: PeerId(90 + id),
        store: StoreId(id),
        ..Default::default()
    }));
    region.epoch.conf_ver += 8;
    model.report();
    assert_eq!(model.settle(), Vec::<String>::new());
    assert_eq!(model.regions[&RegionId(1)].region.peers.len(), 5);
}

/// A region on six stores that an administrator has just changed.
fn held(replicas: &str) -> Model {
    let mut model = Model::new(Settings::default());
    (1..=6).for_each(|id| model.store(id, ""));
    model.region(1, GIB, replicas);
    model.report();
    model.view.hold(RegionId(1), model.now + Duration::from_hours(1), model.now);
    model
}

#[test]
fn a_repair_takes_no_sound_replica_that_an_administrator_has_added() {
    let mut model = held("1* 2 3 4 5");
    go_down(&mut model, 5);
    model.plan();
    let goal = &model.view.operators().next().unwrap().goal;
    assert_eq!(goal.voters().map(|store| store.0).collect::<Vec<_>>(), [1, 2, 3, 4]);
}

#[test]
fn an_administrators_learner_that_lags_is_not_replaced() {
    let mut model = held("1* 2");
    let mut report = model.view.region(RegionId(1)).unwrap().clone();
    report.region.peers[1].role = pinion_types::PeerRole::Learner;
    report.region.epoch.conf_ver += 1;
    report.pending = vec![report.region.peers[1].id];
    model.view.report_region(report, model.now).unwrap();
    model.view.cool_down(RegionId(1), model.now);
    model.plan();
    assert!(model.view.operators().next().unwrap().goal.has(StoreId(2)));
}

#[test]
fn new_stores_get_their_share_of_data_and_leaders() {
    let mut model = Model::new(Settings::default());
    model.store(1, "");
    (1..=61).for_each(|id| model.region(id, GIB, "1*"));
    model.settle();
    (2..=3).for_each(|id| model.store(id, ""));
    model.settle();
    model.pass(2);
    model.settle();
    let overview = |model: &Model| -> Vec<(usize, usize)> {
        model.view.stores().map(|store| (store.regions, store.leaders)).collect()
    };
    let there = overview(&model);
    assert!(there.iter().all(|(regions, _)| *regions == 61), "{there:?}");
    let leaders = || there.iter().map(|(_, leaders)| *leaders);
    assert!(leaders().max().unwrap() - leaders().min().unwrap() <= 1, "{there:?}");
    model.store(4, "");
    for _ in 0..100 {
        model.settle();
        model.now += Duration::from_mins(1);
    }
    let there = overview(&model);
    let sizes = || there.iter().map(|(regions, _)| *regions);
    assert!(sizes().min().unwrap() * 10 >= sizes().max().unwrap() * 8, "{there:?}");
}

#[test]
fn an_operator_ends_when_its_region_is_split_or_its_time_is_over() {
    let mut model = three_of_four();
    model.set_state(3, StoreState::Draining);
    model.plan();
    let region = model.regions.get_mut(&RegionId(1)).unwrap();
    region.region.epoch.version += 1;
    model.report();
    assert_eq!(model.last_result(), Some(OperatorResult::RegionChanged));
    assert_eq!(model.view.operators().count(), 1);
    model.pass(90);
    assert_eq!(
        (model.last_result(), model.view.operators().count()),
        (Some(OperatorResult::TimedOut), 0)
    );
}

#[test]
fn nothing_is_planned_before_all_stores_have_told_their_regions() {
    let mut model = three_of_four();
    // This region lacks replicas, so there is something to plan.
    let lacking = model.regions.len() as u64 + 1;
    model.region(lacking, GIB, "1*");
    let mut view = ClusterView::new(Settings::default(), model.now);
    std::mem::swap(&mut view, &mut model.view);
    (1..=5).for_each(|id| model.store(id, ""));
    // Store 5 never reports, and store 2 does so late.
    model.away.extend([StoreId(2), StoreId(5)]);
    model.report();
    assert_eq!(model.plan(), Vec::<String>::new());
    assert!(!model.view.is_complete(model.now));
    model.away.remove(&StoreId(2));
    model.report();
    assert_eq!(model.plan(), Vec::<String>::new(), "store 5 is waited for");
    assert!(!model.view.is_complete(model.now));
    model.pass(10);
    assert!(model.view.is_complete(model.now));
    assert_ne!(model.plan(), Vec::<String>::new());
}

#[test]
fn of_too_many_replicas_the_one_that_does_not_answer_goes() {
    let mut model = Model::new(Settings { balance: false, ..Settings::default() });
    (1..=4).for_each(|id| model.store(id, ""));
    model.region(1, GIB, "1* 2 3 4");
    model.report();
    model.away.insert(StoreId(2));
    model.pass(11);
    assert_eq!(model.settle(), ["extra 1: 1* 2 3 4 -> 1* 3 4"]);
}

#[test]
fn a_store_that_returned_keeps_its_replicas_and_gets_those_that_are_lacking() {
    let mut model = three_of_four();
    model.away.extend([StoreId(2), StoreId(3)]);
    model.pass(11);
    model.away.clear();
    model.pass(1);
    assert_eq!(model.settle(), Vec::<String>::new(), "they count as there");
    model.set_state(1, StoreState::Draining);
    let drained = model.settle();
    assert_eq!(drained[0], "misplaced 1: 1* 2 3 -> 2 3* 4", "the drain does not wait for them");
}

#[test]
fn a_lacking_replica_goes_to_a_slow_disk_if_there_is_no_other() {
    let slow_third = |stores: u64| {
        let mut model = Model::new(settings(3));
        (1..=stores).for_each(|id| model.store(id, ""));
        model.region(1, GIB, "1* 2l");
        model.report();
        model.view.stores.get_mut(&StoreId(3)).unwrap().is_slow = true;
        model.view.stores_changed();
        model.plan();
        model.view.operators().map(|operator| operator.goal.clone()).collect::<Vec<_>>()
    };
    let on = |voters: [u64; 3]| vec![Placement::new(voters.map(StoreId), [], Some(StoreId(1)))];
    assert_eq!(slow_third(3), on([1, 2, 3]));
    assert_eq!(slow_third(4), on([1, 2, 4]));
}

#[test]
fn a_single_region_does_not_circle_in_an_empty_cluster() {
    let mut model = Model::new(Settings { replicas: 1, ..Settings::default() });
    (1..=3).for_each(|id| model.store(id, ""));
    model.region(1, 1 << 20, "1*");
    model.region(2, 200 << 20, "1*");
    for _ in 0..5 {
        let mut planned = model.settle();
        planned.retain(|there| there.starts_with("space"));
        assert_eq!(planned, Vec::<String>::new());
        model.now += Duration::from_hours(2);
    }
}

#[test]
fn a_new_store_gets_its_share_of_empty_regions() {
    let mut model = Model::new(Settings::default());
    (1..=4).for_each(|id| model.store(id, ""));
    (1..=20).for_each(|id| model.region(id, 0, "1* 2 3"));
    let mut moves = 0;
    for _ in 0..10 {
        moves += model.settle().iter().filter(|there| there.starts_with("space")).count();
        model.now += Duration::from_hours(2);
    }
    assert!((13..=15).contains(&moves), "{moves} replicas have moved; its share is 15");
}

#[test]
fn stores_that_take_nothing_do_not_count_in_the_mean() {
    let mut model = Model::new(Settings { replicas: 1, ..Settings::default() });
    (1..=3).for_each(|id| model.store(id, ""));
    for id in 1..=120 {
        model.region(id, 5 * GIB, if id <= 30 { "1*" } else { "2*" });
    }
    model.set_state(2, StoreState::Draining);
    // It is much fuller than the others, and cannot give anything away: its leaders report nothing.
    model.report();
    model.away.insert(StoreId(2));
    model.pass(11);
    let planned = model.plan();
    assert!(planned.iter().any(|there| there.starts_with("space")), "{planned:?}");
}

#[test]
fn repairs_do_not_fill_up_the_store_that_has_space() {
    let mut model = Model::new(Settings { balance: false, ..Settings::default() });
    (1..=5).for_each(|id| model.store(id, ""));
    for id in 1..=100 {
        model.region(id, 10 * GIB, if id % 2 == 0 { "1* 2 3" } else { "2* 3 4" });
    }
    // The only store that could take what store 4 has can hold a few regions alone.
    model.status.get_mut(&StoreId(5)).unwrap().capacity_bytes = 100 * GIB;
    model.status.get_mut(&StoreId(5)).unwrap().receives_max = 100;
    model.status.iter_mut().for_each(|(_, status)| status.sends_max = 100);
    model.report();
    model.set_state(4, StoreState::Draining);
    model.view.plan(model.now, crate::model::BUDGET);
    let full = model.view.stores[&StoreId(5)].fullness();
    assert!((700_000..850_000).contains(&full), "{full} millionths");
}

#[test]
fn a_lost_voter_comes_back_on_a_nearly_full_store_as_soon_as_it_fits() {
    let mut model = Model::new(Settings { balance: false, ..Settings::default() });
    (1..=3).for_each(|id| model.store(id, ""));
    model.region(1, 80 * GIB, "1* 2 3");
    model.region(2, 10 * GIB, "1* 2");
    for (capacity, operators) in [(92, 0), (100, 1)] {
        model.status.get_mut(&StoreId(3)).unwrap().capacity_bytes = capacity * GIB;
        let planned = model.settle();
        assert_eq!(planned.len(), operators, "{planned:?}");
        assert!(planned.iter().all(|there| there.ends_with("-> 1* 2 3")), "{planned:?}");
    }
}

#[test]
fn a_second_voter_stays_while_the_third_store_is_busy() {
    let mut model = Model::new(Settings { balance: false, ..Settings::default() });
    (1..=3).for_each(|id| model.store(id, ""));
    (1..=9).for_each(|id| model.region(id, GIB, "1* 2"));
    for status in model.status.values_mut() {
        (status.receives_max, status.sends_max) = (2, 9);
    }
    model.report();
    let planned = model.plan();
    assert_eq!(planned.len(), 2, "as many as store 3 can receive: {planned:?}");
    assert!(planned.iter().all(|there| there.ends_with("-> 1* 2 3")), "{planned:?}");
}

#[test]
fn a_store_that_has_not_reported_yet_is_not_emptied() {
    let mut model = three_of_four();
    model.view = ClusterView::new(Settings::default(), model.now);
    (1..=4).for_each(|id| model.store(id, ""));
    model.away.insert(StoreId(3));
    model.pass(60);
    let mut planned = model.settle();
    planned.retain(|there| !there.starts_with("leaders"));
    assert_eq!(planned, Vec::<String>::new());
}

#[test]
fn of_stores_that_differ_about_replicas_the_most_counts() {
    let mut model = three_of_four();
    for (id, replicas) in [(1, 1), (2, 3), (3, 3), (4, 0)] {
        model.status.get_mut(&StoreId(id)).unwrap().replicas = Some(replicas);
    }
    assert_eq!(model.settle(), Vec::<String>::new());
    assert_eq!(model.placement(1), "1* 2 3");
}

/// Stores with their zones, conditions and cores; regions with their sizes and replicas; the
/// setting `replicas`; and a rule: its first region, how many regions it has, its replicas, its
/// zone, and the zone of its leaders.
type RandomCluster = (Vec<(u8, u8, u64)>, Vec<(u64, Vec<usize>)>, usize, (u8, u8, usize, u8, u8));

fn clusters() -> impl Strategy<Value = RandomCluster> {
    let stores = proptest::collection::vec((0..4_u8, 0..12_u8, 1..4_u64), 1..9);
    let replicas = proptest::collection::vec(0..8_usize, 1..5);
    let regions = proptest::collection::vec((0..30_u64, replicas), 1..20);
    let rule = (1..20_u8, 0..9_u8, 1..6_usize, 0..4_u8, 0..4_u8);
    (stores, regions, prop_oneof![Just(1_usize), Just(3), Just(4), Just(5)], rule)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]
    /// In a cluster where nothing else happens, planning ends, and no replica moves twice.
    #[test]
    fn planning_ends((stores, regions, replicas, rule) in clusters()) {
        let mut model = Model::new(Settings {
            replicas,
            store_down_after: Duration::from_secs(15),
            domain_down_after: Duration::from_secs(20),
            ..Settings::default()
        });
        for (id, (zone, _, cores)) in (1..).zip(&stores) {
            model.store(id, &if *zone == 0 { String::new() } else { format!("zone={zone}") });
            model.status.get_mut(&StoreId(id)).unwrap().cores = u32::try_from(*cores).unwrap();
        }
        for (id, (size, replicas)) in (1..).zip(&regions) {
            let mut on: Vec<usize> = replicas.iter().map(|at| at % stores.len() + 1).collect();
            on.sort_unstable();
            on.dedup();
            let text: Vec<String> = on.iter().map(usize::to_string).collect();
            let text = text.join(" ").replacen(&text[0], &format!("{}*", text[0]), 1);
            model.region(id, size * GIB, &text);
        }
        model.report();
        let (first, count, of_rule, place, leaders) = rule;
        let zone = |zone: u8| (zone > 0).then(|| ("zone".to_owned(), zone.to_string()));
        let rule = crate::Rule {
            name: "rule".to_owned(),
            start: vec![b'r', first],
            end: vec![b'r', first + count],
            replicas: Some(of_rule),
            on: zone(place).into_iter().collect(),
            leaders_on: zone(leaders).into_iter().collect(),
            voters: (first % 3 == 0).then_some(1 + usize::from(leaders) % of_rule.max(1)),
            apart_by: (first % 4 == 0).then_some("zone".to_owned()),
        };
        if model.view.check_rules(std::slice::from_ref(&rule)).is_ok() {
            model.view.set_rules(vec![rule]);
        }
        for (id, (_, state, _)) in (1..).zip(&stores) {
            match state {
                0 => model.set_state(id, StoreState::Draining),
                1 => model.set_state(id, StoreState::Leaving),
                2 => drop(model.away.insert(StoreId(id))),
                _ => {}
            }
        }
        model.pass(32);
        for _ in 0..20 {
            model.settle();
            // All cooldowns end.
            model.now += Duration::from_hours(2);
        }
        prop_assert_eq!(model.settle(), Vec::<String>::new());
        prop_assert_eq!(model.plan(), Vec::<String>::new());
    }
}

#[test]
fn scattered_regions_are_spread_over_all_stores() {
    // They are too small for balance to move them, and it is off.
    let mut model = Model::new(Settings { replicas: 3, balance: false, ..Settings::default() });
    (1..=6).for_each(|store| model.store(store, ""));
    model.region(1, 0, "1* 2 3");
    model.region(10, 0, "1* 2 3");
    assert_eq!(model.settle(), Vec::<String>::new());
    // The range is split already, but no store has reported that.
    model.view.scatter(b"r", b"", model.now).unwrap();
    (11..22).for_each(|region| model.region(region, 0, "1* 2 3"));
    for (_, report) in model.regions.iter_mut().skip(1) {
        report.region.epoch.version += 1;
    }
    assert_ne!(model.settle(), [] as [String; 0]);
    assert_eq!(model.view.spread(b"r", b"").unwrap().scattering, 12, "more may be reported");
    model.pass(2);
    model.plan();
    let spread = model.view.spread(b"r", b"").unwrap();
    assert_eq!((spread.regions, spread.scattering), (12, 0));
    let even = Share { replicas: 6, leaders: 2 };
    assert!(spread.stores.values().all(|share| *share == even), "{spread:?}");
    assert_eq!(model.placement(1), "1* 2 3", "the system's region was not asked for");
}

#[test]
fn only_the_asked_range_is_scattered_and_no_two_voters_share_a_place() {
    let mut model = Model::new(Settings { replicas: 3, balance: false, ..Settings::default() });
    for (store, zone) in [(1, "a"), (2, "b"), (3, "c"), (4, "a"), (5, "b"), (6, "c")] {
        model.store(store, &format!("zone={zone}"));
    }
    model.region(1, 0, "1* 2 3");
    (10..18).for_each(|region| model.region(region, 0, "1* 2 3"));
    model.settle();
    model.view.scatter(&[b'r', 12], &[b'r', 16], model.now).unwrap();
    let planned = model.settle();
    assert!(!planned.is_empty() && planned.iter().all(|there| there.starts_with("scatter")));
    for region in [10, 11, 16, 17] {
        assert_eq!(model.placement(region), "1* 2 3");
    }
    for region in 12..16 {
        let placement = Placement::of(&model.regions[&RegionId(region)].region, None);
        let zones: BTreeSet<u64> = placement.voters().map(|store| store.0 % 3).collect();
        assert_eq!(zones.len(), 3, "{}", model.placement(region));
    }
}

#[test]
fn what_cannot_be_scattered_is_refused_and_what_cannot_move_is_given_up() {
    let mut model = Model::new(Settings { replicas: 1, balance: false, ..Settings::default() });
    (1..=2).for_each(|store| model.store(store, ""));
    model.region(1, 0, "1*");
    (10..14).for_each(|region| model.region(region, 0, "1*"));
    assert_eq!(model.view.scatter(b"r", b"", model.now), Err(ScatterError::NotReported));
    assert_eq!(model.view.scatter(b"s", b"r", model.now), Err(ScatterError::NoRegion));
    model.settle();
    assert_eq!(model.view.scatter(b"\0", b"\x01", model.now), Err(ScatterError::NoRegion));
    // Nobody moves what a store leads that does not report.
    model.away.insert(StoreId(1));
    model.pass(15);
    model.view.scatter(b"r", b"", model.now).unwrap();
    assert_eq!(model.plan(), Vec::<String>::new());
    assert_eq!(model.view.spread(b"r", b"").unwrap().scattering, 4);
    model.now += Duration::from_mins(11);
    model.plan();
    assert_eq!(model.view.spread(b"r", b"").unwrap().scattering, 0);
}
