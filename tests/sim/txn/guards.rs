//! A committed lock or check guards its key against writers with an older snapshot.

use crate::support::client::{Client, begin, number, put, read, with_two_regions};
use crate::support::regions::move_leader;
use futures_util::future::join_all;
use futures_util::join;
use pinion_client::{
    Changes, Condition, Error, Operation, Transaction, TxnOptions, TxnRange, TxnRefusal,
};
use pinion_txn::Key;
use std::cell::Cell;

const PARENT: &[u8] = b"dir";

/// A transaction that has read the parent.
async fn reader(client: &Client) -> Transaction {
    let transaction = begin(client).await;
    transaction.get(PARENT).await.unwrap();
    transaction
}

/// Creates a child, and checks or locks the parent.
async fn create(client: &Client, child: &[u8], locks: bool) {
    let creator = reader(client).await;
    match locks {
        true => drop(creator.lock(&[PARENT]).await.unwrap()),
        false => creator.check(PARENT).unwrap(),
    }
    creator.put(child, b"").unwrap();
    creator.commit().await.unwrap();
}

async fn remove(remover: Transaction) -> Result<(), Error> {
    remover.delete(PARENT).unwrap();
    remover.commit().await.map(drop)
}

fn assert_conflict(outcome: &Result<(), Error>) {
    let Err(error @ Error::Txn(TxnRefusal::Conflict { key, .. })) = outcome else {
        panic!("{outcome:?}")
    };
    assert_eq!(key, PARENT);
    assert!(error.to_string().contains("checked or locked"), "{error}");
}

#[test]
fn a_guard_fails_an_older_writer_in_any_region_and_under_a_new_leader() {
    with_two_regions(async |_, client| {
        put(client, PARENT, b"").await;
        for (child, locks) in [("dir/a", false), ("dir/a", true), ("z", false), ("z", true)] {
            let removers = [reader(client).await, reader(client).await];
            create(client, child.as_bytes(), locks).await;
            for remover in removers {
                assert_conflict(&remove(remover).await);
                move_leader(client, Key::new(PARENT).stored()).await;
            }
        }
        remove(reader(client).await).await.unwrap();
    });
}

#[test]
fn a_guard_outlasts_a_split_and_an_atomic_write_has_one() {
    with_two_regions(async |_, client| {
        put(client, PARENT, b"").await;
        let remover = reader(client).await;
        let changes = Changes::default().check(Condition::Exists, PARENT).put(b"dir/a", b"");
        client.atomic_write(changes).await.unwrap();
        client.split_in(pinion_client::Zone::Transactional, &[b"b".into()]).await.unwrap();
        assert_conflict(&remove(remover).await);
    });
}

#[test]
fn a_blind_writer_of_a_guarded_key_fails_only_if_its_reads_have_changed() {
    with_two_regions(async |_, client| {
        let (lister, other) = (begin(client).await, begin(client).await);
        assert_eq!(lister.scan_page(&TxnRange::new(b"dir/", b"dir0")).await.unwrap().pairs, []);
        other.get(b"unrelated").await.unwrap();
        create(client, b"dir/a", false).await;
        assert_conflict(&remove(lister).await);
        remove(other).await.unwrap();
    });
}

#[test]
fn checks_additions_and_commits_without_changes_do_not_conflict() {
    with_two_regions(async |_, client| {
        let (checker, adder) = (reader(client).await, begin(client).await);
        adder.get(b"unrelated").await.unwrap();
        put(client, b"unrelated", b"changed").await;
        create(client, b"dir/a", true).await;
        checker.check(PARENT).and(checker.put(b"dir/b", b"")).unwrap();
        checker.commit().await.unwrap();
        adder.compute(PARENT, Operation::add(1)).unwrap();
        adder.commit().await.unwrap();
        assert_eq!(number(client, PARENT).await, 1);

        let (remover, locker, checker) =
            (reader(client).await, begin(client).await, reader(client).await);
        locker.lock(&[PARENT]).await.unwrap();
        locker.commit().await.unwrap();
        checker.check(PARENT).unwrap();
        checker.commit().await.unwrap();
        remove(remover).await.unwrap();
    });
}

#[test]
fn busy_guards_starve_no_writer() {
    with_two_regions(async |_, client| {
        let ends = Cell::new(false);
        let guard = async |worker: u8| {
            while !ends.get() {
                let create = async |it: &Transaction| it.check(PARENT).and(it.put(&[worker], b""));
                client.transact(TxnOptions::default(), create).await.unwrap();
            }
        };
        let write = async {
            for (read_key, others) in [(PARENT, &[][..]), (b"a", &[]), (b"a", &[b"z"])] {
                let write = async |it: &Transaction| {
                    it.get(read_key).await?;
                    others.iter().try_for_each(|key| it.put(*key, b""))?;
                    it.put(PARENT, read_key)
                };
                client.transact(TxnOptions::default(), write).await.unwrap();
                assert_eq!(read(client, PARENT).await.unwrap(), read_key);
            }
            ends.set(true);
        };
        join!(join_all((1..=16).map(guard)), write);
    });
}
