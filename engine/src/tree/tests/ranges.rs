//! Many range deletions: what they cost, counted in looks at tombstones.

use super::*;
use crate::table::KEY_LEN_MAX;
use crate::tombstones::VISITS;
use crate::tree::LAST_LEVEL;

/// The keys below this number stay, and as many from `HIGH` on. Deletions lie between them.
const LOW: u64 = 20;
const HIGH: u64 = 900_000;
const MIDDLE: u64 = HIGH / 2;

/// The range of the deletion with a number.
type Pattern = fn(u64) -> (u64, u64);
const PATTERNS: [(&str, Pattern); 6] = [
    ("disjoint", |it| (LOW + 2 * it, LOW + 2 * it + 1)),
    ("one start", |it| (LOW, LOW + 1 + it)),
    ("one range", |_| (LOW, HIGH)),
    ("growing", |it| (MIDDLE - it, MIDDLE + 1 + it)),
    ("shrinking", |it| (LOW + it, HIGH - it)),
    ("sliding", |it| (LOW + it, MIDDLE + it)),
];

async fn visits(work: impl Future<Output = ()>) -> u64 {
    let before = VISITS.get();
    work.await;
    VISITS.get() - before
}

/// Scans ten keys from each end, and gets one.
async fn read(fixture: &Fixture) {
    for end in [Vec::new(), key(HIGH + LOW)] {
        let mut iterator = fixture.tree.iter(Values, b"", &end, IterOptions::default());
        iterator.seek_to_first().await.unwrap();
        for number in 0..10 {
            assert_eq!(iterator.key(), key(number));
            iterator.next().await.unwrap();
        }
        iterator.seek_to_last().await.unwrap();
        for number in 1..=10 {
            assert_eq!(iterator.key(), key(HIGH + LOW - number));
            iterator.prev().await.unwrap();
        }
    }
    assert!(fixture.tree.get(Values, &key(HIGH)).await.unwrap().is_some());
}

/// A tree whose last level has the keys that stay.
async fn filled(directory: PathBuf, options: TreeOptions) -> Fixture {
    let mut fixture = Fixture::new(directory, options).await;
    for number in (0..LOW).chain(HIGH..HIGH + LOW) {
        fixture.put(&key(number), b"stays");
    }
    fixture.flush().await;
    fixture.tree.settle().await.unwrap();
    fixture
}

/// The cost of each kind of work with `count` deletions. Work on all of them is divided by `count`.
async fn costs(directory: PathBuf, pattern: Pattern, count: u64) -> Vec<(&'static str, u64)> {
    let mut fixture = filled(directory, TreeOptions::default()).await;
    let tree = fixture.tree.clone();
    // The snapshots also keep the tombstones in the last level.
    let [_first, snapshot] = [0..count / 2, count / 2..count].map(|half| {
        let snapshot = tree.snapshot();
        half.map(pattern).for_each(|(start, end)| fixture.delete_range(&key(start), &key(end)));
        snapshot
    });
    let mut costs = vec![("bytes", tree.memtable_bytes() as u64 / count)];
    let in_turn = async {
        for (start, end) in (count..count + 8).map(pattern) {
            fixture.delete_range(&key(start), &key(end));
            fixture.put(&key(0), b"stays");
            read(&fixture).await;
        }
    };
    costs.push(("in turn", visits(in_turn).await / 8));
    let old = async { assert_eq!(snapshot.get(Values, &key(MIDDLE)).await.unwrap(), None) };
    costs.push(("old reader", visits(old).await));
    costs.push(("waste", visits(async { drop(waste_of(&tree).await) }).await));
    tree.rotate();
    costs.push(("rotated", visits(read(&fixture)).await));
    costs.push(("flush", visits(fixture.flush()).await / count));
    costs.push(("level 0", visits(read(&fixture)).await));
    costs.push(("compaction", visits(async { tree.settle().await.unwrap() }).await / count));
    let mut state = tree.state();
    assert!(fixture.shape()[0] == 0 && state.tables[0].meta.range_tombstones > 0);
    costs.push(("last level", visits(read(&fixture)).await));
    state.tables[0].bound_end = key(MIDDLE);
    costs.push(("split", visits(async { tree.install(state).await.unwrap() }).await));
    costs
}

