//! What the transactions of a Rust client see, and which of them wait, beside an overload.

use super::bed::{TestBed, key, key_at};
use super::loads;
use super::offered::{EndedCall, MakeCall, Outcome, TIMEOUT, capacity, offer};
use super::overload::slow_down;
use futures_util::future::join;
use pinion_capnp::txn::server_txn::{Begin, Reply, Step};
use pinion_client::{At, Cluster, Transaction, TxnOptions, Zone};
use pinion_runtime::{now, random_u64, sleep};
use pinion_txn::Key;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

const OVERLOAD: Duration = Duration::from_secs(4);

/// Locks or reads a key, and writes it.
fn rewrite(client: &Cluster, locks: bool, any_key: impl Fn() -> Vec<u8> + 'static) -> MakeCall {
    let client = client.clone();
    Rc::new(move |timeout| {
        let (client, key) = (client.clone(), any_key());
        Box::pin(async move {
            let work = async |transaction: &Transaction| {
                transaction.set_pessimistic(locks);
                transaction.get(&key).await?;
                transaction.put(&key, b"value")
            };
            let options = TxnOptions { timeout, ..TxnOptions::default() };
            Outcome::of(&client.transact(options, work).await, timeout)
        })
    })
}

/// Offers five times the capacity of `flood`, and runs `beside` from its second second on.
async fn during_overload(flood: &MakeCall, beside: impl Future<Output = ()>) {
    let excess = 5.0 * capacity(flood, 64).await;
    let later = async {
        sleep(TIMEOUT).await;
        beside.await;
    };
    let (calls, ()) = join(offer(flood, &[(excess, OVERLOAD)]), later).await;
    assert!(!calls.iter().all(EndedCall::is_success), "the store was overloaded");
}

#[test]
fn a_transaction_that_has_waited_sees_all_earlier_commits() {
    TestBed::run(1, Zone::Transactional, 1, async |bed| {
        slow_down(bed);
        let (client, other) = (&bed.ours[0], &bed.ours[1]);
        let placeholders = Cell::new(0);
        let write = async || {
            let value = random_u64().to_string();
            let put = async |it: &Transaction| it.put(&key(0), value.as_bytes());
            other.transact(TxnOptions::default(), put).await.unwrap();
            (value, other.timestamp().await.unwrap())
        };
        let reader = async {
            let end = now() + 2 * TIMEOUT;
            while now() < end {
                let (value, written) = write().await;
                let get = async |it: &Transaction| Ok((it.get(&key(0)).await?, it.start_ts()));
                let (read, start_ts) = client.transact(TxnOptions::default(), get).await.unwrap();
                assert!(read.unwrap() == value && start_ts > written);
                for timestamp_of in [Transaction::start_ts, Transaction::read_ts] {
                    let (value, written) = write().await;
                    let get_elsewhere = async |it: &Transaction| {
                        placeholders.update(|count| count + u32::from(timestamp_of(it) < written));
                        other.snapshot(At::Timestamp(timestamp_of(it))).await?.get(&key(0)).await
                    };
                    let read = client.transact(TxnOptions::default(), get_elsewhere).await;
                    assert_eq!(read.unwrap().unwrap(), value);
                }
                let explicit = client.begin(TxnOptions::default()).await.unwrap();
                explicit.get(&key(0)).await.unwrap();
                assert_eq!(explicit.read_ts(), explicit.start_ts());
            }
        };
        during_overload(&rewrite(client, false, || key(random_u64())), reader).await;
        assert!(placeholders.get() > 0, "no try has begun without a timestamp");
    });
}

async fn all_succeed(operation: MakeCall) {
    let calls = offer(&operation, &[(20.0, 2 * TIMEOUT)]).await;
    assert!(calls.iter().all(EndedCall::is_success));
}

#[test]
fn an_overloaded_leader_holds_up_no_other() {
    TestBed::run(3, Zone::Transactional, 2, async |bed| {
        slow_down(bed);
        let client = &bed.ours[0];
        let flood = rewrite(client, false, || key_at(random_u64() / 4));
        let light = rewrite(client, false, || key_at(u64::MAX - random_u64() / 4));
        during_overload(&flood, all_succeed(light)).await;
    });
}

#[test]
fn an_overloaded_lock_holds_up_no_other() {
    TestBed::run(1, Zone::Transactional, 1, async |bed| {
        bed.hosts[0].set_slowdown(2);
        let client = &bed.ours[0];
        let light = rewrite(client, true, || key(random_u64()));
        during_overload(&rewrite(client, true, || key(0)), all_succeed(light)).await;
    });
}

/// A caller that knows the timestamp may ask by it what became of its commit.
#[test]
fn a_gateway_keeps_a_timestamp_that_it_has_shown() {
    TestBed::run(3, Zone::Transactional, 2, async |bed| {
        bed.hosts[1..].iter().for_each(|host| host.set_slowdown(80));
        let host = bed.stock[1].host().await.unwrap();
        let reader = async {
            let (end, mut longest) = (now() + 2 * TIMEOUT, Duration::ZERO);
            while now() < end {
                let transaction = host.begin(Begin::within(2 * TIMEOUT)).unwrap();
                let read_ts = async |keys| match transaction.call(&Step::Get(keys)).await {
                    Ok(Ok(Reply::Found(_, read_ts))) => Some(read_ts),
                    _ => None,
                };
                let (shown, begun) = (read_ts(Vec::new()).await, now());
                let read = read_ts(vec![Key::new(&key(random_u64()))]).await;
                assert!(shown.zip(read).is_none_or(|(shown, read)| shown == read));
                longest = longest.max(read.map_or(Duration::ZERO, |_| begun.elapsed()));
            }
            assert!(longest > TIMEOUT / 10, "no read has waited for its leader");
        };
        let flood = loads::stock_transfer(&bed.stock[0], Duration::ZERO, true).await;
        during_overload(&flood, reader).await;
    });
}
