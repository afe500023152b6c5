//! Keeps the row cache in step with a tree.

use crate::batch::{BatchView, Operation};
use crate::cache::{BlockCache, Owner, RowKey, Rows};
use pinion_types::ColumnFamily;
use std::cell::Cell;

/// The names of a tree's families in the row cache. A family gets one with its first lookup there;
/// until then its writes have nothing to invalidate.
#[derive(Default)]
pub(crate) struct RowOwners([Cell<Option<Owner>>; ColumnFamily::ALL.len()]);

impl RowOwners {
    /// The name of a family.
    #[inline]
    pub(super) fn of(&self, family: ColumnFamily, rows: &mut Rows) -> Owner {
        self.cell(family).get().unwrap_or_else(|| {
            let owner = rows.new_owner();
            self.cell(family).set(Some(owner));
            owner
        })
    }

    /// Invalidates the rows that a batch changes.
    pub(super) fn invalidate(&self, batch: BatchView<'_>, cache: &BlockCache) {
        if self.0.iter().all(|owner| owner.get().is_none()) || !cache.has_rows() {
            return;
        }
        for operation in &batch {
            match operation {
                Operation::Put { family, key, .. } | Operation::Delete { family, key } => {
                    if let Some(owner) = self.cell(family).get() {
                        cache.invalidate_row(RowKey::new(owner, key));
                    }
                }
                Operation::DeleteRange { family, .. } => self.invalidate_family(family),
            }
        }
    }

    /// Invalidates all rows of a family.
    pub(crate) fn invalidate_family(&self, family: ColumnFamily) {
        self.cell(family).set(None);
    }

    fn cell(&self, family: ColumnFamily) -> &Cell<Option<Owner>> {
        &self.0[usize::from(family.as_byte())]
    }
}
