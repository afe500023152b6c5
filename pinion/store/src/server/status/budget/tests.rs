//! Which stores pass in each state of a small cluster, and which evictions the budget then allows.

use super::*;
use pinion_types::health::{Fault, spare_voters};
use pinion_types::{Peer, PeerId, Region};

/// A cluster whose stores are numbered from 1. A peer has the id of its store.
#[derive(Clone, Debug, Default)]
struct World {
    stores: u64,
    /// The voters of each region. The first region is the system region.
    regions: Vec<Vec<u64>>,
    down: Vec<u64>,
    full: Vec<u64>,
    behind: Vec<u64>,
    is_damaged: bool,
    /// Pairs of stores of which the first cannot connect to the second.
    cuts: Vec<(u64, u64)>,
}

impl World {
    fn three() -> Self {
        Self { stores: 3, regions: vec![vec![1, 2, 3]], ..Self::default() }
    }

    fn five() -> Self {
        let regions = vec![vec![1, 2, 3], vec![3, 4, 5], vec![1, 4, 5]];
        Self { stores: 5, regions, ..Self::default() }
    }

    fn reaches(&self, from: u64, to: u64) -> bool {
        !self.down.contains(&to) && !self.cuts.contains(&(from, to))
    }

    /// What `viewer` finds. Store 0 stands for a client that reaches every running store.
    fn survey(&self, viewer: u64) -> (Judgement, Vec<RegionInfo>) {
        let mut judgement = Judgement::default();
        for by in 1..=self.stores {
            if !self.reaches(viewer, by) {
                judgement.absent.insert(StoreId(by));
                continue;
            }
            let cut = (1..=self.stores).filter(|to| !self.reaches(by, *to));
            let full = self.full.contains(&by).then_some((by, Cause::DiskFull));
            let faults = cut.map(|to| (to, Cause::Unreachable)).chain(full);
            let faults = faults.map(|(store, cause)| Fault::new(StoreId(store), cause, ""));
            judgement.reports.insert(StoreId(by), faults.collect());
        }
        let info = |voters: &Vec<u64>| {
            let peer = |&id| Peer { id: PeerId(id), store: StoreId(id), role: PeerRole::Voter };
            let region = Region { peers: voters.iter().map(peer).collect(), ..Region::default() };
            let is_leader = region.has_quorum(|voter| self.reaches(viewer, voter.store.0));
            let peers_pending = self.behind.iter().copied().map(PeerId).collect();
            let is_damaged = self.is_damaged;
            RegionInfo { region, is_leader, peers_pending, is_damaged, ..RegionInfo::default() }
        };
        (judgement, self.regions.iter().map(info).collect())
    }

    fn ready(&self) -> Vec<u64> {
        let passes = |store: &u64| {
            let (judgement, regions) = self.survey(*store);
            let cluster = Cluster {
                judgement: &judgement,
                regions: regions.iter().map(|info| (info, info.region.peers.len() == 2)).collect(),
                down: judgement.absent.iter().copied().collect(),
                has_scheduler: regions[0].is_leader,
            };
            matches!(cluster.fitness(StoreId(*store), false), Fitness::Fit | Fitness::Spared(_))
        };
        (1..=self.stores).filter(|store| !self.down.contains(store)).filter(passes).collect()
    }

    /// Asserts that no eviction that the budget allows takes a voter that a region needs.
    fn assert_safe(&self) {
        let (ready, (judgement, regions)) = (self.ready(), self.survey(0));
        let others_are_ready =
            |store: &u64| (1..=self.stores).all(|other| other == *store || ready.contains(&other));
        for store in (1..=self.stores).filter(others_are_ready) {
            for RegionInfo { region, .. } in &regions {
                let is_behind = |peer: &Peer| self.behind.contains(&peer.id.0);
                let has_spare = spare_voters(region, &judgement.usable(region, is_behind)) > 0;
                let rest = judgement.usable(region, |it| is_behind(it) || it.store.0 == store);
                let has_quorum = region.has_quorum(|voter| rest.contains(voter));
                assert!(has_spare || has_quorum, "store {store} may be evicted: {self:?}");
            }
        }
    }
}

#[test]
fn weak_stores_fail_until_two_are_out_and_the_last_one_passes() {
    let ready = |down: &[u64], full: &[u64]| {
        World { down: down.to_vec(), full: full.to_vec(), ..World::three() }.ready()
    };
    assert_eq!(ready(&[], &[]), [1, 2, 3]);
    assert_eq!(ready(&[], &[1]), [2, 3]);
    assert_eq!(ready(&[], &[1, 2]), [3]);
    assert_eq!(ready(&[], &[1, 2, 3]), [1]);
    assert_eq!(ready(&[1], &[2, 3]), [2]);
    assert_eq!(ready(&[1, 2], &[]), [0; 0]);
    assert_eq!(World { full: (1..=5).collect(), ..World::five() }.ready(), [1, 2, 3]);
    let lone = World { stores: 1, regions: vec![vec![1]], full: vec![1], ..World::default() };
    assert_eq!(lone.ready(), [1]);
}

