//! Searches of a tail: what they find, and what they cost.

use super::tails::{SHAPES, hard_key};
use super::*;
use crate::tree::Direction::{self, Backward, Forward};
use futures_util::FutureExt as _;

/// The tree keys and sequences of up to `count` keys from a target on.
fn scan(
    memtable: &Rc<Memtable>,
    at: u64,
    (target, direction): (&[u8], Direction),
    count: usize,
) -> Vec<(Vec<u8>, u64)> {
    let mut source = MemtableSource::new(memtable.clone(), Default, at);
    match direction {
        Forward => source.seek(target, u64::MAX).now_or_never().unwrap(),
        Backward => source.seek_before(target).now_or_never().unwrap(),
    }
    let mut found: Vec<(Vec<u8>, u64)> = Vec::new();
    while source.is_valid() && found.len() <= count {
        let EntryRef { key, sequence, .. } = source.entry();
        // Backward, the index gives the older versions first.
        found.pop_if(|(last, _)| last == key);
        found.push((key.to_vec(), sequence));
        source.step(direction).now_or_never().unwrap();
    }
    found.truncate(count);
    found
}

#[test]
fn gets_and_scans_agree_with_a_map_whatever_is_indexed() {
    for shape in 0..SHAPES {
        let (memtable, mut numbers) = (memtable(), Numbers::new(shape));
        let mut written = Vec::new();
        for round in 0..8 {
            for _ in 0..numbers.below(1500) + 600 {
                let key = hard_key(&mut numbers, shape, memtable.last_sequence());
                append(&memtable, &key, b"");
                written.push(([&[0], key.as_slice()].concat(), memtable.last_sequence()));
            }
            for _ in 0..numbers.below(round * 12 + 1) {
                memtable.family(Default).borrow_mut().index_step();
            }
            let at = memtable.last_sequence() - numbers.below(600) * (round % 2);
            let model: BTreeMap<_, _> = written.iter().filter(|it| it.1 <= at).cloned().collect();
            let pair = |(key, sequence): (&Vec<u8>, &u64)| (key.clone(), *sequence);
            for count in [3, 3, 3, 40, 300] {
                let number = numbers.below(at);
                let key = [vec![0], hard_key(&mut numbers, shape, number)].concat();
                let (found, _) = memtable.get(Default, &key, at);
                assert_eq!(found.map(|it| it.sequence), model.get(&key).copied(), "shape {shape}");
                let behind: Vec<_> = model.range(key.clone()..).take(count).map(pair).collect();
                assert_eq!(scan(&memtable, at, (&key, Forward), count), behind, "shape {shape}");
                let before: Vec<_> =
                    model.range(..key.clone()).rev().take(count).map(pair).collect();
                assert_eq!(scan(&memtable, at, (&key, Backward), count), before, "shape {shape}");
            }
        }
    }
}

#[test]
fn ranks_never_fall_as_keys_rise() {
    let mut numbers = Numbers::new(1);
    let long = |key: Vec<u8>| [vec![b'a'; 115], key].concat();
    let mut keys: Vec<_> = (0..600).map(|it| hard_key(&mut numbers, it % SHAPES, it)).collect();
    keys.extend((0..100).map(|_| long(key(&mut numbers, 3))));
    keys.sort();
    for base in keys.iter().step_by(7) {
        let memtable = memtable();
        append(&memtable, base, b"");
        let Family { arena, summary, .. } = &mut *memtable.family(Default).borrow_mut();
        summary.extend(arena);
        let rank = |key: &Vec<u8>| summary.segment(0).unwrap().rank(&[&[0], &key[..]].concat());
        assert!(keys.iter().map(rank).is_sorted(), "base {base:?}");
    }
}

#[test]
fn the_first_reads_of_a_long_tail_look_at_few_of_its_entries() {
    const COUNT: u64 = 1 << 17;
    let name = |number: u64| format!("\0tenant/table/user{number:012}").into_bytes();
    let scattered = |number| number * 7919 % COUNT;
    let orders: [(&str, &dyn Fn(u64) -> u64); 3] =
        [("scattered", &scattered), ("ascending", &|it| it), ("descending", &|it| COUNT - it)];
    for (order, number_of) in orders {
        let memtable = memtable();
        (0..COUNT).for_each(|number| append(&memtable, &name(number_of(number))[1..], b""));
        let (inserts, mut last) = (index_inserts(), search_cost());
        let mut cost = || search_cost() - std::mem::replace(&mut last, search_cost());
        assert!(!memtable.try_catch_up(Default, COUNT));
        assert!(memtable.get(Default, &name(77), COUNT).0.is_some());
        assert!(memtable.get(Default, b"\0absent", COUNT).0.is_none());
        assert!(cost() < COUNT / 100, "{order}");
        for direction in [Forward, Backward] {
            assert_eq!(scan(&memtable, COUNT, (&name(COUNT / 3), direction), 10).len(), 10);
            let cost = cost();
            assert!(cost < COUNT / 4, "{order} keys, {direction:?}: {cost}");
        }
        assert_eq!(index_inserts(), inserts);
    }
}

