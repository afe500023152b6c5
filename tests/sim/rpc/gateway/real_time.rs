//! A write commits above every timestamp that was issued before it began, whichever way it takes.

use super::transactions::{pipeline, put, with_host};
use super::{Client, Cluster, Connection, Store, connect, refusal};
use futures_util::future::join_all;
use futures_util::join;
use pinion_capnp::client::RemoteHost;
use pinion_capnp::txn::server_txn::{Begin, Reply, ServerTxnResult, Single, Step};
use pinion_capnp::txn::{Header, InRegion};
use pinion_client::{
    At, Changes, Condition, ErrorKind, Operation, Timestamp, TxnOptions, TxnRefusal,
};
use pinion_runtime::sleep;
use pinion_shard::{Measured, Shard, testing};
use pinion_txn::Mutation;
use pinion_txn::command::AtomicWrite;
use std::time::Duration;

/// The stores that lead the system region, and the region of the key `b`.
const ORACLE: usize = 0;
const LEADER: usize = 1;

/// A way to write the key `b`. Some also write `c`, which another store leads.
#[derive(Clone, Copy, Debug)]
enum WriteMethod {
    AtomicWrite,
    Computed,
    OnePhase,
    Async,
    /// `TxnKv.atomicWrite` at this store, without timestamps.
    TxnKv(usize),
    TxnKvOverRegions,
    ServerTxn,
}

const WAYS: [WriteMethod; 8] = [
    WriteMethod::AtomicWrite,
    WriteMethod::Computed,
    WriteMethod::OnePhase,
    WriteMethod::Async,
    WriteMethod::TxnKv(LEADER),
    WriteMethod::TxnKv(2),
    WriteMethod::TxnKvOverRegions,
    WriteMethod::ServerTxn,
];

/// Callers that share nothing with the test's client, so they know none of its timestamps.
struct Writers {
    client: Client,
    connections: Vec<Connection>,
    host: RemoteHost,
}

impl Writers {
    async fn write(&self, way: WriteMethod) -> Timestamp {
        match way {
            WriteMethod::AtomicWrite => {
                self.client.atomic_write(Changes::default().put(b"b", b"1")).await.unwrap()
            }
            WriteMethod::Computed => {
                let changes = Changes::default().compute(b"b", Operation::add(1));
                self.client.atomic_write(changes).await.unwrap()
            }
            WriteMethod::OnePhase => self.transact(&[b"b"]).await,
            WriteMethod::Async => self.transact(&[b"b", b"c"]).await,
            WriteMethod::TxnKv(index) => {
                self.txn_kv(index, Header::default(), vec![put("b", "1")]).await
            }
            WriteMethod::TxnKvOverRegions => {
                self.txn_kv(LEADER, Header::default(), vec![put("b", "1"), put("c", "1")]).await
            }
            WriteMethod::ServerTxn => {
                let write = Single::AtomicWrite(vec![put("b", "1")]);
                committed(&self.host.call(write).await.unwrap())
            }
        }
    }

    async fn transact(&self, keys: &[&[u8]]) -> Timestamp {
        let transaction = self.client.begin(TxnOptions::default()).await.unwrap();
        keys.iter().try_for_each(|key| transaction.put(key, b"1")).unwrap();
        transaction.commit().await.unwrap()
    }

    async fn txn_kv(&self, index: usize, header: Header, mutations: Vec<Mutation>) -> Timestamp {
        let header = Header { lock_wait: Duration::from_secs(1), ..header };
        let command = AtomicWrite { observed_ts: header.observed_ts, mutations };
        self.connections[index].ask_txn(&InRegion { header, command }).await.unwrap().unwrap()
    }
}

fn committed(answer: &ServerTxnResult) -> Timestamp {
    let Ok(Reply::Committed(commit_ts)) = answer else { panic!("{answer:?}") };
    *commit_ts
}

