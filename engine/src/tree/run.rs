//! The source of a merge for a sorted run: tables that follow each other.

use super::source::{Direction, Seek};
use super::version::Tables;
use crate::Error;
use crate::table::{Demand, EntryRef, FramedValue, ReadOptions, Route, TableCursor};
use std::ops::Range;

/// Tables of a level, one after the other; of level 0 a single one.
pub(crate) struct TablesSource {
    tables: Tables,
    range: Range<usize>,
    options: ReadOptions,
    current: usize,
    iterator: Option<TableCursor>,
    /// The current table is still to be entered.
    is_entering: bool,
    /// Whether the current table has keys that do not count.
    is_clipped: bool,
    valid: bool,
    largest_sequence: u64,
}

impl TablesSource {
    /// A cursor over the tables of `range`.
    pub(crate) fn new(tables: Tables, range: Range<usize>, options: ReadOptions) -> Self {
        let sequences =
            tables[range.clone()].iter().map(|table| table.reference.meta.largest_sequence);
        Self {
            largest_sequence: sequences.max().unwrap_or(0),
            current: range.start,
            tables,
            range,
            options,
            iterator: None,
            is_entering: false,
            is_clipped: false,
            valid: false,
        }
    }

    #[inline]
    pub(super) fn is_valid(&self) -> bool {
        self.valid
    }

