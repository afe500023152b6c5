//! Lookups and prefetching for many keys at once, each of its own tree.
//!
//! A lookup in memory mostly waits for cache lines, one after the other. Here a group of keys goes
//! through each stage together, so that their waits overlap: first the row cache, then the
//! memtables, the filters, and the first table whose filter lets the key pass.

use super::{TableHandle, Tree, View, visible};
use crate::batch::BatchView;
use crate::cache::{BlockCache, RowKey, Rows};
use crate::memtable::{GROUP, Memtable, Newest};
use crate::table::{Search, Value, hash_key};
use pinion_runtime::prefetch_all;
use pinion_types::ColumnFamily;
use std::cell::Ref;
use std::rc::Rc;

/// A key to look up with [`get_many_cached`].
#[derive(Clone, Copy)]
pub struct Get<'a> {
    tree: &'a Tree,
    family: ColumnFamily,
    key: &'a [u8],
}

impl<'a> Get<'a> {
    /// A lookup of a stored key.
    #[inline]
    pub fn new(tree: &'a Tree, family: ColumnFamily, key: &'a [u8]) -> Self {
        Self { tree, family, key }
    }
}

/// Looks up keys of any trees, several times as fast as one by one. Calls `each` for every key, in
/// order, with its position and with what [`Tree::get_cached`] returns for it. The row cache may
/// also know a value whose block is no longer cached.
///
/// # Panics
/// `each` may read trees. If it writes to one, that may panic.
pub fn get_many_cached<'a>(
    gets: impl IntoIterator<Item = Get<'a>>,
    mut each: impl FnMut(usize, Option<Option<&[u8]>>),
) {
    let mut position = 0;
    in_groups(gets.into_iter(), |group| {
        get_group(group, &mut |result| {
            each(position, result);
            position += 1;
        });
    });
}

/// A hint that these batches are written next. It does nothing: a write searches nothing.
pub fn touch_writes<'a>(_writes: impl IntoIterator<Item = (&'a Tree, BatchView<'a>)>) {}

/// Prefetches what [`Tree::get_cached`] of these keys looks at in the newest memtables.
pub fn touch_gets<'a>(gets: impl IntoIterator<Item = Get<'a>>) {
    in_groups(gets.into_iter(), |group| touch_memtables(group, &views_of(group)));
}

fn in_groups<'a>(gets: impl Iterator<Item = Get<'a>>, mut each: impl FnMut(&[Get<'a>])) {
    let mut gets = gets.fuse();
    while let Some(first) = gets.next() {
        let (mut group, mut count) = ([first; GROUP], 1);
        for get in gets.by_ref().take(GROUP - 1) {
            prefetch_all(&get.tree.0.row_owners);
            prefetch_all(&get.tree.0.env);
            group[count] = get;
            count += 1;
        }
        each(&group[..count]);
    }
}

/// Receives the results of a group, in order.
type Each<'a> = dyn FnMut(Option<Option<&[u8]>>) + 'a;
type Views<'a> = [Option<Ref<'a, View>>; GROUP];

fn get_group(gets: &[Get<'_>], each: &mut Each<'_>) {
    let cache: &BlockCache = &gets[0].tree.0.env.cache;
    let is_shared = gets.iter().all(|get| std::ptr::eq(&raw const *get.tree.0.env.cache, cache));
    let Some(mut rows) = cache.rows().filter(|_| is_shared) else {
        return search(gets, &views_of(gets)).iter().for_each(|lookup| each(lookup.result()));
    };
    let mut keys = [None; GROUP];
    for (place, get) in keys.iter_mut().zip(gets) {
        let key = RowKey::new(get.tree.0.row_owners.of(get.family, &mut rows), get.key);
        rows.touch(key);
        *place = Some(key);
    }
    let values = cached_values(&rows, &keys[..gets.len()]);
    let values = &values[..gets.len()];
    let hits = values.iter().flatten().count();
    cache.count_hits(hits);
    if hits == gets.len() {
        return values.iter().for_each(|value| each(Some(*value)));
    }
    let mut missed = (Vec::with_capacity(gets.len()), Vec::with_capacity(gets.len()));
    let all = gets.iter().copied().zip(keys.iter().flatten().copied()).zip(values);
    missed.extend(all.filter(|(_, value)| value.is_none()).map(|(missed, _)| missed));
    let (missed_gets, missed_keys) = missed;
    let views = views_of(&missed_gets);
    let outcomes = search(&missed_gets, &views);
    let mut results = outcomes.iter().map(Outcome::result);
    for value in values {
        each(if value.is_some() { Some(*value) } else { results.next().flatten() });
    }
    for ((key, get), outcome) in missed_keys.into_iter().zip(&missed_gets).zip(&outcomes) {
        if let Some(Some(value)) = outcome.result() {
            get.tree.note_read(get.family);
            cache.insert_row(&mut rows, key, value);
        }
    }
}

fn cached_values<'a>(rows: &'a Rows, keys: &[Option<RowKey<'_>>]) -> [Option<&'a [u8]>; GROUP] {
    let (mut candidates, mut values) = ([None; GROUP], [None; GROUP]);
    for (candidate, key) in candidates.iter_mut().zip(keys.iter().flatten()) {
        *candidate = rows.candidate(*key);
    }
    for ((value, candidate), key) in values.iter_mut().zip(&candidates).zip(keys.iter().flatten()) {
        *value = candidate.and_then(|candidate| candidate.value_of(*key));
    }
    values
}

fn views_of<'a>(gets: &[Get<'a>]) -> Views<'a> {
    let mut views = [const { None }; GROUP];
    for (place, get) in views.iter_mut().zip(gets) {
        let view = Ref::map(get.tree.0.view.borrow(), |view| &**view);
        prefetch_all(&*view);
        *place = Some(view);
    }
    views
}

