//! How long a durable put takes in a cluster of three stores within this process.

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use pinion::client::ColumnFamily;
use std::cell::LazyCell;

fn put(criterion: &mut Criterion) {
    // The stores start only if the filter selects this benchmark.
    let cluster = LazyCell::new(|| pinion::Embedded::cluster(3).expect("the stores start"));
    let mut group = criterion.benchmark_group("embedded");
    group.throughput(Throughput::Elements(1)).bench_function("put", |bencher| {
        let client = cluster.client().blocking();
        bencher.iter(|| client.put(ColumnFamily::Default, b"key", b"value", None).expect("a put"));
    });
}

criterion_group!(benches, put);
criterion_main!(benches);
