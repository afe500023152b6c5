//! What happens to a cluster, and what must hold then.

use crate::cluster::{Cluster, RATE_BYTES_PER_S, id};
use crate::cores::Cores;
use crate::stopwatch::{end_of, longest, processor_time};
use clap::ValueEnum;
use pinion_scheduler::Settings;
use pinion_scheduler::view::{StoreOverview, StoreState};
use std::fmt::Write as _;
use std::time::Duration;

const ZONES: usize = 3;
const MINUTE: Duration = Duration::from_mins(1);
const DAY: Duration = Duration::from_hours(24);
/// Half of a store's 16 slots are for balance.
const BALANCE_SLOTS: u64 = 8;
/// How often the same takeover is measured.
const TAKEOVERS: usize = 5;

/// What happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    // It is first because memory that other scenarios have freed would hide what it needs.
    /// Another store becomes the scheduler
    Takeover,
    /// Nothing, for a day
    Quiet,
    /// A tenth more stores join
    Grow,
    /// A rack of three stores is away for 20 minutes
    RackAway,
    /// A rack of three stores is lost
    RackLost,
    /// Two racks are lost, and regions have five voters
    TwoRacksLost,
    /// One store is drained
    Drain,
    /// A twentieth of the stores is drained at once
    DrainMany,
    /// A store is away for 5 s every 40 s, for a day
    Flap,
    /// Stores with disks of three sizes join
    Sizes,
    /// A zipfian load on one region needs all cores of all stores
    Zipfian,
}

impl Scenario {
    /// The numbers of stores and regions for which the scenario's bounds were set.
    pub fn stores_and_regions(self) -> (usize, usize) {
        match self {
            Self::Takeover | Self::Quiet => (1000, 1_000_000),
            // With many stores few regions lose two voters, so others can easily overtake them.
            Self::TwoRacksLost => (300, 15_000),
            Self::Zipfian => (3, 3),
            _ => (100, 30_000),
        }
    }
}

/// How large the cluster is.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// Stores; at least 9, or 3 for the zipfian load.
    pub stores: usize,
    /// Regions.
    pub regions: usize,
    /// What decides about everything that is random.
    pub seed: u64,
    /// For unit tests: an hour stands for a day, and processor time and memory are not judged.
    pub is_short: bool,
}

impl Size {
    fn day(self) -> Duration {
        if self.is_short { 60 * MINUTE } else { DAY }
    }
}

/// What has happened, and what of it was wrong.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Figures for people.
    pub text: String,
    /// Rules that did not hold.
    pub faults: Vec<String>,
}

impl Outcome {
    fn say(&mut self, text: &str) {
        let _ = writeln!(self.text, "  {text}");
    }

    fn demand(&mut self, holds: bool, what: &str) {
        let mark = if holds { "holds" } else { "FAILS" };
        self.say(&format!("{mark}: {what}"));
        if !holds {
            self.faults.push(what.to_owned());
        }
    }
}

/// Plays a scenario.
pub fn play(scenario: Scenario, size: Size) -> Outcome {
    let mut outcome = Outcome::default();
    let replicas = if scenario == Scenario::TwoRacksLost { 5 } else { 3 };
    let mut cluster = cluster_at_rest(size, replicas);
    let (_, operators) = begun(&cluster);
    cluster.stopwatch.is_on =
        !size.is_short && !matches!(scenario, Scenario::Quiet | Scenario::Flap);
    match scenario {
        Scenario::Quiet => quiet(&mut cluster, size, &mut outcome),
        Scenario::Takeover => takeover(&mut cluster, size, &mut outcome),
        Scenario::Grow => grow(&mut cluster, size, &[1], &mut outcome),
        Scenario::Sizes => grow(&mut cluster, size, &[1, 2, 4], &mut outcome),
        Scenario::RackAway => rack(&mut cluster, 20 * MINUTE, &mut outcome),
        Scenario::RackLost => rack(&mut cluster, DAY, &mut outcome),
        Scenario::TwoRacksLost => two_racks(&mut cluster, &mut outcome),
        Scenario::Drain => drain(&mut cluster, 1, &mut outcome),
        Scenario::DrainMany => drain(&mut cluster, (size.stores / 20).max(2), &mut outcome),
        Scenario::Zipfian => zipfian(&mut cluster, size, &mut outcome),
        Scenario::Flap => flap(&mut cluster, size, &mut outcome),
    }
    let moved = cluster.done.bytes_moved >> 30;
    let operators = cluster.view.operators_begun().saturating_sub(operators);
    outcome.say(&format!("{operators} operators, {moved} GiB moved"));
    let times = || cluster.stopwatch.stretches.iter().map(|stretch| stretch.took);
    if let Some(most) = times().max() {
        let all: Duration = times().sum();
        outcome.say(&format!("the scheduler took {all:.2?}, {most:.2?} at once at most"));
    }
    outcome
}

