//! Tests of the measurement of load, and of the splits and moves that follow from it.

use super::SplitPolicy;
use super::batches::AtomicBatches;
use super::cores::{CoreBalancer, Move, Resident};
use super::splits::Splitter;
use super::tracker::{CoreWork, LoadTracker, Sample, Work};
use pinion_types::{CoreId, Region, RegionId};
use proptest::prelude::*;
use std::time::Duration;

const MIB: u64 = 1 << 20;

fn region(id: u64, start: &[u8]) -> Region {
    Region { id: RegionId(id), start: start.to_vec(), ..Region::default() }
}

/// A second of a core that leads regions with these loads, in percent.
fn work(loads: impl IntoIterator<Item = (RegionId, u64)>) -> CoreWork {
    let work = |(id, serving)| (id, Work { serving, is_leader: true, ..Work::default() });
    let regions = loads.into_iter().filter(|(_, load)| *load > 0).map(work).collect();
    let work = CoreWork { regions, elapsed: Duration::from_secs(1), ..CoreWork::default() };
    let busy = Duration::from_millis(10 * work.units());
    CoreWork { busy, processor: busy, working: busy, ..work }
}

/// The borders of the first split in a minute. Each core has one region with a load in percent;
/// the first gets 200 numbered calls a second, and `change` alters its work.
fn split(
    percents: &[u64],
    call: impl Fn(u64) -> Sample,
    change: impl Fn(&mut CoreWork, &mut SplitPolicy),
) -> Vec<String> {
    let (mut loads, mut splitter) = (LoadTracker::default(), Splitter::default());
    let whole = region(0, b"r");
    let found = (0..60).find_map(|round| {
        let of_cores = (0..).map(RegionId).zip(percents.iter().copied());
        let mut cores: Vec<_> = of_cores.map(|load| work([load])).collect();
        cores[0].samples.extend((0..200).map(|number| (whole.id, call(round * 200 + number))));
        let mut policy =
            SplitPolicy { splits_raw: true, split_load_us: 250_000, ..SplitPolicy::default() };
        change(&mut cores[0], &mut policy);
        loads.add_round(cores);
        splitter.plan(&loads, &policy, |_| Some(&whole)).pop()
    });
    found.unwrap_or_default().1.into_iter().map(|key| String::from_utf8(key).unwrap()).collect()
}

fn uniform(number: u64) -> Sample {
    Sample::of_key(format!("r{:02}/x", number * 37 % 100).into())
}

#[test]
fn a_busy_region_gets_a_part_for_each_core_with_headroom() {
    assert_eq!(split(&[90, 0], uniform, |_, _| ()), ["r5"]);
    assert_eq!(split(&[90, 0, 10, 0, 85], uniform, |_, _| ()), ["r2", "r5", "r7"]);
    assert_eq!(split(&[90], uniform, |_, policy| policy.is_overloaded = true).len(), 2);
    assert_eq!(split(&[20, 0], uniform, |work, _| work.busy *= 4), ["r5"], "a shared processor");
}

#[test]
fn a_busy_region_is_split_between_tenants() {
    let of_tenants = |count: u64| {
        move |number: u64| {
            let (tenant, row) = (number % count, number * 37 % 101);
            Sample::of_key(format!("r{}{tenant}/{row:03}", "p".repeat(200)).into())
        }
    };
    let ends = |borders: Vec<String>| -> Vec<String> {
        borders.iter().map(|border| border[201..].to_owned()).collect()
    };
    assert_eq!(ends(split(&[90, 0], of_tenants(3), |_, _| ())).concat().len(), 1);
    assert_eq!(ends(split(&[90, 0, 0, 0], of_tenants(4), |_, _| ())), ["1", "2", "3"]);
    let within_one = ends(split(&[90, 0, 0], of_tenants(2), |_, _| ()));
    assert!(within_one.len() == 2 && within_one.contains(&"1".into()), "{within_one:?}");
}

