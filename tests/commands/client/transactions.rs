//! Transactions on the caller's executor, and on the caller's thread.

use super::SplitStore;
use crate::process::{Server, scratch};
use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
use pinion_client::{Changes, Client, Error, Options, Refusal, SendTransaction, TxnOptions};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::time::sleep;

/// A caller's error that keeps only the text of ours.
#[derive(Debug, PartialEq)]
struct CallerError(String);

impl From<Error> for CallerError {
    fn from(error: Error) -> Self {
        Self(error.to_string())
    }
}

fn patient() -> TxnOptions {
    TxnOptions { tries_max: 1000, timeout: Duration::from_mins(1), ..TxnOptions::default() }
}

async fn begin(client: &Client) -> SendTransaction {
    client.begin(TxnOptions::default()).await.unwrap()
}

/// Makes the value of each key one byte longer.
async fn append(client: &Client, keys: &[&str]) -> Result<(), CallerError> {
    let appended = client.transact_with(patient(), async |txn| {
        let values = txn.batch_get(keys).await?;
        sleep(Duration::from_millis(1)).await;
        for (key, value) in keys.iter().zip(values) {
            txn.put(key.as_bytes(), &[&value.unwrap_or_default()[..], b"x"].concat())?;
        }
        Ok(())
    });
    appended.await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spawned_transactions_with_borrowed_keys_lose_no_update() {
    let (store, client) = SplitStore::start(Options::default());
    let tasks = std::iter::repeat_n(client, 8)
        .map(|client| tokio::spawn(async move { append(&client, &["a", "z"]).await.unwrap() }));
    try_join_all(tasks).await.unwrap();
    assert_eq!(store.server.txn(&["scan"]).stdout, b"a\txxxxxxxx\nz\txxxxxxxx\n");
}

#[tokio::test]
async fn open_transactions_take_no_call_and_dropped_ones_write_nothing() {
    let (store, client) = SplitStore::start(Options { calls_max: 1, ..Options::default() });
    let mut open = try_join_all((0..50).map(|_| client.begin(patient()))).await.unwrap();
    for (number, txn) in open.iter().enumerate() {
        txn.put(number.to_string().as_bytes(), b"v").unwrap();
        assert_eq!(txn.get(b"7").await.unwrap().is_some(), number == 7);
    }
    let last = open.pop().unwrap();
    open.pop().unwrap().rollback();
    drop((open, client));
    tokio::spawn(last.commit()).await.unwrap().unwrap();
    assert_eq!(store.server.txn(&["scan"]).stdout, b"49\tv\n");
}

#[tokio::test]
async fn refused_writes_leave_the_transaction_intact() {
    let (store, client) = SplitStore::start(Options::default());
    let txn = begin(&client).await;
    let is_too_large = |result| matches!(result, Err(Error::Refused(Refusal::TooLarge { .. })));
    txn.put(b"a", b"1").unwrap();
    assert!(is_too_large(txn.put(b"a", &vec![0; (59 << 20) + 1])));
    assert!(is_too_large(txn.delete(&vec![0; (16 << 10) + 1])));
    assert!(txn.check(b"").unwrap_err().to_string().contains("the key is empty"));
    assert_eq!(tokio::try_join!(txn.get(b"a"), txn.get(b"z")), Ok((Some("1".into()), None)));
    txn.check(b"a").unwrap();
    txn.put(b"z", b"2").unwrap();
    txn.commit().await.unwrap();
    assert_eq!(store.server.txn(&["scan"]).stdout, b"a\t1\nz\t2\n");

    let full = begin(&client).await;
    (0..200_000_u32).try_for_each(|key| full.delete(&key.to_be_bytes())).unwrap();
    assert_eq!(full.get(&[0; 4]).await, Ok(None));
    assert!(is_too_large(full.delete(b"one more")));
    let value = vec![0; 64 << 10];
    // Together these are over the limit of bytes, but each replaces the one before it.
    (0..5000).try_for_each(|_| full.put(&[0; 4], &value)).unwrap();
}

#[tokio::test]
async fn a_transaction_with_a_dropped_step_commits_nothing_and_does_not_run_again() {
    let (store, client) = SplitStore::start(Options::default());
    let owner = client.begin(patient()).await.unwrap();
    owner.lock(&["held"]).await.unwrap();

    let tries = AtomicU32::new(0);
    let timed_out = client.transact_with(patient(), async |txn| {
        tries.fetch_add(1, Ordering::Relaxed);
        txn.put(b"a", b"1")?;
        let lock = tokio::time::timeout(Duration::from_millis(1), txn.lock(&["held"]));
        assert!(lock.await.is_err());
        txn.put(b"z", b"1")
    });
    assert_eq!((timed_out.await, tries.into_inner()), (Err(Error::StepDropped), 1));

    let unpolled = client.begin(patient()).await.unwrap();
    unpolled.put(b"a", b"2").unwrap();
    drop(unpolled.put_if(pinion_client::Condition::Absent, b"z", b"2"));
    assert_eq!(unpolled.commit().await, Err(Error::StepDropped));

    let on_its_thread = client.transact(patient(), async |txn| {
        assert!(txn.get(b"i").now_or_never().is_none());
        txn.put(b"a", b"3")
    });
    assert_eq!(on_its_thread.await, Err(Error::StepDropped));
    assert_eq!(store.server.txn(&["scan"]).stdout, b"");
}

#[test]
fn conflicts_are_retried_within_the_limits_and_the_callers_errors_are_not() {
    let (store, client) = SplitStore::start(Options::default());
    let (client, mut tries) = (client.blocking(), 0);
    let conflict = client.transact_with(TxnOptions { tries_max: 3, ..patient() }, |txn| {
        // A try has the locks of the keys of earlier ones.
        let key = [b"x", b"y", b"a"][tries];
        tries += 1;
        txn.check(key)?;
        client.atomic_write(Changes::default().put(key, tries.to_string().as_bytes()))?;
        txn.put(b"z", b"conflict")
    });
    assert!(conflict.unwrap_err().is_retryable());
    let own = client.transact_with(patient(), |txn| {
        tries += 1;
        txn.put(b"z", b"own")?;
        Err::<(), _>(CallerError("no".to_owned()))
    });
    assert_eq!((own, tries), (Err(CallerError("no".to_owned())), 4));
    let timeout = Duration::from_millis(100);
    let late = client.transact_with(TxnOptions { timeout, ..patient() }, |txn| {
        std::thread::sleep(timeout);
        txn.put(b"z", b"late")
    });
    assert!(matches!(late, Err(Error::TimedOut { .. })), "{late:?}");
    let txn = client.begin(patient()).unwrap();
    txn.put(b"b", &txn.get(b"a").unwrap().unwrap()).unwrap();
    [b"a", b"x", b"y"].into_iter().try_for_each(|key| txn.delete(key)).unwrap();
    assert!(txn.start_ts() < txn.commit().unwrap());
    assert_eq!(store.server.txn(&["scan"]).stdout, b"b\t3\n");
}

#[test]
fn threads_on_one_counter_need_two_tries_at_most() {
    let (store, client) = SplitStore::start(Options::default());
    let increment = || {
        let options = TxnOptions { tries_max: 2, ..patient() };
        client.blocking().transact_with(options, |txn| {
            txn.set_serializable(true);
            let count = txn.get(b"a")?.map_or(0, |value| value.len());
            txn.put(b"a", &vec![b'x'; count + 1])?;
            txn.compute(b"b", pinion_client::Operation::add(2))?;
            txn.check(b"b")
        })
    };
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| (0..3).try_for_each(|_| increment()).unwrap());
        }
    });
    assert_eq!(store.server.txn(&["scan"]).stdout, b"a\txxxxxxxxxxxx\nb\t24\n");
}

