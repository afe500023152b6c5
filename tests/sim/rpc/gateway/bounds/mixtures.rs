//! Calls that need a healthy and a stuck region, callers that leave, and answers of other shapes.

use super::calls::{LARGE_BYTES, batch_key};
use super::slow_readers::{Crowd, answer_late_readers};
use super::{
    BoundsBed, Connection, FAMILY, FAULTY, GATEWAY, HEALTHY, MS, ON_FAULTY_STORE, ReadKind, SECOND,
    Size, Target, valve, with_bed,
};
use futures_util::future::{Either, join_all, select};
use futures_util::join;
use pinion_capnp::txn::ScanKeys;
use pinion_capnp::txn::server_txn::{Begin, Reply, Single, Source, Step};
use pinion_capnp::watch::{EventKind, Next};
use pinion_client::{Changes, OperationResult, Scan, Timestamp, WatchFrom, WatchRange};
use pinion_runtime::sleep;
use pinion_runtime::time::timeout;
use pinion_shard::testing;
use std::pin::pin;

const FAULTY_KEY: [u8; 2] = [ON_FAULTY_STORE.read, Size::Small as u8];

fn scan_keys(start: &[u8], end: &[u8], limit: usize) -> ScanKeys {
    let (start, end) = (start.to_vec(), end.to_vec());
    ScanKeys {
        start,
        end,
        read_ts: Timestamp::ZERO,
        limit,
        bytes_max: 0,
        is_reverse: false,
        keys_only: false,
    }
}

/// Reads a value of the healthy region again and again, and fails if that ever takes long.
async fn read_promptly(bed: &BoundsBed<'_>, connection: &Connection, key: &[u8], value: &[u8]) {
    sleep(100 * MS).await;
    for round in 0..12 {
        // The first calls learn that the store is stuck.
        let time_max = if round == 0 { 1500 * MS } else { 500 * MS };
        let found = timeout(time_max, connection.get(FAMILY, key)).await;
        assert!(found.is_some_and(|it| it.unwrap().unwrap() == value), "round {round}");
        sleep(500 * MS).await;
    }
    assert_eq!(testing::answer_bytes_forwarded(&bed.core(GATEWAY)), 0);
}

#[test]
fn a_batch_brings_the_values_of_its_healthy_regions_and_holds_up_no_other_read() {
    for (bytes, deadline) in
        [(LARGE_BYTES, None), (LARGE_BYTES, Some(9 * SECOND)), (12 << 10, None)]
    {
        with_bed(async |bed| {
            let (key, value) = (vec![HEALTHY.read, 9], vec![7; bytes]);
            bed.client.put(FAMILY, &key, &value, None).await.unwrap();
            let (connection, _) = bed.connect().await;
            let batches = deadline.map_or(connection.clone(), |it| connection.with_timeout(it));
            bed.host(FAULTY).pause();
            let keys = [key.clone(), FAULTY_KEY.to_vec()];
            let batches = join_all((0..100).map(|_| batches.batch_get(FAMILY, &keys)));
            let (batches, ()) = join!(batches, read_promptly(bed, &connection, &key, &value));
            for results in batches {
                let results = results.unwrap();
                assert!(
                    results.at(0) == OperationResult::Value(&value),
                    "{:?}",
                    results.first_error()
                );
                assert!(matches!(results.at(1), OperationResult::Error(_)));
            }
        });
    }
}

#[test]
fn a_large_page_ends_before_a_stuck_region() {
    with_bed(async |bed| {
        let (key, value) = (vec![HEALTHY.written, 9], vec![7; LARGE_BYTES]);
        bed.client.put(FAMILY, &key, &value, None).await.unwrap();
        bed.client.atomic_write(Changes::default().put(&key, &value)).await.unwrap();
        let (connection, _) = bed.connect().await;
        let host = connection.host().await.unwrap();
        bed.host(FAULTY).pause();
        let raw = async |_| {
            let scan = Scan { start: key.clone(), limit: 10, ..Scan::default() };
            let page = connection.scan(scan).await.unwrap();
            (page.pairs.len(), page.resume)
        };
        let transactional = async |_| {
            let scan = Single::Scan(scan_keys(&key, b"", 10), Source::default());
            let Reply::Page(page, _) = host.call(scan).await.unwrap().unwrap() else { panic!() };
            (page.pairs.len(), page.resume)
        };
        let pages =
            async { join!(join_all((0..50).map(raw)), join_all((0..50).map(transactional))) };
        let (raw, transactional) = timeout(4 * SECOND, pages).await.expect("they wait once");
        for page in raw.into_iter().chain(transactional) {
            assert_eq!(page, (1, Some(vec![ON_FAULTY_STORE.read])));
        }
    });
}

