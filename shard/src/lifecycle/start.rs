//! Starting a core: its log, who owns which region, the trees, the peers.
//!
//! All cores start together. Each reads its log and tells the others what it holds, and then checks
//! its regions: see [`survey`](super::survey). No core changes a file until core 0 has heard from
//! all. Core 0's log holds the store's identity; a store without one joins a cluster first.

use crate::cluster::known_addresses;
use crate::core::mailbox::{CorePort, Message, StartMessage};
use crate::core::regions::Regions;
use crate::core::{Core, CoreSetup};
use crate::error::ShardError;
use crate::frontend::connections::server::CoreServer;
use crate::frontend::services::admin::StoreAdmin;
use crate::lifecycle::Shard;
use crate::lifecycle::join::Join;
use crate::lifecycle::orphans;
use crate::lifecycle::survey::{AllLogs, Logs};
use crate::lifecycle::tasks::Tasks;
use crate::options::{AcceptLimits, ShardLimits};
use crate::records::garbage::GarbageFilter;
use crate::records::identity::Identity;
use crate::records::log_positions::{Doubts, LogPositions};
use crate::records::structures::Structures;
use crate::repair::log_positions;
use crate::repair::scrub::ScrubOptions;
use crate::repair::state::Repair;
use crate::replica::{Peer, PeerHistory};
use futures_util::future::LocalBoxFuture;
use pinion_capnp::{Limits, StoreRecord};
use pinion_engine::{EngineOptions, Opening, RecoveredRegion, StagedMerge};
use pinion_runtime::net::TcpListener;
use pinion_runtime::{compiled_once, mailbox};
use pinion_security::{Credentials, Gate};
use pinion_types::CoreId;
use pinion_types::cold_sort::ColdSort as _;
use std::collections::VecDeque;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

/// How often a slow start reports what it waits for.
const SERVED_TELL: Duration = Duration::from_secs(1);

impl Shard {
    /// Starts this core. Returns when it serves the regions that have no other peer. A store that
    /// belongs to no cluster joins one as `join` says.
    ///
    /// # Errors
    /// If the store belongs to no cluster and `join` names none, or if that cluster refuses it; if
    /// the disk fails, or data on it is damaged.
    pub fn start(
        options: EngineOptions,
        limits: ShardLimits,
        port: CorePort,
        join: &Join,
    ) -> LocalBoxFuture<'_, Result<Self, ShardError>> {
        Box::pin(Self::start_core(options, limits, port, join))
    }

    async fn start_core(
        options: EngineOptions,
        limits: ShardLimits,
        port: CorePort,
        join: &Join,
    ) -> Result<Self, ShardError> {
        let CorePort {
            sender, receiver, gate, retention, waits, has_quorum_reads, has_zstd, ..
        } = port;
        let core = receiver.core();
        let data_dir = options.data_dir.clone();
        let mut logs = orphans::read_logs(options, sender.cores()).await?;
        let mut early = StartupMailbox::new(receiver);
        let kept = Structures::decode(logs.own.structures())?.identity;
        let all = early.agree_to_start(&sender, &mut logs, kept, join).await?;
        let first_unused_id = all.first_unused_id();
        let AllLogs { owners, tombstones, formats: recorded, positions, .. } = all;
        let Logs { own: opening, orphans } = logs;
        if retention.is_some_and(|limits| limits.bytes_max > 0) {
            opening.begin_retaining();
        }
        early.found = positions;
        early.waits_for_cluster = waits;
        early.credentials = gate.as_ref().map(Gate::credentials).cloned().unwrap_or_default();
        let identity = early.agree_on_identity(&sender, &opening, kept, join, &data_dir).await?;
        let bound = early.credentials.bind(identity.store);
        bound.map_err(|it| ShardError::Identity(it.to_string()))?;
        let opening = opening.with_filter(Rc::new(GarbageFilter));
        let (engine, recovered) =
            opening.finish(|region| owners.get(&region) == Some(&core)).await?;
        engine.share_volume(port.volume);
        let shard = Self::new(CoreSetup {
            id: core,
            store: identity.store,
            cluster: identity.cluster,
            engine,
            limits,
            mailbox: sender,
            regions: Regions::new(owners.clone(), tombstones),
            repair: Repair::new(early.doubts, early.positions),
            gate,
        });
        shard.cluster.ids().skip_to(first_unused_id);
        shard.frontend.connections().share_activity(port.activity);
        shard.cluster.formats().start(recorded, has_zstd).await?;
        shard.cluster.catch_up().set_limits(retention);
        shard.core.regions().roster().set_quorum_reads(has_quorum_reads);
        if core == CoreId(0) {
            shard.changes.merges().set_staged(early.staged);
            shard.core.repair().set_aside().find(&data_dir).await;
        }
        for message in early.set_aside {
            shard.core.take(message);
        }
        Tasks(&shard).start_mailbox(early.receiver);
        if shard.core.id() == CoreId(0) {
            shard.core.transport().recall_time(&shard.core.engine().options().data_dir).await;
        }
        open_peers(&shard, recovered).await?;
        Tasks(&shard).start_regions();
        shard.cluster.learn_stores(&early.stores);
        // A store that is alone may remember that its clock is wrong.
        shard.core.transport().update_time();
        shard.core.transport().stores().set_join_list(&join.stores);
        shard.core.run_set_aside();
        shard.adopt(orphans, &owners).await?;
        shard.core.tell_recovered();
        wait_until_served(&shard.core).await?;
        Ok(shard)
    }

    /// Lets the core forward the calls whose regions other cores lead. `limits` are those of its
    /// connections.
    pub fn start_gateway(&self, limits: &Limits) {
        self.frontend.gateway().start(limits);
    }

    /// Gives the core the rate of the store's scrub, and starts the scrub if this is core 0.
    pub fn start_scrub(&self, options: ScrubOptions) {
        self.core.repair().scrub().set_pace(options.bytes_per_second, options.interval);
        if self.core.id() == CoreId(0) {
            Tasks(self).start_scrub();
        }
    }

    /// Begins to serve connections, and to keep the store a member of its cluster. `addresses` are
    /// where others reach the store's cores, in their order.
    ///
    /// Connections are accepted until the store stops and has completed its calls: what is sent on
    /// a later connection would meet the end of the process.
    pub fn accept(
        &self,
        listener: TcpListener,
        addresses: &[String],
        version: &'static str,
        limits: AcceptLimits,
    ) {
        self.core.transport().stores().set_own_addresses(addresses);
        let admin = StoreAdmin::new(self.frontend.services().clone(), version, addresses.into());
        let connection_limit = limits.connection_limit.clone();
        let server = CoreServer::install(self.frontend.connections(), admin, limits);
        self.monitor.share_memory_with_connections();
        Tasks(self).start_table_count(connection_limit.clone());
        Tasks(self).start_cluster(self.frontend.connections().clone().accept_all(
            listener,
            server,
            connection_limit,
        ));
    }
}

