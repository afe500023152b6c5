//! Clients that read their large answers late are slowed. Those that never read are closed. Neither
//! costs more than a bounded amount of memory.

use super::calls::{Failure, LARGE_BYTES, batch_key};
use super::{
    BoundsBed, Connection, FAMILY, GATEWAY, HEALTHY, MS, POOL_BYTES, ReadKind, SECOND, Target,
    Valve, valve, with_bed,
};
use futures_util::future::{Either, join_all, select};
use futures_util::join;
use pinion_capnp::Limits;
use pinion_client::{WatchFrom, WatchRange};
use pinion_runtime::time::timeout;
use pinion_runtime::{now, sleep};
use pinion_sim as allocator;
use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

/// The memory that all stores together may add: the pools of the gateway and of one leader.
const GROWTH_BYTES_MAX: usize = 2 * POOL_BYTES;

/// Connections, and the calls that each sends at once.
#[derive(Clone, Copy)]
pub(super) struct Crowd {
    pub(super) connections: usize,
    pub(super) calls: usize,
}

/// Even one answer for each connection exceeds the pool.
const WIDE: Crowd = Crowd { connections: 40, calls: 3 };
/// The answers of one connection exceed the pool.
const DEEP: Crowd = Crowd { connections: 3, calls: 40 };
const _: () = assert!(WIDE.connections * LARGE_BYTES > POOL_BYTES);
const _: () = assert!(DEEP.calls * LARGE_BYTES > POOL_BYTES);

macro_rules! for_each_read {
    ($($name:ident: $kind:ident,)*) => {$(
        mod $name {
            #[test]
            fn late_readers_get_all_answers_within_bounded_memory() {
                super::read_late(super::ReadKind::$kind);
            }

            #[test]
            fn clients_that_never_read_are_closed_and_hold_up_no_other() {
                super::never_read(super::ReadKind::$kind);
            }
        }
    )*};
}

for_each_read! {
    get: Get,
    batch_get: BatchGet,
    batch_get_of_two_regions: BatchGetOfTwoRegions,
    mixed_batch: MixedBatch,
    scan: Scan,
    failed_swap: FailedSwap,
    txn_kv_get: TxnKvGet,
    txn_get: TxnGet,
    txn_scan: TxnScan,
    get_in_transaction: GetInTransaction,
    scan_in_transaction: ScanInTransaction,
    watch_next: WatchNext,
}

fn read_late(kind: ReadKind) {
    with_bed(async |bed| {
        for crowd in [WIDE, DEEP] {
            let call =
                async |connection: &Connection, _| bed.call(connection, kind, Target::LARGE).await;
            answer_late_readers(bed, crowd, 3 * SECOND, call).await;
        }
    });
}

#[test]
fn a_client_that_reads_after_25_seconds_is_not_cut_off() {
    with_bed(async |bed| {
        let get = async |connection: &Connection, _| {
            bed.call(&connection.with_timeout(60 * SECOND), ReadKind::Get, Target::LARGE).await
        };
        answer_late_readers(bed, DEEP, 25 * SECOND, get).await;
    });
}

/// A leader that is asked again for a large answer must not write again.
#[test]
fn the_puts_of_batches_with_large_answers_are_done_once() {
    with_bed(async |bed| {
        let first = bed.batches.get();
        let last_key = batch_key(HEALTHY, u32::MAX);
        let range = WatchRange::raw(&batch_key(HEALTHY, first), &[HEALTHY.also_read]);
        let mut watcher = bed.client.watch(&range, WatchFrom::Now).await.unwrap();
        let batch = async |connection: &Connection, _| {
            bed.call(connection, ReadKind::MixedBatch, Target::LARGE).await
        };
        answer_late_readers(bed, WIDE, 3 * SECOND, batch).await;
        bed.client.put(FAMILY, &last_key, b"", None).await.unwrap();
        let mut written = BTreeSet::new();
        while !written.remove(&last_key) {
            for event in watcher.next().await.unwrap().events {
                assert!(written.insert(event.key.clone()), "{event:?} was done twice");
            }
        }
        let expected = (first..bed.batches.get()).map(|number| batch_key(HEALTHY, number));
        assert_eq!(written, expected.collect());
    });
}

