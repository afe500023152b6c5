//! The Rust client and three embedded stores: gets, puts, batches and transfers.
//!
//! All benchmarks use the same few keys. Reads come first, so a filter does not change the data
//! that they find.

use crate::executor::{Core, Sampler};
use crate::shared::{key, scattered, value};
use crate::stores;
use bytes::Bytes;
use criterion::{Criterion, SamplingMode, Throughput};
use futures_util::future::join_all;
use pinion::Embedded;
use pinion::client::{
    Cluster, ColumnFamily, OperationResult, Operations, Options, Transaction, TxnOptions, Zone,
};
use std::cell::{Cell, LazyCell};
use std::net::SocketAddr;

const FAMILY: ColumnFamily = ColumnFamily::Default;
/// The number of raw keys, and that of accounts. The accounts are in two equal regions.
const KEYS: u64 = 1024;
const BATCH: u64 = 32;

#[derive(Clone, Copy)]
enum Load {
    Get,
    BatchGet,
    Put,
    BatchPut,
    /// Transfers from the first quarter of the accounts to those that are `distance` further on.
    Transfer {
        distance: u64,
    },
}

pub(crate) fn benches(criterion: &mut Criterion) {
    let stores = LazyCell::new(start);
    let mut group = criterion.benchmark_group("cluster");
    group.sampling_mode(SamplingMode::Flat);
    for (name, load, count) in [
        ("get", Load::Get, 1),
        ("get-64-in-flight", Load::Get, 64),
        ("batch-get-32", Load::BatchGet, BATCH),
        ("put", Load::Put, 1),
        ("put-64-in-flight", Load::Put, 64),
        ("batch-put-32", Load::BatchPut, BATCH),
        ("transfer-one-region", Load::Transfer { distance: KEYS / 4 }, 1),
        ("transfer-two-regions", Load::Transfer { distance: KEYS / 2 }, 1),
    ] {
        let core = LazyCell::new(|| {
            let address = stores.address();
            Core::start(async move |sampler| run(sampler, address, load, count).await)
        });
        group.throughput(Throughput::Elements(count));
        group.bench_function(name, |bencher| core.measure(bencher));
    }
}

fn start() -> Embedded {
    let stores = stores::start(3);
    let client = stores.client().blocking();
    client.batch_put(puts(0..KEYS)).unwrap();
    client.split_in(Zone::Transactional, &[key(KEYS / 2).to_vec()]).unwrap();
    let open = async |txn: &Transaction| {
        (0..KEYS).try_for_each(|account| txn.put(&key(account), &0_i64.to_le_bytes()))
    };
    client.transact(TxnOptions::default(), open).unwrap();
    stores
}

/// Measures a load of which an iteration has `count` operations.
async fn run(sampler: Sampler, address: SocketAddr, load: Load, count: u64) {
    let cluster = &Cluster::connect(&[address], Options::default()).await.unwrap();
    // Writes are numbered from `KEYS` on, so that their values differ from the first ones.
    let last_written = Cell::new(0);
    let reads =
        |iteration| (0..count).map(move |index| scattered(iteration * count + index) % KEYS);
    let writes = |iteration| {
        let first = KEYS + iteration * count;
        last_written.set(first + count - 1);
        first..first + count
    };
    match load {
        Load::Get => {
            let gets = |iteration| join_all(reads(iteration).map(|number| get(cluster, number)));
            sampler.run(async |iteration| drop(gets(iteration).await)).await;
        }
        Load::BatchGet => {
            sampler.run(async |iteration| batch_get(cluster, reads(iteration)).await).await;
        }
        Load::Put => {
            let puts = |iteration| join_all(writes(iteration).map(|number| put(cluster, number)));
            sampler.run(async |iteration| drop(puts(iteration).await)).await;
            get(cluster, last_written.get()).await;
        }
        Load::BatchPut => {
            let put = async |iteration| cluster.batch_put(puts(writes(iteration))).await.unwrap();
            sampler.run(put).await;
            get(cluster, last_written.get()).await;
        }
        Load::Transfer { distance } => transfers(sampler, cluster, distance).await,
    }
}

/// Reads what the write with this number has put.
async fn get(cluster: &Cluster, number: u64) {
    let found = cluster.get(FAMILY, &key(number % KEYS)).await.unwrap();
    assert_eq!(found.unwrap(), value(number)[..]);
}

async fn batch_get(cluster: &Cluster, numbers: impl Iterator<Item = u64> + Clone) {
    let keys: Vec<_> = numbers.clone().map(|number| key(number).to_vec()).collect();
    let results = cluster.batch_get(FAMILY, &keys).await.unwrap();
    for (index, number) in numbers.enumerate() {
        assert_eq!(results.at(index), OperationResult::Value(&value(number)));
    }
}

async fn put(cluster: &Cluster, number: u64) {
    cluster.put(FAMILY, &key(number % KEYS), &value(number), None).await.unwrap();
}

fn puts(numbers: impl Iterator<Item = u64>) -> Operations {
    let mut operations = Operations::default();
    for number in numbers {
        operations.put(FAMILY, &key(number % KEYS), &value(number), None);
    }
    operations
}

async fn transfers(sampler: Sampler, cluster: &Cluster, distance: u64) {
    let mut moved = 0;
    let transfer = async |iteration| {
        let from = iteration % (KEYS / 4);
        let accounts = [key(from).to_vec(), key(from + distance).to_vec()];
        let work = async |txn: &Transaction| {
            let found = txn.batch_get(&accounts).await?;
            txn.put(&accounts[0], &(balance(found[0].as_ref()) - 1).to_le_bytes())?;
            txn.put(&accounts[1], &(balance(found[1].as_ref()) + 1).to_le_bytes())
        };
        cluster.transact(TxnOptions::default(), work).await.unwrap();
        moved += 1;
    };
    sampler.run(transfer).await;
    assert_eq!(sum(cluster, distance..distance + KEYS / 4).await, moved);
    assert_eq!(sum(cluster, 0..KEYS).await, 0);
}

async fn sum(cluster: &Cluster, accounts: impl Iterator<Item = u64>) -> i64 {
    let keys: Vec<_> = accounts.map(|account| key(account).to_vec()).collect();
    let read = async |txn: &Transaction| txn.batch_get(&keys).await;
    let found = cluster.transact(TxnOptions::default(), read).await.unwrap();
    found.iter().map(|value| balance(value.as_ref())).sum()
}

fn balance(value: Option<&Bytes>) -> i64 {
    i64::from_le_bytes(value.expect("the account was opened")[..].try_into().unwrap())
}
