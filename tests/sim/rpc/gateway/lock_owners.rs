//! The locks of transactions whose callers are silent, gone, or behind their own waiters.

use super::transactions::{begin, both, pipeline, stored, with_host};
use crate::support::client::put as write;
use futures_util::future::join_all;
use futures_util::join;
use pinion_capnp::txn::server_txn::{Begin, Reply, Single, Step, is_retryable};
use pinion_client::{Condition, ThinClient};
use pinion_runtime::{now, sleep};
use pinion_txn::{Change, Key, Mutation};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn lock(key: &str) -> Step {
    Step::Lock(vec![Key::new(key.as_bytes())])
}

fn put(value: &'static str) -> Mutation {
    Mutation::new(Key::new(b"a"), Change::Put(value.into()))
}

#[test]
fn a_silent_caller_loses_its_locks_only_if_it_has_promised_heartbeats() {
    with_host(1, async |cluster, client, host| {
        for (has_signs, seconds) in [(true, 3..4), (false, 7..9)] {
            let mut options = Begin::within(8 * SECOND);
            options.has_signs_of_life = has_signs;
            let (begun, silent) = (now(), host.begin(options).unwrap());
            silent.call(&lock("a")).await.unwrap().unwrap();
            write(client, b"a", b"next").await;
            assert!(seconds.contains(&begun.elapsed().as_secs()), "{:?}", begun.elapsed());
            assert!(pipeline(&silent, [both("1"), Step::Commit]).await[1].is_err());
        }
        let thin = ThinClient::connect(cluster.stores[0].address(), 20 * SECOND).await.unwrap();
        let slow = thin.begin_with(|options| options.is_pessimistic = true).unwrap();
        slow.get([b"a"]).await.unwrap();
        slow.put(b"a", b"slow");
        let commit = async {
            sleep(8 * SECOND).await;
            slow.commit().await.unwrap();
        };
        join!(write(client, b"a", b"next"), commit);
    });
}

#[test]
fn a_transaction_that_ends_in_line_frees_its_other_locks() {
    with_host(1, async |_, client, host| {
        let owner = begin(&host);
        owner.call(&lock("c")).await.unwrap().unwrap();
        for (is_dropped, key) in [(false, "b"), (true, "b"), (false, "")] {
            let waiter = begin(&host);
            waiter.call(&lock("a")).await.unwrap().unwrap();
            let _waiting = waiter.call(&lock("c"));
            let delete = Mutation::new(Key::new(key.as_bytes()), Change::Delete);
            let _refused_if_empty = waiter.call(&Step::Write(vec![delete]));
            sleep(SECOND).await;
            let begun = now();
            let _kept = (!is_dropped).then(move || (waiter.call(&Step::Rollback), waiter));
            write(client, b"a", b"next").await;
            assert!(begun.elapsed() < SECOND / 4, "{:?}", begun.elapsed());
        }
    });
}

#[test]
fn waiters_that_fill_a_connection_give_way_to_the_owner() {
    with_host(1, async |cluster, _, _| {
        // The waiters commit one after another, and none of them may run out of time.
        let host = cluster.client(1).await.with_timeout(10 * SECOND).host().await.unwrap();
        let owner = host.begin(Begin::within(60 * SECOND)).unwrap();
        owner.call(&lock("a")).await.unwrap().unwrap();
        let waiters = (0..3000).map(|_| host.call(Single::AtomicWrite(vec![put("2")])));
        let commit = async {
            sleep(SECOND / 10).await;
            let begun = now();
            let [_, commit] = pipeline(&owner, [both("1"), Step::Commit]).await;
            assert!(
                commit.is_ok() && begun.elapsed() < 2 * SECOND,
                "{commit:?} {:?}",
                begun.elapsed()
            );
        };
        for answer in join!(join_all(waiters), commit).0 {
            assert!(answer.as_ref().unwrap().as_ref().err().is_none_or(is_retryable), "{answer:?}");
        }
    });
}

#[test]
fn the_changes_of_one_call_count_one_after_the_other() {
    with_host(1, async |_, client, host| {
        let insert = Mutation { condition: Some(Condition::Absent), ..put("0") };
        for first in [insert, Mutation::new(Key::new(b"a"), Change::Check)] {
            let steps = [Step::Write(vec![first, put("2")]), both("1"), Step::Commit];
            let [.., commit] = pipeline(&begin(&host), steps).await;
            assert!(matches!(commit, Ok(Reply::Committed(_))), "{commit:?}");
        }
        assert_eq!(stored(client).await, "11");
        let large = Mutation::new(Key::new(b"b"), Change::Put(vec![0; 64 << 10].into()));
        let ten_mib = || {
            Step::Write(
                vec![[large.clone(), Mutation::new(large.key.clone(), Change::Delete)]; 160]
                    .concat(),
            )
        };
        let [.., commit] = pipeline(&begin(&host), [ten_mib(), ten_mib(), Step::Commit]).await;
        assert!(commit.is_ok(), "{commit:?}");
    });
}
