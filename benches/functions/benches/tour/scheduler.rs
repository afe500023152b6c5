//! A round of a new scheduler: it hears of all regions, plans, and answers each store.
//!
//! One store is empty, so the plan has replicas to move.

use crate::shared::{ProcessorTime, key};
use criterion::{BatchSize, Criterion, SamplingMode, Throughput};
use pinion_scheduler::view::{NextReport, RegionReport, StoreConfig, StoreStatus};
use pinion_scheduler::{ClusterView, Heartbeat, Settings};
use pinion_types::{Epoch, Peer, PeerId, PeerRole, Region, RegionId, StoreId, Term};
use std::cell::LazyCell;
use std::time::Duration;

const REPLICAS: u64 = 3;
/// The work that a store allows one plan.
const PLAN_BUDGET: usize = 5000;
const NOW: Duration = Duration::from_secs(1);

pub(crate) fn benches(criterion: &mut Criterion<ProcessorTime>) {
    let mut group = criterion.benchmark_group("scheduler/round");
    group.sample_size(20).sampling_mode(SamplingMode::Flat);
    for (stores, regions) in [(10, 1000), (100, 10_000)] {
        let heartbeats = LazyCell::new(|| heartbeats(stores, regions));
        group.throughput(Throughput::Elements(regions));
        group.bench_function(format!("regions={regions}"), |bencher| {
            let heartbeats = &*heartbeats;
            bencher.iter_batched(|| heartbeats.clone(), round, BatchSize::PerIteration);
        });
    }
}

/// Returns the view, so that dropping it is not measured.
fn round(heartbeats: Vec<Heartbeat>) -> ClusterView {
    let mut view = ClusterView::new(Settings::default(), NOW);
    let stores: Vec<_> = heartbeats.iter().map(|heartbeat| heartbeat.store).collect();
    for store in &stores {
        view.configure_store(*store, StoreConfig::default(), NOW);
    }
    for heartbeat in heartbeats {
        assert_eq!(view.hear(heartbeat, NOW), Ok(NextReport::Changes));
    }
    while view.plan(NOW, PLAN_BUDGET) {}
    let answers = stores.iter().map(|store| view.reply_for(*store, NextReport::Changes, NOW));
    assert!(answers.map(|answer| answer.steps.len()).sum::<usize>() > 0);
    let empty = *stores.last().unwrap();
    assert!(view.operators().any(|operator| operator.goal.has(empty)));
    view
}

/// The first heartbeat of each store. The last store has no replicas.
fn heartbeats(stores: u64, regions: u64) -> Vec<Heartbeat> {
    let status = StoreStatus {
        capacity_bytes: 1 << 40,
        cores: 8,
        receives_max: 4,
        sends_max: 2,
        ..StoreStatus::default()
    };
    let first = Heartbeat { status, sequence: 1, ..Heartbeat::default() };
    let mut heartbeats: Vec<_> =
        (1..=stores).map(|id| Heartbeat { store: StoreId(id), ..first.clone() }).collect();
    for number in 0..regions {
        let region = region(number, regions, stores - 1);
        let leader = &mut heartbeats[usize::try_from(region.peers[0].store.0 - 1).unwrap()];
        leader.digest.add(region.id, region.epoch);
        let (term, bytes) = (Term(1), 200 << 20);
        leader.regions.push(RegionReport { region, term, bytes, ..RegionReport::default() });
    }
    heartbeats
}

/// One of `regions` regions that cover all keys, and are evenly spread over `stores` stores.
fn region(number: u64, regions: u64, stores: u64) -> Region {
    let border = |at| if at == 0 || at == regions { Vec::new() } else { key(at)[1..].to_vec() };
    let peer = |replica| Peer {
        id: PeerId(number * REPLICAS + replica + 1),
        store: StoreId((number + replica) % stores + 1),
        role: PeerRole::Voter,
    };
    Region {
        id: RegionId(number + 1),
        start: border(number),
        end: border(number + 1),
        epoch: Epoch::INITIAL,
        peers: (0..REPLICAS).map(peer).collect(),
    }
}
