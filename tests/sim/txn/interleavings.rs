//! What may come between two steps of a transaction, each on one store.

use crate::support::client::{Client, begin, connect, read};
use crate::support::prewrites::put;
use crate::support::single_store::{PATIENCE, SHORT, SLOW_DISK, alone, alone_with};
use crate::support::store::limits;
use pinion_capnp::Context;
use pinion_capnp::txn::{GetKeys, Header, InRegion, ResolveLocks, ScanKeys};
use pinion_client::{At, Changes, Error, Options, Refusal, Timestamp, TxnRefusal, Zone};
use pinion_runtime::{now, sleep};
use pinion_shard::ShardLimits;
use pinion_txn::command::{AtomicWrite, BatchRollback, Commit, CommitPath, Prewrite, Prewritten};
use pinion_txn::{Condition, Key};
use std::time::Duration;

const DAY_MS: u64 = 86_400_000;

#[test]
fn a_condition_with_a_timestamp_from_the_future_is_refused() {
    alone(async |there| {
        let mutations = vec![put(b"key", Some(Condition::UnchangedSince(Timestamp::MAX)))];
        let answer = there.ask(AtomicWrite { observed_ts: Timestamp::ZERO, mutations }).await;
        assert!(matches!(answer, Ok(Err(TxnRefusal::FromFuture(_)))), "{answer:?}");
        assert_eq!(read(&there.client, b"key").await, None);
    });
}

#[test]
fn an_unread_snapshot_does_not_show_what_its_client_commits_later() {
    alone(async |there| {
        let transaction = begin(&there.client).await;
        transaction.put(b"in a transaction", b"").unwrap();
        sleep(SHORT).await;
        let snapshot = there.client.snapshot(At::Now).await.unwrap();
        // The transaction goes first, because it would follow its client's atomic write anyway.
        transaction.commit().await.unwrap();
        there.client.atomic_write(Changes::default().put(b"alone", b"")).await.unwrap();
        assert_eq!(snapshot.get(b"alone").await.unwrap(), None);
        assert_eq!(snapshot.get(b"in a transaction").await.unwrap(), None);
    });
}

#[test]
fn scans_that_wait_for_a_lock_leave_space_for_the_call_that_ends_it() {
    alone(async |there| {
        let start_ts = there.lock(&[b"key"]).await.unwrap();
        let read_ts = there.client.timestamp().await.unwrap();
        // Falling sizes take the last byte of any bound. A connection runs few large scans at once.
        let sizes = std::iter::repeat_n(22, 64).chain((0..22).rev()).chain([0; 64]);
        for bits in sizes {
            let command = ScanKeys {
                read_ts,
                bytes_max: 1 << bits,
                limit: 10,
                start: Vec::new(),
                end: Vec::new(),
                is_reverse: false,
                keys_only: false,
            };
            let header = Header { lock_wait: Duration::from_hours(1), ..Header::default() };
            let connection = there.cluster.client(0).await;
            pinion_runtime::spawn(async move {
                drop(connection.ask_txn(&InRegion { header, command }).await);
            });
        }
        sleep(SHORT).await;
        let rollback = BatchRollback { start_ts, keys: vec![Key::new(b"key")] };
        assert_eq!(there.ask(rollback).await, Ok(Ok(())));
    });
}

#[test]
fn the_locks_of_all_regions_of_a_core_share_one_bound() {
    alone(async |there| {
        there.client.split_in(Zone::Transactional, &[b"m".to_vec()]).await.unwrap();
        sleep(PATIENCE).await;
        // One transaction alone would be refused earlier.
        let first = there.client.timestamp().await.unwrap();
        let transactions = [first, there.client.timestamp().await.unwrap()];
        // Each lock takes 4 KiB, so 32 take 1/256 of the bound.
        let prewrite = |call: usize, keys: usize| Prewrite {
            start_ts: transactions[call / 2 % 2],
            read_ts: None,
            observed_ts: Timestamp::ZERO,
            primary: Key::new(&[b'p'; 4096]),
            ttl_ms: DAY_MS,
            mutations: (0..keys)
                .map(|key| put(format!("{}{call}-{key}", ["a", "z"][call % 2]).as_bytes(), None))
                .collect(),
            path: CommitPath::TwoPhase,
        };
        let refused = there.ask(prewrite(0, 1025)).await.unwrap_err();
        assert!(refused.to_string().contains("the primary key's bytes"), "{refused}");
        let mut call = 0;
        while there.ask(prewrite(call, 32)).await.unwrap().is_ok() {
            call += 1;
            assert!(call < 256);
        }
        assert!(matches!(there.ask(prewrite(call + 1, 1)).await, Ok(Err(TxnRefusal::Locked(_)))));
        there.client.atomic_write(Changes::default().put(b"needs no lock", b"")).await.unwrap();
    });
}

