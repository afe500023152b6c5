//! Iterating over a family of a tree, forward and backward.
//!
//! An iterator sees the tree as it was when it was made: it pins memtables and tables, and steps
//! over what is newer. Of each key it gives the newest version that it may see, unless that is a
//! tombstone or a range tombstone hides it.
//!
//! Forward, the merge stands at the entry that is given, and key and value are borrowed from their
//! source. Backward, a key's versions come oldest first, so that the newest visible one is kept in
//! a buffer until the key changes; the merge then stands at the key before.
//!
//! Cost: a step is one step of the merge; nothing is allocated for it. Many hidden versions of one
//! key, many entries in a deleted range, and [gaps](super::gaps) are passed by a search.
//! A framed value is read only if its key is given.

mod page;
mod parts;

use self::page::{LargeValue, Page, YieldCheck};
use self::parts::Parts;
use super::View;
use super::gaps::{GapFinder, KeyGap};
use super::merging::Merging;
use super::reads::PendingRead;
use super::source::Direction;
use crate::Error;
use crate::table::{EntryKind, ReadOptions};
use crate::tombstones::Cover;
use pinion_runtime::{should_yield, yield_now};
use pinion_types::ColumnFamily;
use std::ops::Range;
use std::rc::Rc;

/// Hidden entries in a row after which a search is cheaper than going on by steps.
const HIDDEN_STEPS_MAX: u32 = 24;
/// Steps in memory after which a search looks whether other tasks wait.
const STEPS_MAX: u32 = 256;

/// How an iterator reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IterOptions {
    /// What the blocks that it reads do to the cache.
    pub read: ReadOptions,
    /// After so many entries, hidden ones included, the iterator stops at the next key; see
    /// [`TreeIterator::stopped_at`]. `None` is no bound.
    pub entries_max: Option<u64>,
}

/// A cursor over a family's keys within bounds. It stands at a key, or nowhere: before the first
/// seek, and behind either end.
pub struct TreeIterator {
    merging: Merging,
    /// The tree's own state of then; keeps tables from being removed.
    #[expect(dead_code, reason = "held for what it pins")]
    view: Rc<View>,
    at: u64,
    /// Whether the sources' first and last keys are known, and reach into the bounds.
    pub(super) has_data: bool,
    /// Is noted when the first key is found.
    pub(super) pending_read: Option<PendingRead>,
    /// Tree keys: the bounds `[lower, upper)`.
    lower: Vec<u8>,
    upper: Vec<u8>,
    tombstones: Option<Cover>,
    finder: GapFinder,
    /// The gap that [`NextAction::PassGap`] passes.
    gap: Option<Rc<KeyGap>>,
    state: IteratorState,
    /// Forward: the last key that was looked at, whose other versions are passed. Backward: the key
    /// that is given.
    key: Vec<u8>,
    /// Backward: the value that is given.
    value: Vec<u8>,
    /// Set if the entry that is given has only the head of its value.
    large: Option<Box<LargeValue>>,
    defers_large: bool,
    page: Page,
    pace: YieldCheck,
    /// Whether `key` is what is said of it.
    key_is_known: bool,
    /// Backward: the newest visible version of `key` so far.
    newest: Option<(EntryKind, u64)>,
    /// Hidden entries since the last that was given, or since the last search.
    hidden: u32,
    /// Backward: the versions of `key` that were stepped over.
    versions: u32,
    /// Entries that may still be looked at.
    entries_left: u64,
    /// The tree key that was next when none were left.
    stopped_at: Option<Vec<u8>>,
    todo: NextAction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IteratorState {
    /// Nowhere.
    Nowhere,
    /// At a key; the direction in which it was found.
    At(Direction),
    /// On the way to a key.
    Seeking(Direction),
}

/// What must be done before the next entry is looked at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NextAction {
    Nothing,
    /// The merge's entry is done with.
    Step,
    /// All versions of `key` with a sequence above this are done with; with 0 all of them.
    PassVersions(u64),
    /// All entries of sources with nothing newer than this, up to the end of the deleted range at
    /// hand, are done with.
    PassDeleted(u64),
    /// All entries of the gap at hand are done with.
    PassGap,
    /// The key is found, and its framed value must be read.
    ReadValue,
    /// Backward: of the remaining versions of `key`, only the newest visible one counts.
    TakeNewest,
}

