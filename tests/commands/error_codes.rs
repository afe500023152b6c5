//! The codes of errors, from real stores.

use super::cluster::cluster;
use super::process::{Server, scratch};
use pinion_capnp::{Client as Connection, ClientError, OperationResult, Operations};
use pinion_client::{
    Changes, ColumnFamily, Error, ErrorCode, ErrorKind, Oversized, Refusal, ThinClient,
};
use pinion_harness::server::PATIENCE;

const FAMILY: ColumnFamily = ColumnFamily::Default;

#[track_caller]
fn assert_too_large(error: &Error, code: ErrorCode, subject: &Oversized) {
    assert_eq!((error.kind(), error.code()), (ErrorKind::TooLarge, Some(code)), "{error}");
    assert!(matches!(error, Error::Refused(Refusal::TooLarge { what, .. }) if what == subject));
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
    pinion_runtime::executor::block_on(async move {
        let (key, value) = (vec![b'k'; 2000], vec![b'v'; 100_000]);
        let refused = |error: ClientError| match error {
            ClientError::Refused(refusal) => Error::from(refusal),
            other => panic!("{other}"),
        };
        for address in addresses {
            let connection = Connection::connect(address).await.unwrap();
            let error = refused(connection.put(FAMILY, &key, b"v", None).await.unwrap_err());
            assert_too_large(&error, ErrorCode::KeyTooLarge, &Oversized::Key);
            let error = refused(connection.put(FAMILY, b"k", &value, None).await.unwrap_err());
            assert_too_large(&error, ErrorCode::ValueTooLarge, &Oversized::Value);

            let thin = ThinClient::connect(address, PATIENCE).await.unwrap();
            let error = thin.atomic_write(Changes::default().put(&key, b"v")).await.unwrap_err();
            assert_too_large(&error, ErrorCode::KeyTooLarge, &Oversized::Key);
        }
        // Each region's part of a batch has its own result.
        let mut operations = Operations::default();
        operations.put(FAMILY, b"k", &value, None);
        operations.put(FAMILY, b"z", b"v", None);
        let results = Connection::connect(addresses[1]).await.unwrap().batch(operations).await;
        let results = results.unwrap();
        assert!(matches!(results.at(1), OperationResult::Done), "{results:?}");
        let OperationResult::Error(refusal) = results.at(0) else { panic!("{results:?}") };
        assert_too_large(&refusal.clone().into(), ErrorCode::ValueTooLarge, &Oversized::Value);
    })
    .unwrap();
}
