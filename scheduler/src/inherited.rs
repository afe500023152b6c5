//! Tests that the TinyKV course has inherited from PD, by their names there. Those that need a
//! whole cluster are in `tests/sim/scheduler/course.rs`. PD's tests of etcd, of its own
//! members and of schedulers that can be plugged in have nothing to test here.

use crate::model::{GIB, Model};
use crate::operator::OperatorResult;
use crate::placement::{Placement, StepKind};
use crate::plan::Component;
use crate::settings::Settings;
use crate::view::{RegionReport, StoreState};
use crate::{SafePoints, TimestampOracle};
use pinion_types::{PeerChange, PeerChangeKind, Region, RegionId, RegionMap, StoreId, Timestamp};
use std::collections::BTreeSet;
use std::time::Duration;

/// Stores 1 to `stores`, and these regions of 1 GiB.
fn cluster(stores: u64, regions: &[&str]) -> Model {
    let mut model = Model::new(Settings::default());
    (1..=stores).for_each(|id| model.store(id, ""));
    for (id, replicas) in (1..).zip(regions) {
        model.region(id, GIB, replicas);
    }
    model.report();
    model
}

/// A cluster whose stores, an odd number, lead so many regions, each with a voter on every store.
fn leading(leaders: &[usize]) -> Model {
    let replicas = |leader: usize| {
        let stores = (0..leaders.len()).map(|store| match store == leader {
            true => format!("{}*", store + 1),
            false => (store + 1).to_string(),
        });
        stores.collect::<Vec<_>>().join(" ")
    };
    // The first region has the system's keys, and is not moved for balance.
    let counts = leaders.iter().enumerate();
    let led = counts.flat_map(|(leader, count)| std::iter::repeat_n(replicas(leader), *count));
    let mut regions: Vec<String> = led.collect();
    regions.insert(0, replicas(0));
    let regions: Vec<&str> = regions.iter().map(String::as_str).collect();
    let mut model = cluster(leaders.len() as u64, &regions);
    let settings = Settings { replicas: leaders.len(), ..Settings::default() };
    model.view.set_settings(settings);
    model
}

/// The transfers that are planned, such as `1 -> 2`.
fn transfers(model: &mut Model) -> BTreeSet<String> {
    model.plan();
    let leader = |placement: &Placement| placement.leader().unwrap();
    let is_transfer = |there: &&crate::Operator| there.reason == Component::Leaders;
    let operators = model.view.operators().filter(is_transfer);
    operators.map(|there| format!("{} -> {}", leader(&there.from), leader(&there.goal))).collect()
}

fn only(expected: &str) -> BTreeSet<String> {
    [expected.to_owned()].into()
}

fn changed(model: &Model, change: impl FnOnce(&mut RegionReport)) -> RegionReport {
    let mut report = model.view.region(RegionId(1)).unwrap().clone();
    change(&mut report);
    report
}

#[test]
fn test_check_stale_region() {
    let mut model = cluster(3, &["1* 2 3"]);
    let newer = changed(&model, |there| {
        there.region.epoch.version += 2;
        there.region.epoch.conf_ver += 2;
    });
    model.view.report_region(newer, model.now).unwrap();
    for (version, conf_ver) in [(1, 0), (0, 1), (1, 1)] {
        let stale = changed(&model, |there| {
            there.region.epoch.version -= version;
            there.region.epoch.conf_ver -= conf_ver;
        });
        assert!(model.view.report_region(stale, model.now).is_err(), "{version} {conf_ver}");
    }
    let same = changed(&model, |_| {});
    model.view.report_region(same, model.now).unwrap();
}

fn region(id: u64, start: &str, end: &str, version: u64) -> Region {
    let epoch = pinion_types::Epoch { conf_ver: 1, version };
    Region { id: RegionId(id), start: start.into(), end: end.into(), epoch, peers: Vec::new() }
}

fn found(map: &RegionMap<Region>, key: &str) -> Option<u64> {
    map.find(key.as_bytes()).map(|region| region.id.0)
}

