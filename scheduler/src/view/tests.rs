//! What is taken in and what is refused. The names ending in `_3c` are rows of the TinyKV course.

use super::report::StaleRegion;
use super::*;
use crate::model::{GIB, Model};
use pinion_types::{Epoch, Peer, PeerId, Term};

fn epoch(version: u64, conf_ver: u64) -> Epoch {
    Epoch { conf_ver, version }
}

fn report(id: u64, bounds: (&str, &str), epoch: Epoch, stores: &[u64]) -> RegionReport {
    let peer = |store: &u64| Peer {
        id: PeerId(id * 10 + store),
        store: StoreId(*store),
        ..Peer::default()
    };
    let region = Region {
        id: RegionId(id),
        start: bounds.0.into(),
        end: bounds.1.into(),
        epoch,
        peers: stores.iter().map(peer).collect(),
    };
    let leader = stores.first().copied().map(StoreId);
    RegionReport { region, leader, term: Term(6), bytes: 10, ..RegionReport::default() }
}

/// A view of stores 1 to 3 that has heard of three regions.
fn three_regions() -> ClusterView {
    let mut view = view();
    for (id, bounds) in [(1, ("", "b")), (2, ("b", "d")), (3, ("d", ""))] {
        take(&mut view, report(id, bounds, epoch(1, 1), &[id, id % 3 + 1])).unwrap();
    }
    view
}

fn view() -> ClusterView {
    let mut view = ClusterView::new(Settings::default(), Duration::ZERO);
    for id in 1..=3 {
        view.configure_store(StoreId(id), StoreConfig::default(), Duration::ZERO);
    }
    view
}

fn take(view: &mut ClusterView, report: RegionReport) -> Result<(), StaleRegion> {
    view.report_region(report, Duration::ZERO)
}

fn ids(view: &ClusterView) -> Vec<u64> {
    view.regions().map(|report| report.region.id.0).collect()
}

fn first(view: &ClusterView) -> RegionReport {
    view.region(RegionId(1)).unwrap().clone()
}

/// Changes region 1, reports it, and checks that the view has it so.
fn accepts(change: impl FnOnce(&mut RegionReport)) -> ClusterView {
    let mut view = three_regions();
    let mut new = first(&view);
    change(&mut new);
    take(&mut view, new.clone()).unwrap();
    assert_eq!(first(&view), new);
    view
}

#[test]
fn test_region_not_update_3c() {
    let view = accepts(|_| {});
    assert_eq!(ids(&view), [1, 2, 3]);
}

#[test]
fn test_region_update_version_3c() {
    accepts(|new| new.region.epoch.version += 1);
}

#[test]
fn test_region_with_stale_version_3c() {
    let mut view = accepts(|new| new.region.epoch = epoch(2, 1));
    let stale = report(1, ("", "b"), epoch(1, 2), &[1, 2]);
    assert_eq!(take(&mut view, stale), Err(StaleRegion(RegionId(1))));
    assert_eq!(first(&view).region.epoch, epoch(2, 1));
}

#[test]
fn test_region_update_version_and_confver_3c() {
    accepts(|new| new.region.epoch = epoch(2, 2));
}

#[test]
fn test_region_with_stale_conf_ver_3c() {
    let mut view = accepts(|new| new.region.epoch = epoch(1, 2));
    let stale = report(1, ("", "b"), epoch(1, 1), &[1, 2]);
    assert_eq!(take(&mut view, stale), Err(StaleRegion(RegionId(1))));
}

#[test]
fn test_region_add_pending_peer_3c() {
    accepts(|new| new.pending = vec![PeerId(12)]);
}

#[test]
fn test_region_remove_pending_peer_3c() {
    let mut view = accepts(|new| new.pending = vec![PeerId(12)]);
    let new = RegionReport { pending: Vec::new(), ..first(&view) };
    take(&mut view, new).unwrap();
    assert_eq!(first(&view).pending, []);
}

#[test]
fn test_region_remove_peers_3c() {
    let view = accepts(|new| new.region.peers.truncate(1));
    assert_eq!(counts(&view), [(2, 1), (1, 1), (2, 1)]);
}

#[test]
fn test_region_add_back_peers_3c() {
    let mut view = accepts(|new| new.region.peers.truncate(1));
    take(&mut view, report(1, ("", "b"), epoch(1, 1), &[1, 2])).unwrap();
    assert_eq!(counts(&view), [(2, 1), (2, 1), (2, 1)]);
}

