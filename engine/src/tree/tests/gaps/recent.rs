//! Gaps of deletions that are later than the tree's watermark, for readers with watermarks of their
//! own.

use super::*;
use std::collections::BTreeMap;

impl Fixture {
    fn delete_at(&mut self, number: u64, watermark: u64) {
        self.put(&key(number), &watermark.to_le_bytes());
    }

    fn reader(&self, start: u64, end: u64, watermark: u64) -> TreeIterator {
        let mut iterator = self.tree.iter(Values, &key(start), &key(end), IterOptions::default());
        iterator.skip_absent_at(watermark);
        iterator
    }
}

/// The first keys that are not absent at `watermark`, and how many absent ones the iterator gave.
async fn read(
    mut iterator: TreeIterator,
    watermark: u64,
    is_reverse: bool,
    limit: usize,
) -> (Vec<Vec<u8>>, u64) {
    let (mut keys, mut steps) = (Vec::new(), 0);
    let mut found = match is_reverse {
        true => iterator.seek_to_last().await,
        false => iterator.seek_to_first().await,
    };
    while found.unwrap() && keys.len() < limit {
        match Deletions.absent_from(Values, iterator.key(), iterator.value()) {
            Some(from) if from <= watermark => steps += 1,
            _ => keys.push(iterator.key().to_vec()),
        }
        found = if is_reverse { iterator.prev().await } else { iterator.next().await };
    }
    (keys, steps)
}

/// The last reader is so far behind that the first list unites the gaps that it needs.
#[test]
fn readers_of_any_age_pass_the_jobs_behind_a_held_one() {
    const END: u64 = 9000;
    for is_reverse in [false, true] {
        simulated(1, |directory| async move {
            let mut fixture = Fixture::with_deletions(directory, TreeOptions::default()).await;
            let job = |number| if is_reverse { END - number } else { number };
            fixture.put(&key(job(0)), b"job");
            for now in 1..END {
                fixture.delete_at(job(now), now);
                if now % 2000 == 0 {
                    fixture.flush().await;
                }
                for age in [1, 50, 6000].into_iter().filter(|age| now % 16 == 0 && *age < now) {
                    let watermark = now - age;
                    let reader = fixture.reader(0, END + 1, watermark);
                    let (keys, steps) = read(reader, watermark, is_reverse, 2).await;
                    assert_eq!(keys, [key(job(0)), key(job(watermark + 1))]);
                    assert!(steps < FEW, "{steps} steps at {watermark} after {now} jobs");
                }
            }
            assert!(fixture.tree.0.gaps.count() <= 2 * (256 + 64), "old gaps are not united");
        });
    }
}

/// Each job lies amid older ones, as with priorities or random keys.
#[test]
fn a_reader_that_is_a_little_behind_passes_jobs_that_were_done_in_any_order() {
    simulated(1, |directory| async move {
        let mut fixture = Fixture::with_deletions(directory, TreeOptions::default()).await;
        (0..JOBS).for_each(|number| fixture.delete_at(number, 1));
        assert_eq!(read(fixture.reader(0, JOBS, 1), 1, false, 1).await, (vec![], JOBS));
        for now in 10..500 {
            fixture.delete_at(random_u64() % JOBS, now);
            for watermark in [now, now - 4] {
                let (_, steps) =
                    read(fixture.reader(0, JOBS, watermark), watermark, false, 5).await;
                assert!(steps < FEW, "{steps} steps at {watermark} after {now} jobs");
            }
        }
    });
}

#[test]
fn many_queues_keep_their_gaps() {
    const QUEUES: u64 = 400;
    const AT_ONCE: u64 = 32;
    const LEN: u64 = 4 * AT_ONCE;
    simulated(1, |directory| async move {
        let mut fixture = Fixture::with_deletions(directory, TreeOptions::default()).await;
        for turn in 0..QUEUES * LEN / AT_ONCE {
            let (start, watermark) = (turn % QUEUES * LEN, turn + 1);
            for number in 0..AT_ONCE {
                fixture.delete_at(start + turn / QUEUES * AT_ONCE + number, watermark);
            }
            let reader = fixture.reader(start, start + LEN, watermark);
            assert_eq!(read(reader, watermark, false, 1).await, (vec![], AT_ONCE), "turn {turn}");
        }
    });
}

/// Readers at any watermark stay open while keys are put and deleted, also with watermarks out of
/// order.
#[test]
fn gaps_hide_nothing_from_a_reader_at_any_watermark() {
    let passed: u64 = (0..12).map(|seed| simulated(seed, |path| play(path, seed))).sum();
    assert!(passed > 10_000, "{passed} deletions were passed");
}

/// Returns how many deletions after the tree's watermark the readers have passed at least.
async fn play(directory: PathBuf, seed: u64) -> u64 {
    const KEYS: u64 = 300;
    let mut fixture = Fixture::with_deletions(directory, tiny()).await;
    let (mut model, mut open, mut passed) = (BTreeMap::new(), Vec::new(), 0);
    for now in 100..400 {
        let number = random_u64() % KEYS;
        let watermark = now - random_u64() % (1 + random_u64() % 50);
        match random_u64() % 64 {
            0..6 => {
                fixture.put(&key(number), b"job");
                model.insert(number, u64::MAX);
            }
            choice @ 6..16 => {
                for number in number..number + if choice < 12 { 70 } else { 1 } {
                    fixture.delete_at(number, watermark);
                    model.insert(number, watermark);
                }
            }
            16 => fixture.flush().await,
            17 => drop(fixture.tree.compact_once().await.unwrap()),
            18 => fixture.tree.set_watermark(now - 100),
            19..40 => {
                let (start, end) = (number / 2, KEYS - random_u64() % 100);
                let after =
                    |watermark| model.range(start..end).filter(move |(_, from)| **from > watermark);
                let keys: Vec<_> = after(watermark).map(|(number, _)| key(*number)).collect();
                let absent = (after(fixture.tree.watermark()).count() - keys.len()) as u64;
                open.push((fixture.reader(start, end, watermark), watermark, keys, absent));
            }
            _ => {
                let Some((reader, watermark, mut keys, absent)) = open.pop() else { continue };
                let is_reverse = number.is_multiple_of(2);
                if is_reverse {
                    keys.reverse();
                }
                let (found, steps) = read(reader, watermark, is_reverse, usize::MAX).await;
                assert_eq!(found, keys, "seed {seed}");
                passed += absent.saturating_sub(steps);
            }
        }
    }
    passed
}
