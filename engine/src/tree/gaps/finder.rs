//! An iterator's part in the gaps: it passes the known ones, and reports new ones when it ends.

use super::{GapLists, KeyGap};
use crate::memtable::{Memtable, WritePosition};
use crate::tree::source::Direction;
use crate::tree::{CompactionFilter, Inner, Tree};
use pinion_types::ColumnFamily;
use std::rc::{Rc, Weak};

/// Steps over deleted keys in a row from which on they are a gap. Fewer cost less than a search.
const RUN_STEPS_MIN: u64 = 32;
/// Passing a gap counts as so many steps, so that two gaps in a row become one.
const GAP_STEPS: u64 = RUN_STEPS_MIN / 2;
/// Outside of a run, the filter is asked about one value in so many.
const ASK_EVERY: u32 = 16;
/// Gaps that one iterator reports.
const FOUND_MAX: usize = 256;
/// A report has to look at the writes since the iterator began. It looks at so many for each step
/// that it saves, or is left out.
const WRITES_PER_STEP_MAX: u64 = 4;

/// Follows the keys that an iterator meets.
pub(in crate::tree) struct GapFinder {
    /// Leads nowhere for the iterator of a snapshot, which neither uses gaps nor reports any.
    tree: Weak<Inner>,
    family: ColumnFamily,
    filter: Option<Rc<dyn CompactionFilter>>,
    /// The gaps, the last sequence and the active memtable when the iterator began.
    known: Option<Rc<GapLists>>,
    sequence: u64,
    memtable: Option<(Rc<Memtable>, WritePosition)>,
    /// The tree's watermark when the iterator began, or the reader's own if that is later.
    watermark: u64,
    run: DeletedRun,
    /// Values that pass before the filter is asked again.
    unasked: u32,
    /// Whether the filter was asked before.
    has_asked: bool,
    awaited_watermark: Option<u64>,
    found: Vec<Rc<KeyGap>>,
    found_steps: u64,
}

/// Deleted keys in a row: the tree keys `[start, end)`, if there are steps.
#[derive(Default)]
struct DeletedRun {
    steps: u64,
    start: Vec<u8>,
    end: Vec<u8>,
    /// The watermark from which on all of its values are absent.
    from: u64,
}

impl GapFinder {
    /// For an iterator over the tree as it is now.
    pub(in crate::tree) fn new(tree: &Tree, family: ColumnFamily) -> Self {
        let active = tree.0.view.borrow().active.clone();
        let position = active.write_position(family);
        let mut finder = Self::disabled(family);
        finder.tree = Rc::downgrade(&tree.0);
        finder.filter.clone_from(&tree.0.env.filter);
        finder.known = Some(tree.0.gaps.lists.borrow().clone());
        (finder.watermark, finder.sequence) = (tree.watermark(), active.last_sequence());
        finder.memtable = Some((active, position));
        finder
    }

    /// For an iterator over an earlier state, in which a gap may have values.
    pub(in crate::tree) fn disabled(family: ColumnFamily) -> Self {
        Self {
            tree: Weak::new(),
            family,
            filter: None,
            known: None,
            sequence: 0,
            memtable: None,
            watermark: 0,
            run: DeletedRun::default(),
            unasked: 0,
            has_asked: false,
            awaited_watermark: None,
            found: Vec::new(),
            found_steps: 0,
        }
    }

    /// Notes that the reader ignores the values that are absent at `watermark`.
    pub(in crate::tree) fn raise_watermark(&mut self, watermark: u64) {
        self.watermark = self.watermark.max(watermark);
    }

    /// Notes that the next key has a value. Returns the gap to pass instead of giving that value.
    /// `is_head`: these are only the first bytes of a framed value.
    #[inline]
    pub(in crate::tree) fn meet_value(
        &mut self,
        key: &[u8],
        value: &[u8],
        is_head: bool,
        direction: Direction,
    ) -> Option<Rc<KeyGap>> {
        if self.run.steps == 0 && self.unasked > 0 {
            self.unasked -= 1;
            return None;
        }
        let may_ask = !is_head || self.filter.as_ref().is_some_and(|it| it.judges_by_head());
        if may_ask && let Some(from) = self.absent_from(key, value) {
            self.run.from = self.run.from.max(from);
            return self.meet_deleted(key, direction);
        }
        self.end_run();
        self.unasked = ASK_EVERY - 1;
        None
    }