#[test]
fn a_cleanup_is_deferred_until_somebody_needs_its_key() {
    alone(async |there| {
        let region =
            there.store.shards()[0].router().find(Key::new(b"key").stored()).unwrap().region.id;
        let start_ts = there.lock(&[b"key"]).await.unwrap();
        let commit_ts = Some(there.client.timestamp().await.unwrap());
        let context = Some(Box::new(Context { region, ..Context::default() }));
        let header = Header { context, ..Header::default() };
        let call = InRegion { header, command: ResolveLocks { start_ts, commit_ts } };
        let begun = now();
        let cleanup = async {
            there.connection.ask_txn(&call).await.unwrap().unwrap();
            begun.elapsed().as_millis()
        };
        let reader = async {
            // A write to another region of the core does not take the cleanup along.
            let other = async {
                sleep(Duration::from_millis(1)).await;
                there
                    .client
                    .put(pinion_types::ColumnFamily::Default, b"raw", b"", None)
                    .await
                    .unwrap();
            };
            futures_util::join!(other, sleep(Duration::from_millis(5)));
            read(&there.client, b"key").await
        };
        let (cleaned_ms, value) = futures_util::join!(cleanup, reader);
        assert!(value.is_some());
        assert!((5..12).contains(&cleaned_ms), "after {cleaned_ms} ms");
    });
}

#[test]
fn a_write_whose_caller_is_gone_is_still_in_the_way_of_others() {
    alone(async |there| {
        there.store.host.set_io_latency(SLOW_DISK);
        // Each says that it was the first.
        let write = |mark: &[u8], timeout| InRegion {
            header: Header { timeout: Some(timeout), ..Header::default() },
            command: AtomicWrite {
                observed_ts: Timestamp::ZERO,
                mutations: vec![put(b"key", Some(Condition::Absent)), put(mark, None)],
            },
        };
        let given_up = there.connection.ask_txn(&write(b"one", SHORT)).await;
        assert!(given_up.is_err(), "{given_up:?}");
        let second = there.connection.ask_txn(&write(b"two", PATIENCE)).await.unwrap();
        assert_eq!(second, Err(TxnRefusal::ConditionFailed(b"key".to_vec())));
        assert!(read(&there.client, b"one").await.is_some());
        assert_eq!(read(&there.client, b"two").await, None);
    });
}

#[test]
fn who_waits_for_a_lock_is_in_nobodys_way() {
    alone(async |there| {
        there.lock(&[b"locked"]).await.unwrap();
        let waits = there.lock(&[b"free", b"locked"]);
        let goes_on = async {
            sleep(SHORT).await;
            let begun = now();
            there.client.atomic_write(Changes::default().put(b"free", b"1")).await.unwrap();
            assert!(begun.elapsed() < PATIENCE / 2, "it took {:?}", begun.elapsed());
        };
        let (refused, ()) = futures_util::join!(waits, goes_on);
        assert!(matches!(refused, Err(TxnRefusal::Locked(_))), "{refused:?}");
    });
}

#[test]
fn a_later_commit_is_above_a_read_of_the_newest_version() {
    alone(async |there| {
        // If a write comes late, its commit is above the read by itself.
        for number in 0..20 {
            let key = &[number];
            let start_ts = there.client.timestamp().await.unwrap();
            let observed_ts = there.client.timestamp().await.unwrap();
            // The reader has seen what was committed then, so the key has no value even then.
            let header = Header { observed_ts, ..Header::default() };
            let command = GetKeys { keys: vec![Key::new(key)], read_ts: None };
            let found = there.connection.ask_txn(&InRegion { header, command }).await;
            assert_eq!(found.unwrap().unwrap()[0].value, None);
            let write = Prewrite {
                start_ts,
                read_ts: Some(start_ts),
                observed_ts: Timestamp::ZERO,
                primary: Key::new(key),
                ttl_ms: 60_000,
                mutations: vec![put(key, None)],
                path: CommitPath::OnePhase,
            };
            let written = there.ask(write).await.unwrap().unwrap();
            assert!(
                matches!(written, Prewritten::Committed(commit_ts) if commit_ts > observed_ts),
                "{written:?} after a read at {observed_ts}"
            );
        }
    });
}

#[test]
fn nobody_is_believed_who_names_a_timestamp_of_tomorrow() {
    alone(async |there| {
        let tomorrow = there.client.timestamp().await.unwrap().plus_ms(DAY_MS);
        let header = Header { issued_ts: tomorrow, ..Header::default() };
        let command = GetKeys { keys: vec![Key::new(b"key")], read_ts: Some(tomorrow) };
        let refused = there.connection.ask_txn(&InRegion { header, command }).await.unwrap();
        assert!(matches!(refused, Err(TxnRefusal::FromFuture(_))), "{refused:?}");
    });
}