/// Every region has had a write, so that no leader asks for a timestamp because it is new.
fn with_writers(test: impl AsyncFnOnce(&Cluster<'_>, &Client, Writers) + Send) {
    with_host(1, async |cluster, client, host| {
        let system = client.regions().await.unwrap()[0].region.id;
        client.transfer_leader(system, Store::id(ORACLE)).await.unwrap();
        let connections = join_all((0..3).map(|index| cluster.client(index))).await;
        let writers = Writers { client: connect(cluster).await, connections, host };
        client.atomic_write(Changes::default().put(b"a", b"")).await.unwrap();
        for way in WAYS {
            writers.write(way).await;
        }
        Box::pin(test(cluster, client, writers)).await;
    });
}

fn sum_of_cores(cluster: &Cluster<'_>, count: impl Fn(&Shard) -> u64) -> u64 {
    cluster.stores.iter().flat_map(Store::shards).map(|shard| count(&shard)).sum()
}

fn timestamps_issued(shard: &Shard) -> u64 {
    let mut samples = shard.report().samples.into_iter();
    match samples.find(|sample| sample.name == "timestamps_issued_total").map(|it| it.value) {
        Some(Measured::Count(count)) => count,
        _ => 0,
    }
}

#[test]
fn a_write_is_not_in_an_earlier_snapshot_and_follows_an_earlier_write() {
    with_writers(async |_, client, writers| {
        for way in WAYS {
            let snapshot = client.snapshot(At::Now).await.unwrap();
            let commit_ts = writers.write(way).await;
            assert!(commit_ts > snapshot.read_ts(), "{way:?} is in an earlier snapshot");

            // The read raises the commits of its region only.
            client.snapshot(At::Now).await.unwrap().get(b"a").await.unwrap();
            let cause = client.atomic_write(Changes::default().put(b"a", b"")).await.unwrap();
            assert!(writers.write(way).await > cause, "{way:?} is below an earlier write");
        }
    });
}

#[test]
fn the_timestamps_of_a_header_do_not_change_the_order() {
    with_writers(async |_, client, writers| {
        let old = client.timestamp().await.unwrap();
        for index in [LEADER, 2] {
            for is_made_up in [false, true] {
                let before = client.timestamp().await.unwrap();
                let issued_ts = if is_made_up { before.plus_ms(900) } else { old };
                let header = Header { observed_ts: old, issued_ts, ..Header::default() };
                let commit_ts = writers.txn_kv(index, header, vec![put("b", "1")]).await;
                let after = client.timestamp().await.unwrap();
                assert!(before < commit_ts && commit_ts <= after, "{before} {commit_ts} {after}");
            }
        }
    });
}

#[test]
fn a_transaction_whose_start_was_reserved_earlier_commits_above_a_snapshot() {
    with_writers(async |_, client, Writers { host, .. }| {
        let Ok(Ok(Reply::Reserved(start_ts))) = host.call(Single::Reserve).await else {
            panic!("no timestamp is reserved");
        };
        let before = client.timestamp().await.unwrap();
        let mut options = Begin::default();
        options.start_ts = Some(start_ts);
        let steps = [Step::Write(vec![put("b", "1")]), Step::Commit];
        let [_, commit] = pipeline(&host.begin(options).unwrap(), steps).await;
        assert!(committed(&commit) > before);
    });
}

#[test]
fn leased_puts_revocations_and_range_deletions_are_not_in_earlier_snapshots() {
    with_writers(async |_, client, Writers { client: writer, .. }| {
        let lease = writer.grant_lease(Duration::from_mins(1)).await.unwrap();
        let before_put = client.snapshot(At::Now).await.unwrap();
        let transaction = writer.begin(TxnOptions::default()).await.unwrap();
        transaction.put_leased(b"b leased", b"", lease).unwrap();
        transaction.commit().await.unwrap();
        let before_revocation = client.snapshot(At::Now).await.unwrap();
        writer.revoke_lease(lease).await.unwrap();
        let before_deletion = client.snapshot(At::Now).await.unwrap();
        assert_eq!(writer.delete_txn_range(b"b", b"c").await.unwrap(), 1);

        assert_eq!(before_put.get(b"b leased").await.unwrap(), None);
        assert!(before_revocation.get(b"b leased").await.unwrap().is_some());
        assert!(before_deletion.get(b"b").await.unwrap().is_some());
    });
}

/// Asserts that `write` takes one timestamp each time. The stores take a few for themselves.
async fn assert_one_timestamp_each(cluster: &Cluster<'_>, name: &str, write: impl AsyncFn()) {
    const WRITES: u64 = 10;
    let before = sum_of_cores(cluster, timestamps_issued);
    for _ in 0..WRITES {
        write().await;
    }
    let issued = sum_of_cores(cluster, timestamps_issued) - before;
    assert!((WRITES..WRITES * 2).contains(&issued), "{name}: {issued} timestamps");
}

#[test]
fn each_way_takes_one_timestamp_for_a_write_even_if_its_condition_fails() {
    with_writers(async |cluster, _, writers| {
        for way in WAYS {
            let write = async || _ = writers.write(way).await;
            assert_one_timestamp_each(cluster, &format!("{way:?}"), write).await;
        }
        let direct = async || {
            let insert = Changes::default().put_if(Condition::Absent, b"b", b"");
            let refused = writers.client.atomic_write(insert).await.unwrap_err();
            assert_eq!(refused.kind(), ErrorKind::ConditionFailed);
        };
        assert_one_timestamp_each(cluster, "a failed condition", direct).await;
        let server_txn = async || {
            let insert = Mutation { condition: Some(Condition::Absent), ..put("b", "") };
            let refused = writers.host.call(Single::AtomicWrite(vec![insert])).await.unwrap();
            assert_eq!(refused, Err(TxnRefusal::ConditionFailed(b"b".to_vec()).into()));
        };
        assert_one_timestamp_each(cluster, "a failed condition at a host", server_txn).await;
    });
}

#[test]
fn concurrent_writes_share_their_requests() {
    with_writers(async |cluster, _, writers| {
        for way in [WriteMethod::AtomicWrite, WriteMethod::TxnKv(LEADER), WriteMethod::TxnKv(2)] {
            // With quorum reads, each request to the oracle takes a round.
            let before = sum_of_cores(cluster, testing::read_rounds);
            let mut commits = join_all((0..100).map(|_| writers.write(way))).await;
            let rounds = sum_of_cores(cluster, testing::read_rounds) - before;
            assert!((1..25).contains(&rounds), "{way:?}: {rounds} rounds");
            commits.sort();
            assert!(commits.is_sorted_by(|a, b| a < b), "{way:?}: {commits:?}");
        }
    });
}

#[test]
fn a_write_does_not_use_a_request_that_was_sent_before_it_began() {
    with_writers(async |cluster, client, writers| {
        let [oracle, leader] = [ORACLE, LEADER].map(|index| &cluster.stores[index].host);
        let delay = Duration::from_millis(80);
        cluster.simulation.set_network_delay(oracle, leader, delay..delay * 101 / 100);
        let header = Header::default;
        let second = async {
            // The oracle has issued the first write's timestamp, and its answer is on the way.
            sleep(delay / 3).await;
            let before = client.timestamp().await.unwrap();
            (before, writers.txn_kv(LEADER, header(), vec![put("b2", "")]).await)
        };
        let first = writers.txn_kv(LEADER, header(), vec![put("b1", "")]);
        let (first, (before, second)) = join!(first, second);
        assert!(first <= before, "the test shows nothing");
        assert!(second > before);
    });
}

#[test]
fn a_write_that_gets_no_timestamp_in_time_is_refused_and_never_done() {
    with_writers(async |cluster, client, writers| {
        let [oracle, leader] = [ORACLE, LEADER].map(|index| &cluster.stores[index].host);
        cluster.simulation.block(oracle, leader);
        let header = Header { timeout: Some(Duration::from_millis(200)), ..Header::default() };
        let mutations = vec![put("b late", "")];
        let command = AtomicWrite { observed_ts: Timestamp::ZERO, mutations };
        let answer = writers.connections[LEADER].ask_txn(&InRegion { header, command }).await;
        assert!(!refusal(answer).may_be_done());
        cluster.simulation.heal_all();
        writers.write(WriteMethod::AtomicWrite).await;
        assert_eq!(client.snapshot(At::Now).await.unwrap().get(b"b late").await.unwrap(), None);
    });
}
