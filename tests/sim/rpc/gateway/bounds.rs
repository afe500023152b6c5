//! A store that forwards stays within its memory, and is fair to its callers.
//!
//! - `slow_readers`: clients that read large answers late, or never;
//! - `stuck`: calls that wait for a region whose store does not answer;
//! - `light`: light callers beside the large messages of others;
//! - `mixtures`: calls for a healthy and a stuck region, and answers of other shapes;
//! - `calls`: each kind of call, with the check of its answer;
//! - `valve`: a socket that a test can stop reading.
//!
//! A real store with 256 MiB has 48 MiB for its connections. Here they have a sixth of that, and a
//! large value is an eighth of 2 MiB.

mod calls;
mod light;
mod mixtures;
mod slow_readers;
mod stuck;
mod valve;

use super::{Client, Cluster, FAMILY, Store, connect};
use crate::support::store::{CONNECTIONS_BYTES_MAX, FULL_SIZE, WITH_GATEWAYS, limits};
use calls::{ReadKind, Size, Target};
use pinion_capnp::Client as Connection;
use pinion_capnp::watch::Next;
use pinion_client::{
    BALANCE_OFF_FOR, ChangeSetting, Changes, PeerChange, PeerChangeKind, WatchFrom, WatchRange,
    Zone,
};
use pinion_runtime::net::TcpStream;
use pinion_runtime::sim::{Config, Host, meter, run};
use pinion_runtime::sleep;
use pinion_shard::{Shard, ShardLimits};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;
use valve::Valve;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// The memory of a core's connections.
const POOL_BYTES: usize = 8 << 20;
/// The bytes that a socket holds in each direction.
const SOCKET_BYTES: usize = 32 << 10;

/// The indexes of the stores. The first one leads the system region, and the gateway leads nothing.
const LEADER: usize = 0;
const GATEWAY: usize = 1;
const FAULTY: usize = 2;
const SECOND_LEADER: usize = 3;

/// The first keys of the regions of both zones, each with the only store that has the region.
const REGIONS: [(u8, usize); 6] = [
    (b'a', LEADER),
    (b'b', SECOND_LEADER),
    (b'c', LEADER),
    (b'd', FAULTY),
    (b'e', FAULTY),
    (b'f', FAULTY),
];

/// Three regions that calls use together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Regions {
    read: u8,
    /// For calls that read several regions.
    also_read: u8,
    written: u8,
}

const HEALTHY: Regions = Regions { read: b'a', also_read: b'b', written: b'c' };
const ON_FAULTY_STORE: Regions = Regions { read: b'd', also_read: b'e', written: b'f' };

/// Four stores of one core. Each region that is read has a small value and a large one.
struct BoundsBed<'a> {
    cluster: &'a Cluster<'a>,
    /// Sends its calls to the leaders.
    client: Client,
    /// For each raw key, the position of a watch just before its value was written.
    positions: RefCell<BTreeMap<Vec<u8>, Vec<u8>>>,
    /// The number of batches that have written a key of their own.
    batches: Cell<u32>,
}

fn with_bed(test: impl AsyncFnOnce(&BoundsBed<'_>) + Send) {
    let config =
        Config { socket_buffer_bytes: SOCKET_BYTES, short_transfer_percent: 0, ..Config::new(1) };
    run(config, |simulation| {
        meter::run_steadily();
        WITH_GATEWAYS.set(true);
        CONNECTIONS_BYTES_MAX.set(POOL_BYTES);
        // All values stay in memory, so no read waits for a disk.
        FULL_SIZE.set(true);
        let limits = ShardLimits {
            replicas: 0,
            log_entries_max: 10_000,
            log_bytes_max: 64 << 20,
            ..limits()
        };
        let cluster = Cluster::start_with(simulation, &[1; 4], limits);
        simulation.block_on(async {
            let client = connect(&cluster).await;
            let positions = RefCell::default();
            let bed = BoundsBed { cluster: &cluster, client, positions, batches: Cell::new(0) };
            bed.place_regions().await;
            bed.write_values().await;
            Box::pin(test(&bed)).await;
        });
    });
}

impl BoundsBed<'_> {
    async fn place_regions(&self) {
        let client = &self.client;
        let off = ChangeSetting { name: BALANCE_OFF_FOR.into(), value: Some(3600) };
        client.settings(off).await.unwrap();
        for zone in [Zone::Raw, Zone::Transactional] {
            client.split_in(zone, &REGIONS.map(|(letter, _)| vec![letter])).await.unwrap();
        }
        let change = |index, kind| [PeerChange { store: Store::id(index), kind }];
        let mut moving = Vec::new();
        for info in client.regions().await.unwrap() {
            let of_region = REGIONS.iter().find(|it| info.region.start.get(1) == Some(&it.0));
            if let Some(&(_, index)) = of_region.filter(|(_, index)| *index != LEADER) {
                let added = change(index, PeerChangeKind::AddVoter);
                client.change_peers(info.region.id, &added).await.unwrap();
                moving.push((info.region.id, index));
            }
        }
        sleep(2 * SECOND).await;
        for (region, index) in moving {
            client.transfer_leader(region, Store::id(index)).await.unwrap();
            client.change_peers(region, &change(LEADER, PeerChangeKind::Remove)).await.unwrap();
        }
        sleep(2 * SECOND).await;
    }

    async fn write_values(&self) {
        let connection = self.cluster.client(GATEWAY).await;
        for regions in [HEALTHY, ON_FAULTY_STORE] {
            for size in [Size::Large, Size::Small] {
                for key in (Target { regions, size }).keys() {
                    let next = Next::new(WatchRange::raw_key(&key), WatchFrom::Now);
                    let position = connection.ask_watch(&next).await.unwrap().unwrap().position;
                    self.positions.borrow_mut().insert(key.clone(), position);
                    let value = size.value_of(&key);
                    self.client.put(FAMILY, &key, &value, None).await.unwrap();
                    self.client.atomic_write(Changes::default().put(&key, &value)).await.unwrap();
                }
            }
        }
        // The gateway learns where the regions are, and connects to their stores.
        for regions in [HEALTHY, ON_FAULTY_STORE] {
            for kind in ReadKind::ALL {
                self.call(&connection, kind, Target { regions, size: Size::Small }).await.unwrap();
            }
        }
    }

    /// A connection to the gateway that has all interfaces, and whose calls have no deadlines.
    async fn connect(&self) -> (Connection, Valve) {
        let stream = TcpStream::connect(self.cluster.stores[GATEWAY].address()).await.unwrap();
        let valve = Valve::default();
        let connection = Connection::over(valve.around(stream)).await.unwrap();
        for kind in [ReadKind::TxnKvGet, ReadKind::TxnGet, ReadKind::WatchNext] {
            self.call(&connection, kind, Target::SMALL).await.unwrap();
        }
        (connection, valve)
    }

    async fn connect_many(&self, count: usize) -> Vec<(Connection, Valve)> {
        let mut connections = Vec::new();
        for _ in 0..count {
            connections.push(self.connect().await);
        }
        connections
    }

    fn host(&self, index: usize) -> &Host {
        &self.cluster.stores[index].host
    }

    fn core(&self, index: usize) -> Shard {
        self.cluster.stores[index].shards().remove(0)
    }
}