/// The zone and the rack of a store: three stores in a rack, and each rack in one zone.
fn location(store: usize) -> (usize, usize) {
    (store % ZONES, store % ZONES * 1000 + store / (3 * ZONES))
}

/// Regions of 64 to 256 MiB, spread evenly over stores that are 40 % full.
fn cluster_at_rest(size: Size, replicas: usize) -> Cluster {
    let mut cluster = Cluster::new(Settings { replicas, ..Settings::default() }, size.seed);
    let mut random = fastrand::Rng::with_seed(size.seed + 1);
    let data = (size.regions * replicas) as u64 * (160 << 20);
    let capacity = (data / size.stores as u64 * 10 / 4).max(100 << 30);
    for store in 0..size.stores {
        let (zone, rack) = location(store);
        cluster.add_store(zone, rack, capacity);
    }
    let (mut used, mut leads) = (vec![0; size.stores], vec![0; size.stores]);
    for region in 0..size.regions {
        let bytes = random.u64(64 << 20..256 << 20);
        let mut voters: Vec<usize> = (0..ZONES)
            .map(|zone| {
                let of_zone = size.stores / ZONES + usize::from(zone < size.stores % ZONES);
                let some = (0..6).map(|_| random.usize(..of_zone) * ZONES + zone);
                some.min_by_key(|store| used[*store]).unwrap_or(zone)
            })
            .collect();
        // Further voters go to the zones in turn, each to a rack of its own if there is one.
        for zone in (ZONES..replicas).map(|voter| (region + voter) % ZONES) {
            let free = (zone..size.stores).step_by(ZONES).filter(|store| *store != voters[zone]);
            let best =
                free.min_by_key(|store| (location(*store) == location(voters[zone]), used[*store]));
            voters.extend(best);
        }
        voters.sort_by_key(|store| leads[*store]);
        for store in &voters {
            used[*store] += bytes;
        }
        leads[voters[0]] += 1;
        cluster.add_region(bytes, &voters);
    }
    // All regions are told, and the last differences are evened out.
    cluster.run(Duration::from_secs(5));
    cluster.rest(2 * MINUTE, DAY);
    cluster.done = crate::cluster::Totals::default();
    cluster.done.last_change = cluster.now;
    cluster
}

fn begun(cluster: &Cluster) -> (Duration, u64) {
    (cluster.now, cluster.view.operators_begun())
}

fn quiet(cluster: &mut Cluster, size: Size, outcome: &mut Outcome) {
    let processor = processor_time();
    stays_quiet(cluster, size.day(), outcome);
    if !size.is_short {
        // This includes the simulated stores, so the scheduler alone takes less.
        let share = processor_time().saturating_sub(processor).div_duration_f64(size.day());
        outcome.demand(share < 0.01, &format!("under 1 % of a core ({:.3} %)", share * 100.0));
    }
}

fn stays_quiet(cluster: &mut Cluster, time: Duration, outcome: &mut Outcome) {
    let (_, operators) = begun(cluster);
    cluster.stopwatch.is_on = false;
    cluster.run(time);
    let planned = cluster.view.operators_begun() - operators;
    let hours = time.as_secs() / 3600;
    outcome.demand(planned == 0, &format!("no operator in {hours} h ({planned})"));
}

