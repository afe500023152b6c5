//! Transactions: a bank whose accounts always sum up to the same, whatever befalls the stores; and
//! the ways to commit, to read and to be refused, one after the other.

use crate::support::client::{Client, STORES, begin, connect, read, with_client_of};
use crate::support::cluster::Cluster;
use crate::support::seeds;
use crate::support::store::{REPLICAS, limits};
use futures_util::future::join_all;
use pinion_capnp::Context;
use pinion_capnp::txn::{GetKeys, Header, InRegion, ScanKeys};
use pinion_client::{
    At, Changes, ClientError, Condition, Error, Refusal, Timestamp, TxnRefusal, TxnScan, Zone,
};
use pinion_isolation::Bank;
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{random_u64, sleep};
use pinion_shard::ShardLimits;
use pinion_txn::command::{CommitPath, Prewrite, Prewritten};
use pinion_txn::{Change, Key, Mutation};
use std::cell::Cell;
use std::ops::AddAssign;
use std::time::Duration;

/// What a campaign has seen.
#[derive(Default)]
struct TxnCoverage {
    transfers: u64,
    snapshots: u64,
}

impl AddAssign for TxnCoverage {
    fn add_assign(&mut self, other: Self) {
        self.transfers += other.transfers;
        self.snapshots += other.snapshots;
    }
}

/// What a customer of the bank does between two transactions. Without it a seed takes four times
/// as long, and meets no more faults.
async fn rest() {
    sleep(Duration::from_micros(random_u64() % 40_000)).await;
}

#[test]
fn the_sum_of_a_bank_stays_while_stores_fail() {
    let reached: TxnCoverage = seeds::play("the_sum_of_a_bank", 6, 100, |seed| {
        run(Config::new(seed), |simulation| {
            crate::support::store::choose_retention(seed);
            // With every second seed, old versions go while they are still read.
            let retention = if seed % 2 == 0 { Duration::from_secs(1) } else { limits().retention };
            let limits = ShardLimits { retention, ..limits() };
            let cluster = Cluster::start_with(simulation, &[2; STORES], limits);
            cluster.wait_for_voters(REPLICAS);
            simulation.block_on(async {
                let bank = Bank(connect(&cluster).await);
                bank.open().await.unwrap();
                // Half of the accounts are in another region, so that most transfers are in two.
                bank.0.split_in(Zone::Transactional, &[Bank::middle()]).await.unwrap();
                let (transfers, snapshots) = (Cell::new(0), Cell::new(0));
                let ends = Cell::new(false);
                let move_money = async || {
                    let bank = Bank(connect(&cluster).await);
                    while !ends.get() {
                        if bank.transfer(random_u64()).await.is_ok() {
                            transfers.set(transfers.get() + 1);
                        }
                        rest().await;
                    }
                };
                let count = async || {
                    let bank = Bank(connect(&cluster).await);
                    while !ends.get() {
                        if let Ok(sum) = bank.sum().await {
                            assert_eq!(sum, Bank::SUM, "money was made or lost");
                            snapshots.set(snapshots.get() + 1);
                        }
                        rest().await;
                    }
                };
                let faults = async || {
                    for _ in 0..3 {
                        sleep(Duration::from_millis(500)).await;
                        let index = usize::try_from(random_u64()).unwrap() % STORES;
                        cluster.cut_power(index);
                        sleep(Duration::from_millis(random_u64() % 2000)).await;
                        cluster.restart(index, 2).await;
                    }
                    sleep(Duration::from_secs(2)).await;
                    ends.set(true);
                };
                let movers = join_all((0..3).map(|_| move_money()));
                futures_util::join!(movers, count(), faults());
                assert_eq!(bank.sum().await.unwrap(), Bank::SUM);
                TxnCoverage { transfers: transfers.get(), snapshots: snapshots.get() }
            })
        })
    });
    eprintln!("{} transfers, {} snapshots", reached.transfers, reached.snapshots);
    assert!(reached.transfers > 100 && reached.snapshots > 100, "too little was done");
}

/// Runs something with a client of three stores.
fn with_client(test: impl AsyncFnOnce(&Client) + Send) {
    with_client_of(limits(), async |_, client| test(client).await);
}