#[test]
fn test_region_map() {
    let mut map = RegionMap::<Region>::default();
    assert!(map.insert(region(1, "a", "b", 1)) && map.insert(region(2, "b", "c", 1)));
    assert_eq!(map.iter().count(), 2);
    assert!(map.insert(region(1, "a", "b", 2)), "a newer one takes its place");
    assert_eq!((map.iter().count(), map.get(RegionId(1)).unwrap().epoch.version), (2, 2));
    assert_eq!(map.remove(RegionId(1)).map(|region| region.id), Some(RegionId(1)));
    assert!(map.remove(RegionId(1)).is_none() && map.get(RegionId(1)).is_none());
}

#[test]
fn test_region_tree() {
    let mut map = RegionMap::<Region>::default();
    assert_eq!(found(&map, "a"), None);
    for (id, start, end) in [(1, "a", "b"), (2, "b", "c"), (4, "d", "")] {
        assert!(map.insert(region(id, start, end, 1)));
    }
    let all = ["", "a", "b", "c", "d", "e"].map(|key| found(&map, key));
    assert_eq!(all, [None, Some(1), Some(2), None, Some(4), Some(4)]);
    assert_eq!(map.find_before(b"b").unwrap().id, RegionId(1));
    // A region that reaches over others, in a newer version, takes their place.
    assert!(map.insert(region(5, "a", "c", 2)));
    assert_eq!(["a", "b", "d"].map(|key| found(&map, key)), [Some(5), Some(5), Some(4)]);
    assert!(!map.insert(region(1, "a", "b", 1)), "an old one does not");
}

#[test]
fn test_region_tree_split_and_merge() {
    let mut map = RegionMap::<Region>::default();
    assert!(map.insert(region(1, "", "", 1)));
    let bounds = ["", "b", "d", "f", "h", ""];
    for (id, pair) in (2..).zip(bounds.windows(2)) {
        assert!(map.insert(region(id, pair[0], pair[1], 2)));
    }
    assert_eq!(["a", "c", "e", "g", "z"].map(|key| found(&map, key).unwrap()), [2, 3, 4, 5, 6]);
    assert!(map.insert(region(3, "b", "f", 3)) && map.insert(region(3, "", "", 4)));
    assert_eq!((map.iter().count(), found(&map, "e")), (1, Some(3)));
}

#[test]
fn test_get_prev_region() {
    let mut map = RegionMap::<Region>::default();
    for (id, start, end) in [(1, "", "b"), (2, "b", "d"), (3, "d", "")] {
        assert!(map.insert(region(id, start, end, 1)));
    }
    let before = |key: &str| map.find_before(key.as_bytes()).map(|region| region.id.0);
    assert_eq!(["b", "c", "d", "z"].map(before), [Some(1), Some(2), Some(2), Some(3)]);
}

/// PD draws regions at random. Here a store looks at a few in turn.
#[test]
fn test_random_region() {
    let mut model = cluster(1, &["1*"; 60]);
    model.view.set_settings(Settings { replicas: 1, ..Settings::default() });
    model.store(2, "");
    model.status.values_mut().for_each(|status| status.replicas = Some(1));
    let mut moved = BTreeSet::new();
    for _ in 0..20 {
        model.settle();
        moved.extend(model.view.ended_operators().map(|ended| ended.operator.region));
        // It comes back, and the next ones go.
        for id in 2..=60 {
            let report = model.regions.get_mut(&RegionId(id)).unwrap();
            report.region.peers[0].store = StoreId(1);
            report.leader = Some(StoreId(1));
            report.term.0 += 1;
            report.region.epoch.conf_ver += 1;
        }
        model.now += Duration::from_hours(2);
    }
    assert!(moved.len() >= 25, "not always the same: {moved:?}");
    assert!(!moved.contains(&RegionId(1)), "the system region stays");
}

#[test]
fn test_load_stores() {
    let model = cluster(100, &[]);
    let ids: Vec<u64> = model.view.stores().map(|store| store.store.0).collect();
    assert_eq!(ids, (1..=100).collect::<Vec<_>>());
    assert!(model.view.stores().all(|store| (store.regions, store.leaders) == (0, 0)));
}