impl TreeIterator {
    /// The range has stored keys; an empty `end` is the family's end.
    pub(super) fn new(
        view: Rc<View>,
        family: ColumnFamily,
        Range { start, end }: Range<&[u8]>,
        at: u64,
        options: IterOptions,
        finder: GapFinder,
    ) -> Self {
        let byte = family.as_byte();
        let lower = [&[byte], start].concat();
        let upper = if end.is_empty() { vec![byte + 1] } else { [&[byte], end].concat() };
        let parts = Parts::of(&view, family, (&lower, &upper), at, options.read);
        Self {
            has_data: parts.reach_into(&lower, &upper),
            pending_read: None,
            merging: Merging::new(parts.sources, &parts.smallest, &parts.largest),
            view,
            at,
            lower,
            upper,
            tombstones: Cover::new(&parts.layers, at),
            finder,
            gap: None,
            state: IteratorState::Nowhere,
            key: Vec::new(),
            value: Vec::new(),
            large: None,
            defers_large: false,
            page: Page::default(),
            pace: YieldCheck::default(),
            key_is_known: false,
            newest: None,
            hidden: 0,
            versions: 0,
            entries_left: options.entries_max.unwrap_or(u64::MAX),
            stopped_at: None,
            todo: NextAction::Nothing,
        }
    }

    /// The stored key that came next when the iterator stopped after `entries_max` entries; `None`
    /// if it did not stop. The key may be deleted. A stopped iterator stands nowhere.
    pub fn stopped_at(&self) -> Option<&[u8]> {
        self.stopped_at.as_ref().map(|key| &key[1..])
    }

    /// Whether the iterator stands at a key.
    #[inline]
    pub fn is_valid(&self) -> bool {
        matches!(self.state, IteratorState::At(_))
    }

    /// The stored key that the iterator stands at.
    ///
    /// # Panics
    /// When it stands nowhere.
    #[inline]
    pub fn key(&self) -> &[u8] {
        &self.tree_key()[1..]
    }

    /// The key's value.
    ///
    /// # Panics
    /// When the iterator stands nowhere.
    #[inline]
    pub fn value(&self) -> &[u8] {
        if let Some(LargeValue { whole: Some(whole), .. }) = self.large.as_deref()
            && self.is_valid()
        {
            return whole.bytes();
        }
        match self.state {
            IteratorState::At(Direction::Forward) => {
                self.merging.entry().expect("the merge stands at the key").value
            }
            IteratorState::At(Direction::Backward) => &self.value,
            _ => panic!("the iterator stands at a key"),
        }
    }

    #[inline]
    fn tree_key(&self) -> &[u8] {
        match self.state {
            IteratorState::At(Direction::Forward) => {
                self.merging.entry().expect("the merge stands at the key").key
            }
            IteratorState::At(Direction::Backward) => &self.key,
            _ => panic!("the iterator stands at a key"),
        }
    }

    /// Goes to the first key at or behind the stored key `key`; `false` when there is none within
    /// the bounds.
    ///
    /// # Errors
    /// When a block cannot be read or is damaged; the iterator then stands nowhere. So with all
    /// that follow.
    pub async fn seek(&mut self, key: &[u8]) -> Result<bool, Error> {
        let target = [&self.lower[..1], key].concat().max(self.lower.clone());
        self.start(Direction::Forward);
        self.merging
            .seek(&target, u64::MAX)
            .await
            .inspect_err(|_| self.state = IteratorState::Nowhere)?;
        self.finish().await
    }

    /// Goes to the last key at or before the stored key `key`.
    #[cfg(test)]
    pub(crate) async fn seek_for_prev(&mut self, key: &[u8]) -> Result<bool, Error> {
        // The successor of a key is the key and a zero byte.
        let target = [&self.lower[..1], key, &[0]].concat().min(self.upper.clone());
        self.seek_before(&target).await
    }