#[test]
fn no_split_is_made_that_would_not_help() {
    for percents in [&[30, 0][..], &[90], &[90, 80]] {
        assert!(split(percents, uniform, |_, _| ()).is_empty(), "{percents:?}");
    }
    let hot_key = |number| uniform(if number % 7 == 0 { number } else { 0 });
    let ascending = |number| Sample::of_key(format!("r{number:06}").into());
    let long_scans = |number| Sample::of_scan(uniform(number).key, b"r".to_vec());
    for (index, call) in [hot_key, ascending, long_scans].into_iter().enumerate() {
        assert!(split(&[90, 0], call, |_, _| ()).is_empty(), "load {index}");
    }
}

#[test]
fn a_border_avoids_scans_atomic_batches_and_ranges_that_forbid_it() {
    let to_end = |number| Sample::of_scan(uniform(number).key, b"rz".to_vec());
    assert_eq!(split(&[90, 0], to_end, |_, _| ()), ["r25"]);
    let beside = |first: &str, last: &str| {
        let batch = (RegionId(0), AtomicBatches::new(first.into(), last.into()));
        split(&[90, 0], uniform, |work, _| work.batches.push(batch.clone()))
    };
    assert_eq!(beside("r50/a", "r50/z"), ["r5"]);
    assert_eq!(beside("r20", "r60"), ["r7"]);
    assert_eq!(beside("r20", "r75"), ["r76"]);
    assert_eq!(beside("r00", "r99"), [] as [String; 0]);
    assert_eq!(split(&[90, 0], uniform, |_, policy| policy.splits_raw = false), [] as [String; 0]);
    assert_eq!(
        split(&[90, 0], uniform, |_, it| it.unsplit.push(("r".into(), vec![]))),
        [] as [String; 0]
    );
}

/// Regions that are numbered from 0, and their loads in percent.
#[derive(Default)]
struct Store {
    cores: u16,
    residents: Vec<Resident>,
    percents: Vec<u64>,
    loads: LoadTracker,
    balancer: CoreBalancer,
}

impl Store {
    /// Each region has a core, a load and bytes.
    fn new(cores: u16, regions: impl IntoIterator<Item = (u16, u64, u64)>) -> Self {
        let resident = |(id, (core, percent, bytes))| {
            (Resident::new(&region(id, b"r"), CoreId(core), bytes, id % 3 == 0), percent)
        };
        let (residents, percents) = (0..).zip(regions).map(resident).unzip();
        Self {
            cores,
            residents,
            percents,
            loads: LoadTracker::new(cores.into()),
            ..Self::default()
        }
    }

    fn on(&self, core: u16) -> impl Iterator<Item = (&Resident, u64)> {
        self.residents.iter().zip(self.percents.clone()).filter(move |(it, _)| it.core.0 == core)
    }

    fn execute(&mut self, moves: &[Move]) {
        for next in moves {
            let resident = self.residents.iter_mut().find(|it| it.region == next.region).unwrap();
            assert_eq!(std::mem::replace(&mut resident.core, next.to), next.from);
        }
    }

    /// Returns the number of moves.
    fn run(&mut self, rounds: usize) -> usize {
        let mut count = 0;
        for _ in 0..rounds {
            let work = |core| work(self.on(core).map(|(it, percent)| (it.region, percent)));
            self.loads.add_round((0..self.cores).map(work).collect());
            if self.balancer.is_due(&self.loads, self.residents.len()) {
                let moves = self.balancer.plan(&mut self.loads, &self.residents);
                self.execute(&moves);
                count += moves.len();
            }
        }
        count
    }
}

#[test]
fn an_added_core_gets_data_and_not_only_empty_regions() {
    for bytes in [1000, 100 * MIB] {
        let mut store = Store::new(2, (0..20).map(|id| (0, 0, if id < 12 { 0 } else { bytes })));
        store.run(3);
        assert!(store.on(1).count() >= 9);
        assert_eq!(store.on(1).map(|(it, _)| it.bytes).sum::<u64>(), 4 * bytes);
    }
}

#[test]
fn the_system_region_moves_to_core_0_after_a_failed_move_too() {
    let mut store = Store::new(4, [(0, 0, 0)]);
    store.residents.push(Resident::new(&region(1, b""), CoreId(2), 0, true));
    store.percents.push(0);
    store.balancer.hold(&store.loads, RegionId::SYSTEM, 5);
    assert_eq!(store.run(3), 0);
    store.run(20);
    assert_eq!(store.residents[1].core, CoreId(0));
    assert_eq!(store.run(20), 0);
}

