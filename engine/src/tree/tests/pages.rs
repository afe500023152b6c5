//! What cold scans in pages read. The simulator's disk has sectors of 4 KiB.

use super::cold::on_host;
use super::large::{ALL, open};
use super::*;
use crate::table::hash_key;
use crate::table::tests::noise;
use pinion_runtime::sim::Host;

#[derive(Clone, Copy, Debug)]
struct Scan {
    pairs: usize,
    bytes: usize,
    is_reverse: bool,
    keys_only: bool,
}

impl Scan {
    fn both_ways(pairs: usize, bytes: usize) -> [Self; 2] {
        [false, true].map(|is_reverse| Self { pairs, bytes, is_reverse, keys_only: false })
    }

    /// Reads a page as a store does, and returns where the next one begins.
    async fn page(self, tree: &Tree, from: &[u8], tells: bool) -> Option<Vec<u8>> {
        let (start, end) = if self.is_reverse { (&[][..], from) } else { (from, &[][..]) };
        let mut iterator = tree.iter(Values, start, end, IterOptions::default());
        iterator.defer_large_values();
        if tells {
            iterator.expect_page(self.pairs + 1, self.bytes);
        }
        let mut found = if self.is_reverse {
            iterator.seek_to_last().await
        } else {
            iterator.seek_to_first().await
        };
        let (mut pairs, mut bytes) = (0, 0);
        while found.unwrap() {
            let value_len = iterator.value().len() + iterator.deferred_len();
            let len = iterator.key().len() + if self.keys_only { 0 } else { value_len };
            (pairs, bytes) = (pairs + 1, bytes + len);
            if pairs > self.pairs || bytes > self.bytes {
                return Some([iterator.key(), &[0][..self.is_reverse.into()]].concat());
            }
            if !self.keys_only {
                iterator.read_value().await.unwrap();
                assert_eq!(iterator.value().len(), value_len);
            }
            iterator.count_pair(len);
            found = if self.is_reverse { iterator.prev().await } else { iterator.next().await };
        }
        None
    }

    async fn all(self, tree: &Tree, tells: bool) {
        let mut from = Vec::new();
        while let Some(next) = self.page(tree, &from, tells).await {
            from = next;
        }
    }
}

/// The bytes and the number of the reads of some work that begins with an empty cache.
async fn cost(host: &Host, state: &TreeState, work: impl AsyncFnOnce(&Tree)) -> (u64, u64) {
    let tree = open(state.clone(), ALL, None).await.tree;
    let before = (host.bytes_read(), host.io_counts().reads);
    work(&tree).await;
    (host.bytes_read() - before.0, host.io_counts().reads - before.1)
}

/// One large table, and so many others that each have a twelfth of the keys.
async fn load(keys: u64, value_len: usize, others: u64, overwrites: bool) -> TreeState {
    let mut fixture = open(TreeState::default(), ALL, None).await;
    for table in (0..=others).rev() {
        for number in 0..keys {
            let own = (hash_key(&key(number)) % 12).min(others);
            if own == table || (overwrites && table == others) {
                fixture.put(&key(number), &noise(number, value_len));
            }
        }
        fixture.flush().await;
    }
    fixture.tree.state()
}

#[test]
fn pages_read_little_more_than_they_return_in_no_more_reads() {
    const KEYS: u64 = 24_000;
    on_host(async |host| {
        for others in [0, 4] {
            let state = &load(KEYS, 112, others, false).await;
            for scan in [Scan::both_ways(1024, 4 << 20), Scan::both_ways(65_536, 150_000)].concat()
            {
                let blind = cost(&host, state, async |tree| scan.all(tree, false).await).await;
                let told = cost(&host, state, async |tree| scan.all(tree, true).await).await;
                println!("{others} {scan:?}: {blind:?} -> {told:?} for {}", KEYS * 120);
                assert!(told.0 <= KEYS * 120 * 13 / 10 && told.1 <= blind.1);
            }
            for scan in Scan::both_ways(10, 4 << 20) {
                let short = async |tree: &Tree, tells| {
                    for number in (20..KEYS).step_by(397) {
                        scan.page(tree, &key(number), tells).await;
                    }
                };
                let blind = cost(&host, state, async |tree| short(tree, false).await).await;
                let told = cost(&host, state, async |tree| short(tree, true).await).await;
                println!("{others} {scan:?}: {blind:?} -> {told:?}");
                assert!(told.0 <= blind.0 && told.1 <= blind.1);
            }
        }
    });
}

#[test]
fn a_large_page_reads_no_further_than_its_range() {
    on_host(async |host| {
        let state = &load(3000, 112, 0, false).await;
        let scan = async |tree: &Tree| {
            let mut iterator = tree.iter(Values, &key(0), &key(100), IterOptions::default());
            iterator.expect_page(65_536, 4 << 20);
            iterator.count_pair(120);
            assert_eq!(collect(iterator).await.len(), 100);
        };
        assert!(cost(&host, state, scan).await.0 <= 28 << 10);
    });
}

#[test]
fn large_values_are_read_once_and_not_for_their_keys() {
    const KEYS: u64 = 192;
    const BYTES: u64 = KEYS << 16;
    on_host(async |host| {
        for others in [0, 3] {
            let state = &load(KEYS, (64 << 10) + 1, others, true).await;
            for scan in [Scan::both_ways(1024, 4 << 20), Scan::both_ways(1024, 1 << 20)].concat() {
                let all = cost(&host, state, async |tree| scan.all(tree, true).await).await;
                let listing = Scan { keys_only: true, ..scan };
                let keys = cost(&host, state, async |tree| listing.all(tree, true).await).await;
                println!("{others} {scan:?}: {all:?}, keys {keys:?} for {BYTES}");
                assert!(all.0 <= BYTES * 12 / 10 && keys.0 <= BYTES / 50);
                assert!(others > 0 || all.1 < KEYS, "values are read ahead");
            }
            let gets = async |tree: &Tree| {
                for number in 0..KEYS {
                    tree.get(Values, &key(number * 7 % KEYS)).await.unwrap().unwrap();
                }
            };
            assert!(cost(&host, state, gets).await.0 <= BYTES * 11 / 10);
        }
    });
}