#[test]
fn a_lost_range_keeps_the_other_stores_ready() {
    let regions = vec![vec![1, 2, 3], vec![3]];
    assert_eq!(World { regions, down: vec![3], ..World::three() }.ready(), [1, 2]);
    assert_eq!(World { down: vec![4, 5], ..World::five() }.ready(), [1, 2, 3]);
    assert_eq!(World { down: vec![1, 2], ..World::five() }.ready(), [4], "the system region");
}

#[test]
fn damage_forbids_evictions_and_leaves_one_store_ready() {
    assert_eq!(World { is_damaged: true, ..World::three() }.ready(), [1]);
}

#[test]
fn a_new_store_fails_while_a_region_lacks_voters() {
    assert_eq!(World { regions: vec![vec![2, 3]], ..World::three() }.ready(), [2, 3]);
}

#[test]
fn no_mix_of_crashes_full_disks_and_lag_allows_an_unsafe_eviction_or_stops_all_traffic() {
    for healthy in [World::three(), World::five()] {
        for states in 0..1_u64 << (2 * healthy.stores) {
            let with = |state| {
                (1..=healthy.stores).filter(|it| (states >> (2 * it - 2)) & 3 == state).collect()
            };
            let world = World { down: with(1), full: with(2), behind: with(3), ..healthy.clone() };
            world.assert_safe();
            let has_majority = 2 * world.down.len() < usize::try_from(world.stores).unwrap();
            assert!(!has_majority || !world.ready().is_empty(), "{world:?}");
        }
    }
}

#[test]
fn no_broken_link_or_partition_allows_an_unsafe_eviction() {
    let links = [(1, 2), (2, 1), (1, 3), (3, 1), (2, 3), (3, 2)];
    for broken in 0..1 << links.len() {
        let cuts = (0..links.len()).filter(|it| (broken >> it) & 1 == 1).map(|it| links[it]);
        World { cuts: cuts.collect(), ..World::three() }.assert_safe();
    }
    for side in 0..1 << 5 {
        let is_apart = |(a, b): &(u64, u64)| ((side >> (a - 1)) ^ (side >> (b - 1))) & 1 == 1;
        let pairs = (1..=5).flat_map(|a| (1..=5).map(move |b| (a, b)));
        let world = World { cuts: pairs.filter(is_apart).collect(), ..World::five() };
        world.assert_safe();
        assert!(!world.ready().is_empty(), "{world:?}");
    }
    let ready = |cuts: &[(u64, u64)]| World { cuts: cuts.to_vec(), ..World::three() }.ready();
    assert_eq!(ready(&[(1, 2), (2, 1)]), [3]);
    assert_eq!(ready(&[(3, 1), (3, 2)]), [1, 2]);
    assert_eq!(ready(&[(1, 3), (2, 3)]), [1, 2]);
}

#[test]
fn a_survey_without_the_list_of_a_leader_judges_no_store() {
    let (judgement, mut regions) = World::three().survey(0);
    (regions[0].is_leader, regions[0].leader) = (false, regions[0].region.peer_on(StoreId(2)));
    let regions = vec![(&regions[0], false)];
    let cluster = Cluster { judgement: &judgement, regions, down: vec![], has_scheduler: true };
    for store in [1, 2, 3].map(StoreId) {
        assert!(matches!(cluster.fitness(store, false), Fitness::Unknown(_)));
    }
}

fn at(seconds: u64) -> Instant {
    Instant::default() + Duration::from_secs(seconds)
}

#[test]
fn a_store_that_fails_passes_only_when_it_has_been_spared_for_a_while() {
    let mut budget = Budget::default();
    let mut passes = |fitness: fn(String) -> Fitness, seconds| {
        budget.note(fitness(String::new()), at(seconds));
        budget.refusal(true, at(seconds)).is_none()
    };
    assert!(!passes(Fitness::Spared, 0) && !passes(Fitness::Unknown, 2));
    assert!(!passes(Fitness::Spared, 5) && !passes(Fitness::Spared, 15));
    assert!(passes(Fitness::Spared, 20));
    assert!(passes(|_| Fitness::Fit, 21) && passes(Fitness::Spared, 22));
    assert!(!passes(Fitness::Withheld, 23));
}

#[test]
fn without_a_survey_a_store_stays_ready_while_it_hears_a_majority() {
    let passes = |budget: &Budget, seconds| {
        [true, false].map(|hears_majority| budget.refusal(hears_majority, at(seconds)).is_none())
    };
    let mut budget = Budget::default();
    assert_eq!(passes(&budget, 0), [false, false]);
    budget.note(Fitness::Fit, at(0));
    assert_eq!([passes(&budget, 5), passes(&budget, 60)], [[true, true], [true, false]]);
    budget.note(Fitness::Unknown(String::new()), at(5));
    assert_eq!(passes(&budget, 5), [true, false]);
}