#[test]
fn test_region_change_leader_3c() {
    let view = accepts(|new| new.leader = Some(StoreId(2)));
    assert_eq!(counts(&view), [(2, 0), (2, 2), (2, 1)]);
}

#[test]
fn test_region_change_approximate_size_3c() {
    let view = accepts(|new| new.bytes = 144);
    let sizes: Vec<u64> = view.stores().map(|store| store.bytes).collect();
    let two = 2 * REGION_OVERHEAD_BYTES;
    assert_eq!(sizes, [two + 154, two + 154, two + 20]);
}

/// The replicas and leaders of each store.
fn counts(view: &ClusterView) -> Vec<(usize, usize)> {
    view.stores().map(|store| (store.regions, store.leaders)).collect()
}

#[test]
fn test_region_counts_3c() {
    assert_eq!(counts(&three_regions()), [(2, 1), (2, 1), (2, 1)]);
}

#[test]
fn test_region_get_regions_3c() {
    let view = three_regions();
    assert_eq!(ids(&view), [1, 2, 3]);
    assert_eq!(view.find(b"c").map(|found| found.region.id), Some(RegionId(2)));
}

#[test]
fn test_region_get_stores_3c() {
    let view = three_regions();
    let there = &view.placed[&RegionId(3)].placement;
    assert_eq!(there.stores().collect::<Vec<_>>(), [StoreId(1), StoreId(3)]);
    assert_eq!(there.leader(), Some(StoreId(3)));
}

#[test]
fn test_region_get_stores_info_3c() {
    let view = three_regions();
    for store in view.stores() {
        let of_store = |report: &&RegionReport| report.region.peer_on(store.store).is_some();
        let sizes = view.regions().filter(of_store).map(|report| report.bytes);
        let sum: u64 = sizes.map(|bytes| bytes + REGION_OVERHEAD_BYTES).sum();
        assert_eq!(store.bytes, sum);
    }
}

#[test]
fn test_heartbeat_split_3c() {
    let mut view = view();
    take(&mut view, report(1, ("", ""), epoch(1, 1), &[1])).unwrap();
    // The left half comes first: the rest of the range is unknown until the right half comes.
    take(&mut view, report(2, ("", "m"), epoch(2, 1), &[1])).unwrap();
    assert_eq!((ids(&view), view.find(b"z")), (vec![2], None));
    assert_ne!(view.edges, 0, "there is a gap");
    take(&mut view, report(1, ("m", ""), epoch(2, 1), &[1])).unwrap();
    assert_eq!((ids(&view), view.edges), (vec![2, 1], 0));
    // Now the right half comes first.
    take(&mut view, report(1, ("q", ""), epoch(3, 1), &[1])).unwrap();
    assert_eq!(ids(&view), [2, 1]);
    take(&mut view, report(3, ("m", "q"), epoch(3, 1), &[1])).unwrap();
    assert_eq!((ids(&view), view.edges), (vec![2, 3, 1], 0));
}

#[test]
fn test_region_split_and_merge_3c() {
    let mut view = view();
    take(&mut view, report(1, ("", ""), epoch(1, 1), &[1])).unwrap();
    let keys = ["", "b", "d", "f", "h", "j", "l", "n", ""];
    // Seven splits, each of the last region.
    for (id, index) in (2_u64..).zip(1..8) {
        let version = id;
        take(&mut view, report(id, (keys[index], ""), epoch(version, 1), &[1])).unwrap();
        let left = (keys[index - 1], keys[index]);
        take(&mut view, report(id - 1, left, epoch(version, 1), &[1])).unwrap();
        assert_eq!(view.edges, 0);
    }
    assert_eq!(ids(&view), [1, 2, 3, 4, 5, 6, 7, 8]);
    // Seven merges, each of the last two.
    for id in (1..8_u64).rev() {
        let start = keys[usize::try_from(id).unwrap() - 1];
        take(&mut view, report(id, (start, ""), epoch(20 - id, 1), &[1])).unwrap();
        assert_eq!((view.find(b"z").map(|found| found.region.id.0), view.edges), (Some(id), 0));
    }
    assert_eq!(counts(&view)[0], (1, 1));
}

#[test]
fn an_older_leader_is_not_believed() {
    let mut view = three_regions();
    let new = RegionReport { leader: Some(StoreId(2)), term: Term(7), ..first(&view) };
    let old = first(&view);
    take(&mut view, new).unwrap();
    assert_eq!(take(&mut view, old), Err(StaleRegion(RegionId(1))));
    assert_eq!(first(&view).leader, Some(StoreId(2)));
}

