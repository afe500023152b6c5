//! One seeded sequence of transactions has the same answers on every route.
//!
//! Each route gets a new cluster, and plays the sequence while regions split, leaders move and a
//! store is killed. Rivals change some keys between a read and its commit. So batches hand reads
//! and commits over in each state, and every answer must be that of the model.

use super::transactions::{put, with_host, with_host_and_reads};
use super::{Client, Cluster, Store};
use crate::support::seeds::from_environment;
use futures_util::future::join_all;
use futures_util::join;
use pinion_capnp::client::{RemoteHost, RemoteTransaction};
use pinion_capnp::txn::Failure::Refused;
use pinion_capnp::txn::server_txn::{
    Begin, Reply, Reservation, ReservedCommit, ServerTxnResult, Single, Source, Step, is_retryable,
};
use pinion_client::{
    At, ChangeSetting, Changes, Error, ErrorKind, MoveToCore, Options, Timestamp, Transaction,
    TxnOptions, TxnRefusal, Zone,
};
use pinion_runtime::sim::meter;
use pinion_runtime::{now, sleep};
use pinion_txn::{Change, Key, Mutation};
use pinion_types::CoreId;
use pinion_workload::Random;
use std::collections::BTreeMap;
use std::time::Duration;

const CALLERS: usize = 8;
const ROUNDS: usize = 24;

#[derive(Clone, Copy, Debug, PartialEq)]
enum TxnRoute {
    Batches,
    /// The store keeps nothing between the read and the commit.
    Reserved,
    /// No batch takes a read from replicas, nor a large commit.
    Task,
}

/// A transaction that reads two keys and changes them.
#[derive(Debug)]
struct TxnCase {
    keys: [String; 2],
    found: [Option<String>; 2],
    changes: Vec<Mutation>,
    /// The key that a rival changes after the read.
    lost: Option<String>,
}

/// The rounds, in each of which every caller has a turn, and what is stored afterwards.
fn sequence(seed: u64) -> (Vec<Vec<TxnCase>>, BTreeMap<String, Option<String>>) {
    let mut random = Random::new(seed);
    let mut model = BTreeMap::<String, Option<String>>::new();
    let mut case = |round: usize, caller: usize| {
        let keys = [0, 1].map(|it| format!("{}{caller}{it}", ["a", "b", "c"][random.index(3)]));
        let found = keys.clone().map(|key| model.entry(key).or_default().clone());
        let lost = (random.below(4) == 0).then(|| keys[random.index(2)].clone());
        let mut changes = Vec::new();
        for (key, found) in keys.iter().zip(&found) {
            let (change, after) = match random.below(5) {
                0 => (Change::Delete, None),
                1 => (Change::Check, found.clone()),
                _ => (Change::Put(round.to_string().into()), Some(round.to_string())),
            };
            changes.push(Mutation::new(Key::new(key.as_bytes()), change));
            if lost.is_none() {
                model.insert(key.clone(), after);
            }
        }
        model.extend(lost.clone().map(|key| (key, Some("rival".to_owned()))));
        TxnCase { keys, found, changes, lost }
    };
    let rounds = (0..ROUNDS).map(|round| (0..CALLERS).map(|it| case(round, it)).collect());
    (rounds.collect(), model)
}

enum OpenTxn {
    Server(RemoteTransaction),
    Reserved(Reservation),
}

async fn first_get(host: &RemoteHost, keys: Vec<Key>) -> (Reservation, Reply) {
    match host.call(Single::FirstGet(keys, Begin::default())).await.unwrap() {
        Ok(Reply::Reserving(both)) => *both,
        other => panic!("{other:?}"),
    }
}

fn reserved(reservation: Reservation) -> Begin {
    let mut options = Begin::default();
    options.reservation = Some(reservation);
    options
}

async fn commit_reserved(
    host: &RemoteHost,
    reservation: Reservation,
    (read_keys, changes): (Vec<Key>, Vec<Mutation>),
    observed_ts: Timestamp,
) -> ServerTxnResult {
    let options = reserved(reservation);
    let commit = ReservedCommit { options, read_keys, write: Step::Write(changes), observed_ts };
    host.call(Single::Commit(Box::new(commit))).await.unwrap()
}

