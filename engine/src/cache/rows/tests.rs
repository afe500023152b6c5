//! The row cache against a map, and its use of memory.

use super::*;
use crate::cache::BlockCache;
use std::collections::BTreeMap;

fn get<'a>(rows: &'a mut Rows, key: RowKey<'_>) -> Option<&'a [u8]> {
    rows.remove_invalid();
    rows.candidate(key)?.value_of(key)
}

#[test]
fn a_row_is_the_newest_or_missing_while_positions_wrap_around() {
    let mut rows = Rows { start: u32::MAX - 20_000, ..Rows::default() };
    let owners = [rows.new_owner(), rows.new_owner()];
    let (mut model, mut hits, budget) = (BTreeMap::new(), 0, 5 * CHUNK_BYTES);
    for step in 0..100_000_u32 {
        let [action, owner, len, low, high, ..] = hash_key(&step.to_le_bytes()).to_le_bytes();
        let name = (usize::from(owner % 2), [low, high % 4]);
        let key = RowKey::new(owners[name.0], &name.1);
        if action < 50 {
            rows.invalidate(key);
            model.remove(&name);
        } else if let Some(value) = get(&mut rows, key) {
            assert_eq!(Some(value), model.get(&name).map(Vec::as_slice), "step {step}");
            hits += 1;
        } else {
            let value = step.to_le_bytes().repeat(usize::from(len) / 2);
            rows.insert(key, &value, |bytes| bytes <= budget);
            model.insert(name, value);
        }
        assert!(rows.byte_len() <= budget);
        if step % 10_000 == 0 {
            rows.shrink_to(budget / 2);
        }
    }
    assert!(hits > 10_000 && rows.start < u32::MAX / 2, "{hits} hits");
    rows.shrink_to(0);
    assert_eq!((rows.byte_len(), rows.stored, rows.index.len()), (0, 0, 0));
}

#[test]
fn keys_with_the_same_hash_are_told_apart() {
    let mut rows = Rows::default();
    let key = RowKey::new(rows.new_owner(), b"key");
    rows.insert(key, b"value", |_| true);
    assert_eq!(get(&mut rows, key), Some(&b"value"[..]));
    assert_eq!(get(&mut rows, RowKey { key: b"other", ..key }), None);
    assert_eq!(get(&mut rows, RowKey { owner: 2, ..key }), None);
}

#[test]
fn a_key_that_changes_often_does_not_fill_the_memory() {
    let mut rows = Rows::default();
    let key = RowKey::new(rows.new_owner(), b"key");
    for _ in 0..10_000 {
        rows.insert(key, &[7; 100], |_| true);
        rows.invalidate(key);
        assert_eq!(get(&mut rows, key), None);
    }
    assert_eq!(rows.chunks.len(), 1);
}

#[test]
fn rows_take_half_of_an_unused_budget_and_give_it_back() {
    let budget = 4 << 20;
    let cache = BlockCache::new(budget);
    let mut rows = cache.rows().unwrap();
    let owner = rows.new_owner();
    for number in 0..50_000_u32 {
        cache.insert_row(&mut rows, RowKey::new(owner, &number.to_le_bytes()), &[7; 100]);
    }
    assert!((budget / 3..=budget / 2).contains(&rows.byte_len()));
    assert!(cache.stats().used_bytes >= rows.byte_len());
    drop(rows);
    let reservation = cache.reserve(crate::cache::Purpose::Index, budget / 4 * 3);
    assert!(cache.stats().used_bytes <= budget);
    drop(reservation);
    cache.set_budget(budget / 8);
    assert!(cache.stats().used_bytes <= budget / 8);
}
