//! The next holder of a lock finds none of the keys of the lease with which it was held.

use super::checkpoints::add_old_store;
use super::{HOUR, SECOND, all_keys};
use crate::support::client::{Client, read, with_two_regions};
use crate::support::destination::MemoryDestination;
use crate::support::leases::put_leased;
use crate::support::regions::{move_leader, next_oracle};
use futures_util::join;
use pinion_backup::{CreateOptions, Destination, RestoreOptions, create, restore};
use pinion_capnp::txn::LeasedEdit;
use pinion_client::lease_record::Record;
use pinion_client::{LeaseId, LockOptions, Transaction, TxnOptions, Zone};
use pinion_runtime::sleep;
use pinion_txn::compute::Edit;
use pinion_txn::{Change, Key, Mutation};
use std::ops::Range;

/// The keys take three steps, and lie behind the lock `a`.
const KEYS: usize = 2100;

fn key(number: usize) -> String {
    format!("k{number:04}")
}

async fn attach(client: &Client, count: usize, id: LeaseId) {
    for keys in (0..count).map(key).collect::<Vec<_>>().chunks(1000) {
        put_leased(client, keys, id).await.unwrap();
    }
}

/// Puts the keys of locks that nobody keeps alive.
async fn put_locks(client: &Client, names: &[String], id: LeaseId) {
    let put = async |transaction: &Transaction| {
        names.iter().try_for_each(|name| {
            let put = Mutation::new(Key::new(name.as_bytes()), Change::Put("".into()));
            let edit = LeasedEdit { edit: Some(Edit::Given(put)), lease: Some(id), is_lock: true };
            transaction.edit_leased(edit, "")
        })
    };
    client.transact(TxnOptions::default(), put).await.unwrap();
}

async fn until_gone(client: &Client, key: &[u8]) {
    while read(client, key).await.is_some() {
        sleep(SECOND / 500).await;
    }
}

/// Takes the lock `a` at the first moment, and asserts that it is the only key.
async fn succeed(client: &Client) {
    until_gone(client, b"a").await;
    assert_eq!(read(client, key(KEYS - 1).as_bytes()).await, None);
    let _lock = client.lock(b"a", LockOptions::default()).await.unwrap();
    assert_eq!(all_keys(client, false).await, [b"a"]);
}

#[test]
fn a_revocation_frees_a_lock_last_also_after_a_proclamation() {
    for is_shared in [true, false] {
        with_two_regions(async |_, client| {
            let mut options = LockOptions::default();
            if is_shared {
                options = options.lease(client.grant_lease(HOUR).await.unwrap());
            }
            let lock = client.lock(b"a", options).await.unwrap();
            lock.proclaim(b"new").await.unwrap();
            attach(client, KEYS, lock.lease().id()).await;
            join!(client.revoke_lease(lock.lease().id()), succeed(client)).0.unwrap();
        });
    }
}

#[test]
fn an_expiry_frees_a_lock_last_although_its_keepers_change_and_die() {
    with_two_regions(async |cluster, client| {
        let client = &client.with_timeout(60 * SECOND);
        let id = client.grant_lease(10 * SECOND).await.unwrap();
        put_locks(client, &["a".to_owned()], id).await;
        attach(client, 4 * 1024, id).await;
        let faults = async {
            until_gone(client, key(0).as_bytes()).await;
            move_leader(client, &[Zone::System.prefix()]).await;
            until_gone(client, key(1500).as_bytes()).await;
            cluster.cut_power(next_oracle(cluster, None).await);
        };
        join!(faults, succeed(client));
    });
}

#[test]
fn locks_that_are_too_many_for_one_step_go_after_all_other_keys() {
    let names = |numbers: Range<usize>| numbers.map(|it| format!("a{it:04}")).collect::<Vec<_>>();
    with_two_regions(async |_, client| {
        let id = client.grant_lease(HOUR).await.unwrap();
        put_locks(client, &names(0..1000), id).await;
        put_locks(client, &names(1000..1300), id).await;
        attach(client, 1000, id).await;
        let first_lock = async {
            until_gone(client, b"a0000").await;
            assert_eq!(read(client, key(999).as_bytes()).await, None);
        };
        join!(client.revoke_lease(id), first_lock).0.unwrap();
        assert_eq!(all_keys(&client.with_lease_records(), false).await, [Record::Epoch.key()]);
    });
}

#[test]
fn a_restored_lock_goes_last() {
    with_two_regions(async |_, client| {
        let id = client.grant_lease(HOUR).await.unwrap();
        put_locks(client, &["a".to_owned()], id).await;
        attach(client, KEYS, id).await;
        let destination = Destination::new(MemoryDestination::default());
        create(client, &destination, CreateOptions::default(), &drop).await.unwrap();
        client.revoke_lease(id).await.unwrap();
        restore(client, &destination, &RestoreOptions::default(), &drop).await.unwrap();
        join!(client.revoke_lease(id), succeed(client)).0.unwrap();
    });
}

#[test]
fn beside_an_old_store_a_lock_has_no_mark() {
    with_two_regions(async |cluster, client| {
        assert!(add_old_store(cluster).await);
        for name in [b"a", b"b"] {
            let lock = client.lock(name, LockOptions::default()).await.unwrap();
            let member = Record::Member(lock.lease().id(), name).key();
            assert_eq!(read(client, &member).await, Some(vec![]));
        }
    });
}
