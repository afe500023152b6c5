//! Calls that do what was asked, or fail: TTLs, batches, range deletions and replaced clusters.

use super::{FAMILY, SplitStore};
use crate::process::{Server, scratch};
use pinion_client::{
    At, Changes, Client, ColumnFamily, Error, ErrorKind, LoadOptions, OperationResult, Operations,
    Options, Scan, TxnOptions,
};
use std::time::Duration;

fn kind<T>(result: Result<T, Error>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind())
}

#[test]
fn every_call_refuses_a_ttl_below_a_millisecond() {
    let (_store, client) = SplitStore::start(Options::default());
    let client = client.blocking();
    client.put(FAMILY, b"k", b"kept", None).unwrap();
    for ttl in [Duration::ZERO, Duration::from_micros(999)] {
        let mut puts = Operations::default();
        puts.put(FAMILY, b"k", b"lost", Some(ttl));
        let load = client.bulk_load(LoadOptions::default().ttl(ttl), [("k", "lost")]);
        let kinds = [
            kind(client.put(FAMILY, b"k", b"lost", Some(ttl))),
            kind(client.compare_and_swap(FAMILY, b"k", Some(b"kept"), b"lost", Some(ttl))),
            kind(client.batch(puts.clone())),
            kind(client.batch_put(puts)),
            kind(load.map_err(|stopped| stopped.error)),
        ];
        assert_eq!(kinds, [Some(ErrorKind::InvalidArgument); 5]);
    }
    assert_eq!(client.get(FAMILY, b"k"), Ok(Some("kept".into())));
}

#[test]
fn a_batch_fails_with_all_results_and_its_gets_see_its_writes() {
    let (_store, client) = SplitStore::start(Options::default());
    let client = client.blocking();
    let mut operations = Operations::default();
    operations.get(FAMILY, b"a");
    operations.put(FAMILY, b"a", b"new", None);
    operations.get(FAMILY, b"a");
    operations.get(ColumnFamily::Lock, b"a");
    // The last region refuses a key of this length.
    operations.put(FAMILY, &[b'z'; 5000], b"", None);
    let Err(Error::Batch(error)) = client.batch(operations.clone()) else { panic!("no error") };
    let absent = OperationResult::NotFound;
    let new = OperationResult::Value(b"new");
    assert!(error.results.iter().take(4).eq([absent, OperationResult::Done, new, absent]));
    assert_eq!(error.cause.kind(), ErrorKind::TooLarge);
    let results = client.batch_returning_errors(operations).unwrap();
    assert_eq!((results.at(0), results.at(4)), (new, error.results.at(4)));

    let keys = [b"a".to_vec(), vec![b'z'; 20_000]];
    assert_eq!(kind(client.batch_get(FAMILY, &keys)), Some(ErrorKind::TooLarge));
}

#[test]
fn only_a_call_of_its_own_deletes_all_keys() {
    let (_store, client) = SplitStore::start(Options::default());
    let client = client.blocking();
    let count = || client.scan_iter(Scan::default()).map(Result::unwrap).count();
    for key in [&b"a"[..], b"a\xff", b"b", b"\xff", b"\xff\xff"] {
        client.put(FAMILY, key, b"", None).unwrap();
    }
    assert_eq!(
        (kind(client.delete_prefix(FAMILY, b"")), count()),
        (Some(ErrorKind::InvalidArgument), 5)
    );
    assert_eq!((client.delete_prefix(FAMILY, b"a\xff"), count()), (Ok(()), 4));
    assert_eq!((client.delete_prefix(FAMILY, b"\xff"), count()), (Ok(()), 2));
    client.atomic_write(Changes::default().put(b"a", b"")).unwrap();
    assert_eq!((client.delete_all(FAMILY), count()), (Ok(()), 0));
    assert_eq!(client.delete_txn_all(), Ok(1));
}

#[test]
fn a_client_follows_a_replaced_cluster_only_if_it_is_told_to() {
    let home = scratch();
    let first = Server::start(&home.path().join("first"), &[]);
    let address = first.address.clone();
    let builder = Client::builder([&address]);
    let staying = builder.clone().connect_blocking().unwrap();
    let following = builder.follow_replaced_cluster(true);
    let named = Options { cluster: Some(staying.id()), ..Options::default() };
    let both = following.clone().options(named).connect_blocking();
    assert_eq!(kind(both), Some(ErrorKind::InvalidArgument));
    let following = following.connect_blocking().unwrap();
    let following = following.blocking();
    let snapshot = following.snapshot(At::Now).unwrap();
    let short = TxnOptions { timeout: Duration::from_secs(1), ..TxnOptions::default() };
    let open = std::iter::repeat_with(|| following.begin(short.clone())).find_map(Result::ok);
    let open = open.unwrap();
    open.put(b"old", b"v").unwrap();

    drop(first);
    let second = Server::start_at(&home.path().join("second"), &address, &[]);
    let staying = staying.with_timeout(short.timeout);
    let staying = staying.blocking();
    // On a busy machine, the deadline may come before the other store's answer.
    let fails = |call: &dyn Fn() -> Result<(), Error>| {
        while call().unwrap_err().kind() != ErrorKind::OtherCluster {}
    };
    fails(&|| staying.put(FAMILY, b"lost", b"v", None));
    fails(&|| staying.transact_with(short.clone(), |txn| txn.put(b"lost", b"v")));

    while following.put(FAMILY, b"new", b"v", None).is_err() {}
    following.transact_with(TxnOptions::default(), |txn| txn.put(b"new", b"v")).unwrap();
    assert_eq!(kind(snapshot.get(b"new")), Some(ErrorKind::OtherCluster));
    assert!(open.commit().is_err());
    assert_eq!(second.raw(&["scan"]).stdout, b"new\tv\n");
    assert_eq!(second.txn(&["scan"]).stdout, b"new\tv\n");
}
