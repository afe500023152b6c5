//! One core of a store, as the sum of its parts. Each part keeps its own state.

use crate::coordinator::Slot;
use crate::core::admission::Admission;
use crate::core::backlog::Backlog;
use crate::core::catch_up::CatchUp;
use crate::core::connections::Connections;
use crate::core::deferred::Deferred;
use crate::core::disk_reads::ReadBudgets;
use crate::core::expected_keys::ExpectedKeys;
use crate::core::formats::FormatState;
use crate::core::id_floor::IdFloor;
use crate::core::invariants::Checker;
use crate::core::led_region::LedRegion;
use crate::core::live::LiveState;
use crate::core::mailbox::{Mailbox, Message};
use crate::core::metrics::Metrics;
use crate::core::placement::PlacementState;
use crate::core::read_rounds::ReadRounds;
use crate::core::regions::Regions;
use crate::core::rounds::Rounds;
use crate::core::router::{Route, Router};
use crate::core::security::Security;
use crate::core::shutdown::Shutdown;
use crate::core::timestamps::TimestampQueue;
use crate::core::transfers::SnapshotTransfers;
use crate::core::transport_events::{self, WakeQueue};
use crate::core::turns::{Turns, Writes};
use crate::frontend::forwarding::Forwarding;
use crate::options::ShardLimits;
use crate::repair::state::Repair;
use crate::replica::Peer;
use crate::transport::Transport;
use pinion_engine::Engine;
use pinion_runtime::{Semaphore, Watch, mailbox};
use pinion_types::{CoreId, RegionId, StoreId};
use std::cell::Ref;
use std::rc::{Rc, Weak};

/// One core of a store: its regions, and its ways to the other cores and stores.
#[derive(Clone)]
pub struct Shard(pub(crate) Rc<Inner>);

pub(crate) struct Inner {
    pub(crate) core: CoreId,
    pub(crate) store: StoreId,
    pub(crate) ids: IdFloor,
    pub(crate) engine: Engine,

    pub(crate) limits: ShardLimits,
    pub(crate) live: LiveState,
    pub(crate) admission: Rc<Admission>,
    pub(crate) forwarding: Forwarding,
    pub(crate) regions: Regions,
    pub(crate) turns: Turns,
    pub(crate) writes: Writes,
    pub(crate) rounds: Rounds,
    pub(crate) deferred: Deferred,
    pub(crate) backlog: Backlog,
    pub(crate) mailbox: Mailbox,
    pub(crate) shutdown: Shutdown,
    pub(crate) repair: Repair,
    pub(crate) connections: Connections,
    /// Calls in progress that other cores have sent here, or that this core has forwarded.
    pub(crate) calls_of_others: Semaphore,
    pub(crate) budgets: ReadBudgets,
    pub(crate) expected_keys: ExpectedKeys,
    pub(crate) transport: Transport,
    pub(crate) wake_queue: WakeQueue,
    pub(crate) catch_up: CatchUp,
    pub(crate) formats: FormatState,
    pub(crate) read_rounds: ReadRounds,
    pub(crate) security: Security,
    pub(crate) coordinator: Slot<LedRegion>,
    pub(crate) timestamps: TimestampQueue,
    /// Ends transactional calls whose time is over.
    pub(crate) watch: Watch,
    /// What the core has told the scheduler and does for it.
    pub(crate) placement: PlacementState,
    pub(crate) snapshots: SnapshotTransfers,
    pub(crate) metrics: Metrics,
    pub(crate) invariants: Checker,
}

impl Shard {
    pub(crate) fn new(parts: Parts) -> Self {
        let roster = parts.regions.roster().clone();
        roster.cluster.set(parts.cluster);
        let report_to = |core| move |event| transport_events::handle(&core, event);
        Self(Rc::new_cyclic(|this: &Weak<Inner>| Inner {
            core: parts.core,
            store: parts.store,
            ids: IdFloor::default(),
            engine: parts.engine,

            limits: parts.limits,
            live: LiveState::new(&parts.limits),
            admission: Admission::new(parts.limits.admission),
            forwarding: Forwarding::new(parts.limits.admission),
            regions: parts.regions,
            turns: Turns::default(),
            writes: Writes::default(),
            rounds: Rounds::default(),
            deferred: Deferred::default(),
            backlog: Backlog::default(),
            mailbox: Mailbox::new(parts.mailbox),
            shutdown: Shutdown::default(),
            repair: parts.repair,
            connections: Connections::default(),
            calls_of_others: Semaphore::default(),
            budgets: ReadBudgets::default(),
            expected_keys: ExpectedKeys::default(),
            transport: Transport::new(
                (parts.cluster, parts.store, parts.core),
                parts.security.credentials(),
                roster,
                this.clone(),
                report_to(this.clone()),
            ),
            wake_queue: WakeQueue::default(),
            catch_up: CatchUp::default(),
            formats: FormatState::default(),
            read_rounds: ReadRounds::default(),
            security: parts.security,
            coordinator: Slot::new(),
            timestamps: TimestampQueue::default(),
            watch: Watch::default(),
            placement: PlacementState::default(),
            snapshots: SnapshotTransfers::default(),
            metrics: Metrics::default(),
            invariants: Checker::default(),
        }))
    }