#[test]
fn test_balance_limit() {
    assert!(transfers(&mut leading(&[0, 1, 0])).is_empty(), "another one would lead as much");
    assert!(!transfers(&mut leading(&[16, 0, 0])).is_empty());
    assert!(transfers(&mut leading(&[9, 10, 10])).is_empty());
    assert_eq!(transfers(&mut leading(&[7, 9, 9, 9, 12])), only("5 -> 1"));
}

#[test]
fn test_balance_leader_tolerant_ratio() {
    let with = |percent| {
        let mut model = leading(&[48, 52, 50]);
        let settings = model.view.settings().clone();
        let settings = Settings { leader_tolerance_percent: percent, ..settings };
        model.view.set_settings(settings);
        transfers(&mut model)
    };
    assert!(!with(0).is_empty());
    assert!(with(10).is_empty(), "3 leaders more are less than a tenth");
}

#[test]
fn test_balance_filter() {
    assert!(transfers(&mut leading(&[1, 5, 16])).contains("3 -> 1"));
    // The store that leads least is away.
    let mut model = leading(&[1, 5, 16]);
    model.away.insert(StoreId(1));
    model.pass(11);
    assert!(!transfers(&mut model).contains("3 -> 1"));
    let mut model = leading(&[1, 5, 16]);
    model.status.get_mut(&StoreId(1)).unwrap().refuses_writes = true;
    model.report();
    assert!(!transfers(&mut model).contains("3 -> 1"), "its disk is full");
}

#[test]
fn test_balance_selector() {
    assert_eq!(transfers(&mut leading(&[4, 5, 7])), only("3 -> 1"));
    // Two stores lead many, and one leads few.
    let planned = transfers(&mut leading(&[15, 16, 1]));
    assert_eq!(planned, ["1 -> 3", "2 -> 3"].map(str::to_owned).into());
}

/// The weight of a store is the number of its cores.
#[test]
fn test_store_weight() {
    let mut model = leading(&[10, 10, 10]);
    model.status.get_mut(&StoreId(1)).unwrap().cores = 4;
    model.report();
    let planned = transfers(&mut model);
    assert!(planned.iter().all(|there| there.ends_with("-> 1")) && !planned.is_empty());
    model.settle();
    let leaders: Vec<usize> = model.view.stores().map(|store| store.leaders).collect();
    assert!(leaders[0] >= 3 * leaders[1], "{leaders:?}");
}

#[test]
fn test_replica_checker_basic() {
    let mut model = cluster(4, &["1* 2"]);
    assert_eq!(model.settle(), ["missing 1: 1* 2 -> 1* 2 3"]);
    let mut model = cluster(4, &["1* 2 3 4"]);
    assert_eq!(model.settle(), ["extra 1: 1* 2 3 4 -> 1* 2 3"]);
    // A store that was away for long is replaced, one that is away for a moment is not.
    let mut model = cluster(4, &["1* 2 3"]);
    model.away.insert(StoreId(2));
    model.pass(60);
    assert_eq!(model.plan(), Vec::<String>::new());
    model.pass(300);
    assert_eq!(model.plan(), ["missing 1: 1* 2 3 -> 1* 3 4"]);
}

#[test]
fn test_replica_checker_lost_store() {
    // The list of stores does not have store 3 any more, or not yet.
    let mut model = cluster(2, &["1* 2 3"]);
    assert_eq!(model.plan(), Vec::<String>::new());
    model.store(4, "");
    model.report();
    assert_eq!(model.placement(1), "1* 2 3");
}

#[test]
fn test_replica_checker_offline() {
    let mut model = cluster(3, &["1* 2 3"]);
    model.set_state(3, StoreState::Draining);
    assert_eq!(model.settle(), Vec::<String>::new(), "there is no other place");
    model.store(4, "");
    assert_eq!(model.settle(), ["misplaced 1: 1* 2 3 -> 1* 2 4"]);
}

