//! Calls that wait for a store hold nothing that calls for other stores need.

use super::calls::{Failure, LARGE_BYTES};
use super::{
    BoundsBed, Connection, FAULTY, HEALTHY, MS, ON_FAULTY_STORE, ReadKind, SECOND, Size, Target,
    with_bed,
};
use crate::support::store::limits;
use futures_util::future::{Either, join_all, select};
use pinion_runtime::time::timeout;
use pinion_runtime::{now, sleep};
use pinion_shard::{Measured, Shard};
use std::pin::pin;
use std::time::Duration;

/// The calls that wait on each connection.
const STUCK_CALLS: usize = 200;
/// Longer than the calls for healthy regions take together.
const STUCK_TIMEOUT: Duration = Duration::from_mins(1);
/// A call that nothing holds up takes a few milliseconds.
const HEALTHY_TIME_MAX: Duration = Duration::from_millis(200);
/// Answers that a leader has begun to send keep their memory for about a second.
const AFTER_BROKEN_STREAM_TIME_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaderFault {
    Paused,
    CutOff,
    /// The store is paused while it sends large answers.
    PausedInStream,
}

macro_rules! for_each_stuck_call {
    ($($name:ident: $kind:ident,)*) => {$(
        mod $name {
            use super::{LeaderFault, ReadKind, crowd_of_stuck_calls, stuck_calls};

            #[test]
            fn calls_for_a_paused_store_hold_up_no_other() {
                stuck_calls(ReadKind::$kind, LeaderFault::Paused);
            }

            #[test]
            fn calls_for_a_store_that_is_cut_off_hold_up_no_other() {
                stuck_calls(ReadKind::$kind, LeaderFault::CutOff);
            }

            #[test]
            fn a_store_that_stops_within_its_answers_delays_only_large_reads_and_briefly() {
                stuck_calls(ReadKind::$kind, LeaderFault::PausedInStream);
            }

            #[test]
            fn more_stuck_calls_than_a_core_admits_hold_up_no_other() {
                crowd_of_stuck_calls(ReadKind::$kind);
            }
        }
    )*};
}

for_each_stuck_call! {
    get: Get,
    scan: Scan,
    batch_get: BatchGetOfTwoRegions,
    mixed_batch: MixedBatch,
    txn_get: TxnGet,
}

fn stuck_calls(kind: ReadKind, fault: LeaderFault) {
    let sizes = [Size::Small, Size::Large].into_iter();
    for size in sizes.filter(|size| *size == Size::Large || fault != LeaderFault::PausedInStream) {
        with_bed(async |bed| {
            let (same, _) = bed.connect().await;
            let (other, _) = bed.connect().await;
            let mut stuck = pin!(send_stuck(bed, &same, kind, size));
            if fault != LeaderFault::PausedInStream {
                begin(bed, fault).await;
            }
            let meanwhile = pin!(async {
                if fault == LeaderFault::PausedInStream {
                    begin(bed, fault).await;
                }
                call_healthy_regions(bed, [&same, &other], fault).await;
            });
            if let Either::Left((outcomes, _)) = select(&mut stuck, meanwhile).await {
                panic!("the calls have not waited: {:?}", outcomes.last());
            }
            // The large answers would only make the test slow.
            if size == Size::Small {
                bed.host(FAULTY).resume();
                bed.cluster.simulation.heal_all();
                for failure in stuck.await.into_iter().filter_map(Result::err) {
                    let is_unknown =
                        kind == ReadKind::MixedBatch && failure.contains("Undetermined");
                    assert!(is_unknown, "a call that waited has failed: {failure}");
                }
            }
        });
    }
}

/// Some of these calls may be refused, but none for another store.
fn crowd_of_stuck_calls(kind: ReadKind) {
    with_bed(async |bed| {
        let count = limits().admission.calls_max * 3 / 2 / STUCK_CALLS;
        let crowd = bed.connect_many(count).await;
        let (other, _) = bed.connect().await;
        begin(bed, LeaderFault::Paused).await;
        let stuck = join_all(crowd.iter().map(|it| send_stuck(bed, &it.0, kind, Size::Small)));
        let meanwhile = pin!(call_healthy_regions(bed, [&crowd[0].0, &other], LeaderFault::Paused));
        let ended = select(stuck, meanwhile).await;
        assert!(matches!(ended, Either::Right(_)), "no call has waited");
    });
}

async fn send_stuck(
    bed: &BoundsBed<'_>,
    connection: &Connection,
    kind: ReadKind,
    size: Size,
) -> Vec<Result<(), Failure>> {
    let patient = connection.with_timeout(STUCK_TIMEOUT);
    let target = Target { regions: ON_FAULTY_STORE, size };
    join_all((0..STUCK_CALLS).map(|_| bed.call(&patient, kind, target))).await
}

async fn begin(bed: &BoundsBed<'_>, fault: LeaderFault) {
    let faulty = bed.host(FAULTY);
    match fault {
        LeaderFault::Paused => faulty.pause(),
        LeaderFault::CutOff => {
            // Otherwise the gateway would reach it through another store.
            for index in (0..bed.cluster.stores.len()).filter(|index| *index != FAULTY) {
                bed.cluster.simulation.partition(faulty, bed.host(index));
            }
        }
        LeaderFault::PausedInStream => {
            let core = bed.core(FAULTY);
            let enough = sent_bytes(&core) + (LARGE_BYTES * 5 / 2) as u64;
            let begun = now();
            while sent_bytes(&core) < enough {
                assert!(begun.elapsed() < SECOND, "the leader sends no large answers");
                sleep(MS / 10).await;
            }
            faulty.pause();
        }
    }
}

fn sent_bytes(core: &Shard) -> u64 {
    let mut samples = core.report().samples.into_iter();
    match samples.find(|sample| sample.name == "sent_bytes_total").unwrap().value {
        Measured::Count(bytes) => bytes,
        other => panic!("{other:?}"),
    }
}

/// Makes each kind of call with each size, on the stuck calls' connection and on another one.
async fn call_healthy_regions(
    bed: &BoundsBed<'_>,
    [same, other]: [&Connection; 2],
    fault: LeaderFault,
) {
    sleep(100 * MS).await;
    // The second round meets calls that have waited for long, and may have been sent again.
    for round in 0..2 {
        for size in [Size::Small, Size::Large] {
            for (connection, name) in [(other, "another"), (same, "the same")] {
                for kind in ReadKind::ALL {
                    let is_large_read = size == Size::Large && kind != ReadKind::Put;
                    let may_wait =
                        is_large_read && fault == LeaderFault::PausedInStream && round == 0;
                    let time_max =
                        if may_wait { AFTER_BROKEN_STREAM_TIME_MAX } else { HEALTHY_TIME_MAX };
                    let call = bed.call(connection, kind, Target { regions: HEALTHY, size });
                    assert_eq!(
                        timeout(time_max, call).await,
                        Some(Ok(())),
                        "{kind:?} of a {size:?} value on {name} connection, in round {round}"
                    );
                }
            }
        }
        sleep(2 * SECOND).await;
    }
}