    /// The number of this core.
    pub fn core(&self) -> CoreId {
        self.0.core
    }

    /// The store that the core belongs to.
    pub fn store(&self) -> StoreId {
        self.0.store
    }

    /// The regions of the store, as this core knows them.
    pub fn router(&self) -> Ref<'_, Router> {
        self.0.regions.router()
    }

    /// The cluster's id.
    pub fn cluster(&self) -> u64 {
        self.0.transport.cluster()
    }

    /// The core's storage engine.
    pub fn engine(&self) -> &Engine {
        &self.0.engine
    }

    /// Wakes a peer, and adds it to the queue of the next turn.
    pub(crate) fn enqueue(&self, peer: &Rc<Peer>) {
        peer.wake();
        self.0.turns.enqueue(peer);
    }

    /// This core's peer of a region.
    pub(crate) fn peer(&self, id: RegionId) -> Option<Rc<Peer>> {
        self.0.regions.peer(id)
    }

    /// All peers of this core, in the order of their regions' ids.
    pub(crate) fn peers(&self) -> Vec<Rc<Peer>> {
        self.0.regions.peers()
    }

    /// Adds a peer and tells all cores where its region is.
    pub(crate) fn add_peer(&self, peer: &Rc<Peer>) {
        self.0.regions.insert(peer);
        self.announce(peer);
        self.enqueue(peer);
    }

    /// Adds a peer that the start has found. One that was removed stays until a member tells it to
    /// go: others may still need its vote.
    pub(crate) fn begin_peer(&self, peer: &Rc<Peer>) {
        if peer.is_uninitialized() {
            self.0.repair.doubts().doubt_again(peer);
            self.0.regions.insert(peer);
            return self.settle(peer.id());
        }
        self.0.repair.doubts().doubt_again(peer);
        if !peer.is_doubted() && peer.is_only_voter() {
            peer.lead();
        }
        self.add_peer(peer);
    }

    /// Tells all cores where a region is. Cores that no longer exist, whose logs are being emptied,
    /// tell nothing.
    pub(crate) fn announce(&self, peer: &Peer) {
        if usize::from(self.0.core.0) >= self.0.mailbox.cores() {
            return;
        }
        let route = self.route_of(peer);
        self.0.regions.learn_route(route.clone());
        self.tell_others(move |shard| shard.0.regions.learn_route(route));
    }

    pub(crate) fn route_of(&self, peer: &Peer) -> Route {
        Route { region: peer.region().clone(), core: self.0.core, generation: peer.generation() }
    }

    /// Tells all cores that messages for a region without a route are for this core: it has the
    /// region's uninitialized peer, or is about to create its peer.
    pub(crate) fn settle(&self, region: RegionId) {
        if usize::from(self.0.core.0) >= self.0.mailbox.cores() {
            return;
        }
        self.0.regions.set_home(region, self.0.core);
        let core = self.0.core;
        self.tell_others(move |shard| {
            shard.0.regions.set_home(region, core);
            shard.deliver_early_request(region);
        });
    }

    /// Passes on the request that came before a region's peer, if there was one.
    pub(crate) fn deliver_early_request(&self, region: RegionId) {
        if let Some(message) = self.0.regions.take_early_request(region) {
            self.0.turns.redeliver(message);
        }
    }

    /// Whether every core of the store has opened the regions that the start found.
    pub(crate) fn knows_all_regions(&self) -> bool {
        self.0.regions.cores_recovered() >= self.0.mailbox.cores()
    }

    /// All cores of the store.
    pub(crate) fn all_cores(&self) -> impl Iterator<Item = CoreId> + use<> {
        let cores = u16::try_from(self.0.mailbox.cores()).expect("cores are counted in u16");
        (0..cores).map(CoreId)
    }

    /// The store's other cores.
    pub(crate) fn other_cores(&self) -> impl Iterator<Item = CoreId> + use<> {
        let own = self.0.core;
        self.all_cores().filter(move |core| *core != own)
    }

    /// The core of this store that has a region, or that would create its peer.
    pub(crate) fn core_of(&self, region: RegionId) -> CoreId {
        let cores = self.0.mailbox.cores();
        let home = self.0.regions.home(region);
        // Regions of cores that no longer exist move to other cores.
        home.filter(|core| usize::from(core.0) < cores)
            .unwrap_or_else(|| super::regions::default_core(region, cores))
    }
}

/// The parts of a shard.
pub(crate) struct Parts {
    pub(crate) core: CoreId,
    pub(crate) store: StoreId,
    pub(crate) cluster: u64,
    pub(crate) engine: Engine,

    pub(crate) limits: ShardLimits,
    pub(crate) mailbox: mailbox::Sender<Message>,
    pub(crate) regions: Regions,
    pub(crate) repair: Repair,
    pub(crate) security: Security,
}
