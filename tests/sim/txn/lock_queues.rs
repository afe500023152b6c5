//! Waits for locks that end early: in a queue that is too long, and at the caller's limit.

use crate::support::client::{Client, begin, connect, put, read, with_gateways, with_two_regions};
use crate::support::cluster::Cluster;
use crate::support::prewrites::{self, blind_prewrite};
use futures_util::future::join_all;
use futures_util::join;
use pinion_client::{
    Error, ErrorCode, ErrorKind, LockWaitError, ThinClient, ThinTransaction, Transaction,
    TxnOptions,
};
use pinion_runtime::{now, sleep};
use pinion_txn::command::CommitPath;
use std::cell::Cell;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const SHORT: Duration = Duration::from_millis(50);
/// The key allows five commits a second, and a queue of ten.
const HOLD: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(2);

/// Locks the key `a`, works, and writes it.
async fn take_turn(client: &Client, hold: Duration, timeout: Duration) -> Result<(), Error> {
    let work = async |transaction: &Transaction| {
        transaction.lock(&["a"]).await?;
        sleep(hold).await;
        transaction.put(b"a", b"taken")
    };
    client.transact(TxnOptions { timeout, ..TxnOptions::default() }, work).await
}

async fn take_turn_in(transaction: &ThinTransaction<'_>) -> Result<(), Error> {
    transaction.lock(&[b"a".into()]).await?;
    sleep(HOLD).await;
    transaction.put(b"a", b"taken");
    transaction.try_commit().await.map(drop)
}

async fn thin(cluster: &Cluster<'_>) -> ThinClient {
    ThinClient::connect(cluster.stores[0].address(), TIMEOUT).await.unwrap()
}

fn too_long() -> Error {
    Error::LockWait(LockWaitError::QueueTooLong(b"a".into()))
}

fn limit_at(key: &str) -> Error {
    Error::LockWait(LockWaitError::WaitLimit(key.into()))
}

/// Twenty callers take turns without a pause. After the first 3 s, 4 s allow 20 commits.
async fn assert_keeps_committing(take_turn: impl AsyncFn() -> Result<(), Error>) {
    let (counts_from, commits, refusals) = (now() + 3 * SECOND, Cell::new(0), Cell::new(0));
    let call = async |caller: u32| {
        sleep(TIMEOUT / 20 * caller).await;
        while now() < counts_from + 4 * SECOND {
            let outcome = take_turn().await;
            if now() < counts_from || now() >= counts_from + 4 * SECOND {
                continue;
            }
            let count = if outcome.is_ok() { &commits } else { &refusals };
            count.update(|count| count + 1);
            assert!(outcome.is_ok() || outcome == Err(too_long()), "{outcome:?}");
        }
    };
    join_all((0..20).map(call)).await;
    assert!(commits.get() >= 16, "{} commits", commits.get());
    assert!((1..20 * 4 * 12).contains(&refusals.get()), "{} refusals", refusals.get());
}

#[test]
fn a_queue_that_is_longer_than_the_timeout_keeps_committing() {
    with_gateways(async |_, client| {
        assert_keeps_committing(async || take_turn(client, HOLD, TIMEOUT).await).await;
    });
}

#[test]
fn such_a_queue_keeps_committing_through_a_store() {
    with_gateways(async |cluster, _| {
        let thin = thin(cluster).await;
        assert_keeps_committing(async || take_turn_in(&thin.begin()?).await).await;
    });
}

#[test]
fn a_restart_that_a_queue_refuses_fails_at_its_next_step() {
    with_gateways(async |cluster, client| {
        let thin = thin(cluster).await;
        let patient = join_all((0..20).map(|_| take_turn(client, HOLD, 10 * SECOND)));
        let hasty = async {
            sleep(SECOND).await;
            let transaction = thin.begin().unwrap();
            transaction.get([b"a"]).await.unwrap();
            transaction.put(b"a", b"hasty");
            assert!(transaction.try_commit().await.unwrap_err().is_retryable());
            transaction.restart();
            transaction.get([b"a"]).await.unwrap_err()
        };
        let (patient, refused) = join!(patient, hasty);
        assert_eq!(patient, vec![Ok(()); 20]);
        assert_eq!(refused, too_long());
        assert_eq!(refused.code(), Some(ErrorCode::QueueTooLong));
    });
}

#[test]
fn waiters_that_a_client_holds_back_are_refused_in_time() {
    with_gateways(async |_, client| {
        let (hold, timeout) = (SECOND / 100, 3 * SECOND);
        let call = async |caller: u32| {
            sleep(SECOND / 400 * caller).await;
            let begun = now();
            (take_turn(client, hold, timeout).await, begun.elapsed())
        };
        let ends = join_all((0..400).map(call)).await;
        let failures: Vec<_> = ends.iter().filter(|(outcome, _)| outcome.is_err()).collect();
        assert!((50..250).contains(&failures.len()), "{} failures", failures.len());
        assert!(failures.iter().all(|(outcome, _)| *outcome == Err(too_long())), "{failures:?}");
        let early = failures.iter().filter(|(_, took)| *took < timeout / 4).count();
        assert!(early > failures.len() * 3 / 4, "{early} of {}", failures.len());
    });
}