fn takeover(cluster: &mut Cluster, size: Size, outcome: &mut Outcome) {
    let (mut runs, mut times, mut bytes, mut planned) = (Vec::new(), Vec::new(), 0, 0);
    for run in 0..if size.is_short { 1 } else { TAKEOVERS } {
        let (memory, begin) = (resident_bytes(), cluster.now);
        // In the first run the last view keeps its memory, so that the new view cannot reuse it.
        let last = (run == 0).then_some(cluster.begin_anew());
        // The first use of a huge page takes milliseconds on a virtual machine. Each run begins at
        // another offset in such a page, so that these faults come in other stretches.
        let _offset = std::hint::black_box(vec![vec![1_u8; 1024]; run * 2048 / TAKEOVERS]);
        while !cluster.view.is_complete(cluster.now) {
            cluster.run(Duration::from_millis(100));
        }
        // Virtual time stands still while the scheduler works, but real heartbeats would wait.
        times.push(end_of(&cluster.stopwatch.stretches).max(cluster.now).saturating_sub(begin));
        if last.is_some() {
            bytes = resident_bytes().saturating_sub(memory) / size.regions as u64;
        }
        // The first plans examine all regions, and belong to the takeover.
        cluster.run((begin + MINUTE).saturating_sub(cluster.now));
        planned += cluster.view.operators_begun();
        runs.push(std::mem::take(&mut cluster.stopwatch.stretches));
    }
    outcome.say(&format!("complete after {times:.2?}"));
    times.sort_unstable();
    let took = times[times.len() / 2];
    let text = format!("complete within 5 s, in the median ({took:.2?})");
    outcome.demand(took <= Duration::from_secs(5), &text);
    outcome.demand(planned == 0, &format!("nothing is planned ({planned})"));
    if !size.is_short {
        let raw: Vec<Duration> = runs.chunks(1).map(longest).collect();
        outcome.say(&format!("the longest stretch of each run: {raw:.2?}"));
        let most = longest(&runs);
        let text = format!("no stretch over 1 ms, each at its best of {TAKEOVERS} ({most:.2?})");
        outcome.demand(most <= Duration::from_millis(1), &text);
        outcome.demand(bytes < 1000, &format!("under 1 KB a region ({bytes} bytes)"));
    }
}

/// A tenth more stores join, with disks of these sizes.
fn grow(cluster: &mut Cluster, size: Size, sizes: &[u64], outcome: &mut Outcome) {
    let (begin, _) = begun(cluster);
    let capacity = cluster.stores[0].status.capacity_bytes;
    let more = (size.stores / 10).max(1).next_multiple_of(sizes.len());
    for number in 0..more {
        let (zone, rack) = location(size.stores + number);
        cluster.add_store(zone, rack, capacity * sizes[number % sizes.len()]);
    }
    let least = least_bytes(cluster);
    cluster.rest(5 * MINUTE, DAY);
    let took = cluster.done.last_move.saturating_sub(begin);
    outcome.say(&format!("{more} stores; data moved for {took:.0?}"));
    moved_little(cluster, least, 120, outcome);
    is_even(cluster, outcome);
    if sizes.len() == 1 {
        let rate = more as u64 * BALANCE_SLOTS * RATE_BYTES_PER_S;
        let best = Duration::from_millis(least * 1000 / rate);
        let times = took.div_duration_f64(best);
        let text = format!("at most 1.3 times the least time of {best:.0?} ({times:.2})");
        outcome.demand(times <= 1.3, &text);
    } else {
        stays_quiet(cluster, size.day(), outcome);
    }
}

fn zone_of(store: &StoreOverview) -> usize {
    location(usize::try_from(store.store.0 - 1).unwrap_or(0)).0
}

/// The bytes that must move at least, for each zone by itself: each zone has a replica of all.
fn least_bytes(cluster: &Cluster) -> u64 {
    let of_zone = |zone: usize| {
        let stores: Vec<_> = cluster.view.stores().filter(|store| zone_of(store) == zone).collect();
        let bytes: u64 = stores.iter().map(|store| store.bytes).sum();
        let capacity = |store: &StoreOverview| {
            let index = usize::try_from(store.store.0 - 1).unwrap_or(0);
            cluster.stores[index].status.capacity_bytes
        };
        let whole: u64 = stores.iter().map(capacity).sum();
        let share = |store: &StoreOverview| {
            let share = u128::from(bytes) * u128::from(capacity(store)) / u128::from(whole.max(1));
            u64::try_from(share * 9 / 10).unwrap_or(u64::MAX)
        };
        stores.iter().map(|store| share(store).saturating_sub(store.bytes)).sum::<u64>()
    };
    (0..ZONES).map(of_zone).sum()
}