fn heartbeat(store: u64, sequence: u64, previous: u64, regions: Vec<RegionReport>) -> Heartbeat {
    let mut digest = Digest::default();
    for report in &regions {
        digest.add(report.region.id, report.region.epoch);
    }
    Heartbeat { store: StoreId(store), sequence, previous, regions, digest, ..Heartbeat::default() }
}

#[test]
fn after_a_lost_heartbeat_a_store_tells_everything() {
    let mut view = view();
    let region = report(1, ("", ""), epoch(1, 1), &[1]);
    let hear = |view: &mut ClusterView, heartbeat| view.hear(heartbeat, Duration::ZERO);
    assert_eq!(hear(&mut view, heartbeat(1, 8, 0, vec![region.clone()])), Ok(NextReport::Changes));
    let quiet = |sequence, previous| {
        let same = heartbeat(1, sequence, previous, vec![region.clone()]);
        Heartbeat { regions: Vec::new(), ..same }
    };
    assert_eq!(hear(&mut view, quiet(9, 8)), Ok(NextReport::Changes));
    // Number 10 is lost.
    assert_eq!(hear(&mut view, quiet(11, 10)), Ok(NextReport::Full));
    let mut old = quiet(9, 8);
    old.status.refuses_writes = true;
    assert_eq!(hear(&mut view, old), Ok(NextReport::Full), "an old one comes again");
    assert!(view.stores().all(|store| !store.status.refuses_writes));
    // The store leads another region, and has not said so.
    let other = report(2, ("m", ""), epoch(2, 1), &[1]);
    let wrong = Heartbeat { regions: Vec::new(), ..heartbeat(1, 10, 9, vec![other]) };
    assert_eq!(hear(&mut view, wrong), Ok(NextReport::Full));
    assert_eq!(hear(&mut view, heartbeat(1, 12, 0, vec![])), Ok(NextReport::Changes));
    assert_eq!(first(&view).leader, None, "the store leads nothing any more");
}

#[test]
fn a_removed_store_is_told_so() {
    let mut view = view();
    let config = StoreConfig { state: StoreState::Removed, ..StoreConfig::default() };
    view.configure_store(StoreId(3), config, Duration::ZERO);
    let removed = view.hear(heartbeat(3, 1, 0, Vec::new()), Duration::ZERO);
    assert_eq!(removed, Err(HeartbeatError::Removed(StoreId(3))));
    let unknown = view.hear(heartbeat(9, 1, 0, Vec::new()), Duration::ZERO);
    assert_eq!(unknown, Err(HeartbeatError::Unknown(StoreId(9))));
    assert!(!view.has_store(StoreId(9)));
}

#[test]
fn a_store_that_has_left_is_kept_until_nothing_of_it_is_needed() {
    let mut model = three_stores();
    model.view.is_complete(model.now);
    model.set_state(5, StoreState::Leaving);
    model.set_state(9, StoreState::Leaving);
    assert_eq!(model.view.emptied_stores(), [StoreId(9)], "store 5 has a replica");
    model.settle();
    assert_eq!(model.view.emptied_stores(), [5, 9].map(StoreId));
    // Nobody leads the second region, and its last replica may be on one of them.
    let mut model = Model::new(Settings::default());
    model.store(1, "");
    model.store(2, "");
    model.region(1, GIB, "1*");
    model.region(2, GIB, "2*");
    model.away.insert(StoreId(2));
    model.set_state(2, StoreState::Leaving);
    model.pass(31);
    assert!(model.view.is_complete(model.now));
    assert_eq!(model.view.emptied_stores(), []);
}

#[test]
fn a_scheduler_that_was_paused_takes_nobody_for_dead() {
    let mut model = three_stores();
    model.now += Duration::from_hours(1);
    model.view.pass_time(Duration::from_hours(1), model.now);
    assert!(model.view.stores().all(|store| store.condition == Condition::Up));
}

fn three_stores() -> Model {
    let mut model = Model::new(Settings::default());
    for id in 1..=9 {
        model.store(id, if id <= 3 { "zone=a" } else { "zone=b" });
    }
    model.region(1, GIB, "4* 5 6");
    model.report();
    model
}

fn condition(model: &Model, id: u64) -> Condition {
    model.view.stores[&StoreId(id)].condition
}