#[test]
fn test_replica() {
    let mut model = cluster(4, &["1* 2"]);
    model.plan();
    let add = |store| PeerChange { store: StoreId(store), kind: PeerChangeKind::AddVoter };
    let steps = model.view.steps_for(StoreId(1));
    assert_eq!(steps[0].kind, StepKind::ChangePeers(vec![add(3)]));
    assert_eq!(model.view.steps_for(StoreId(2)), [], "it does not lead the region");
    model.execute();
    assert_eq!(
        (model.placement(1), model.last_result()),
        ("1* 2 3".into(), Some(OperatorResult::Done))
    );
}

/// A new replica that has not caught up is waited for, and no other one is made.
#[test]
fn test_peer_state() {
    let mut model = cluster(4, &["1* 2"]);
    model.plan();
    let learner = changed(&model, |there| {
        let role = pinion_types::PeerRole::Learner;
        let id = pinion_types::PeerId(99);
        there.region.peers.push(pinion_types::Peer { id, store: StoreId(3), role });
        there.region.epoch.conf_ver += 1;
        there.pending = vec![id];
    });
    model.view.report_region(learner, model.now).unwrap();
    assert_eq!(model.plan(), Vec::<String>::new());
    assert_eq!(model.view.operators().count(), 1);
}

/// Nothing is planned before enough is known. The same holds where the regions that are not known
/// are led by others.
#[test]
fn test_should_run() {
    let mut model = cluster(3, &["1* 2 3", "2* 1 3"]);
    model.view = crate::ClusterView::new(Settings::default(), model.now);
    (1..=3).for_each(|id| model.store(id, ""));
    let regions = std::mem::take(&mut model.regions);
    for (id, region) in regions {
        assert!(!model.view.is_complete(model.now), "region {id} is not known");
        model.view.report_region(region.clone(), model.now).unwrap();
        model.regions.insert(id, region);
    }
    assert!(!model.view.is_complete(model.now), "the stores have not reported");
    model.report();
    assert!(model.view.is_complete(model.now));
}

fn placement(voters: &[u64], learners: &[u64], leader: u64) -> Placement {
    let ids = |ids: &[u64]| ids.iter().copied().map(StoreId).collect::<Vec<_>>();
    Placement::new(ids(voters), ids(learners), Some(StoreId(leader)))
}

#[test]
fn test_operator_step() {
    let goal = placement(&[2, 3, 4], &[], 2);
    let steps = [
        // The leader that is to go hands over first.
        (placement(&[1, 2, 3], &[], 1), Some(StepKind::TransferLeader(StoreId(2)))),
        (goal.clone(), None),
    ];
    for (now, expected) in steps {
        assert_eq!(now.next_step(&goal), expected, "{now:?}");
    }
    let now = placement(&[1, 2, 3], &[], 2);
    let Some(StepKind::ChangePeers(changes)) = now.next_step(&goal) else { panic!("a change") };
    assert_eq!(changes.len(), 2, "store 4 takes the place of store 1 at once: {changes:?}");
}

#[test]
fn test_operator_status() {
    let mut model = cluster(4, &["1* 2"]);
    model.plan();
    let operator = model.view.operators().next().unwrap().clone();
    assert_eq!(operator.begun, model.now);
    let left = operator.deadline.saturating_sub(model.now).as_secs();
    model.pass(left - 1);
    assert_eq!(model.last_result(), None);
    model.pass(2);
    assert_eq!(model.last_result(), Some(OperatorResult::TimedOut));
}

/// What matters more comes first, and the reason is a word.
#[test]
fn test_operator_kind() {
    let kinds = [Component::Missing, Component::Misplaced, Component::Extra, Component::Space];
    assert!(kinds.is_sorted());
    assert_eq!(kinds.map(|kind| kind.to_string()), ["missing", "misplaced", "extra", "space"]);
}

#[test]
fn test_operator_count() {
    let mut model = cluster(4, &["1* 2", "2* 3", "1* 2 3 4"]);
    let planned = model.plan();
    let count = |kind: &str| planned.iter().filter(|there| there.starts_with(kind)).count();
    assert_eq!((count("missing"), count("extra")), (2, 1), "{planned:?}");
    assert_eq!(model.view.operators_begun(), 3);
    model.settle();
    assert_eq!(model.view.operators().count(), 0);
}

