//! Writes that are not indexed yet: what their readers pay, and what is counted.

use super::*;
use crate::index_inserts;
use crate::memtable::search_cost;
use crate::tree::Probe;
use futures_util::future::{join, join_all};
use pinion_runtime::yield_now;
use pinion_types::ColumnFamily::Lock;

const KEYS: u64 = 5000;

/// Writes the keys below `count` in a scattered order.
fn burst(fixture: &mut Fixture, count: u64, value: &[u8]) {
    (0..count).for_each(|number| fixture.put(&key(number * 7919 % count), value));
}

async fn filled(directory: PathBuf) -> Fixture {
    let mut fixture = Fixture::new(directory, TreeOptions::default()).await;
    burst(&mut fixture, KEYS, b"old");
    fixture
}

#[test]
fn a_bulk_load_and_its_upkeep_index_nothing() {
    simulated(1, |directory| async {
        let before = index_inserts();
        let mut fixture = filled(directory).await;
        fixture.tree.rotate();
        burst(&mut fixture, KEYS, b"new");
        assert_eq!(fixture.tree.size().keys, 2 * KEYS);
        waste_of(&fixture.tree).await;
        assert_eq!(fixture.tree.get_cached(Lock, &key(1)), Some(None));
        fixture.flush().await;
        let expected: Vec<_> = (0..KEYS).map(|number| (key(number), b"new".to_vec())).collect();
        assert_eq!(fixture.content().await, expected);
        assert_eq!(index_inserts(), before);
    });
}

#[test]
fn a_rare_get_neither_waits_nor_indexes() {
    simulated(1, |directory| async {
        let mut fixture = filled(directory).await;
        let (snapshot, before) = (fixture.tree.snapshot(), (index_inserts(), search_cost()));
        burst(&mut fixture, KEYS, b"new");
        fixture.delete_range(&key(4), &key(5));
        for _ in 0..2 {
            let tree = &fixture.tree;
            assert_eq!(&*tree.get_cached(Values, &key(1)).unwrap().unwrap(), b"new");
            assert!(
                matches!(tree.probe(Values, &key(2)), Probe::Known(Some(it)) if *it == *b"new")
            );
            get_many_cached([Get::new(tree, Values, &key(3))], |_, got| {
                assert_eq!(got, Some(Some(&b"new"[..])));
            });
            assert_eq!(tree.get_cached(Values, &key(4)), Some(None));
            assert_eq!(tree.get_cached(Values, &key(KEYS)), Some(None));
            assert_eq!(&*snapshot.get_cached(Values, &key(4)).unwrap().unwrap(), b"old");
            tree.rotate();
        }
        assert_eq!(index_inserts(), before.0);
        assert!(search_cost() - before.1 < 12 * 100, "{}", search_cost() - before.1);
    });
}

#[test]
fn frequent_readers_complete_the_index_under_writes() {
    for kind in ["gets", "batches", "scans"] {
        simulated(1, |directory| async move {
            let mut fixture = filled(directory).await;
            let (tree, before) = (fixture.tree.clone(), (index_inserts(), search_cost()));
            let keys: Vec<_> = (0..100).map(key).collect();
            while index_inserts() - before.0 < fixture.index {
                assert!(fixture.index < 2 * KEYS, "{kind} starve the index");
                burst(&mut fixture, 100, kind.as_bytes());
                let check = |got: &[u8]| assert_eq!(got, kind.as_bytes());
                match kind {
                    "gets" => {
                        for key in &keys {
                            check(&tree.get_cached(Values, key).unwrap().unwrap());
                        }
                    }
                    "batches" => {
                        let gets = keys.iter().map(|key| Get::new(&tree, Values, key));
                        get_many_cached(gets, |_, got| check(got.unwrap().unwrap()));
                    }
                    _ => {
                        let scan = tree.iter(Values, b"", &key(100), IterOptions::default());
                        collect(scan).await.iter().for_each(|(_, value)| check(value));
                    }
                }
            }
            let cost = search_cost() - before.1;
            assert!(cost < 30 * KEYS, "{kind} searched for {cost}");
        });
    }
}

