//! A store on a simulated host: cores that listen, sizes so small that a second sees what takes a
//! real store days.

use pinion_capnp::{Limits, RawCall, RawRequest};
use pinion_capnp_server::{CallContext, RawService};
use pinion_engine::log::LogConfig;
use pinion_engine::tree::TreeOptions;
use pinion_engine::{EngineOptions, Statistics};
use pinion_runtime::fs;
use pinion_runtime::net::TcpListener;
use pinion_runtime::sim::{Host, Simulation};
use pinion_security::Gate;
use pinion_shard::{
    AcceptLimits, AdmissionLimits, ConnectionLimit, CorePort, Join, RaftTiming, Retention,
    ScrubOptions, Shard, ShardLimits, ports, testing,
};
use pinion_types::CoreId;
use pinion_workload::store::{Answer, Store, conclude};
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

/// Core 0's port.
pub(crate) const PORT: u16 = 20160;
/// How long a call is on its way that does not come over a connection.
const CALL_TAKES: Duration = Duration::from_micros(20);
/// How often the driver looks whether a start has ended.
const LOOK_EVERY: Duration = Duration::from_millis(1);

fn options(core: CoreId) -> EngineOptions {
    if FULL_SIZE.get() {
        let third_bytes = MEMORY_BYTES.get() / 3;
        let segment_bytes = SEGMENT_BYTES.get().max(16 << 20);
        return EngineOptions {
            data_dir: "/store".into(),
            core,
            log: LogConfig { core, segment_bytes, ..LogConfig::default() },
            tree: TreeOptions { memtable_bytes: third_bytes, ..TreeOptions::default() },
            cache_bytes: third_bytes,
            memtables_bytes_max: 2 * third_bytes,
            replay_bytes_max: 256 << 20,
            edits_max: 64,
        };
    }
    EngineOptions {
        data_dir: "/store".into(),
        core,
        log: LogConfig {
            core,
            segment_bytes: SEGMENT_BYTES.get(),
            cache_bytes: 128 << 10,
            // Core 0 writes as on a slow disk, with several groups on their way.
            overlap_from: if core.0 == 0 {
                Duration::ZERO
            } else {
                LogConfig::default().overlap_from
            },
            ..LogConfig::default()
        },
        tree: TreeOptions {
            memtable_bytes: 64 << 10,
            table_bytes: 64 << 10,
            level0_tables: 2,
            level_ratio: 4,
            ..TreeOptions::default()
        },
        cache_bytes: 256 << 10,
        memtables_bytes_max: 256 << 10,
        replay_bytes_max: 1 << 20,
        edits_max: 4,
    }
}

/// Voters that a store's regions are given, where nothing else is said.
pub(crate) const REPLICAS: usize = 3;

/// How a store joins the cluster of the store on another host.
pub(crate) fn join(member: &Host, host: &Host, cores: u16) -> Join {
    Join { stores: vec![member.address(PORT).to_string()], addresses: addresses(host, cores) }
}

/// What a store accepts, where nothing else is said.
pub(crate) fn limits() -> ShardLimits {
    ShardLimits {
        replicas: REPLICAS,
        admission: AdmissionLimits { calls_max: 1000, bytes_max: 16 << 20 },
        locks_bytes_max: 32 << 20,
        log_entries_max: 100,
        log_bytes_max: 256 << 10,
        scan_bytes_max: 1 << 20,
        scan_entries_max: ShardLimits::SCAN_ENTRIES_MAX,
        snapshot_bytes_per_second: 0,
        region_split_bytes: 0,
        region_split_keys: 0,
        retention: Duration::from_mins(10),
        raft: RaftTiming::default(),
    }
}

/// Only the size of their data limits what stores keep for others with this.
pub(crate) const AMPLE_RETENTION: Retention = Retention {
    bytes_max: u64::MAX,
    region_entries_max: None,
    region_bytes_max: None,
    is_within_replay: false,
};

/// Lets the stores of a campaign keep much for others, little, or nothing, by its seed.
pub(crate) fn choose_retention(seed: u64) {
    let bytes_max = [u64::MAX, 16 << 10, 0][(seed % 3) as usize];
    RETENTION.set(Some(Retention { bytes_max, ..AMPLE_RETENTION }));
}

