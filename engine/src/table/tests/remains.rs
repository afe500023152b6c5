//! What a salvage finds in a damaged table.

use super::*;
use crate::salvage::{Doubt, Remains, Run, Sources};
use std::cell::RefCell;
use std::collections::BTreeMap;

thread_local!(static FILE: RefCell<Vec<u8>> = RefCell::default());

type Pairs = BTreeMap<Vec<u8>, Vec<u8>>;

fn entries(is_large: bool) -> Vec<Entry> {
    let entry = |number: u64| {
        let len = if is_large && number % 50 == 7 { 80_000 } else { 200 };
        let value = if number < 150 { noise(number, len) } else { vec![b'v'; len] };
        Entry::put(format!("key{number:03}"), number + 1, value)
    };
    (0..300).map(entry).collect()
}

/// The table, the pairs that it gives, and the keys whose values it names as lost.
fn salvage(bytes: Vec<u8>) -> (Rc<Remains>, Pairs, Vec<Vec<u8>>) {
    let len = bytes.len() as u64;
    FILE.set(bytes);
    let read = |_: &Path, offset: u64, len| {
        Ok(FILE.with_borrow(|file| file[usize::try_from(offset).unwrap()..][..len].to_vec()))
    };
    let table = Rc::new(Remains::survey(PathBuf::new(), len, read).unwrap());
    let mut sources = Sources::default();
    sources.runs.push(Run { table: table.clone(), range: vec![]..vec![0xff], doubt: None });
    let (mut merged, mut pairs, mut named) =
        (sources.read(vec![]..vec![0xff]), Pairs::new(), vec![]);
    while let Some(newest) = merged.next_key().unwrap() {
        named.extend((newest.doubt == Some(Doubt::ValueLost)).then(|| newest.key.clone()));
        pairs.extend(newest.value.map(|value| (newest.key, value.to_vec())));
    }
    (table, pairs, named)
}

/// Demands that no pair is wrong, and that each missing one is named. Returns how many there are.
fn check(bytes: Vec<u8>, written: &Pairs, what: &str) -> usize {
    let (table, pairs, named) = salvage(bytes);
    assert!(pairs.iter().all(|(key, value)| written.get(key) == Some(value)), "{what}");
    for key in written.keys().filter(|key| !pairs.contains_key(*key)) {
        let mut gaps = table.gaps.iter();
        let is_in_gap = gaps.any(|gap| gap.start <= *key && (gap.end.is_empty() || *key < gap.end));
        assert!(is_in_gap || named.contains(key), "{what}: {}", key.escape_ascii());
    }
    pairs.len()
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the file is real")]
fn damage_costs_only_the_blocks_that_it_touches() {
    on_core(async |directory| {
        let kinds =
            [(Compression::None, false), (Compression::Lz4, false), (Compression::Lz4, true)];
        for (number, (compression, is_new)) in kinds.into_iter().enumerate() {
            let (path, entries) = (directory.join(number.to_string()), entries(is_new));
            let options = TableOptions { compression, ..TableOptions::default() };
            let deletion = RangeTombstone { start: b"x".into(), end: b"y".into(), sequence: 1 };
            match is_new {
                true => write_new(&path, options, &entries).await,
                false => write(&path, options, &entries, &[deletion]).await,
            };
            let whole = std::fs::read(&path).unwrap();
            let written: Pairs = entries.into_iter().map(|it| (it.key, it.value)).collect();
            let (len, all) = (whole.len(), written.len());
            let without_footer = [&whole[..len - 20], &[0; 20]].concat();
            let table = salvage(without_footer).0;
            assert_eq!(table.tombstones.as_ref().map(Vec::len), Some(usize::from(!is_new)));
            assert_eq!(table.gaps, []);
            assert_eq!(check(whole[..len - 300].to_vec(), &written, "no properties"), all);
            let offsets =
                (16..len - 64).step_by(len / 12).chain((len - 1200..len - 64).step_by(150));
            for at in offsets {
                let what = format!("table {number}, byte {at} of {len}");
                let mut damaged = whole.clone();
                damaged[at..at + 16].fill(0);
                let with_index = check(damaged.clone(), &written, &what);
                assert!(with_index >= all - 60, "{what}: {with_index} pairs");
                damaged.truncate(len - 100);
                assert_eq!(check(damaged, &written, &what), with_index, "{what}");
                check(whole[..at].to_vec(), &written, &what);
            }
            assert_eq!(check(Vec::new(), &written, "empty"), 0);
            assert_eq!(check(noise(1, 9000), &written, "noise"), 0);
        }
    });
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the file is real")]
fn a_stored_table_is_not_taken_for_a_part_of_the_table_that_has_it() {
    on_core(async |directory| {
        let options = TableOptions { compression: Compression::None, ..TableOptions::default() };
        let (inner, outer) = (directory.join("inner"), directory.join("outer"));
        write(&inner, options, &[Entry::put("stored", 1, "value")], &[]).await;
        let stored = std::fs::read(inner).unwrap();
        write(&outer, options, &[Entry::put("own", 1, stored.clone())], &[]).await;
        let whole = std::fs::read(outer).unwrap();
        let start = whole.windows(stored.len()).position(|it| it == stored).unwrap();
        for len in [start + stored.len(), whole.len() - 20, whole.len()] {
            for zeros in [0..start, 16..start] {
                let mut damaged = whole[..len].to_vec();
                damaged[zeros].fill(0);
                assert_eq!(salvage(damaged).1, Pairs::new(), "{len} bytes");
            }
        }
    });
}
