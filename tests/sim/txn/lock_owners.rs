//! What the owners of a pessimistic lock see of each other, and the consumers of a queue.

use crate::support::client::{begin, number, put, read, with_two_regions};
use crate::support::regions::move_leader;
use futures_util::future::join_all;
use futures_util::join;
use pinion_client::{Changes, Error, Operation, Transaction, TxnOptions, TxnRange, TxnRefusal};
use pinion_runtime::{now, sleep};
use pinion_txn::Key;
use std::time::Duration;

#[test]
fn an_owner_sees_what_the_one_before_has_committed() {
    with_two_regions(async |_, client| {
        for booking in [b"b", b"z"] {
            let (first, second) = (begin(client).await, begin(client).await);
            first.lock(&["a"]).await.unwrap();
            first.put(booking, b"first").unwrap();
            let (locked, committed) = join!(second.lock(&["a"]), first.commit());
            locked.and(committed).unwrap();
            assert_eq!(second.get(booking).await, Ok(Some("first".into())));
        }
    });
}

#[test]
fn an_owner_that_has_lost_its_lock_commits_only_if_no_later_one_has() {
    with_two_regions(async |_, client| {
        for (written, has_successor) in [(b"a", true), (b"b", true), (b"z", true), (b"z", false)] {
            let (later, former) = (begin(client).await, begin(client).await);
            former.lock(&["a"]).await.unwrap();
            move_leader(client, Key::new(b"a").stored()).await;
            if has_successor {
                later.lock(&["a"]).await.unwrap();
                later.put(b"y", b"").unwrap();
                later.commit().await.unwrap();
                move_leader(client, Key::new(b"a").stored()).await;
            }
            // This moves its snapshot past the later owner's commit.
            former.lock(&["y"]).await.unwrap();
            former.put(written, b"").unwrap();
            let refusal = has_successor.then(|| Error::Txn(TxnRefusal::RefreshFailed(b"a".into())));
            assert_eq!(former.commit().await.err(), refusal);
            assert_eq!(read(client, written).await.is_none(), has_successor);
        }
    });
}

#[test]
fn an_owner_commits_at_once_beside_thousands_of_waiters_of_its_client() {
    with_two_regions(async |_, client| {
        let (owner, patient) = (begin(client).await, client.with_timeout(Duration::from_mins(2)));
        owner.lock(&["a"]).await.unwrap();
        let add = |_| patient.atomic_write(Changes::default().compute(b"a", Operation::add(1)));
        let commit = async {
            sleep(Duration::from_millis(4250)).await;
            owner.put(b"a", b"0").unwrap();
            let begun = now();
            owner.commit().await.unwrap();
            assert!(begun.elapsed() < Duration::from_millis(100), "{:?}", begun.elapsed());
        };
        assert!(join!(join_all((0..2500).map(add)), commit).0.iter().all(Result::is_ok));
        assert_eq!(number(client, b"a").await, 2500);
    });
}

#[test]
fn consumers_share_the_jobs_of_a_queue_without_conflicts() {
    with_two_regions(async |_, client| {
        let job = |number: usize| format!("{}{number:04}", ["j", "q"][number % 2]);
        let fill =
            async |it: &Transaction| (0..1000).try_for_each(|n| it.put(job(n).as_bytes(), b""));
        client.transact(TxnOptions::default(), fill).await.unwrap();
        // Locks end while the scheduler places the new regions.
        sleep(Duration::from_secs(30)).await;
        let consume = async |_| {
            let mut done = 0;
            loop {
                let transaction = begin(client).await;
                let jobs =
                    transaction.lock_free(&TxnRange::new(b"j", b"r").limit(1)).await.unwrap();
                let [(job, _)] = &jobs[..] else { return done };
                transaction
                    .delete(job)
                    .and(transaction.compute(b"done", Operation::add(0)))
                    .unwrap();
                transaction.commit().await.unwrap();
                done += 1;
            }
        };
        let shares: Vec<usize> = join_all((0..4).map(consume)).await;
        assert!(
            shares.iter().sum::<usize>() == 1000 && shares.iter().all(|it| *it >= 150),
            "{shares:?}"
        );
    });
}

#[test]
fn free_keys_are_found_behind_many_locked_ones_and_come_back_after_a_rollback() {
    with_two_regions(async |_, client| {
        let (first, second) = (begin(client).await, begin(client).await);
        for key in b'0'..=b'z' {
            put(client, &[key], &[key]).await;
        }
        let take = async |it: &Transaction, limit, is_reverse| {
            let pairs =
                it.lock_free(&TxnRange::new(b"", b"").limit(limit).reverse(is_reverse)).await?;
            Ok::<Vec<u8>, Error>(pairs.iter().map(|(_, value)| value[0]).collect())
        };
        assert!(take(&first, 257, false).await.is_err());
        assert_eq!(take(&first, 70, false).await.unwrap().len(), 70);
        second.delete(b"v").unwrap();
        assert_eq!(take(&second, 2, true).await.unwrap(), b"zy");
        assert_eq!(take(&second, 9, false).await.unwrap(), b"wx");
        drop(first);
        client.finish_cleanups().await.unwrap();
        assert_eq!(take(&second, 1, false).await.unwrap(), b"0");
    });
}
