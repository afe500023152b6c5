//! A call through Cap'n Proto RPC, on one connection to a store over loopback.
//!
//! The call gets a key that is in memory, so encoding, sockets and dispatch take most of its time.

use crate::executor::{Core, Sampler};
use crate::shared::{key, value};
use crate::stores;
use criterion::{Criterion, Throughput};
use futures_util::future::join_all;
use pinion_capnp::Client;
use pinion_types::ColumnFamily;
use std::cell::LazyCell;
use std::net::SocketAddr;

pub(crate) fn benches(criterion: &mut Criterion) {
    let store = LazyCell::new(|| stores::start(1));
    let mut group = criterion.benchmark_group("capnp/call");
    for in_flight in [1, 64] {
        let core = LazyCell::new(|| {
            let address = store.address();
            Core::start(async move |sampler| call(sampler, address, in_flight).await)
        });
        group.throughput(Throughput::Elements(in_flight));
        group.bench_function(format!("in-flight={in_flight}"), |bencher| core.measure(bencher));
    }
}

async fn call(sampler: Sampler, address: SocketAddr, in_flight: u64) {
    let client = Client::connect(address).await.unwrap();
    let (key, value) = (key(0), value(0));
    client.put(ColumnFamily::Default, &key, &value, None).await.unwrap();
    let get = async |_| {
        assert_eq!(client.get(ColumnFamily::Default, &key).await.unwrap().unwrap(), value[..]);
    };
    sampler.run(async |_| drop(join_all((0..in_flight).map(&get)).await)).await;
}
