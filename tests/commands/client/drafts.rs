//! Small transactions, whose steps are items of batches until one of them needs a task.

use super::SplitStore;
use futures_util::FutureExt as _;
use futures_util::future::{join, join_all};
use pinion_client::{At, Changes, Client, Error, ErrorKind, Options, SendTransaction, TxnOptions};
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::time::Duration;

fn within(timeout: Duration) -> TxnOptions {
    TxnOptions { timeout, ..TxnOptions::default() }
}

async fn begin(client: &Client) -> SendTransaction {
    client.begin(within(Duration::from_mins(1))).await.unwrap()
}

/// Plays seeded transactions on keys of its own, and checks each answer. With `task_at`, each of
/// them leaves the batches before that step.
async fn play(client: &Client, seed: u64, task_at: Option<usize>) {
    let mut random = fastrand::Rng::with_seed(seed);
    let key =
        |number: usize| format!("{}/{seed}/{task_at:?}/{number}", ["a", "k", "z"][number % 3]);
    let mut stored = BTreeMap::<String, Vec<u8>>::new();
    for _ in 0..12 {
        let txn = begin(client).await;
        let mut own = stored.clone();
        let contended = key(random.usize(..40));
        // Some pass the keys or the bytes that a batch takes.
        for step in 0..[2, 6, 40][random.usize(..3)] {
            if task_at == Some(step) {
                txn.set_from_replicas(false);
            }
            let keys: Vec<_> = (0..random.usize(1..10)).map(|_| key(random.usize(..40))).collect();
            match random.u8(..5) {
                0 => {
                    let found = txn.batch_get(&keys).await.unwrap();
                    assert!(
                        found
                            .iter()
                            .map(Option::as_deref)
                            .eq(keys.iter().map(|it| own.get(it).map(Vec::as_slice)))
                    );
                }
                1 => {
                    let found = txn.get(keys[0].as_bytes()).await.unwrap();
                    assert_eq!(found.as_deref(), own.get(&keys[0]).map(Vec::as_slice));
                }
                2 => {
                    txn.delete(keys[0].as_bytes()).unwrap();
                    own.remove(&keys[0]);
                }
                _ => {
                    let value = vec![random.u8(..); [0, 10, 3000][random.usize(..3)]];
                    txn.put(keys[0].as_bytes(), &value).unwrap();
                    own.insert(keys[0].clone(), value);
                }
            }
        }
        txn.check(contended.as_bytes()).unwrap();
        if random.u8(..3) == 0 {
            let rival = Changes::default().put(contended.as_bytes(), b"rival");
            client.atomic_write(rival).await.unwrap();
            stored.insert(contended, b"rival".to_vec());
            assert_eq!(txn.commit().await.unwrap_err().kind(), ErrorKind::Conflict);
        } else {
            txn.commit().await.unwrap();
            stored = own;
        }
    }
    let snapshot = client.snapshot(At::Now).await.unwrap();
    for key in (0..40).map(key) {
        let found = snapshot.get(key.as_bytes()).await.unwrap();
        assert_eq!(found.as_deref(), stored.get(&key).map(Vec::as_slice), "{key}");
    }
}

#[tokio::test]
async fn one_sequence_has_the_same_answers_in_lists_and_with_tasks() {
    let (_store, client) = SplitStore::start(Options::default());
    let routes = (0..6).flat_map(|seed| [None, Some(0), Some(1)].map(|task_at| (seed, task_at)));
    join_all(routes.map(|(seed, task_at)| play(&client, seed, task_at))).await;
}

#[tokio::test]
async fn dropped_reads_and_refused_commits_shift_no_answer_of_a_burst() {
    // Their steps fill about ten batches.
    const CALLERS: usize = 320;
    let (_store, client) = SplitStore::start(Options::default());
    let keys = |caller: usize| ["a", "z"].map(|letter| format!("{letter}/{caller}"));
    let write = async |caller| {
        let txn = begin(&client).await;
        for key in keys(caller) {
            txn.put(key.as_bytes(), key.as_bytes()).unwrap();
        }
        txn.commit().await.unwrap();
    };
    join_all((0..CALLERS).map(write)).await;
    let change = async |caller: usize| {
        let [from, to] = keys(caller);
        let (given_up, txn) = join(begin(&client), begin(&client)).await;
        drop(given_up.get(from.as_bytes()).now_or_never());
        assert_eq!(txn.get(to.as_bytes()).await.unwrap().unwrap(), to);
        txn.delete(from.as_bytes()).unwrap();
        txn.delete(to.as_bytes()).unwrap();
        let loses = caller.is_multiple_of(7);
        if loses {
            write(caller).await;
        }
        assert_eq!(
            txn.commit().await.map_err(|it| it.kind()).err(),
            loses.then_some(ErrorKind::Conflict)
        );
    };
    join_all((0..CALLERS).map(change)).await;
}

#[tokio::test]
async fn each_row_of_a_list_ends_at_its_own_deadline() {
    let (store, client) = SplitStore::start(Options::default());
    let short = || within(Duration::from_secs(1));
    let [hasty, doubtful] =
        [client.begin(short()).await, client.begin(short()).await].map(Result::unwrap);
    let patient = begin(&client).await;
    for txn in [&doubtful, &patient] {
        txn.batch_get(&["a", "z"]).await.unwrap();
    }
    doubtful.put(b"a", b"1").unwrap();
    doubtful.put(b"z", b"1").unwrap();
    let name = doubtful.start_ts();
    store.server.signal(Signal::STOP);
    let failing = async {
        let (read, commit) = join(hasty.get(b"b"), doubtful.commit()).await;
        assert_eq!(read.unwrap_err().kind(), ErrorKind::TimedOut);
        assert!(matches!(commit, Err(Error::TxnUndetermined { .. })), "{commit:?}");
        assert_eq!(client.begin(short()).await.err().unwrap().kind(), ErrorKind::TimedOut);
        store.server.signal(Signal::CONT);
    };
    assert_eq!(join(patient.get(b"b"), failing).await.0, Ok(None));
    let outcome = client.commit_outcome(name, b"a").await.unwrap();
    let found = client.snapshot(At::Now).await.unwrap().batch_get(&["a", "z"]).await.unwrap();
    assert_eq!(found, vec![outcome.map(|_| "1".into()); 2]);
}

#[test]
fn a_transaction_outlasts_the_runtime_that_began_it_and_its_client() {
    let (store, client) = SplitStore::start(Options::default());
    let runtime = || tokio::runtime::Builder::new_current_thread().build().unwrap();
    let txn = runtime().block_on(begin(&client));
    drop(client);
    assert_eq!(runtime().block_on(txn.get(b"a")), Ok(None));
    txn.put(b"a", b"1").unwrap();
    runtime().block_on(txn.commit()).unwrap();
    assert_eq!(store.server.txn(&["scan"]).stdout, b"a\t1\n");
}
