//! Queues stay fast, and a gap never hides a value.

mod recent;

use super::*;
use crate::tree::{CompactionFilter, Verdict, Watermarks};
use pinion_runtime::random_u64;
use std::collections::BTreeSet;

const JOBS: u64 = 3000;
/// Entries that a read of a queue's head may look at.
const FEW: u64 = 100;

/// A value of eight bytes is a deletion that scans ignore from the watermark that it holds.
struct Deletions;

impl CompactionFilter for Deletions {
    fn judge(
        &self,
        family: ColumnFamily,
        key: &[u8],
        value: &[u8],
        watermarks: Watermarks,
    ) -> Verdict {
        match self.absent_from(family, key, value) {
            Some(from) if from <= watermarks.applied => Verdict::Delete,
            _ => Verdict::Keep,
        }
    }

    fn absent_from(&self, _: ColumnFamily, _: &[u8], value: &[u8]) -> Option<u64> {
        value.try_into().ok().map(u64::from_le_bytes)
    }
}

/// How a job is removed.
#[derive(Clone, Copy, Debug)]
enum Removal {
    Tombstone,
    Range,
    Put,
}

const REMOVALS: [Removal; 3] = [Removal::Tombstone, Removal::Range, Removal::Put];

impl Fixture {
    async fn with_deletions(directory: PathBuf, options: TreeOptions) -> Self {
        let env = TreeEnv::new(options, BlockCache::new(1 << 20)).with_filter(Rc::new(Deletions));
        Self::open(directory, Rc::new(env), TreeState::default()).await
    }

    /// Removes a key in a way that counts from the present watermark on.
    fn remove(&mut self, number: u64, removal: Removal) {
        let mut batch = WriteBatch::new();
        match removal {
            Removal::Tombstone => batch.delete(Values, &key(number)),
            Removal::Range => batch.delete_range(Values, &key(number), &key(number + 1)),
            Removal::Put => batch.put(Values, &key(number), &self.tree.watermark().to_le_bytes()),
        }
        self.write(&batch);
    }

    /// The first job from one end, if it is found within so many entries.
    async fn head(&self, is_reverse: bool, entries_max: Option<u64>) -> Option<Vec<u8>> {
        let options = IterOptions { entries_max, ..IterOptions::default() };
        jobs(self.tree.iter(Values, b"", b"", options), is_reverse, 1).await.pop()
    }
}

/// The first keys that are not removed.
async fn jobs(mut iterator: TreeIterator, is_reverse: bool, limit: usize) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    let mut found = match is_reverse {
        true => iterator.seek_to_last().await,
        false => iterator.seek_to_first().await,
    };
    while found.unwrap() {
        if iterator.value().len() != 8 {
            keys.push(iterator.key().to_vec());
        }
        if keys.len() == limit {
            break;
        }
        found = if is_reverse { iterator.prev().await } else { iterator.next().await };
    }
    keys
}

#[test]
fn the_head_of_a_queue_in_use_is_found_in_a_few_steps() {
    for (removal, is_reverse) in REMOVALS.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        simulated(1, |directory| async move {
            let mut fixture = Fixture::with_deletions(directory, TreeOptions::default()).await;
            let job = |number| if is_reverse { JOBS - number } else { number };
            fixture.put(&key(job(0)), b"job");
            for number in 0..JOBS / 3 {
                fixture.put(&key(job(number + 1)), b"job");
                if number % 400 == 399 {
                    fixture.flush().await;
                }
                fixture.remove(job(number), removal);
                let head = fixture.head(is_reverse, Some(FEW)).await;
                assert_eq!(head, Some(key(job(number + 1))), "{removal:?}, job {number}");
            }
        });
    }
}

#[test]
fn deletions_by_put_are_passed_from_their_watermark_on() {
    simulated(1, |directory| async move {
        let mut fixture = Fixture::with_deletions(directory, TreeOptions::default()).await;
        (0..JOBS).for_each(|number| fixture.put(&key(number), &7_u64.to_le_bytes()));
        fixture.put(&key(JOBS), b"job");
        for watermark in [6, 7] {
            fixture.tree.set_watermark(watermark);
            assert_eq!(fixture.head(false, None).await, Some(key(JOBS)));
            assert_eq!(fixture.tree.take_awaited_watermark(), (watermark == 6).then_some(7));
            assert_eq!(fixture.head(false, Some(FEW)).await, (watermark == 7).then(|| key(JOBS)));
        }
    });
}