#[test]
fn a_silent_store_is_disconnected_then_down_and_suspect_when_it_returns() {
    let mut model = three_stores();
    model.away.insert(StoreId(9));
    model.pass(9);
    assert_eq!(condition(&model, 9), Condition::Up);
    model.pass(1);
    assert_eq!(condition(&model, 9), Condition::Disconnected);
    model.pass(290);
    assert_eq!(condition(&model, 9), Condition::Down);
    model.away.clear();
    model.pass(1);
    assert_eq!(condition(&model, 9), Condition::Suspect);
    model.pass(31);
    assert_eq!(condition(&model, 9), Condition::Up);
    // The second time it is suspect for twice as long.
    model.away.insert(StoreId(9));
    model.pass(4);
    model.away.clear();
    model.pass(40);
    assert_eq!(condition(&model, 9), Condition::Suspect);
    model.pass(21);
    assert_eq!(condition(&model, 9), Condition::Up);
}

#[test]
fn a_store_with_a_slow_disk_leads_nothing_until_it_is_fast_again() {
    let mut model = three_stores();
    let write = |model: &mut Model, id: u64, time_ms: u64| {
        let status = model.status.get_mut(&StoreId(id)).unwrap();
        status.write_time = Some(Duration::from_millis(time_ms));
    };
    (1..=9).for_each(|id| write(&mut model, id, 1));
    write(&mut model, 4, 50);
    model.pass(2);
    assert!(!model.view.stores[&StoreId(4)].is_slow, "it may be over at once");
    model.pass(1);
    assert_eq!(model.settle()[0], "misplaced 1: 4* 5 6 -> 4 5* 6");
    // The others were faster, but not much.
    write(&mut model, 5, 9);
    model.pass(9);
    assert!(!model.view.stores[&StoreId(5)].is_slow);
    // All disks are slow: none of them is to blame.
    (1..=9).for_each(|id| write(&mut model, id, 300));
    model.pass(40);
    assert!(model.view.stores().all(|store| !store.is_slow));
    (5..=9).for_each(|id| write(&mut model, id, 1));
    model.pass(10);
    assert_eq!(model.view.stores().filter(|store| store.is_slow).count(), 1, "one in ten at most");
}

#[test]
fn stores_that_fell_silent_together_are_waited_for() {
    let mut model = three_stores();
    model.away.extend([1, 2, 3].map(StoreId));
    model.pass(400);
    assert_eq!(condition(&model, 1), Condition::Disconnected, "all of one zone");
    model.pass(1400);
    assert_eq!(condition(&model, 1), Condition::Down);
    let mut model = three_stores();
    model.away.extend([4, 5].map(StoreId));
    model.pass(301);
    assert_eq!(
        condition(&model, 4),
        Condition::Down,
        "two of nine, and others of their zone are up"
    );
}

/// The first heartbeat of store 1, which leads 100 regions.
fn long_heartbeat() -> Heartbeat {
    let mut heartbeat = Heartbeat { store: StoreId(1), sequence: 7, ..Heartbeat::default() };
    for id in 100..200 {
        let (start, end) = (id.to_string(), (id + 1).to_string());
        heartbeat.regions.push(report(id, (&start, &end), epoch(1, 1), &[1, 2]));
        heartbeat.digest.add(RegionId(id), epoch(1, 1));
    }
    heartbeat
}

#[test]
fn a_long_heartbeat_is_taken_in_by_parts() {
    let (mut view, mut heartbeat, mut known) = (view(), long_heartbeat(), Vec::new());
    while view.hear_part(&mut heartbeat, Duration::ZERO) {
        known.push(view.regions().count());
    }
    assert_eq!(known, [32, 64, 96]);
    assert_eq!(view.hear(heartbeat, Duration::ZERO), Ok(NextReport::Changes));
    assert!(view.regions().eq(&long_heartbeat().regions));
}

#[test]
fn the_rest_of_a_heartbeat_is_refused_after_a_newer_one() {
    let (mut view, mut heartbeat) = (view(), long_heartbeat());
    assert!(view.hear_part(&mut heartbeat, Duration::ZERO));
    let newer = Heartbeat { store: StoreId(1), sequence: 8, ..Heartbeat::default() };
    assert_eq!(view.hear(newer, Duration::ZERO), Ok(NextReport::Changes));
    assert!(!view.hear_part(&mut heartbeat, Duration::ZERO));
    assert_eq!(view.hear(heartbeat, Duration::ZERO), Ok(NextReport::Full));
    assert_eq!(view.regions().count(), 32);
}

#[test]
fn a_region_without_keys_is_refused() {
    let mut view = three_regions();
    for bounds in [("c", "a"), ("c", "c")] {
        assert!(take(&mut view, report(9, bounds, epoch(5, 1), &[1])).is_err(), "{bounds:?}");
    }
    assert!(view.region(RegionId(2)).is_some());
}
