//! The loop of a core. It turns calls into durable, applied entries.
//!
//! One turn of [`Shard::run`] collects what all regions have to write and gives it to the log in
//! one group, which needs one sync. When the group is durable, the regions commit, apply and
//! answer. The next turn collects while the group is being written. So commands that arrive in the
//! meantime share an entry, and regions share a write.
//!
//! Rules: the loop waits only for its signal, between two turns. A region without work costs
//! nothing. No caller gets an answer before its entry is applied.

use crate::core::admission::Admission;
use crate::core::appends::in_appends;
use crate::core::disk_reads::{
    DISK_READS_BYTES_MAX, FACTS_BYTES_MAX, HELD_ANSWERS_BYTES_MAX, ScanTurns,
};
use crate::core::event::Event;
use crate::core::expected_keys::ExpectedKeys;
use crate::core::gather::Gathering;
use crate::core::links::Links;
use crate::core::mailbox::{Message, SetAside};
use crate::core::metrics::Metrics;
use crate::core::placement::PlacementState;
use crate::core::router::{Route, Router};
use crate::core::timestamps::{OracleState, TimestampQueue};
use crate::core::transfers::Incoming;
use crate::core::under_way::UnderWay;
use crate::options::ShardLimits;
use crate::records::log_positions::{Doubts, LogPositions};
use crate::records::structures::Tombstone;
use crate::replica::{Peer, Persist, Proposal, Turn};
use pinion_capnp::link::RegionMessage;
use pinion_capnp::server::AnswerRoom;
use pinion_engine::log::{Durability, Ticket};
use pinion_engine::{Engine, RegionSnapshot};
use pinion_runtime::{Watch, mailbox};
use pinion_types::map::{HashMap, HashSet};
use pinion_types::{CoreId, LogIndex, RegionId, StoreId, Term};
use std::cell::{Cell, Ref, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

/// A peer without a leader asks whether it is still a member after this many times the least
/// election timeout. By then, a group that can elect a leader has one.
const INQUIRE_ELECTIONS: u32 = 5;
/// How long to wait for the compaction of a region before the size of the core's log is checked
/// again.
const LOG_BOUND_WAIT: Duration = Duration::from_millis(20);

/// One core of a store: its regions, and its ways to the other cores and stores.
#[derive(Clone)]
pub struct Shard(pub(crate) Rc<Inner>);

pub(crate) struct Inner {
    pub(crate) core: CoreId,
    pub(crate) store: StoreId,
    /// The cluster's id. It changes if the cluster goes on without stores that are lost.
    pub(crate) cluster: Cell<u64>,
    /// No id below this one is given out. It is not 0 if the cluster has gone on without a majority
    /// since this store began: the cluster metadata may lack what was written last.
    pub(crate) ids_from: Cell<u64>,
    pub(crate) engine: Engine,
    pub(crate) data_dir: PathBuf,
    pub(crate) limits: ShardLimits,
    pub(crate) admission: Rc<Admission>,
    pub(crate) router: RefCell<Router>,
    /// The core of each region. This includes regions whose peer here is uninitialized, which have
    /// no route.
    pub(crate) homes: RefCell<HashMap<RegionId, CoreId>>,
    /// How many cores have opened all regions that the start found. Until all have, a core cannot
    /// know that a region is not on this store.
    pub(crate) cores_recovered: Cell<usize>,
    /// Calls of other cores that wait until this core has opened its regions.
    pub(crate) set_aside: RefCell<SetAside>,
    pub(crate) mailbox: mailbox::Sender<Message>,
    /// The store is stopping. Other cores may have stopped already.
    pub(crate) ending: Cell<bool>,
    /// The core accepts no more calls.
    pub(crate) draining: Cell<bool>,
    /// Rings when the core accepts no more connections.
    pub(crate) closes: Event,
    pub(crate) stopping: Cell<bool>,
    /// Messages for cores whose mailboxes were full, in order.
    pub(crate) unsent: RefCell<BTreeMap<CoreId, VecDeque<Message>>>,
    /// How far the logs of this store and of the others are. Used on core 0 only.
    pub(crate) positions: RefCell<LogPositions>,
    /// Whether `positions` has changed since it was written to disk.
    pub(crate) positions_changed: Cell<bool>,
    /// Whether a task is writing them to disk.
    pub(crate) positions_in_writing: Cell<bool>,
    /// What the store may have forgotten.
    pub(crate) doubts: RefCell<Doubts>,
    /// Calls in progress that other cores have sent here.
    pub(crate) calls_of_others: UnderWay,
    /// Reads from disk that calls wait for.
    pub(crate) disk_reads: AnswerRoom,
    /// Large answers of batches that wait for their writes.
    pub(crate) held_answers: AnswerRoom,
    /// Bounds the raw scans that are under way.
    pub(crate) scans: ScanTurns,
    /// Versions and locks that commands of transactions have read.
    pub(crate) facts: AnswerRoom,
    pub(crate) expected_keys: ExpectedKeys,
    /// Rings when `failure` is set.
    pub(crate) fails: Event,
    /// Why the core stopped serving, if it did.
    pub(crate) failure: RefCell<Option<String>>,
    pub(crate) links: Links,
    /// The timestamp oracle, on the core that leads the system region.
    pub(crate) oracle: OracleState,
    pub(crate) timestamps: TimestampQueue,
    /// Ends transactional calls whose time is over.
    pub(crate) watch: Watch,
    /// The latest removed peer of each region.
    pub(crate) tombstones: RefCell<HashMap<RegionId, Tombstone>>,
    /// Regions whose peer is being created or deleted.
    pub(crate) in_transition: RefCell<HashSet<RegionId>>,
    /// The last request for a vote in each region that this store does not have yet, because it has
    /// not applied the split.
    pub(crate) early_requests: RefCell<BTreeMap<RegionId, RegionMessage>>,
    /// What the core has told the scheduler and does for it; the scheduler itself.
    pub(crate) placement: PlacementState,
    /// Snapshots that the core is receiving.
    pub(crate) incoming: RefCell<Vec<Incoming>>,
    /// How many snapshots the core is sending.
    pub(crate) sending: Cell<usize>,
    /// All snapshots whose files exist on this core's disk. A peer that is gone, or has made a
    /// newer snapshot, leaves the older one here.
    pub(crate) snapshots_made: RefCell<Vec<Rc<RegionSnapshot>>>,
    /// How many regions this core has split because of their size.
    pub(crate) regions_split: Cell<u64>,
    /// The number of times that committed entries had to wait for room in the memtables.
    pub(crate) held_back: Cell<u64>,
    pub(crate) metrics: Metrics,
    pub(super) gathering: Gathering,
    peers: RefCell<HashMap<RegionId, Rc<Peer>>>,
    /// Peers that have something to propose or to write.
    queue: RefCell<Vec<Rc<Peer>>>,
    work: Event,
    /// Writes that the log has not reported as durable yet, in order.
    writes: RefCell<VecDeque<Write>>,
    written: Event,
}

/// Parts of turns that the log writes together.
struct Write {
    /// `None` if the parts are durable as soon as the writes before them are.
    ticket: Option<Ticket>,
    parts: Vec<(Rc<Peer>, Persist)>,
}

impl Shard {
    pub(crate) fn new(parts: Parts) -> Self {
        Self(Rc::new(Inner {
            core: parts.core,
            store: parts.store,
            cluster: Cell::new(parts.cluster),
            ids_from: Cell::default(),
            engine: parts.engine,
            data_dir: parts.data_dir,
            limits: parts.limits,
            admission: Admission::new(parts.limits.admission),
            router: RefCell::default(),
            homes: RefCell::new(parts.homes),
            cores_recovered: Cell::new(0),
            set_aside: RefCell::new(Some(Vec::new())),
            mailbox: parts.mailbox,
            ending: Cell::new(false),
            draining: Cell::new(false),
            closes: Event::default(),
            stopping: Cell::new(false),
            unsent: RefCell::default(),
            positions: RefCell::default(),
            positions_changed: Cell::new(false),
            positions_in_writing: Cell::new(false),
            doubts: RefCell::new(parts.doubts),
            calls_of_others: UnderWay::default(),
            disk_reads: AnswerRoom::new(DISK_READS_BYTES_MAX),
            held_answers: AnswerRoom::new(HELD_ANSWERS_BYTES_MAX),
            scans: ScanTurns::default(),
            facts: AnswerRoom::new(FACTS_BYTES_MAX),
            expected_keys: ExpectedKeys::default(),
            fails: Event::default(),
            failure: RefCell::default(),
            links: Links::default(),
            oracle: OracleState::default(),
            timestamps: TimestampQueue::default(),
            watch: Watch::default(),
            tombstones: RefCell::new(parts.tombstones),
            in_transition: RefCell::default(),
            early_requests: RefCell::default(),
            placement: PlacementState::default(),
            incoming: RefCell::default(),
            sending: Cell::new(0),
            snapshots_made: RefCell::default(),
            regions_split: Cell::new(0),
            held_back: Cell::new(0),
            metrics: Metrics::default(),
            gathering: Gathering::default(),
            peers: RefCell::default(),
            queue: RefCell::default(),
            work: Event::default(),
            writes: RefCell::default(),
            written: Event::default(),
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
        self.0.router.borrow()
    }

    /// The cluster's id.
    pub fn cluster(&self) -> u64 {
        self.0.cluster.get()
    }

    /// The core's storage engine.
    pub fn engine(&self) -> &Engine {
        &self.0.engine
    }

    /// Runs turns until the core stops or fails.
    pub(crate) async fn run(self) {
        pinion_runtime::spawn(self.clone().await_writes());
        let shard = self.clone();
        pinion_runtime::spawn(async move {
            // The log may fail while nothing is written.
            let error = shard.0.engine.log().until_failed().await;
            shard.fail(&error.into());
        });
        while !self.0.stopping.get() && !self.has_failed() {
            self.0.work.wait().await;
            // While the log cannot write, there is no use in collecting: commands that arrive in
            // the meantime can share entries.
            self.0.engine.log().wait_for_place().await;
            self.0.gathering.wait().await;
            match self.0.engine.log().takes_records() {
                true => self.turn(),
                false => self.0.work.ring(),
            }
        }
    }

    /// Runs one turn. It sends the messages of the queued peers, gives their records to the log,
    /// and then applies what they have committed. The order matters: a tree must not have entries
    /// that the log was not given, because the records of its flushes follow them in the log.
    fn turn(&self) {
        let queue = std::mem::take(&mut *self.0.queue.borrow_mut());
        let now = pinion_runtime::now();
        self.0.metrics.turn_at.set(now);
        for peer in &queue {
            peer.dequeued();
        }
        let collect = |peer: &Peer| peer.collect(now);
        let parts = queue.iter().filter_map(|peer| self.take_from(peer, collect)).collect();
        self.persist(parts);
        for peer in queue {
            self.apply(&peer);
            if peer.has_work() && peer.takes_turns() {
                self.enqueue(&peer);
            }
        }
    }

    /// Adds a peer to the queue of the next turn.
    pub(crate) fn enqueue(&self, peer: &Rc<Peer>) {
        if peer.enqueue() {
            self.0.queue.borrow_mut().push(peer.clone());
            self.0.work.ring();
        }
    }

    /// Takes from a peer what it has to write, and sends its messages. Starts to load the entries
    /// that its Raft node lacks.
    fn take_from(
        &self,
        peer: &Rc<Peer>,
        take: impl FnOnce(&Peer) -> Option<Turn>,
    ) -> Option<(Rc<Peer>, Persist)> {
        if !peer.takes_turns() {
            return None;
        }
        let turn = take(peer);
        self.load_entries(peer);
        let Turn { persist, messages } = turn?;
        self.send_to_peers(peer, messages);
        if peer.snapshots().begin() {
            self.make_snapshot(peer);
        }
        match persist? {
            persist if persist.snapshot().is_some() => {
                self.install_snapshot(peer, persist);
                None
            }
            persist => Some((peer.clone(), persist)),
        }
    }

    /// Gives the records of a turn to the log, in one append if they fit. When they are durable,
    /// the peers go on. A core that has failed writes nothing more, since earlier records may be
    /// missing.
    pub(crate) fn persist(&self, parts: Vec<(Rc<Peer>, Persist)>) {
        if parts.is_empty() || self.has_failed() {
            return;
        }
        let mut records = Vec::new();
        for (peer, persist) in &parts {
            persist.records(peer.id(), &mut records);
        }
        let must_sync = parts.iter().any(|(_, persist)| persist.must_sync());
        let durability = if must_sync { Durability::Sync } else { Durability::Buffered };
        let mut ticket = None;
        let mut refused = None;
        let bytes_max = self.0.engine.log().append_bytes_max();
        let appends = if records.is_empty() { Vec::new() } else { in_appends(records, bytes_max) };
        for append in appends {
            let mut part = self.0.engine.log().append_accepted(&append, durability);
            refused = part.refusal();
            if refused.is_some() {
                break;
            }
            // The log makes its groups durable in order, so the last ticket covers all.
            ticket = Some(part);
        }
        if let Some(refused) = refused {
            return self.fail(&refused.into());
        }
        let must_wait = must_sync && ticket.is_some();
        if !must_wait && self.0.writes.borrow().is_empty() {
            return self.persisted(parts);
        }
        // Parts without records of their own wait for the writes before them.
        let ticket = ticket.filter(|_| must_wait);
        self.0.writes.borrow_mut().push_back(Write { ticket, parts });
        self.0.written.ring();
    }

    /// Waits for each write in order, until the core stops.
    async fn await_writes(self) {
        while !self.0.stopping.get() {
            let Some(ticket) =
                self.0.writes.borrow_mut().front_mut().map(|write| write.ticket.take())
            else {
                self.0.written.wait().await;
                continue;
            };
            if let Some(ticket) = ticket
                && let Err(error) = ticket.await
            {
                return self.fail(&error.into());
            }
            let write =
                self.0.writes.borrow_mut().pop_front().expect("only this task takes writes away");
            self.0.metrics.turn_at.set(pinion_runtime::now());
            self.persisted(write.parts);
        }
    }

    /// The records of a turn are durable: the peers commit, apply and answer.
    fn persisted(&self, parts: Vec<(Rc<Peer>, Persist)>) {
        for (peer, persist) in parts {
            let messages = peer.persisted(persist, self.0.metrics.turn_at.get());
            self.send_to_peers(&peer, messages);
            // Taking the next Ready now saves a turn: it has what was just committed.
            self.advance(&peer);
        }
    }

    /// Applies what a peer has committed, and queues the peer again if it has more work. New
    /// proposals wait for that turn, which collects more of them. If the log has no room, all of it
    /// waits.
    pub(crate) fn advance(&self, peer: &Rc<Peer>) {
        if !self.0.engine.log().takes_records() {
            return self.enqueue(peer);
        }
        let part = self.take_from(peer, Peer::take_ready);
        self.persist(part.into_iter().collect());
        self.apply(peer);
        if peer.has_work() && peer.takes_turns() {
            self.enqueue(peer);
        }
    }

    /// Ticks every peer that has other members, until the core stops.
    pub(crate) async fn tick(self) {
        let election_ticks = u32::try_from(self.0.limits.raft.election_ticks).unwrap_or(u32::MAX);
        let inquire_ticks = election_ticks.saturating_mul(INQUIRE_ELECTIONS);
        while !self.0.stopping.get() {
            pinion_runtime::sleep(self.0.limits.raft.tick).await;
            for peer in self.peers() {
                let rests = peer.is_alone() && peer.is_leader();
                if !rests && !peer.is_silent() && !peer.is_passive() {
                    peer.tick();
                    if peer.is_forgotten(inquire_ticks) {
                        self.inquire(&peer);
                    }
                    if peer.has_work() && peer.takes_turns() {
                        self.enqueue(&peer);
                    }
                }
            }
        }
    }

    pub(crate) fn compact_log_through(&self, peer: &Rc<Peer>, due: Option<(LogIndex, Term)>) {
        if let Some((index, term)) = due {
            // Nobody waits for the outcome.
            drop(peer.propose(Proposal::Compact(index, term)));
            self.enqueue(peer);
        }
    }

    /// Keeps the core's log within its bound by compacting the region that holds the oldest
    /// records, however short its Raft log is. Entries that follow a snapshot in transfer are kept.
    /// A follower compacts its own log; its leader decides for itself what it still needs. Ends
    /// when the engine closes.
    pub(crate) async fn keep_log_in_bound(self) {
        while let Some(region) = self.0.engine.log_past_bound().await {
            // One that is silent is about to be opened anew, with other members perhaps.
            let is_here = |peer: &Rc<Peer>| !peer.is_silent() && !peer.is_installing();
            if let Some(peer) = self.peer(region).filter(is_here) {
                let (log, bytes_max) =
                    (self.0.engine.log(), self.0.engine.options().replay_bytes_max);
                let due =
                    peer.compaction_past_bound(log, log.live_bytes().saturating_sub(bytes_max));
                match due {
                    // A doubted peer may wait for long, and proposes nothing.
                    Some((index, term)) if !peer.is_leader() || peer.is_mute() => {
                        self.compact_here(&peer, index, term);
                    }
                    due => self.compact_log_through(&peer, due),
                }
            }
            pinion_runtime::sleep(LOG_BOUND_WAIT).await;
        }
    }

    /// This core's peer of a region.
    pub(crate) fn peer(&self, id: RegionId) -> Option<Rc<Peer>> {
        self.0.peers.borrow().get(&id).cloned()
    }

    /// All peers of this core, in the order of their regions' ids.
    pub(crate) fn peers(&self) -> Vec<Rc<Peer>> {
        let mut peers: Vec<_> = self.0.peers.borrow().values().cloned().collect();
        peers.sort_by_key(|peer| peer.id());
        peers
    }

    /// What the locks of all regions of this core take in memory, in bytes.
    pub(crate) fn locks_bytes(&self) -> usize {
        let peers = self.0.peers.borrow();
        peers.values().map(|peer| peer.with_locks(pinion_txn::LockTable::byte_len)).sum()
    }

    /// Adds a peer and tells all cores where its region is.
    pub(crate) fn add_peer(&self, peer: &Rc<Peer>) {
        self.hold_peer(peer);
        self.announce(peer);
        self.enqueue(peer);
    }

    /// Adds a peer that the start has found. One that was removed stays until a member tells it to
    /// go: others may still need its vote.
    pub(crate) fn begin_peer(&self, peer: &Rc<Peer>) {
        if peer.is_uninitialized() {
            self.doubt_again(peer);
            self.hold_peer(peer);
            return self.settle(peer.id());
        }
        self.doubt_again(peer);
        if !peer.is_doubted() && peer.is_only_voter() {
            peer.lead();
        }
        self.add_peer(peer);
    }

    /// Adds a peer that does not serve.
    pub(crate) fn hold_peer(&self, peer: &Rc<Peer>) {
        self.0.peers.borrow_mut().insert(peer.id(), peer.clone());
    }

    /// Removes a peer that another core has taken over.
    pub(crate) fn remove_peer(&self, id: RegionId) {
        self.0.peers.borrow_mut().remove(&id);
    }

    /// Tells all cores where a region is. Cores that no longer exist, whose logs are being emptied,
    /// tell nothing.
    pub(crate) fn announce(&self, peer: &Peer) {
        if usize::from(self.0.core.0) >= self.0.mailbox.cores() {
            return;
        }
        let route = self.route_of(peer);
        self.learn_route(route.clone());
        self.tell_others(move |shard| shard.learn_route(route));
    }

    pub(crate) fn route_of(&self, peer: &Peer) -> Route {
        Route { region: peer.region().clone(), core: self.0.core, generation: peer.generation() }
    }

    /// Records where a region is, unless something newer is known.
    pub(crate) fn learn_route(&self, route: Route) {
        let (region, core) = (route.region.id, route.core);
        let mut router = self.0.router.borrow_mut();
        if router.insert(route) || router.get(region).is_none() {
            self.0.homes.borrow_mut().insert(region, core);
        }
    }

    /// Tells all cores that messages for a region without a route are for this core: it has the
    /// region's uninitialized peer, or is about to create its peer.
    pub(crate) fn settle(&self, region: RegionId) {
        if usize::from(self.0.core.0) >= self.0.mailbox.cores() {
            return;
        }
        self.0.homes.borrow_mut().insert(region, self.0.core);
        let core = self.0.core;
        self.tell_others(move |shard| {
            shard.0.homes.borrow_mut().insert(region, core);
            shard.deliver_early_request(region);
        });
    }

    /// Whether every core of the store has opened the regions that the start found.
    pub(crate) fn knows_all_regions(&self) -> bool {
        self.0.cores_recovered.get() >= self.0.mailbox.cores()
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
}

/// The parts of a shard.
pub(crate) struct Parts {
    pub(crate) core: CoreId,
    pub(crate) store: StoreId,
    pub(crate) cluster: u64,
    pub(crate) engine: Engine,
    pub(crate) data_dir: PathBuf,
    pub(crate) limits: ShardLimits,
    pub(crate) mailbox: mailbox::Sender<Message>,
    pub(crate) tombstones: HashMap<RegionId, Tombstone>,
    /// What the store may have forgotten.
    pub(crate) doubts: Doubts,
    /// The core of each region that the start has found.
    pub(crate) homes: HashMap<RegionId, CoreId>,
}