fn moved_little(cluster: &Cluster, least: u64, percent_max: u64, outcome: &mut Outcome) {
    let done = &cluster.done;
    let percent = (done.bytes_moved * 100).div_ceil(least.max(1));
    let text = format!("moved at most {percent_max} % of the least ({percent} %)");
    outcome.demand(percent <= percent_max, &text);
    let twice = done.moved_twice;
    outcome.demand(twice == 0, &format!("no replica moved twice ({twice})"));
}

/// How full a store is, in thousandths.
fn fullness(store: &StoreOverview) -> u64 {
    store.bytes * 1000 / store.status.capacity_bytes.max(1)
}

fn none_is_overfull(cluster: &Cluster, outcome: &mut Outcome) {
    let most = cluster.view.stores().map(|store| fullness(&store)).max().unwrap_or(0);
    outcome.demand(most < 850, &format!("no store over 85 % ({most} ‰)"));
}

fn is_even(cluster: &Cluster, outcome: &mut Outcome) {
    let serving = || {
        cluster.view.stores().filter(|store| {
            store.config.state == StoreState::Serving
                && store.condition != pinion_scheduler::view::Condition::Down
        })
    };
    none_is_overfull(cluster, outcome);
    // Each zone has a replica of everything, so no data moves from one to another.
    for zone in 0..ZONES {
        let full: Vec<u64> = serving()
            .filter(|store| zone_of(store) == zone)
            .map(|store| fullness(&store))
            .collect();
        let (least, most) = (full.iter().min(), full.iter().max());
        let (least, most) = (least.copied().unwrap_or(0), most.copied().unwrap_or(0));
        let text = format!("the stores of zone {zone} are equally full (from {least} to {most} ‰)");
        outcome.demand(least * 100 >= most * 80, &text);
    }
}

fn rack(cluster: &mut Cluster, away: Duration, outcome: &mut Outcome) {
    let lost = [0, ZONES, 2 * ZONES];
    let bytes: u64 = cluster
        .view
        .stores()
        .filter(|store| lost.iter().any(|index| id(*index) == store.store))
        .map(|store| store.bytes)
        .sum();
    for index in &lost {
        cluster.stop(*index);
    }
    if away < DAY {
        cluster.run(away);
        for index in &lost {
            cluster.start(*index);
        }
        cluster.rest(5 * MINUTE, DAY);
        let moved = cluster.done.bytes_moved >> 20;
        return outcome.demand(moved == 0, &format!("no data moves ({moved} MiB)"));
    }
    repair(cluster, outcome);
    moved_little(cluster, bytes, 120, outcome);
    is_even(cluster, outcome);
}

/// One lost rack takes at most one voter from a region, so all repairs are equally urgent. Two
/// racks take two voters from some regions, which need five voters to keep a quorum.
fn two_racks(cluster: &mut Cluster, outcome: &mut Outcome) {
    for index in [0, ZONES, 2 * ZONES] {
        cluster.stop(index);
        cluster.stop(index + 1);
    }
    let begin = repair(cluster, outcome);
    for (voters, (count, last)) in &cluster.done.repairs {
        let last = last.saturating_sub(begin);
        outcome.say(&format!("{count} repairs with {voters} voters; the last began at {last:.0?}"));
    }
    outcome.demand(cluster.done.repairs.len() > 1, "some repairs are more urgent than others");
    let early = cluster.done.repairs_out_of_order;
    let text = format!("each leader repairs fewest voters first ({early} repairs out of order)");
    outcome.demand(early == 0, &text);
    none_is_overfull(cluster, outcome);
}

/// Waits until the stopped stores are down and replaced. Returns when they were down.
fn repair(cluster: &mut Cluster, outcome: &mut Outcome) -> Duration {
    cluster.run(30 * MINUTE);
    let begin = cluster.now;
    cluster.rest(5 * MINUTE, DAY);
    let took = cluster.done.last_move.saturating_sub(begin);
    outcome.say(&format!("data moved for {took:.0?}, half an hour after the loss"));
    let defects = cluster.view.defects().count().max(cluster.regions_lacking_voters());
    outcome.demand(defects == 0, &format!("every region is whole ({defects} are not)"));
    begin
}

