//! Transactions that meet: pessimistic locks, tries that wait in a queue, and the memory budget of
//! locks.

use crate::support::client::{
    begin, connect, number, parse, put, read, with_client_of, with_two_regions,
};
use crate::support::cluster::{Cluster, Store};
use crate::support::regions::move_leader;
use crate::support::store::limits;
use futures_util::future::join_all;
use futures_util::join;
use pinion_capnp::txn::{Header, InRegion, LockOutcome};
use pinion_client::{Changes, Error, Timestamp, Transaction, TxnOptions, TxnRefusal, Zone};
use pinion_runtime::time::timeout;
use pinion_runtime::{now, sleep};
use pinion_shard::{ShardLimits, testing};
use pinion_txn::command::{CommitPath, LockKeys, Prewrite};
use pinion_txn::{Change, Condition, Key, Mutation};
use std::cell::{Cell, RefCell};
use std::time::Duration;

const SHORT: Duration = Duration::from_millis(50);

async fn increment(transaction: &Transaction, key: &[u8]) -> Result<(), Error> {
    let next = parse(transaction.get(key).await?.as_deref()) + 1;
    transaction.put(key, next.to_string().as_bytes())
}

fn leader_of(cluster: &Cluster<'_>, key: &[u8]) -> usize {
    let leads = |store: &Store| {
        let mut peers = store.shards().into_iter().flat_map(|shard| testing::peers(&shard));
        peers.any(|peer| peer.serves && peer.region.contains(Key::new(key).stored()))
    };
    cluster.stores.iter().position(leads).unwrap()
}

/// Asks for the key `a` once, as a client does that is then gone.
async fn ask_once(cluster: &Cluster<'_>, start_ts: Timestamp) -> Result<LockOutcome, TxnRefusal> {
    let command = LockKeys::new(start_ts, start_ts, vec![Key::new(b"a")]);
    let call = InRegion { header: Header::default(), command };
    cluster.client(leader_of(cluster, b"a")).await.ask_txn(&call).await.unwrap()
}

#[test]
fn waiters_get_a_key_in_their_order_with_its_newest_value() {
    with_two_regions(async |_, client| {
        // A store balances its cores after ten seconds, and a move would end the locks too.
        sleep(Duration::from_secs(10)).await;
        let order = RefCell::new(Vec::new());
        let queue = async |index: u32| {
            let transaction = begin(client).await;
            sleep(SHORT * index).await;
            let value = transaction.lock(&[b"a"]).await.unwrap().remove(0);
            order.borrow_mut().push((index, parse(value.as_deref())));
            // The first one keeps the key for longer than a lock lasts without a heartbeat.
            sleep(if index == 0 { Duration::from_secs(5) } else { SHORT }).await;
            increment(&transaction, b"a").await.unwrap();
            transaction.commit().await.unwrap();
        };
        join_all([3, 1, 0, 2].map(queue)).await;
        assert_eq!(order.take(), [(0, 0), (1, 1), (2, 2), (3, 3)]);
    });
}

#[test]
fn on_busy_keys_each_transaction_commits_with_its_second_try() {
    with_two_regions(async |_, client| {
        let run = async |keys: &[&[u8]]| {
            let tries = Cell::new(0);
            let work = async |transaction: &Transaction| {
                tries.set(tries.get() + 1);
                for key in keys {
                    increment(transaction, key).await?;
                }
                Ok(())
            };
            client.transact(TxnOptions::default(), work).await.unwrap();
            tries.get()
        };
        // The regions of the keys are known, and have their leaders.
        run(&[b"a", b"z"]).await;
        let all: [&[&[u8]]; 4] = [&[b"a"], &[b"a", b"z"], &[b"z", b"a"], &[b"z"]];
        let tries = join_all(all.into_iter().cycle().take(40).map(run)).await;
        assert_eq!(tries.iter().max(), Some(&2));
        assert_eq!((number(client, b"a").await, number(client, b"z").await), (31, 31));
    });
}

