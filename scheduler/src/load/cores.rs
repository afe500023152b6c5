//! The rule that decides which core of a store has each region.
//!
//! Cores are evened out by four measures, in this order: load, data, the number of regions, and
//! having a leader. A move narrows the gap between two cores, and never makes an earlier measure
//! uneven. So moves come to an end. When all are even, followers are [`aligned`](alignment).
//!
//! The system region belongs on core 0, where the scheduler runs. It takes no part in the balance.

mod alignment;

use super::CORE_US;
use super::tracker::LoadTracker;
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::{CoreId, Region, RegionId};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A core that is less busy than this gives no region away because of load.
const BUSY_FROM_US: u64 = 300_000;
/// Differences of load below this mean nothing.
const LOAD_NOISE_US: u64 = 20_000;
/// The same for data.
const BYTES_NOISE: u64 = 1 << 20;
/// A region that makes up less than one part in so many of a gap does not count for it.
const NEGLIGIBLE: u64 = 10_000;
/// Moves of one plan at most, and the regions that it looks at for them.
const MOVES_MAX: usize = 128;
const LOOKS_MAX: usize = 200_000;
/// Rounds for which a region stays after a move because of load.
const COOLDOWN_ROUNDS: u64 = 8;
/// Rounds before an alignment is repeated. Loads vary, so the balance may have taken it back.
const REALIGN_ROUNDS: u64 = 600;
/// Rounds between two plans while sizes and leaders may be changing.
const REVIEW_ROUNDS: u64 = 5;

/// A replica on one of the store's cores.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Resident {
    /// Its region.
    pub region: RegionId,
    /// Its core.
    pub core: CoreId,
    /// The size of its data.
    pub bytes: u64,
    /// Whether it leads the region.
    pub is_leader: bool,
    /// `None` for the system region and for a replica without data yet, which no measure moves.
    zone: Option<u8>,
    /// The number of its leader's core, if it follows a store with as many cores.
    pub preferred: Option<CoreId>,
}

impl Resident {
    /// A replica of a region.
    pub fn new(region: &Region, core: CoreId, bytes: u64, is_leader: bool) -> Self {
        let zone = region.start.first().copied();
        Self { region: region.id, core, bytes, is_leader, zone, preferred: None }
    }
}

/// A region that should change cores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Move {
    /// The region.
    pub region: RegionId,
    /// The core that has it.
    pub from: CoreId,
    /// The core that should have it.
    pub to: CoreId,
}

/// Decides the cores of a store's regions. Its time is the rounds of a [`LoadTracker`].
#[derive(Clone, Debug, Default)]
pub struct CoreBalancer {
    /// The round until which a region stays where it is.
    held: BTreeMap<RegionId, u64>,
    /// The round until which a region is not aligned with this core again.
    aligned: BTreeMap<(RegionId, CoreId), u64>,
    /// For each measure, the round since which it has called for a move.
    uneven_since: [Option<u64>; 4],
    /// The round of the last plan and its number of regions, if it found nothing to do.
    settled: Option<(u64, usize)>,
}

impl CoreBalancer {
    /// Leaves a region on its core for at least so many rounds.
    pub fn hold(&mut self, loads: &LoadTracker, region: RegionId, rounds: u64) {
        let until = self.held.entry(region).or_default();
        *until = loads.round.saturating_add(rounds).max(*until);
    }

    /// Whether a plan might find a move. An idle store whose cores are even needs none.
    pub fn is_due(&self, loads: &LoadTracker, regions: usize) -> bool {
        let Some((round, counted)) = self.settled else { return true };
        let sums = loads.loads_of_cores();
        let is_hot =
            |core| loads.busy_us(core) >= BUSY_FROM_US && loads.tolerance().stands_out(&sums, core);
        counted != regions
            || (loads.worked >= round && loads.round >= round + REVIEW_ROUNDS)
            || self.held.values().any(|until| *until <= loads.round)
            || (0..).map(CoreId).take(sums.len()).any(is_hot)
    }

