//! Framed values in a tree.

use super::cold::on_host;
use super::*;
use crate::formats::Format;
use crate::table::tests::noise;
use crate::table::{Compression, VALUE_HEAD_LEN};
use crate::tree::{CompactionFilter, Measure, Verdict, Watermarks};

pub(super) const ALL: &[Format] = &Format::ALL;
const LEN: usize = 20_000;

/// A tree with a store's options and an empty cache.
pub(super) async fn open(
    state: TreeState,
    formats: &[Format],
    filter: Option<Rc<dyn CompactionFilter>>,
) -> Fixture {
    let compression = Compression::Lz4;
    let options =
        TreeOptions { compression, compression_bottom: compression, ..TreeOptions::default() };
    let env = TreeEnv { filter, ..TreeEnv::new(options, BlockCache::new(4 << 20)) };
    for format in formats {
        env.formats.allow(*format);
    }
    Fixture::open("/tree".into(), Rc::new(env), state).await
}

/// Rewrites all tables, and adds two keys at the ends for that.
async fn rewrite(fixture: &mut Fixture) -> Result<(), Error> {
    for _ in 0..4 {
        fixture.put(b"a", &noise(0, 10_000));
        fixture.put(b"z", b"");
        fixture.flush().await;
    }
    fixture.tree.compact_once().await.map(|has_run| assert!(has_run))
}

fn first_table(fixture: &Fixture) -> crate::table::Table {
    fixture.tree.version().tables().next().unwrap().table.clone()
}

/// Removes the values whose last byte is 0, as far as it sees them.
struct ByLastByte {
    judges_by_head: bool,
}

impl CompactionFilter for ByLastByte {
    fn judge(&self, _: ColumnFamily, _: &[u8], value: &[u8], _: Watermarks) -> Verdict {
        if value.last() == Some(&0) { Verdict::Delete } else { Verdict::Keep }
    }

    fn absent_from(&self, _: ColumnFamily, _: &[u8], value: &[u8]) -> Option<u64> {
        assert!(self.judges_by_head || value.len() != VALUE_HEAD_LEN);
        None
    }

    fn judges_by_head(&self) -> bool {
        self.judges_by_head
    }
}

/// facebook/rocksdb#10391: a filter got the large value of the key before.
#[test]
fn a_filter_sees_whole_values_unless_it_asks_for_heads() {
    on_host(async |_| {
        let value = |head, rest| [vec![head; VALUE_HEAD_LEN], vec![rest; LEN]].concat();
        let values = [value(1, 0), vec![1], value(0, 1), vec![0], value(1, 1)];
        for (judges_by_head, kept) in [(false, [1, 2, 4]), (true, [0, 1, 4])] {
            let filter = Rc::new(ByLastByte { judges_by_head });
            let mut fixture = open(TreeState::default(), ALL, Some(filter)).await;
            (0..).zip(&values).for_each(|(at, value)| fixture.put(&key(at), value));
            fixture.flush().await;
            assert_eq!(fixture.content().await.len(), values.len());
            rewrite(&mut fixture).await.unwrap();
            for (at, value) in (0..).zip(&values) {
                assert_eq!(
                    fixture.get(&key(at)).await.as_ref(),
                    kept.contains(&at).then_some(value)
                );
            }
        }
    });
}

/// facebook/rocksdb#13332: a deferred value was wrong after a reverse scan had skipped versions.
#[test]
fn a_reverse_scan_over_many_versions_reads_the_right_value() {
    on_host(async |_| {
        let (mut fixture, mut snapshots) =
            (open(TreeState::default(), ALL, None).await, Vec::new());
        let value = |version: u64, at: u64| {
            noise(version * 2 + at, if version % 3 == at { 32 } else { LEN })
        };
        for version in 0..30 {
            (0..2).for_each(|at| fixture.put(&key(at), &value(version, at)));
            snapshots.push(fixture.tree.snapshot());
        }
        fixture.flush().await;
        for (version, snapshot) in (0..).zip(&snapshots) {
            let mut iterator = snapshot.iter(Values, b"", b"", IterOptions::default());
            iterator.defer_large_values();
            iterator.seek_to_last().await.unwrap();
            for at in [1, 0] {
                assert_eq!(iterator.value(), &value(version, at)[..VALUE_HEAD_LEN]);
                iterator.read_value().await.unwrap();
                assert!(iterator.value() == value(version, at), "version {version}");
                iterator.prev().await.unwrap();
            }
        }
    });
}

