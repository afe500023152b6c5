//! Where a region may be split, by what its tree holds.

mod shapes;

use super::*;
use futures_util::future::LocalBoxFuture;
use pinion_engine::batch::WriteBatch;
use pinion_engine::cache::BlockCache;
use pinion_engine::manifest::{ManifestEdit, TreeState};
use pinion_engine::tree::{EditSink, TreeEnv, TreeOptions};
use pinion_runtime::{fs, sim};
use pinion_types::{ColumnFamily, LogIndex, Term, memcomparable};

/// A manifest that nobody reads again.
struct Forgetful;

impl EditSink for Forgetful {
    fn commit(&self, _: ManifestEdit) -> LocalBoxFuture<'_, Result<(), pinion_engine::Error>> {
        Box::pin(async { Ok(()) })
    }
}

/// A stored key, and the length of its value.
type Record = (ColumnFamily, Vec<u8>, usize);

async fn empty_tree(options: TreeOptions) -> Tree {
    let directory = std::path::PathBuf::from("/tree");
    fs::create_dir_all(&directory).await.unwrap();
    let env = Rc::new(TreeEnv::new(options, BlockCache::new(1 << 20)));
    Tree::open(env, Rc::new(Forgetful), directory, TreeState::default()).await.unwrap()
}

async fn add_table(tree: &Tree, records: &[Record]) {
    let mut batch = WriteBatch::default();
    for (family, key, bytes) in records {
        batch.put(*family, key, &vec![b'v'; *bytes]);
    }
    tree.write(batch.view(), (LogIndex(tree.applied().0.0 + 1), Term(1)));
    tree.flush().await.unwrap();
}

/// Where a tree of these records is split when it exceeds a limit.
fn found_by(exceeded: (Measure, u64), records: Vec<Record>) -> Result<Vec<u8>, Obstacle> {
    sim::run(sim::Config::new(1), |simulation| {
        simulation.block_on(async move {
            let tree = empty_tree(TreeOptions::default()).await;
            add_table(&tree, &records).await;
            split_key(&tree, [exceeded].into_iter()).await
        })
    })
}

/// The same for a limit that the values just reach.
fn found(records: Vec<Record>) -> Option<Vec<u8>> {
    let limit = records.iter().map(|(_, _, bytes)| *bytes as u64).sum();
    found_by((Measure::Bytes, limit), records).ok()
}

/// The stored key of a version of a transactional key.
fn version(key: &[u8], time: u64) -> Vec<u8> {
    let mut stored = unversioned(key);
    stored.extend_from_slice(&(!time).to_be_bytes());
    stored
}

/// What all versions of a transactional key begin with.
fn unversioned(key: &[u8]) -> Vec<u8> {
    Zone::Transactional.stored(&memcomparable::encode(key))
}

fn raw(number: usize) -> Vec<u8> {
    Zone::Raw.stored(format!("key{number:04}").as_bytes())
}

const DEFAULT: ColumnFamily = ColumnFamily::Default;

#[test]
fn test_split_check() {
    // A region with raw keys is split at a key near the middle of its bytes.
    let split = found((0..1000).map(|number| (DEFAULT, raw(number), 100)).collect()).unwrap();
    assert_eq!(split, b"rkey05");
    let sizes =
        (0..1000).map(|number| (DEFAULT, raw(number), if number < 100 { 2000 } else { 20 }));
    let split = found(sizes.collect()).unwrap();
    assert!(split < raw(100), "half of the bytes are with the first keys: {}", Escaped(&split));

    // A region with transactional keys is split between two keys, not between versions of one key.
    let name = |number: usize| format!("key{number:04}").into_bytes();
    for family in [DEFAULT, ColumnFamily::Write] {
        let versions = (0..100).flat_map(|key| (1..=50).map(move |time| (key, time)));
        let pairs = versions.map(|(key, time)| (family, version(&name(key), time), 100)).collect();
        let split = found(pairs).unwrap();
        assert_eq!(split, unversioned(b"key005"));
    }
    // More than half of the bytes are versions of one key, which must stay together. So the region
    // is split behind that key.
    let mut pairs: Vec<_> = (0..1000).map(|time| (DEFAULT, version(b"giant", time), 100)).collect();
    pairs.extend(
        (0..500).map(|number| (DEFAULT, version(&[b"z", &name(number)[..]].concat(), 7), 100)),
    );
    assert_eq!(found(pairs.clone()).unwrap(), unversioned(b"z"));
    // If little or nothing is behind the key, the region is not split.
    assert_eq!(found(pairs[..1010].to_vec()), None);
    assert_eq!(found(pairs[..1000].to_vec()), None);
}

#[test]
fn what_cannot_be_parted_is_not() {
    assert_eq!(found(vec![]), None);
    assert_eq!(found(vec![(DEFAULT, raw(1), 1 << 20)]), None, "one giant key");
    let giant_and_small =
        vec![(DEFAULT, raw(1), 10), (DEFAULT, raw(2), 1 << 20), (DEFAULT, raw(3), 10)];
    assert_eq!(found(giant_and_small), None, "either half would be nothing");
    let two = vec![(DEFAULT, raw(1), 1 << 20), (DEFAULT, raw(2), 1 << 20)];
    assert_eq!(found(two), Some(raw(2)));
    let mut small_and_giant: Vec<_> = (0..1000).map(|number| (DEFAULT, raw(number), 100)).collect();
    small_and_giant.push((DEFAULT, raw(1000), 500_000));
    assert_eq!(found(small_and_giant), Some(b"rkey1".to_vec()));
    // These keys have no known format, so nothing shows which of them belong together.
    let strange =
        (0..1000).map(|number| (DEFAULT, format!("xkey{number:04}").into_bytes(), 100)).collect();
    assert_eq!(found(strange), None);
}

#[test]
fn half_a_limit_is_split_off_a_giant_key() {
    let mut records: Vec<_> = (0..100).map(|number| (DEFAULT, raw(number), 1000)).collect();
    records.push((DEFAULT, raw(1000), 2 << 20));
    assert_eq!(found_by((Measure::Bytes, 100_000), records.clone()), Ok(b"rkey1".to_vec()));
    assert_eq!(found_by((Measure::Bytes, 400_000), records), Err(Obstacle::GiantKey(raw(1000))));
}

#[test]
fn too_many_keys_are_divided_wherever_the_bytes_are() {
    let mut records: Vec<_> = (0..8000).map(|number| (DEFAULT, raw(number), 0)).collect();
    records.extend((9000..9100).map(|number| (DEFAULT, raw(number), 40_000)));
    assert_eq!(found_by((Measure::Keys, 8000), records.clone()), Ok(b"rkey4".to_vec()));
    assert_eq!(found_by((Measure::Keys, 20_000), records), Err(Obstacle::Overestimated));
}

#[test]
fn the_systems_region_stays_whole() {
    let region = |start: &[u8]| Region { start: start.to_vec(), ..Region::default() };
    assert!(!may_be_split(&region(b"")) && !may_be_split(&region(b"\0stores")));
    assert!(
        may_be_split(&region(b"r"))
            && may_be_split(&region(b"rkey"))
            && may_be_split(&region(b"x"))
    );
}