    /// Goes to the first key.
    pub async fn seek_to_first(&mut self) -> Result<bool, Error> {
        self.start(Direction::Forward);
        let lower = self.lower.clone();
        self.merging
            .seek(&lower, u64::MAX)
            .await
            .inspect_err(|_| self.state = IteratorState::Nowhere)?;
        self.finish().await
    }

    /// Goes to the last key.
    pub async fn seek_to_last(&mut self) -> Result<bool, Error> {
        let upper = self.upper.clone();
        self.seek_before(&upper).await
    }

    /// Goes to the next key; `false` when there is none, and the iterator then stands nowhere.
    pub async fn next(&mut self) -> Result<bool, Error> {
        match self.state {
            IteratorState::Nowhere => return Ok(false),
            IteratorState::At(Direction::Forward) => self.leave(),
            IteratorState::At(Direction::Backward) => {
                self.start(Direction::Forward);
                let key = std::mem::take(&mut self.key);
                let sought = self.merging.seek(&key, 0).await;
                self.key = key;
                sought.inspect_err(|_| self.state = IteratorState::Nowhere)?;
            }
            IteratorState::Seeking(_) => {}
        }
        self.finish().await
    }

    /// Goes to the key before; `false` when there is none, and the iterator then stands nowhere.
    pub async fn prev(&mut self) -> Result<bool, Error> {
        match self.state {
            IteratorState::Nowhere => return Ok(false),
            IteratorState::At(Direction::Backward) => self.leave(),
            IteratorState::At(Direction::Forward) => {
                let key = self.tree_key().to_vec();
                return self.seek_before(&key).await;
            }
            IteratorState::Seeking(_) => {}
        }
        self.finish().await
    }

    /// [`next`](Self::next) without waiting; `None` when something must be read: `next` then goes
    /// on from there.
    #[inline]
    pub fn try_next(&mut self) -> Option<bool> {
        match self.state {
            IteratorState::Nowhere => return Some(false),
            IteratorState::At(Direction::Forward) => self.leave(),
            IteratorState::Seeking(Direction::Forward) => {}
            IteratorState::At(Direction::Backward)
            | IteratorState::Seeking(Direction::Backward) => return None,
        }
        self.try_finish()
    }

    /// [`prev`](Self::prev) without waiting; `None` when something must be read: `prev` then goes
    /// on from there.
    #[inline]
    pub fn try_prev(&mut self) -> Option<bool> {
        match self.state {
            IteratorState::Nowhere => return Some(false),
            IteratorState::At(Direction::Backward) => self.leave(),
            IteratorState::Seeking(Direction::Backward) => {}
            IteratorState::At(Direction::Forward) | IteratorState::Seeking(Direction::Forward) => {
                return None;
            }
        }
        self.try_finish()
    }

    async fn seek_before(&mut self, target: &[u8]) -> Result<bool, Error> {
        self.start(Direction::Backward);
        self.merging
            .seek_before(target)
            .await
            .inspect_err(|_| self.state = IteratorState::Nowhere)?;
        self.finish().await
    }

    fn start(&mut self, direction: Direction) {
        self.state = IteratorState::Seeking(direction);
        self.todo = NextAction::Nothing;
        self.key_is_known = false;
        self.newest = None;
        self.hidden = 0;
        self.finder.end_run();
    }

    /// Leaves the key that the iterator stands at.
    #[inline]
    fn leave(&mut self) {
        if let IteratorState::At(direction) = self.state {
            if direction == Direction::Forward {
                let entry = self.merging.entry().expect("the merge stands at the key");
                self.key.clear();
                self.key.extend_from_slice(entry.key);
                self.key_is_known = true;
                self.todo = NextAction::Step;
            }
            self.hidden = 0;
            self.state = IteratorState::Seeking(direction);
        }
    }

