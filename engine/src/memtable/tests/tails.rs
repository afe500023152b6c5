//! Sorts, and the indexing of tails step by step.

use super::*;
use crate::memtable::sort::Sort;
use crate::table::common_len;
use std::cmp::Reverse;

pub(super) const SHAPES: u64 = 10;

/// The shapes of [`key`], their mixture, and those that are hard for a sort.
pub(super) fn hard_key(numbers: &mut Numbers, shape: u64, number: u64) -> Vec<u8> {
    match shape {
        0..5 => key(numbers, shape),
        5 => key(numbers, number % 5),
        6 => b"one key that is written again and again".to_vec(),
        7 => [key(numbers, 4), vec![0; 300], key(numbers, 3)].concat(),
        8 => number.to_be_bytes().to_vec(),
        _ => (1u64 << numbers.below(64)).to_be_bytes().to_vec(),
    }
}

fn expected_order(arena: &Arena) -> Vec<(&[u8], u64)> {
    let entries = arena.entries_since(WritePosition::default());
    let mut order: Vec<_> = entries.map(|entry| (entry.key, entry.sequence)).collect();
    order.sort_by_key(|(key, sequence)| (*key, Reverse(*sequence)));
    order
}

#[test]
fn a_sort_orders_keys_of_any_shape_in_many_steps() {
    for (shape, count) in (0..SHAPES).flat_map(|it| [1, 2, 7, 513, 9000].map(|count| (it, count))) {
        let (memtable, mut numbers) = (memtable(), Numbers::new(count));
        for number in 0..count {
            append(&memtable, &hard_key(&mut numbers, shape, number), b"");
        }
        let family = memtable.family(Default).borrow();
        let (mut sort, mut steps) = (Sort::new(WritePosition::default(), family.entries()), 0);
        while !sort.is_done() {
            sort.step(&family.arena);
            steps += 1;
        }
        let sorted = (0..).map_while(|rank| sort.get(rank)).map(|entry| family.arena.key(entry));
        assert!(sorted.eq(expected_order(&family.arena)), "{count} keys of shape {shape}");
        assert!((count / 512..=1 + count / 10).contains(&steps), "shape {shape}: {steps} steps");
    }
}

#[test]
fn a_tail_is_indexed_while_it_grows() {
    for shape in 0..SHAPES {
        let (memtable, mut numbers) = (memtable(), Numbers::new(shape));
        let mut write = || {
            append(&memtable, &hard_key(&mut numbers, shape, memtable.last_sequence()), b"");
        };
        for burst in [1100, 3000, 1100, 5] {
            (0..burst).for_each(|_| write());
            let (at, family) = (memtable.last_sequence(), memtable.family(Default));
            while !family.borrow().is_indexed(at) {
                family.borrow_mut().index_step();
                write();
            }
            let Family { arena, index, .. } = &*family.borrow();
            let leaf_slots =
                std::iter::successors(index.first(), |leaf_slot| index.next(*leaf_slot));
            let indexed = leaf_slots.map(|leaf_slot| arena.key(index.entry(leaf_slot)));
            let expected = expected_order(arena).into_iter().filter(|entry| entry.1 <= at);
            assert!(indexed.filter(|entry| entry.1 <= at).eq(expected), "shape {shape}");
        }
    }
}

#[test]
fn versions_of_a_key_behind_a_full_leaf_share_leaves() {
    let memtable = memtable();
    (0..node::FANOUT).for_each(|number| put(&memtable, &number.to_be_bytes(), b""));
    (0..10_000).for_each(|_| put(&memtable, b"hot", b""));
    let bytes = memtable.family(Default).borrow().index.allocated_bytes();
    assert!(bytes < 30 * 10_000, "{bytes} bytes");
}

#[test]
fn prefixes_by_words_equal_those_by_bytes() {
    let bytes: Vec<u8> = (1..=20).collect();
    for (len, at) in (0..=20).flat_map(|len| (0..=22).map(move |at| (len, at))) {
        let mut padded = [&bytes[..len], &[0; 30]].concat();
        assert_eq!(prefix_at(&bytes[..len], at).to_be_bytes(), padded[at..at + 8]);
        padded[at] = 0xff;
        assert_eq!(common_len(&bytes[..len], &padded), len.min(at));
    }
}

#[test]
fn a_task_that_never_yields_completes_the_index_with_its_gets() {
    pinion_runtime::executor::block_on(async {
        let memtable = memtable();
        (0..5000u32).for_each(|number| append(&memtable, &number.to_le_bytes(), b"value"));
        while !pinion_runtime::is_overdue() {
            std::hint::spin_loop();
        }
        for number in 0..1000u32 {
            memtable.try_catch_up(Default, 5000);
            assert_eq!(value_at(&memtable, &number.to_le_bytes(), 5000).unwrap(), b"value");
        }
        assert!(memtable.try_catch_up(Default, 5000));
    })
    .unwrap();
}

#[test]
fn an_overdue_task_indexes_none_of_many_short_tails() {
    pinion_runtime::executor::block_on(async {
        let memtables: Vec<_> = (0..300).map(|_| memtable()).collect();
        for memtable in &memtables {
            (0..GROUP).for_each(|number| append(memtable, &number.to_le_bytes(), b""));
        }
        let (before, at) = (index_inserts(), GROUP as u64);
        while !pinion_runtime::is_overdue() {
            std::hint::spin_loop();
        }
        for memtable in &memtables {
            assert!(!memtable.try_catch_up(Default, at));
            assert_eq!(value_at(memtable, &7usize.to_le_bytes(), at).unwrap(), b"");
        }
        assert_eq!(index_inserts(), before);
        for memtable in &memtables {
            while !memtable.try_catch_up(Default, at) {
                pinion_runtime::yield_now().await;
            }
        }
        assert_eq!(index_inserts() - before, 300 * at);
    })
    .unwrap();
}