/// The answer has the previous value. A swap that ran twice would find its own value, and fail.
#[test]
fn swaps_of_large_values_are_done_once() {
    with_bed(async |bed| {
        let old = vec![7; 40 << 10];
        let key = |number: usize| [&[HEALTHY.written][..], &number.to_be_bytes()].concat();
        for number in 0..WIDE.connections * WIDE.calls {
            bed.client.put(FAMILY, &key(number), &old, None).await.unwrap();
        }
        let swap = async |connection: &Connection, number| {
            let key = key(number);
            let swap = connection.compare_and_swap(FAMILY, &key, Some(&old), b"new", None);
            let (is_swapped, previous) = swap.await.map_err(|error| error.to_string())?;
            assert!(is_swapped && previous.is_some_and(|it| it == old), "swap {number}");
            Ok(())
        };
        // The log keeps the expected values, so the stores grow by more than their connections.
        send_and_read_late(&bed.connect_many(WIDE.connections).await, WIDE, 3 * SECOND, swap).await;
    });
}

pub(super) async fn answer_late_readers(
    bed: &BoundsBed<'_>,
    crowd: Crowd,
    delay: Duration,
    call: impl AsyncFn(&Connection, usize) -> Result<(), Failure>,
) {
    let connections = bed.connect_many(crowd.connections).await;
    allocator::begin_peak();
    send_and_read_late(&connections, crowd, delay, call).await;
    check_memory();
}

/// Sends all calls, each with its number, and reads nothing for `delay`. All must succeed.
pub(super) async fn send_and_read_late(
    connections: &[(Connection, Valve)],
    crowd: Crowd,
    delay: Duration,
    call: impl AsyncFn(&Connection, usize) -> Result<(), Failure>,
) {
    valve::close_all(connections);
    let numbers = 0..crowd.connections * crowd.calls;
    let calls = join_all(numbers.map(|it| call(&connections[it / crowd.calls].0, it)));
    let open = async {
        sleep(delay).await;
        valve::open_all(connections);
    };
    let (outcomes, ()) = join!(timeout(delay + 60 * SECOND, calls), open);
    let outcomes = outcomes.expect("all calls end");
    let failures: Vec<_> = outcomes.into_iter().filter_map(Result::err).collect();
    let closed = connections.iter().filter(|(connection, _)| connection.is_closed()).count();
    assert!(
        failures.is_empty() && closed == 0,
        "{} calls failed, and {closed} connections were closed: {:?}",
        failures.len(),
        failures.first()
    );
}

fn check_memory() {
    let growth = allocator::peak_bytes();
    println!("the stores grew by {} KiB", growth >> 10);
    assert!(growth <= GROWTH_BYTES_MAX, "the stores grew by {} KiB", growth >> 10);
}

fn never_read(kind: ReadKind) {
    const CROWD: Crowd = Crowd { connections: 12, calls: 16 };
    with_bed(async |bed| {
        let (other, _) = bed.connect().await;
        let connections = bed.connect_many(CROWD.connections).await;
        valve::close_all(&connections);
        allocator::begin_peak();
        let of_connection = connections.iter().map(|(connection, _)| {
            join_all((0..CROWD.calls).map(|_| bed.call(connection, kind, Target::LARGE)))
        });
        let observe = pin!(observe_clients_that_never_read(bed, &other));
        let ended = select(join_all(of_connection), observe).await;
        assert!(matches!(ended, Either::Right(_)), "calls have ended without being read");
        check_memory();
    });
}

async fn observe_clients_that_never_read(bed: &BoundsBed<'_>, other: &Connection) {
    let begun = now();
    let write_timeout = Limits::default().write_timeout;
    let simulation = bed.cluster.simulation;
    let connections = || simulation.sockets(bed.host(GATEWAY), simulation.driver());
    // By then the gateway has closed the connections that earlier clients have left.
    sleep(10 * MS).await;
    let open = connections();
    for at in [SECOND, write_timeout / 2, write_timeout * 14 / 15] {
        sleep(at.saturating_sub(begun.elapsed())).await;
        let small = ReadKind::ALL.map(|kind| (kind, Target::SMALL));
        for (kind, target) in small.into_iter().chain([(ReadKind::Get, Target::LARGE)]) {
            let outcome = timeout(250 * MS, bed.call(other, kind, target)).await;
            assert_eq!(outcome, Some(Ok(())), "{kind:?} of a {:?} value at {at:?}", target.size);
        }
        assert!(connections() >= open, "a connection was closed within {at:?}");
    }
    // A connection whose calls wait for memory has nothing to write, so its time has not begun.
    while connections() >= open {
        assert!(begun.elapsed() < write_timeout * 3 / 2, "no connection was closed");
        sleep(SECOND).await;
    }
}
