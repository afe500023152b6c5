//! What the transactions of a Rust client see, and which of them wait, beside an overload.

use super::bed::{TestBed, key, key_at};
use super::offered::{EndedCall, MakeCall, Outcome, TIMEOUT, capacity, offer};
use super::overload::slow_down;
use futures_util::future::join;
use pinion_client::{At, Cluster, Transaction, TxnOptions, Zone};
use pinion_runtime::{now, random_u64, sleep};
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

/// Offers three times the capacity of `flood`, and runs `beside` from its second second on.
async fn during_overload(flood: &MakeCall, beside: impl Future<Output = ()>) {
    let excess = 3.0 * capacity(flood, 64).await;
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
        let (spare_starts, reruns) = (Cell::new(0), Cell::new(0));
        let reader = async {
            let end = now() + 2 * TIMEOUT;
            while now() < end {
                let value = random_u64().to_string();
                let put = async |it: &Transaction| it.put(&key(0), value.as_bytes());
                other.transact(TxnOptions::default(), put).await.unwrap();
                let written = other.timestamp().await.unwrap();
                let get = async |it: &Transaction| {
                    spare_starts.update(|count| count + u32::from(it.start_ts() < written));
                    it.get(&key(0)).await
                };
                let read = client.transact(TxnOptions::default(), get).await.unwrap();
                assert_eq!(read.unwrap(), value);
                let get_elsewhere = async |it: &Transaction| {
                    reruns.update(|count| count + u32::from(it.start_ts() < written));
                    other.snapshot(At::Timestamp(it.read_ts())).await?.get(&key(0)).await
                };
                let read = client.transact(TxnOptions::default(), get_elsewhere).await.unwrap();
                assert_eq!(read.unwrap(), value);
                let explicit = client.begin(TxnOptions::default()).await.unwrap();
                explicit.get(&key(0)).await.unwrap();
                assert_eq!(explicit.read_ts(), explicit.start_ts());
            }
        };
        during_overload(&rewrite(client, false, || key(random_u64())), reader).await;
        assert!(spare_starts.get() > 0 && reruns.get() > 0, "no snapshot was deferred");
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