#[test]
fn a_transaction_reads_its_own_writes_and_others_see_them_when_it_commits() {
    with_client(async |client| {
        let before = client.snapshot(At::Now).await.unwrap();
        let transaction = begin(client).await;
        transaction.put(b"a", b"1").unwrap();
        transaction.put(b"b", b"2").unwrap();
        transaction.delete(b"b").unwrap();
        assert_eq!(transaction.get(b"a").await.unwrap().as_deref(), Some(&b"1"[..]));
        assert_eq!(transaction.get(b"b").await.unwrap(), None);
        let all = || TxnScan { start: Vec::new(), end: Vec::new(), limit: 10 };
        let pairs = transaction.scan(all()).await.unwrap();
        assert_eq!(pairs, [(b"a".to_vec(), bytes::Bytes::from_static(b"1"))]);
        assert_eq!(read(client, b"a").await, None, "it has not committed");
        let commit_ts = transaction.commit().await.unwrap();
        assert_eq!(read(client, b"a").await.as_deref(), Some(&b"1"[..]));
        assert_eq!(before.get(b"a").await.unwrap(), None, "a snapshot stays as it is");
        let then = client.snapshot(At::Timestamp(commit_ts)).await.unwrap();
        assert_eq!(then.scan(all()).await.unwrap().len(), 1);
    });
}

#[test]
fn of_two_transactions_that_change_what_both_have_read_one_is_refused() {
    with_client(async |client| {
        let (one, other) = (begin(client).await, begin(client).await);
        for transaction in [&one, &other] {
            assert_eq!(transaction.get(b"a").await.unwrap(), None);
            transaction.put(b"a", b"1").unwrap();
        }
        one.commit().await.unwrap();
        let refused = other.commit().await.unwrap_err();
        assert!(refused.is_retryable(), "{refused}");
        // A blind write has read nothing that could have changed.
        let (one, other) = (begin(client).await, begin(client).await);
        one.put(b"b", b"1").unwrap();
        other.put(b"b", b"2").unwrap();
        one.commit().await.unwrap();
        other.commit().await.unwrap();
        assert_eq!(read(client, b"b").await.as_deref(), Some(&b"2"[..]));
    });
}

#[test]
fn what_a_transaction_checks_is_as_it_was_when_it_began() {
    with_client(async |client| {
        let one = begin(client).await;
        one.check(b"a").unwrap();
        one.put(b"b", b"1").unwrap();
        let other = begin(client).await;
        other.put(b"a", b"2").unwrap();
        other.commit().await.unwrap();
        assert!(one.commit().await.unwrap_err().is_retryable());
        assert_eq!(read(client, b"b").await, None);
    });
}

#[test]
fn a_scan_of_what_a_region_does_not_have_is_refused() {
    with_client_of(limits(), async |cluster, client| {
        let made = client.split_in(Zone::Transactional, &[b"m".to_vec()]).await.unwrap();
        let read_ts = client.timestamp().await.unwrap();
        let border = pinion_txn::Key::new(b"m");
        let mut made = made.into_iter().map(|info| info.region);
        let left = made.find(|region| region.end == border.stored()).unwrap();
        for index in (0..STORES).cycle().take(100) {
            let context = Context { region: left.id, ..Context::default() };
            let header = Header { context: Some(Box::new(context)), ..Header::default() };
            let command = ScanKeys {
                start: b"p".to_vec(),
                end: Vec::new(),
                read_ts,
                limit: 10,
                bytes_max: 0,
                is_reverse: false,
                keys_only: false,
            };
            let answer = cluster.client(index).await.ask_txn(&InRegion { header, command }).await;
            match answer {
                Ok(page) => panic!("{page:?}"),
                Err(ClientError::Refused(Refusal::KeyNotInRegion { key, .. })) => {
                    assert_eq!(key, b"p");
                    return;
                }
                // It does not lead the region, or not yet.
                Err(_) => sleep(Duration::from_millis(50)).await,
            }
        }
        panic!("no store leads the region");
    });
}

#[test]
fn a_large_transaction_commits_in_two_phases() {
    with_client(async |client| {
        let transaction = begin(client).await;
        for number in 0..1000 {
            transaction.put(format!("key-{number:04}").as_bytes(), &[7; 1000]).unwrap();
        }
        transaction.commit().await.unwrap();
        let snapshot = client.snapshot(At::Now).await.unwrap();
        let all = TxnScan { start: b"key-".to_vec(), end: Vec::new(), limit: 2000 };
        assert_eq!(snapshot.scan(all).await.unwrap().len(), 1000);
    });
}

