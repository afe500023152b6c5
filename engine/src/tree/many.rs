//! Lookups and prefetching for many keys at once, each of its own tree.
//!
//! A lookup in memory mostly waits for cache lines, one after the other. Here a group of keys goes
//! through each stage together, so that their waits overlap: first the row cache, then the
//! memtables, the filters, and the first table whose filter lets the key pass.

mod search;

use self::search::{Outcome, TreeKeys, search};
use super::{Miss, Tree, View};
use crate::cache::{BlockCache, RowKey, Rows};
use crate::memtable::{GROUP, Memtable};
use pinion_runtime::prefetch_all;
use pinion_types::ColumnFamily;
use std::cell::Ref;

/// A key to look up with [`get_many`].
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

/// What [`get_many`] has found in memory.
#[derive(Clone, Copy)]
pub enum Cached<'a> {
    /// The key's value, or that it has none.
    Known(Option<&'a [u8]>),
    /// The lookup needs a small block.
    Small(&'a Miss<'a>),
    /// It needs a large one.
    Large,
}

/// Looks up keys of any trees, several times as fast as one by one. Calls `each` for every key, in
/// order, with its position and with its value or the read that it needs. The row cache may also
/// know a value whose block is no longer cached.
///
/// # Panics
/// `each` may read trees. If it writes to one, that may panic.
pub fn get_many<'a>(
    gets: impl IntoIterator<Item = Get<'a>>,
    mut each: impl FnMut(usize, Cached<'_>),
) {
    let mut position = 0;
    in_groups(gets.into_iter(), |group| {
        get_group(group, &mut |result| {
            each(position, result);
            position += 1;
        });
    });
}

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
type ResultSink<'a> = dyn FnMut(Cached<'_>) + 'a;
type Views<'a> = [Option<Ref<'a, View>>; GROUP];

fn get_group(gets: &[Get<'_>], each: &mut ResultSink<'_>) {
    let cache: &BlockCache = &gets[0].tree.0.env.cache;
    let is_shared = gets.iter().all(|get| std::ptr::eq(&raw const *get.tree.0.env.cache, cache));
    let Some(mut rows) = cache.rows().filter(|_| is_shared) else {
        return get_without_rows(gets, each);
    };
    let mut keys = [None; GROUP];
    for (slot, get) in keys.iter_mut().zip(gets) {
        let key = RowKey::new(get.tree.0.row_owners.of(get.family, &mut rows), get.key);
        rows.touch(key);
        *slot = Some(key);
    }
    let values = cached_values(&rows, &keys[..gets.len()]);
    let values = &values[..gets.len()];
    let hits = values.iter().flatten().count();
    cache.count_hits(hits);
    if hits == gets.len() {
        return values.iter().for_each(|value| each(Cached::Known(*value)));
    }
    let (mut missed, mut count) = ([gets[0]; GROUP], 0);
    for index in (0..gets.len()).filter(|index| values[*index].is_none()) {
        (missed[count], keys[count]) = (gets[index], keys[index]);
        count += 1;
    }
    let missed = &missed[..count];
    let (tree_keys, views) = (TreeKeys::of(missed), views_of(missed));
    let mut outcomes = [const { Outcome::Absent }; GROUP];
    search(missed, &tree_keys, &views, &mut outcomes);
    let mut rest = outcomes.iter();
    for value in values {
        match value {
            Some(_) => each(Cached::Known(*value)),
            None => rest.next().expect("each miss has an outcome").show(each),
        }
    }
    for ((key, get), outcome) in keys.into_iter().flatten().zip(missed).zip(&outcomes) {
        if !matches!(outcome, Outcome::Absent) {
            get.tree.note_read(get.family);
        }
        if let Some(value) = outcome.value() {
            cache.insert_row(&mut rows, key, value);
        } else if matches!(outcome, Outcome::Small(_)) {
            get.tree.note_read(get.family);
        }
    }
}

#[cold]
fn get_without_rows(gets: &[Get<'_>], each: &mut ResultSink<'_>) {
    let (tree_keys, views) = (TreeKeys::of(gets), views_of(gets));
    let mut outcomes = [const { Outcome::Absent }; GROUP];
    search(gets, &tree_keys, &views, &mut outcomes);
    outcomes[..gets.len()].iter().for_each(|outcome| outcome.show(each));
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
    for (slot, get) in views.iter_mut().zip(gets) {
        let view = Ref::map(get.tree.0.view.borrow(), |view| &**view);
        prefetch_all(&*view);
        *slot = Some(view);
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
