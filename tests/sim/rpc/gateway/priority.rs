//! Calls of low priority, sent to their leader and through a gateway.
//!
//! The first store has two cores and all regions, and the second forwards. The ordinary caller uses
//! the leader's other core. The disk is slow, so that a burst with a write has a long pause.

use super::{Client, Cluster, Connection, FAMILY, Store, connect};
use crate::support::store::{WITH_GATEWAYS, limits};
use futures_util::future::{Either, join_all, select};
use futures_util::join;
use pinion_capnp::ClientError;
use pinion_capnp::admin::{OpenRawCursor, ReadRawCursor};
use pinion_capnp::txn::server_txn::{Single, Source};
use pinion_capnp::txn::{GetSafePoints, Header, InRegion};
use pinion_client::{Credentials, LeaseId, Options, Refusal, Scan, Timestamp, TxnOptions};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{now, sleep};
use pinion_shard::{AdmissionLimits, ShardLimits};
use pinion_txn::command::AtomicWrite;
use pinion_txn::lease::{LeaseAction, LeaseCall};
use pinion_txn::{Change, Key, Mutation};
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

const MS: Duration = Duration::from_millis(1);
const LEADER: usize = 0;
const GATEWAY: usize = 1;
/// A write takes less than this if nothing holds it.
const WRITE_MAX: Duration = Duration::from_millis(45);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CallKind {
    Get,
    Put,
    Scan,
    Cursor,
    ServerTxnWrite,
    TxnKvWrite,
    ServerTxnGet,
    KeepAlive,
}

struct PriorityBed<'a> {
    cluster: &'a Cluster<'a>,
    lease: LeaseId,
}

fn with_bed(test: impl AsyncFnOnce(&PriorityBed<'_>) + Send) {
    run(Config::new(1), |simulation| {
        WITH_GATEWAYS.set(true);
        let admission = AdmissionLimits { calls_max: 2000, ..limits().admission };
        let limits = ShardLimits { replicas: 0, admission, log_entries_max: 10_000, ..limits() };
        let cluster = Cluster::start_with(simulation, &[2, 1], limits);
        simulation.block_on(async {
            let client = connect(&cluster).await;
            let lease = loop {
                sleep(500 * MS).await;
                match client.grant_lease(600_000 * MS).await {
                    Ok(lease) => break lease,
                    Err(error) => assert!(simulation.elapsed() < 30_000 * MS, "{error}"),
                }
            };
            sleep(500 * MS).await;
            cluster.stores[LEADER].host.set_io_latency(10 * MS..11 * MS);
            Box::pin(test(&PriorityBed { cluster: &cluster, lease })).await;
        });
    });
}

/// Does `work` while `other` runs.
async fn beside<T>(other: impl Future, work: impl Future<Output = T>) -> T {
    match select(pin!(other), pin!(work)).await {
        Either::Left(_) => panic!("the other caller has ended"),
        Either::Right((outcome, _)) => outcome,
    }
}

async fn write_for_ever(connection: &Connection) {
    loop {
        connection.put(FAMILY, b"flood", b"", None).await.unwrap();
    }
}

fn put(key: &[u8]) -> Vec<Mutation> {
    vec![Mutation { key: Key::new(key), change: Change::Put("".into()), condition: None }]
}

impl PriorityBed<'_> {
    /// A connection to a store's first core.
    async fn connect(&self, index: usize, is_low: bool) -> Connection {
        let credentials = Credentials::default().routing().with_low_priority(is_low);
        Connection::connect_with(self.cluster.stores[index].address(), &credentials).await.unwrap()
    }

    /// Does `work` while an ordinary caller reads ten times a second.
    async fn contended<T>(&self, work: impl Future<Output = T>) -> T {
        let first = self.cluster.stores[LEADER].address();
        let other = Connection::connect(SocketAddr::new(first.ip(), first.port() + 1)).await;
        let other = other.unwrap();
        other.get(FAMILY, b"other").await.unwrap();
        let read = async {
            loop {
                // One test stops the store.
                drop(other.get(FAMILY, b"other").await);
                sleep(100 * MS).await;
            }
        };
        beside(read, work).await
    }

    /// Does `work` while a monitor asks for the cluster's state.
    async fn monitored<T>(&self, work: impl Future<Output = T>) -> T {
        let monitor = self.connect(LEADER, false).await;
        sleep(300 * MS).await;
        let ask = async {
            while monitor.ask_txn(&GetSafePoints).await.is_ok() {
                sleep(100 * MS).await;
            }
        };
        beside(ask, work).await
    }

    async fn call(&self, connection: &Connection, kind: CallKind) {
        let server_txn = async |call| {
            connection.host().await.unwrap().call(call).await.unwrap().unwrap();
        };
        match kind {
            CallKind::Get => drop(connection.get(FAMILY, b"raw").await.unwrap()),
            CallKind::Put => connection.put(FAMILY, b"raw", b"", None).await.unwrap(),
            CallKind::Scan => {
                connection.scan(Scan { limit: 1, ..Scan::default() }).await.unwrap();
            }
            CallKind::Cursor => {
                let cursor = connection.ask(&OpenRawCursor::new(b"x", b"y")).await.unwrap().cursor;
                let mut page = 0;
                while !connection.ask(&ReadRawCursor::new(cursor, page, 0)).await.unwrap().is_last {
                    page += 1;
                }
            }
            CallKind::ServerTxnWrite => server_txn(Single::AtomicWrite(put(b"hosted"))).await,
            CallKind::TxnKvWrite => {
                let command = AtomicWrite { observed_ts: Timestamp::ZERO, mutations: put(b"kv") };
                let call = InRegion { header: Header::default(), command };
                connection.ask_txn(&call).await.unwrap().unwrap();
            }
            CallKind::ServerTxnGet => {
                let keys = vec![Key::new(b"read")];
                server_txn(Single::Get(keys, Timestamp::ZERO, Source::default())).await;
            }
            CallKind::KeepAlive => {
                let action = LeaseAction::KeepAlive(vec![self.lease]);
                server_txn(Single::Lease(LeaseCall { action, user: String::new() })).await;
            }
        }
    }

    /// Repeats all kinds side by side. Returns the number of calls of each, and its slowest one.
    async fn count(&self, connection: &Connection, kinds: &[CallKind]) -> Vec<(u32, Duration)> {
        let end = now() + 1500 * MS;
        let repeat = async |kind: &CallKind| {
            let (mut count, mut slowest) = (0, Duration::ZERO);
            while now() < end {
                let begun = now();
                self.call(connection, *kind).await;
                count += 1;
                slowest = slowest.max(begun.elapsed());
                sleep(20 * MS).await;
            }
            (count, slowest)
        };
        join_all(kinds.iter().map(repeat)).await
    }
}