#[test]
fn changes_on_conditions_are_all_or_nothing() {
    with_client(async |client| {
        let first = Changes::default().put_if(Condition::Absent, b"a", b"1").put(b"b", b"1");
        let commit_ts = client.atomic_write(first.clone()).await.unwrap();
        let refused = client.atomic_write(first).await.unwrap_err();
        assert_eq!(refused, Error::Txn(TxnRefusal::ConditionFailed(b"a".to_vec())));
        let unchanged = Condition::UnchangedSince(commit_ts);
        let second = Changes::default().check(unchanged, b"a").delete(b"b");
        assert!(client.atomic_write(second).await.unwrap() > commit_ts);
        assert_eq!(read(client, b"b").await, None);
        assert_eq!(read(client, b"a").await.as_deref(), Some(&b"1"[..]));
    });
}

#[test]
fn what_makes_no_sense_is_refused_at_once() {
    with_client(async |client| {
        let transaction = begin(client).await;
        let is_too_large = |result: Result<(), Error>| {
            matches!(result, Err(Error::Refused(Refusal::TooLarge { .. })))
        };
        assert!(is_too_large(transaction.put(b"a", &vec![0; (59 << 20) + 1])));
        assert!(is_too_large(transaction.put(&vec![0; (16 << 10) + 1], b"")));
        assert!(transaction.put(b"", b"").is_err());
        let tomorrow = Timestamp::from_ms(u64::MAX >> 19);
        let refused = client.snapshot(At::Timestamp(tomorrow)).await.err().unwrap();
        assert!(matches!(refused, Error::Txn(TxnRefusal::FromFuture(_))), "{refused}");
        assert!(client.atomic_write(Changes::default()).await.is_err());
    });
}

#[test]
fn timestamps_grow_over_restarts_of_the_store_that_issues_them() {
    let _: u64 = seeds::play("timestamps_grow", 4, 100, |seed| {
        run(Config::new(seed), |simulation| {
            let cluster = Cluster::start_with(simulation, &[1; STORES], limits());
            cluster.wait_for_voters(REPLICAS);
            simulation.block_on(async {
                let client = connect(&cluster).await;
                let mut last = Timestamp::ZERO;
                for index in (0..STORES).cycle().take(2 * STORES) {
                    for _ in 0..20 {
                        let next = client.timestamp().await.unwrap();
                        assert!(next > last, "{next} after {last}");
                        last = next;
                    }
                    cluster.cut_power(index);
                    let next = client.timestamp().await.unwrap();
                    assert!(next > last, "{next} after {last}");
                    last = next;
                    cluster.restart(index, 1).await;
                }
            });
        });
        1
    });
}

#[test]
fn a_new_leader_commits_above_what_the_one_before_has_shown() {
    with_client_of(limits(), async |cluster, client| {
        let (key, start_ts) = (Key::new(b"key"), client.timestamp().await.unwrap());
        let mut regions = client.regions().await.unwrap().into_iter();
        let region = regions.find(|info| info.region.contains(key.stored())).unwrap();
        let before = region.leader.unwrap().store;
        let next = region.region.peers.iter().map(|peer| peer.store).find(|store| *store != before);
        let next = next.unwrap();
        let connection = cluster.client(usize::try_from(next.0 - 1).unwrap()).await;
        let get = |read_ts| InRegion {
            header: Header::default(),
            command: GetKeys { keys: vec![key.clone()], read_ts: Some(read_ts) },
        };
        // It refuses that, and has heard the time.
        assert!(connection.ask_txn(&get(start_ts)).await.is_err());
        let shown_at = client.timestamp().await.unwrap();
        let snapshot = client.snapshot(At::Timestamp(shown_at)).await.unwrap();
        assert_eq!(snapshot.get(b"key").await.unwrap(), None);
        client.transfer_leader(region.region.id, next).await.unwrap();
        let write = Prewrite {
            start_ts,
            read_ts: None,
            observed_ts: Timestamp::ZERO,
            primary: key.clone(),
            ttl_ms: 60_000,
            mutations: vec![Mutation::new(key.clone(), Change::Put(b"value"[..].into()))],
            path: CommitPath::OnePhase,
        };
        let call = InRegion { header: Header::default(), command: write };
        let written = loop {
            match connection.ask_txn(&call).await {
                Ok(written) => break written.unwrap(),
                // It does not serve yet.
                Err(_) => sleep(Duration::from_millis(1)).await,
            }
        };
        assert!(
            matches!(written, Prewritten::Committed(commit_ts) if commit_ts > shown_at),
            "{written:?} after a read at {shown_at}"
        );
    });
}