#[tokio::test]
async fn a_failed_read_is_retried_though_the_callers_error_hides_it() {
    let home = scratch();
    let config = home.path().join("pinion.toml");
    std::fs::write(&config, "log.segment_size = '32M'\ntxn.retention_seconds = 10\n").unwrap();
    let server = Server::start(&home.path().join("store"), &["--config", config.to_str().unwrap()]);
    let client = Client::builder([&server.address]).connect().await.unwrap();
    let tries = AtomicU32::new(0);
    let result = client.transact_with(patient(), async |txn| {
        if tries.fetch_add(1, Ordering::Relaxed) > 0 {
            return Ok::<_, CallerError>(txn.put(b"k", b"v")?);
        }
        // The first try reads until its snapshot is too old.
        loop {
            txn.get(b"k").await?;
            sleep(Duration::from_millis(100)).await;
        }
    });
    assert_eq!(result.await, Ok(()));
    assert_eq!(tries.into_inner(), 2);
    assert_eq!(server.txn(&["get", "k"]).stdout, b"v\n");
}

#[tokio::test]
async fn calls_that_are_not_polled_again_hold_up_no_other_call() {
    let (_store, client) = SplitStore::start(Options { calls_max: 1, ..Options::default() });
    let (open, gate) = pinion_runtime::mailbox::oneshot::channel::<()>();
    let mut first = Box::pin(client.run(async |_| Ok(gate.await)));
    assert!(futures_util::poll!(&mut first).is_pending());
    let mut parked: Vec<_> = (0..1100).map(|_| Box::pin(client.run(async |_| Ok(())))).collect();
    for call in &mut parked {
        assert!(futures_util::poll!(call).is_pending());
    }
    drop(open);
    let other = tokio::time::timeout(Duration::from_mins(1), client.timestamp());
    assert!(other.await.unwrap().is_ok());
}

