//! Cuts the power at each disk operation of a change of two regions.

use super::client::{Client, connect};
use super::cluster::Cluster;
use super::convergence;
use super::observer::Observer;
use super::scenario::FAMILY;
use futures_util::future::select;
use pinion_client::MoveToCore;
use pinion_runtime::sim::{Config, run};
use pinion_runtime::sleep;
use pinion_types::{CoreId, RegionId, StoreId};
use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn to_core(region: RegionId, core: u16) -> MoveToCore {
    MoveToCore { region, core: CoreId(core), dry_run: false }
}

/// Makes a change of two regions, on cores 0 and 1 of a store, while both are written. Cuts the
/// power at each operation of the disk in turn, until the change was done before that.
pub(crate) fn cut_power_at_each_operation(
    change: impl AsyncFn(&Client, [RegionId; 2]) -> bool + Sync,
) {
    let play = |at: u64| {
        run(Config::new(at), |simulation| {
            let cluster = Cluster::start(simulation, &[2]);
            simulation.block_on(cut_power_at(&cluster, at, &change))
        })
    };
    let done_at = (0..1000).filter(|at| play(*at)).nth(10);
    assert!(done_at.is_some_and(|at| at > 20), "the change took {done_at:?} operations");
}

async fn cut_power_at(
    cluster: &Cluster<'_>,
    at: u64,
    change: &impl AsyncFn(&Client, [RegionId; 2]) -> bool,
) -> bool {
    let (client, host) = (connect(cluster).await, &cluster.stores[0].host);
    let made = client.split(&[b"m".into()]).await.unwrap();
    let both = [made[0].region.id, made[1].region.id];
    for (core, region) in (0..).zip(both) {
        client.move_to_core(StoreId(1), to_core(region, core)).await.unwrap();
    }
    sleep(2 * SECOND).await;
    host.crash_at_io(host.io_count() + at);
    let (written, is_done) = ([Cell::new(0), Cell::new(0)], Cell::new(false));
    let key = |side: usize, number: u32| format!("{}{number}", ["a", "z"][side]).into_bytes();
    let write = async |side: usize| {
        while client.put(FAMILY, &key(side, written[side].get()), b"", None).await.is_ok() {
            written[side].update(|count| count + 1);
            sleep(SECOND / 500).await;
        }
    };
    let changing = async { is_done.set(change(&client, both).await) };
    let cut = async {
        while host.is_up() {
            sleep(SECOND / 1000).await;
        }
    };
    select(pin!(async { futures_util::join!(write(0), write(1), changing) }), pin!(cut)).await;
    cluster.end_incarnation(0);
    host.clear_disk_faults();
    cluster.restart(0, u16::try_from(1 + at % 3).unwrap()).await;
    assert_eq!(pinion_shard::testing::files_set_aside(&cluster.stores[0].shards()), 0);
    convergence::demand(cluster, &mut Observer::default()).await;
    let client = connect(cluster).await;
    for (side, count) in written.iter().enumerate() {
        for number in 0..count.get() {
            let found = client.get(FAMILY, &key(side, number)).await.unwrap();
            assert!(found.is_some(), "a cut at operation {at} has lost a write");
        }
    }
    is_done.get()
}
