//! A cluster of one store, on which a test sends the steps of transactions one by one.

use super::client::{Client, connect};
use super::cluster::{Cluster, Store};
use super::latency::USUAL_DISK;
use super::prewrites::blind_prewrite;
use super::store::limits;
use pinion_capnp::ClientError;
use pinion_capnp::interface::{Call, Method};
use pinion_capnp::txn::{Header, InRegion, TxnKv};
use pinion_client::{Changes, Timestamp, TxnRefusal, Zone};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::sleep;
use pinion_shard::ShardLimits;
use pinion_txn::command::{CommitPath, Prewritten};
use std::time::Duration;

/// Longer than what needs no disk, and shorter than a write to a [`SLOW_DISK`].
pub(crate) const SHORT: Duration = Duration::from_millis(20);
pub(crate) const SLOW_DISK: std::ops::Range<Duration> =
    Duration::from_millis(200)..Duration::from_millis(201);
/// How long a call waits for a lock here.
pub(crate) const PATIENCE: Duration = Duration::from_secs(2);

/// One store, with a client and a plain connection.
pub(crate) struct SingleStore<'a> {
    pub(crate) cluster: &'a Cluster<'a>,
    pub(crate) store: &'a Store,
    pub(crate) client: Client,
    pub(crate) connection: pinion_capnp::Client,
}

pub(crate) fn alone(test: impl AsyncFnOnce(SingleStore<'_>) + Send) {
    alone_prepared(limits, test);
}

pub(crate) fn alone_with(limits: ShardLimits, test: impl AsyncFnOnce(SingleStore<'_>) + Send) {
    alone_prepared(|| limits, test);
}

/// `prepare` runs on the simulation's thread, so it can also set that thread's options.
pub(crate) fn alone_prepared(
    prepare: impl FnOnce() -> ShardLimits + Send,
    test: impl AsyncFnOnce(SingleStore<'_>) + Send,
) {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start_with(simulation, &[1], prepare());
        simulation.block_on(async {
            let client = connect(&cluster).await;
            // So the region knows the time, and needs no timestamp for what follows.
            client.atomic_write(Changes::default().put(b"first", b"")).await.unwrap();
            let connection = cluster.client(0).await;
            test(SingleStore { cluster: &cluster, store: &cluster.stores[0], client, connection })
                .await;
        });
    });
}

impl SingleStore<'_> {
    /// Makes a call, which waits for locks for a while.
    pub(crate) async fn ask<C, A>(&self, command: C) -> Result<Result<A, TxnRefusal>, ClientError>
    where
        InRegion<C>: Method<TxnKv> + Call<Answer = Result<A, TxnRefusal>>,
    {
        self.ask_as_of(Timestamp::ZERO, command).await
    }

    /// The same for a caller that knows `issued_ts` to be issued.
    pub(crate) async fn ask_as_of<C, A>(
        &self,
        issued_ts: Timestamp,
        command: C,
    ) -> Result<Result<A, TxnRefusal>, ClientError>
    where
        InRegion<C>: Method<TxnKv> + Call<Answer = Result<A, TxnRefusal>>,
    {
        let header = Header { issued_ts, lock_wait: PATIENCE, ..Header::default() };
        self.connection.ask_txn(&InRegion { header, command }).await
    }

    /// Locks keys for a transaction that commits in two phases.
    pub(crate) async fn lock(&self, keys: &[&[u8]]) -> Result<Timestamp, TxnRefusal> {
        let start_ts = self.client.timestamp().await.unwrap();
        let prewrite = blind_prewrite(start_ts, keys, CommitPath::TwoPhase);
        self.ask(prewrite).await.unwrap().map(|_| start_ts)
    }

    /// Commits a transaction that has read nothing in one phase. Unlike an atomic write, it takes
    /// no fresh timestamp, so only the region's reads can raise its commit above later timestamps.
    pub(crate) async fn commit_blindly(&self, start_ts: Timestamp, key: &[u8]) -> Timestamp {
        let prewrite = blind_prewrite(start_ts, &[key], CommitPath::OnePhase);
        // A region that had to ask the oracle would commit above the reads for that reason.
        let written = self.ask_as_of(start_ts, prewrite).await;
        let Ok(Ok(Prewritten::Committed(commit_ts))) = written else { panic!("{written:?}") };
        commit_ts
    }

    /// Gives `key` the value `old`, in a table that is not in the cache.
    pub(crate) async fn write_to_disk(&self, key: &[u8]) {
        self.client.atomic_write(Changes::default().put(key, b"old")).await.unwrap();
        // A split flushes the memtable.
        self.client.split_in(Zone::Transactional, &[b"z".to_vec()]).await.unwrap();
        sleep(PATIENCE).await;
        // The new leader hears from the oracle.
        self.client.atomic_write(Changes::default().put(b"y", b"")).await.unwrap();
    }

    /// Makes a call whose first read or write on the disk takes this long. Later ones do not.
    pub(crate) async fn held_by_disk<T>(&self, time: Duration, call: impl Future<Output = T>) -> T {
        let host = &self.store.host;
        host.set_io_latency(time..time + SHORT);
        let speed_up = async {
            sleep(Duration::from_millis(2)).await;
            host.set_io_latency(USUAL_DISK);
        };
        futures_util::join!(call, speed_up).0
    }
}