fn touch_memtables(gets: &[Get<'_>], views: &Views<'_>) {
    // A single key has no other to wait with.
    if gets.len() > 1 {
        let keys = gets.iter().zip(views.iter().flatten());
        Memtable::touch_many(keys.map(|(get, view)| (&*view.active, get.family, get.key)));
    }
}

/// The result of a lookup in memtables and tables.
enum Outcome<'a> {
    Unknown,
    Absent,
    InMemtable(Ref<'a, [u8]>),
    InTable(Value),
}

impl Outcome<'_> {
    fn of_tables(value: Option<Value>) -> Self {
        value.map_or(Self::Absent, Self::InTable)
    }

    #[expect(clippy::option_option, reason = "it is the result of `Tree::get_cached`")]
    fn result(&self) -> Option<Option<&[u8]>> {
        match self {
            Self::Unknown => None,
            Self::Absent => Some(None),
            Self::InMemtable(value) => Some(Some(value)),
            Self::InTable(value) => Some(Some(value)),
        }
    }
}

/// Looks up a group in its trees.
fn search<'a>(gets: &[Get<'_>], views: &'a Views<'_>) -> Vec<Outcome<'a>> {
    touch_memtables(gets, views);
    let mut tree_keys = Vec::with_capacity(gets.iter().map(|get| 1 + get.key.len()).sum());
    for get in gets {
        tree_keys.push(get.family.as_byte());
        tree_keys.extend_from_slice(get.key);
    }
    let mut tree_keys = tree_keys.as_slice();
    let mut outcomes = Vec::with_capacity(gets.len());
    let mut lookups = Vec::with_capacity(gets.len());
    for (&Get { family, key, .. }, view) in gets.iter().zip(views.iter().flatten()) {
        let key = tree_keys.split_off(..=key.len()).expect("each key was appended");
        outcomes.push(match view.memtables().find_map(|memtable| memtable.newest(family, key)) {
            Some(Newest::Value(value)) => Outcome::InMemtable(value),
            Some(Newest::Deleted) => Outcome::Absent,
            None => {
                let (place, hash) = (outcomes.len(), hash_key(key));
                prefetch_all(view.version.family(family));
                lookups.push(TableLookup { place, view, family, key, hash, search: None });
                Outcome::Unknown
            }
        });
    }
    search_tables(gets, lookups, &mut outcomes);
    outcomes
}

/// A key that the memtables do not know.
struct TableLookup<'a> {
    /// Its place among the outcomes.
    place: usize,
    view: &'a View,
    family: ColumnFamily,
    key: &'a [u8],
    hash: u64,
    search: Option<(Search<'a>, &'a Rc<TableHandle>)>,
}

fn search_tables(
    gets: &[Get<'_>],
    mut lookups: Vec<TableLookup<'_>>,
    outcomes: &mut [Outcome<'_>],
) {
    for lookup in &lookups {
        lookup.view.version.family(lookup.family).touch_newest_filters(lookup.hash);
    }
    let mut candidates = Vec::with_capacity(4 * lookups.len());
    for (number, lookup) in lookups.iter().enumerate() {
        outcomes[lookup.place] = Outcome::Absent;
        let tables = lookup.view.version.family(lookup.family).filtered(lookup.key, lookup.hash);
        tables.for_each(|table| candidates.push((number, table)));
    }
    for (number, table) in &candidates {
        table.table.touch_filter(lookups[*number].hash);
    }
    for (number, table) in candidates {
        let lookup = &mut lookups[number];
        let is_covered = || {
            !table.tombstones.is_empty() && table.tombstones.newest_over(lookup.key, u64::MAX) > 0
        };
        let outcome = &mut outcomes[lookup.place];
        if matches!(outcome, Outcome::Absent)
            && (table.table.may_contain(lookup.hash) || is_covered())
        {
            *outcome = Outcome::Unknown;
            lookup.search = (!is_covered()).then(|| (Search::new(&table.table, lookup.key), table));
        }
    }
    lookups.retain(|lookup| matches!(outcomes[lookup.place], Outcome::Unknown));
    for _ in 0..Search::STEPS {
        for (search, _) in lookups.iter_mut().filter_map(|lookup| lookup.search.as_mut()) {
            search.step();
        }
    }
    for TableLookup { place, view, family, key, search, .. } in lookups {
        let found = match search.map(|(search, table)| search.finish().map_err(|it| (table, it))) {
            Some(Ok(Some(found))) => Some(visible(found, 0)),
            Some(Err((table, missing))) => {
                let tree = &gets[place].tree.0;
                tree.env.misses.note(&tree.view.borrow(), key, table, missing);
                None
            }
            // The plain lookup handles range tombstones and errors of a filter.
            Some(Ok(None)) | None => view.get_in_cached_blocks(family, key, u64::MAX).ok(),
        };
        outcomes[place] = found.map_or(Outcome::Unknown, Outcome::of_tables);
    }
}