fn drain(cluster: &mut Cluster, count: usize, outcome: &mut Outcome) {
    let begin = cluster.now;
    let drained: Vec<usize> = (0..count).collect();
    let bytes: u64 = cluster.view.stores().take(count).map(|store| store.bytes).sum();
    for index in &drained {
        cluster.set_state(*index, StoreState::Draining);
    }
    let left = |cluster: &Cluster| -> (usize, usize) {
        let remaining = drained.iter().map(|index| cluster.view.remaining(id(*index)));
        remaining.fold((0, 0), |sum, there| (sum.0 + there.0, sum.1 + there.1))
    };
    let mut without_leaders = None;
    while left(cluster).0 > 0 && cluster.now < begin + DAY {
        cluster.run(Duration::from_secs(1));
        if left(cluster).1 == 0 {
            without_leaders.get_or_insert(cluster.now.saturating_sub(begin));
        }
    }
    outcome.say(&format!(
        "{count} stores: no leaders after {:?}, empty after {:?}",
        without_leaders.unwrap_or(DAY),
        cluster.now.saturating_sub(begin)
    ));
    let (regions, leaders) = left(cluster);
    outcome.demand(regions + leaders == 0, "the stores are empty");
    cluster.rest(5 * MINUTE, DAY);
    let moved = cluster.done.moved_to_draining;
    outcome.demand(moved == 0, &format!("no replica moves to a draining store ({moved})"));
    moved_little(cluster, bytes, 120, outcome);
}

fn flap(cluster: &mut Cluster, size: Size, outcome: &mut Outcome) {
    let (mut returns, mut had) = (0, true);
    for _ in 0..size.day().as_secs() / 40 {
        cluster.stop(0);
        cluster.run(Duration::from_secs(5));
        cluster.start(0);
        for _ in 0..35 {
            cluster.run(Duration::from_secs(1));
            let has = cluster.stores[0].led.len() > 3;
            returns += usize::from(has && !had);
            had = has;
        }
    }
    outcome.demand(returns <= 3, &format!("its leaders return at most 3 times ({returns})"));
    let moved = cluster.done.bytes_moved >> 20;
    outcome.demand(moved == 0, &format!("no data moves ({moved} MiB)"));
}

fn zipfian(cluster: &mut Cluster, size: Size, outcome: &mut Outcome) {
    let mut cores = Cores::new(cluster, size.seed);
    (0..60).for_each(|_| cores.run(cluster));
    let (highest, hot_keys) = cores.highest_load(cluster);
    let (splits, moves, regions) = (cores.splits, cores.moves, cluster.regions.len());
    outcome.say(&format!("{splits} splits into {regions} regions, {moves} moves between cores"));
    let what = format!("after 60 s no core has over twice the mean load ({highest:.2} times)");
    outcome.demand(highest <= 2.0, &format!("{what}, {hot_keys} hot keys aside"));
    let operators = cluster.view.operators_begun();
    (0..size.day().as_secs() / 24).for_each(|_| cores.run(cluster));
    outcome.say(&format!("the last split or move was after {} s", cores.last_change));
    let (splits, moves) = (cores.splits - splits, cores.moves - moves);
    let operators = cluster.view.operators_begun() - operators;
    let what = format!("{splits} splits, {moves} moves, {operators} operators");
    outcome
        .demand(splits + moves + operators == 0, &format!("then an hour moves nothing ({what})"));
}

/// Memory that this process has, in bytes.
fn resident_bytes() -> u64 {
    #[expect(clippy::disallowed_methods, reason = "a tool reads what the kernel says of it")]
    let status = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages = status.split(' ').nth(1).and_then(|pages| pages.parse::<u64>().ok());
    pages.unwrap_or_default() * 4096
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_scenario_holds_with_few_stores() {
        for scenario in Scenario::value_variants() {
            let (stores, regions) = scenario.stores_and_regions().min((18, 900));
            let outcome = play(*scenario, Size { stores, regions, seed: 1, is_short: true });
            assert!(outcome.faults.is_empty(), "{scenario:?}\n{}", outcome.text);
        }
    }
}
