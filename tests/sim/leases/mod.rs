//! Leases and the outcomes of commits, step by step. `campaign` plays them amid all faults.

mod campaign;
mod checkpoints;
mod first;
mod holders;
mod keepers;
mod lookalikes;
mod order;
mod sessions;
mod shared_locks;
mod successors;
mod tries;
mod waiters;

use crate::support::client::{Client, begin, put, read, with_client_of, with_two_regions};
use crate::support::leases::put_leased;
use crate::support::regions::{move_leader, until};
use crate::support::store::limits;
use futures_util::future::join_all;
use futures_util::join;
use pinion_capnp::JoinRequest;
use pinion_client::{
    At, Error, EventKind, LeaseError, LockOptions, Refusal, Timestamp, TxnRange, TxnRefusal,
    WatchFrom, WatchRange, Zone, lease_record,
};
use pinion_runtime::{now, sleep};
use pinion_shard::ShardLimits;
use std::cell::{Cell, RefCell};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);

/// All keys, read in pages of one.
async fn all_keys(client: &Client, is_reverse: bool) -> Vec<Vec<u8>> {
    let snapshot = client.snapshot(At::Now).await.unwrap();
    let (mut keys, mut rest) =
        (Vec::new(), Some(TxnRange::new(b"", b"").bytes_max(1).reverse(is_reverse)));
    while let Some(range) = rest {
        let page = snapshot.scan_page(&range).await.unwrap();
        rest = range.after(&page);
        keys.extend(page.pairs.into_iter().map(|pair| pair.key));
    }
    keys
}

#[test]
fn watchers_hear_that_the_keys_of_an_expired_lease_go_together() {
    with_two_regions(async |_, client| {
        let (sent, id) = (now(), client.grant_lease(2 * SECOND).await.unwrap());
        put_leased(client, &["a", "kept", "z"], id).await.unwrap();
        put(client, b"kept", b"v").await;
        assert_eq!(client.describe_lease(id).await.unwrap().keys, [b"a", b"z"]);
        let mut watcher = client.watch(&WatchRange::txn(b"", b""), WatchFrom::Now).await.unwrap();
        let mut events = Vec::new();
        while events.len() < 2 {
            events.extend(watcher.next().await.unwrap().events);
        }
        assert!((2 * SECOND..3 * SECOND).contains(&sent.elapsed()), "{:?}", sent.elapsed());
        assert!(events.iter().all(|it| it.kind == EventKind::Delete && it.key.len() == 1));
        assert_eq!(events[0].commit_ts, events[1].commit_ts);
        let ended = LeaseError::Ended(id);
        assert_eq!(client.keep_alive(&[id]).await, Ok(vec![Err(ended)]));
        assert_eq!(client.revoke_lease(id).await, Err(ended.into()));
        assert_eq!(put_leased(client, &["a"], id).await, Err(ended.into()));
        let left = [b"kept".to_vec(), lease_record::Record::Epoch.key()];
        assert_eq!(all_keys(&client.with_lease_records(), false).await, left);
    });
}

#[test]
fn scans_and_range_deletions_pass_the_records_of_leases() {
    with_two_regions(async |_, client| {
        let (id, keys) = (client.grant_lease(HOUR).await.unwrap(), [vec![b'z'], vec![0xff; 8]]);
        put_leased(client, &keys, id).await.unwrap();
        assert_eq!(all_keys(client, false).await, keys);
        assert!(all_keys(client, true).await.iter().rev().eq(&keys));
        assert_eq!(client.delete_txn_range(b"", b"").await, Ok(2));
        let reader = begin(client).await;
        reader.set_serializable(true);
        reader.scan_page(&TxnRange::new(b"z", b"")).await.unwrap();
        assert_eq!(put_leased(client, &["a"], id).await, Ok(()));
        reader.put(b"b", b"").unwrap();
        reader.commit().await.unwrap();
    });
}

#[test]
fn beside_a_store_that_has_never_answered_a_lease_stays_small_and_keys_that_have_left_make_space() {
    with_two_regions(async |cluster, client| {
        let request = JoinRequest::new(7, vec!["10.9.9.9:1".to_owned()]);
        cluster.client(0).await.ask(&request).await.unwrap();
        let id = client.grant_lease(HOUR).await.unwrap();
        let keys: Vec<String> = (0..1024).map(|number| format!("k{number}")).collect();
        for keys in [&keys[..], &keys[..3]] {
            put_leased(client, keys, id).await.unwrap();
        }
        let refused = put_leased(client, &["z"], id).await;
        assert!(
            matches!(refused, Err(Error::Refused(Refusal::TooLarge { got: 1025, .. }))),
            "{refused:?}"
        );
        assert_eq!(read(client, b"z").await, None);
        put(client, b"k7", b"mine").await;
        put_leased(client, &["z"], id).await.unwrap();
        client.revoke_lease(id).await.unwrap();
        assert_eq!(all_keys(client, false).await, [b"k7"]);
    });
}