#[test]
fn a_thousand_regions_settle_quickly_and_then_cost_nothing() {
    let mut store = Store::new(4, (0..1000).map(|id| (0, 0, id % 7 * MIB)));
    assert!(store.run(10) <= 750);
    assert!((0..4).all(|core| store.on(core).count() > 200));
    assert_eq!(store.run(20), 0);
    assert!(!store.balancer.is_due(&store.loads, 1000));
}

#[test]
fn load_counts_before_data_and_a_held_region_stays() {
    let mut store =
        Store::new(2, [(0, 70, MIB), (0, 10, 0), (0, 10, MIB), (1, 0, 900 * MIB), (1, 0, 0)]);
    store.balancer.hold(&store.loads, RegionId(0), 1000);
    store.balancer.hold(&store.loads, RegionId(2), 30);
    let load = |store: &Store| store.on(0).map(|(_, percent)| percent).sum::<u64>();
    store.run(25);
    assert_eq!(load(&store), 80);
    store.run(25);
    assert_eq!(load(&store), 70);
}

#[test]
fn the_parts_of_transactional_splits_are_spread() {
    let mut store = Store::new(4, [(0, 0, 0)]);
    for id in 1..=12 {
        let parts = [region(id, b"x")];
        store.residents.push(Resident::new(&parts[0], CoreId(1), 0, true));
        store.percents.push(0);
        store.execute(&store.balancer.place(&store.loads, &store.residents, &parts));
    }
    assert_eq!([0, 1, 2, 3].map(|core| store.on(core).count()), [4, 3, 3, 3]);
}

#[test]
fn regions_that_are_spread_leave_no_heap_of_leaders_behind() {
    let mut store = Store::new(8, (0..64).map(|_| (0, 0, 0)));
    store.run(3);
    let leaders = (0..8).map(|core| store.on(core).filter(|(it, _)| it.is_leader).count());
    assert_eq!(leaders.max(), Some(3));
}

#[test]
fn followers_trade_places_to_be_on_the_cores_of_their_leaders() {
    let mut store = Store::new(8, (0..24).map(|id| (id % 8, 2, 100 * MIB)));
    for follower in &mut store.residents[8..] {
        follower.preferred = Some(CoreId((follower.core.0 + 3) % 8));
    }
    assert_eq!(store.run(30), 16);
    assert!(store.residents[8..].iter().all(|it| it.preferred == Some(it.core)));
}

#[test]
fn the_balance_counts_before_the_cores_of_leaders() {
    let mut store = Store::new(4, (0..12).map(|id| (id % 4, 2, 100 * MIB)));
    for follower in &mut store.residents {
        follower.preferred = Some(CoreId(0));
    }
    assert_eq!(store.run(30), 0);
}

#[test]
fn no_follower_moves_to_a_core_that_it_would_make_hot() {
    let mut store = Store::new(2, [(0, 25, 0), (1, 10, 0), (1, 2, 0)]);
    store.residents[1].preferred = Some(CoreId(0));
    store.run(30);
    assert_eq!((store.run(100), store.residents[1].core), (0, CoreId(1)));
}

#[test]
fn an_alignment_that_was_taken_back_is_not_repeated_soon() {
    let mut store = Store::new(2, [(0, 2, 0), (1, 2, 0), (1, 2, 0)]);
    store.residents[1].preferred = Some(CoreId(0));
    assert_eq!(store.run(30), 1);
    store.residents[1].core = CoreId(1);
    assert_eq!([store.run(500), store.run(200)], [0, 1]);
}

proptest! {
    #[test]
    fn moves_come_to_an_end(
        regions in prop::collection::vec((0..4_u16, 0..40_u64, 0..60_u64), 1..30),
        preferred in prop::collection::vec(prop::option::of(0..6_u16), 0..30),
    ) {
        let sparse = |(core, load, size): (u16, u64, u64)| {
            (core, load.saturating_sub(20), size.saturating_sub(20).pow(2) * MIB)
        };
        let mut store = Store::new(5, regions.into_iter().map(sparse));
        for (resident, core) in store.residents.iter_mut().zip(preferred) {
            resident.preferred = core.map(CoreId);
        }
        store.run(200);
        prop_assert_eq!(store.run(60), 0);
    }
}
