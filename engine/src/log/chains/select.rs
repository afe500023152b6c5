//! Decides which chains behind damage are a segment's own.
//!
//! 1. A chain needs the segment's number and epoch, and its numbers must fit between those of its
//!    neighbours. Each group that is missing in between takes at least a block.
//! 2. Of two chains that contradict each other, the later one counts. The log goes on behind the
//!    group that has a value, with the numbers that a chain within the value would need.
//! 3. A chain within a group whose length is still known is a part of that group.
//! 4. If the epoch is no salt, a chain between two holes needs a proof. If it were in a value, the
//!    log's own groups of its numbers would be in the holes. So it counts if they have no space for
//!    these. The last chain is a guess unless the next segment continues it.

use super::{Chain, GroupId, is_salted};
use crate::log::format::BLOCK;
use std::ops::{Range, RangeInclusive};

/// What the headers of a log say of a segment.
pub(in crate::log) struct KnownHeaders<'a> {
    pub(in crate::log) segment: u64,
    /// The epochs that the segment can have. `None` if it was never begun.
    pub(in crate::log) epochs: Option<RangeInclusive<u64>>,
    /// The first group of the next segment.
    pub(in crate::log) later: Option<GroupId>,
    /// The groups at which earlier starts have gone on behind a gap.
    pub(in crate::log) resumed: &'a [u64],
}

/// The chains of a segment.
#[derive(Default)]
pub(in crate::log) struct Selection {
    /// Its own chains, in the order of their offsets.
    pub(in crate::log) chains: Vec<Chain>,
    /// Whether the last of them may be a part of a value after all.
    pub(in crate::log) is_last_guessed: bool,
    /// Whether a chain behind them was refused, although it has later numbers.
    pub(in crate::log) has_refused_end: bool,
}

/// The end of the segment's first chain, and the group that must follow it.
#[derive(Clone, Copy)]
struct ChainBreak {
    start: usize,
    due: Option<u64>,
}

/// Selects among the chains that [`find`](super::find) has found in `len` bytes.
pub(in crate::log) fn select(found: &[Chain], len: usize, known: &KnownHeaders<'_>) -> Selection {
    let front = found.first().filter(|it| it.start() == 0 && it.first.segment == known.segment);
    let Some((epoch, is_salt)) = known.epoch(front, found) else { return Selection::default() };
    let hole =
        ChainBreak { start: front.map_or(0, |it| it.end), due: front.map(|it| it.next().number) };
    let claimed_end = front.map_or(0, |front| front.claimed_end);
    let mut behind = found.iter().skip(usize::from(front.is_some())).collect::<Vec<_>>();
    behind.retain(|chain| {
        let is_ours = (chain.first.epoch, chain.first.segment) == (epoch, known.segment);
        is_ours && known.epochs.is_some() && chain.start() >= claimed_end
    });
    let fitting: Vec<_> = behind.iter().filter_map(|chain| known.fitting(chain, hole)).collect();
    let mut chains = consistent(&fitting);
    if !is_salt {
        known.keep_proven(&mut chains, hole, len);
    }
    let is_last_guessed = !is_salt && chains.last().is_some_and(|it| !known.confirms(it));
    chains.splice(..0, front.cloned());
    let is_beyond = |chain: &&Chain| {
        chains.last().is_none_or(|last| {
            chain.start() >= last.end && chain.next().number > last.next().number
        })
    };
    let has_refused_end = behind.iter().any(is_beyond);
    Selection { chains, is_last_guessed, has_refused_end }
}