#[test]
fn scans_see_their_moment_while_others_write_and_index() {
    for seed in 0..4 {
        simulated(seed, |directory| async move {
            let mut fixture = filled(directory).await;
            let (tree, scans) = (fixture.tree.clone(), Cell::new(0));
            let scan = async |from: u64| {
                let iterator = tree.iter(
                    Values,
                    &key(from),
                    &key(from + 300),
                    crate::tree::IterOptions::default(),
                );
                scans.update(|scans| scans + 1);
                let expected: Vec<_> =
                    (from..from + 300).map(|it| (key(it), b"old".to_vec())).collect();
                assert_eq!(collect(iterator).await, expected);
                scans.update(|scans| scans - 1);
            };
            let writer = async {
                while scans.get() > 0 {
                    burst(&mut fixture, 300, b"new");
                    (0..100).for_each(|number| drop(tree.get_cached(Values, &key(number))));
                    yield_now().await;
                }
            };
            join(join_all([0, 100, 2500, KEYS - 300].map(scan)), writer).await;
        });
    }
}

#[test]
fn a_scan_passes_a_deleted_range_without_an_index() {
    simulated(1, |directory| async {
        let mut fixture = filled(directory).await;
        fixture.tree.rotate();
        burst(&mut fixture, KEYS, b"new");
        fixture.delete_range(&key(2), &key(KEYS - 2));
        fixture.put(&key(1000), b"new");
        let before = index_inserts();
        let expected = [0, 1, 1000, KEYS - 2, KEYS - 1].map(key);
        let mut iterator = fixture.tree.iter(Values, b"", b"", IterOptions::default());
        iterator.seek_to_first().await.unwrap();
        for key in &expected {
            assert_eq!((iterator.key(), iterator.value()), (&key[..], &b"new"[..]));
            iterator.next().await.unwrap();
        }
        assert!(!iterator.is_valid());
        assert!(index_inserts() - before < KEYS / 2, "{}", index_inserts() - before);
        iterator.seek_to_last().await.unwrap();
        for key in expected.iter().rev() {
            assert_eq!(iterator.key(), key);
            iterator.prev().await.unwrap();
        }
        assert!(!iterator.is_valid());
    });
}

#[test]
fn writes_index_nothing_however_recently_they_were_read() {
    simulated(1, |directory| async {
        let mut fixture = Fixture::new(directory, TreeOptions::default()).await;
        for _ in 0..3 {
            burst(&mut fixture, 10, b"read");
            fixture.get(&key(1)).await;
        }
        let before = index_inserts();
        burst(&mut fixture, KEYS, b"unread");
        assert_eq!(index_inserts(), before);
    });
}

#[test]
fn a_scan_may_index_what_a_flush_sorts() {
    for seed in 0..4 {
        simulated(seed, |directory| async move {
            let mut fixture = filled(directory).await;
            fixture.content().await;
            let count = [KEYS / 2, 2 * KEYS][usize::from(seed > 0)];
            burst(&mut fixture, count, b"new");
            let value = |number| if number < count { b"new".to_vec() } else { b"old".to_vec() };
            let expected: Vec<_> = (0..count.max(KEYS)).map(|it| (key(it), value(it))).collect();
            assert_eq!(join(fixture.flush(), fixture.content()).await.1, expected);
            assert_eq!(fixture.content().await, expected);
        });
    }
}

#[test]
fn the_index_is_counted_before_a_read_makes_it() {
    simulated(1, |directory| async {
        let mut fixture = filled(directory).await;
        burst(&mut fixture, 4 * KEYS, b"new");
        let (tree, changed) = (&fixture.tree, crate::tree::Changed::default());
        let before = tree.memtable_bytes();
        tree.0.files.notifier.arm(pinion_types::RegionId(1), changed.clone());
        let inserts = index_inserts();
        while index_inserts() - inserts < 5 * KEYS {
            tree.get_cached(Values, &key(1));
        }
        assert_eq!(tree.memtable_bytes(), before);
        assert_eq!(changed.borrow().len(), 1, "the sort beside the index was reported");
    });
}

