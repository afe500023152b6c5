//! Tables of version 3: the fixture, the choice of the version, and damage.

use super::*;
use crate::table::codec::Stored;
use crate::table::frame::{Salt, TRAILER_LEN, trailer};
use crate::table::framed::PIECE_LEN;
use pinion_runtime::{fs, sim};

/// It has [`entries`] with zstd, and is never written anew.
const FIXTURE: &[u8] = include_bytes!("../testdata/version-3.sst");
const PATH: &str = "/1.sst";

fn entries() -> Vec<Entry> {
    vec![
        Entry::put("a", 1, b"small ".repeat(100)),
        Entry::put("b", 9, [vec![b'b'; PIECE_LEN], noise(1, 50)].concat()),
        Entry { kind: EntryKind::Delete, ..Entry::put("b", 8, "") },
        Entry::put("b", 7, vec![b'o'; FRAMED_LEN_MIN]),
        // These are as long as a head and as a reference.
        Entry::put("c", 2, [b'c'; 32]),
        Entry::put("d", 3, [b'd'; 48]),
    ]
}

fn simulated<F: Future<Output = ()>>(test: impl FnOnce(&'static Path) -> F + Send) {
    sim::run(sim::Config::new(71), |simulation| simulation.block_on(test(Path::new(PATH))));
}

fn compressed() -> TableOptions {
    TableOptions { compression: Compression::Lz4, ..TableOptions::default() }
}

async fn open_bytes(bytes: &[u8]) -> Result<Table> {
    fs::write_atomically(PATH, bytes).await.unwrap();
    open(Path::new(PATH), &BlockCache::new(1 << 20)).await
}

#[test]
fn the_fixture_of_version_3_is_read() {
    simulated(async |_| {
        let table = open_bytes(FIXTURE).await.unwrap();
        assert_eq!((FIXTURE[8], table.verify().await.unwrap().entries), (3, 6));
        assert_eq!(collect(&table, ReadOptions::Bulk).await.unwrap(), entries());
        table.get(b"a", hash_key(b"a"), 9).await.unwrap();
        assert!(matches!(table.get_cached(b"b", hash_key(b"b"), 9), Lookup::NeedsRead));
        let mut iterator = table.iter(ReadOptions::Scan);
        assert!(!iterator.try_seek(b"b", 9) && !iterator.valid());
        assert!(iterator.try_seek(b"a", 9) && !iterator.try_next() && iterator.key() == b"a");
        assert_eq!(collect_backward(&table).await.unwrap(), entries());
        let cached = table.get_cached(b"b", hash_key(b"b"), 9);
        assert!(matches!(cached, Lookup::Found(found) if *found.value == entries()[1].value));
    });
}

#[test]
fn only_a_table_that_uses_a_new_format_has_version_3() {
    simulated(async |path| {
        // After 100 of these, the header has left for the disk.
        for count in [1, 100] {
            for (last, version) in [(noise(0, 4000), 2), (vec![0; 4000], 3), (noise(0, 20_000), 3)]
            {
                let first = (0..count).map(|at| Entry::put([0, at], 1, noise(at.into(), 4000)));
                let entries: Vec<_> =
                    first.chain((0..20).map(|at| Entry::put([1, at], 1, &last))).collect();
                write_new(path, compressed(), &entries).await;
                let bytes = fs::read(path).await.unwrap();
                assert_eq!([bytes[8], bytes[bytes.len() - 40]], [version; 2]);
                open_bytes(&bytes).await.unwrap().verify().await.unwrap();
                fs::remove_file(path).await.unwrap();
            }
        }
    });
}

#[test]
fn any_changed_byte_is_damage_for_readers_and_for_the_check() {
    simulated(async |path| {
        for (at, mask) in (16..FIXTURE.len()).flat_map(|at| [(at, 1), (at, 0xff)]) {
            let mut bytes = FIXTURE.to_vec();
            bytes[at] ^= mask;
            let Ok(table) = open_bytes(&bytes).await else { continue };
            let read = collect(&table, ReadOptions::Scan).await.unwrap_err();
            assert!(table.is_damaged(), "byte {at}");
            for error in [read, table.verify().await.unwrap_err()] {
                assert_eq!(error.damage().unwrap().0, path, "byte {at}");
            }
        }
    });
}

#[test]
fn the_check_reads_every_piece_of_a_long_value() {
    simulated(async |path| {
        let entries = [Entry::put("a", 1, noise(1, 4000)), Entry::put("b", 1, noise(2, 1 << 20))];
        write_new(path, TableOptions::default(), &entries).await;
        let whole = fs::read(path).await.unwrap();
        // The first two are the padding before the value, and the length of its first piece.
        for at in [4095, 4099].into_iter().chain((5000..1 << 20).step_by(PIECE_LEN)) {
            let mut bytes = whole.clone();
            bytes[at] ^= 0x80;
            let error = open_bytes(&bytes).await.unwrap().verify().await.unwrap_err();
            assert!(error.damage().is_some(), "byte {at}");
        }
    });
}

#[test]
fn a_wrong_reference_under_a_right_checksum_is_damage() {
    simulated(async |path| {
        let len = PIECE_LEN + 1;
        write_new(path, TableOptions::default(), &[Entry::put("a", 1, noise(1, len))]).await;
        let whole = fs::read(path).await.unwrap();
        let salt = Salt(u32::from_le_bytes(whole[12..16].try_into().unwrap()));
        let partition = open_bytes(&whole).await.unwrap().partition(0).await.unwrap();
        let block = partition.section(0).unwrap();
        let start = usize::try_from(block.offset).unwrap();
        let end = start + block.len as usize - TRAILER_LEN;
        for bit in 0..128 {
            let mut bytes = whole.clone();
            bytes[end - 16 + bit / 8] ^= 1 << (bit % 8);
            let trailer = trailer(Stored::plain(&bytes[start..end]), salt, block.offset);
            bytes[end..][..TRAILER_LEN].copy_from_slice(&trailer);
            let table = open_bytes(&bytes).await.unwrap();
            let read = table.get(b"a", hash_key(b"a"), 1).await.unwrap_err();
            let checked = table.verify().await.unwrap_err();
            assert!(read.damage().is_some() && checked.damage().is_some(), "bit {bit}");
        }
    });
}
