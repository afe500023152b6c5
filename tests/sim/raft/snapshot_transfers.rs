//! How fast followers get their data: over a distance, and within the bounds of a store. All times
//! are virtual.

use crate::support::cluster::Cluster;
use crate::support::data::noise;
use crate::support::scenario::{Scenario, region_of};
use crate::support::store::{limits, live_limits};
use pinion_capnp::{PeerChangeKind, admin};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{now, sleep};
use pinion_shard::{LiveLimits, ShardLimits, SharedRate, TransferLimits, testing};
use std::time::Duration;

const ROUND_TRIP: Duration = Duration::from_millis(40);
const VALUE_BYTES: usize = 32 << 10;

/// Runs a scenario on two stores. The first has all regions, and the network holds megabytes.
fn run_scenario(cores: u16, scenario: impl AsyncFn(Scenario<'_>) + Send + Sync) {
    let limits = ShardLimits {
        replicas: 0,
        snapshot_bytes_per_second: 25 << 20,
        log_entries_max: 10_000,
        log_bytes_max: 16 << 20,
        ..limits()
    };
    run(Config { socket_buffer_bytes: 8 << 20, ..Config::new(1) }, |simulation| {
        let cluster = Cluster::start_with(simulation, &[cores; 2], limits);
        cluster.wait_for_voters(1);
        simulation.block_on(async {
            sleep(Duration::from_secs(2)).await;
            scenario(Scenario { cluster: &cluster, region: region_of(&cluster, b"k").unwrap() })
                .await;
        });
    });
}

async fn write(scenario: &Scenario<'_>, prefix: &str, bytes: usize) {
    for number in 0..bytes / VALUE_BYTES {
        scenario.put(format!("{prefix}{number:04}").as_bytes(), &noise(VALUE_BYTES)).await;
    }
}

fn move_apart(scenario: &Scenario<'_>) {
    let [a, b] = [0, 1].map(|index| &scenario.cluster.stores[index].host);
    for (from, to) in [(a, b), (b, a)] {
        scenario.cluster.simulation.set_network_delay(
            from,
            to,
            ROUND_TRIP / 2..ROUND_TRIP * 21 / 40,
        );
    }
}

/// Gives the second store these regions. Returns the time, and the most bytes in flight on a core.
async fn copy(scenarios: &[&Scenario<'_>], limits: &TransferLimits) -> (Duration, usize) {
    let cluster = scenarios[0].cluster;
    let senders = cluster.stores[0].shards();
    for shard in &senders {
        shard.set_transfer_limits(limits.clone());
    }
    let (begun, wanted) = (now(), cluster.snapshots_installed() + scenarios.len() as u64);
    for scenario in scenarios {
        scenario.change(1, PeerChangeKind::AddLearner).await;
    }
    let in_flight =
        || senders.iter().map(|it| testing::network_memory(it).snapshots).max().unwrap();
    let mut most = 0;
    while cluster.snapshots_installed() < wanted {
        assert!(begun.elapsed() < Duration::from_secs(20), "the snapshots in time");
        most = most.max(in_flight());
        sleep(Duration::from_millis(2)).await;
    }
    assert_eq!(in_flight(), 0);
    (begun.elapsed(), most)
}

#[test]
fn a_distant_store_gets_as_many_chunks_at_a_time_as_the_memory_allows() {
    run_scenario(2, async |scenario| {
        write(&scenario, "k", 4 << 20).await;
        move_apart(&scenario);
        let limits = TransferLimits { snapshots_bytes_max: 600 << 10, ..TransferLimits::default() };
        let (took, most) = copy(&[&scenario], &limits).await;
        assert!((400 << 10..=600 << 10).contains(&most), "{most} bytes");
        // There are more than 40 tables.
        assert!(took < 30 * ROUND_TRIP, "{took:?}");
    });
}

#[test]
fn the_snapshots_of_all_cores_share_a_rate_that_one_alone_may_use_up() {
    run_scenario(4, async |scenario| {
        let split = admin::Split::raw(vec!["b".into(), "c".into(), "d".into()]);
        scenario.ask("a split", async |client| client.ask(&split).await).await;
        sleep(Duration::from_secs(2)).await;
        let mut parts = Vec::new();
        for prefix in ["a", "b", "c", "d"] {
            let part = scenario.half_with(prefix.as_bytes()).await;
            write(&part, prefix, 1 << 20).await;
            parts.push(part);
        }
        let limits =
            TransferLimits { snapshot_rate: SharedRate::new(1 << 20), ..TransferLimits::default() };
        let (alone, _) = copy(&[&parts[0]], &limits).await;
        assert!((900..1300).contains(&alone.as_millis()), "{alone:?}");
        let sends =
            |it: &testing::PeerState| parts[1..].iter().any(|part| part.region == it.region.id);
        let cores = scenario.cluster.stores[0].shards();
        assert!(cores.iter().filter(|core| testing::peers(core).iter().any(sends)).count() > 1);
        let (three, _) = copy(&[&parts[1], &parts[2], &parts[3]], &limits).await;
        assert!((2900..4000).contains(&three.as_millis()), "{three:?}");
    });
}

#[test]
fn a_reload_changes_the_rate_of_a_snapshot_that_is_under_way() {
    const SLOW: u64 = 256 << 10;
    for slow in [
        LiveLimits { snapshot_bytes_per_second: SLOW, ..live_limits() },
        LiveLimits { store_snapshot_bytes_per_second: SLOW, ..live_limits() },
    ] {
        run_scenario(1, async |scenario| {
            write(&scenario, "k", 1 << 20).await;
            let (cluster, sender) = (scenario.cluster, &scenario.cluster.stores[0].shards()[0]);
            let installed = cluster.snapshots_installed();
            sender.set_live_limits(slow.clone());
            scenario.change(1, PeerChangeKind::AddLearner).await;
            sleep(Duration::from_secs(1)).await;
            assert_eq!(cluster.snapshots_installed(), installed);
            sender.set_live_limits(live_limits());
            sleep(Duration::from_secs(1)).await;
            assert_eq!(cluster.snapshots_installed(), installed + 1);
        });
    }
}