#[test]
fn a_damaged_value_costs_only_its_key_and_no_compaction_passes_it_on() {
    on_host(async |host| {
        let mut fixture = open(TreeState::default(), ALL, None).await;
        (0..3).for_each(|at| fixture.put(&key(at), &noise(at, LEN)));
        fixture.flush().await;
        host.flip_bit(first_table(&fixture).path(), LEN as u64 * 3 / 2, 0).unwrap();
        let error = rewrite(&mut fixture).await.unwrap_err();
        assert!(matches!(error, Error::ChecksumMismatch { .. }) && fixture.tree.look_for_damage());
        assert!(fixture.tree.get(Values, &key(1)).await.is_err());
        let mut iterator = fixture.tree.iter(Values, b"", b"", IterOptions::default());
        assert!(iterator.seek(&key(0)).await.unwrap());
        assert!(iterator.next().await.is_err() && !iterator.is_valid());
        assert!(iterator.seek(&key(2)).await.unwrap() && iterator.value() == noise(2, LEN));
    });
}

#[test]
fn a_compaction_writes_only_the_formats_that_are_allowed_now() {
    const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
    on_host(async |host| {
        let value = b"the same words, ".repeat(10_000);
        let mut fixture = open(TreeState::default(), &[], None).await;
        fixture.put(b"k", &value);
        let frames = &[Format::ValueFrames][..];
        for formats in [frames, ALL, ALL, frames, ALL, &[Format::Zstd], ALL, &[]] {
            fixture.flush().await;
            fixture = open(fixture.tree.state(), formats, None).await;
            rewrite(&mut fixture).await.unwrap();
            let bytes = host.file_content(first_table(&fixture).path()).unwrap();
            assert_eq!(bytes[8], if formats.is_empty() { 2 } else { 3 });
            let has_zstd = bytes.windows(4).any(|it| it == ZSTD_MAGIC);
            assert_eq!(has_zstd, formats.contains(&Format::Zstd));
            let mut iterator = fixture.tree.iter(Values, b"k", b"", IterOptions::default());
            iterator.defer_large_values();
            iterator.seek_to_first().await.unwrap();
            assert_eq!(iterator.deferred_len() > 0, formats.contains(&Format::ValueFrames));
            assert!(fixture.get(b"k").await.unwrap() == value);
        }
    });
}

#[test]
fn sizes_and_samples_count_framed_values() {
    on_host(async |_| {
        let mut fixture = open(TreeState::default(), ALL, None).await;
        // Nearly all bytes belong to every tenth of the first 400 keys.
        let (large, mut deletions) = (noise(0, 100_000), WriteBatch::new());
        for at in 0..2000 {
            let is_large = at < 400 && at % 10 == 0;
            fixture.put(&key(at), if is_large { &large } else { b"small" });
            if is_large && at < 200 {
                deletions.delete(Values, &key(at));
            }
        }
        fixture.flush().await;
        let tree = fixture.tree.clone();
        let weights = tree.weights(Measure::Bytes).await.unwrap();
        let before = |end| -> u64 {
            weights.iter().filter(|(found, _)| *found < key(end)).map(|(_, bytes)| bytes).sum()
        };
        assert!(before(1000) >= 4_000_000);
        assert!((1_950_000..2_100_000).contains(&before(200)), "{}", before(200));
        fixture.write(&deletions);
        let waste = waste_of(&tree).await;
        let gone: u64 = waste.families.iter().map(|(_, sample)| sample.gone_bytes(0)).sum();
        assert!((1_600_000..2_400_000).contains(&gone), "{gone}");
    });
}
