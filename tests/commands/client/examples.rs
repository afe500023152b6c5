//! The programs of client/examples, which the documentation shows.

#![expect(dead_code, reason = "their main functions are for users")]

#[path = "../../../client/examples/election.rs"]
mod election;
#[path = "../../../client/examples/greeting.rs"]
mod greeting;
#[path = "../../../client/examples/load.rs"]
mod load;
#[path = "../../../client/examples/transfer.rs"]
mod transfer;

use super::SplitStore;
use pinion_client::Options;

#[tokio::test]
async fn the_example_moves_money_until_there_is_none() {
    let (store, client) = SplitStore::start(Options::default());
    let transfer = || {
        let client = client.clone();
        tokio::spawn(async move { transfer::transfer(&client, b"alice", b"zoe").await })
    };
    for round in 1..=10 {
        assert_eq!(transfer().await.unwrap().unwrap(), (100 - 10 * round, 100 + 10 * round));
    }
    assert_eq!(transfer().await.unwrap().unwrap_err().to_string(), "the balance is too low");
    assert_eq!(store.server.txn(&["scan"]).stdout, b"alice\t0\nzoe\t200\n");
}

#[tokio::test]
async fn the_raw_examples_read_what_they_wrote() {
    let (store, client) = SplitStore::start(Options::default());
    assert_eq!(greeting::greet(&store.server.address).unwrap(), "hello");
    let sum = tokio::spawn(async move { load::load_and_sum(&client).await });
    assert_eq!(sum.await.unwrap().unwrap(), 20_000 * 20_001 / 2);
}

#[tokio::test]
async fn the_candidate_with_the_highest_number_writes_last() {
    // Those who wait take no call.
    let (store, client) = SplitStore::start(Options { calls_max: 1, ..Options::default() });
    let candidates = ["a", "b", "c"].map(|name| {
        let client = client.clone();
        tokio::spawn(async move { (election::lead(&client, name.as_bytes()).await.unwrap(), name) })
    });
    let (_, last) =
        futures_util::future::try_join_all(candidates).await.unwrap().into_iter().max().unwrap();
    assert_eq!(store.server.txn(&["scan"]).stdout, format!("report/author\t{last}\n").as_bytes());
}
