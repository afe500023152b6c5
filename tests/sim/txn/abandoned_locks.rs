//! Calls that meet the locks of many transactions whose clients are dead.

use crate::support::client::{begin, read};
use crate::support::prewrites::blind_prewrite;
use crate::support::single_store::{PATIENCE, SingleStore, alone};
use bytes::Bytes;
use futures_util::future::join_all;
use pinion_capnp::txn::GetKeys;
use pinion_client::{At, Changes, Error, Timestamp, TxnRange, TxnRefusal, TxnScan};
use pinion_runtime::{now, sleep};
use pinion_txn::Key;
use pinion_txn::command::{CommitPath, Prewrite};
use std::time::Duration;

const KEYS: usize = 250;
const TTL_MS: u64 = 100;
/// Resolving the locks one by one takes more than 250 syncs, and so 5 s.
const DISK: std::ops::Range<Duration> = Duration::from_millis(20)..Duration::from_millis(21);
const ENOUGH: Duration = Duration::from_secs(2);

fn keys() -> Vec<Vec<u8>> {
    (0..KEYS).map(|number| format!("k{number:04}").into_bytes()).collect()
}

/// Gives each key the value `old`, and the expired lock of a transaction of its own. Every third
/// transaction is a complete async commit of the value `value`.
async fn leave_locks(there: &SingleStore<'_>) {
    let (keys, mut puts) = (keys(), Changes::default());
    for key in &keys {
        puts = puts.put(key, b"old");
    }
    there.client.atomic_write(puts).await.unwrap();
    let issued = there.client.timestamps(KEYS.try_into().unwrap()).await.unwrap();
    let prewrites = keys.iter().zip(0..).map(async |(key, number)| {
        let path = match number % 3 {
            0 => CommitPath::Async { secondaries: Vec::new() },
            _ => CommitPath::TwoPhase,
        };
        let prewrite = blind_prewrite(Timestamp(issued.start().0 + number), &[key], path);
        there.ask(Prewrite { ttl_ms: TTL_MS, ..prewrite }).await.unwrap().unwrap();
    });
    join_all(prewrites).await;
    sleep(Duration::from_millis(2 * TTL_MS)).await;
    there.store.host.set_io_latency(DISK);
}

fn values() -> Vec<Bytes> {
    (0..KEYS).map(|number| if number % 3 == 0 { "value" } else { "old" }.into()).collect()
}

fn whole_range() -> TxnScan {
    TxnScan { start: b"k".to_vec(), end: b"l".to_vec(), limit: usize::MAX }
}

#[test]
fn reads_get_past_many_dead_locks() {
    for kind in ["scan", "reverse scan", "batch get"] {
        alone(async |there| {
            leave_locks(&there).await;
            let snapshot = there.client.snapshot(At::Now).await.unwrap();
            let snapshot = snapshot.with_deadline(now() + ENOUGH);
            let found: Vec<_> = if kind == "batch get" {
                snapshot.batch_get(&keys()).await.unwrap().into_iter().flatten().collect()
            } else {
                let range = TxnRange::from(whole_range()).reverse(kind != "scan");
                let mut pairs = snapshot.scan_page(&range).await.unwrap().pairs;
                pairs.sort_by(|one, other| one.key.cmp(&other.key));
                pairs.into_iter().map(|pair| pair.value).collect()
            };
            assert_eq!(found, values(), "{kind}");
        });
    }
}

#[test]
fn a_commit_gets_past_many_dead_locks_and_leaves_living_ones() {
    alone(async |there| {
        let living = there.lock(&[b"k0100 lives"]).await.unwrap();
        leave_locks(&there).await;
        let transaction = begin(&there.client).await.with_deadline(now() + ENOUGH);
        for key in &keys() {
            transaction.put(key, b"new").unwrap();
        }
        transaction.commit().await.unwrap();
        assert_eq!(read(&there.client, b"k0249").await.unwrap(), b"new");
        let locks = there.client.locks(Timestamp::MAX, KEYS).await.unwrap();
        assert_eq!(locks.iter().map(|lock| lock.start_ts).collect::<Vec<_>>(), [living]);
    });
}

#[test]
fn the_time_for_dead_locks_does_not_count_against_a_call_timeout() {
    alone(async |there| {
        leave_locks(&there).await;
        let puts = keys().iter().fold(Changes::default(), |all, key| all.put(key, b"new"));
        let (timeout, begun) = (Duration::from_millis(250), now());
        there.client.with_timeout(timeout).atomic_write(puts).await.unwrap();
        assert!(begun.elapsed() > timeout, "the test shows nothing");
    });
}

#[test]
fn a_call_that_runs_out_of_time_names_the_dead_locks() {
    alone(async |there| {
        leave_locks(&there).await;
        let snapshot = there.client.snapshot(At::Now).await.unwrap();
        let snapshot = snapshot.with_deadline(now() + Duration::from_millis(150));
        let error = snapshot.scan(whole_range()).await.unwrap_err();
        assert!(matches!(error, Error::TimedOut { .. }), "{error}");
        assert!(error.to_string().contains("the locks of dead transactions"), "{error}");
    });
}

#[test]
fn a_store_does_not_wait_for_an_expired_lock() {
    alone(async |there| {
        leave_locks(&there).await;
        let (issued, begun) = (there.client.timestamp().await.unwrap(), now());
        let get = GetKeys { keys: vec![Key::new(b"k0001")], read_ts: Some(issued) };
        let read = there.ask_as_of(issued, get).await;
        assert!(matches!(read, Ok(Err(TxnRefusal::Locked(_)))), "{read:?}");
        let prewrite = blind_prewrite(issued, &[b"k0001"], CommitPath::TwoPhase);
        let written = there.ask_as_of(issued, prewrite).await;
        assert!(matches!(written, Ok(Err(TxnRefusal::Locked(_)))), "{written:?}");
        assert!(begun.elapsed() < PATIENCE, "a call has used up its wait for locks");
    });
}