#[test]
fn a_reverse_scan_passes_the_versions_of_a_key_by_a_search() {
    simulated(1, |directory| async move {
        let mut fixture = Fixture::new(directory, TreeOptions::default()).await;
        fixture.put(&key(0), b"job");
        (0..JOBS).for_each(|number| fixture.put(&key(1), number.to_string().as_bytes()));
        let options = IterOptions { entries_max: Some(FEW), ..IterOptions::default() };
        let mut iterator = fixture.tree.iter(Values, b"", b"", options);
        fixture.put(&key(1), b"later");
        assert!(iterator.seek_to_last().await.unwrap());
        assert_eq!(iterator.value(), (JOBS - 1).to_string().as_bytes());
        assert!(iterator.prev().await.unwrap());
        assert_eq!(iterator.key(), key(0));
    });
}

#[test]
fn more_queues_than_have_space_are_still_read_right() {
    simulated(1, |directory| async move {
        let mut fixture = Fixture::new(directory, TreeOptions::default()).await;
        let long = |number| [key(number), vec![b'.'; 2000]].concat();
        let mut batch = WriteBatch::new();
        for number in 0..JOBS {
            match number % 40 {
                0 => batch.put(Values, &long(number), b"job"),
                _ => batch.delete(Values, &long(number)),
            }
        }
        fixture.write(&batch);
        for _ in 0..3 {
            assert_eq!(fixture.content().await.len() as u64, JOBS / 40);
            assert!((1..JOBS / 80).contains(&(fixture.tree.0.gaps.count() as u64)));
        }
    });
}

#[test]
fn gaps_are_forgotten_when_they_are_not_used_and_at_a_structural_step() {
    simulated(1, |directory| async move {
        let mut fixture = Fixture::with_deletions(directory, TreeOptions::default()).await;
        (0..100).for_each(|number| fixture.remove(number, Removal::Put));
        for count in [1, 0] {
            if count == 1 {
                assert_eq!(fixture.head(false, None).await, None);
            }
            fixture.put(&key(100), b"job");
            fixture.flush().await;
            assert_eq!(fixture.tree.0.gaps.count(), count);
        }
        assert_eq!(fixture.head(false, None).await, Some(key(100)));
        assert_eq!(fixture.tree.0.gaps.count(), 1);
        // This iterator began before the step, and ends after it.
        fixture.tree.0.gaps.clear();
        let early = fixture.tree.iter(Values, b"", b"", IterOptions::default());
        assert_eq!(fixture.head(false, None).await, Some(key(100)));
        fixture.tree.install(fixture.tree.state()).await.unwrap();
        assert_eq!(jobs(early, false, 1).await, [key(100)]);
        assert_eq!(fixture.tree.0.gaps.count(), 0);
    });
}

/// Iterators and snapshots stay open while keys are put, removed, flushed and compacted.
#[test]
fn gaps_hide_no_value() {
    let steps_with_gaps: u64 = (0..16).map(|seed| simulated(seed, |path| play(path, seed))).sum();
    assert!(steps_with_gaps > 1000, "{steps_with_gaps} steps had gaps");
}

/// Returns after how many steps the tree had gaps.
async fn play(directory: PathBuf, seed: u64) -> u64 {
    const KEYS: u64 = 300;
    let mut fixture = Fixture::with_deletions(directory, tiny()).await;
    let (mut model, mut open, mut steps_with_gaps) = (BTreeSet::new(), Vec::new(), 0);
    for _ in 0..250 {
        let (number, choice) = (random_u64() % KEYS, random_u64() % 24);
        match choice {
            0..6 => {
                fixture.put(&key(number), b"job");
                model.insert(key(number));
            }
            6..9 => {
                let removal = REMOVALS[usize::try_from(choice).unwrap() - 6];
                for number in number..number + 60 {
                    fixture.remove(number, removal);
                    model.remove(&key(number));
                }
            }
            9 => fixture.flush().await,
            10 => drop(fixture.tree.compact_once().await.unwrap()),
            11..17 => {
                let (start, options) = (key(number / 2), IterOptions::default());
                let keys: Vec<_> = model.range(start.clone()..).cloned().collect();
                let iterator = fixture.tree.iter(Values, &start, b"", options);
                let snapshot = (choice == 11).then(|| (fixture.tree.snapshot(), start));
                open.push((iterator, snapshot, keys));
            }
            _ => {
                let Some((mut iterator, snapshot, mut keys)) = open.pop() else { continue };
                if let Some((snapshot, start)) = snapshot {
                    iterator = snapshot.iter(Values, &start, b"", IterOptions::default());
                }
                let is_reverse = number % 2 == 0;
                if is_reverse {
                    keys.reverse();
                }
                assert_eq!(jobs(iterator, is_reverse, usize::MAX).await, keys, "seed {seed}");
            }
        }
        steps_with_gaps += u64::from(fixture.tree.0.gaps.count() > 0);
    }
    steps_with_gaps
}