    /// The next moves, each of another region. `residents` are all replicas of the store.
    pub fn plan(&mut self, loads: &mut LoadTracker, residents: &[Resident]) -> Vec<Move> {
        self.held.retain(|_, until| *until > loads.round);
        if let Some(home) = self.system_region_home(residents) {
            self.settled = None;
            return vec![home];
        }
        let (mut layout, mut moves) = (self.layout(loads, residents), Vec::new());
        let moves_max = (LOOKS_MAX / residents.len().max(1)).clamp(1, MOVES_MAX);
        let mut moves_load = false;
        for measure in Measure::ALL {
            let since = &mut self.uneven_since[measure as usize];
            *since = layout.next(measure, false).map(|_| since.unwrap_or(loads.round));
            if since.is_none_or(|since| loads.round < since + measure.patience()) {
                continue;
            }
            while moves.len() < moves_max
                && let Some((from, index, to)) = layout.next(measure, true)
            {
                let item = layout.take(from, index);
                moves.extend(layout.put(item, to));
                if measure == Measure::Load {
                    self.hold(loads, item.resident.region, COOLDOWN_ROUNDS);
                    moves_load = true;
                }
            }
        }
        let is_even = self.uneven_since.iter().all(Option::is_none);
        if is_even {
            self.aligned.retain(|_, until| *until > loads.round);
            for Item { resident, .. } in layout.items.iter_mut().flatten() {
                resident.preferred.take_if(|to| self.aligned.contains_key(&(resident.region, *to)));
            }
            moves = alignment::plan(layout, moves_max, LOOKS_MAX / residents.len().max(1));
            let until = loads.round + REALIGN_ROUNDS;
            self.aligned.extend(moves.iter().map(|it| ((it.region, it.to), until)));
        }
        if moves_load {
            loads.begin_settling();
        }
        self.settled = (is_even && moves.is_empty()).then_some((loads.round, residents.len()));
        moves
    }

    /// The moves for the `parts` of a split. A part with load goes to the core with the least. The
    /// others will get their zone's load, so they go where that zone has the fewest regions.
    pub fn place(
        &self,
        loads: &LoadTracker,
        residents: &[Resident],
        parts: &[Region],
    ) -> Vec<Move> {
        let mut layout = self.layout(loads, residents);
        let mut new = Vec::new();
        for core in 0..layout.items.len() {
            for index in (0..layout.items[core].len()).rev() {
                let item = &layout.items[core][index];
                if item.may_move && parts.iter().any(|part| part.id == item.resident.region) {
                    new.push(layout.take(core, index));
                }
            }
        }
        new.cold_sort_by_key(|item| (Reverse(item.load_us / LOAD_NOISE_US), item.resident.region));
        let mut in_zones: BTreeMap<_, u64> = BTreeMap::new();
        for Item { resident, .. } in layout.items.iter().flatten() {
            *in_zones.entry((usize::from(resident.core.0), resident.zone)).or_default() += 1;
        }
        let place = |item: Item| {
            let Resident { core: home, zone, .. } = item.resident;
            let [load, bytes, regions, _] = &layout.sums;
            let to = (0..load.len()).min_by_key(|&core| {
                let load = (item.load_us >= LOAD_NOISE_US).then(|| load[core] / LOAD_NOISE_US);
                let is_move = core != usize::from(home.0);
                (load, in_zones.get(&(core, zone)), is_move, regions[core], bytes[core])
            })?;
            *in_zones.entry((to, zone)).or_default() += 1;
            layout.put(item, to)
        };
        new.into_iter().filter_map(place).collect()
    }

    /// The move to core 0 of a system region that an earlier release has put on another core.
    fn system_region_home(&self, residents: &[Resident]) -> Option<Move> {
        let is_system = |it: &&Resident| it.region == RegionId::SYSTEM && it.zone.is_none();
        let Resident { region, core: from, .. } = *residents.iter().find(is_system)?;
        let to = CoreId(0);
        (from != to && !self.held.contains_key(&region)).then_some(Move { region, from, to })
    }

    fn layout<'a>(&self, loads: &'a LoadTracker, residents: &[Resident]) -> Layout<'a> {
        let cores = loads.cores.len();
        let sums = std::array::from_fn(|_| vec![0; cores]);
        let busy_us = (0..).map(CoreId).take(cores).map(|core| loads.busy_us(core)).collect();
        let mut layout = Layout { loads, items: vec![Vec::new(); cores], sums, busy_us };
        for &resident in residents.iter().filter(|it| usize::from(it.core.0) < cores) {
            let replica = loads.replicas.get(&resident.region);
            let load_us = replica.map_or(0, |replica| replica.load().processor_us);
            let may_move = resident.zone.is_some() && !self.held.contains_key(&resident.region);
            layout.put(Item { resident, load_us, may_move }, resident.core.0.into());
        }
        layout
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Measure {
    Load,
    Bytes,
    Regions,
    Leaders,
}

impl Measure {
    const ALL: [Self; 4] = [Self::Load, Self::Bytes, Self::Regions, Self::Leaders];

    /// Rounds for which cores stay uneven: a burst may end, and the scheduler may send a leader.
    fn patience(self) -> u64 {
        match self {
            Self::Load => 2,
            Self::Bytes | Self::Regions => 0,
            Self::Leaders => 8,
        }
    }

    fn is_uneven(self, more: u64, less: u64) -> bool {
        let gap = more.saturating_sub(less);
        match self {
            Self::Load => gap > LOAD_NOISE_US.max(more / 10),
            Self::Bytes => gap > BYTES_NOISE.max(more / 3),
            Self::Regions => gap > less / 4 + 1,
            Self::Leaders => more > 1 && less == 0,
        }
    }
}