#[test]
fn the_search_for_a_short_scan_yields_when_its_task_is_overdue() {
    pinion_runtime::executor::block_on(async {
        let memtable = memtable();
        (0..2000u32).for_each(|number| append(&memtable, &number.to_be_bytes(), b""));
        let mut source = MemtableSource::new(memtable, Default, 2000);
        while !pinion_runtime::is_overdue() {
            std::hint::spin_loop();
        }
        assert!(source.seek(b"", u64::MAX).now_or_never().is_none());
        source.seek(b"", u64::MAX).await;
        assert_eq!(source.entry().sequence, 1);
    })
    .unwrap();
}

#[test]
fn gets_beside_a_hot_key_do_not_read_its_versions() {
    let memtable = memtable();
    (0..20_000).for_each(|_| append(&memtable, b"hot", b""));
    assert!(!memtable.try_catch_up(Default, 20_000));
    let before = search_cost();
    for number in 0..1000u32 {
        let key = [&b"\0hot\0\0\0\0\0\0\0"[..], &number.to_le_bytes()].concat();
        assert!(memtable.get(Default, &key, 20_000).0.is_none());
    }
    assert_eq!(memtable.get(Default, b"\0hot", 5000).0.unwrap().sequence, 5000);
    assert!(search_cost() - before < 1000 * 30);
}

#[test]
fn most_versions_of_hot_keys_need_no_search_in_the_window() {
    let memtable = memtable();
    (0..50_000u32).for_each(|number| append(&memtable, &(number % 10).to_le_bytes(), b""));
    let before = search_cost();
    let found = scan(&memtable, 50_000, (b"", Forward), 20);
    assert!(found.iter().map(|(_, sequence)| *sequence).eq(49_991..=50_000));
    let cost = search_cost() - before;
    assert!(cost < (50_000 * family::cost::INSERT / 3) as u64, "{cost}");
}

#[test]
fn a_scan_of_the_index_passes_later_versions_by_a_search() {
    let memtable = memtable();
    for key in [b"a", b"b", b"c"] {
        put(&memtable, key, b"");
    }
    (0..2000).for_each(|_| put(&memtable, b"b", b"later"));
    let (before, mut expected) = (search_cost(), [(b"\0a", 1), (b"\0b", 2), (b"\0c", 3)]);
    for from in [(&b""[..], Forward), (b"\x01", Backward)] {
        assert_eq!(scan(&memtable, 3, from, 5), expected.map(|(key, at)| (key.to_vec(), at)));
        expected.reverse();
    }
    assert!(search_cost() - before < 100);
}

#[test]
fn a_summary_fits_in_the_reserved_bytes_and_goes_with_the_tail() {
    let memtable = memtable();
    (0..20_000u32).for_each(|number| append(&memtable, &number.to_le_bytes(), b""));
    let mut family = memtable.family(Default).borrow_mut();
    assert!((9..=11).contains(&(family.summary.allocated_bytes() / 20_000)));
    assert_eq!(memtable.allocated_bytes(), family.allocated_bytes());
    while family.tail_work() > 0 {
        family.index_step();
    }
    assert!(family.summary.numbers().is_empty());
}

#[test]
fn a_scan_yields_among_later_keys() {
    pinion_runtime::executor::block_on(async {
        let memtable = memtable();
        for key in [b"a", b"c"] {
            append(&memtable, key, b"");
        }
        (0..2000).for_each(|number| append(&memtable, format!("b{number}").as_bytes(), b""));
        while memtable.family(Default).borrow().tail_work() > 0 {
            memtable.family(Default).borrow_mut().index_step();
        }
        for (direction, sequence) in [(Forward, 2), (Backward, 1)] {
            let mut source = MemtableSource::new(memtable.clone(), Default, 2);
            match direction {
                Forward => source.seek(b"", u64::MAX).await,
                Backward => source.seek_before(b"\x01").await,
            }
            while !pinion_runtime::is_overdue() {
                std::hint::spin_loop();
            }
            assert!(!source.try_step(direction));
            assert!(!source.try_step(direction));
            source.step(direction).await;
            assert_eq!(source.entry().sequence, sequence);
        }
    })
    .unwrap();
}

#[test]
fn one_pass_finds_the_keys_behind_the_later_keys_of_a_half_inserted_tail() {
    let memtable = memtable();
    append(&memtable, b"z", b"");
    (0..10_000u32).for_each(|number| append(&memtable, &number.to_be_bytes(), b""));
    let start = index_inserts();
    while index_inserts() - start < 2000 {
        memtable.family(Default).borrow_mut().index_step();
    }
    let before = index_inserts();
    assert_eq!(scan(&memtable, 1, (b"", Forward), 1), [(b"\0z".to_vec(), 1)]);
    assert_eq!(index_inserts(), before);
}
