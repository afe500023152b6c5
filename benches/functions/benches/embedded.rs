//! How long a durable put takes in a cluster of three stores within this process.

use criterion::{Criterion, criterion_group, criterion_main};
use pinion::client::ColumnFamily;

fn put(criterion: &mut Criterion) {
    let cluster = pinion::Embedded::cluster(3).expect("the stores start");
    let client = cluster.client().blocking();
    criterion.bench_function("embedded/put", |bencher| {
        bencher.iter(|| client.put(ColumnFamily::Default, b"key", b"value", None).expect("a put"));
    });
}

criterion_group!(benches, put);
criterion_main!(benches);