thread_local! {
    /// The size of new segments of the stores' logs, from their next start on.
    pub(crate) static SEGMENT_BYTES: Cell<u64> = const { Cell::new(512 << 10) };
    /// The memory of a core's connections, from its next start on.
    pub(crate) static CONNECTIONS_BYTES_MAX: Cell<usize> = const { Cell::new(64 << 20) };
    /// Whether stores have the sizes of real ones, from their next start on.
    pub(crate) static FULL_SIZE: Cell<bool> = const { Cell::new(false) };
    /// The memtables and the cache of a core of such a store, from its next start on.
    pub(crate) static MEMORY_BYTES: Cell<usize> = const { Cell::new(192 << 20) };
    /// What stores keep for those that are behind, from their next start on.
    pub(crate) static RETENTION: Cell<Option<Retention>> = const { Cell::new(None) };
    /// Whether stores forward calls without a context, from their next start on.
    pub(crate) static WITH_GATEWAYS: Cell<bool> = const { Cell::new(false) };
    /// Whether stores have quorum reads, from their next start on. `PINION_SIM_QUORUM_READS=0`
    /// plays any test with lease reads.
    pub(crate) static QUORUM_READS: Cell<bool> =
        Cell::new(super::seeds::from_environment("PINION_SIM_QUORUM_READS") != Some(0));
    /// The scrub of stores, from their next start on.
    pub(crate) static SCRUB: Cell<Option<ScrubOptions>> = const { Cell::new(None) };
    /// If it is set, each store gets a gate when it starts: those of the stores, in their order.
    pub(crate) static GATES: RefCell<Option<Vec<(SocketAddr, Gate)>>> =
        const { RefCell::new(None) };
}

/// A new gate for the store at an address, with the credentials of its last incarnation.
fn new_gate(address: SocketAddr) -> Option<Gate> {
    GATES.with_borrow_mut(|gates| {
        let gates = gates.as_mut()?;
        if gates.iter().all(|(there, _)| *there != address) {
            gates.push((address, Gate::default()));
        }
        let (_, gate) = gates.iter_mut().find(|(there, _)| *there == address)?;
        *gate = Gate::new(gate.credentials().clone(), false);
        Some(gate.clone())
    })
}

/// How a store accepts connections.
fn accept_limits() -> AcceptLimits {
    AcceptLimits {
        connection: Limits::default(),
        connections_bytes_max: CONNECTIONS_BYTES_MAX.get(),
        connection_limit: ConnectionLimit::new(u64::MAX),
    }
}

/// The limits that a reload sets, unless a test changes them.
pub(crate) fn live_limits() -> pinion_shard::LiveLimits {
    pinion_shard::LiveLimits {
        admission: limits().admission,
        connection: Limits::default(),
        snapshot_bytes_per_second: 0,
        store_snapshot_bytes_per_second: 0,
        scrub_bytes_per_second: 0,
        scrub_interval: Duration::MAX,
    }
}

/// One incarnation of a store: from a start to a stop or a failure.
#[derive(Clone)]
pub(crate) struct Incarnation {
    cores: u16,
    started: Rc<RefCell<Vec<Result<Shard, String>>>>,
}

impl Incarnation {
    /// Starts the cores on a host that is up; a new store founds a cluster.
    pub(crate) fn begin(host: &Host, cores: u16) -> Self {
        Self::begin_as(host, cores, &Join::default())
    }

    /// Starts the cores of a store that joins the cluster of another, if it belongs to none.
    pub(crate) fn begin_as(host: &Host, cores: u16, join: &Join) -> Self {
        Self::begin_with(host, cores, join, limits())
    }

    /// The same of a store that accepts something else.
    pub(crate) fn begin_with(host: &Host, cores: u16, join: &Join, limits: ShardLimits) -> Self {
        Self::begin_at(host, PORT, cores, join, limits)
    }

