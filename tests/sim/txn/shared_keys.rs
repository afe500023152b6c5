//! Keys that all transactions share.

use crate::support::client::{Client, connect, number, put, with_two_regions};
use futures_util::future::join_all;
use pinion_client::{Changes, Condition, Error, Operation, Transaction, TxnOptions};
use pinion_runtime::{now, sleep};
use std::cell::Cell;
use std::time::Duration;

const CALLERS: usize = 32;

/// Each caller reads `shared`, and loses its own key in its first tries. Returns how many of the
/// last tries ran at once.
async fn last_tries_at_once(
    client: &Client,
    options: TxnOptions,
    prepare: impl Fn(&Transaction, u32) -> Result<(), Error>,
) -> usize {
    let working = Cell::new(0);
    let most = Cell::new(0);
    let call = async |caller: usize| {
        let own = format!("own/{caller}").into_bytes();
        let tries = Cell::new(0);
        let work = async |transaction: &Transaction| {
            tries.update(|tries| tries + 1);
            transaction.batch_get(&[b"shared".into(), own.clone()]).await?;
            prepare(transaction, tries.get())?;
            if tries.get() == 1 {
                put(client, &own, b"rival").await;
            } else {
                working.update(|count| count + 1);
                most.set(most.get().max(working.get()));
                sleep(Duration::from_millis(100)).await;
                working.update(|count| count - 1);
            }
            transaction.put(&own, b"caller")
        };
        client.transact(options.clone(), work).await.unwrap();
    };
    join_all((0..8).map(call)).await;
    most.get()
}

#[test]
fn a_second_try_does_not_lock_a_key_that_was_only_read() {
    with_two_regions(async |_, client| {
        let usual = TxnOptions::default;
        assert_eq!(last_tries_at_once(client, usual(), |_, _| Ok(())).await, 8);
        let counted = TxnOptions { tries_max: 2, ..usual() };
        assert_eq!(last_tries_at_once(client, counted, |_, _| Ok(())).await, 1);
        assert_eq!(last_tries_at_once(client, usual(), |it, _| it.check(b"shared")).await, 1);
        let serializable = |transaction: &Transaction, _| {
            transaction.set_serializable(true);
            Ok(())
        };
        assert_eq!(last_tries_at_once(client, usual(), serializable).await, 1);
        let fail_again = |_: &Transaction, tries| match tries {
            2 => Err(Error::Txn(pinion_client::TxnRefusal::RolledBack)),
            _ => Ok(()),
        };
        assert_eq!(last_tries_at_once(client, usual(), fail_again).await, 1);
    });
}

/// Lets all callers insert records for a while. Returns the number of inserts, and the most that
/// have ended during one.
async fn take_turns(clients: &[Client], insert: impl AsyncFn(&Client, &[u8])) -> (usize, usize) {
    let ended = Cell::new(0);
    let overtaken = Cell::new(0);
    let end = now() + Duration::from_secs(3);
    let call = async |caller: usize| {
        while now() < end {
            let before = ended.get();
            let record = format!("a/{caller}/{before}");
            insert(&clients[caller % clients.len()], record.as_bytes()).await;
            overtaken.set(overtaken.get().max(ended.get() - before));
            ended.update(|count| count + 1);
        }
    };
    join_all((0..CALLERS).map(call)).await;
    (ended.get(), overtaken.get())
}

#[test]
fn callers_take_turns_at_a_key_in_another_region() {
    with_two_regions(async |cluster, client| {
        let clients = join_all((0..3).map(|_| connect(cluster))).await;
        put(client, b"z/leader", b"me").await;
        let (locked, _) = take_turns(&clients, async |client, record| {
            let work = async |transaction: &Transaction| {
                transaction.lock(&[b"z/locked"]).await?;
                transaction.put(b"z/locked", record)?;
                transaction.put(record, b"")
            };
            client.transact(TxnOptions::default(), work).await.unwrap();
        })
        .await;
        let added = take_turns(&clients, async |client, record| {
            let changes = Changes::default().put(record, b"");
            client.atomic_write(changes.compute(b"z/count", Operation::add(1))).await.unwrap();
        })
        .await;
        let checked = take_turns(&clients, async |client, record| {
            let changes = Changes::default().compute(record, Operation::append(b"1"));
            let changes = changes.check(Condition::Equals("me".into()), b"z/leader");
            client.atomic_write(changes).await.unwrap();
        })
        .await;
        println!("with a lock {locked}, added {added:?}, checked {checked:?}");
        assert_eq!(number(client, b"z/count").await, i64::try_from(added.0).unwrap());
        assert!(added.1.max(checked.1) <= 3 * CALLERS);
    });
}
