//! Locks, restarts, computed changes and range deletion in transactions that a store runs.

use super::transactions::{begin, both, get, pipeline, put, stored, value, with_host};
use futures_util::future::join_all;
use futures_util::join;
use pinion_capnp::txn::Failure;
use pinion_capnp::txn::server_txn::{Begin, Reply, Single, Source, Step, is_retryable};
use pinion_client::{Changes, ComputeError, Operation, Refusal, Timestamp, TxnRefusal};
use pinion_txn::Key;
use pinion_txn::compute::Edit;
use std::time::Duration;

fn lock(key: &str) -> Step {
    Step::Lock(vec![Key::new(key.as_bytes())])
}

fn add(key: &str, amount: i64) -> Edit {
    Edit::Computed(Key::new(key.as_bytes()), Operation::add(amount), None)
}

#[test]
fn a_restart_waits_in_line_and_then_commits() {
    with_host(1, async |_, client, host| {
        let increment = async || {
            let transaction = begin(&host);
            for tries in 1.. {
                let [found] = pipeline(&transaction, [get("a")]).await;
                let next = value(&found).map_or(0, |it| it[0] - b'0') + 1;
                let steps = [both(&next.to_string()), Step::Commit];
                let [_, Err(failure)] = pipeline(&transaction, steps).await else { return tries };
                assert!(is_retryable(&failure), "{failure}");
                assert_eq!(pipeline(&transaction, [Step::Restart]).await, [Ok(Reply::Done)]);
            }
            unreachable!("the tries end with a commit")
        };
        let tries = join_all((0..8).map(|_| increment())).await;
        assert_eq!(stored(client).await, "88");
        assert_eq!(tries.iter().max(), Some(&2));

        let committed = begin(&host);
        let [_, _, restart] = pipeline(&committed, [both("1"), Step::Commit, Step::Restart]).await;
        assert!(!is_retryable(&restart.unwrap_err()));
    });
}

#[test]
fn a_deadlock_ends_the_younger_transaction() {
    with_host(1, async |_, client, host| {
        let older = begin(&host);
        let _ = pipeline(&older, [lock("a")]).await;
        let younger = begin(&host);
        let _ = pipeline(&younger, [lock("c")]).await;
        let ([.., won], [lost, _, late]) = join!(
            pipeline(&older, [lock("c"), both("1"), Step::Commit]),
            pipeline(&younger, [lock("a"), both("2"), Step::Commit]),
        );
        assert!(matches!(won, Ok(Reply::Committed(_))), "{won:?}");
        assert!(matches!(lost, Err(Failure::Deadlock(_))), "{lost:?}");
        assert_eq!(late, lost);
        assert_eq!(stored(client).await, "11");
    });
}

#[test]
fn a_serializable_transaction_fails_if_what_it_has_read_has_changed() {
    with_host(1, async |_, client, host| {
        let mut options = Begin::default();
        options.is_serializable = true;
        let reader = host.begin(options).unwrap();
        let _ = pipeline(&reader, [get("a")]).await;
        let _ = pipeline(&begin(&host), [Step::Write(vec![put("a", "1")]), Step::Commit]).await;
        let [_, commit] = pipeline(&reader, [Step::Write(vec![put("c", "1")]), Step::Commit]).await;
        assert!(is_retryable(&commit.unwrap_err()));
        assert_eq!(stored(client).await, "1-");
    });
}

#[test]
fn a_store_computes_changes_reads_from_replicas_and_deletes_ranges() {
    with_host(1, async |_, client, host| {
        let call = async |call| host.call(call).await.unwrap();
        call(Single::AtomicEdit(vec![add("a", 2), add("c", 3)])).await.unwrap();
        let steps = [Step::Edit(vec![add("a", 1), add("c", 1)]), get("a"), Step::Commit];
        let [_, found, _] = pipeline(&begin(&host), steps).await;
        assert_eq!(value(&found), Some(&b"3"[..]));
        assert_eq!(stored(client).await, "34");

        call(Single::AtomicWrite(vec![put("c", "x")])).await.unwrap();
        let failed = call(Single::AtomicEdit(vec![add("a", 1), add("c", 1)])).await;
        assert_eq!(failed, Err(Failure::Compute(ComputeError::NotANumber(b"c".into()))));
        let mut source = Source::default();
        (source.from_replica, source.age_max) = (true, Duration::from_millis(1));
        let found = call(Single::Get(vec![Key::new(b"a")], Timestamp::ZERO, source)).await;
        assert_eq!(value(&found), Some(&b"3"[..]));

        let deleted = call(Single::DeleteRange(b"a".into(), Vec::new())).await;
        assert_eq!(deleted, Ok(Reply::Deleted(2, None)));
        assert_eq!(stored(client).await, "--");
    });
}

#[test]
fn many_waiters_leave_the_owner_space_for_its_answers() {
    with_host(1, async |_, _, host| {
        let run = async || {
            let transaction = begin(&host);
            let [.., end] = pipeline(&transaction, [lock("a"), get("c"), Step::Commit]).await;
            assert!(matches!(end, Ok(Reply::Committed(_))), "{end:?}");
        };
        join_all((0..80).map(|_| run())).await;
    });
}

#[test]
fn the_values_that_come_with_locks_count_against_the_connection() {
    with_host(1, async |_, client, host| {
        let keys: Vec<String> = (0..300).map(|number| format!("k{number:03}")).collect();
        for key in &keys {
            let change = Changes::default().put(key.as_bytes(), &vec![0; 60 << 10]);
            client.atomic_write(change).await.unwrap();
        }
        let transactions: Vec<_> = keys.iter().map(|_| begin(&host)).collect();
        let mut refused = Vec::new();
        for (transaction, key) in transactions.iter().zip(&keys) {
            let [locked] = pipeline(transaction, [lock(key)]).await;
            refused.extend(locked.err());
        }
        let is_busy = |failure: &Failure| {
            matches!(failure, Failure::Refused(TxnRefusal::Store(Refusal::ServerBusy { .. })))
        };
        assert!(!refused.is_empty() && refused.iter().all(is_busy), "{refused:?}");
    });
}
