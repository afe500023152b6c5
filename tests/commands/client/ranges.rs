//! Scans as streams, and bulk load.

use super::{FAMILY, SplitStore};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pinion_client::{
    At, BlockingTransaction, Bytes, ColumnFamily, Error, LoadOptions, Options, Remaining, Scan,
    ScanStream, TxnOptions, TxnRange,
};
use std::time::Duration;

/// All keys and values, one after the other.
async fn joined(pairs: ScanStream<'_>) -> String {
    let bytes = pairs.map_ok(|(key, value)| [key, value.to_vec()].concat()).try_concat();
    String::from_utf8(bytes.await.unwrap()).unwrap()
}

#[tokio::test]
async fn a_raw_stream_crosses_pages_and_regions_and_ends_after_an_error() {
    let (_store, client) = SplitStore::start(Options::default());
    let pairs = [("z", "0"), ("a", "0"), ("a", "1"), ("b", "2"), ("p", "3"), ("z", "4")];
    let options = LoadOptions::default().batch_pairs_max(4);
    let loader = client.clone();
    let count = tokio::spawn(async move {
        let borrowed = stream::iter(&pairs).map(|(key, value)| (key, value.as_bytes()));
        loader.bulk_load_stream(options, borrowed).await
    });
    assert_eq!(count.await.unwrap(), Ok(6));
    for (bytes_max, is_ahead) in [(0, false), (1, false), (0, true), (1, true)] {
        let scan = |scan| {
            let pairs = client.scan_stream(Scan { bytes_max, ..scan });
            joined(if is_ahead { pairs.read_ahead() } else { pairs })
        };
        assert_eq!(scan(Scan::default()).await, "a1b2p3z4");
        assert_eq!(scan(Scan { limit: 3, keys_only: true, ..Scan::default() }).await, "abp");
        assert_eq!(
            scan(Scan { reverse: true, end: b"z".into(), ..Scan::default() }).await,
            "p3b2a1"
        );
        assert_eq!(scan(Scan { limit: 0, ..Scan::default() }).await, "");
    }
    let wrong =
        client.scan_stream(Scan { start: b"z".into(), end: b"a".into(), ..Scan::default() });
    assert!(matches!(wrong.collect::<Vec<_>>().await[..], [Err(Error::Refused(_))]));
}

#[tokio::test]
async fn a_transactional_stream_has_its_snapshot_and_its_own_writes() {
    let (_store, client) = SplitStore::start(Options::default());
    let task = tokio::spawn(async move {
        let fill = client.transact_with(TxnOptions::default(), async |txn| {
            b"abhpz".iter().try_for_each(|key| txn.put(&[*key], b"1"))
        });
        fill.await.unwrap();
        let snapshot = client.snapshot(At::Now).await.unwrap();
        let range = || TxnRange::new(b"", b"").bytes_max(1);
        let change = client.transact_with(TxnOptions::default(), async |txn| {
            txn.delete(b"h")?;
            txn.put(b"q", b"2")?;
            assert_eq!(joined(txn.scan(range())).await, "a1b1p1q2z1");
            let mut last = txn.scan(range().reverse(true).limit(4));
            while let Some((key, _)) = last.try_next().await? {
                txn.put(&key, b"3")?;
            }
            Ok::<_, Error>(joined(txn.scan(range().reverse(true))).await)
        });
        assert_eq!(change.await.unwrap(), "z3q3p3b3a1");
        assert_eq!(joined(snapshot.scan(range().reverse(true))).await, "z1p1h1b1a1");
        assert_eq!(snapshot.get(b"q").await, Ok(None));
        let past = client.blocking().snapshot(At::Timestamp(snapshot.read_ts())).unwrap();
        assert!(past.scan(range()).flat_map(|pair| pair.unwrap().0).eq(*b"abhpz"));
    });
    task.await.unwrap();
}

