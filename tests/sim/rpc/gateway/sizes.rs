//! What counts towards the size of a transaction that a store runs.

use super::transactions::{begin, get, pipeline, put, with_host};
use crate::support::client;
use pinion_capnp::client::RemoteTransaction;
use pinion_capnp::txn::Failure::Refused;
use pinion_capnp::txn::server_txn::{Begin, Reply, ServerTxnResult, Step};
use pinion_client::TxnRefusal;
use pinion_txn::Key;
use std::time::Duration;

const BYTES_MAX: usize = 16 << 20;
const ENTRY_BYTES: usize = 128;

fn patient() -> Begin {
    Begin::within(Duration::from_mins(1))
}

/// Reads the key `b`, and then more than the size of a transaction.
async fn read_much(transaction: &RemoteTransaction) -> ServerTxnResult {
    transaction.call(&get("b")).await.unwrap()?;
    for call in 0..17 {
        let key = |number| Key::new(format!("d{call}/{number:04000}").as_bytes());
        transaction.call(&Step::Get((0..256).map(key).collect())).await.unwrap()?;
    }
    Ok(Reply::Done)
}

fn write(key: &str) -> Step {
    Step::Write(vec![put(key, "own")])
}

#[track_caller]
fn assert_conflict(answer: &ServerTxnResult) {
    assert!(matches!(answer, Err(Refused(TxnRefusal::Conflict { .. }))), "{answer:?}");
}

#[test]
fn reads_count_only_in_a_serializable_transaction() {
    with_host(1, async |_, client, host| {
        let reader = host.begin(patient()).unwrap();
        read_much(&reader).await.unwrap();
        client::put(client, b"a", b"other").await;
        let [_, commit] = pipeline(&reader, [write("a"), Step::Commit]).await;
        assert_conflict(&commit);
        assert_eq!(pipeline(&reader, [Step::Restart]).await, [Ok(Reply::Done)]);
        read_much(&reader).await.unwrap();
        client::put(client, b"c", b"other").await;
        let [lock] = pipeline(&reader, [Step::Lock(vec![Key::new(b"c")])]).await;
        assert_conflict(&lock);

        // A small reader still moves its snapshot.
        let small = begin(&host);
        pipeline(&small, [get("b")]).await[0].as_ref().unwrap();
        client::put(client, b"e", b"other").await;
        let [_, commit] = pipeline(&small, [write("e"), Step::Commit]).await;
        commit.unwrap();

        let mut options = patient();
        options.is_serializable = true;
        let refused = read_much(&host.begin(options).unwrap()).await;
        assert!(matches!(refused, Err(Refused(TxnRefusal::TooLarge { .. }))), "{refused:?}");
    });
}

#[test]
fn a_commit_that_asks_to_be_serializable_validates_reads_that_were_too_many_to_track() {
    with_host(1, async |_, client, host| {
        for (changed, may_commit) in [(b"h", true), (b"b", false)] {
            let reader = host.begin(patient()).unwrap();
            read_much(&reader).await.unwrap();
            client::put(client, changed, b"other").await;
            let [_, commit] = pipeline(&reader, [write("a"), Step::CommitSerializable]).await;
            let failed = Refused(TxnRefusal::RefreshFailed(changed.to_vec()));
            assert_eq!(commit.err(), (!may_commit).then_some(failed));
        }
    });
}

#[test]
fn the_largest_size_commits_also_after_reads_and_a_conflict_and_one_byte_more_is_refused() {
    with_host(1, async |_, client, host| {
        let value = "v".repeat((64 << 10) - ENTRY_BYTES - 4);
        let key = |number: usize| format!("{}{number:03}", ["a", "c", "e"][number % 3]);
        let fill = async |transaction: &RemoteTransaction| {
            for number in 0..BYTES_MAX >> 16 {
                let step = Step::Write(vec![put(&key(number), &value)]);
                assert_eq!(pipeline(transaction, [step]).await, [Ok(Reply::Done)]);
            }
        };
        let transaction = host.begin(patient()).unwrap();
        pipeline(&transaction, [get(&key(0))]).await[0].as_ref().unwrap();
        client::put(client, key(0).as_bytes(), &[0; 1000]).await;
        fill(&transaction).await;
        let [commit, _] = pipeline(&transaction, [Step::Commit, Step::Restart]).await;
        assert_conflict(&commit);
        fill(&transaction).await;
        let [found, commit] = pipeline(&transaction, [get("b"), Step::Commit]).await;
        found.and(commit).unwrap();

        let transaction = host.begin(patient()).unwrap();
        fill(&transaction).await;
        let longer = Step::Write(vec![put(&key(0), &format!("{value}v"))]);
        let [refused] = pipeline(&transaction, [longer]).await;
        let Err(Refused(TxnRefusal::TooLarge { limit, got, .. })) = refused else {
            panic!("{refused:?}")
        };
        assert_eq!([limit, got - 1], [BYTES_MAX as u64; 2]);
    });
}
