//! Locks that use an existing lease, such as a session's.

use super::{HOUR, SECOND, all_keys};
use crate::support::client::{Client, begin, read, with_two_regions};
use crate::support::leases::put_leased;
use futures_util::future::join_all;
use futures_util::join;
use pinion_client::{
    At, Error, ErrorKind, LeaseError, LeaseId, Lock, LockOptions, Transaction, TxnOptions,
    lease_record,
};
use pinion_runtime::time::timeout;
use pinion_runtime::{now, sleep};
use pinion_txn::lease::fence;
use std::cell::{Cell, RefCell};
use std::time::Duration;

fn with(lease: LeaseId) -> LockOptions {
    LockOptions::default().lease(lease)
}

async fn write_under(client: &Client, lock: &Lock) -> Result<(), Error> {
    let write = async |transaction: &Transaction| {
        transaction.demand_lock(lock).await?;
        transaction.put(b"z", b"v")
    };
    client.transact(TxnOptions::default(), write).await
}

#[test]
fn callers_of_all_leases_hold_one_at_a_time_in_the_order_of_their_arrival() {
    with_two_regions(async |_, client| {
        let old = client.hold_lease(10 * SECOND).await.unwrap();
        let young = client.hold_lease(10 * SECOND).await.unwrap();
        let own = LockOptions::default();
        let kinds = [with(young.id()), with(young.id()), own, with(old.id()), with(young.id())];
        let served = RefCell::new(Vec::new());
        let is_held = Cell::new(false);
        let take = async |(number, options): (u32, LockOptions)| {
            sleep(number * SECOND / 4).await;
            let lock = client.lock(b"a", options).await.unwrap();
            assert!(!is_held.replace(true), "the lock has two holders");
            served.borrow_mut().push((number, lock.fence()));
            sleep(2 * SECOND).await;
            is_held.set(false);
            lock.release().await.unwrap();
        };
        join_all((0..).zip(kinds).map(take)).await;
        assert!(served.take().is_sorted_by(|a, b| a.0 < b.0 && a.1 < b.1));
        let left: Vec<_> = client.leases().await.unwrap().iter().map(|it| it.id).collect();
        assert_eq!(left, [old.id(), young.id()]);
    });
}

#[test]
fn one_lease_waits_for_several_locks_and_its_end_frees_them_and_ends_the_waits() {
    with_two_regions(async |_, client| {
        let session = client.hold_lease(HOUR).await.unwrap();
        let id = session.id();
        let first = client.lock(b"a", LockOptions::default()).await.unwrap();
        let second = client.lock(b"z", LockOptions::default()).await.unwrap();
        let free = async {
            sleep(20 * SECOND).await;
            drop((first, second));
        };
        let (a, z, ()) = join!(client.lock(b"a", with(id)), client.lock(b"z", with(id)), free);
        let locks = [a.unwrap(), z.unwrap()];
        let revoke = async {
            sleep(SECOND).await;
            session.revoke().await.unwrap();
        };
        let ended = Error::from(LeaseError::Ended(id));
        assert_eq!(join!(client.lock(b"a", with(id)), revoke).0.unwrap_err(), ended);
        assert_eq!(all_keys(client, false).await, Vec::<Vec<u8>>::new());
        for lock in locks {
            assert!(lock.lease().is_lost());
            assert_eq!(lock.release().await, Err(LeaseError::LockLost(id).into()));
        }
        assert_eq!(client.lock(b"a", with(id).wait(HOUR)).await.unwrap_err(), ended);
    });
}

#[test]
fn a_broken_lock_spares_its_lease_and_the_next_holder_of_that_lease() {
    with_two_regions(async |_, client| {
        let id = client.grant_lease(HOUR).await.unwrap();
        put_leased(client, &["kept"], id).await.unwrap();
        let lost = Err(LeaseError::LockLost(id).into());
        for way in 0..5 {
            let former = client.lock(b"a", with(id)).await.unwrap();
            former.proclaim(b"former").await.unwrap();
            let late = begin(client).await;
            late.demand_lock(&former).await.unwrap();
            late.put(b"z", b"late").unwrap();
            client.delete_txn_range(b"a", b"b").await.unwrap();
            let lock = client.lock(b"a", with(id)).await.unwrap();
            lock.proclaim(b"next").await.unwrap();
            assert!(late.commit().await.unwrap_err().is_retryable());
            match way {
                0 => timeout(2 * SECOND, former.lease().lost()).await.unwrap(),
                1 => assert_eq!(former.proclaim(b"late").await, lost),
                2 => assert_eq!(write_under(client, &former).await, lost),
                3 => {
                    let careless = begin(client).await;
                    assert_eq!(careless.demand_lock(&former).await, lost);
                    careless.put(b"z", b"late").unwrap();
                    assert_eq!(careless.commit().await.unwrap_err().kind(), ErrorKind::LeaseEnded);
                }
                _ => {}
            }
            assert_eq!(former.release().await, lost);
            sleep(3 * SECOND).await;
            let leader = client.leader(b"a").await.unwrap().unwrap();
            assert_eq!((&leader.value[..], leader.fence), (&b"next"[..], lock.fence()));
            lock.release().await.unwrap();
        }
        assert_eq!(all_keys(client, false).await, [b"kept"]);
    });
}