#[test]
fn snapshots_of_bounded_age_need_no_follower() {
    let (store, client) = SplitStore::start(Options::default());
    let client = client.blocking();
    assert!(store.server.txn(&["put", "a", "1"]).status.success());
    let mut first = client.snapshot_within(std::time::Duration::MAX).unwrap();
    first.set_from_replicas(true);
    assert_eq!(first.get(b"a"), Ok(Some("1".into())));
    let newer = client.snapshot_within(std::time::Duration::ZERO).unwrap();
    assert!(newer.read_ts() > first.read_ts());
}

#[tokio::test]
async fn an_owner_commits_while_its_waiters_take_all_calls() {
    let (_store, client) = SplitStore::start(Options { calls_max: 1, ..Options::default() });
    let owner = client.begin(patient()).await.unwrap();
    owner.lock(&["k"]).await.unwrap();
    let mut waiter = Box::pin(client.transact(patient(), async |txn| txn.lock(&["k"]).await));
    assert!(futures_util::poll!(&mut waiter).is_pending());
    owner.put(b"k", b"owner").unwrap();
    owner.commit().await.unwrap();
    assert_eq!(waiter.await, Ok(vec![Some("owner".into())]));
}

#[tokio::test]
async fn a_caller_that_leaves_between_two_tries_frees_their_locks() {
    let (_store, client) = SplitStore::start(Options::default());
    let options = TxnOptions { timeout: Duration::from_mins(5), ..TxnOptions::default() };
    let owner = client.begin(options.clone()).await.unwrap();
    owner.lock(&["z"]).await.unwrap();
    let overwrite = async || client.atomic_write(Changes::default().put(b"a", b"other")).await;
    let tries = AtomicU32::new(0);
    // The second try locks the first key, and waits for the other.
    let waiter = client.transact_with(options, async |txn| {
        txn.batch_get(&["a", "z"]).await?;
        txn.check(b"z")?;
        overwrite().await?;
        tries.fetch_add(1, Ordering::Relaxed);
        txn.put(b"a", b"waiter")
    });
    let locked = async {
        let (range, probe) = (pinion_client::TxnRange::new(b"a", b"b").limit(1), patient());
        let take = async |txn: &SendTransaction| txn.lock_free(&range).await;
        // A probe may meet the lock of the one before it.
        let mut refusals = 0;
        while refusals < 3 {
            sleep(Duration::from_millis(100)).await;
            let is_locked = tries.load(Ordering::Relaxed) > 0
                && client.transact_with(probe.clone(), take).await.unwrap().is_empty();
            refusals = if is_locked { refusals + 1 } else { 0 };
        }
    };
    tokio::select! {
        result = waiter => panic!("{result:?}"),
        () = locked => {}
    }
    overwrite().await.unwrap();
    owner.commit().await.unwrap();
}