#[test]
fn keys_that_come_and_go_never_fill_a_lease() {
    with_two_regions(async |_, client| {
        let id = client.grant_lease(HOUR).await.unwrap();
        let long = put_leased(client, &[[b'a'; 513]], id).await;
        assert!(
            matches!(long, Err(Error::Refused(Refusal::TooLarge { limit: 512, .. }))),
            "{long:?}"
        );
        let keys: Vec<String> = (0..1023).map(|number| format!("k{number}")).collect();
        put_leased(client, &keys, id).await.unwrap();
        client.delete_txn_range(b"k", b"l").await.unwrap();
        let put = async |key| put_leased(client, &[key], id).await;
        assert_eq!(join_all(["a", "b", "c"].map(put)).await, [Ok(()), Ok(()), Ok(())]);
    });
}

#[test]
fn a_locked_key_holds_up_only_its_own_leases_keys() {
    with_two_regions(async |_, client| {
        for key in ["a", "b"] {
            put_leased(client, &[key], client.grant_lease(SECOND).await.unwrap()).await.unwrap();
        }
        let owner = begin(client).await;
        owner.lock(&["a"]).await.unwrap();
        sleep(2 * SECOND).await;
        assert_eq!(
            (client.leases().await, all_keys(client, false).await),
            (Ok(vec![]), vec![b"a".to_vec()])
        );
        // The next keeper finds the keys that are left.
        move_leader(client, &[Zone::System.prefix()]).await;
        sleep(20 * SECOND).await;
        drop(owner);
        sleep(3 * SECOND).await;
        assert_eq!(read(client, b"a").await, None);
    });
}

#[test]
fn a_held_lease_outlasts_slow_answers_and_forgotten_connections() {
    with_two_regions(async |cluster, client| {
        let held = client.hold_lease(10 * SECOND).await.unwrap();
        let simulation = cluster.simulation;
        for delay in [SECOND * 22 / 10, SECOND / 1000] {
            for store in &cluster.stores {
                simulation.set_network_delay(
                    &store.host,
                    simulation.driver(),
                    delay..delay * 11 / 10,
                );
            }
            sleep(30 * SECOND).await;
            assert!(!held.is_lost(), "{delay:?}");
        }
        for store in &cluster.stores {
            simulation.silence_connections(&store.host, simulation.driver());
        }
        sleep(30 * SECOND).await;
        assert!(!held.is_lost());
    });
}

#[test]
fn held_leases_outlast_their_keepers_and_others_do_not() {
    with_two_regions(async |cluster, client| {
        let held = join_all((0..100).map(|_| client.hold_lease(5 * SECOND))).await;
        let forgotten = client.grant_lease(5 * SECOND).await.unwrap();
        for index in 0..3 {
            cluster.cut_power(index);
            sleep(12 * SECOND).await;
            cluster.restart(index, 2).await;
            sleep(2 * SECOND).await;
        }
        assert!(held.iter().all(|lease| !lease.as_ref().unwrap().is_lost()));
        assert_eq!(
            client.describe_lease(forgotten).await,
            Err(LeaseError::Ended(forgotten).into())
        );
        assert_eq!(client.leases().await.unwrap().len(), 100);
        drop(held);
        client.finish_cleanups().await.unwrap();
        assert_eq!(client.leases().await, Ok(vec![]));
    });
}

#[test]
fn a_lease_that_is_kept_alive_outlasts_a_hung_disk_and_a_lost_majority() {
    with_two_regions(async |cluster, client| {
        let (id, ends) = (client.grant_lease(4 * SECOND).await.unwrap(), Cell::new(false));
        let prolong = async {
            while !ends.get() {
                assert!(client.keep_alive(&[id]).await.iter().flatten().all(Result::is_ok));
                sleep(SECOND).await;
            }
        };
        let faults = async {
            for store in &cluster.stores {
                store.host.set_io_latency(15 * SECOND..16 * SECOND);
                sleep(15 * SECOND).await;
                store.host.set_io_latency(SECOND / 10_000..SECOND / 1000);
                sleep(30 * SECOND).await;
            }
            (1..3).for_each(|index| cluster.cut_power(index));
            sleep(20 * SECOND).await;
            join_all((1..3).map(|index| cluster.restart(index, 2))).await;
            sleep(20 * SECOND).await;
            ends.set(true);
        };
        join!(prolong, faults);
        assert_eq!(put_leased(client, &["a"], id).await, Ok(()));
    });
}