    /// Notes that the next key has no value. Returns the last gap to pass, if the key lies in one.
    pub(in crate::tree) fn meet_deleted(
        &mut self,
        key: &[u8],
        direction: Direction,
    ) -> Option<Rc<KeyGap>> {
        let known = self.known.as_ref()?;
        let own = self.own_list(known);
        let pass = |list: usize| known[list].pass(key, self.watermark, direction);
        let Some(gaps) = pass(own).or_else(|| pass(1 - own)) else {
            self.run.extend(key, [key, &[0]], direction, 1);
            return None;
        };
        let (first, last) = (gaps.first()?, gaps.last()?);
        self.run.from = gaps.iter().map(|gap| gap.from).fold(self.run.from, u64::max);
        self.run.extend(&first.start, [&last.end, &[]], direction, GAP_STEPS);
        Some(Rc::clone(if direction == Direction::Forward { last } else { first }))
    }

    /// The index of the list that gets this reader's gaps.
    fn own_list(&self, lists: &GapLists) -> usize {
        usize::from(lists[0].is_ahead_of(self.watermark))
    }

    /// Notes that the next key does not follow the last one, or has a value.
    pub(in crate::tree) fn end_run(&mut self) {
        let steps = std::mem::take(&mut self.run.steps);
        let from = std::mem::take(&mut self.run.from);
        if steps >= RUN_STEPS_MIN && self.found.len() < FOUND_MAX {
            self.found.extend(KeyGap::new(&self.run.start, &self.run.end, from));
            self.found_steps += steps;
        }
    }

    /// The watermark from which on this value of a tree key is absent, if the reader has reached
    /// it.
    fn absent_from(&mut self, key: &[u8], value: &[u8]) -> Option<u64> {
        let is_long = std::mem::replace(&mut self.has_asked, true);
        let from = self.filter.as_ref()?.absent_from(self.family, &key[1..], value)?;
        if is_long && from > self.watermark {
            self.awaited_watermark = Some(from.min(self.awaited_watermark.unwrap_or(u64::MAX)));
        }
        (from <= self.watermark).then_some(from)
    }

    /// Gives the tree the gaps that were found, less the keys that were put since.
    fn report(&mut self, tree: &Inner) {
        let gaps = &tree.gaps;
        gaps.awaited_watermark
            .update(|watermark| watermark.into_iter().chain(self.awaited_watermark).min());
        let Some((memtable, position)) = &self.memtable else { return };
        let writes = memtable.last_sequence() - self.sequence;
        // Another memtable may have further writes, or come with other tables.
        if !Rc::ptr_eq(memtable, &tree.view.borrow().active)
            || self.found.is_empty()
            || writes > self.found_steps * WRITES_PER_STEP_MAX
        {
            return;
        }
        // The lists are copied if anybody else still has them.
        self.known = None;
        let list = self.own_list(&gaps.lists.borrow());
        for gap in self.found.drain(..) {
            gaps.add(list, &gap, tree.watermark.get());
        }
        memtable.puts_since(self.family, *position, |key| gaps.cut(key[0], &key[1..]));
    }
}

impl Drop for GapFinder {
    fn drop(&mut self) {
        self.end_run();
        if (!self.found.is_empty() || self.awaited_watermark.is_some())
            && let Some(tree) = self.tree.upgrade()
        {
            self.report(&tree);
        }
    }
}

impl DeletedRun {
    /// Adds the next range of keys in a direction. Its end is given in two parts.
    fn extend(&mut self, start: &[u8], end: [&[u8]; 2], direction: Direction, steps: u64) {
        if self.steps == 0 || direction == Direction::Backward {
            start.clone_into(&mut self.start);
        }
        if self.steps == 0 || direction == Direction::Forward {
            end[0].clone_into(&mut self.end);
            self.end.extend_from_slice(end[1]);
        }
        self.steps += steps;
    }
}
