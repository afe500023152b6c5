//! Calls with a timeout of their own.

use super::{FAMILY, SplitStore};
use futures_util::future::{join, join_all};
use futures_util::poll;
use pinion_client::{At, Changes, Client, Error, ErrorKind, Options, SendTransaction, TxnOptions};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, waitid};
use std::cell::Cell;
use std::time::{Duration, Instant};

const SHORT: Duration = Duration::from_millis(100);
const LONG: Duration = Duration::from_hours(1);

/// A thread of the store could otherwise answer before it gets the signal.
fn pause(store: &SplitStore) {
    store.server.signal(Signal::STOP);
    let process = Pid::from_raw(store.server.pid().try_into().unwrap()).unwrap();
    waitid(WaitId::Pid(process), WaitIdOptions::STOPPED).unwrap();
}

async fn put_sizes(client: &Client, count: usize) -> Vec<Result<(), Error>> {
    let values = [vec![7; 1], vec![7; 8000], vec![7; 1 << 20]];
    let put = |number: usize| client.put(FAMILY, b"late", &values[number % 3], None);
    join_all((0..count).map(put)).await
}

#[tokio::test]
async fn the_timeout_covers_each_wait_behind_other_calls_and_nothing_is_written_later() {
    let options = Options { calls_max: 1, call_timeout: LONG, ..Options::default() };
    let (store, client) = SplitStore::start(options);
    let hasty = client.with_timeout(SHORT);
    pause(&store);
    let mut first = Box::pin(client.timestamp());
    assert!(poll!(&mut first).is_pending());
    // The larger number fills both the queue and the memory budget of large calls.
    for count in [3, 3000] {
        for put in put_sizes(&hasty, count).await {
            assert_eq!(put.unwrap_err().kind(), ErrorKind::TimedOut);
        }
    }
    assert_eq!(hasty.timestamp().await.unwrap_err().kind(), ErrorKind::TimedOut);
    let options = TxnOptions { timeout: LONG, ..TxnOptions::default() };
    let read = hasty.transact_with(options, async |txn| txn.get(b"late").await).await;
    assert_eq!(read.unwrap_err().kind(), ErrorKind::TimedOut);
    store.server.signal(Signal::CONT);
    first.await.unwrap();
    assert_eq!(client.get(FAMILY, b"late").await, Ok(None));
    assert!(put_sizes(&client.with_timeout(LONG), 300).await.iter().all(Result::is_ok));
}

#[tokio::test]
async fn calls_that_start_together_keep_their_own_timeouts() {
    let (store, client) = SplitStore::start(Options { call_timeout: LONG, ..Options::default() });
    client.put(FAMILY, b"a", b"1", None).await.unwrap();
    pause(&store);
    let clients = [client.with_timeout(SHORT), client.with_timeout(Duration::MAX), client];
    let hasty = async {
        let read = clients[0].get(FAMILY, b"a").await;
        store.server.signal(Signal::CONT);
        read
    };
    let patient = join_all(clients[1..].iter().map(|client| client.get(FAMILY, b"a")));
    let (hasty, patient) = join(hasty, patient).await;
    assert_eq!(hasty.unwrap_err().kind(), ErrorKind::TimedOut);
    assert_eq!(patient, vec![Ok(Some("1".into())); 2]);
}

/// After a slow answer, a first try takes its timestamp only at its first step.
#[tokio::test]
async fn after_a_slow_answer_the_start_of_a_transaction_still_follows_earlier_commits() {
    let (store, client) = SplitStore::start(Options::default());
    let options = TxnOptions { timeout: 60 * SHORT, ..TxnOptions::default() };
    let nothing = async |_: &SendTransaction| Ok::<_, Error>(());
    let placeholders = Cell::new(0);
    let begun = Instant::now();
    while placeholders.get() == 0 {
        assert!(begun.elapsed() < Duration::from_mins(1), "no try begins without a timestamp");
        pause(&store);
        let resume = async {
            tokio::time::sleep(7 * SHORT).await;
            store.server.signal(Signal::CONT);
        };
        join(client.transact_with(options.clone(), nothing), resume).await.0.unwrap();
        client.transact_with(options.clone(), nothing).await.unwrap();
        let key = format!("{:?}", begun.elapsed()).into_bytes();
        let written = client.atomic_write(Changes::default().put(&key, b"new")).await.unwrap();
        let read_elsewhere = async |txn: &SendTransaction| {
            placeholders.update(|count| count + u32::from(txn.start_ts() < written));
            let value = client.snapshot(At::Timestamp(txn.start_ts())).await?.get(&key).await?;
            value.ok_or(anyhow::anyhow!("the key is absent"))
        };
        assert_eq!(client.transact_with(options.clone(), read_elsewhere).await.unwrap(), "new");
        let ask_later = async |txn: &SendTransaction| txn.get(&key).await.map(|_| txn.start_ts());
        assert!(client.transact_with(options.clone(), ask_later).await.unwrap() >= written);
    }
}
