//! Versions of transactional keys, and writes on conditions.

use super::SplitStore;
use futures_util::TryStreamExt as _;
use pinion_client::{
    At, Condition, ErrorKind, Options, Timestamp, TxnOptions, TxnRange, Versioned,
};

fn versions(found: &[Versioned]) -> Vec<(&[u8], Timestamp)> {
    found.iter().map(|it| (it.key.as_slice(), it.version)).collect()
}

#[tokio::test]
async fn gets_and_scans_over_regions_give_the_same_versions() {
    let (_store, client) = SplitStore::start(Options::default());
    let mut expected = Vec::new();
    for key in [b"a", b"k", b"z"] {
        let txn = client.begin(TxnOptions::default()).await.unwrap();
        txn.put(key, key).unwrap();
        expected.push((key.as_slice(), txn.commit().await.unwrap()));
    }
    let all = || TxnRange::new(b"", b"");
    let snapshot = client.snapshot(At::Now).await.unwrap();
    let found = snapshot.get_versioned(&["a", "k", "z"]).await.unwrap();
    assert_eq!(versions(&found), expected);
    assert_eq!(snapshot.scan_versioned(all()).try_collect::<Vec<_>>().await.unwrap(), found);

    let txn = client.begin(TxnOptions::default()).await.unwrap();
    txn.put(b"k", b"own").unwrap();
    expected[1].1 = Timestamp::ZERO;
    let found = txn.get_versioned(&["a", "k", "z"]).await.unwrap();
    assert_eq!(versions(&found), expected);
    assert_eq!(txn.scan_versioned(all()).try_collect::<Vec<_>>().await.unwrap(), found);
    assert_eq!(txn.get_versioned(&["absent"]).await.unwrap()[0].value, None);
}

#[test]
fn a_version_lets_a_write_through_once() {
    let (_store, client) = SplitStore::start(Options::default());
    let client = client.blocking();
    let options = TxnOptions::default;
    client.transact_with(options(), |txn| txn.put(b"a", b"1").and(txn.put(b"z", b"1"))).unwrap();
    let snapshot = client.snapshot(At::Now).unwrap();
    let read = snapshot.scan_versioned(TxnRange::new(b"a", b"b")).next().unwrap().unwrap();
    let unchanged = || Condition::UnchangedSince(read.version);
    let write = |value: &[u8]| {
        client.transact_with(options(), |txn| {
            txn.put_if(unchanged(), b"a", value)?;
            txn.put(b"k", value)
        })
    };
    write(b"2").unwrap();
    assert_eq!(write(b"3").unwrap_err().kind(), ErrorKind::ConditionFailed);
    let stale = client.transact_with(options(), |txn| {
        txn.check_if(unchanged(), b"a")?;
        txn.delete(b"k")
    });
    assert_eq!(stale.unwrap_err().kind(), ErrorKind::ConditionFailed);

    let txn = client.begin(options()).unwrap();
    txn.delete_if(unchanged(), b"z").unwrap();
    assert!(txn.put_if(unchanged(), b"z", b"twice").is_err());
    assert!(txn.put_if(unchanged(), b"", b"no key").is_err());
    txn.commit().unwrap();
    let found = client.snapshot(At::Now).unwrap().batch_get(&["a", "k", "z"]).unwrap();
    assert_eq!(found, [Some("2".into()), Some("2".into()), None]);
}
