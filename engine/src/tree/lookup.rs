//! The lookup of one key: in the memtables, in cached blocks, and on disk.

use super::{TableHandle, Tree, View};
use crate::Error;
use crate::table::{EntryKind, Found, MissingBlock, Value, hash_key};
use pinion_types::ColumnFamily;
use std::cell::RefMut;
use std::rc::Rc;

impl Tree {
    /// The value of a stored key, when no block must be read for it; `None` asks for
    /// [`get`](Self::get).
    #[inline]
    pub fn get_cached(&self, family: ColumnFamily, key: &[u8]) -> Option<Option<Value>> {
        let value = self.get_cached_at(family, key, self.last_sequence())?;
        Some(self.note_found(family, value))
    }

    /// Asks the memory for what [`get_cached`](Self::get_cached) of these stored keys looks at in
    /// memtables. For the keys of a batch that are read next: together they wait about as long as
    /// one.
    pub fn touch(&self, family: ColumnFamily, keys: &[&[u8]]) {
        self.0.view.borrow().memtables().for_each(|memtable| memtable.touch(family, keys));
    }

    /// The value of a stored key.
    ///
    /// # Errors
    /// When a block cannot be read or is damaged.
    pub async fn get(&self, family: ColumnFamily, key: &[u8]) -> Result<Option<Value>, Error> {
        let value = self.get_at(family, key, self.last_sequence()).await?;
        Ok(self.note_found(family, value))
    }

    #[expect(
        clippy::option_option,
        reason = "what is not known yet is something else than what is not there"
    )]
    pub(super) fn get_cached_at(
        &self,
        family: ColumnFamily,
        key: &[u8],
        at: u64,
    ) -> Option<Option<Value>> {
        let view = self.0.view.borrow();
        let tree_key = self.tree_key(family, key);
        let key = tree_key.as_slice();
        view.get_in_memtables(family, key, at)
            .or_else(|| view.get_in_cached_blocks(family, key, at).ok())
    }

    #[inline]
    pub(super) fn tree_key(&self, family: ColumnFamily, key: &[u8]) -> RefMut<'_, Vec<u8>> {
        let mut tree_key = self.0.key.borrow_mut();
        tree_key.clear();
        tree_key.push(family.as_byte());
        tree_key.extend_from_slice(key);
        tree_key
    }

    pub(super) async fn get_at(
        &self,
        family: ColumnFamily,
        key: &[u8],
        at: u64,
    ) -> Result<Option<Value>, Error> {
        let view = self.view();
        let tree_key = [&[family.as_byte()], key].concat();
        let key = tree_key.as_slice();
        if let Some(found) = view.get_in_memtables(family, key, at) {
            return Ok(found);
        }
        let hash = hash_key(key);
        for table in view.version.family(family).candidates(key) {
            let deleted = table.tombstones.newest_over(key, at);
            match table.table.get(key, hash, at).await? {
                Some(found) => return Ok(visible(found, deleted)),
                None if deleted > 0 => return Ok(None),
                None => {}
            }
        }
        Ok(None)
    }
}

impl View {
    /// The value of a tree key in the tables. Fails with the first block that must be read.
    #[inline]
    pub(super) fn get_in_cached_blocks<'a>(
        &'a self,
        family: ColumnFamily,
        key: &'a [u8],
        at: u64,
    ) -> InCachedBlocks<'a> {
        let (levels, hash) = (self.version.family(family), hash_key(key));
        levels.touch_newest_filters(hash);
        search_cached_blocks(levels.filtered(key, hash), key, hash, at)
    }

    /// The value of a tree key, or that it has none; `None` if the tables may have it.
    #[inline]
    #[expect(clippy::option_option, reason = "it is the result of `Tree::get_cached`")]
    pub(super) fn get_in_memtables(
        &self,
        family: ColumnFamily,
        key: &[u8],
        at: u64,
    ) -> Option<Option<Value>> {
        for memtable in self.memtables() {
            memtable.try_catch_up(family, at);
            match memtable.get(family, key, at) {
                (Some(found), deleted) => return Some(visible(found, deleted)),
                (None, 0) => {}
                // All that is older is deleted.
                (None, _) => return Some(None),
            }
        }
        None
    }
}

/// The value of a key in some tables, or the first block that must be read for it.
pub(super) type InCachedBlocks<'a> = Result<Option<Value>, (&'a Rc<TableHandle>, MissingBlock)>;

/// Looks for a tree key in these tables, the newest first.
#[inline]
pub(super) fn search_cached_blocks<'a>(
    tables: impl Iterator<Item = &'a Rc<TableHandle>>,
    key: &[u8],
    hash: u64,
    at: u64,
) -> InCachedBlocks<'a> {
    for handle in tables {
        let TableHandle { table, tombstones, .. } = &**handle;
        let deleted = if tombstones.is_empty() { 0 } else { tombstones.newest_over(key, at) };
        if table.may_contain(hash)
            && let Some(found) = table.search_cached(key, at).map_err(|it| (handle, it))?
        {
            return Ok(visible(found, deleted));
        }
        if deleted > 0 {
            break;
        }
    }
    Ok(None)
}

pub(super) fn visible(found: Found, deleted: u64) -> Option<Value> {
    (found.kind == EntryKind::Put && found.sequence > deleted).then_some(found.value)
}
