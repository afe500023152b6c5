//! Rows of the course's scheduler that need a whole cluster, by their names there. The others are
//! in the crate `pinion-scheduler`.

use crate::support::client::{connect_patiently, with_three_stores};
use crate::support::cluster::Cluster;
use pinion_capnp::LinkHello;
use pinion_capnp::admin::JoinRequest;
use pinion_capnp_server::link::SendReport;
use pinion_capnp_server::{LinkLimits, LinkSender};
use pinion_runtime::sim::{Config, run};
use pinion_scheduler::Heartbeat;
use pinion_scheduler::view::{Digest, NextReport, RegionReport, StoreStatus};
use pinion_types::key::Zone;
use pinion_types::{ColumnFamily, CoreId, Epoch, Peer, PeerId, Region, RegionId, StoreId, Term};
use std::time::Duration;

/// Stores that send heartbeats at once, and the regions that each leads.
const STORES: u64 = 100;
const REGIONS_EACH: u64 = 20;

/// The regions that one of the stores leads: they follow each other, and those of other stores.
fn led_by(store: StoreId) -> Vec<RegionReport> {
    let bound = |index: u64| match index {
        0 => vec![Zone::Raw.prefix()],
        index if index == STORES * REGIONS_EACH => Zone::Raw.end().to_vec(),
        index => Zone::Raw.stored(format!("{index:05}").as_bytes()),
    };
    let report = |index: u64| {
        let region = Region {
            id: RegionId(1_000_000 + 2 * index),
            start: bound(index),
            end: bound(index + 1),
            epoch: Epoch { version: 2, ..Epoch::INITIAL },
            peers: vec![Peer { id: PeerId(1_000_001 + 2 * index), store, ..Peer::default() }],
        };
        RegionReport { region, leader: Some(store), term: Term(6), ..RegionReport::default() }
    };
    let first = (store.0 - 2) * REGIONS_EACH;
    (first..first + REGIONS_EACH).map(report).collect()
}

/// 2,000 regions are reported at the same time. None is lost, and who reports them is answered.
#[test]
fn test_concurrent_handle_region_3c() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[1]);
        simulation.block_on(async {
            let (client, to) = (connect_patiently(&cluster).await, cluster.stores[0].address());
            let admin = cluster.client(0).await;
            let mut answers = Vec::new();
            for token in 1..=STORES {
                let addresses = vec![format!("10.9.9.9:{token}")];
                let join = JoinRequest::new(token, addresses.clone());
                let from = admin.ask(&join).await.unwrap().store;
                let hello = LinkHello {
                    known_formats: pinion_capnp::KNOWN_FORMATS,
                    cluster: client.id(),
                    from,
                    from_core: CoreId(0),
                    to: StoreId(1),
                    addresses,
                };
                let link =
                    LinkSender::new(hello, move || Some(to), LinkLimits::default(), |_, _| {});
                let regions = led_by(from);
                let mut digest = Digest::default();
                for there in &regions {
                    digest.add(there.region.id, there.region.epoch);
                }
                let status = StoreStatus { cores: 1, replicas: Some(0), ..StoreStatus::default() };
                let heartbeat = Heartbeat {
                    store: from,
                    status,
                    sequence: 1,
                    regions,
                    digest,
                    ..Heartbeat::default()
                };
                answers.push(async move { link.ask(&SendReport(heartbeat)).await });
            }
            for answer in futures_util::future::join_all(answers).await {
                assert_eq!(answer.unwrap().0.next_report, NextReport::Changes);
            }
            let stores = client.scheduler().await.unwrap().stores;
            let led: Vec<u64> = stores[1..].iter().map(|store| store.leaders).collect();
            assert_eq!(led, vec![REGIONS_EACH; usize::try_from(STORES).unwrap()]);
        });
    });
}

#[test]
fn test_store_heartbeat() {
    with_three_stores(async |cluster| {
        pinion_runtime::sleep(Duration::from_secs(3)).await;
        let state = connect_patiently(&cluster).await.scheduler().await.unwrap();
        assert_eq!(state.stores.len(), 3);
        for store in state.stores {
            assert_eq!((store.condition.as_str(), store.regions), ("up", 3), "{store:?}");
            assert!(store.capacity_bytes > store.used_bytes, "{store:?}");
        }
    });
}

/// Timestamps and ids go on where another store takes the scheduler over, and clients find it.
#[test]
fn test_leader_transfer() {
    with_three_stores(async |cluster| {
        let client = connect_patiently(&cluster).await;
        let system = client.regions().await.unwrap().remove(0);
        let mut last = client.timestamp().await.unwrap();
        for to in [1, 2, 3, 1] {
            client.transfer_leader(system.region.id, StoreId(to)).await.unwrap();
            let next = client.timestamp().await.unwrap();
            assert!(next > last);
            assert_eq!(client.scheduler().await.unwrap().store, StoreId(to));
            last = next;
        }
    });
}

#[test]
fn test_client_leader_change() {
    with_three_stores(async |cluster| {
        let client = connect_patiently(&cluster).await;
        let before = client.scheduler().await.unwrap().store;
        let first = client.timestamp().await.unwrap();
        cluster.cut_power(usize::try_from(before.0 - 1).unwrap());
        assert!(client.timestamp().await.unwrap() > first);
        assert_ne!(client.scheduler().await.unwrap().store, before);
    });
}

#[test]
fn test_raft_cluster_restart() {
    with_three_stores(async |cluster| {
        let client = connect_patiently(&cluster).await;
        client.put(ColumnFamily::Default, b"key", b"value", None).await.unwrap();
        let ids = |regions: Vec<pinion_client::RegionInfo>| {
            regions.into_iter().map(|info| info.region.id).collect::<Vec<_>>()
        };
        let (stores, regions) =
            (client.stores().await.unwrap().len(), ids(client.regions().await.unwrap()));
        (0..3).for_each(|index| cluster.cut_power(index));
        futures_util::future::join_all((0..3).map(|index| cluster.restart(index, 1))).await;
        let client = connect_patiently(&cluster).await;
        let found = client.get(ColumnFamily::Default, b"key").await.unwrap();
        assert_eq!(found.as_deref(), Some(&b"value"[..]));
        assert_eq!(client.stores().await.unwrap().len(), stores);
        assert_eq!(ids(client.regions().await.unwrap()), regions);
    });
}

/// No id is given twice, whichever store leads the system region when it is asked for.
#[test]
fn test_id() {
    with_three_stores(async |cluster| {
        let client = connect_patiently(&cluster).await;
        let system = client.regions().await.unwrap()[0].region.id;
        let mut ids = std::collections::BTreeSet::new();
        for round in 0..6_u8 {
            client.transfer_leader(system, StoreId(u64::from(round % 3) + 1)).await.unwrap();
            client.split(&[vec![b'a' + round]]).await.unwrap();
        }
        for info in client.regions().await.unwrap() {
            assert!(ids.insert(info.region.id.0), "region {} is there twice", info.region.id);
            for peer in info.region.peers {
                assert!(ids.insert(peer.id.0), "peer {} is there twice", peer.id);
            }
        }
        assert_eq!(ids.len(), 9 * 4);
    });
}

#[test]
fn test_scan_regions() {
    with_three_stores(async |cluster| {
        let client = connect_patiently(&cluster).await;
        let borders: Vec<Vec<u8>> = (b'a'..=b'z').map(|key| vec![key]).collect();
        client.split(&borders).await.unwrap();
        let regions = client.regions().await.unwrap();
        assert_eq!(regions.len(), 3 + borders.len());
        assert!(regions.windows(2).all(|pair| pair[0].region.end == pair[1].region.start));
    });
}
