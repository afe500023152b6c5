//! The Rust client of a simulated cluster, and the clusters that most tests begin with.

use super::cluster::{Cluster, Store};
use super::regions::until_leaders_stay;
use super::seeds;
use super::store::{QUORUM_READS, REPLICAS, WITH_GATEWAYS, limits};
use pinion_client::{At, Changes, Options, Transaction, TxnOptions, Zone};
use pinion_runtime::sim::{Config, Simulation, run};
use pinion_runtime::sleep;
use pinion_shard::ShardLimits;
use std::net::SocketAddr;
use std::time::Duration;

pub(crate) const STORES: usize = 3;

pub(crate) type Client = pinion_client::Cluster;

pub(crate) async fn connect(cluster: &Cluster<'_>) -> Client {
    let addresses: Vec<_> = cluster.stores.iter().map(Store::address).collect();
    Client::connect(&addresses, Options::default()).await.unwrap()
}

/// Runs a test with a client of three stores of two cores, which have these limits.
pub(crate) fn with_client_of(
    limits: ShardLimits,
    test: impl AsyncFnOnce(&Cluster<'_>, &Client) + Send,
) {
    with_client_by(seeds::from_environment("PINION_SIM_FROM").unwrap_or(1), limits, test);
}

pub(crate) fn with_client_by(
    seed: u64,
    limits: ShardLimits,
    test: impl AsyncFnOnce(&Cluster<'_>, &Client) + Send,
) {
    with_client_after(|| {}, seed, limits, test);
}

/// The same with stores that answer reads by their leases.
pub(crate) fn with_lease_reads(test: impl AsyncFnOnce(&Cluster<'_>, &Client) + Send) {
    with_client_after(|| QUORUM_READS.set(false), 1, limits(), test);
}

/// The same with stores that run transactions for thin clients.
pub(crate) fn with_gateways(test: impl AsyncFnOnce(&Cluster<'_>, &Client) + Send) {
    with_client_after(|| WITH_GATEWAYS.set(true), 1, limits(), test);
}

fn with_client_after(
    prepare: fn(),
    seed: u64,
    limits: ShardLimits,
    test: impl AsyncFnOnce(&Cluster<'_>, &Client) + Send,
) {
    run(Config::new(seed), |simulation| {
        prepare();
        let cluster = Cluster::start_with(simulation, &[2; STORES], limits);
        cluster.wait_for_voters(REPLICAS);
        simulation.block_on(async { test(&cluster, &connect(&cluster).await).await });
    });
}

pub(crate) async fn begin(client: &Client) -> Transaction {
    client.begin(TxnOptions::default()).await.unwrap()
}

pub(crate) async fn read(client: &Client, key: &[u8]) -> Option<Vec<u8>> {
    let snapshot = client.snapshot(At::Now).await.unwrap();
    snapshot.get(key).await.unwrap().map(|value| value.to_vec())
}

pub(crate) async fn connect_with_retries(stores: &[SocketAddr]) -> pinion_client::Cluster {
    loop {
        match pinion_client::Cluster::connect(stores, Options::default()).await {
            Ok(client) => return client,
            Err(_) => sleep(Duration::from_millis(100)).await,
        }
    }
}

/// Keys before `m` are in one region, and the others in a second one.
pub(crate) fn with_two_regions(test: impl AsyncFnOnce(&Cluster<'_>, &Client) + Send) {
    with_client_of(limits(), async |cluster, client| {
        client.split_in(Zone::Transactional, &[b"m".into()]).await.unwrap();
        until_leaders_stay(client).await;
        Box::pin(test(cluster, client)).await;
    });
}

pub(crate) async fn put(client: &Client, key: &[u8], value: &[u8]) {
    client.atomic_write(Changes::default().put(key, value)).await.unwrap();
}

pub(crate) async fn number(client: &Client, key: &[u8]) -> i64 {
    parse(read(client, key).await.as_deref())
}

pub(crate) fn parse(value: Option<&[u8]>) -> i64 {
    value.map_or(0, |text| str::from_utf8(text).unwrap().parse().unwrap())
}

pub(crate) async fn connect_patiently(cluster: &Cluster<'_>) -> Client {
    let addresses: Vec<_> = cluster.stores.iter().map(Store::address).collect();
    let options = Options { call_timeout: Duration::from_secs(20), ..Options::default() };
    Client::connect(&addresses, options).await.unwrap()
}

pub(crate) fn with_three_stores(test: impl AsyncFn(Cluster<'_>) + Send + Sync) {
    run(Config::new(1), |simulation: &Simulation| {
        let cluster = Cluster::start(simulation, &[1; 3]);
        cluster.wait_for_voters(3);
        simulation.block_on(test(cluster));
    });
}
