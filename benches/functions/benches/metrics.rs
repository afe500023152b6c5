//! What it costs a call that the core counts it.

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use futures_util::FutureExt as _;
use pinion_capnp_server::Pool;
use pinion_shard::{CallKind, Metrics};
use std::future::ready;
use std::hint::black_box;
use std::pin::pin;

fn call(criterion: &mut Criterion) {
    let metrics = Metrics::default();
    metrics.accepts(Pool::new(0));
    let mut group = criterion.benchmark_group("metrics");
    group.throughput(Throughput::Elements(1)).bench_function("call", |bencher| {
        bencher.iter(|| {
            let begun = black_box(metrics.arrived());
            let call = pin!(black_box(ready(())));
            let watched = metrics.watch(begun, call).now_or_never();
            let ((), waits) = watched.expect("it is ready");
            metrics.called(black_box(CallKind::RawGet), begun, None, waits);
        });
    });
}

criterion_group!(benches, call);
criterion_main!(benches);
