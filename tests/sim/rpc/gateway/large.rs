//! Large transactions that share nothing but the memory of their connection.

use super::transactions::{begin, pipeline, put, with_host};
use futures_util::future::join_all;
use futures_util::join;
use pinion_capnp::client::RemoteHost;
use pinion_capnp::txn::server_txn::{Step, is_retryable};
use pinion_runtime::sleep;
use std::cell::Cell;
use std::time::Duration;

const CALLERS: usize = 16;

/// A write of half a MiB.
fn write(caller: usize, part: usize) -> Step {
    let value = "v".repeat(64 << 10);
    Step::Write((0..8).map(|key| put(&format!("a/{caller}/{part}/{key}"), &value)).collect())
}

/// Commits 4 MiB, and returns how many tries that took.
async fn tries_of(host: &RemoteHost, caller: usize, is_pipelined: bool) -> usize {
    for tries in 1.. {
        let transaction = begin(host);
        for part in 0..8 {
            let written = transaction.call(&write(caller, part));
            if is_pipelined {
                drop(written);
            } else if written.await.unwrap().is_err() {
                break;
            }
        }
        match transaction.call(&Step::Commit).await.unwrap() {
            Ok(_) => return tries,
            Err(failure) => assert!(is_retryable(&failure), "{failure:?}"),
        }
        sleep(Duration::from_millis(20)).await;
    }
    unreachable!("the tries do not end")
}

#[test]
fn the_oldest_large_transaction_goes_on_and_small_ones_pass() {
    for is_pipelined in [false, true] {
        with_host(1, async |_, _, host| {
            let has_ended = Cell::new(false);
            let large = async {
                let tries = (0..CALLERS).map(|caller| tries_of(&host, caller, is_pipelined));
                let tries = join_all(tries).await;
                has_ended.set(true);
                tries
            };
            let small = async {
                while !has_ended.get() {
                    let steps = [Step::Write(vec![put("c", "small")]), Step::Commit];
                    let [_, commit] = pipeline(&begin(&host), steps).await;
                    commit.unwrap();
                }
            };
            let (tries, ()) = join!(large, small);
            assert_eq!(tries[0], 1);
            assert!(tries.iter().sum::<usize>() <= 2 * CALLERS, "{tries:?}");
        });
    }
}