#[test]
fn a_job_over_many_keys_commits_beside_steady_traffic() {
    with_two_regions(async |_, client| {
        let keys: Vec<Vec<u8>> =
            (0..300).map(|it| format!("{}{it}", ["a", "z"][it % 2]).into()).collect();
        let (ends, small) = (Cell::new(false), Cell::new(0));
        let traffic = async {
            while !ends.get() {
                let work = async |it: &Transaction| increment(it, &keys[small.get() % 2]).await;
                client.transact(TxnOptions::default(), work).await.unwrap();
                small.set(small.get() + 1);
            }
        };
        let job = async {
            let work = async |transaction: &Transaction| {
                let values = transaction.batch_get(&keys).await?;
                sleep(SHORT).await;
                keys.iter().zip(values).try_for_each(|(key, value)| {
                    transaction.put(key, (parse(value.as_deref()) + 1).to_string().as_bytes())
                })
            };
            let options = TxnOptions { tries_max: 2, ..TxnOptions::default() };
            client.transact(options, work).await.unwrap();
            ends.set(true);
        };
        join!(traffic, job);
        let sum = number(client, &keys[0]).await + number(client, &keys[1]).await;
        assert_eq!(usize::try_from(sum).unwrap(), small.get() + 2);
    });
}

#[test]
fn the_youngest_of_a_cycle_over_regions_gives_way() {
    with_two_regions(async |_, client| {
        let keys: [&[u8]; 3] = [b"a", b"z", b"b"];
        let mut transactions = Vec::new();
        for key in keys {
            let transaction = begin(client).await;
            transaction.lock(&[key]).await.unwrap();
            transactions.push(transaction);
        }
        let youngest = transactions[2].start_ts();
        let close = async |(index, transaction): (usize, Transaction)| {
            let next = keys[(index + 1) % 3];
            transaction.lock(&[next]).await?;
            increment(&transaction, next).await?;
            transaction.commit().await
        };
        let ends = join_all(transactions.into_iter().enumerate().map(close)).await;
        let [Ok(_), Ok(_), Err(Error::Deadlock(deadlock))] = &ends[..] else { panic!("{ends:?}") };
        assert_eq!((deadlock.cycle.len(), deadlock.cycle[0]), (3, youngest));
        assert_eq!(deadlock.key, b"a");
    });
}

#[test]
fn a_cycle_is_found_by_a_detector_that_has_moved_during_the_waits() {
    with_two_regions(async |_, client| {
        client.split_in(Zone::Transactional, &[b"t".into()]).await.unwrap();
        let keys: [&[u8]; 3] = [b"a", b"n", b"z"];
        let mut transactions = Vec::new();
        for key in keys {
            let transaction = begin(client).await;
            transaction.lock(&[key]).await.unwrap();
            transactions.push(transaction);
        }
        let close = async |(index, transaction): (usize, Transaction)| {
            // The first two have reported their waits to the detector that goes.
            if index == 2 {
                sleep(4 * SHORT).await;
                move_leader(client, &[Zone::System.prefix()]).await;
            }
            transaction.lock(&[keys[(index + 1) % 3]]).await
        };
        let ends = join_all(transactions.into_iter().enumerate().map(close)).await;
        let [Ok(_), Ok(_), Err(Error::Deadlock(deadlock))] = &ends[..] else { panic!("{ends:?}") };
        assert_eq!(deadlock.cycle.len(), 3);
    });
}

#[test]
fn a_lock_does_not_move_the_snapshot_past_a_change_of_what_was_read() {
    with_two_regions(async |_, client| {
        let (moved, stuck) = (begin(client).await, begin(client).await);
        assert_eq!(moved.get(b"b").await, Ok(None));
        assert_eq!(stuck.get(b"z").await, Ok(None));
        put(client, b"z", b"1").await;
        put(client, b"a", b"1").await;
        assert_eq!(moved.lock(&[b"a"]).await, Ok(vec![Some("1".into())]));
        assert_eq!(moved.get(b"z").await, Ok(Some("1".into())));
        moved.commit().await.unwrap();
        let failed = Error::Txn(TxnRefusal::RefreshFailed(b"z".into()));
        assert_eq!(stuck.lock(&[b"a"]).await, Err(failed.clone()));
        stuck.put(b"a", b"2").unwrap();
        assert_eq!(stuck.commit().await, Err(failed));
        assert_eq!(number(client, b"a").await, 1);
    });
}

#[test]
fn writers_without_locks_wait_for_the_owner() {
    with_two_regions(async |_, client| {
        let owner = begin(client).await;
        owner.lock(&[b"a"]).await.unwrap();
        let own = async {
            sleep(Duration::from_secs(2)).await;
            increment(&owner, b"a").await.unwrap();
            owner.commit().await.unwrap()
        };
        let blind = async {
            let transaction = begin(client).await;
            transaction.put(b"a", b"7").unwrap();
            transaction.commit().await.unwrap()
        };
        let atomic = client.atomic_write(Changes::default().put(b"a", b"7"));
        let (first, blind, atomic) = join!(own, blind, atomic);
        assert!(first < blind && first < atomic.unwrap());
    });
}