/// Plays a turn once, and returns the answer to its commit.
async fn play_case(
    route: TxnRoute,
    host: &RemoteHost,
    rival: &Client,
    case: &TxnCase,
) -> ServerTxnResult {
    let keys: Vec<_> = case.keys.iter().map(|key| Key::new(key.as_bytes())).collect();
    let (begun, read) = match route {
        TxnRoute::Reserved => {
            let (reservation, read) = first_get(host, keys.clone()).await;
            (OpenTxn::Reserved(reservation), read)
        }
        _ => {
            let mut options = Begin::default();
            options.from_replica = route == TxnRoute::Task;
            let transaction = host.begin(options).unwrap();
            let read = transaction.call(&Step::Get(keys.clone())).await.unwrap()?;
            (OpenTxn::Server(transaction), read)
        }
    };
    let Reply::Found(found, _) = read else { panic!("{read:?}") };
    let found = found.iter().map(|it| it.value.as_deref());
    assert!(found.eq(case.found.iter().map(|it| it.as_ref().map(String::as_bytes))), "{case:?}");
    if let Some(key) = &case.lost {
        let changes = Changes::default().put(key.as_bytes(), b"rival");
        while rival.atomic_write(changes.clone()).await.is_err() {}
    }
    let mut changes = case.changes.clone();
    if route == TxnRoute::Task {
        changes.push(put(&format!("{}/large", case.keys[0]), &"v".repeat(9 << 10)));
    }
    match begun {
        OpenTxn::Reserved(it) => commit_reserved(host, it, (keys, changes), Timestamp::ZERO).await,
        OpenTxn::Server(transaction) => {
            let write = transaction.call(&Step::Write(changes));
            join!(write, transaction.call(&Step::Commit)).1.unwrap()
        }
    }
}

/// Changes the cluster in some rounds. The host, which is the second store, stays.
async fn change(cluster: &Cluster<'_>, client: &Client, round: usize) {
    let letter = ["a", "b", "c"][round % 3];
    match round {
        4..=6 => {
            let border = format!("{letter}4").into_bytes();
            client.split_in(Zone::Transactional, &[border]).await.unwrap();
        }
        9..=11 => {
            let stored = Key::new(letter.as_bytes());
            let regions = client.regions().await.unwrap();
            let info = regions.iter().find(|it| it.region.contains(stored.stored())).unwrap();
            client.transfer_leader(info.region.id, Store::id((round + 1) % 3)).await.unwrap();
        }
        15 => {
            sleep(Duration::from_millis(2)).await;
            cluster.end_incarnation(2);
            cluster.stores[2].host.kill();
        }
        _ => {}
    }
}

fn play(route: TxnRoute) {
    let first = from_environment("PINION_SIM_FROM").unwrap_or(1);
    play_seeds(route, first..first + crate::support::seeds::count(2, 50));
}

fn play_seeds(route: TxnRoute, seeds: std::ops::Range<u64>) {
    for seed in seeds {
        println!("seed {seed}: {route:?}");
        with_host(seed, async |cluster, client, host| {
            let (rounds, model) = sequence(seed);
            let play_to_end = async |case: &TxnCase| loop {
                match (play_case(route, &host, client, case).await, &case.lost) {
                    (Ok(Reply::Committed(_)), None) => return,
                    (Err(Refused(TxnRefusal::Conflict { key, .. })), Some(lost)) => {
                        return assert_eq!(key, lost.as_bytes());
                    }
                    // A commit that has lost its leader may give up.
                    (Err(failure), Some(_)) if is_retryable(&failure) => return,
                    (Err(failure), None) if is_retryable(&failure) => {}
                    (answer, _) => panic!("{answer:?} after {case:?}"),
                }
            };
            for (round, cases) in rounds.iter().enumerate() {
                join!(change(cluster, client, round), join_all(cases.iter().map(play_to_end)));
            }
            sleep(Duration::from_secs(5)).await;
            assert_eq!(client.locks(Timestamp::MAX, 10).await, Ok(Vec::new()));
            let snapshot = client.snapshot(At::Now).await.unwrap();
            for (key, value) in model {
                assert_eq!(snapshot.get(key.as_bytes()).await, Ok(value.map(Into::into)), "{key}");
            }
        });
    }
}