    /// The same of a store whose core 0 has another port.
    pub(crate) fn begin_at(
        host: &Host,
        first_port: u16,
        cores: u16,
        join: &Join,
        limits: ShardLimits,
    ) -> Self {
        let started: Rc<RefCell<Vec<_>>> = Rc::default();
        let gate = new_gate(host.address(first_port));
        for (core, port) in (0..cores).zip(ports(usize::from(cores))) {
            let port = gate.iter().cloned().fold(port, CorePort::with_gate);
            let port = port.with_retention(RETENTION.get()).with_quorum_reads(QUORUM_READS.get());
            let (started, address) = (started.clone(), host.address(first_port + core));
            let (join, mut listen) = (join.clone(), addresses_from(host, first_port, cores));
            if join.addresses.iter().any(|name| name.parse::<SocketAddr>().is_err()) {
                listen.clone_from(&join.addresses);
            }
            // Nobody waits for a core: it ends with the host.
            drop(host.spawn_core(CoreId(core), async move {
                match start(CoreId(core), port, &join, limits).await {
                    Ok(shard) => {
                        if WITH_GATEWAYS.get() {
                            shard.start_gateway(&accept_limits().connection);
                        }
                        if let Some(scrub) = SCRUB.get() {
                            shard.start_scrub(scrub);
                        }
                        let listener = TcpListener::bind(address).unwrap();
                        shard.accept(listener, &listen, "test", accept_limits());
                        started.borrow_mut().push(Ok(shard));
                        std::future::pending::<()>().await;
                    }
                    Err(error) => started.borrow_mut().push(Err(error)),
                }
            }));
        }
        Self { cores, started }
    }

    /// Runs the world until every core serves (true), or the host lost its power (false).
    ///
    /// # Panics
    /// When a core refuses to start although its disk did not fail.
    pub(crate) fn wait(&self, simulation: &Simulation, host: &Host) -> bool {
        let ended =
            || self.started.borrow().len() == usize::from(self.cores) || self.refused().is_some();
        simulation.run_until(LOOK_EVERY, || !host.is_up() || ended());
        if !host.is_up() {
            return false;
        }
        if let Some(error) = self.refused() {
            panic!("a core does not start: {error}");
        }
        true
    }

    /// Whether every core serves.
    pub(crate) fn is_begun(&self) -> bool {
        self.started.borrow().len() == usize::from(self.cores) && self.refused().is_none()
    }

    /// Why a core did not start, if one did not.
    pub(crate) fn refused(&self) -> Option<String> {
        self.started.borrow().iter().find_map(|started| started.as_ref().err().cloned())
    }

    /// The cores that have started.
    pub(crate) fn shards(&self) -> Vec<Shard> {
        self.started.borrow().iter().flatten().cloned().collect()
    }

    /// Why cores stopped serving, if any did.
    pub(crate) fn failures(&self) -> Vec<String> {
        self.started.borrow().iter().flatten().filter_map(Shard::failure).collect()
    }

    /// The statistics of each core's storage in this incarnation.
    pub(crate) fn statistics(&self) -> Vec<Statistics> {
        let started = self.started.borrow();
        started.iter().flatten().map(|shard| shard.engine().statistics()).collect()
    }
}

async fn start(
    core: CoreId,
    port: CorePort,
    join: &Join,
    limits: ShardLimits,
) -> Result<Shard, String> {
    pinion_sim::check_invariants();
    testing::witness_applied_entries(super::observer::applied::compare);
    // The server does this before its cores start.
    fs::create_dir_durably("/", "store").await.map_err(|error| error.to_string())?;
    testing::start(options(core), limits, port, join).await.map_err(|error| error.to_string())
}

/// The addresses of a store's cores.
pub(crate) fn addresses(host: &Host, cores: u16) -> Vec<String> {
    addresses_from(host, PORT, cores)
}

/// The same of a store whose core 0 has another port.
pub(crate) fn addresses_from(host: &Host, first_port: u16, cores: u16) -> Vec<String> {
    (0..cores).map(|core| host.address(first_port + core).to_string()).collect()
}

/// A core asked without a connection.
pub(crate) struct LocalCore(pub(crate) Shard);

impl LocalCore {
    /// Starts the only core of a store, on the host that this runs on.
    pub(crate) async fn start() -> Result<Self, String> {
        Ok(Self(start(CoreId(0), ports(1).remove(0), &Join::default(), limits()).await?))
    }
}

impl Store for LocalCore {
    fn call(&self, call: RawCall) -> impl Future<Output = Answer> {
        let service = testing::raw_service(&self.0);
        async move {
            // What is in memory is answered at once, and a caller that never waits would never let
            // go.
            pinion_runtime::sleep(CALL_TAKES).await;
            conclude(service.call(RawRequest::new(call), CallContext::new(usize::MAX)).await)
        }
    }
}