#[test]
fn a_client_that_is_gone_loses_its_lock_and_its_position() {
    with_two_regions(async |cluster, client| {
        put(client, b"a", b"1").await;
        let owner = client.timestamp().await.unwrap();
        assert!(matches!(ask_once(cluster, owner).await, Ok(LockOutcome::Locked(_))));
        let waiting = ask_once(cluster, client.timestamp().await.unwrap()).await;
        assert_eq!(waiting, Ok(LockOutcome::Waiting(Key::new(b"a"), Some(owner))));
        assert_eq!(begin(client).await.lock(&[b"a"]).await, Ok(vec![Some("1".into())]));
    });
}

#[test]
fn a_request_after_the_end_of_its_transaction_locks_nothing() {
    with_two_regions(async |cluster, client| {
        let transaction = begin(client).await;
        let start_ts = transaction.start_ts();
        transaction.lock(&[b"a"]).await.unwrap();
        transaction.put(b"a", b"1").unwrap();
        let commit_ts = transaction.commit().await.unwrap();
        assert_eq!(ask_once(cluster, start_ts).await, Err(TxnRefusal::Committed(commit_ts)));
        let next = ask_once(cluster, client.timestamp().await.unwrap()).await;
        assert!(matches!(next, Ok(LockOutcome::Locked(_))), "{next:?}");
    });
}

#[test]
fn locks_that_are_lost_with_their_leader_lose_no_update() {
    with_two_regions(async |cluster, client| {
        let owner = begin(client).await;
        owner.lock(&[b"a"]).await.unwrap();
        increment(&owner, b"a").await.unwrap();
        let waiter = async {
            let transaction = begin(client).await;
            transaction.set_pessimistic(true);
            increment(&transaction, b"a").await.unwrap();
            transaction.commit().await.unwrap();
        };
        join!(waiter, async {
            sleep(SHORT).await;
            cluster.cut_power(leader_of(cluster, b"a"));
        });
        assert!(owner.commit().await.unwrap_err().is_retryable());
        assert_eq!(number(client, b"a").await, 1);
    });
}

#[test]
fn a_later_lock_does_not_hide_a_change_under_a_lost_one() {
    with_two_regions(async |_, client| {
        let owner = begin(client).await;
        owner.lock(&[b"a"]).await.unwrap();
        increment(&owner, b"a").await.unwrap();
        move_leader(client, Key::new(b"a").stored()).await;
        put(client, b"a", b"7").await;
        owner.lock(&[b"z"]).await.unwrap();
        let end = owner.commit().await;
        assert_eq!(number(client, b"a").await, 7, "an update is lost: {end:?}");
        assert!(matches!(end, Err(Error::Txn(TxnRefusal::Conflict { .. }))), "{end:?}");
    });
}

#[test]
fn a_locked_key_that_is_not_written_still_guards_the_commit() {
    with_two_regions(async |cluster, client| {
        let owner = begin(client).await;
        owner.lock(&[b"a", b"z"]).await.unwrap();
        let change = Mutation::new(Key::new(b"z"), Change::Delete);
        owner.mutate(Mutation { condition: Some(Condition::Absent), ..change }).unwrap();
        cluster.cut_power(leader_of(cluster, b"a"));
        sleep(Duration::from_secs(3)).await;
        put(client, b"a", b"1").await;
        assert!(owner.commit().await.unwrap_err().is_retryable());
    });
}

#[test]
fn a_transaction_with_too_many_locks_is_refused_and_others_go_on() {
    with_client_of(
        ShardLimits { locks_bytes_max: 1 << 20, ..limits() },
        async |cluster, client| {
            client.split_in(Zone::Transactional, &[b"m".into()]).await.unwrap();
            let key = |number: u32| format!("b{number:0200}").into_bytes();
            let (large, begun) = (begin(client).await, now());
            (0..5000).try_for_each(|number| large.put(&key(number), b"")).unwrap();
            let refused = large.commit().await;
            let Err(Error::Txn(TxnRefusal::TooLarge { limit, .. })) = refused else {
                panic!("{refused:?}")
            };
            assert_eq!(limit, 3 << 18);
            assert!(begun.elapsed() < TxnOptions::default().timeout);
            let other = connect(cluster).await;
            let work =
                async |it: &Transaction| increment(it, b"a").await.and(increment(it, b"z").await);
            other.transact(TxnOptions::default(), work).await.unwrap();
            assert_eq!(read(client, &key(0)).await, None);

            let keys: Vec<_> = (0..2000).map(key).collect();
            let refused = begin(client).await.lock(&keys).await;
            assert!(matches!(refused, Err(Error::Txn(TxnRefusal::TooLarge { .. }))), "{refused:?}");
        },
    );
}