#[test]
fn a_late_copy_of_a_call_does_not_commit_what_its_client_has_given_up() {
    alone(async |there| {
        let in_the_way = there.lock(&[b"locked"]).await.unwrap();
        let transaction = begin(&there.client).await;
        let start_ts = transaction.start_ts();
        transaction.put(b"free", b"value").unwrap();
        transaction.put(b"locked", b"value").unwrap();
        transaction.commit().await.unwrap_err();
        let rollback = BatchRollback { start_ts: in_the_way, keys: vec![Key::new(b"locked")] };
        there.ask(rollback).await.unwrap().unwrap();
        let copy = Prewrite {
            start_ts,
            read_ts: None,
            observed_ts: Timestamp::ZERO,
            primary: Key::new(b"free"),
            ttl_ms: 60_000,
            mutations: vec![put(b"free", None), put(b"locked", None)],
            path: CommitPath::OnePhase,
        };
        assert_eq!(there.ask(copy).await.unwrap(), Err(TxnRefusal::RolledBack));
    });
}

#[test]
fn a_commit_whose_answers_are_all_lost_is_undetermined() {
    alone(async |there| {
        let simulation = there.cluster.simulation;
        let transaction = begin(&there.client).await;
        transaction.put(b"key", b"value").unwrap();
        simulation.block(&there.store.host, simulation.driver());
        let error = transaction.commit().await.unwrap_err();
        simulation.heal_all();
        assert_eq!(read(&there.client, b"key").await, Some(b"value".to_vec()));
        assert!(error.is_undetermined(), "{error}");
    });
}

#[test]
fn keys_are_deleted_from_the_reserve_of_a_full_disk() {
    alone(async |there| {
        let put = async || there.client.atomic_write(Changes::default().put(b"key", b"")).await;
        put().await.unwrap();
        // These have no value records, so their deletion writes them again.
        let both = Changes::default().put(b"large", &[7; 2500]).put(b"large too", &[7; 2500]);
        there.client.atomic_write(both).await.unwrap();
        let (host, shard) = (&there.store.host, there.store.shards()[0].clone());
        let engine = shard.engine();
        // The log makes its next segments ready meanwhile.
        sleep(Duration::from_secs(1)).await;
        let free = engine.memtable_bytes() as u64 + engine.options().log.segment_bytes / 8 * 7;
        host.set_disk_size(Some(host.disk_used() + free));
        sleep(Duration::from_secs(2)).await;
        assert_eq!(put().await, Err(Error::Refused(Refusal::DiskFull)));
        there
            .client
            .atomic_write(Changes::default().delete(b"large").delete(b"large too"))
            .await
            .unwrap();
        // A small value is deleted without any free space.
        host.set_disk_size(Some(host.disk_used()));
        sleep(Duration::from_secs(1)).await;
        there.client.atomic_write(Changes::default().delete(b"key")).await.unwrap();
        assert_eq!(read(&there.client, b"key").await, None);
    });
}

#[test]
fn what_has_begun_can_end_on_a_full_disk() {
    alone(async |there| {
        let start_ts = there.lock(&[b"key"]).await.unwrap();
        let host = &there.store.host;
        host.set_disk_size(Some(host.disk_used()));
        while there.store.shards()[0].engine().accepts_writes() {
            sleep(SHORT).await;
        }
        let refused = there.client.atomic_write(Changes::default().put(b"other", b"")).await;
        assert_eq!(refused, Err(Error::Refused(Refusal::DiskFull)));
        // For longer than the oracle can go on without a new upper bound.
        let until = now() + Duration::from_secs(10);
        let mut commit_ts = start_ts;
        while now() < until {
            commit_ts = there.client.timestamp().await.unwrap();
            sleep(10 * SHORT).await;
        }
        let commit = Commit { start_ts, commit_ts, keys: vec![Key::new(b"key")] };
        there.ask(commit).await.unwrap().unwrap();
        assert_eq!(read(&there.client, b"key").await.as_deref(), Some(&b"value"[..]));
    });
}

#[test]
fn a_transaction_commits_though_its_region_is_split_meanwhile() {
    alone(async |there| {
        let transaction = begin(&there.client).await;
        for key in [b"a", b"z"] {
            assert_eq!(transaction.get(key).await.unwrap(), None);
            transaction.put(key, b"1").unwrap();
        }
        // By another client, so that this one does not know.
        let addresses = [there.store.address()];
        let other = Client::connect(&addresses, Options::default()).await.unwrap();
        other.split_in(Zone::Transactional, &[b"m".to_vec()]).await.unwrap();
        transaction.commit().await.unwrap();
        assert_eq!(read(&there.client, b"z").await.as_deref(), Some(&b"1"[..]));
    });
}

