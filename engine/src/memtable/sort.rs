//! Sorts entries of an arena in short steps, between which other tasks run.
//!
//! Each entry is represented by a *digit*: seven bytes of its key as a number, from where the keys
//! begin to differ. A long range of digits is partitioned at the middle of their values, and a
//! short one is sorted at once. Entries with equal digits get new ones from further on in their
//! keys, as in multikey quicksort. Versions of one key are ordered by their positions.
//!
//! Cost: 12 bytes for an entry. A digit takes part in at most 64 partitions, whatever the input.

use super::arena::{Arena, Position, WritePosition};
use super::node::compare;
use super::{prefix_at, work_of};
use crate::table::common_len;
use std::cmp::Reverse;
use std::ops::Range;

/// The [work](work_of) after which a step ends. That takes less than 100 microseconds.
const STEP_WORK: usize = 512;
/// So many digits are compared in the time of one unit of work.
const DIGITS_PER_WORK: usize = 8;
/// Entries that are sorted by their digits at once.
const SORTED_AT_ONCE_MAX: usize = 512;
/// Entries with equal digits that are sorted by their whole keys.
const COMPARED_MAX: usize = 6;
/// Bytes of a key in a digit.
const DIGIT_LEN: usize = 7;
/// How many entries ahead of its use an entry is prefetched.
pub(super) const AHEAD: usize = 16;

/// A sort that is under way or done.
pub(super) struct Sort {
    items: Vec<Item>,
    /// The end of the entries that have an item so far.
    collected: WritePosition,
    /// The ranges that are not in order yet. They do not overlap.
    jobs: Vec<SortJob>,
}

#[derive(Clone, Copy)]
#[repr(C, packed(4))]
struct Item {
    digit: u64,
    position: Position,
}

/// A pass over a range of items.
struct SortJob {
    range: Range<usize>,
    /// The items that the pass has still to visit.
    left: Range<usize>,
    /// Bytes that the keys of the range are known to share. Their digits begin there.
    depth: usize,
    pass: SortPass,
}

#[derive(Clone, Copy)]
enum SortPass {
    /// Finds the bytes that the keys share, and reads the digits behind them. The items before
    /// `stale` were read when the keys seemed to share more.
    Read { shared: usize, stale: usize },
    /// Reads those digits again.
    Reread,
    /// Gives the versions of one key their digits.
    Versions,
    /// Finds the lowest and the highest digit.
    Bounds { low: u64, high: u64 },
    /// Moves the digits up to `middle` before the item `border`.
    Partition { middle: u64, border: usize },
    /// Finds equal digits in a sorted range.
    Ties,
}

impl Sort {
    /// Begins to sort `count` entries from a position on. There must be at least one.
    pub(super) fn new(from: WritePosition, count: usize) -> Self {
        let mut sort = Self { items: Vec::with_capacity(count), collected: from, jobs: Vec::new() };
        sort.begin(0..count, 0, SortPass::Read { shared: usize::MAX, stale: 0 });
        sort
    }

    pub(super) fn allocated_bytes(&self) -> usize {
        self.items.capacity() * size_of::<Item>()
    }

    pub(super) fn is_done(&self) -> bool {
        self.jobs.is_empty()
    }

    /// The entry of this rank, once the sort is done.
    #[inline]
    pub(super) fn get(&self, rank: usize) -> Option<Position> {
        self.items.get(rank).map(|item| item.position)
    }

    /// Where the sorted entries end in the arena, once the sort is done.
    pub(super) fn end(&self) -> WritePosition {
        self.collected
    }

    /// Does a bounded part of the sort.
    pub(super) fn step(&mut self, arena: &Arena) {
        let mut work = 0;
        while work < STEP_WORK
            && let Some(mut job) = self.jobs.pop()
        {
            if job.left.is_empty() {
                work += 1 + self.end_pass(arena, job);
                continue;
            }
            work += match job.pass {
                SortPass::Read { .. } | SortPass::Reread => self.read_digits(arena, &mut job),
                SortPass::Ties => self.find_ties(arena, &mut job),
                _ => pass_digits(&mut self.items, &mut job),
            };
            self.jobs.push(job);
        }
    }

    fn begin(&mut self, range: Range<usize>, depth: usize, pass: SortPass) {
        self.jobs.push(SortJob { left: range.clone(), range, depth, pass });
    }

    /// Begins what follows a pass. This and the next functions return the work that they did.
    fn end_pass(&mut self, arena: &Arena, SortJob { range, depth, pass, .. }: SortJob) -> usize {
        match pass {
            SortPass::Read { shared, stale } => {
                let left = range.start..stale;
                self.jobs.push(SortJob { range, left, depth: shared, pass: SortPass::Reread });
                0
            }
            SortPass::Reread | SortPass::Versions => self.order(arena, range, depth),
            SortPass::Bounds { low, high } if low == high => self.break_tie(arena, range, depth),
            SortPass::Bounds { low, high } => {
                let pass = SortPass::Partition { middle: low.midpoint(high), border: range.start };
                self.begin(range, depth, pass);
                0
            }
            SortPass::Partition { border, .. } => {
                self.order(arena, border..range.end, depth)
                    + self.order(arena, range.start..border, depth)
            }
            SortPass::Ties => 0,
        }
    }

