//! Brings a family's index up to date for a reader.
//!
//! A reader indexes a short tail itself. For a long one it waits, while one task of the memtable
//! indexes in slices. That task ends at the writes that were there when it began, so later writes
//! cannot starve a reader. It does not depend on any reader, which may be dropped or not polled.

use super::family::SHORT_TAIL_MAX;
use super::{GROUP, Memtable, place_of};
use pinion_runtime::{Lane, is_overdue, should_yield, spawn_in, yield_now};
use pinion_types::ColumnFamily;
use std::rc::Rc;

impl Memtable {
    /// Prepares a family for reads at the sequence `at`; `false` asks for
    /// [`catch_up`](Self::catch_up).
    #[inline]
    pub(crate) fn try_catch_up(&self, family: ColumnFamily, at: u64) -> bool {
        self.family(family).borrow().is_settled() || self.index_short_tail(family, at)
    }

    /// Prepares a family for reads at `at`, the sequence of a write that was made.
    pub(crate) async fn catch_up(self: &Rc<Self>, family: ColumnFamily, at: u64) {
        while !self.try_catch_up(family, at) {
            if is_overdue() {
                yield_now().await;
            }
            let turn = self.indexing[place_of(family)].get_or_init(Rc::default).take().await;
            // Outside a core no slice ends, so a tree needs no task there.
            if self.index_for_a_slice(family, at) {
                return;
            }
            let memtable = self.clone();
            spawn_in(Lane::Latency, async move {
                memtable.index_in_slices(family).await;
                drop(turn);
            });
        }
    }

    /// Indexes what was written to a family so far.
    pub(super) async fn index_in_slices(&self, family: ColumnFamily) {
        let at = self.last_sequence();
        while !self.index_for_a_slice(family, at) {
            yield_now().await;
        }
    }

    /// Indexes up to the sequence `at`; `false` if the task should yield first.
    fn index_for_a_slice(&self, family: ColumnFamily, at: u64) -> bool {
        while !self.family(family).borrow().is_indexed(at) {
            self.family(family).borrow_mut().index_step();
            self.count_bytes();
            if should_yield() {
                return false;
            }
        }
        true
    }

    fn index_short_tail(&self, family: ColumnFamily, at: u64) -> bool {
        let mut family = self.family(family).borrow_mut();
        family.note_read();
        if family.is_indexed(at) {
            return true;
        }
        // One task may read many trees, so their short tails add up.
        let must_wait = match family.tail_work() {
            work if work > SHORT_TAIL_MAX => true,
            work if work > GROUP => should_yield(),
            _ => is_overdue(),
        };
        if must_wait {
            return false;
        }
        let nodes = family.index.nodes();
        while family.tail_work() > 0 {
            family.index_step();
        }
        if family.index.nodes() != nodes {
            drop(family);
            self.count_bytes();
        }
        true
    }
}
