//! A record through rkyv: the manifest edit of a compaction. Both directions include the checksum,
//! and decoding includes validation.

use crate::shared::{ProcessorTime, key};
use criterion::{Criterion, Throughput};
use pinion_engine::manifest::{ManifestEdit, TableRef};
use pinion_engine::table::TableMeta;
use std::hint::black_box;

/// The edit replaces so many tables.
const TABLES: u64 = 8;

pub(crate) fn benches(criterion: &mut Criterion<ProcessorTime>) {
    let edit = edit();
    let bytes = edit.to_bytes();
    assert_eq!(ManifestEdit::from_bytes(&bytes).unwrap(), edit);

    let mut group = criterion.benchmark_group("rkyv/manifest-edit");
    group.throughput(Throughput::Bytes(bytes.len() as u64));
    group.bench_function("encode", |bencher| bencher.iter(|| black_box(&edit).to_bytes()));
    group.bench_function("decode", |bencher| {
        bencher.iter(|| ManifestEdit::from_bytes(black_box(&bytes)).unwrap());
    });
}

fn edit() -> ManifestEdit {
    let table = |file| {
        let (smallest, largest) = (key(2 * file).to_vec(), key(2 * file + 1).to_vec());
        let meta = TableMeta { smallest, largest, ..TableMeta::default() };
        TableRef { file, level: 1, meta, ..TableRef::default() }
    };
    ManifestEdit {
        number: 1,
        removed: (0..TABLES).collect(),
        added: (TABLES..2 * TABLES).map(table).collect(),
        next_file: 2 * TABLES,
        ..ManifestEdit::default()
    }
}