#[test]
fn transactions_in_batches_give_the_answers_of_the_model() {
    play(TxnRoute::Batches);
}

#[test]
fn transactions_with_reservations_give_the_answers_of_the_model() {
    play(TxnRoute::Reserved);
}

#[test]
fn transactions_with_tasks_give_the_answers_of_the_model() {
    play(TxnRoute::Task);
}

#[test]
fn a_conflict_is_not_undetermined_if_its_rollback_waits_for_a_slow_election() {
    play_seeds(TxnRoute::Reserved, 3..4);
    play_seeds(TxnRoute::Batches, 31..32);
}

/// The tasks that 256 callers start together, after a round in which the gateway learns the way.
async fn tasks_of(call: impl AsyncFn(usize)) -> u64 {
    let mut least = u64::MAX;
    for _ in 0..4 {
        sleep(Duration::from_millis(100)).await;
        let before = meter::tasks();
        join_all((0..256).map(|caller| call(caller))).await;
        least = least.min(meter::tasks() - before);
    }
    least
}

#[test]
fn with_lease_reads_small_transactions_and_snapshot_reads_get_no_tasks() {
    with_host_and_reads(false, 1, async |_, client, host| {
        // A call gets a task if it crosses to another core, or if its region changes its leader.
        client
            .settings(ChangeSetting { name: "balance".to_owned(), value: Some(0) })
            .await
            .unwrap();
        sleep(Duration::from_secs(2)).await;
        for info in client.regions().await.unwrap() {
            if [b"a", b"c"].iter().any(|key| info.region.contains(Key::new(*key).stored())) {
                for store in 0..3 {
                    let call =
                        MoveToCore { region: info.region.id, core: CoreId(0), dry_run: false };
                    client.move_to_core(Store::id(store), call).await.unwrap();
                }
            }
        }
        meter::run_steadily();
        let transfer = async |route, caller| {
            let keys = ["a", "c"].map(|letter| format!("{letter}{caller}"));
            let changes =
                keys.iter().map(|it| Mutation::new(Key::new(it.as_bytes()), Change::Delete));
            let case =
                TxnCase { changes: changes.collect(), keys, found: [None, None], lost: None };
            play_case(route, &host, client, &case).await.unwrap();
        };
        let read = async |caller| {
            let keys = vec![Key::new(format!("a{caller}").as_bytes())];
            let get = Single::Get(keys, Timestamp::ZERO, Source::default());
            host.call(get).await.unwrap().unwrap();
        };
        let counts = [
            tasks_of(async |caller| transfer(TxnRoute::Batches, caller).await).await,
            tasks_of(async |caller| transfer(TxnRoute::Reserved, caller).await).await,
            tasks_of(read).await,
        ];
        assert!(counts.iter().all(|tasks| *tasks < 256), "{counts:?}");
        assert!(tasks_of(async |caller| transfer(TxnRoute::Task, caller).await).await >= 256);
    });
}

#[test]
fn a_reservation_serves_once_and_only_at_its_store() {
    with_host(1, async |cluster, client, host| {
        let commit = async |host: &RemoteHost, reservation| {
            let steps = (Vec::new(), vec![put("a", "1")]);
            commit_reserved(host, reservation, steps, Timestamp::ZERO).await
        };
        let rolled_back = Err(TxnRefusal::RolledBack.into());
        let (reservation, read) = first_get(&host, Vec::new()).await;
        for index in 0..4 {
            let mut changed = reservation;
            changed.0[index] ^= 1;
            assert_eq!(commit(&host, changed).await, rolled_back);
        }
        let other_store = cluster.client(0).await.host().await.unwrap();
        assert_eq!(commit(&other_store, reservation).await, rolled_back);
        let other_connection = cluster.client(1).await.host().await.unwrap();
        let Ok(Reply::Committed(commit_ts)) = commit(&other_connection, reservation).await else {
            panic!("it is not committed");
        };
        assert_eq!(commit(&host, reservation).await, rolled_back);
        let Reply::Found(_, start_ts) = read else { panic!("{read:?}") };
        assert_eq!(client.commit_outcome(start_ts, b"a").await, Ok(Some(commit_ts)));
    });
}