/// Waits until every region without another peer has applied an entry of its leader's term.
async fn wait_until_served(core: &Core) -> Result<(), ShardError> {
    let mut told = pinion_runtime::now();
    loop {
        if let Some(failure) = core.failure() {
            return Err(ShardError::Identity(failure));
        }
        let peers = core.peers();
        // Regions with other peers need other stores, and so do doubted peers. The start does
        // not wait for them.
        let waits = |peer: &&Rc<Peer>| peer.is_alone() && !peer.is_doubted() && !peer.leads();
        let Some(waiting) = peers.iter().find(waits) else { return Ok(()) };
        if told.elapsed() >= SERVED_TELL {
            told = pinion_runtime::now();
            log::info!("core {} waits for region {}: {}", core.id(), waiting.id(), waiting.state());
        }
        pinion_runtime::sleep(Duration::from_micros(200)).await;
    }
}

async fn open_peers(shard: &Shard, mut recovered: Vec<RecoveredRegion>) -> Result<(), ShardError> {
    // Applying a split again may need the uninitialized peer of a new region, on any core.
    // Peers without data are opened first.
    recovered.cold_sort_by_key(|region| (region.tree.applied().0, region.id));
    for region in recovered {
        let peer = shard.changes.recover_peer(region, PeerHistory::Unknown).await?;
        shard.core.begin_peer(&peer);
    }
    Ok(())
}

/// The mailbox of a core that is starting. It keeps messages that are for later.
struct StartupMailbox {
    receiver: mailbox::Receiver<Message>,
    set_aside: VecDeque<Message>,
    /// The stores of the cluster: those that core 0 has recorded, or those that the cluster named
    /// when this store joined.
    stores: Vec<StoreRecord>,
    /// The last durable group of each log, by the number of its core.
    found: Vec<u64>,
    /// The content of the file `positions`. Used on core 0 only.
    positions: LogPositions,
    /// Peers that may have forgotten what they promised.
    doubts: Doubts,
    /// The folders in `merges/`. Used on core 0 only.
    staged: Vec<StagedMerge>,
    /// What the store joins with.
    credentials: Credentials,
    waits_for_cluster: bool,
}

impl StartupMailbox {
    fn new(receiver: mailbox::Receiver<Message>) -> Self {
        Self {
            receiver,
            set_aside: VecDeque::new(),
            stores: Vec::new(),
            found: Vec::new(),
            positions: LogPositions::default(),
            doubts: Doubts::default(),
            staged: Vec::new(),
            credentials: Credentials::default(),
            waits_for_cluster: false,
        }
    }