#[test]
fn a_burst_that_needs_half_of_its_time_outlasts_a_slow_owner() {
    with_gateways(async |_, client| {
        let call = async |caller: u32| {
            sleep(SHORT / 5 * caller).await;
            take_turn(client, if caller == 1 { SECOND } else { SHORT / 2 }, 4 * SECOND).await
        };
        assert_eq!(join_all((0..30).map(call)).await, vec![Ok(()); 30]);
    });
}

#[test]
fn a_wait_that_reaches_its_limit_locks_nothing_and_the_transaction_goes_on() {
    with_two_regions(async |_, client| {
        for limit in [Duration::ZERO, 6 * SHORT] {
            let (owner, waiter, other) = join!(begin(client), begin(client), begin(client));
            owner.lock(&["y"]).await.unwrap();
            waiter.lock(&["b"]).await.unwrap();
            let begun = now();
            let error = waiter.lock_within(&["a", "b", "x", "y"], limit).await.unwrap_err();
            assert!((limit..limit + 2 * SHORT).contains(&begun.elapsed()), "{:?}", begun.elapsed());
            assert_eq!(error, limit_at("y"));
            assert_eq!((error.kind(), error.is_retryable()), (ErrorKind::LockHeld, false));

            // A position that was left behind would get the key now.
            owner.put(b"y", b"owner").unwrap();
            owner.commit().await.unwrap();
            other.lock_within(&["a", "x", "y"], Duration::ZERO).await.unwrap();
            assert_eq!(other.lock_within(&["b"], Duration::ZERO).await, Err(limit_at("b")));
            other.put(b"a", b"other").unwrap();
            other.commit().await.unwrap();

            assert_eq!(waiter.lock_within(&["a"], limit).await, Ok(vec![Some("other".into())]));
            waiter.put(b"b", b"waiter").unwrap();
            waiter.commit().await.unwrap();
        }
    });
}

#[test]
fn a_limit_lets_a_short_wait_succeed_and_transact_does_not_retry_after_it() {
    with_gateways(async |cluster, client| {
        let (owner, tries) = (begin(client).await, Cell::new(0));
        owner.lock(&["a"]).await.unwrap();
        let work = async |transaction: &Transaction| {
            tries.update(|tries| tries + 1);
            transaction.lock_within(&["a"], SHORT).await
        };
        assert_eq!(client.transact(TxnOptions::default(), work).await, Err(limit_at("a")));
        assert_eq!(tries.get(), 1);

        let waiter = begin(&connect(cluster).await).await;
        let own = async {
            sleep(2 * SHORT).await;
            owner.put(b"a", b"owner").unwrap();
            owner.commit().await.unwrap();
        };
        let (locked, ()) = join!(waiter.lock_within(&["a"], SECOND), own);
        assert_eq!(locked, Ok(vec![Some("owner".into())]));
        let too_many = waiter.lock_within(&["b"; 257], SECOND).await;
        assert_eq!(too_many.unwrap_err().kind(), ErrorKind::TooLarge);
    });
}

#[test]
fn a_limit_of_zero_passes_a_prewritten_lock_only_if_that_is_committed() {
    with_gateways(async |cluster, client| {
        put(client, b"c", b"").await;
        let paths = [("a", CommitPath::Async { secondaries: vec![] }), ("b", CommitPath::TwoPhase)];
        for (key, path) in paths {
            let start_ts = client.timestamp().await.unwrap();
            prewrites::lock(cluster, blind_prewrite(start_ts, &[key.as_bytes()], path)).await;
        }
        let transaction = begin(client).await;
        assert!(transaction.lock_within(&["a"], Duration::ZERO).await.unwrap()[0].is_some());
        assert_eq!(transaction.lock_within(&["b"], Duration::ZERO).await, Err(limit_at("b")));
    });
}

#[test]
fn a_transaction_that_a_store_runs_goes_on_after_its_limit() {
    with_gateways(async |cluster, client| {
        let (thin, owner) = (thin(cluster).await, begin(client).await);
        owner.lock(&["b"]).await.unwrap();
        let waiter = thin.begin().unwrap();
        waiter.put(b"c", b"waiter");
        for limit in [Duration::ZERO, SHORT] {
            let error = waiter.lock_within(&[b"a".into(), b"b".into()], limit).await.unwrap_err();
            assert_eq!(error, limit_at("b"));
            assert_eq!(error.code(), Some(ErrorCode::WaitLimit));
        }
        owner.lock_within(&["a"], Duration::ZERO).await.unwrap();
        assert_eq!(waiter.lock_within(&[b"d".into()], Duration::ZERO).await, Ok(vec![None]));
        waiter.commit().await.unwrap();
        assert_eq!(read(client, b"c").await, Some(b"waiter".into()));
    });
}
