//! Transactions that a store runs, and calls of `TxnKv` without a context.

use super::{Client, Cluster, Store, WITHIN, keys, limits, refusal, with_reads};
use crate::support::store::QUORUM_READS;
use futures_util::future::join_all;
use futures_util::join;
use pinion_capnp::ClientError;
use pinion_capnp::client::{RemoteHost, RemoteTransaction};
use pinion_capnp::txn::Failure::Refused;
use pinion_capnp::txn::server_txn::{
    Begin, Reply, ServerTxnResult, Single, Step, TRANSACTIONS_MAX,
};
use pinion_capnp::txn::{GetKeys, Header, InRegion, RefreshKeys, ScanKeys};
use pinion_client::{At, Condition, Refusal, Timestamp, TxnRefusal, Zone};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{now, sleep};
use pinion_txn::command::{AtomicWrite, CommitPath, Prewrite};
use pinion_txn::{Change, Key, Mutation};
use pinion_workload::Random;
use std::collections::BTreeMap;
use std::time::Duration;

/// Each of the [`keys`] begins a transactional region too. The host is the second store.
pub(super) fn with_host(
    seed: u64,
    test: impl AsyncFnOnce(&Cluster<'_>, &Client, RemoteHost) + Send,
) {
    with_host_and_reads(QUORUM_READS.get(), seed, test);
}

/// The same with quorum reads or with lease reads.
pub(super) fn with_host_and_reads(
    has_quorum_reads: bool,
    seed: u64,
    test: impl AsyncFnOnce(&Cluster<'_>, &Client, RemoteHost) + Send,
) {
    with_reads(has_quorum_reads, seed, limits(), async |cluster, client| {
        client.split_in(Zone::Transactional, &keys()).await.unwrap();
        sleep(Duration::from_secs(1)).await;
        let regions = client.regions().await.unwrap();
        for (index, key) in keys().iter().enumerate() {
            let info = regions.iter().find(|it| it.region.contains(Key::new(key).stored()));
            client.transfer_leader(info.unwrap().region.id, Store::id(index % 3)).await.unwrap();
        }
        Box::pin(test(cluster, client, cluster.client(1).await.host().await.unwrap())).await;
    });
}

pub(super) fn put(key: &str, value: &str) -> Mutation {
    Mutation::new(Key::new(key.as_bytes()), Change::Put(value.to_owned().into()))
}

pub(super) fn get(key: &str) -> Step {
    Step::Get(vec![Key::new(key.as_bytes())])
}

pub(super) fn begin(host: &RemoteHost) -> RemoteTransaction {
    host.begin(Begin::default()).unwrap()
}

/// Sends all steps at once.
pub(super) async fn pipeline<const N: usize>(
    to: &RemoteTransaction,
    steps: [Step; N],
) -> [ServerTxnResult; N] {
    let answers = join_all(steps.map(|step| to.call(&step))).await;
    answers.into_iter().map(Result::unwrap).collect::<Vec<_>>().try_into().unwrap()
}

pub(super) fn value(answer: &ServerTxnResult) -> Option<&[u8]> {
    let Ok(Reply::Found(found, _)) = answer else { panic!("{answer:?}") };
    found[0].value.as_deref()
}

/// The values of the keys `a` and `c`, with `-` for none.
pub(super) async fn stored(client: &Client) -> String {
    let snapshot = client.snapshot(At::Now).await.unwrap();
    let values = snapshot.batch_get(&[b"a".into(), b"c".into()]).await.unwrap();
    values.iter().map(|it| str::from_utf8(it.as_deref().unwrap_or(b"-")).unwrap()).collect()
}

pub(super) fn both(value: &str) -> Step {
    Step::Write(vec![put("a", value), put("c", value)])
}

fn plain<C>(command: C) -> InRegion<C> {
    InRegion { header: Header::default(), command }
}

#[test]
fn pipelined_steps_keep_their_order_and_an_ended_transaction_says_how() {
    with_host(1, async |_, client, host| {
        let steps = [get("a"), both("1"), get("a"), Step::Commit, both("2"), Step::Rollback];
        let transaction = begin(&host);
        let [before, _, after, commit, late, rollback] = pipeline(&transaction, steps).await;
        assert_eq!((value(&before), value(&after)), (None, Some(&b"1"[..])));
        let Ok(Reply::Committed(at)) = commit else { panic!("{commit:?}") };
        assert_eq!(vec![late, rollback], vec![Err(TxnRefusal::Committed(at).into()); 2]);
        assert_eq!(pipeline(&transaction, [Step::Commit]).await, [commit]);

        let [.., commit] = pipeline(&begin(&host), [both("3"), Step::Rollback, Step::Commit]).await;
        assert_eq!(commit, Err(TxnRefusal::RolledBack.into()));
        let _ = pipeline(&begin(&host), [both("4")]).await;
        let steps = [both("5"), Step::Write(vec![put("", "")]), Step::Commit];
        let [_, failed, commit] = pipeline(&begin(&host), steps).await;
        assert!(matches!(failed, Err(Refused(TxnRefusal::Store(Refusal::InvalidArgument(_))))));
        assert_eq!(commit, failed);
        assert_eq!(stored(client).await, "11");
    });
}

#[test]
fn a_read_that_is_pipelined_with_its_commit_conflicts() {
    with_host(1, async |_, client, host| {
        let slow = begin(&host);
        sleep(Duration::from_secs(1)).await;
        let _ = pipeline(&begin(&host), [both("1"), Step::Commit]).await;
        let [found, _, commit] = pipeline(&slow, [get("a"), both("2"), Step::Commit]).await;
        assert_eq!(value(&found), None);
        assert!(matches!(commit, Err(Refused(TxnRefusal::Conflict { .. }))), "{commit:?}");
        assert_eq!(stored(client).await, "11");
    });
}

#[test]
fn a_transfer_takes_two_round_trips() {
    with_host(1, async |cluster, _, _| {
        let (far, address) = (cluster.simulation.add_host("far"), cluster.stores[1].address());
        let trip = Duration::from_secs(1);
        cluster.simulation.set_network_delay(&far, &cluster.stores[1].host, trip..trip * 101 / 100);
        let transfer = far.spawn_core(pinion_types::CoreId(0), async move {
            let client = pinion_client::ThinClient::connect(address, trip * 20).await.unwrap();
            let (begun, transaction) = (now(), client.begin().unwrap());
            assert_eq!(transaction.get([b"a", b"c"]).await, Ok([None, None]));
            transaction.put(b"a", b"1");
            transaction.put(b"c", b"1");
            transaction.commit().await.unwrap();
            (begun.elapsed() + trip / 2).as_secs()
        });
        assert_eq!(transfer.await.unwrap(), 2);
    });
}

#[test]
fn open_transactions_are_bounded_in_number_bytes_and_time() {
    with_host(1, async |_, _, host| {
        // A begin that the core refuses as busy would end its transaction.
        let mut held = Vec::new();
        for index in 0..TRANSACTIONS_MAX {
            held.push(begin(&host));
            held[index].call(&Step::Get(Vec::new())).await.unwrap().unwrap();
        }
        assert!(matches!(begin(&host).call(&get("a")).await, Err(ClientError::Overloaded(_))));
        drop(held);
        sleep(Duration::from_secs(1)).await;

        let large = "v".repeat(64 << 10);
        let mut puts = (0..).map(|it| put(&format!("a{it}"), &large));
        let mut ten_mib = || Step::Write(puts.by_ref().take(160).collect());
        let forgotten = begin(&host);
        assert_eq!(pipeline(&forgotten, [ten_mib()]).await, [Ok(Reply::Done)]);
        let [_, busy] = pipeline(&begin(&host), [ten_mib(), Step::Commit]).await;
        assert!(
            matches!(busy, Err(Refused(TxnRefusal::Store(Refusal::ServerBusy { .. })))),
            "{busy:?}"
        );
        sleep(Duration::from_secs(11)).await;
        let [first, _, commit] =
            pipeline(&begin(&host), [ten_mib(), ten_mib(), Step::Commit]).await;
        assert_eq!(first, Ok(Reply::Done));
        assert!(matches!(commit, Err(Refused(TxnRefusal::TooLarge { .. }))), "{commit:?}");
        assert_eq!(pipeline(&forgotten, [Step::Commit]).await, [Err(Refusal::TimedOut.into())]);
    });
}

#[test]
fn a_commit_outlives_its_connection() {
    with_host(1, async |cluster, client, host| {
        let transaction = begin(&host);
        let _ = pipeline(&transaction, [both("1")]).await;
        drop((transaction.call(&Step::Commit), transaction, host));
        sleep(Duration::from_secs(1)).await;
        assert_eq!(client.locks(Timestamp::MAX, 10).await, Ok(Vec::new()));
        let host = cluster.client(2).await.host().await.unwrap();
        assert_eq!(value(&pipeline(&begin(&host), [get("c")]).await[0]), Some(&b"1"[..]));
    });
}

#[test]
fn a_store_that_stops_says_which_transactions_it_has_committed() {
    with_host(1, async |cluster, client, host| {
        let write = async {
            for number in 0_u32.. {
                let steps = [both(&number.to_string()), Step::Commit];
                if let [_, Err(refusal)] = pipeline(&begin(&host), steps).await {
                    return (number - 1, refusal);
                }
            }
            unreachable!("the store stops");
        };
        let stop = async {
            sleep(Duration::from_millis(200)).await;
            cluster.stop(1).await;
        };
        let ((last, why), ()) = join!(write, stop);
        assert_eq!(why, Refusal::ShuttingDown.into());
        assert_eq!(stored(client).await, format!("{last}{last}"));
    });
}

#[test]
fn an_atomic_write_over_regions_is_all_or_nothing() {
    with_host(1, async |_, client, host| {
        let write = async |value, condition| {
            let guarded = Mutation { condition: Some(condition), ..put("c", value) };
            host.call(Single::AtomicWrite(vec![put("a", value), guarded])).await.unwrap()
        };
        let failed = Err(Refused(TxnRefusal::ConditionFailed(b"c".into())));
        assert_eq!(write("0", Condition::Exists).await, failed);
        assert_eq!(stored(client).await, "--");
        let answers = join_all(["0", "1", "2"].map(|it| write(it, Condition::Absent))).await;
        assert_eq!(answers.iter().filter(|it| **it == failed).count(), 2, "{answers:?}");
        let winner = answers.iter().position(Result::is_ok).unwrap();
        assert_eq!(stored(client).await, format!("{winner}{winner}"));
    });
}

#[test]
fn pages_with_own_writes_agree_with_a_map() {
    with_host(1, async |_, _, host| {
        let (mut random, mut model) = (Random::new(1), BTreeMap::<Vec<u8>, Vec<u8>>::new());
        let all: Vec<Vec<u8>> =
            keys().iter().flat_map(|it| [vec![it[0]], vec![it[0], 0], vec![it[0], 7]]).collect();
        for round in 0..60 {
            let transaction = begin(&host);
            for _ in 0..random.below(10) {
                let key = &all[random.index(all.len())];
                model.remove(key);
                model.extend((random.below(3) > 0).then(|| (key.clone(), vec![round])));
                let change =
                    model.get(key).map_or(Change::Delete, |it| Change::Put(it.clone().into()));
                drop(transaction.call(&Step::Write(vec![Mutation::new(Key::new(key), change)])));
            }
            let mut bound = || all.get(random.index(all.len() * 2)).cloned().unwrap_or_default();
            let mut scan = ScanKeys {
                start: bound(),
                end: bound(),
                read_ts: Timestamp::ZERO,
                limit: 1 + random.index(6),
                bytes_max: random.index(12),
                is_reverse: round % 2 == 0,
                keys_only: false,
            };
            if !scan.end.is_empty() && scan.start > scan.end {
                std::mem::swap(&mut scan.start, &mut scan.end);
            }
            let mut expected = Vec::from_iter(model.clone());
            expected
                .retain(|(key, _)| *key >= scan.start && (scan.end.is_empty() || *key < scan.end));
            if scan.is_reverse {
                expected.reverse();
            }
            let mut found = Vec::new();
            loop {
                let [answer] = pipeline(&transaction, [Step::Scan(scan.clone())]).await;
                let Ok(Reply::Page(page, _)) = answer else { panic!("{answer:?}") };
                assert!(page.pairs.len() <= scan.limit);
                found.extend(page.pairs.into_iter().map(|pair| (pair.key, pair.value.to_vec())));
                let Some(resume) = page.resume else { break };
                *if scan.is_reverse { &mut scan.end } else { &mut scan.start } = resume;
            }
            assert_eq!(found, expected, "round {round}");
            assert!(pipeline(&transaction, [Step::Commit]).await[0].is_ok());
        }
    });
}

#[test]
fn every_store_answers_calls_of_txn_kv_and_removes_dead_locks() {
    with_host(1, async |cluster, client, _| {
        for index in 0..3 {
            let (store, value) = (cluster.client(index).await, index.to_string());
            let mutations = vec![put("a", &value), put("c", &value)];
            let keys: Vec<_> = mutations.iter().map(|it| it.key.clone()).collect();
            let (start_ts, observed_ts) = (client.timestamp().await.unwrap(), Timestamp::ZERO);
            let mut lock = plain(Prewrite {
                start_ts,
                read_ts: None,
                observed_ts,
                primary: keys[0].clone(),
                ttl_ms: 2000,
                mutations: mutations.clone(),
                path: CommitPath::TwoPhase,
            });
            assert!(matches!(refusal(store.ask_txn(&lock).await), Refusal::KeyNotInRegion { .. }));
            lock.command.mutations.pop();
            store.ask_txn(&lock).await.unwrap().unwrap();
            let mut write = plain(AtomicWrite { observed_ts, mutations: vec![put("a", "")] });
            assert!(matches!(store.ask_txn(&write).await, Ok(Err(TxnRefusal::Locked(_)))));
            let over_two = plain(AtomicWrite { observed_ts, mutations: mutations.clone() });
            assert!(matches!(store.ask_txn(&over_two).await, Ok(Err(TxnRefusal::Locked(_)))));
            write.header.lock_wait = WITHIN;
            store.ask_txn(&write).await.unwrap().unwrap();

            write.command.mutations = mutations;
            let at = store.ask_txn(&write).await.unwrap().unwrap();
            let found = store.ask_txn(&plain(GetKeys { keys, read_ts: None })).await;
            assert!(found.unwrap().unwrap().iter().map(|it| it.commit_ts).eq([at, at]));
            // Only the first region of this range is unchanged.
            let ranges = vec![(b"b".into(), b"d".into())];
            let range =
                RefreshKeys { start_ts, from_ts: start_ts, to_ts: at, keys: vec![], ranges };
            let refused = refusal(store.ask_txn(&plain(range)).await);
            assert!(matches!(refused, Refusal::KeyNotInRegion { .. }));
        }
    });
}

#[test]
fn a_failed_condition_behind_many_locked_keys_is_no_unknown_outcome() {
    with_host(1, async |cluster, _, host| {
        let (far, near) = (&cluster.stores[0].host, &cluster.stores[1].host);
        let delay = Duration::from_millis(10);
        cluster.simulation.set_network_delay(near, far, delay..delay * 2);
        let mut mutations: Vec<_> = (0..200).map(|it| put(&format!("a{it}"), "")).collect();
        mutations.push(Mutation { condition: Some(Condition::Exists), ..put("c", "") });
        let answer = host.call(Single::AtomicWrite(mutations)).await.unwrap();
        assert_eq!(answer, Err(Refused(TxnRefusal::ConditionFailed(b"c".into()))));
    });
}

#[test]
fn no_commit_begins_after_its_deadline() {
    with_host(1, async |cluster, client, host| {
        let transaction = host.begin(Begin::within(Duration::from_millis(100))).unwrap();
        let _ = pipeline(&transaction, [Step::Write(vec![put("a", "1")])]).await;
        let (far, near) = (&cluster.stores[0].host, &cluster.stores[1].host);
        let delay = Duration::from_millis(120);
        cluster.simulation.set_network_delay(near, far, delay..delay * 101 / 100);
        assert_eq!(pipeline(&transaction, [Step::Commit]).await, [Err(Refusal::TimedOut.into())]);
        assert_eq!(stored(client).await, "--");
    });
}

#[test]
fn a_lone_store_that_stops_serves_its_own_commits() {
    run(Config::new(1), |simulation| {
        crate::support::store::WITH_GATEWAYS.set(true);
        let cluster = Cluster::start(simulation, &[2]);
        simulation.block_on(async {
            let client = super::connect(&cluster).await;
            client.split_in(Zone::Transactional, &[b"b".into()]).await.unwrap();
            let host = cluster.client(0).await.host().await.unwrap();
            let write = async |_| loop {
                match host.call(Single::AtomicWrite(vec![put("a", ""), put("c", "")])).await {
                    Ok(Ok(_)) => {}
                    end => return end,
                }
            };
            let stop = async {
                sleep(Duration::from_secs(2)).await;
                cluster.stop(0).await;
            };
            let (ends, ()) = join!(join_all((0..8).map(write)), stop);
            assert_eq!(ends, vec![Ok(Err(Refusal::ShuttingDown.into())); 8]);
        });
    });
}