#[test]
fn transactions_with_locks_do_not_wait_for_each_others_space() {
    with_client_of(ShardLimits { locks_bytes_max: 2 << 20, ..limits() }, async |_, client| {
        let keys = |first: u32| (first..first + 500).map(|it| format!("{it:0200}")).collect();
        let (one, other): (Vec<_>, Vec<_>) = (keys(0), keys(500));
        let owner = begin(client).await;
        owner.lock(&one).await.unwrap();
        let refused = begin(client).await;
        refused.lock(&[b"a"]).await.unwrap();
        let refused = refused.lock(&other).await;
        assert!(matches!(refused, Err(Error::Txn(TxnRefusal::TooLarge { .. }))), "{refused:?}");
    });
}

#[test]
fn a_wait_that_is_dropped_and_repeated_gives_the_newest_values() {
    with_two_regions(async |_, client| {
        let (transaction, owner) = (begin(client).await, begin(client).await);
        put(client, b"a", b"1").await;
        owner.lock(&[b"z"]).await.unwrap();
        assert!(timeout(10 * SHORT, transaction.lock(&[b"a", b"z"])).await.is_none());
        assert_eq!(transaction.lock(&[b"a"]).await, Ok(vec![Some("1".into())]));
    });
}

#[test]
fn a_lock_request_after_its_prewrite_leaves_no_lock() {
    with_two_regions(async |cluster, client| {
        let (start_ts, key) = (client.timestamp().await.unwrap(), Key::new(b"a"));
        let command = Prewrite {
            start_ts,
            read_ts: None,
            observed_ts: Timestamp::ZERO,
            primary: key.clone(),
            ttl_ms: 3000,
            mutations: vec![Mutation::new(key, Change::Delete)],
            path: CommitPath::TwoPhase,
        };
        let leader = cluster.client(leader_of(cluster, b"a")).await;
        leader.ask_txn(&InRegion { header: Header::default(), command }).await.unwrap().unwrap();
        let command = LockKeys::new(start_ts, start_ts, vec![Key::new(b"a")]);
        assert!(leader.ask_txn(&InRegion { header: Header::default(), command }).await.is_err());
        // The next one is first in line, and so meets the prewritten lock.
        let next = ask_once(cluster, client.timestamp().await.unwrap()).await;
        assert!(matches!(next, Err(TxnRefusal::Locked(_))), "{next:?}");
    });
}

#[test]
fn a_wait_that_runs_out_of_time_names_the_lock() {
    with_two_regions(async |_, client| {
        let owner = begin(client).await;
        owner.lock(&[b"a"]).await.unwrap();
        for timeout in [300, 1000, 1970].map(Duration::from_millis) {
            let waiter =
                client.begin(TxnOptions { timeout, ..TxnOptions::default() }).await.unwrap();
            let error = waiter.lock(&[b"a"]).await.unwrap_err().to_string();
            assert!(error.contains(&owner.start_ts().to_string()), "{error}");
        }
    });
}

#[test]
fn tries_that_run_out_of_time_behind_a_lock_end_with_that_lock() {
    with_two_regions(async |_, client| {
        let owner = begin(client).await;
        owner.lock(&[b"a"]).await.unwrap();
        for timeout in (200..216).map(Duration::from_millis) {
            let options = TxnOptions { timeout, ..TxnOptions::default() };
            let ended = client.transact(options, async |it| increment(it, b"a").await).await;
            let Err(Error::Txn(TxnRefusal::Locked(lock))) = ended else { panic!("{ended:?}") };
            assert_eq!(lock.start_ts, owner.start_ts());
        }
    });
}

#[test]
fn a_transaction_that_has_given_up_is_in_no_cycle() {
    with_two_regions(async |_, client| {
        let (gone, middle, youngest) =
            (begin(client).await, begin(client).await, begin(client).await);
        for (transaction, key) in [(&gone, b"a"), (&middle, b"b"), (&youngest, b"c")] {
            transaction.lock(&[key]).await.unwrap();
        }
        let give_up = async move {
            assert!(timeout(6 * SHORT, gone.lock(&[b"c"])).await.is_none());
        };
        join!(give_up, middle.lock(&[b"a"])).1.unwrap();
        let release = async move {
            sleep(6 * SHORT).await;
            drop(middle);
        };
        assert_eq!(join!(release, youngest.lock(&[b"b"])).1, Ok(vec![None]));
    });
}
