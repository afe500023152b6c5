//! The rules that spread a store's regions over its cores. The scheduler knows whole stores only.

use pinion_types::{CoreId, RegionId};

/// The regions of one core. The system region is never named here, so it never moves.
#[derive(Clone, Debug, Default)]
pub(crate) struct CoreLoad {
    /// The number of peers that count.
    pub(crate) peers: usize,
    /// A region that a split has just made.
    pub(crate) new: Option<RegionId>,
    /// The smallest region that can move without an election, with its bytes.
    pub(crate) smallest: Option<(u64, RegionId)>,
    /// The number of regions that the core leads.
    pub(crate) led: usize,
    /// The smallest of them, with its bytes.
    pub(crate) smallest_led: Option<(u64, RegionId)>,
    /// Whether the core leads nothing, and could.
    pub(crate) wants_leader: bool,
}

/// A region that should change cores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Move {
    pub(crate) from: CoreId,
    pub(crate) to: CoreId,
    pub(crate) region: RegionId,
    /// Whether the region moves so that the other core leads it.
    pub(crate) is_led: bool,
}

/// Returns the next move, by the first rule that applies:
/// 1. A new region goes to the emptiest core.
/// 2. The fullest core gives a region to the emptiest, if it has a quarter more.
/// 3. A core that leads several regions gives one to a core that leads none.
pub(crate) fn next_move(cores: &[CoreLoad]) -> Option<Move> {
    let cores = || (0..).map(CoreId).zip(cores);
    let (to, few) = cores().min_by_key(|(_, load)| load.peers)?;
    for (from, load) in cores() {
        if let Some(region) = load.new {
            return (few.peers < load.peers).then_some(Move { from, to, region, is_led: false });
        }
    }
    let (from, many) = cores().max_by_key(|(_, load)| load.peers)?;
    if let Some((_, region)) = many.smallest
        && many.peers > few.peers + few.peers / 4 + 1
    {
        return Some(Move { from, to, region, is_led: false });
    }
    let (to, _) = cores().find(|(_, load)| load.wants_leader)?;
    let (from, many) = cores().max_by_key(|(_, load)| load.led)?;
    let (_, region) = many.smallest_led.filter(|_| many.led > 1)?;
    Some(Move { from, to, region, is_led: true })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The next move between cores with so many peers.
    fn next(cores: &[usize]) -> Option<(u16, u16)> {
        let load = |(core, peers): (u64, &usize)| CoreLoad {
            peers: *peers,
            smallest: Some((1, RegionId(core))),
            ..CoreLoad::default()
        };
        let cores: Vec<_> = (0..).zip(cores).map(load).collect();
        let Move { from, to, region, .. } = next_move(&cores)?;
        assert_eq!(region.0, u64::from(from.0));
        Some((from.0, to.0))
    }

    #[test]
    fn the_fullest_core_gives_to_the_emptiest() {
        assert_eq!(next(&[7]), None);
        assert_eq!(next(&[2, 0]), Some((0, 1)));
        assert_eq!(next(&[1, 0]), None);
        assert_eq!(next(&[20, 26, 25]), None);
        assert_eq!(next(&[20, 25, 27]), Some((2, 0)));
    }

    #[test]
    fn a_new_region_moves_before_a_leader_does() {
        let smallest_led = Some((1, RegionId(5)));
        let mut cores = [
            CoreLoad { peers: 3, led: 2, smallest_led, ..CoreLoad::default() },
            CoreLoad { peers: 2, wants_leader: true, ..CoreLoad::default() },
        ];
        let leader = Move { from: CoreId(0), to: CoreId(1), region: RegionId(5), is_led: true };
        assert_eq!(next_move(&cores), Some(leader));
        cores[0].new = Some(RegionId(9));
        assert_eq!(next_move(&cores), Some(Move { region: RegionId(9), is_led: false, ..leader }));
    }
}
