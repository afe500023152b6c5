//! Prewrites of a busy key that arrive after their own resends, or after their callers have left.

use crate::support::client::{Client, connect, number, with_client_of};
use crate::support::cluster::{Cluster, Store, restart_all};
use crate::support::prewrites::blind_prewrite;
use crate::support::regions::{move_leader, split, until_leaders_stay};
use crate::support::single_store::{SHORT, SLOW_DISK, alone};
use crate::support::store::limits;
use futures_util::future::join_all;
use futures_util::join;
use pinion_capnp::txn::{Header, InRegion};
use pinion_client::{
    Changes, ClientError, Condition, Error, Operation, Refusal, Timestamp, TxnRefusal, Zone,
};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{random_u64, sleep};
use pinion_txn::Key;
use pinion_txn::command::{BatchRollback, CommitPath, ComputedPrewrite, Prewritten};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

const KEY: &[u8] = b"counter";
/// Enough commits for the leader to remember the key's transactions.
const CROWD: usize = 24;

/// The one-phase commit that adds 1.
fn addition(start_ts: Timestamp) -> ComputedPrewrite {
    let operations = BTreeMap::from([(Key::new(KEY), vec![Operation::add(1)])]);
    ComputedPrewrite::new(blind_prewrite(start_ts, &[KEY], CommitPath::OnePhase), &operations)
}

/// Adds 1 at whichever store leads the key. The error is the transaction's earlier commit.
async fn add(cluster: &Cluster<'_>, start_ts: Timestamp) -> Result<Timestamp, Timestamp> {
    let call = InRegion { header: Header::default(), command: addition(start_ts) };
    for address in cluster.stores.iter().map(Store::address).cycle().take(1000) {
        let Ok(connection) = pinion_capnp::Client::connect(address).await else { continue };
        match connection.ask_txn(&call).await {
            Ok(Ok(Ok(Prewritten::Committed(commit_ts)))) => return Ok(commit_ts),
            Ok(Err(TxnRefusal::Committed(commit_ts))) => return Err(commit_ts),
            Err(error) if !error.may_be_done() => sleep(SHORT).await,
            other => panic!("{other:?}"),
        }
    }
    panic!("no store leads the key's region");
}

/// Commits a crowd before `change`, and one after it. Then all first tries arrive.
async fn send_twice(cluster: &Cluster<'_>, client: &Client, change: impl AsyncFnOnce()) {
    let before = number(client, KEY).await;
    let mut starts =
        join_all((0..2 * CROWD).map(async |_| client.timestamp().await.unwrap())).await;
    // The younger transactions go first, so the later searches reach further back.
    starts.sort_by(|a, b| b.cmp(a));
    let add_all = async |starts: &[Timestamp]| {
        join_all(starts.iter().map(|start_ts| add(cluster, *start_ts))).await
    };
    let mut resends = add_all(&starts[..CROWD]).await;
    change().await;
    resends.extend(add_all(&starts[CROWD..]).await);
    let expected: Vec<_> = resends.into_iter().map(|resend| Err(resend.unwrap())).collect();
    assert_eq!(add_all(&starts).await, expected);
    assert_eq!(number(client, KEY).await - before, i64::try_from(starts.len()).unwrap());
}

#[test]
fn a_first_try_that_arrives_after_its_resend_is_applied_once() {
    with_client_of(limits(), async |cluster, client| {
        until_leaders_stay(client).await;
        let move_away = async || move_leader(client, Key::new(KEY).stored()).await;
        send_twice(cluster, client, async || {}).await;
        send_twice(cluster, client, move_away).await;
        // The key goes to a new region, and then stays in one that shrinks.
        for at in [b"b", b"d"] {
            let cut = async || _ = split(client, Zone::Transactional, at).await;
            send_twice(cluster, client, cut).await;
        }
        let restart = async || drop(restart_all(cluster, SHORT, &[]).await);
        send_twice(cluster, client, restart).await;
    });
}