#[test]
fn a_one_phase_commit_that_goes_on_with_locks_keeps_them_alive() {
    alone(async |there| {
        let transaction = begin(&there.client).await;
        transaction.put(b"a", b"1").unwrap();
        transaction.put(b"z", b"1").unwrap();
        let start_ts = there.lock(&[b"z"]).await.unwrap();
        // By another client, so that this one does not know.
        let other = connect(there.cluster).await;
        other.split_in(Zone::Transactional, &[b"m".to_vec()]).await.unwrap();
        let reader = async {
            // Without heartbeats, the lock of `a` has expired by then.
            sleep(Duration::from_secs(6)).await;
            assert_eq!(read(&other, b"a").await, None);
            let rollback = BatchRollback { start_ts, keys: vec![Key::new(b"z")] };
            there.ask(rollback).await.unwrap().unwrap();
        };
        futures_util::join!(transaction.commit(), reader).0.unwrap();
    });
}

#[test]
fn a_commit_is_above_a_read_that_came_while_it_waited_for_the_disk() {
    alone(async |there| {
        there.write_to_disk(b"key").await;
        let start_ts = there.client.timestamp().await.unwrap();
        let prewrite = Prewrite {
            start_ts,
            read_ts: Some(start_ts),
            observed_ts: Timestamp::ZERO,
            primary: Key::new(b"key"),
            ttl_ms: 60_000,
            mutations: vec![put(b"key", None)],
            path: CommitPath::OnePhase,
        };
        let reader = async {
            sleep(SHORT).await;
            let read_ts = there.client.timestamp().await.unwrap();
            let get = GetKeys { keys: vec![Key::new(b"key")], read_ts: Some(read_ts) };
            (read_ts, there.ask(get).await.unwrap().unwrap().remove(0).value)
        };
        // A region that had to ask the oracle would commit above the reader for that reason.
        let header = Header { issued_ts: start_ts, ..Header::default() };
        let call = InRegion { header, command: prewrite };
        let writer = there.held_by_disk(SLOW_DISK.start, there.connection.ask_txn(&call));
        let (written, (read_ts, value)) = futures_util::join!(writer, reader);
        assert_eq!(value.as_deref(), Some(&b"old"[..]));
        let Ok(Ok(Prewritten::Committed(commit_ts))) = written else { panic!("{written:?}") };
        assert!(commit_ts > read_ts, "committed at {commit_ts}, after a read at {read_ts}");
    });
}

#[test]
fn a_read_is_refused_if_the_gc_safe_point_passes_it_while_it_waits_for_the_disk() {
    let retention = Duration::from_secs(2);
    alone_with(ShardLimits { retention, ..limits() }, async |there| {
        there.write_to_disk(b"key").await;
        let read_ts = there.client.timestamp().await.unwrap();
        let command = GetKeys { keys: vec![Key::new(b"key")], read_ts: Some(read_ts) };
        let call = InRegion { header: Header::default(), command };
        let (wait, begun) = (10 * retention, now());
        let connection = there.connection.with_timeout(2 * wait);
        let reader = async {
            let answer = there.held_by_disk(wait, connection.ask_txn(&call)).await;
            (answer, begun.elapsed())
        };
        // An idle cluster keeps its safe points.
        let others = async {
            while begun.elapsed() < wait {
                sleep(10 * SHORT).await;
                there.client.timestamp().await.unwrap();
            }
        };
        let ((answer, waited), ()) = futures_util::join!(reader, others);
        assert!(waited >= wait, "{answer:?} after {waited:?}");
        assert!(matches!(answer, Ok(Err(TxnRefusal::TooOld(_)))), "{answer:?}");
    });
}

#[test]
fn a_scan_waits_for_a_commit_in_flight_below_it() {
    alone(async |there| {
        there.client.timestamp().await.unwrap();
        let write = there.client.atomic_write(Changes::default().put(b"key", b"new"));
        let scanner = async {
            sleep(SHORT).await;
            let read_ts = there.client.timestamp().await.unwrap();
            let scan = ScanKeys {
                read_ts,
                bytes_max: 1000,
                limit: 10,
                start: b"k".to_vec(),
                end: Vec::new(),
                is_reverse: false,
                keys_only: false,
            };
            (read_ts, there.ask(scan).await.unwrap().unwrap())
        };
        let writer = there.held_by_disk(SLOW_DISK.start, write);
        let (commit_ts, (read_ts, page)) = futures_util::join!(writer, scanner);
        assert!(commit_ts.unwrap() <= read_ts);
        assert_eq!(page.pairs().len(), 1);
    });
}