#[test]
fn calls_yield_at_their_leader_only_while_it_has_an_ordinary_caller() {
    use CallKind::{Cursor, Get, KeepAlive, Put, Scan, ServerTxnGet, ServerTxnWrite, TxnKvWrite};
    let all = [Get, Put, Scan, ServerTxnWrite, TxnKvWrite, ServerTxnGet, KeepAlive, Cursor];
    with_bed(async |bed| {
        // No gateway forwards a cursor.
        for (position, kinds) in [(LEADER, &all[..]), (GATEWAY, &all[..7])] {
            let usual = bed.count(&bed.connect(position, false).await, kinds).await;
            let low = bed.connect(position, true).await;
            let idle = bed.monitored(bed.count(&low, kinds)).await;
            let held = bed.contended(bed.count(&low, kinds)).await;
            for (index, kind) in kinds.iter().enumerate() {
                let (usual, idle, held) = (usual[index], idle[index], held[index]);
                let seen = format!("{kind:?} at store {position}: {usual:?}, {idle:?}, {held:?}");
                assert!(100 * idle.0 >= 80 * usual.0, "{seen}");
                let (percents, hold_max) = match kind {
                    KeepAlive => (80..=120, Duration::ZERO),
                    ServerTxnGet => (15..=70, 50 * MS),
                    _ => (1..=50, 500 * MS),
                };
                assert!(percents.contains(&(100 * held.0 / usual.0)), "{seen}");
                assert!(held.1 <= usual.1 + hold_max + WRITE_MAX, "{seen}");
            }
        }
    });
}

