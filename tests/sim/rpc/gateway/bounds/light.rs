//! The calls of a light connection do not travel behind the large messages of another one.
//!
//! The simulated network limits each connection to one socket buffer for each delay. So a message
//! is slow exactly if it shares its connection between the stores with large ones.

use super::{
    BoundsBed, Connection, FAMILY, GATEWAY, HEALTHY, LEADER, MS, ReadKind, SECOND, Target, with_bed,
};
use futures_util::future::{join_all, select};
use futures_util::join;
use pinion_capnp::txn::server_txn::Single;
use pinion_capnp::watch::Next;
use pinion_client::{LeaseId, WatchFrom, WatchRange};
use pinion_runtime::{now, random_u64, sleep};
use pinion_txn::lease::{LeaseAction, LeaseCall};
use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

/// The delay between the gateway and the leader. A large value takes eight times as long.
const DELAY: Duration = Duration::from_millis(5);
/// How much longer a light call may take beside the others: less than half of a large value.
const SLACK: Duration = Duration::from_millis(15);
/// How often each light call is timed. The slowest counts.
const SAMPLES: u32 = 8;

#[derive(Clone, Copy, Debug)]
enum LightCall {
    Get,
    Put,
    KeepAlive,
    Watch,
}

#[test]
fn light_calls_pass_the_scans_of_another_connection() {
    beside(async |bed, heavy| bed.call(heavy, ReadKind::Scan, Target::LARGE).await.unwrap());
}

#[test]
fn light_calls_pass_the_transactional_scans_of_another_connection() {
    beside(async |bed, heavy| bed.call(heavy, ReadKind::TxnScan, Target::LARGE).await.unwrap());
}

#[test]
fn light_calls_pass_the_large_gets_of_another_connection() {
    beside(async |bed, heavy| bed.call(heavy, ReadKind::Get, Target::LARGE).await.unwrap());
}

#[test]
fn light_calls_pass_the_large_puts_of_another_connection() {
    let value = vec![7; 1 << 20];
    beside(async |_, heavy| heavy.put(FAMILY, &[HEALTHY.written, 1], &value, None).await.unwrap());
}

/// Times the light calls alone, and while another connection has one or several heavy calls.
fn beside(heavy_call: impl AsyncFn(&BoundsBed<'_>, &Connection) + Sync) {
    with_bed(async |bed| {
        let (light, _) = bed.connect().await;
        let (heavy, _) = bed.connect().await;
        let lease = bed.client.grant_lease(600 * SECOND).await.unwrap();
        let simulation = bed.cluster.simulation;
        for (from, to) in [(GATEWAY, LEADER), (LEADER, GATEWAY)] {
            simulation.set_network_delay(bed.host(from), bed.host(to), DELAY..DELAY + DELAY / 100);
        }
        // The gateway may have to open connections first.
        slowest_times(bed, &light, lease).await;
        let alone = slowest_times(bed, &light, lease).await;
        for in_flight in [1, 4] {
            let done = Cell::new(0);
            let repeat = async |_| loop {
                heavy_call(bed, &heavy).await;
                done.update(|done| done + 1);
            };
            let measure = pin!(async {
                sleep(200 * MS).await;
                let done_before = done.get();
                let loaded = slowest_times(bed, &light, lease).await;
                assert!(done.get() > done_before, "the heavy connection gets nothing done");
                let is_delayed =
                    |(alone, loaded): (&(_, Duration), &(_, Duration))| loaded.1 > alone.1 + SLACK;
                assert!(
                    !alone.iter().zip(&loaded).any(is_delayed),
                    "{loaded:?} beside {in_flight} calls in flight, and {alone:?} alone"
                );
            });
            select(join_all((0..in_flight).map(repeat)), measure).await;
        }
    });
}

async fn slowest_times(
    bed: &BoundsBed<'_>,
    connection: &Connection,
    lease: LeaseId,
) -> Vec<(LightCall, Duration)> {
    let mut times = Vec::new();
    for light in [LightCall::Get, LightCall::Put, LightCall::KeepAlive, LightCall::Watch] {
        let mut slowest = Duration::ZERO;
        for sample in 0..SAMPLES {
            // Each sample meets another part of a large message.
            sleep(sample * MS).await;
            slowest = slowest.max(time(bed, connection, light, lease).await);
        }
        times.push((light, slowest));
    }
    times
}

async fn time(
    bed: &BoundsBed<'_>,
    connection: &Connection,
    light: LightCall,
    lease: LeaseId,
) -> Duration {
    let begun = now();
    match light {
        LightCall::Get => bed.call(connection, ReadKind::Get, Target::SMALL).await.unwrap(),
        LightCall::Put => bed.call(connection, ReadKind::Put, Target::SMALL).await.unwrap(),
        LightCall::KeepAlive => {
            let call =
                LeaseCall { action: LeaseAction::KeepAlive(vec![lease]), user: String::new() };
            connection.host().await.unwrap().call(Single::Lease(call)).await.unwrap().unwrap();
        }
        LightCall::Watch => return time_of_event(bed, connection).await,
    }
    begun.elapsed()
}

/// The time from a write at the leader until a waiting watch has its event.
async fn time_of_event(bed: &BoundsBed<'_>, connection: &Connection) -> Duration {
    let key = [HEALTHY.read, b'e'];
    let next = async |from| {
        let next = Next::new(WatchRange::raw_key(&key), from);
        connection.ask_watch(&next).await.unwrap().unwrap()
    };
    let mut batch = next(WatchFrom::Now).await;
    let watch = async {
        while batch.events.is_empty() {
            batch = next(WatchFrom::Position(batch.position.clone())).await;
        }
        now()
    };
    let write = async {
        // The watch waits by then. The random part lets the event meet any part of a message.
        sleep(10 * DELAY + Duration::from_millis(random_u64() % 50)).await;
        let begun = now();
        bed.client.put(FAMILY, &key, b"", None).await.unwrap();
        begun
    };
    let (seen, written) = join!(watch, write);
    seen.since(written)
}
