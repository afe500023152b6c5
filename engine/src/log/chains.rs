//! Finds the groups of a damaged segment, and tells them from the bytes of values.
//!
//! A value can contain a whole log, and its groups have valid checksums. So a group counts only by
//! its position. A *chain* is a sequence of adjacent groups with consecutive numbers. No value can
//! begin at the front of a segment, so the chain there is the log's own. [`select()`] judges the
//! chains behind damage, and [`records`] finds the borders within a damaged group.
//!
//! The epoch serves as a salt: each start raises it by a random number, so no other log has it.
//! Releases before 0.6.0 counted their epochs from 1.

pub(super) mod records;
mod select;
#[cfg(test)]
pub(super) mod tests;

pub(super) use select::{KnownHeaders, Selection, select};

use super::format::{BLOCK, GROUP_MAGIC, GroupHeader, SegmentHeader, group_bytes};
use records::RecordWalk;

/// The least step from one epoch to the next. The epochs last for two billion starts.
const EPOCH_STEP_MIN: u64 = 1 << 32;
/// How often the bytes of a file are checksummed in vain at most. Values can look like many long
/// groups or records, and a search must not take quadratic time.
pub(super) const CHECKS_MAX: usize = 16;

/// The fields that say which group a header belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct GroupId {
    pub(super) epoch: u64,
    pub(super) segment: u64,
    pub(super) number: u64,
}

/// Adjacent groups with consecutive numbers.
#[derive(Clone, Debug)]
pub(super) struct Chain {
    pub(super) first: GroupId,
    /// The offset of each group. A damaged group is among them if the next one confirms its length.
    pub(super) offsets: Vec<usize>,
    /// Where the next group would begin.
    pub(super) end: usize,
    /// How far that next group reaches by what is left of it.
    claimed_end: usize,
    /// Whether the block before the chain is a segment's header, as in a stored copy of a log.
    follows_header: bool,
}

struct ChainFinder<'a> {
    bytes: &'a [u8],
    /// The bytes that may still be checksummed in vain.
    budget: usize,
}

/// The epoch that a start begins after `last`.
pub(super) fn next_epoch(last: u64) -> u64 {
    last.saturating_add(EPOCH_STEP_MIN + pinion_runtime::random_u64() % EPOCH_STEP_MIN)
}

/// Whether an epoch was chosen at random.
pub(super) fn is_salted(epoch: u64) -> bool {
    epoch >= EPOCH_STEP_MIN
}

/// All chains in a segment's bytes, whichever log has written them. `due` is the group that belongs
/// at the start of `bytes`. Its chain is the first one, even if it has no group.
pub(super) fn find(bytes: &[u8], due: Option<GroupId>) -> Vec<Chain> {
    let mut finder = ChainFinder { bytes, budget: bytes.len().saturating_mul(CHECKS_MAX) };
    let mut chains: Vec<_> = due.map(|id| finder.chain(0, id)).into_iter().collect();
    let mut offset = chains.first().map_or(0, |front| front.end);
    while let Some(rest @ [_, ..]) = bytes.get(offset..) {
        let chain = GroupId::at(rest).map(|id| finder.chain(offset, id));
        let chain = chain.filter(|chain| !chain.offsets.is_empty());
        offset = chain.as_ref().map_or(offset + BLOCK, |chain| chain.end);
        chains.extend(chain);
    }
    chains
}

impl GroupId {
    pub(super) fn of(header: &GroupHeader) -> Self {
        Self { epoch: header.epoch, segment: header.segment, number: header.number }
    }

    pub(super) fn first_of(segment: &SegmentHeader) -> Self {
        Self { epoch: segment.epoch, segment: segment.number, number: segment.first_group }
    }

    /// What the header at the start of `bytes` says, whether or not its group is sound.
    pub(super) fn at(bytes: &[u8]) -> Option<Self> {
        let header = GroupHeader::decode_unchecked(bytes)?;
        bytes.starts_with(GROUP_MAGIC).then(|| Self::of(&header))
    }

    /// The group that comes `count` groups later.
    pub(super) fn after(self, count: usize) -> Self {
        Self { number: self.number.saturating_add(count as u64), ..self }
    }
}

impl Chain {
    pub(super) fn start(&self) -> usize {
        self.offsets.first().copied().unwrap_or(self.end)
    }

    /// The group that would continue the chain.
    pub(super) fn next(&self) -> GroupId {
        self.first.after(self.offsets.len())
    }
}

impl ChainFinder<'_> {
    fn chain(&mut self, start: usize, first: GroupId) -> Chain {
        let before = start.checked_sub(BLOCK).and_then(|offset| self.bytes.get(offset..));
        let follows_header = before.is_some_and(|block| SegmentHeader::decode(block).is_ok());
        let mut chain =
            Chain { first, offsets: Vec::new(), end: start, claimed_end: start, follows_header };
        loop {
            let (len, is_confirmed) = self.group_len(chain.end, chain.next());
            chain.claimed_end = chain.end + len;
            if !is_confirmed {
                return chain;
            }
            chain.offsets.push(chain.end);
            chain.end += len;
        }
    }

    /// The bytes that a group takes at an offset, and whether its checksum or the header of the
    /// next group confirms that.
    fn group_len(&mut self, offset: usize, id: GroupId) -> (usize, bool) {
        let mut bytes = self.bytes.get(offset..).unwrap_or_default();
        if self.budget == 0 {
            bytes = before_next_group(bytes);
        }
        let header =
            GroupHeader::decode_unchecked(bytes).filter(|_| GroupId::at(bytes) == Some(id));
        let claimed = header.map(|header| group_bytes(header.body_len as usize));
        if let Some(len) = claimed.filter(|_| GroupHeader::decode(bytes).is_some()) {
            return (len, true);
        }
        let walk = RecordWalk::new(bytes);
        let checked = claimed.unwrap_or(0).max(walk.end()).min(bytes.len());
        self.budget = self.budget.saturating_sub(checked);
        let claimed = claimed.filter(|_| walk.fits_header(bytes));
        let has_all = header.is_some_and(|header| walk.count() == header.records as usize)
            || (claimed.is_none() && walk.is_proven());
        let walked = (has_all && walk.is_padded(bytes)).then(|| walk.end().next_multiple_of(BLOCK));
        let leads_on = |len: &usize| bytes.get(*len..).and_then(GroupId::at) == Some(id.after(1));
        if let Some(len) = claimed.into_iter().chain(walked).find(leads_on) {
            return (len, true);
        }
        (walked.or(claimed).unwrap_or(walk.proven_end().next_multiple_of(BLOCK)), false)
    }
}

/// The bytes before the next block that begins like a group.
pub(super) fn before_next_group(bytes: &[u8]) -> &[u8] {
    let later = bytes.chunks(BLOCK).skip(1).position(|block| block.starts_with(GROUP_MAGIC));
    later.and_then(|blocks| bytes.get(..(blocks + 1) * BLOCK)).unwrap_or(bytes)
}