#[test]
fn of_a_rollback_and_its_own_late_prewrite_exactly_one_succeeds() {
    alone(async |there| {
        // All calls arrive within a few syncs, so each finds commits and rollbacks in flight.
        there.store.host.set_io_latency(SHORT..2 * SHORT);
        let pause = || sleep(Duration::from_millis(random_u64() % 200));
        let race = async |_| {
            let start_ts = there.client.timestamp().await.unwrap();
            let commit = async {
                pause().await;
                there.ask(addition(start_ts)).await.unwrap()
            };
            let roll_back = async {
                pause().await;
                there.ask(BatchRollback { start_ts, keys: vec![Key::new(KEY)] }).await.unwrap()
            };
            match join!(commit, roll_back) {
                (Ok(Ok(Prewritten::Committed(commit_ts))), Err(TxnRefusal::Committed(found))) => {
                    assert_eq!(found, commit_ts);
                    1
                }
                (Err(TxnRefusal::RolledBack), Ok(())) => 0,
                answers => panic!("{answers:?}"),
            }
        };
        let mut committed = 0;
        for _ in 0..10 {
            committed += join_all((0..CROWD).map(&race)).await.into_iter().sum::<i64>();
        }
        assert!(committed > 0 && committed < i64::try_from(10 * CROWD).unwrap());
        assert_eq!(number(&there.client, KEY).await, committed);
    });
}

#[test]
fn a_commit_that_gets_no_latch_in_its_time_fails_without_a_rollback() {
    alone(async |there| {
        for timeout in [Duration::from_millis(200), Duration::from_millis(1600)] {
            // This check has the latch alone for longer than a rollback could wait.
            let check = Changes::default().check(Condition::Absent, KEY).put(b"other", b"");
            let patient = there.client.with_timeout(Duration::from_secs(10));
            let owner =
                there.held_by_disk(timeout + Duration::from_secs(2), patient.atomic_write(check));
            let add = async {
                sleep(SHORT).await;
                let changes = Changes::default().compute(KEY, Operation::add(1));
                there.client.with_timeout(timeout).atomic_write(changes).await
            };
            let (owner, added) = join!(owner, add);
            owner.unwrap();
            assert!(matches!(added, Err(Error::TimedOut { .. })), "{added:?}");
            assert_eq!(number(&there.client, KEY).await, 0);
            // The oracle catches up with the time that its disk has lost.
            sleep(Duration::from_secs(1)).await;
        }
    });
}

#[test]
fn a_prewrite_whose_time_ends_in_the_queue_of_a_latch_changes_nothing() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[2]);
        simulation.block_on(async {
            let client = connect(&cluster).await;
            let store = &cluster.stores[0];
            // The region is on one of the two cores, so the other one passes its calls on.
            for core in 0..2 {
                let address = SocketAddr::new(store.address().ip(), store.address().port() + core);
                let connection = pinion_capnp::Client::connect(address).await.unwrap();
                let ask = async |start_ts, path, timeout: Option<Duration>| {
                    let header = Header { issued_ts: start_ts, timeout, ..Header::default() };
                    let command = blind_prewrite(start_ts, &[KEY], path);
                    connection.ask_txn(&InRegion { header, command }).await
                };
                let first = client.timestamp().await.unwrap();
                ask(first, CommitPath::OnePhase, None).await.unwrap().unwrap();
                let starts =
                    join_all((0..3).map(async |_| client.timestamp().await.unwrap())).await;
                store.host.set_io_latency(SLOW_DISK);
                let late = async {
                    sleep(SHORT).await;
                    ask(starts[1], CommitPath::TwoPhase, Some(SHORT)).await
                };
                let (owner, late) = join!(ask(starts[0], CommitPath::OnePhase, None), late);
                owner.unwrap().unwrap();
                assert!(
                    matches!(late, Err(ClientError::Refused(Refusal::ServerBusy { .. }))),
                    "{late:?}"
                );
                let next = ask(starts[2], CommitPath::OnePhase, None).await.unwrap();
                assert!(matches!(next, Ok(Prewritten::Committed(_))), "core {core}: {next:?}");
            }
        });
    });
}
