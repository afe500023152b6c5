//! What queued calls hold and count, and batches on cores that are slowed, hand over or stop.

use super::*;
use crate::support::store::PORT;
use pinion_capnp::raw::{OperationBatch, Progress, RegionOperations};
use pinion_capnp::{Context, Operation, OperationKind};
use pinion_engine::batch::WriteBatch;
use pinion_shard::Measured;
use pinion_types::CoreId;

#[test]
fn a_write_without_a_deadline_keeps_no_late_write_admitted() {
    with_stuck_region(false, async |cluster, _| {
        let (patient, store) =
            (Connection::connect(cluster.stores[0].address()), &cluster.stores[0]);
        let patient = patient.await.unwrap();
        let hasty = patient.with_timeout(20 * MS);
        let puts = [&patient, &hasty, &hasty].map(|it| it.put(FAMILY, b"a", &[0; 999], None));
        assert_eq!(timeout(80 * MS, together(store, join_all(puts))).await, None);
        assert_eq!(testing::bytes_admitted(&store.shards()[0]), 1000);
    });
}

/// The reasons for which calls have left the cheap route on the store's first core.
fn fallbacks(store: &Store) -> Vec<(&'static str, u64)> {
    let samples = store.shards()[0].report().samples;
    let fallbacks = samples.into_iter().filter(|sample| sample.name == "calls_detoured_total");
    let counts = fallbacks.filter_map(|sample| match (sample.label, sample.value) {
        (Some((_, reason)), Measured::Count(count @ 1..)) => Some((reason, count)),
        _ => None,
    });
    counts.collect()
}

#[test]
fn calls_that_leave_the_cheap_route_are_counted_once_by_reason() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[1]);
        simulation.block_on(async {
            let store = &cluster.stores[0];
            let region = connect(&cluster).await.region(b"a").await.unwrap().region;
            let connection = Connection::connect(store.address()).await.unwrap();
            sleep(1000 * MS).await;
            connection.put(FAMILY, b"a", b"small", None).await.unwrap();
            connection.get(FAMILY, b"a").await.unwrap();
            assert_eq!(fallbacks(store), []);

            connection.put(FAMILY, b"b", &vec![0; 20_000], None).await.unwrap();
            connection.get(FAMILY, b"b").await.unwrap();
            assert_eq!(fallbacks(store), [("large", 2)]);

            let mut call = OperationBatch::batch(RegionOperations::default(), 50 * MS);
            let absent = pinion_types::RegionId(region.id.0 + 100);
            let get = Operation { family: FAMILY, key: b"a", kind: OperationKind::Get };
            call.operations.push(Context { region: absent, ..Context::default() }, get);
            assert_eq!(connection.each(&call).await.unwrap().progress, [Progress::Skipped]);
            assert_eq!(fallbacks(store), [("large", 2), ("skipped", 1)]);
        });
    });
}

#[test]
fn a_stopping_store_holds_no_part_of_a_batch_and_answers_its_tickets() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[2]);
        simulation.block_on(async {
            let region = connect(&cluster).await.region(b"a").await.unwrap().region;
            let context =
                Context { region: region.id, epoch: Some(region.epoch), ..Context::default() };
            let mut call = OperationBatch::batch(RegionOperations::default(), 50 * MS);
            call.is_batch = false;
            for kind in [OperationKind::Get, OperationKind::Delete] {
                call.operations.push(context, Operation { family: FAMILY, key: b"a", kind });
            }
            let host = &cluster.stores[0].host;
            host.set_io_latency(600 * MS..601 * MS);
            let through = async |core| {
                let connection = Connection::connect(host.address(PORT + core)).await.unwrap();
                let progress = connection.each(&call).await.unwrap().progress;
                let [Progress::Finished, Progress::Pending(ticket)] = progress[..] else {
                    panic!("{progress:?}")
                };
                host.set_io_latency(MS..2 * MS);
                assert_eq!(connection.outcome(ticket).await, Ok(()));
            };
            join!(through(0), through(1), sleep(20 * MS).then(|()| cluster.stop(0)));
        });
    });
}

#[test]
fn a_write_that_waits_for_its_round_is_proposed_before_a_transfer() {
    with_stuck_region(false, async |cluster, _| {
        let store = &cluster.stores[0];
        let shard = store.shards().remove(0);
        let peer = testing::peers(&shard).into_iter().find(|it| it.region.contains(b"rb"));
        let stop = async move {
            let write = testing::write(&shard, peer.unwrap().region.id, WriteBatch::new());
            join!(write, shard.stop()).0
        };
        assert_eq!(store.host.spawn_core(CoreId(7), stop).await.unwrap(), Ok(()));
    });
}

const PUTS: u8 = 40;

/// What a core has spent on [`PUTS`] puts of one key.
#[derive(Debug)]
struct Cost {
    calls_admitted: u64,
    allocations: u64,
}

/// Sends the puts together, after so many large values have filled the memtables of their core.
/// Two values pass the budget, and three make writers wait.
fn cost_of_puts(large_values: u8, is_through_other_core: bool) -> Cost {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[2]);
        simulation.block_on(async {
            let (store, client) = (&cluster.stores[0], connect(&cluster).await);
            let region = client.region(b"a").await.unwrap().region.id;
            let owner = store.shards().into_iter().find(|it| it.engine().tree(region).is_some());
            let owner = owner.unwrap();
            let core = owner.core().0 ^ u16::from(is_through_other_core);
            let connection = Connection::connect(store.host.address(PORT + core)).await.unwrap();
            meter::run_steadily();
            store.host.set_io_latency(50 * MS..51 * MS);
            for key in 0..large_values {
                client.put(FAMILY, &[key], &vec![7; 140 << 10], None).await.unwrap();
            }
            let calls = testing::calls_admitted(&owner);
            let allocations = pinion_sim::allocations();
            assert!(owner.engine().pressure() > 1.0);
            let put = async |value: u8| connection.put(FAMILY, b"a", &[value], None).await.unwrap();
            together(store, join_all((1..=PUTS).map(put))).await;
            let cost = Cost {
                calls_admitted: testing::calls_admitted(&owner) - calls,
                allocations: pinion_sim::allocations() - allocations,
            };
            assert_eq!(connection.get(FAMILY, b"a").await.unwrap().unwrap(), [PUTS][..]);
            println!("{large_values} large values: {cost:?}");
            cost
        })
    })
}

#[test]
fn writes_for_a_slowed_core_are_all_done_in_their_order() {
    assert_eq!(cost_of_puts(3, true).calls_admitted, u64::from(PUTS), "each is a call of its own");
    assert!(cost_of_puts(3, false).allocations > 15 * u64::from(PUTS), "each has a future");
}

#[test]
fn writes_keep_their_route_during_a_flush_that_delays_nobody() {
    assert!(cost_of_puts(2, true).calls_admitted < u64::from(PUTS) / 4, "they come in lists");
    assert!(cost_of_puts(2, false).allocations < 10 * u64::from(PUTS));
}