#[derive(Clone, Copy)]
struct Item {
    resident: Resident,
    load_us: u64,
    may_move: bool,
}

impl Item {
    /// In the order of the measures.
    fn amounts(&self) -> [u64; 4] {
        [self.load_us, self.resident.bytes, 1, self.resident.is_leader.into()]
    }
}

/// The regions of each core after the planned moves.
struct Layout<'a> {
    loads: &'a LoadTracker,
    items: Vec<Vec<Item>>,
    /// By measure and core.
    sums: [Vec<u64>; 4],
    /// How busy each core is, and would be with the followers that are aligned.
    busy_us: Vec<u64>,
}

impl Layout<'_> {
    fn take(&mut self, core: usize, index: usize) -> Item {
        let item = self.items[core].swap_remove(index);
        self.sums.iter_mut().zip(item.amounts()).for_each(|(sums, amount)| sums[core] -= amount);
        Item { may_move: false, ..item }
    }

    /// Returns the move, unless the region is on that core now.
    fn put(&mut self, item: Item, core: usize) -> Option<Move> {
        self.items[core].push(item);
        self.sums.iter_mut().zip(item.amounts()).for_each(|(sums, amount)| sums[core] += amount);
        let (from, to) = (item.resident.core, CoreId(core.try_into().ok()?));
        (from != to).then_some(Move { region: item.resident.region, from, to })
    }

    /// A core, the index of a region there, and its new core. Moves for load begin at a wide gap
    /// and go on to a narrow one, so that the usual variation starts none.
    fn next(&self, measure: Measure, has_begun: bool) -> Option<(usize, usize, usize)> {
        let sums = &self.sums[measure as usize];
        let mut cores: Vec<_> = (0..sums.len()).zip((0..).map(CoreId)).collect();
        cores.cold_sort_by_key(|(core, _)| sums[*core]);
        let (to, _) = *cores.first()?;
        let may_give = |(from, id): &(usize, CoreId)| {
            let is_hot = || {
                self.busy_us[*from] >= BUSY_FROM_US
                    && (has_begun || self.loads.tolerance().stands_out(sums, *id))
            };
            measure.is_uneven(sums[*from], sums[to]) && (measure != Measure::Load || is_hot())
        };
        let mut givers = cores.into_iter().rev().filter(may_give);
        givers.find_map(|(from, _)| Some((from, self.best(measure, from, to, has_begun)?, to)))
    }

    /// The region that evens two cores out best.
    fn best(&self, measure: Measure, from: usize, to: usize, has_begun: bool) -> Option<usize> {
        let gaps = self.sums.each_ref().map(|sums| sums[from].saturating_sub(sums[to]));
        let least = self.sums.each_ref().map(|sums| sums.iter().copied().min().unwrap_or(0));
        let (own, gap) = (measure as usize, gaps[measure as usize]);
        let amount_max = gap * if has_begun { 80 } else { self.loads.tolerance().of_gap } / 100;
        // Between busy cores, only load decides about a region that has any.
        let is_busy =
            [from, to].iter().any(|core| self.sums[Measure::Load as usize][*core] >= BUSY_FROM_US);
        let upsets = |item: &Item, earlier: Measure| {
            let (sums, amount) = (&self.sums[earlier as usize], item.amounts()[earlier as usize]);
            let (more, less) = (sums[to] + amount, sums[from] - amount);
            let less = less.min(least[earlier as usize]);
            let is_worse = amount > gaps[earlier as usize] && amount > (more - less) / NEGLIGIBLE;
            is_worse && earlier.is_uneven(more, less)
        };
        let has_one_leader = self.sums[Measure::Leaders as usize][from] == 1;
        let helps = |(_, item): &(usize, &Item)| {
            item.may_move
                && (measure == Measure::Load || !is_busy || item.load_us <= CORE_US / NEGLIGIBLE)
                && (gap / NEGLIGIBLE + 1..=amount_max).contains(&item.amounts()[own])
                && !Measure::ALL[..own.min(2)].iter().any(|earlier| upsets(item, *earlier))
                && !(measure == Measure::Regions && item.resident.is_leader && has_one_leader)
        };
        // Regions that count alike should each carry their share of the difference in data.
        let bytes = gaps[Measure::Bytes as usize] / gap;
        let misfit = |(_, item): &(usize, &Item)| {
            let Resident { region, bytes: size, is_leader, .. } = item.resident;
            (
                item.amounts()[own].abs_diff(gap / 2),
                size < bytes / 2,
                size.abs_diff(bytes),
                // Leaders that stayed together would leave their followers no headroom to align.
                is_leader != (gaps[Measure::Leaders as usize] > 1),
                region,
            )
        };
        self.items[from].iter().enumerate().filter(helps).min_by_key(misfit).map(|(index, _)| index)
    }
}
