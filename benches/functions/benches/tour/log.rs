//! A synced append to a core's log. All entries of an append share one write.

use crate::executor::{Sampler, on_core};
use crate::shared::{scratch, value};
use bytes::Bytes;
use criterion::{Criterion, SamplingMode, Throughput};
use pinion_engine::log::{Durability, Log, LogConfig, Record, Released};
use pinion_types::{LogIndex, RegionId, Term};

const STREAM: RegionId = RegionId(1);
const TERM: Term = Term(1);
/// Segments are small, so that the log recycles them soon, as that of a running store does.
const SEGMENT_BYTES: u64 = 4 << 20;
/// The log is compacted after so many appends.
const COMPACT_EVERY: u64 = 64;

pub(crate) fn benches(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("log/synced-append");
    group.sampling_mode(SamplingMode::Flat);
    for entries in [1, 16, 256] {
        let routine = on_core(async move |sampler| append(sampler, entries).await);
        group.throughput(Throughput::Elements(entries));
        group.bench_function(format!("entries={entries}"), routine);
    }
}

async fn append(sampler: Sampler, entries: u64) {
    let directory = scratch();
    let config = LogConfig { segment_bytes: SEGMENT_BYTES, ..LogConfig::default() };
    let (log, _) = Log::open(directory.path(), config).await.unwrap();
    let payload = &Bytes::copy_from_slice(&value(0));
    let entry = |index| Record::Entry {
        stream: STREAM,
        index: LogIndex(index),
        term: TERM,
        kind: 0,
        payload,
    };
    let mut records = Vec::new();
    let append = async |number: u64| {
        let (last, durable) = (log.last_index(STREAM), log.durable_through());
        assert_eq!(last.0, number * entries);
        if number > 0 && number.is_multiple_of(COMPACT_EVERY) {
            compact(&log, last);
        }
        records.clear();
        records.extend((last.0 + 1..=last.0 + entries).map(entry));
        log.append(&records, Durability::Sync).await.unwrap();
        assert!(log.durable_through() > durable);
    };
    sampler.run(append).await;

    let last = log.last_index(STREAM);
    let read = log.entries(STREAM, last, last.next(), usize::MAX).await.unwrap();
    assert_eq!(read[0].payload, payload);
    assert!(log.live_bytes() <= 4 * SEGMENT_BYTES, "the log grows");
    log.close().await.unwrap();
}

/// Frees the memory and the disk space of the entries up to `index`.
fn compact(log: &Log, index: LogIndex) {
    log.applied(STREAM, index);
    drop(
        log.append(&[Record::Compact { stream: STREAM, index, term: TERM }], Durability::Buffered),
    );
    log.release(STREAM, Released { entries_through: index, ..Released::default() });
}