    fn read_digits(&mut self, arena: &Arena, job: &mut SortJob) -> usize {
        let (mut work, mut first) = (0, None);
        while work < STEP_WORK
            && let Some(at) = job.left.next()
        {
            if at == self.items.len() {
                let position = arena.next(&mut self.collected).expect("the entries were counted");
                self.items.push(Item { digit: 0, position });
            } else if job.left.len() >= AHEAD {
                arena.touch_key(self.items[at + AHEAD].position);
            }
            let (key, mut depth) = (arena.key(self.items[at].position).0, job.depth);
            if let SortPass::Read { shared, stale } = &mut job.pass {
                let first =
                    *first.get_or_insert_with(|| arena.key(self.items[job.range.start].position).0);
                depth += common_len(&first[depth..first.len().min(*shared)], &key[depth..]);
                if depth < *shared {
                    (*shared, *stale) = (depth, at);
                }
            }
            self.items[at].digit = digit_of(key, depth);
            work += work_of(key.len());
        }
        work
    }

    /// Sorts a range by its digits, or begins to.
    fn order(&mut self, arena: &Arena, range: Range<usize>, depth: usize) -> usize {
        if range.len() > SORTED_AT_ONCE_MAX {
            self.begin(range, depth, SortPass::Bounds { low: u64::MAX, high: 0 });
            return 0;
        }
        let items = &mut self.items[range.clone()];
        items.sort_unstable_by_key(|item| item.digit);
        let mut has_ties = false;
        for tied in items.chunk_by(|a, b| a.digit == b.digit).filter(|tied| tied.len() > 1) {
            has_ties = true;
            if !ends_key(tied[0].digit) {
                tied.iter().take(AHEAD).for_each(|item| arena.touch_key(item.position));
            }
        }
        if has_ties {
            self.begin(range.clone(), depth, SortPass::Ties);
        }
        range.len()
    }

    fn find_ties(&mut self, arena: &Arena, job: &mut SortJob) -> usize {
        let mut work = 0;
        while work < STEP_WORK && !job.left.is_empty() {
            let (start, items) = (job.left.start, &self.items[job.left.clone()]);
            let tied = items.iter().take_while(|item| item.digit == items[0].digit).count();
            job.left.start += tied;
            if tied > 1 {
                work += self.break_tie(arena, start..start + tied, job.depth);
            }
        }
        work
    }

    /// Sorts a range with equal digits, or begins to.
    fn break_tie(&mut self, arena: &Arena, range: Range<usize>, depth: usize) -> usize {
        let items = &mut self.items[range.clone()];
        match ends_key(items[0].digit) {
            true if items.len() <= SORTED_AT_ONCE_MAX => {
                items.sort_unstable_by_key(|item| Reverse(item.position.0));
                return items.len();
            }
            false if items.len() <= COMPARED_MAX => {
                items.sort_unstable_by(|a, b| {
                    let (key, sequence) = arena.key(b.position);
                    compare(arena, a.position, key, sequence)
                });
                return items.iter().map(|item| work_of(arena.key(item.position).0.len())).sum();
            }
            true => self.begin(range, depth, SortPass::Versions),
            false => {
                self.begin(
                    range,
                    depth + DIGIT_LEN,
                    SortPass::Read { shared: usize::MAX, stale: 0 },
                );
            }
        }
        0
    }
}

/// Goes on with a pass that reads no key.
fn pass_digits(items: &mut [Item], job: &mut SortJob) -> usize {
    let part = job.left.start..job.left.end.min(job.left.start + STEP_WORK * DIGITS_PER_WORK);
    job.left.start = part.end;
    let work = part.len() / DIGITS_PER_WORK;
    match job.pass {
        SortPass::Versions => {
            for item in &mut items[part] {
                item.digit = u64::from(!item.position.0);
            }
        }
        SortPass::Bounds { mut low, mut high } => {
            for item in &items[part] {
                (low, high) = (low.min(item.digit), high.max(item.digit));
            }
            job.pass = SortPass::Bounds { low, high };
        }
        SortPass::Partition { middle, mut border } => {
            // Every item is swapped, because a branch would be mispredicted half of the time.
            for at in part {
                let is_low = items[at].digit <= middle;
                items.swap(at, border);
                border += usize::from(is_low);
            }
            job.pass = SortPass::Partition { middle, border };
        }
        SortPass::Read { .. } | SortPass::Reread | SortPass::Ties => {
            unreachable!("these passes read keys")
        }
    }
    work
}

/// Seven bytes of a key from `depth` on, and then how many it has from there, counted up to eight.
#[inline]
fn digit_of(key: &[u8], depth: usize) -> u64 {
    (prefix_at(key, depth) & !0xff) | (key.len() - depth).min(DIGIT_LEN + 1) as u64
}

/// Whether a digit has the end of its key, so that equal digits mean equal keys.
fn ends_key(digit: u64) -> bool {
    digit & 0xff <= DIGIT_LEN as u64
}