impl KnownHeaders<'_> {
    /// The segment's epoch, and whether no other log can have it.
    fn epoch(&self, front: Option<&Chain>, found: &[Chain]) -> Option<(u64, bool)> {
        if let Some(front) = front {
            return Some((front.first.epoch, is_salted(front.first.epoch)));
        }
        let epochs = self.epochs.as_ref()?;
        let is_salt = |epoch| is_salted(epoch) && [*epochs.start(), *epochs.end()].contains(&epoch);
        let possible = found
            .iter()
            .filter(|it| it.first.segment == self.segment && epochs.contains(&it.first.epoch));
        let best = possible.max_by_key(|it| (is_salt(it.first.epoch), self.confirms(it)))?;
        Some((best.first.epoch, is_salt(best.first.epoch)))
    }

    /// Whether the next segment continues a chain, or an earlier start has used it.
    fn confirms(&self, chain: &Chain) -> bool {
        let numbers = chain.first.number..chain.next().number;
        self.later.is_some_and(|later| later.number == numbers.end)
            || self.resumed.iter().any(|number| numbers.contains(number))
    }

    /// The part of a chain that can follow the front of the segment.
    fn fitting(&self, chain: &Chain, hole: ChainBreak) -> Option<Chain> {
        let is_copy = chain.follows_header || hole.due.is_some_and(|it| chain.first.number < it);
        if is_copy && !self.confirms(chain) {
            return None;
        }
        let mut chain = chain.clone();
        if let Some(due) = hole.due {
            // A value may end with a group that the log's next group seems to continue.
            let stored = due.saturating_add(1).saturating_sub(chain.first.number);
            let stored = usize::try_from(stored).ok().filter(|it| *it < chain.offsets.len())?;
            chain.offsets.drain(..stored);
            chain.first = chain.first.after(stored);
            if !has_space(hole.start..chain.start(), due..chain.first.number) {
                return None;
            }
        }
        // A start begins its segment before the groups that it cuts off.
        let fits = self.later.is_none_or(|later| {
            chain.first.number < later.number
                && (chain.next().number <= later.number || later.epoch > chain.first.epoch)
        });
        fits.then_some(chain)
    }

    /// Drops the chains between two holes that may be parts of values.
    fn keep_proven(&self, chains: &mut Vec<Chain>, mut hole: ChainBreak, len: usize) {
        // The blocks of the holes that the missing groups do not need.
        let mut spare = 0;
        let mut pass = |hole: ChainBreak, end: usize, number: u64| {
            let missing = hole.due.map_or(1, |due| number.saturating_sub(due));
            spare += blocks(&(hole.start..end)).saturating_sub(missing);
        };
        for chain in chains.iter() {
            pass(hole, chain.start(), chain.first.number);
            hole = ChainBreak { start: chain.end, due: Some(chain.next().number) };
        }
        let lost_end = self.later.filter(|later| hole.due < Some(later.number));
        if let Some(later) = lost_end {
            pass(hole, len, later.number);
        }
        let last = chains.pop_if(|_| lost_end.is_none());
        chains.retain(|chain| chain.offsets.len() as u64 > spare || self.confirms(chain));
        chains.extend(last);
    }
}

/// The chains that no later one contradicts, and that are not within a damaged group.
fn consistent(fitting: &[Chain]) -> Vec<Chain> {
    let mut chains: Vec<&Chain> = Vec::new();
    for chain in fitting.iter().rev() {
        let leads_to = |later: &&Chain| {
            has_space(chain.end..later.start(), chain.next().number..later.first.number)
        };
        if chains.last().is_none_or(leads_to) {
            chains.push(chain);
        }
    }
    // A stored log may be cut off within a group, so a chain that ends behind a claim refutes it.
    let is_within = |chain: &Chain| {
        fitting.iter().any(|other| other.end <= chain.start() && chain.end <= other.claimed_end)
    };
    chains.into_iter().rev().filter(|chain| !is_within(chain)).cloned().collect()
}

/// Whether a hole can have held exactly these groups.
fn has_space(hole: Range<usize>, groups: Range<u64>) -> bool {
    !groups.is_empty() && groups.end - groups.start <= blocks(&hole)
}

fn blocks(bytes: &Range<usize>) -> u64 {
    (bytes.len() / BLOCK) as u64
}