#[test]
fn a_flood_over_many_connections_is_served_in_time() {
    with_bed(async |bed| {
        let connections = join_all((0..100).map(|_| bed.connect(LEADER, true))).await;
        let (value, begun) = ([7; 100], now());
        // These are the calls of a dozen bursts.
        let flood = connections.iter().flat_map(|it| [it; 15]).map(async |connection| {
            connection.put(FAMILY, b"flood", &value, None).await.unwrap();
            begun.elapsed()
        });
        let times = bed.contended(join_all(flood)).await;
        let early = times.iter().filter(|time| **time < 500 * MS).count();
        assert!((20..800).contains(&early), "{early} calls were not held long");
        assert!(times.iter().all(|time| *time < 900 * MS), "{:?}", times.iter().max());
    });
}

#[test]
fn writes_of_a_key_keep_their_order_while_the_priority_changes() {
    with_bed(async |bed| {
        for index in [LEADER, GATEWAY] {
            let (flood, changing) = join!(bed.connect(index, true), bed.connect(index, true));
            let rounds = async {
                for round in 0..4_u8 {
                    let write = async |(number, is_low): (u8, bool)| {
                        changing.describe("", is_low).unwrap();
                        changing.put(FAMILY, b"key", &[round, number], None).await.unwrap();
                    };
                    join_all((0..).zip([true, true, false, true, false]).map(write)).await;
                    assert_eq!(
                        changing.get(FAMILY, b"key").await.unwrap().unwrap(),
                        [round, 4][..]
                    );
                }
            };
            bed.contended(beside(write_for_ever(&flood), rounds)).await;
        }
    });
}

#[test]
fn a_held_call_keeps_its_deadline() {
    with_bed(async |bed| {
        let low = bed.connect(LEADER, true).await;
        let (hasty, large) = (low.with_timeout(80 * MS), vec![7; 128 << 10]);
        let calls = async {
            let patient = join_all((0..4).map(|_| low.put(FAMILY, b"large", &large, None)));
            let (_, get, put) =
                join!(patient, hasty.get(FAMILY, b"late"), hasty.put(FAMILY, b"late", b"", None));
            assert_eq!(get, Ok(None));
            assert_eq!(put, Err(Refusal::TimedOut.into()), "it may not pass the earlier writes");
        };
        bed.contended(calls).await;
        assert_eq!(low.get(FAMILY, b"late").await, Ok(None));
    });
}

#[test]
fn a_transaction_with_locks_is_not_held() {
    with_bed(async |bed| {
        let addresses: Vec<_> = bed.cluster.stores.iter().map(Store::address).collect();
        let credentials = Credentials::default().with_low_priority(true);
        let low = Client::connect_with(&addresses, Options::default(), credentials).await.unwrap();
        let commit = async |key: &[u8], is_pessimistic| {
            let transaction = low.begin(TxnOptions::default()).await.unwrap();
            if is_pessimistic {
                transaction.lock(&[key]).await.unwrap();
            }
            transaction.put(key, b"").unwrap();
            let begun = now();
            transaction.commit().await.unwrap();
            begun.elapsed()
        };
        let commits = async {
            let mut slowest_without_locks = Duration::ZERO;
            for _ in 0..5 {
                slowest_without_locks = slowest_without_locks.max(commit(b"free", false).await);
                let took = commit(b"locked", true).await;
                assert!(took < WRITE_MAX, "the locks were kept for {took:?}");
            }
            assert!(slowest_without_locks > WRITE_MAX, "nothing was held");
        };
        Box::pin(bed.contended(commits)).await;
    });
}

#[test]
fn a_store_that_stops_says_that_held_writes_were_not_done() {
    with_bed(async |bed| {
        let low = bed.connect(LEADER, true).await;
        let large = vec![7; 128 << 10];
        let writes = join_all((0..8).map(|_| low.put(FAMILY, b"key", &large, None)));
        let stop = async {
            sleep(20 * MS).await;
            bed.cluster.stop(LEADER).await;
        };
        let (outcomes, ()) = bed.contended(async { join!(writes, stop) }).await;
        let refused = Err(ClientError::Refused(Refusal::ShuttingDown));
        assert!(outcomes.iter().all(|it| it.is_ok() || *it == refused), "{outcomes:?}");
        assert_eq!(outcomes.last(), Some(&refused));
    });
}
