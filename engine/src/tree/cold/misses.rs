//! The blocks that [`get_many_cached`](crate::tree::get_many_cached) has found to be missing.
//!
//! Its caller goes on with a probe of each such key. The probe takes the block from here and
//! searches nothing, unless the tree has changed. A note keeps no table or memtable.

use super::SmallRead;
use crate::table::Missing;
use crate::tree::{TableHandle, View};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::{Rc, Weak};

/// Notes of a core: as many as it has gets in one lookup. Further keys are looked up again.
const NOTES_MAX: usize = 64;

/// The notes of a core's trees, the oldest first.
#[derive(Default)]
pub(crate) struct Misses(RefCell<VecDeque<Note>>);

struct Note {
    /// The state of the tree at the lookup.
    view: Weak<View>,
    sequence: u64,
    tree_key: Vec<u8>,
    table: Weak<TableHandle>,
    missing: Missing,
}

impl Misses {
    /// Notes that nothing before `table` has the key, and that no range tombstone covers it there.
    pub(in crate::tree) fn note(
        &self,
        view: &Rc<View>,
        tree_key: &[u8],
        table: &Rc<TableHandle>,
        missing: Missing,
    ) {
        let mut notes = self.0.borrow_mut();
        if missing.is_small() && notes.len() < NOTES_MAX {
            notes.push_back(Note {
                view: Rc::downgrade(view),
                sequence: view.active.last_sequence(),
                tree_key: tree_key.to_vec(),
                table: Rc::downgrade(table),
                missing,
            });
        }
    }

    #[inline]
    pub(in crate::tree) fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    /// The read that a key still needs, if it was noted.
    pub(in crate::tree) fn take(&self, view: &Rc<View>, tree_key: &[u8]) -> Option<SmallRead> {
        let mut notes = self.0.borrow_mut();
        let is_wanted =
            |note: &Note| note.view.as_ptr() == Rc::as_ptr(view) && note.tree_key == tree_key;
        let Some(place) = notes.iter().position(is_wanted) else {
            // Some notes are never asked for. They must not stay and slow all later probes.
            notes.pop_back();
            return None;
        };
        let Note { sequence, tree_key, table, missing, .. } = notes.remove(place)?;
        let table = table.upgrade()?.table.clone();
        let holds = sequence == view.active.last_sequence()
            && table.cache().peek(missing.key(&table)).is_none();
        holds.then_some(SmallRead { table, missing, tree_key, deleted: 0, is_single: false })
    }
}
