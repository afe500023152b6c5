//! A transaction passes an exceeded quota if it deletes more below the prefix than it writes there.

use super::{BEGINS_WITHIN, SECOND, assert_refused, commit, exceed, set_quota, with_stores};
use crate::support::client::{begin, read};
use crate::support::security::{add_user, connect, of, set_mode};
use futures_util::future::join_all;
use pinion_client::{Changes, Cluster as Client, Error, Operation, ThinClient, Transaction, Zone};
use pinion_runtime::sleep;
use pinion_security::{Kind, Mode};

const FILE_BYTES: usize = 100;

fn file(number: usize) -> Vec<u8> {
    format!("shop/file/{number}").into_bytes()
}

/// Writes files, and exceeds their quota. The files have a region of their own.
async fn fill(client: &Client, files: usize) {
    client.split_in(Zone::Transactional, &[b"shop/f".to_vec(), b"shop/g".to_vec()]).await.unwrap();
    let work = |it: &Transaction| {
        (0..files).try_for_each(|number| it.put(&file(number), &[0; FILE_BYTES]))?;
        it.put(b"shop/log", &[0; 2 * FILE_BYTES])?;
        it.put(b"other", &[0; 10 * FILE_BYTES])?;
        it.put(b"shop/count", files.to_string().as_bytes())
    };
    commit(client, work).await.unwrap();
    exceed(client).await;
}

/// Deletes a file, and writes so many bytes with a key.
fn replace(it: &Transaction, number: usize, key: &[u8], bytes: usize) -> Result<(), Error> {
    it.delete(&file(number))?;
    it.put(key, &vec![1; bytes - key.len()])
}

/// Uses the ten files from `first` on.
async fn check_client(client: &Client, first: usize) {
    // The writes are in the file's region, and in those before and after it.
    for (number, key) in (first..).zip([&b"shop/file/new"[..], b"shop/a", b"shop/z"]) {
        assert_refused(commit(client, |it| replace(it, number, key, FILE_BYTES)).await);
        assert!(read(client, &file(number)).await.is_some());
        commit(client, |it| replace(it, number, key, FILE_BYTES - 1)).await.unwrap();
        assert_eq!(read(client, &file(number)).await, None);
        assert_refused(commit(client, |it| replace(it, number, key, 20)).await);
    }
    let removal = |number| Changes::default().delete(&file(number));
    client.atomic_write(removal(first + 3).put(b"shop/file/new", b"")).await.unwrap();
    client
        .atomic_write(removal(first + 4).compute(b"shop/count", Operation::add(-1)))
        .await
        .unwrap();
    // An append writes the whole value again.
    let append = removal(first + 5).compute(b"shop/log", Operation::append(b"x"));
    assert_refused(client.atomic_write(append).await);
    let elsewhere = |it: &Transaction| it.delete(b"other").and(it.put(b"shop/a", b""));
    assert_refused(commit(client, elsewhere).await);
    let with_large_write_elsewhere = |it: &Transaction| {
        it.put(b"other", &[0; 10 * FILE_BYTES])?;
        replace(it, first + 5, b"shop/a", 20)
    };
    commit(client, with_large_write_elsewhere).await.unwrap();
    let locker = begin(client).await;
    locker.lock(&[file(first + 6)]).await.unwrap();
    replace(&locker, first + 6, b"shop/a", 20).unwrap();
    locker.commit().await.unwrap();
}

#[test]
fn a_transaction_passes_if_it_writes_less_than_it_deletes_in_whatever_regions() {
    with_stores(&[2, 1, 2], async |cluster, client| {
        fill(client, 400).await;
        check_client(client, 0).await;
        let in_two_phases = |it: &Transaction| {
            (100..400).try_for_each(|number| it.delete(&file(number)))?;
            it.put(b"shop/z", &vec![0; 299 * FILE_BYTES])
        };
        commit(client, in_two_phases).await.unwrap();
        for (index, store) in cluster.stores.iter().enumerate() {
            let thin = ThinClient::connect(store.address(), 5 * SECOND).await.unwrap();
            let removal = Changes::default().delete(&file(10 + index));
            let removal = removal.compute(b"shop/count", Operation::add(-1));
            thin.atomic_write(removal.clone()).await.unwrap();
            assert_refused(thin.atomic_write(removal).await);
        }

        for mode in [Mode::Both, Mode::Tls] {
            (0..3).for_each(|index| set_mode(index, mode));
        }
        sleep(3 * SECOND).await;
        let admin = connect(cluster, of(Kind::Admin, "admin")).await.unwrap();
        add_user(&admin, "app", &[], &["other", "shop/"]).await;
        check_client(&connect(cluster, of(Kind::Client, "app")).await.unwrap(), 20).await;
        assert_eq!(read(&admin, b"shop/count").await, Some(b"395".to_vec()));
        sleep(SECOND).await;
        assert_eq!(
            admin.locks(admin.timestamp().await.unwrap(), 10).await.map(|it| it.len()),
            Ok(0)
        );
    });
}

#[test]
fn only_one_of_the_transactions_that_delete_a_value_may_count_it() {
    with_stores(&[2, 1, 2], async |_, client| {
        fill(client, 2).await;
        let key = |number: usize| format!("shop/z{number}").into_bytes();
        let race =
            async |number: usize| commit(client, |it| replace(it, 0, &key(number), 50)).await;
        let (passed, refused): (Vec<_>, Vec<_>) =
            join_all((0..8).map(race)).await.into_iter().partition(Result::is_ok);
        assert_eq!(passed.len(), 1);
        refused.into_iter().for_each(assert_refused);

        // Its snapshot still has the file, which is gone when it commits.
        let late = begin(client).await;
        late.get(b"other").await.unwrap();
        commit(client, |it| it.delete(&file(1))).await.unwrap();
        replace(&late, 1, &key(9), 50).unwrap();
        assert_refused(late.commit().await);
        assert_eq!(read(client, &key(9)).await, None);
    });
}

#[test]
fn it_must_shrink_the_prefix_of_each_exceeded_quota_that_it_writes_to() {
    with_stores(&[1], async |_, client| {
        fill(client, 3).await;
        set_quota(client, "files", "shop/file/", 1).await;
        set_quota(client, "all", "", 1).await;
        sleep(BEGINS_WITHIN).await;
        commit(client, |it| replace(it, 0, b"shop/file/new", 50)).await.unwrap();
        let grows_inner = |it: &Transaction| it.delete(b"shop/log").and(it.put(&file(9), b""));
        assert_eq!(commit(client, grows_inner).await.unwrap_err().quota(), Some("files"));
        let grows_outer = |it: &Transaction| {
            it.put(b"shop/z", &[0; FILE_BYTES])?;
            replace(it, 1, b"shop/file/new", 50)
        };
        assert_refused(commit(client, grows_outer).await);
    });
}
