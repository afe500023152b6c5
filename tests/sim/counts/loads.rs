//! The calls of an open loop, routed and through a store.

use super::bed::{TestBed, key, key_at};
use super::offered::{MakeCall, Outcome};
use super::pause::is_overload;
use pinion_capnp::client::{Client, ClientError};
use pinion_capnp::txn::Failure;
use pinion_capnp::txn::server_txn::{Begin, Step};
use pinion_client::{Cluster, Operations, Refusal, Scan, Transaction, TxnOptions, TxnRefusal};
use pinion_runtime::time::timeout;
use pinion_runtime::{random_u64, sleep};
use pinion_txn::{Change, Key, Mutation};
use pinion_types::ColumnFamily;
use std::rc::Rc;
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;
const VALUE: &[u8] = &[7; 100];
/// The pairs have 120 bytes, and take about ten times a core's smallest cache.
const COLD_RECORDS: u64 = 20_000;

fn any_key() -> Vec<u8> {
    key(random_u64())
}

fn cold_key() -> Vec<u8> {
    key(random_u64() % COLD_RECORDS)
}

fn operation<F: Future<Output = Outcome> + 'static>(
    call: impl Fn(Duration) -> F + 'static,
) -> MakeCall {
    Rc::new(move |time| Box::pin(call(time)))
}

/// Writes the records of the cold gets to tables, and leaves the cores little cache.
pub(super) async fn fill_tables(bed: &TestBed) {
    let put = async |at: usize, batch: u64| {
        let mut puts = Operations::default();
        (500 * batch..500 * (batch + 1)).for_each(|it| puts.put(FAMILY, &key(it), VALUE, None));
        assert_eq!(bed.ours[at].batch(puts).await.unwrap().first_error(), None);
    };
    bed.load(COLD_RECORDS / 500, 4, put).await;
    // A split flushes the memtable.
    bed.ours[0].split(&[key_at(1)]).await.unwrap();
    bed.shrink_caches();
    sleep(Duration::from_secs(1)).await;
}

pub(super) fn routed_put(client: &Cluster) -> MakeCall {
    let client = client.clone();
    operation(move |time| {
        let client = client.with_timeout(time);
        async move { Outcome::of(&client.put(FAMILY, &any_key(), VALUE, None).await, time) }
    })
}

pub(super) fn routed_cold_get(client: &Cluster) -> MakeCall {
    let client = client.clone();
    operation(move |time| {
        let client = client.with_timeout(time);
        async move { Outcome::of(&client.get(FAMILY, &cold_key()).await, time) }
    })
}

pub(super) fn routed_scan(client: &Cluster) -> MakeCall {
    let client = client.clone();
    operation(move |time| {
        let client = client.with_timeout(time);
        let scan = Scan { start: cold_key(), limit: 20, ..Scan::default() };
        async move { Outcome::of(&client.scan(scan).await, time) }
    })
}

/// Reads two accounts, thinks for so long, and writes both.
pub(super) fn routed_transfer(client: &Cluster, thinking: Duration) -> MakeCall {
    let client = client.clone();
    operation(move |timeout| {
        let client = client.clone();
        async move {
            let keys = [any_key(), any_key()];
            let work = async |transaction: &Transaction| {
                futures_util::try_join!(transaction.get(&keys[0]), transaction.get(&keys[1]))?;
                think(thinking).await;
                keys.iter().try_for_each(|key| transaction.put(key, VALUE))
            };
            let options = TxnOptions { timeout, ..TxnOptions::default() };
            Outcome::of(&client.transact(options, work).await, timeout)
        }
    })
}

async fn think(time: Duration) {
    if !time.is_zero() {
        sleep(time).await;
    }
}

pub(super) fn stock_put(client: &Client) -> MakeCall {
    let client = client.clone();
    operation(move |time| {
        let client = client.with_timeout(time);
        async move {
            match client.put(FAMILY, &any_key(), VALUE, None).await {
                Ok(()) => Outcome::Done,
                Err(error) if error.may_be_done() => Outcome::Unknown,
                Err(_) => Outcome::Failed,
            }
        }
    })
}

pub(super) fn stock_cold_get(client: &Client) -> MakeCall {
    let client = client.clone();
    operation(move |time| {
        let client = client.with_timeout(time);
        async move {
            let value = client.get(FAMILY, &cold_key()).await;
            if value.is_ok() { Outcome::Done } else { Outcome::Failed }
        }
    })
}

/// The transfer of a client that never tries again. With `has_deadline`, the store knows its time.
pub(super) async fn stock_transfer(
    client: &Client,
    thinking: Duration,
    has_deadline: bool,
) -> MakeCall {
    let host = client.host().await.unwrap();
    operation(move |time| {
        let begin = if has_deadline { Begin::within(time) } else { Begin::default() };
        let transaction = host.begin(begin).unwrap();
        let deadline = pinion_runtime::now() + time;
        async move {
            let left = || deadline.since(pinion_runtime::now());
            let keys = [any_key(), any_key()].map(|key| Key::new(&key));
            let read = timeout(left(), transaction.call(&Step::Get(keys.to_vec()))).await;
            match read {
                Some(Ok(Ok(_))) => {}
                Some(Ok(Err(Failure::Refused(TxnRefusal::Store(refusal)))))
                    if is_overload(&refusal, time) =>
                {
                    return Outcome::Shed(refusal.retry_after().unwrap());
                }
                _ => return Outcome::Failed,
            }
            think(thinking).await;
            let puts = keys.map(|key| Mutation::new(key, Change::Put(VALUE.into())));
            let _written = transaction.call(&Step::Write(puts.into()));
            let undetermined = TxnRefusal::Store(Refusal::Undetermined).into();
            match timeout(left(), transaction.call(&Step::Commit)).await {
                Some(Ok(Ok(_))) => Outcome::Done,
                Some(Ok(Err(failure))) if failure != undetermined => Outcome::Failed,
                Some(Err(ClientError::Overloaded(_))) => Outcome::Failed,
                _ => Outcome::Unknown,
            }
        }
    })
}