#[test]
fn a_proclamation_fails_no_transaction_of_the_holder() {
    with_two_regions(async |_, client| {
        let id = client.grant_lease(HOUR).await.unwrap();
        let lock = client.lock(b"a", with(id)).await.unwrap();
        let tries = Cell::new(0);
        let write = async |transaction: &Transaction| {
            transaction.demand_lock(&lock).await?;
            if tries.replace(tries.get() + 1) == 0 {
                assert!(client.proclaim(b"a", id, b"by its id").await?);
            }
            transaction.put(b"z", b"v")
        };
        client.transact(TxnOptions::default(), write).await.unwrap();
        assert_eq!(tries.get(), 2);
        lock.release().await.unwrap();
    });
}

#[test]
fn a_caller_that_goes_away_at_any_moment_leaves_no_key() {
    with_two_regions(async |_, client| {
        let id = client.grant_lease(HOUR).await.unwrap();
        let cycle = async || client.lock(b"a", with(id)).await.unwrap().release().await.unwrap();
        cycle().await;
        let begun = now();
        cycle().await;
        let whole = begun.elapsed();
        for share in 0..40 {
            timeout(whole * share / 40, cycle()).await;
            client.finish_cleanups().await.unwrap();
            assert_eq!(read(client, b"a").await, None, "after {share} fortieths");
        }
        assert_eq!(client.leases().await.unwrap().len(), 1);
    });
}

#[test]
fn a_release_that_times_out_goes_on() {
    with_two_regions(async |_, client| {
        let id = client.grant_lease(HOUR).await.unwrap();
        let lock = client.with_timeout(SECOND).lock(b"a", with(id)).await.unwrap();
        let obstacle = begin(client).await;
        obstacle.lock(&["a"]).await.unwrap();
        assert!(lock.release().await.is_err());
        sleep(3 * SECOND).await;
        drop(obstacle);
        drop(client.lock(b"a", with(id).wait(5 * SECOND)).await.unwrap());
    });
}

#[test]
fn a_lock_keeps_its_lease_alive_only_while_it_is_held() {
    with_two_regions(async |_, client| {
        let id = client.grant_lease(2 * SECOND).await.unwrap();
        let both = client.lock(b"a", with(id).ttl(SECOND)).await.unwrap_err();
        assert_eq!(both.kind(), ErrorKind::InvalidArgument);
        let lock = client.lock(b"a", with(id)).await.unwrap();
        sleep(10 * SECOND).await;
        let rival = client.lock(b"a", with(id).wait(Duration::ZERO)).await.unwrap_err();
        assert_eq!(rival.kind(), ErrorKind::LockHeld);
        lock.release().await.unwrap();
        client.describe_lease(id).await.unwrap();
        sleep(3 * SECOND).await;
        assert_eq!(client.describe_lease(id).await, Err(LeaseError::Ended(id).into()));
    });
}

#[test]
fn the_records_of_released_locks_do_not_pile_up() {
    with_two_regions(async |_, client| {
        let id = client.grant_lease(HOUR).await.unwrap();
        let cycle = async |name: &[u8]| {
            let lock = client.lock(name, with(id)).await.unwrap();
            lock.proclaim(b"v").await.unwrap();
            lock.release().await.unwrap();
        };
        for name in [b"a", b"a", b"b"] {
            cycle(name).await;
        }
        // These stale members stand for further locks. Each round is likely to start a pruning.
        for round in 0.. {
            let others: Vec<_> = (0..256).map(|number| format!("y{round}/{number}")).collect();
            put_leased(client, &others, id).await.unwrap();
            client.delete_txn_range(b"y", b"z").await.unwrap();
            sleep(SECOND).await;
            let snapshot = client.snapshot(At::Now).await.unwrap();
            let fences = snapshot.batch_get(&[fence::key(b"a"), fence::key(b"b")]).await.unwrap();
            if fences.iter().all(Option::is_none) {
                break;
            }
            assert!(round < 40, "the fence records stay");
        }
        cycle(b"c").await;
        client.revoke_lease(id).await.unwrap();
        let left = all_keys(&client.with_lease_records(), false).await;
        assert_eq!(left, [lease_record::Record::Epoch.key()]);
    });
}