    /// Returns the next message that `is_wanted` accepts. Keeps the others.
    async fn next(&mut self, is_wanted: fn(&StartMessage) -> bool) -> StartMessage {
        let is_kept = |message: &Message| matches!(message, Message::Start(it) if is_wanted(it));
        let position = self.set_aside.iter().position(is_kept);
        if let Some(Message::Start(kept)) = position.and_then(|it| self.set_aside.remove(it)) {
            return *kept;
        }
        loop {
            match self.receiver.recv().await {
                Message::Start(message) if is_wanted(&message) => return *message,
                other => self.set_aside.push_back(other),
            }
        }
    }

    /// Returns when all cores know that the store can start, and this core's logs take appends. On
    /// core 0, the other logs then do so too.
    #[compiled_once(?Send)]
    async fn agree_to_start(
        &mut self,
        sender: &mailbox::Sender<Message>,
        logs: &mut Logs,
        identity: Option<Identity>,
        join: &Join,
    ) -> Result<AllLogs, ShardError> {
        let (core, others) = (self.receiver.core(), sender.cores() - 1);
        let mut held = vec![logs.describe().await?];
        tell_others(sender, core, &StartMessage::Opened(held[0].clone()));
        for _ in 0..others {
            let message = self.next(|it| matches!(it, StartMessage::Opened(_))).await;
            if let StartMessage::Opened(opened) = message {
                held.push(opened);
            }
        }
        held.cold_sort_by_key(|opened| opened.core);
        let all = AllLogs::new(held);
        let mut regions = logs.survey(&all).await?;
        if core != CoreId(0) {
            tell(sender, CoreId(0), StartMessage::Surveyed(regions));
            self.next(|it| matches!(it, StartMessage::Agreed)).await;
            logs.begin().await?;
            tell(sender, CoreId(0), StartMessage::Begun);
            return Ok(all);
        }
        for _ in 0..others {
            let message = self.next(|it| matches!(it, StartMessage::Surveyed(_))).await;
            if let StartMessage::Surveyed(surveyed) = message {
                regions.extend(surveyed);
            }
        }
        regions.cold_sort_by_key(|region| region.id);
        let data_dir = &logs.own.options().data_dir.clone();
        self.stores = known_addresses::read(data_dir).await?;
        orphans::refuse_damaged(&regions, sender.cores())?;
        let mut leftovers = all.judge(data_dir, identity, &regions).await?;
        match identity {
            Some(kept) if kept.is_member() => {}
            _ if !join.stores.is_empty() => {}
            Some(_) => return Err(ShardError::IsJoining),
            None => return Err(ShardError::NoCluster),
        }
        leftovers.set_aside(data_dir).await?;
        self.staged = StagedMerge::list(data_dir).await?;
        tell_others(sender, core, &StartMessage::Agreed);
        logs.begin().await?;
        for _ in 0..others {
            self.next(|it| matches!(it, StartMessage::Begun)).await;
        }
        leftovers.clear(data_dir).await?;
        orphans::finish_removals(data_dir).await?;
        Ok(all)
    }

    /// Returns the store's identity. Core 0 reads it from its log, or gets it from the cluster that
    /// the store joins, and tells the other cores.
    async fn agree_on_identity(
        &mut self,
        sender: &mailbox::Sender<Message>,
        opening: &Opening,
        kept: Option<Identity>,
        join: &Join,
        data_dir: &Path,
    ) -> Result<Identity, ShardError> {
        let own = self.receiver.core();
        if own != CoreId(0) {
            let told = self.next(|it| matches!(it, StartMessage::Identity(..))).await;
            let StartMessage::Identity(identity, doubts) = told else {
                unreachable!("only this message was wanted")
            };
            self.doubts = doubts;
            return Ok(Identity::decode(identity)?);
        }
        let identity = match kept {
            Some(kept) if kept.is_member() => kept,
            kept => {
                let (credentials, waits) = (&self.credentials, self.waits_for_cluster);
                let (identity, stores) =
                    join.enter(opening, kept, data_dir, credentials, waits).await?;
                self.stores = stores;
                identity
            }
        };
        let found = std::mem::take(&mut self.found);
        self.positions = log_positions::begin_incarnation(data_dir, found, sender.cores()).await?;
        self.doubts.clone_from(&self.positions.doubts);
        tell_others(sender, own, &StartMessage::Identity(identity.encode(), self.doubts.clone()));
        Ok(identity)
    }
}

fn tell(sender: &mailbox::Sender<Message>, core: CoreId, message: StartMessage) {
    // At the start a mailbox is empty, so it has space.
    let _ = sender.try_send(core, Message::Start(Box::new(message)));
}

fn tell_others(sender: &mailbox::Sender<Message>, own: CoreId, message: &StartMessage) {
    let cores = u16::try_from(sender.cores()).expect("cores are counted in u16");
    for core in (0..cores).map(CoreId).filter(|core| *core != own) {
        tell(sender, core, message.clone());
    }
}
