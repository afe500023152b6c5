//! The lookup of a group of keys in memtables and tables. Its lists are on the stack, because a
//! group often has only a few keys.

use super::{Cached, Get, ResultSink, Views, touch_memtables};
use crate::memtable::{GROUP, MemtableResult};
use crate::table::{TableSearch, Value, hash_key};
use crate::tree::lookup::{InCachedBlocks, visible};
use crate::tree::{Miss, TableHandle, View};
use pinion_runtime::prefetch_all;
use pinion_types::ColumnFamily;
use std::cell::{Cell, Ref};
use std::rc::Rc;

/// Filters that are prefetched together at most.
const FILTERS_MAX: usize = 4 * GROUP;
/// Bytes that the memory for a group's keys keeps.
const KEYS_BYTES_KEPT: usize = 8 << 10;

/// The result of a lookup in memtables and tables.
pub(super) enum Outcome<'a> {
    Absent,
    InMemtable(Ref<'a, [u8]>),
    InTable(Value),
    Small(Miss<'a>),
    Large,
}

/// The tree keys of a group, one after the other. The next group uses their memory again.
pub(super) struct TreeKeys<'a> {
    bytes: Vec<u8>,
    spare: &'a Cell<Vec<u8>>,
}

/// A key that the memtables do not know.
struct TableLookup<'a> {
    /// Its index among the outcomes.
    index: usize,
    view: &'a View,
    family: ColumnFamily,
    key: &'a [u8],
    hash: u64,
    /// Whether a table may have the key, or a range tombstone over it.
    has_table: bool,
    search: Option<(TableSearch<'a>, &'a Rc<TableHandle>)>,
}

type TableLookups<'a> = [Option<TableLookup<'a>>];

impl Outcome<'_> {
    #[inline]
    pub(super) fn value(&self) -> Option<&[u8]> {
        match self {
            Self::InMemtable(value) => Some(value),
            Self::InTable(value) => Some(value),
            Self::Absent | Self::Small(_) | Self::Large => None,
        }
    }

    #[inline]
    pub(super) fn show(&self, each: &mut ResultSink<'_>) {
        each(match self {
            Self::Small(miss) => Cached::Small(miss),
            Self::Large => Cached::Large,
            known => Cached::Known(known.value()),
        });
    }
}

impl<'a> TreeKeys<'a> {
    pub(super) fn of(gets: &[Get<'a>]) -> Self {
        let spare = &gets[0].tree.0.env.tree_keys;
        let mut bytes = spare.take();
        for get in gets {
            bytes.push(get.family.as_byte());
            bytes.extend_from_slice(get.key);
        }
        Self { bytes, spare }
    }
}

impl Drop for TreeKeys<'_> {
    fn drop(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(KEYS_BYTES_KEPT);
        self.spare.set(std::mem::take(&mut self.bytes));
    }
}

/// Looks up a group in its trees. The `outcomes` must be `Absent` at first.
pub(super) fn search<'a>(
    gets: &[Get<'_>],
    tree_keys: &'a TreeKeys<'_>,
    views: &'a Views<'_>,
    outcomes: &mut [Outcome<'a>],
) {
    touch_memtables(gets, views);
    let mut tree_keys = tree_keys.bytes.as_slice();
    let (mut lookups, mut count) = ([const { None }; GROUP], 0);
    for (index, (get, view)) in gets.iter().zip(views.iter().flatten()).enumerate() {
        let family = get.family;
        let key = tree_keys.split_off(..=get.key.len()).expect("each key was appended");
        match view.memtables().find_map(|memtable| memtable.newest(family, key)) {
            Some(MemtableResult::Value(value)) => outcomes[index] = Outcome::InMemtable(value),
            Some(MemtableResult::Deleted) => {}
            None => {
                prefetch_all(view.version.family(family));
                let (hash, has_table, search) = (hash_key(key), false, None);
                lookups[count] =
                    Some(TableLookup { index, view, family, key, hash, has_table, search });
                count += 1;
            }
        }
    }
    if count > 0 {
        search_tables(&mut lookups[..count], outcomes);
    }
}

fn search_tables<'a>(lookups: &mut TableLookups<'a>, outcomes: &mut [Outcome<'a>]) {
    for lookup in lookups.iter().flatten() {
        lookup.view.version.family(lookup.family).touch_newest_filters(lookup.hash);
    }
    find_first_tables(lookups);
    for _ in 0..TableSearch::STEPS {
        for (search, _) in lookups.iter_mut().flatten().filter_map(|it| it.search.as_mut()) {
            search.step();
        }
    }
    for lookup in lookups.iter_mut().flatten().filter(|lookup| lookup.has_table) {
        let TableLookup { index, view, family, key, .. } = *lookup;
        outcomes[index] = match lookup.finish() {
            Ok(value) => value.map_or(Outcome::Absent, Outcome::InTable),
            Err((table, missing)) if missing.is_small() => {
                let version = &view.version;
                Outcome::Small(Miss { version, table, missing, family, tree_key: key })
            }
            Err(_) => Outcome::Large,
        };
    }
}

/// Begins each search in the first table whose filter lets the key pass.
fn find_first_tables(lookups: &mut TableLookups<'_>) {
    let (mut candidates, mut count) = ([None; FILTERS_MAX], 0);
    for number in 0..lookups.len() {
        let Some(TableLookup { view, family, key, hash, .. }) = lookups[number] else { continue };
        for table in view.version.family(family).filtered(key, hash) {
            if count == FILTERS_MAX {
                ask_filters(&candidates, lookups);
                count = 0;
            }
            candidates[count] = Some((number, table));
            count += 1;
        }
    }
    ask_filters(&candidates[..count], lookups);
}

/// Each candidate is a table with the number of a lookup.
fn ask_filters<'a>(
    candidates: &[Option<(usize, &'a Rc<TableHandle>)>],
    lookups: &mut TableLookups<'a>,
) {
    for (number, table) in candidates.iter().flatten() {
        lookups[*number].as_ref().inspect(|lookup| table.table.touch_filter(lookup.hash));
    }
    for &(number, table) in candidates.iter().flatten() {
        let Some(lookup) = lookups[number].as_mut().filter(|it| !it.has_table) else { continue };
        if table.tombstones.newest_over(lookup.key, u64::MAX) > 0 {
            lookup.has_table = true;
        } else if table.table.may_contain(lookup.hash) {
            lookup.has_table = true;
            lookup.search = Some((TableSearch::new(&table.table, lookup.key), table));
        }
    }
}

impl<'a> TableLookup<'a> {
    fn finish(&mut self) -> InCachedBlocks<'a> {
        if let Some((search, table)) = self.search.take()
            && let Some(found) = search.finish().map_err(|missing| (table, missing))?
        {
            return Ok(visible(found, 0));
        }
        // The plain lookup handles range tombstones and errors of a filter.
        self.view.get_in_cached_blocks(self.family, self.key, u64::MAX)
    }
}