    async fn finish(&mut self) -> Result<bool, Error> {
        loop {
            if let Some(found) = self.try_finish() {
                return Ok(self.note_found(found));
            }
            // There may be millions of deleted keys in a row, all of them in memory.
            if should_yield() {
                yield_now().await;
            }
            let done = match self.todo {
                NextAction::Nothing => {
                    unreachable!("a search stops only where something is to be done")
                }
                NextAction::Step => {
                    let (direction, left) = (self.merging.direction(), self.entries_left);
                    let demand = self.page.demand(direction, left, &self.lower, &self.upper);
                    self.merging.step(&demand).await
                }
                NextAction::ReadValue => self.read_value().await,
                NextAction::PassVersions(sequence) => self.merging.seek(&self.key, sequence).await,
                NextAction::PassDeleted(sequence) => self.pass_deleted(sequence).await,
                NextAction::PassGap => self.pass_gap().await,
                NextAction::TakeNewest => self.take_newest().await,
            };
            done.inspect_err(|_| self.state = IteratorState::Nowhere)?;
            if std::mem::replace(&mut self.todo, NextAction::Nothing) == NextAction::ReadValue {
                self.state = IteratorState::At(self.merging.direction());
                return Ok(self.note_found(true));
            }
        }
    }

    fn note_found(&mut self, found: bool) -> bool {
        if let Some(read) = self.pending_read.take_if(|_| found) {
            read.note();
        }
        found
    }

    async fn pass_deleted(&mut self, sequence: u64) -> Result<(), Error> {
        let cover = self.tombstones.as_ref().expect("a deleted range has a tombstone");
        let border = match self.merging.direction() {
            Direction::Forward => cover.deleted().end,
            Direction::Backward => cover.deleted().start,
        };
        self.merging.skip_deleted(border, sequence).await
    }

    async fn pass_gap(&mut self) -> Result<(), Error> {
        let gap = self.gap.as_ref().expect("a gap was found");
        match self.merging.direction() {
            Direction::Forward => self.merging.seek(&gap.end, u64::MAX).await,
            Direction::Backward => self.merging.seek_before(&gap.start).await,
        }
    }

    async fn take_newest(&mut self) -> Result<(), Error> {
        self.merging.seek(&self.key, self.at).await?;
        if let Some(entry) = self.merging.entry().filter(|entry| entry.key == self.key) {
            self.newest = Some((entry.kind, entry.sequence));
            entry.value.clone_into(&mut self.value);
            self.large = self.merging.framed(&entry).map(LargeValue::new);
        }
        self.merging.seek_before(&self.key).await
    }

    #[inline]
    fn try_finish(&mut self) -> Option<bool> {
        match self.merging.direction() {
            Direction::Forward => self.try_forward(),
            Direction::Backward => self.try_backward(),
        }
    }

    /// Stands at the key that was found, unless its value must be read first.
    #[inline]
    fn arrive(&mut self, direction: Direction) -> Option<bool> {
        if self.large.is_some() && !self.defers_large {
            self.todo = NextAction::ReadValue;
            return None;
        }
        self.state = IteratorState::At(direction);
        Some(true)
    }

    /// Does what is to be done, as far as nothing must be read.
    #[inline]
    fn try_todo(&mut self) -> bool {
        match self.todo {
            NextAction::Nothing => true,
            NextAction::Step if self.merging.try_step() => {
                self.todo = NextAction::Nothing;
                true
            }
            _ => false,
        }
    }