#[test]
fn a_stream_reads_one_page_ahead_on_request_and_never_within_a_transaction() {
    // With one call at a time, the calls take effect in their order.
    let (_store, client) = SplitStore::start(Options { calls_max: 1, ..Options::default() });
    let (client, keys) = (client.blocking(), [b"a", b"b", b"c"]);
    let value = |pair: Result<(Vec<u8>, Bytes), Error>| pair.unwrap().1[0];
    for (is_ahead, rest) in [(false, *b"22"), (true, *b"12")] {
        let put = |value| keys.map(|key| client.put(FAMILY, key, value, None).unwrap());
        put(b"1");
        let pairs = client.scan_iter(Scan { bytes_max: 1, ..Scan::default() });
        let mut values = if is_ahead { pairs.read_ahead() } else { pairs }.map(value);
        assert_eq!(values.next(), Some(b'1'));
        put(b"2");
        assert!(values.eq(rest), "{is_ahead}");
    }
    let put = |txn: &BlockingTransaction, value: &[u8]| {
        keys.iter().try_for_each(|key| txn.put(*key, value))
    };
    client.transact_with(TxnOptions::default(), |txn| put(txn, b"1")).unwrap();
    let range = || TxnRange::new(b"", b"").bytes_max(1);
    let txn = client.begin(TxnOptions::default()).unwrap();
    let mut values = txn.scan(range()).read_ahead().map(value);
    assert_eq!(values.next(), Some(b'1'));
    drop(values);
    // The commit would fail if the second page had been read.
    txn.set_serializable(true);
    txn.put(b"z", b"1").unwrap();
    client.transact_with(TxnOptions::default(), |other| other.put(b"b", b"2")).unwrap();
    txn.commit().unwrap();
    assert!(client.snapshot(At::Now).unwrap().scan(range()).read_ahead().map(value).eq(*b"1211"));
}

#[test]
fn a_transaction_s_scans_show_its_writes_as_they_were_at_their_calls() {
    let (_store, client) = SplitStore::start(Options::default());
    let txn = client.blocking().begin(TxnOptions::default()).unwrap();
    let put = |value: &[u8]| [b"a", b"b", b"c"].map(|key| txn.put(key, value).unwrap());
    let range = TxnRange::new(b"", b"").bytes_max(1);
    put(b"1");
    let mut first = txn.scan(range.clone()).map(|pair| pair.unwrap().1[0]);
    assert_eq!(first.next(), Some(b'1'));
    put(b"2");
    txn.delete(b"b").unwrap();
    let second = txn.scan_versioned(range.clone().reverse(true));
    put(b"3");
    assert!(txn.scan(range).map(|pair| pair.unwrap().1[0]).eq(*b"333"));
    assert!(second.map(|it| it.unwrap().value.unwrap()[0]).eq(*b"22"));
    assert!(first.eq(*b"11"));
}

#[test]
fn a_load_that_fails_says_where_to_continue() {
    let (_store, client) = SplitStore::start(Options::default());
    let (client, options) = (client.blocking(), LoadOptions::default().batch_pairs_max(2));
    let mut pairs = ["a", "z", "", "y", "i"].map(|key| (key, "v"));
    assert_eq!(client.bulk_load(options, pairs.into_iter().take(0)), Ok(0));
    let stopped = client.bulk_load(options, pairs).unwrap_err();
    assert!(stopped.written == 2 && matches!(stopped.error, Error::Refused(_)), "{stopped}");
    assert_eq!(client.get(FAMILY, b"i"), Ok(None));
    let alone = client.bulk_load(options.batch_bytes_max(0), pairs.into_iter().skip(1));
    assert_eq!(alone.unwrap_err().written, 1);
    pairs[2].0 = "b";
    assert_eq!(client.bulk_load(options, pairs.into_iter().skip(stopped.written)), Ok(3));
    assert!(client.scan_iter(Scan::default()).flat_map(|pair| pair.unwrap().0).eq(*b"abiyz"));
}

#[test]
fn the_source_of_a_blocking_load_may_block_on_the_same_client() {
    // With one call at a time, each batch is answered while the source waits for its page.
    let (_store, client) = SplitStore::start(Options { calls_max: 1, ..Options::default() });
    let (client, options) = (client.blocking(), LoadOptions::default().batch_pairs_max(2));
    assert_eq!(client.bulk_load(options, (b'a'..=b'z').map(|key| ([key], [key]))), Ok(26));
    let source = client.scan_iter(Scan { bytes_max: 1, ..Scan::default() }).map(Result::unwrap);
    let options = options.family(ColumnFamily::Write).ttl(Duration::from_hours(1));
    assert_eq!(client.bulk_load(options, source), Ok(26));
    assert!(matches!(client.time_to_live(ColumnFamily::Write, b"z"), Ok(Remaining::For(_))));
}
