//! The codes of errors, and the texts that released clients match instead. Those texts are written
//! out here, because they must never change.

use super::cluster::cluster;
use super::process::{Server, scratch};
use futures_util::future::join;
use pinion_capnp::{Client as Connection, ClientError, OperationResult, Operations};
use pinion_client::{
    Changes, Cluster, ColumnFamily, Error, ErrorCode, ErrorKind, LockOptions, Options, Refusal,
    ThinClient,
};
use pinion_harness::server::PATIENCE;
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;

#[track_caller]
fn assert_too_large(error: &Error, code: ErrorCode, text: &str) {
    assert_eq!((error.kind(), error.code()), (ErrorKind::TooLarge, Some(code)), "{error}");
    assert!(matches!(error, Error::Refused(Refusal::TooLarge { what, .. }) if what == text));
}

#[test]
fn the_code_of_a_leader_comes_through_another_store() {
    let home = scratch();
    let settings = home.path().join("pinion.toml");
    std::fs::write(&settings, "[limits]\nkey_max = '1K'\nvalue_max = '64K'\n").unwrap();
    // Of two stores only the first votes, and only it has the low limits.
    let leader = Server::start(&home.path().join("1"), &["--config", settings.to_str().unwrap()]);
    let other = Server::start(&home.path().join("2"), &["--join", &leader.address]);
    assert!(cluster(&leader, "split m").status.success());
    let addresses = [&leader, &other].map(|server| server.address.parse().unwrap());
    pinion_runtime::machine::block_on(async move {
        let (key, value) = (vec![b'k'; 2000], vec![b'v'; 100_000]);
        let refused = |error: ClientError| match error {
            ClientError::Refused(refusal) => Error::from(refusal),
            other => panic!("{other}"),
        };
        for address in addresses {
            let connection = Connection::connect(address).await.unwrap();
            let error = refused(connection.put(FAMILY, &key, b"v", None).await.unwrap_err());
            assert_too_large(&error, ErrorCode::KeyTooLarge, "a key's bytes");
            let error = refused(connection.put(FAMILY, b"k", &value, None).await.unwrap_err());
            assert_too_large(&error, ErrorCode::ValueTooLarge, "a value's bytes");

            let thin = ThinClient::connect(address, PATIENCE).await.unwrap();
            let error = thin.atomic_write(Changes::default().put(&key, b"v")).await.unwrap_err();
            assert_too_large(&error, ErrorCode::KeyTooLarge, "a key's bytes");
        }
        // Each region's part of a batch has its own result.
        let mut operations = Operations::default();
        operations.put(FAMILY, b"k", &value, None);
        operations.put(FAMILY, b"z", b"v", None);
        let results = Connection::connect(addresses[1]).await.unwrap().batch(operations).await;
        let results = results.unwrap();
        assert!(matches!(results.at(1), OperationResult::Done), "{results:?}");
        let OperationResult::Error(refusal) = results.at(0) else { panic!("{results:?}") };
        assert_too_large(&refusal.clone().into(), ErrorCode::ValueTooLarge, "a value's bytes");
    })
    .unwrap();
}

#[test]
fn a_waiter_for_a_lock_outlasts_the_time_in_which_leases_are_not_ready() {
    let home = scratch();
    let directories = ["1", "2"].map(|name| home.path().join(name));
    let first = Server::start(&directories[0], &[]);
    let second = Server::start(&directories[1], &["--join", &first.address]);
    let addresses = [first.address.clone(), second.address.clone()];
    drop((first, second));
    // After its restart, the first store does not know the release of the second.
    let _first = Server::start_at(&directories[0], &addresses[0], &[]);
    pinion_runtime::machine::block_on(async move {
        let options = Options { call_timeout: PATIENCE, ..Options::default() };
        let cluster = Cluster::connect(&[addresses[0].parse().unwrap()], options).await.unwrap();
        let grant = async || cluster.grant_lease(Duration::from_mins(1)).await.unwrap_err();
        let error = grant().await;
        assert_eq!(error.code(), Some(ErrorCode::LeasesNotReady), "{error}");
        assert_eq!((error.kind(), error.is_retryable()), (ErrorKind::Unavailable, false));
        let Error::Refused(Refusal::InvalidArgument(why)) = error else { panic!("{error}") };
        assert!(why.starts_with("the first lease needs all stores"), "{why}");

        let start_second = async {
            // The waiter's first grant is refused meanwhile.
            grant().await;
            grant().await;
            Server::start_at(&directories[1], &addresses[1], &[])
        };
        let lock = cluster.lock(b"lock", LockOptions::default().wait(PATIENCE));
        let (lock, _second) = Box::pin(join(lock, start_second)).await;
        drop(lock.unwrap());
    })
    .unwrap();
}
