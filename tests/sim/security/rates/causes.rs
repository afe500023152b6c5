//! The errors of the Rust client name the limit that has caused them.

use super::super::{FAMILY, SECOND};
use super::watches::batch;
use super::{MS, limit, with_stores};
use crate::support::security::{connect, of};
use futures_util::future::join_all;
use pinion_client::{
    At, Changes, Error, ErrorCode, ErrorKind, Scan, Transaction, TxnOptions, TxnRefusal, WatchFrom,
    WatchRange,
};
use pinion_security::Kind;
use std::fmt::Debug;

#[track_caller]
fn assert_named<T: Debug>(outcome: Result<T, Error>) -> Error {
    let error = outcome.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::RateLimited), "{error}");
    assert!(error.to_string().contains("over its limit") && !error.is_undetermined(), "{error}");
    error
}

#[test]
fn every_kind_of_call_names_the_limit_whatever_its_timeout() {
    for timeout in [200 * MS, SECOND, 10 * SECOND] {
        with_stores(&[1], async |cluster, admin| {
            let app = connect(cluster, of(Kind::Client, "app")).await.unwrap();
            let options = TxnOptions { timeout, ..TxnOptions::default() };
            limit(admin, Some(10), None).await;
            let begun = app.begin(TxnOptions::default()).await.unwrap();
            let midway = async |transaction: &Transaction| {
                transaction.get(b"m/a").await?;
                app.batch_put(batch(5000, 0)).await?;
                transaction.get(b"m/b").await
            };
            let with_time = TxnOptions { timeout: timeout + SECOND, ..options.clone() };
            let ended = assert_named(app.transact(with_time, midway).await);
            assert_ne!(ended.kind(), ErrorKind::Unavailable);
            // Programs with a loop of their own look for this variant.
            let ended = begun.get(b"m/a").await;
            assert!(matches!(ended, Err(Error::Txn(TxnRefusal::RolledBack))), "{ended:?}");
            assert_named(app.transact(options, async |it: &Transaction| it.put(b"m/a", b"")).await);

            let app = app.with_timeout(timeout);
            assert_named(app.put(FAMILY, b"m/a", b"", None).await);
            for outcome in join_all((0..20).map(|_| app.get(FAMILY, b"m/a"))).await {
                assert_named(outcome);
            }
            assert_named(app.batch_put(batch(2, 0)).await);
            assert_named(app.batch_get(FAMILY, &[b"m/a".to_vec(), b"m/b".to_vec()]).await);
            assert_named(app.delete_range(FAMILY, b"m/a", b"m/b").await);
            let scan = Scan { start: b"m/".into(), end: b"m0".into(), limit: 1, ..Scan::default() };
            assert_named(app.scan(scan).await);
            assert_named(app.atomic_write(Changes::default().put(b"m/a", b"")).await);
            assert_named(async { app.snapshot(At::Now).await?.get(b"m/a").await }.await);
            assert_named(app.watch(&WatchRange::raw_key(b"m/a"), WatchFrom::Now).await.map(drop));
        });
    }
}
