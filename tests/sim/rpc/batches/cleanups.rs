//! Prewrites and cleanups in batches, and calls that rely on a cleanup in flight.

use super::{commit, keys, prepare, reported, with_stuck_region};
use crate::support::client::{Client, begin, connect, read};
use crate::support::cluster::Store;
use crate::support::prewrites::blind_prewrite;
use crate::support::single_store::{PATIENCE, SHORT, SLOW_DISK, alone};
use futures_util::future::join_all;
use futures_util::join;
use pinion_capnp::Context;
use pinion_capnp::txn::{
    BatchedCommand, CommandBatch, CommandResult, GetKeys, Header, InRegion, ResolveLocks,
};
use pinion_client::{At, Refusal, Timestamp, Transaction, TxnOptions, TxnRefusal};
use pinion_runtime::sleep;
use pinion_shard::testing;
use pinion_txn::Key;
use pinion_txn::command::{CommitPath, Prewritten};
use std::cell::Cell;

/// Gives `a` and `b` a value. They are in two regions.
async fn put_both(transaction: Transaction, value: &[u8]) -> Timestamp {
    transaction.put(b"a", value).unwrap();
    transaction.put(b"b", value).unwrap();
    transaction.commit().await.unwrap()
}

async fn header_for(store: &Store, client: &Client, key: &[u8]) -> Header {
    let region = store.shards()[0].router().find(Key::new(key).stored()).unwrap().region.id;
    let context = Some(Box::new(Context { region, ..Context::default() }));
    Header { context, issued_ts: client.timestamp().await.unwrap(), ..Header::default() }
}

#[test]
fn the_next_owner_shares_the_entry_of_a_cleanup() {
    alone(async |there| {
        let (client, shard) = (&there.client, &there.store.shards()[0]);
        prepare(client).await;
        let applied = || {
            let mut peers = testing::peers(shard).into_iter();
            peers.find(|it| it.region.contains(Key::new(b"a").stored())).unwrap().applied.0
        };
        let (next, late) = (begin(client).await, begin(client).await);
        late.get(b"a").await.unwrap();
        late.put(b"a", b"late").unwrap();
        let first_ts = put_both(begin(client).await, b"first").await;
        let before = applied();
        assert_eq!(read(client, b"a").await.unwrap(), b"first");
        assert!(late.commit().await.unwrap_err().is_retryable());
        assert_eq!(next.lock(&[b"a"]).await.unwrap(), [Some("first".into())]);
        assert_eq!(applied(), before);
        let second_ts = put_both(next, b"second").await;
        assert_eq!(applied(), before + 1);
        client.finish_cleanups().await.unwrap();
        for (ts, value) in [(first_ts, "first"), (second_ts, "second")] {
            let snapshot = client.snapshot(At::Timestamp(ts)).await.unwrap();
            assert_eq!(snapshot.get(b"a").await.unwrap().unwrap(), value);
        }
    });
}

#[test]
fn what_was_read_during_a_cleanup_stays_if_the_cleanup_is_lost() {
    alone(async |there| {
        prepare(&there.client).await;
        put_both(begin(&there.client).await, b"new").await;
        there.store.host.set_io_latency(SLOW_DISK);
        assert_eq!(read(&there.client, b"a").await.unwrap(), b"new");
        there.cluster.cut_power(0);
        there.store.host.set_io_latency(crate::support::latency::USUAL_DISK);
        there.cluster.restart(0, 1).await;
        let client = connect(there.cluster).await;
        for key in [b"a", b"b"] {
            assert_eq!(read(&client, key).await.unwrap(), b"new");
        }
    });
}

#[test]
fn a_key_that_is_always_locked_can_be_read() {
    alone(async |there| {
        prepare(&there.client).await;
        let commits = Cell::new(0);
        let write = async |other: Vec<u8>| {
            while commits.get() < 60 {
                // A writer may give way to an older one.
                if commit(&there.client, &[b"a".to_vec(), other.clone()]).await.is_ok() {
                    commits.update(|count| count + 1);
                }
            }
        };
        join!(join_all(keys().drain(1..4).map(write)), async {
            while commits.get() < 3 {
                sleep(SHORT / 20).await;
            }
            let newest = GetKeys { keys: vec![Key::new(b"a")], read_ts: None };
            there.ask(newest).await.unwrap().unwrap();
            read(&there.client, b"a").await.unwrap();
            assert!(commits.get() < 30, "the reads have waited for {} commits", commits.get());
        });
    });
}

#[test]
fn each_command_has_its_own_answer_and_deadline_beside_a_stuck_region() {
    with_stuck_region(async |cluster, client| {
        let (connection, start_ts) = (cluster.client(0).await, client.timestamp().await.unwrap());
        let prewrite = async |key: &[u8], region_of: &[u8], timeout| {
            let header =
                Header { timeout, ..header_for(&cluster.stores[0], client, region_of).await };
            let command = blind_prewrite(start_ts, &[key], CommitPath::TwoPhase);
            BatchedCommand::Prewrite(InRegion { header, command })
        };
        let run = async |all| connection.ask_txn(&CommandBatch::new(all, PATIENCE)).await.unwrap();
        assert_eq!(run(Vec::new()).await, []);
        run(vec![prewrite(b"c", b"c", None).await]).await;
        let command = ResolveLocks { start_ts, commit_ts: None };
        let results = run(vec![
            prewrite(b"a1", b"a", Some(SHORT)).await,
            prewrite(b"a2", b"a", None).await,
            prewrite(b"b", b"b", None).await,
            prewrite(b"d", b"e", None).await,
            BatchedCommand::ResolveLock(InRegion {
                header: header_for(&cluster.stores[0], client, b"c").await,
                command,
            }),
            prewrite(b"c", b"c", None).await,
        ])
        .await;
        let [
            CommandResult::Refused(Refusal::TimedOut),
            CommandResult::Pending(ticket),
            CommandResult::Prewrite(Ok(Prewritten::Locked(_))),
            CommandResult::Refused(Refusal::KeyNotInRegion { .. }),
            CommandResult::ResolveLock(Ok(_)),
            CommandResult::Prewrite(Err(TxnRefusal::RolledBack)),
        ] = &results[..]
        else {
            panic!("{results:?}")
        };
        cluster.stores[1].host.resume();
        let late = connection.ask_txn(ticket).await;
        assert!(matches!(late, Ok(CommandResult::Prewrite(Ok(_)))), "{late:?}");
    });
}

#[test]
fn a_first_try_sends_no_prewrite_for_a_key_that_its_client_waits_for() {
    alone(async |there| {
        let client = &there.client;
        prepare(client).await;
        let (owner, before) = (begin(client).await, reported(there.store, "txn_write"));
        owner.lock(&[b"a"]).await.unwrap();
        let tries = Cell::new(0);
        let work = async |transaction: &Transaction| {
            tries.update(|count| count + 1);
            transaction.put(b"b", &transaction.get(b"a").await?.unwrap())?;
            transaction.delete(b"a")
        };
        let waiter = async { begin(client).await.lock(&[b"a"]).await.unwrap() };
        let (_, moved, ()) = join!(waiter, client.transact(TxnOptions::default(), work), async {
            sleep(SHORT).await;
            owner.rollback();
        });
        moved.unwrap();
        client.finish_cleanups().await.unwrap();
        // Two prewrites and two cleanups.
        assert_eq!((tries.get(), reported(there.store, "txn_write") - before), (2, 4));
    });
}