#[test]
fn a_transaction_with_a_reservation_has_its_snapshot() {
    with_host(1, async |_, client, host| {
        for from_replica in [false, true] {
            let key = Key::new(&[b'a', u8::from(from_replica)]);
            let (reservation, read) = first_get(&host, vec![key.clone()]).await;
            client.atomic_write(Changes::default().put(&key.caller_key(), b"later")).await.unwrap();
            let mut options = reserved(reservation);
            options.from_replica = from_replica;
            let transaction = host.begin(options).unwrap();
            assert_eq!(transaction.call(&Step::Get(vec![key])).await, Ok(Ok(read)));
        }
    });
}

#[test]
fn a_commit_follows_the_one_that_its_caller_names() {
    with_host(1, async |_, client, host| {
        for large in [0, 9 << 10] {
            let (reservation, _) = first_get(&host, Vec::new()).await;
            client.snapshot(At::Now).await.unwrap().get(b"c").await.unwrap();
            let earlier = client.atomic_write(Changes::default().put(b"c", b"")).await.unwrap();
            let steps = (Vec::new(), vec![put("a", &"v".repeat(large))]);
            let answer = commit_reserved(&host, reservation, steps, earlier).await;
            assert!(matches!(answer, Ok(Reply::Committed(later)) if later > earlier), "{answer:?}");
        }
        let (reservation, _) = first_get(&host, Vec::new()).await;
        let steps = (Vec::new(), vec![put("a", "")]);
        let answer = commit_reserved(&host, reservation, steps, Timestamp::MAX).await;
        let now = client.timestamp().await.unwrap();
        assert!(matches!(answer, Ok(Reply::Committed(ts)) if ts <= now), "{answer:?}");
    });
}

#[test]
fn a_long_pipeline_of_reads_that_need_no_call_is_answered() {
    with_host(1, async |_, _, host| {
        host.begin(Begin::default()).unwrap().call(&Step::Commit).await.unwrap().unwrap();
        let transaction = host.begin(Begin::default()).unwrap();
        for answer in join_all((0..1000).map(|_| transaction.call(&Step::Get(Vec::new())))).await {
            answer.unwrap().unwrap();
        }
    });
}

#[test]
fn an_item_that_is_late_leaves_the_others_of_its_batch_their_own_answers() {
    with_host(1, async |cluster, client, _| {
        let far = cluster.simulation.add_host("far");
        let trip = Duration::from_millis(200);
        for store in &cluster.stores {
            cluster.simulation.set_network_delay(&far, &store.host, trip..trip * 101 / 100);
        }
        let address = cluster.stores[0].address();
        let commits = far.spawn_core(CoreId(0), async move {
            let far = Client::connect(&[address], Options::default()).await.unwrap();
            let mut transactions = Vec::new();
            for key in [b"a1", b"a2", b"a3"] {
                let transaction = far.begin(TxnOptions::default()).await.unwrap();
                transaction.get(key).await.unwrap();
                transaction.put(key, b"own").unwrap();
                transactions.push(transaction);
            }
            far.atomic_write(Changes::default().put(b"a2", b"rival")).await.unwrap();
            let late = transactions.remove(0).with_deadline(now() + trip / 4);
            join_all([late].into_iter().chain(transactions).map(Transaction::commit)).await
        });
        let commits = commits.await.unwrap();
        assert_eq!(commits[1].as_ref().map_err(Error::kind), Err(ErrorKind::Conflict));
        assert!(commits[2].is_ok(), "{commits:?}");
        let snapshot = client.snapshot(At::Now).await.unwrap();
        assert_eq!(snapshot.get(b"a2").await.unwrap().unwrap(), "rival");
    });
}