#[test]
fn test_dispatch_outdated_region() {
    let mut model = cluster(4, &["1* 2"]);
    model.plan();
    let step = model.view.steps_for(StoreId(1)).remove(0);
    let split = changed(&model, |there| there.region.epoch.version += 1);
    assert_ne!(step.epoch, split.region.epoch, "the leader refuses the step");
    model.view.report_region(split, model.now).unwrap();
    assert_eq!(model.last_result(), Some(OperatorResult::RegionChanged));
    assert_eq!(model.view.steps_for(StoreId(1)), []);
}

/// The scheduler tries again later what it could not do, each time after a longer pause.
#[test]
fn test_interval() {
    let mut model = cluster(2, &["1*"; 30]);
    model.view.set_settings(Settings { replicas: 1, ..Settings::default() });
    model.status.values_mut().for_each(|status| status.replicas = Some(1));
    model.report();
    let mut tries = Vec::new();
    for second in 0..600 {
        model.pass(1);
        if !model.plan().is_empty() {
            tries.push(second);
            let regions: Vec<_> = model.view.operators().map(|there| there.region).collect();
            for region in regions {
                model.view.cancel_operator(region, model.now);
            }
        }
    }
    let gaps = tries.windows(2).map(|pair| pair[1] - pair[0]);
    let pauses: Vec<i32> = gaps.filter(|gap| *gap > 10).collect();
    assert!(pauses.len() > 1 && pauses.is_sorted_by(|a, b| a < b), "{pauses:?}");
}

/// One operator for a region at a time, and what an administrator cancels does not begin at once
/// again.
#[test]
fn test_controller() {
    let mut model = cluster(4, &["1* 2 3"]);
    model.set_state(3, StoreState::Draining);
    assert_eq!(model.plan().len(), 1);
    assert_eq!(model.plan(), Vec::<String>::new(), "it runs");
    assert!(model.view.cancel_operator(RegionId(1), model.now));
    assert!(!model.view.cancel_operator(RegionId(1), model.now));
    assert_eq!(model.last_result(), Some(OperatorResult::Canceled));
}

fn oracle() -> TimestampOracle {
    let mut oracle = TimestampOracle::new(0, Duration::ZERO);
    oracle.approach(1_700_000_000_000, Duration::ZERO);
    let bound = oracle.wanted_bound_ms(Duration::ZERO).unwrap();
    oracle.set_bound_ms(bound);
    oracle
}

#[test]
fn test_tso() {
    let mut oracle = oracle();
    let mut last = Timestamp::ZERO;
    for _ in 0..1000 {
        let first = oracle.allocate(10, Duration::ZERO).unwrap();
        assert!(first > last);
        last = Timestamp(first.0 + 9);
    }
}

/// A call for none is refused before it comes here.
#[test]
#[should_panic = "0 timestamps in one call"]
fn test_tso_without_count() {
    oracle().allocate(0, Duration::ZERO);
}

/// Whoever asks at the same time gets timestamps of its own.
#[test]
fn test_tso_race() {
    let mut oracle = oracle();
    let mut all = BTreeSet::new();
    for caller in 1..=10_u32 {
        for _ in 0..50 {
            let first = oracle.allocate(caller, Duration::ZERO).unwrap();
            for index in 0..u64::from(caller) {
                assert!(all.insert(first.0 + index), "{first} is issued twice");
            }
        }
    }
}

#[test]
fn test_load_gc_safe_point() {
    let barriers = std::collections::BTreeMap::default();
    let points = SafePoints::new(Timestamp(9), Timestamp(5), barriers);
    assert_eq!((points.txn(), points.gc()), (Timestamp(9), Timestamp(5)));
}

#[test]
fn test_update_gc_safe_point() {
    let mut points = SafePoints::default();
    points.set_txn(Timestamp(9));
    assert_eq!(points.wanted_gc(Timestamp(7)), Some(Timestamp(7)));
    points.set_gc(Timestamp(7));
    assert_eq!(points.wanted_gc(Timestamp(3)), None, "it does not go back");
    assert_eq!(points.wanted_gc(Timestamp(20)), Some(Timestamp(9)));
}
