//! Writes that are not indexed yet: who indexes them, who waits, and what is counted.

use super::*;
use crate::index_inserts;
use crate::tree::{Probe, Waste};
use futures_util::FutureExt as _;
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
        assert!(Waste::of(&fixture.tree, || false).await.unwrap().is_some());
        assert_eq!(fixture.tree.get_cached(Lock, &key(1)), Some(None));
        fixture.flush().await;
        let expected: Vec<_> = (0..KEYS).map(|number| (key(number), b"new".to_vec())).collect();
        assert_eq!(fixture.content().await, expected);
        assert_eq!(index_inserts(), before);
    });
}

#[test]
fn lookups_that_cannot_wait_give_no_older_value() {
    simulated(1, |directory| async {
        let mut fixture = filled(directory).await;
        fixture.flush().await;
        assert_eq!(fixture.get(&key(1)).await.unwrap(), b"old");
        let snapshot = fixture.tree.snapshot();
        burst(&mut fixture, KEYS, b"new");
        for _ in 0..2 {
            assert_eq!(fixture.tree.get_cached(Values, &key(1)), None);
            assert!(matches!(fixture.tree.probe(Values, &key(1)), Probe::Large));
            get_many_cached([Get::new(&fixture.tree, Values, &key(1))], |_, got| {
                assert_eq!(got, None);
            });
            assert_eq!(&*snapshot.get_cached(Values, &key(1)).unwrap().unwrap(), b"old");
            fixture.tree.rotate();
        }
        assert_eq!(fixture.get(&key(1)).await.unwrap(), b"new");
    });
}

#[test]
fn readers_share_the_work_and_end_under_faster_writes() {
    simulated(1, |directory| async {
        let mut fixture = filled(directory).await;
        let (tree, before, is_done) = (fixture.tree.clone(), index_inserts(), Cell::new(false));
        // The first reader is never polled again, and the second is dropped.
        let mut stalled = Box::pin(tree.get(Values, b"stalled"));
        assert!((&mut stalled).now_or_never().is_none());
        assert!(tree.get(Values, b"dropped").now_or_never().is_none());
        let read = async |number| tree.get(Values, &key(number)).await.unwrap().unwrap();
        let readers = join_all((0..20).map(read)).inspect(|_| is_done.set(true));
        let writer = async {
            while !is_done.get() {
                assert!(fixture.index < 100 * KEYS, "the readers starve");
                burst(&mut fixture, 2000, b"new");
                yield_now().await;
            }
        };
        let (values, ()) = join(readers, writer).await;
        assert!(values.iter().all(|value| &**value == b"old"));
        assert!((KEYS..fixture.index).contains(&(index_inserts() - before)));
    });
}

#[test]
fn reads_between_batches_do_not_wait_and_indexing_ends_with_them() {
    simulated(1, |directory| async {
        let mut fixture = filled(directory).await;
        fixture.get(&key(1)).await;
        burst(&mut fixture, KEYS, b"new");
        fixture.get(&key(1)).await;
        for count in [2, 32, 33, 300, KEYS, KEYS + 1, KEYS + 2, KEYS + 3] {
            burst(&mut fixture, count, &key(count));
            assert_eq!(&*fixture.tree.get_cached(Values, &key(1)).unwrap().unwrap(), key(count));
        }
        burst(&mut fixture, 4 * KEYS, b"unread");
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
            fixture.get(&key(1)).await;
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
        tree.0.files.watch.arm(pinion_types::RegionId(1), changed.clone());
        fixture.get(&key(1)).await;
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

#[test]
fn a_get_needs_no_wait_once_all_memtables_are_indexed() {
    simulated(1, |directory| async {
        let mut fixture = filled(directory).await;
        fixture.tree.rotate();
        burst(&mut fixture, KEYS / 2, b"new");
        assert_eq!(fixture.tree.get_cached(Values, &key(KEYS - 1)), None);
        fixture.tree.until_indexed(Values).await;
        assert_eq!(&*fixture.tree.get_cached(Values, &key(KEYS - 1)).unwrap().unwrap(), b"old");
    });
}