#[test]
fn a_lookup_within_another_may_index_another_family() {
    simulated(1, |directory| async {
        let mut fixture = Fixture::new(directory, tiny()).await;
        let mut batch = WriteBatch::new();
        batch.put(Values, b"key", b"value");
        batch.put(Lock, b"key", b"lock");
        fixture.write(&batch);
        let mut inner = None;
        get_many_cached([Get::new(&fixture.tree, Values, b"key")], |_, _| {
            inner = fixture.tree.get_cached(Lock, b"key");
        });
        assert_eq!(&*inner.unwrap().unwrap(), b"lock");
    });
}

/// Reads until the index has all entries.
fn index_all(fixture: &Fixture) {
    let (tree, at) = (&fixture.tree, u64::MAX);
    while !tree.view().memtables().all(|memtable| memtable.is_indexed(Values, at)) {
        tree.get_cached(Values, &key(1));
    }
}

#[test]
fn a_short_scan_in_an_indexed_deleted_range_indexes_nothing() {
    // If the index has a later entry, its deleted keys must be walked, up to the scan's end.
    for (has_later_entry, is_forward) in
        [false, true].into_iter().flat_map(|it| [(it, true), (it, false)])
    {
        simulated(1, |directory| async move {
            let mut fixture = filled(directory).await;
            index_all(&fixture);
            fixture.delete_range(&key(1), &key(KEYS));
            let (mut start, mut end) = (key(1), key(KEYS - 1));
            let mut expected = [Some(key(KEYS)), Some(key(0))];
            if has_later_entry {
                fixture.put(&key(2100), b"later");
                index_all(&fixture);
                (start, end, expected) = (key(1000), key(2000), [None, None]);
            }
            (KEYS..3 * KEYS).for_each(|number| fixture.put(&key(number), b"new"));
            let before = (index_inserts(), search_cost());
            let mut scan = match has_later_entry {
                true => fixture.tree.iter(Values, &start, &end, IterOptions::default()),
                false => fixture.tree.iter(Values, b"", b"", IterOptions::default()),
            };
            let found = match is_forward {
                true => scan.seek(&start).await.unwrap(),
                false => scan.seek_for_prev(&end).await.unwrap(),
            };
            assert_eq!(found.then(|| scan.key().to_vec()), expected[usize::from(!is_forward)]);
            assert_eq!(index_inserts(), before.0);
            assert!(search_cost() - before.1 < 3 * KEYS, "{}", search_cost() - before.1);
        });
    }
}

#[test]
fn samples_bring_no_reader_to_index() {
    simulated(1, |directory| async {
        let fixture = filled(directory).await;
        let (view, before) = (fixture.tree.view(), index_inserts());
        for memtable in view.memtables() {
            for number in 0..130 {
                let key = [vec![Values.as_byte()], key(number)].concat();
                assert!(memtable.get_head(Values, &key, u64::MAX, 1).0.is_some());
            }
        }
        assert!(fixture.tree.get_cached(Values, &key(1)).is_some());
        assert_eq!(index_inserts(), before);
    });
}

#[test]
fn a_scan_of_a_tail_counts_as_a_read_only_if_it_finds_a_key() {
    simulated(1, |directory| async {
        let tree = filled(directory).await.tree;
        assert_eq!(collect(tree.iter(Values, b"x", b"y", IterOptions::default())).await, []);
        assert!(!tree.is_read(Values));
        let scan = tree.iter(Values, &key(1), &key(2), IterOptions::default());
        assert_eq!(collect(scan).await.len(), 1);
        assert!(tree.is_read(Values));
    });
}