#[test]
fn no_work_grows_faster_than_the_logarithm_of_the_number_of_range_deletions() {
    for (name, pattern) in PATTERNS {
        let [few, many] = [100, 10_000].map(|count| simulated(1, |it| costs(it, pattern, count)));
        println!("{name}: {few:?}\n{name}: {many:?}");
        for ((work, few), (_, many)) in few.into_iter().zip(many) {
            assert!(many <= 3 * few, "{name}, {work}: {few} with 100, {many} with 10,000");
        }
    }
}

#[test]
fn a_snapshot_that_ends_does_not_make_the_next_write_weigh_the_tombstones_again() {
    simulated(1, |directory| async {
        let mut fixture = filled(directory, TreeOptions::default()).await;
        for number in LOW..5000 {
            fixture.delete_range(&key(2 * number), &key(2 * number + 1));
        }
        fixture.flush().await;
        let ask = async || {
            drop(fixture.tree.snapshot());
            assert!(fixture.tree.write_pressure() < 1.0);
        };
        assert!((1..100).contains(&visits(ask()).await));
        assert_eq!(visits(ask()).await, 0);
    });
}

/// A queue that is always trimmed from its first key exhausts the memory of other engines:
/// facebook/rocksdb#11407, cockroachdb/pebble#2415.
#[test]
fn a_queue_that_is_trimmed_from_one_key_flushes_only_the_tombstones_that_readers_see() {
    simulated(1, |directory| async {
        let mut fixture = filled(directory, TreeOptions::default()).await;
        let mut snapshots = Vec::new();
        for number in LOW..=5000 {
            fixture.put(&key(number), b"job");
            fixture.delete_range(&key(LOW), &key(number));
            if [70, 300, 5000].contains(&number) {
                snapshots.push((number, fixture.tree.snapshot()));
            }
        }
        assert!(fixture.tree.memtable_bytes() < 2 << 20);
        fixture.flush().await;
        let tables = fixture.tree.state().tables;
        assert_eq!(tables.iter().map(|it| it.meta.range_tombstones).sum::<u64>(), 3 + 2 + 1);
        for (number, snapshot) in snapshots {
            let jobs = snapshot.iter(Values, &key(LOW), &key(HIGH), IterOptions::default());
            assert_eq!(collect(jobs).await, [(key(number), b"job".to_vec())]);
        }
    });
}

#[test]
fn more_tombstones_than_a_frame_holds_are_flushed_and_compacted() {
    simulated(1, |directory| async {
        let mut fixture = filled(directory, TreeOptions::default()).await;
        let long = |number| [key(number), vec![0; KEY_LEN_MAX - 16]].concat();
        for number in 0..1100 {
            fixture.delete_range(&long(2 * number), &long(2 * number + 1));
        }
        let content = fixture.content().await;
        assert_eq!(content.len() as u64, LOW / 2 + LOW);
        fixture.flush().await;
        let fixture = fixture.reopen().await;
        assert_eq!(fixture.content().await, content);
        fixture.compact_all().await;
        assert_eq!(fixture.content().await, content);
    });
}

#[test]
fn tables_that_are_full_of_tombstones_go_down_and_are_not_merged_for_ever() {
    simulated(1, |directory| async {
        let mut fixture = Fixture::new(directory, tiny()).await;
        (0..2000).for_each(|number| fixture.put(&key(number), &[7; 100]));
        fixture.flush().await;
        fixture.tree.settle().await.unwrap();
        let _snapshot = fixture.tree.snapshot();
        for number in 0..100 {
            fixture.delete_range(&key(20 * number), &key(20 * number + 1));
        }
        fixture.flush().await;
        assert!(fixture.shape()[0] > 4 && fixture.shape()[LAST_LEVEL] > 0);
        assert!(fixture.tree.compact_once().await.unwrap());
        assert_eq!((fixture.shape()[0], fixture.content().await.len()), (0, 1900));
    });
}