#[test]
fn thousands_of_leases_expire_at_once_and_a_key_follows_its_last_one() {
    with_two_regions(async |_, client| {
        let mut ids = Vec::new();
        for _ in 0..20 {
            let rent = async |_| {
                let id = client.grant_lease(5 * SECOND).await.unwrap();
                put_leased(client, &[id.to_string()], id).await.map(|()| id).unwrap()
            };
            ids.extend(join_all((0..100).map(rent)).await);
        }
        assert!(client.keep_alive(&ids).await.unwrap().iter().all(Result::is_ok));
        let (held, moved) = (client.hold_lease(SECOND).await.unwrap(), ids[0].to_string());
        put_leased(client, &[&moved], held.id()).await.unwrap();
        sleep(10 * SECOND).await;
        assert_eq!(all_keys(client, false).await, [moved.as_bytes()]);
    });
}

#[test]
fn a_waiter_whose_lease_has_ended_takes_a_new_one() {
    with_two_regions(async |_, client| {
        let holder = client.lock(b"a", LockOptions::default()).await.unwrap();
        let release = async {
            sleep(SECOND).await;
            client.revoke_lease(client.leases().await.unwrap()[1].id).await.unwrap();
            holder.release().await.unwrap();
        };
        let lock = join!(client.lock(b"a", LockOptions::default()), release).0.unwrap();
        assert_eq!(client.describe_lease(lock.lease().id()).await.unwrap().keys, [b"a"]);
    });
}

#[test]
fn a_keeper_whose_epoch_is_replaced_ends_no_lease() {
    with_two_regions(async |_, client| {
        let id = client.grant_lease(SECOND).await.unwrap();
        let (epoch, grant) = (lease_record::Record::Epoch, lease_record::Record::Grant(id));
        put(&client.with_lease_records(), &epoch.key(), b"successor").await;
        let has_ended = async || read(client, &grant.key()).await.is_none();
        until("the lease ends", SECOND / 1000, has_ended).await;
        // The keeper that has ended it had written its own epoch before.
        assert_ne!(read(client, &epoch.key()).await.unwrap(), b"successor");
    });
}

#[test]
fn a_lock_has_one_holder_at_a_time_with_growing_numbers() {
    with_two_regions(async |_, client| {
        let (is_held, fences) = (Cell::new(false), RefCell::new(Vec::new()));
        let hold = async |name: [u8; 1]| {
            let lock =
                client.lock(b"a", LockOptions::default().ttl(SECOND).value(&name)).await.unwrap();
            assert!(!is_held.replace(true));
            fences.borrow_mut().push(lock.fence());
            let other = client.lock(b"a", LockOptions::default().wait(3 * SECOND)).await;
            assert_eq!(other.err(), Some(Error::LockHeld(b"a".into())));
            assert_eq!(read(client, b"a").await.unwrap()[..], name);
            is_held.set(false);
            lock.release().await.unwrap();
        };
        join_all([[1], [2], [3], [4]].map(hold)).await;
        assert!(fences.take().is_sorted_by(|a, b| a < b));
        let lock = client.lock(b"a", LockOptions::default().wait(Duration::ZERO)).await.unwrap();
        client.revoke_lease(lock.lease().id()).await.unwrap();
        lock.lease().lost().await;
        assert!(matches!(lock.release().await, Err(Error::Lease(_))));
    });
}

#[test]
fn a_question_bars_a_commit_and_gets_no_guess_after_the_retention() {
    with_client_of(ShardLimits { retention: 5 * SECOND, ..limits() }, async |_, client| {
        let (barred, made, unasked) =
            (begin(client).await, begin(client).await, begin(client).await);
        let names = [&barred, &made, &unasked].map(|it| {
            it.put(b"a", b"").and(it.put(b"z", b"not the primary key")).unwrap();
            it.start_ts()
        });
        assert_eq!(client.commit_outcome(names[0], b"z").await, Ok(None));
        assert_eq!(barred.commit().await, Err(Error::Txn(TxnRefusal::RolledBack)));
        let commit_ts = made.commit().await.unwrap();
        put(client, b"z", b"later").await;
        assert_eq!(client.commit_outcome(names[1], b"z").await, Ok(Some(commit_ts)));
        let early = client.commit_outcome(Timestamp::MAX, b"z").await;
        assert!(matches!(early, Err(Error::Txn(TxnRefusal::FromFuture(_)))), "{early:?}");
        sleep(60 * SECOND).await;
        let late = client.commit_outcome(names[2], b"z").await;
        assert!(matches!(late, Err(Error::Txn(TxnRefusal::TooOld(_)))), "{late:?}");
    });
}