    /// Goes on to the newest visible version of the next key that has a value.
    fn try_forward(&mut self) -> Option<bool> {
        let mut steps = 0;
        while steps < STEPS_MAX && self.try_todo() {
            steps += 1;
            let Some(entry) = self.merging.entry().filter(|entry| *entry.key < *self.upper) else {
                self.state = IteratorState::Nowhere;
                return Some(false);
            };
            if self.key_is_known && entry.key == self.key.as_slice() {
                self.todo = hide(&mut self.hidden, NextAction::PassVersions(0));
                self.entries_left = self.entries_left.saturating_sub(1);
                continue;
            }
            if self.entries_left == 0 {
                self.stopped_at = Some(entry.key.to_vec());
                self.state = IteratorState::Nowhere;
                return Some(false);
            }
            self.entries_left -= 1;
            let deleted = match &mut self.tombstones {
                Some(cover) => cover.newest_over(entry.key),
                None => 0,
            };
            let (is_newer, is_deleted) = (entry.sequence > self.at, entry.sequence < deleted);
            let has_value = !is_newer && entry.kind == EntryKind::Put && entry.sequence > deleted;
            let gap = match (has_value, is_newer) {
                (true, _) => {
                    self.large = self.merging.framed(&entry).map(LargeValue::new);
                    let is_head = self.large.is_some();
                    self.finder.meet_value(entry.key, entry.value, is_head, Direction::Forward)
                }
                (false, false) => self.finder.meet_deleted(entry.key, Direction::Forward),
                (false, true) => None,
            };
            if gap.is_some() {
                (self.gap, self.todo) = (gap, NextAction::PassGap);
                return None;
            }
            if has_value {
                return self.arrive(Direction::Forward);
            }
            self.key.clear();
            self.key.extend_from_slice(entry.key);
            self.key_is_known = !is_newer;
            self.todo = match (is_newer, is_deleted) {
                (true, _) => hide(&mut self.hidden, NextAction::PassVersions(self.at)),
                (false, true) => hide(&mut self.hidden, NextAction::PassDeleted(deleted)),
                (false, false) => NextAction::Step,
            };
        }
        None
    }

    /// Goes back to the newest visible version of the next key that has a value; the merge then
    /// stands at the key before that.
    fn try_backward(&mut self) -> Option<bool> {
        let mut steps = 0;
        while steps < STEPS_MAX && self.try_todo() {
            steps += 1;
            let entry = self.merging.entry().filter(|entry| *entry.key >= *self.lower);
            if self.key_is_known && entry.is_none_or(|entry| entry.key != self.key.as_slice()) {
                self.key_is_known = false;
                let newest = self.newest.take();
                let deleted = match &mut self.tombstones {
                    Some(cover) => cover.newest_over(&self.key),
                    None => 0,
                };
                let has_value =
                    matches!(newest, Some((EntryKind::Put, newest)) if newest > deleted);
                let (key, is_head) = (&self.key, self.large.is_some());
                let gap = match has_value {
                    true => self.finder.meet_value(key, &self.value, is_head, Direction::Backward),
                    false => self.finder.meet_deleted(key, Direction::Backward),
                };
                if gap.is_some() {
                    (self.gap, self.todo) = (gap, NextAction::PassGap);
                    return None;
                }
                match newest {
                    _ if has_value => return self.arrive(Direction::Backward),
                    Some((_, sequence)) if sequence < deleted => {
                        if let todo @ NextAction::PassDeleted(_) =
                            hide(&mut self.hidden, NextAction::PassDeleted(deleted))
                        {
                            self.todo = todo;
                            continue;
                        }
                    }
                    _ => {}
                }
            }
            let Some(entry) = entry else {
                self.state = IteratorState::Nowhere;
                return Some(false);
            };
            if !self.key_is_known {
                if self.entries_left == 0 {
                    self.stopped_at = Some(entry.key.to_vec());
                    self.state = IteratorState::Nowhere;
                    return Some(false);
                }
                (self.key_is_known, self.versions) = (true, 0);
                self.key.clear();
                self.key.extend_from_slice(entry.key);
            }
            self.entries_left = self.entries_left.saturating_sub(1);
            if entry.sequence <= self.at {
                // Versions come oldest first: the last that is visible counts.
                self.newest = Some((entry.kind, entry.sequence));
                self.value.clear();
                self.value.extend_from_slice(entry.value);
                self.large = self.merging.framed(&entry).map(LargeValue::new);
            }
            self.todo = hide(&mut self.versions, NextAction::TakeNewest);
        }
        None
    }
}

/// Counts a hidden entry: a step passes it, or, when there are many in a row, `search`.
fn hide(hidden: &mut u32, search: NextAction) -> NextAction {
    *hidden += 1;
    if *hidden < HIDDEN_STEPS_MAX {
        return NextAction::Step;
    }
    *hidden = 0;
    search
}
