//! Changes that the store computes, and the deletion of ranges.

use crate::support::client::{begin, number, put, read, with_two_regions};
use futures_util::future::join_all;
use pinion_client::{At, Changes, ComputeError, Error, Operation, TxnOptions, TxnScan};

#[test]
fn additions_to_one_key_cause_no_conflict() {
    with_two_regions(async |_, client| {
        let add = async |amount: i64| {
            let transaction = begin(client).await;
            transaction.get(b"b").await.unwrap();
            transaction.compute(b"a", Operation::add(amount)).unwrap();
            transaction.compute(b"a", Operation::add(1)).unwrap();
            transaction.compute(b"c", Operation::max(amount)).unwrap();
            transaction.commit().await.unwrap();
        };
        join_all((1..=20).map(add)).await;
        let both = Changes::default().compute(b"a", Operation::add(1));
        let both = both.compute(b"z", Operation::append(b"1"));
        for written in join_all((0..5).map(|_| client.atomic_write(both.clone()))).await {
            written.unwrap();
        }
        assert_eq!(number(client, b"a").await, 210 + 20 + 5);
        assert_eq!((number(client, b"c").await, number(client, b"z").await), (20, 11111));
    });
}

#[test]
fn a_change_without_a_result_changes_nothing() {
    with_two_regions(async |_, client| {
        put(client, b"a", b"3").await;
        put(client, b"z", b"text").await;
        let take = Changes::default().compute(b"a", Operation::add_within(-1, 0..=i64::MAX));
        let refused = client.atomic_write(take.clone().compute(b"z", Operation::add(1))).await;
        assert_eq!(refused, Err(Error::Compute(ComputeError::NotANumber(b"z".into()))));
        let taken = join_all((0..5).map(|_| client.atomic_write(take.clone()))).await;
        let empty = ComputeError::OutOfBounds { key: b"a".into(), value: 0, amount: -1 };
        let errors: Vec<_> = taken.into_iter().filter_map(Result::err).collect();
        assert_eq!(errors, vec![Error::Compute(empty); 2]);
        assert_eq!(number(client, b"a").await, 0);
    });
}

#[test]
fn a_computed_key_that_is_read_commits_as_it_was_seen_or_not_at_all() {
    with_two_regions(async |_, client| {
        let all = || TxnScan { start: Vec::new(), end: Vec::new(), limit: 10 };
        let [before, after, scanned] =
            [begin(client).await, begin(client).await, begin(client).await];
        assert_eq!(before.get(b"a").await, Ok(None));
        for transaction in [&before, &after, &scanned] {
            transaction.compute(b"a", Operation::add(2)).unwrap();
        }
        assert_eq!(after.get(b"a").await, Ok(Some("2".into())));
        assert_eq!(scanned.scan(all()).await, Ok(vec![(b"a".into(), "2".into())]));
        put(client, b"a", b"5").await;
        for transaction in [before, after, scanned] {
            assert!(transaction.commit().await.unwrap_err().is_retryable());
        }
        let replaced = begin(client).await;
        replaced.compute(b"a", Operation::add(2)).unwrap();
        replaced.put(b"a", b"10").unwrap();
        replaced.compute(b"a", Operation::min(8)).unwrap();
        replaced.commit().await.unwrap();
        assert_eq!(number(client, b"a").await, 8);
    });
}

#[test]
fn a_deleted_range_stays_for_snapshots_and_conflicts_with_writers() {
    with_two_regions(async |_, client| {
        let key = |number: usize| format!("{}{number:03}", ["b", "x"][number % 2]).into_bytes();
        let fill = async |transaction: &pinion_client::Transaction| {
            (0..600).try_for_each(|number| transaction.put(&key(number), b"1"))?;
            transaction.put(b"a", b"1").and(transaction.put(b"y", b"1"))
        };
        client.transact(TxnOptions::default(), fill).await.unwrap();
        let (before, writer) = (client.snapshot(At::Now).await.unwrap(), begin(client).await);
        writer.get(&key(7)).await.unwrap();
        assert_eq!(client.delete_txn_range(b"b", b"y").await, Ok(600));
        writer.put(&key(7), b"2").unwrap();
        assert!(writer.commit().await.unwrap_err().is_retryable());
        let all = || TxnScan { start: Vec::new(), end: Vec::new(), limit: usize::MAX };
        assert_eq!(before.scan(all()).await.unwrap().len(), 602);
        assert_eq!(client.snapshot(At::Now).await.unwrap().scan(all()).await.unwrap().len(), 2);
        assert!(client.delete_txn_range(b"y", b"a").await.is_err());
        assert!(read(client, b"y").await.is_some());
    });
}