#[test]
fn a_write_that_waits_for_space_is_not_done_after_its_caller_has_left() {
    with_bed(async |bed| {
        let hoarders = bed.connect_many(30).await;
        let (leaving, _) = bed.connect().await;
        valve::close_all(&hoarders);
        let hoard = hoarders.iter().map(|(it, _)| bed.call(it, ReadKind::Get, Target::LARGE));
        let written = batch_key(HEALTHY, bed.batches.get());
        let leave = async {
            sleep(SECOND).await;
            let batch =
                timeout(SECOND, bed.call(&leaving, ReadKind::MixedBatch, Target::LARGE)).await;
            assert_eq!(batch, None, "it waits for room");
            drop(leaving);
            sleep(SECOND).await;
            valve::open_all(&hoarders);
            sleep(SECOND).await;
        };
        let (hoarded, ()) = join!(join_all(hoard), leave);
        assert!(hoarded.iter().all(Result::is_ok));
        assert_eq!(bed.client.get(FAMILY, &written).await, Ok(None));
    });
}

/// As in memcached's pull request 1016.
#[test]
fn deep_pipelines_of_medium_values_are_slowed_and_not_closed() {
    with_bed(async |bed| {
        for bytes in [6 << 10, 24 << 10] {
            let (key, value) = ([HEALTHY.read, 9], vec![7; bytes]);
            bed.client.put(FAMILY, &key, &value, None).await.unwrap();
            let get = async |connection: &Connection, _| {
                let found = connection.get(FAMILY, &key).await.map_err(|it| it.to_string())?;
                assert!(found.is_some_and(|found| found == value));
                Ok(())
            };
            answer_late_readers(bed, Crowd { connections: 3, calls: 300 }, 3 * SECOND, get).await;
        }
    });
}

#[test]
fn consumers_of_large_values_that_read_late_get_one_each() {
    const CROWD: Crowd = Crowd { connections: 32, calls: 1 };
    with_bed(async |bed| {
        let key = |number: usize| vec![HEALTHY.written, 9, u8::try_from(number).unwrap()];
        let value = vec![7; LARGE_BYTES];
        for number in 0..CROWD.connections {
            bed.client.atomic_write(Changes::default().put(&key(number), &value)).await.unwrap();
        }
        let take = async |connection: &Connection, number| {
            let host = connection.host().await.unwrap();
            let transaction = host.begin(Begin::within(60 * SECOND)).unwrap();
            let step = Step::LockFree(scan_keys(&key(number), &key(number + 1), 1));
            let mut reply = transaction.call(&step).await.unwrap().map_err(|it| it.to_string())?;
            if let Reply::Started(_, read) = reply {
                reply = *read;
            }
            let Reply::Page(page, _) = reply else { panic!("{reply:?}") };
            assert!(page.pairs.len() == 1 && page.pairs[0].value == value);
            Ok(())
        };
        let connections = bed.connect_many(CROWD.connections).await;
        let read_late =
            super::slow_readers::send_and_read_late(&connections, CROWD, 3 * SECOND, take);
        let held = pin!(async {
            sleep(2 * SECOND).await;
            let bytes = testing::answer_bytes_forwarded(&bed.core(GATEWAY));
            assert!((1..super::POOL_BYTES).contains(&bytes), "{bytes} bytes of room are taken");
            std::future::pending::<()>().await;
        });
        assert!(matches!(select(pin!(read_late), held).await, Either::Left(_)));
    });
}

/// As in etcd's issue 9988.
#[test]
fn a_watch_of_several_leaders_gets_each_large_event_once_while_space_is_short() {
    with_bed(async |bed| {
        let (watching, _) = bed.connect().await;
        let (heavy, _) = bed.connect().await;
        let next = async |from| {
            let next = Next::new(WatchRange::raw(b"a", b"g"), from);
            watching.ask_watch(&next).await.unwrap().unwrap()
        };
        let mut position = next(WatchFrom::Now).await.position;
        let mut expected = Vec::new();
        for letter in b'a'..=b'f' {
            for number in 0..4 {
                let bytes = if letter == b'a' || number == 2 { 10 } else { LARGE_BYTES };
                bed.client.put(FAMILY, &[letter, 9], &vec![number; bytes], None).await.unwrap();
                expected.push((letter, number));
            }
        }
        let watch = pin!(async {
            let mut seen = Vec::new();
            while seen.len() < expected.len() {
                let batch = next(WatchFrom::Position(position)).await;
                position = batch.position;
                for event in batch.events {
                    let EventKind::Put(value) = event.kind else { panic!("{event:?}") };
                    seen.push((event.key[0], value[0]));
                }
            }
            seen.sort_by_key(|(letter, _)| *letter);
            assert_eq!(seen, expected);
        });
        let load = async |_| loop {
            bed.call(&heavy, ReadKind::Get, Target::LARGE).await.unwrap();
        };
        let ended = timeout(20 * SECOND, select(watch, join_all((0..20).map(load)))).await;
        assert!(ended.is_some(), "the watch has not got all events");
    });
}