    #[expect(clippy::inline_always, reason = "a scan calls it for each entry")]
    #[inline(always)]
    pub(super) fn entry(&self) -> EntryRef<'_> {
        self.iterator.as_ref().expect("a valid source has an iterator").entry()
    }

    #[inline]
    pub(super) fn key(&self) -> Option<&[u8]> {
        self.iterator.as_ref().filter(|_| self.valid).map(TableCursor::key)
    }

    pub(super) fn framed(&self) -> Option<FramedValue> {
        self.iterator.as_ref()?.framed()
    }

    pub(super) fn largest_sequence(&self) -> u64 {
        self.largest_sequence
    }

    #[inline]
    pub(super) fn try_step(&mut self, direction: Direction) -> bool {
        if !self.is_entering {
            let iterator = self.iterator.as_mut().expect("a valid source has an iterator");
            let moved = match direction {
                Direction::Forward => iterator.try_next(),
                Direction::Backward => iterator.try_prev(),
            };
            if !moved || (iterator.valid() && !self.is_clipped) {
                return moved;
            }
        }
        self.try_settle(direction)
    }

    pub(super) async fn step(
        &mut self,
        direction: Direction,
        demand: &Demand<'_>,
    ) -> Result<(), Error> {
        if !self.is_entering {
            let (iterator, route) = self.with_route(direction, demand);
            iterator.advance(&route).await.inspect_err(|_| self.valid = false)?;
        }
        self.settle(direction, Some(demand)).await
    }

    pub(super) fn read_early(&mut self, direction: Direction, demand: &Demand<'_>) {
        if self.valid && !self.is_entering {
            let (iterator, route) = self.with_route(direction, demand);
            iterator.read_early(&route);
        }
    }

    pub(super) fn try_seek(&mut self, seek: Seek<'_>) -> bool {
        if let Some(iterator) = self.aim(seek) {
            let is_done = match seek {
                Seek::From(key, sequence) => iterator.try_seek(key, sequence),
                Seek::Before(key) => iterator.try_seek_for_prev(key, u64::MAX),
            };
            if !is_done {
                return false;
            }
            iterator.note_seek(seek.direction() == Direction::Backward);
        }
        self.try_settle(seek.direction())
    }

    pub(super) async fn seek(&mut self, seek: Seek<'_>) -> Result<(), Error> {
        if let Some(iterator) = self.aim(seek) {
            let sought = match seek {
                Seek::From(key, sequence) => iterator.seek(key, sequence, None).await,
                Seek::Before(key) => iterator.seek_before(key, None).await,
            };
            iterator.note_seek(seek.direction() == Direction::Backward);
            sought.inspect_err(|_| self.valid = false)?;
        }
        self.settle(seek.direction(), None).await
    }

    /// Goes to the table in which a seek begins. Returns its cursor if the key lies within it.
    fn aim(&mut self, seek: Seek<'_>) -> Option<&mut TableCursor> {
        let tables = &self.tables[self.range.clone()];
        let (index, is_within) = match seek {
            Seek::From(key, _) => {
                // A range tombstone that was cut makes one table end at the first key of the
                // next. That key belongs to the next table.
                let before = tables.partition_point(|table| table.first.as_slice() <= key);
                let within = before.checked_sub(1).filter(|at| key < tables[*at].end.as_slice());
                (within.unwrap_or(before), within.is_some())
            }
            Seek::Before(key) => {
                let before = tables.partition_point(|table| table.first.as_slice() < key);
                let last = before.checked_sub(1);
                let is_within = last.is_some_and(|at| key <= tables[at].end.as_slice());
                (last.unwrap_or(tables.len()), is_within)
            }
        };
        if self.range.start + index != self.current {
            self.iterator = None;
        }
        self.current = self.range.start + index;
        self.is_entering = !is_within;
        let table = tables.get(index).filter(|_| is_within)?;
        Some(self.iterator.get_or_insert_with(|| table.table.cursor(self.options)))
    }

    /// The current table's cursor, and where the scan goes from there.
    fn with_route<'a>(
        &'a mut self,
        direction: Direction,
        demand: &Demand<'a>,
    ) -> (&'a mut TableCursor, Route<'a>) {
        let (table, following) = (&self.tables[self.current], self.following(direction));
        let (first, end, mut demand) = (table.first.as_slice(), table.end.as_slice(), *demand);
        if table.is_clipped {
            demand.bound = Some(match direction {
                Direction::Forward => demand.bound.map_or(end, |bound| bound.min(end)),
                Direction::Backward => demand.bound.map_or(first, |bound| bound.max(first)),
            });
        }
        let following = following.map(|index| &self.tables[index]).map(|next| match direction {
            Direction::Forward => (&next.table, next.first.as_slice()),
            Direction::Backward => (&next.table, next.end.as_slice()),
        });
        let route = Route { is_backward: direction == Direction::Backward, demand, following };
        (self.iterator.as_mut().expect("the current table has an iterator"), route)
    }

    /// Goes on to the next table while the current one has no entry that counts; `false` when
    /// something must be read.
    fn try_settle(&mut self, direction: Direction) -> bool {
        loop {
            if !self.range.contains(&self.current) {
                self.valid = false;
                return true;
            }
            let table = &self.tables[self.current];
            self.is_clipped = table.is_clipped;
            if self.is_entering {
                let iterator =
                    self.iterator.get_or_insert_with(|| table.table.cursor(self.options));
                let entered = match direction {
                    Direction::Forward => iterator.try_seek(&table.first, u64::MAX),
                    Direction::Backward => iterator.try_seek_for_prev(&table.end, u64::MAX),
                };
                if !entered {
                    return false;
                }
                self.is_entering = false;
            }
            if self.is_within(direction) {
                self.valid = true;
                return true;
            }
            self.leave(direction);
        }
    }

    /// The same with reads. A seek has no demand.
    async fn settle(
        &mut self,
        direction: Direction,
        demand: Option<&Demand<'_>>,
    ) -> Result<(), Error> {
        while !self.try_settle(direction) {
            let table = self.tables[self.current].clone();
            let (iterator, route) =
                self.with_route(direction, &demand.copied().unwrap_or_default());
            let route = demand.and(Some(&route));
            let entered = match direction {
                Direction::Forward => iterator.seek(&table.first, u64::MAX, route).await,
                Direction::Backward => iterator.seek_before(&table.end, route).await,
            };
            entered.inspect_err(|_| self.valid = false)?;
            self.is_entering = false;
        }
        Ok(())
    }

    /// Whether the iterator stands at an entry that counts.
    fn is_within(&self, direction: Direction) -> bool {
        let Some(iterator) = &self.iterator else { return false };
        let table = &self.tables[self.current];
        iterator.valid()
            && (!table.is_clipped
                || match direction {
                    Direction::Forward => iterator.key() < table.end.as_slice(),
                    Direction::Backward => iterator.key() >= table.first.as_slice(),
                })
    }

    /// The table after the current one.
    fn following(&self, direction: Direction) -> Option<usize> {
        let next = match direction {
            Direction::Forward => Some(self.current + 1),
            Direction::Backward => self.current.checked_sub(1),
        };
        next.filter(|next| self.range.contains(next))
    }

    fn leave(&mut self, direction: Direction) {
        let next = self.following(direction);
        let both = self.iterator.take().zip(next);
        self.iterator = both.map(|(left, next)| left.continue_in(&self.tables[next].table));
        // Before the first table there is no number: the one behind the last stands for both ends.
        self.current = next.unwrap_or(self.range.end);
        self.is_entering = true;
    }
}
