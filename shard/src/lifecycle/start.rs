//! Starting a core: its log, who owns which region, the trees, the peers.
//!
//! All cores start together. Each opens its log and tells the others what it holds. If two logs
//! hold the same region, the one with the higher generation owns it. Core 0's log holds the store's
//! identity; a store without one joins a cluster first.

use crate::cluster::formats::StoreFormats;
use crate::cluster::known_addresses;
use crate::core::mailbox::{CorePort, Message, Opened, StartMessage};
use crate::core::regions::Regions;
use crate::core::security::Security;
use crate::core::{Parts, Shard};
use crate::error::ShardError;
use crate::lifecycle::found;
use crate::lifecycle::join::Join;
use crate::lifecycle::orphans::{self, Orphan};
use crate::lifecycle::tasks::Tasks;
use crate::options::{AcceptLimits, ShardLimits};
use crate::records::formats::FormatSet;
use crate::records::garbage::GarbageFilter;
use crate::records::identity::Identity;
use crate::records::log_positions::{Doubts, LogPositions};
use crate::records::structures::{Structures, Tombstone};
use crate::repair::log_positions;
use crate::repair::state::Repair;
use crate::replica::{Past, Peer};
use crate::services::admin::StoreAdmin;
use crate::services::server::CoreServer;
use futures_util::future::LocalBoxFuture;
use pinion_capnp::StoreRecord;
use pinion_engine::{EngineOptions, Opening, RecoveredRegion, StagedMerge};
use pinion_runtime::mailbox;
use pinion_runtime::net::TcpListener;
use pinion_security::{Credentials, Gate};
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::map::HashMap;
use pinion_types::{CoreId, RegionId};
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
        let CorePort { sender, receiver, gate, retention, waits, has_quorum_reads, formats } = port;
        let core = receiver.core();
        let data_dir = options.data_dir.clone();
        let (opening, orphans) = orphans::open_logs(options, core, sender.cores()).await?;
        if retention.is_some_and(|limits| limits.bytes_max > 0) {
            opening.begin_retaining();
        }
        let mut early = Early::new(receiver);
        let structures = Structures::decode(opening.structures())?;
        let (owners, tombstones) =
            early.agree_on_owners(&sender, &opening, &structures.tombstones, &orphans).await?;
        let mut staged = Vec::new();
        if core == CoreId(0) {
            if structures.identity.is_none() {
                found::refuse_remains(&data_dir, owners.len()).await?;
            }
            // The other cores wait for the identity, so nothing is created meanwhile.
            pinion_engine::remove_strays(&data_dir, |region| owners.contains_key(&region)).await?;
            staged = StagedMerge::list(&data_dir).await?;
            early.stores = known_addresses::read(&data_dir).await?;
        }
        early.waits_for_cluster = waits;
        early.credentials = gate.as_ref().map(Gate::credentials).cloned().unwrap_or_default();
        let identity = early
            .agree_on_identity(&sender, &opening, structures.identity, join, &data_dir)
            .await?;
        let bound = early.credentials.bind(identity.store);
        bound.map_err(|it| ShardError::Identity(it.to_string()))?;
        let opening = opening.with_filter(Rc::new(GarbageFilter));
        let (engine, recovered) =
            opening.finish(|region| owners.get(&region) == Some(&core)).await?;
        let shard = Self::new(Parts {
            core,
            store: identity.store,
            cluster: identity.cluster,
            engine,
            limits,
            mailbox: sender,
            regions: Regions::new(owners.clone(), tombstones),
            repair: Repair::new(early.doubts, early.positions),
            security: Security::new(gate),
        });
        StoreFormats(&shard).start(formats.unwrap_or_default(), early.formats);
        if early.stores.is_empty() && core == CoreId(0) && found::is_first_start(&recovered) {
            StoreFormats(&shard).found().await?;
        }
        shard.0.catch_up.limits.set(retention);
        shard.0.regions.roster().set_quorum_reads(has_quorum_reads);
        shard.0.regions.merges.staged.replace(staged);
        for message in early.set_aside {
            shard.take(message);
        }
        Tasks(&shard).start_mailbox(early.receiver);
        open_peers(&shard, recovered).await?;
        Tasks(&shard).start_regions();
        shard.learn_stores(&early.stores);
        shard.0.transport.stores().set_join_list(&join.stores);
        shard.run_set_aside();
        shard.adopt(orphans, &owners).await?;
        shard.tell_recovered();
        shard.wait_until_served().await?;
        Ok(shard)
    }

    /// Waits until every region without another peer has applied an entry of its leader's term.
    async fn wait_until_served(&self) -> Result<(), ShardError> {
        let mut told = pinion_runtime::now();
        loop {
            if let Some(failure) = self.failure() {
                return Err(ShardError::Identity(failure));
            }
            let peers = self.peers();
            // Regions with other peers need other stores, and so do doubted peers. The start does
            // not wait for them.
            let waits = |peer: &&Rc<Peer>| peer.is_alone() && !peer.is_doubted() && !peer.leads();
            let Some(waiting) = peers.iter().find(waits) else { return Ok(()) };
            if told.elapsed() >= SERVED_TELL {
                told = pinion_runtime::now();
                log::info!(
                    "core {} waits for region {}: {}",
                    self.0.core,
                    waiting.id(),
                    waiting.state()
                );
            }
            pinion_runtime::sleep(Duration::from_micros(200)).await;
        }
    }

    /// Tells all cores that this core has opened the regions that the start found.
    fn tell_recovered(&self) {
        let route = |peer: &Rc<Peer>| (!peer.is_uninitialized()).then(|| self.route_of(peer));
        let routes: Vec<_> = self.peers().iter().filter_map(route).collect();
        self.tell_others(move |shard| {
            for route in routes {
                shard.0.regions.learn_route(route);
            }
            shard.0.regions.count_recovered_core();
        });
        self.0.regions.count_recovered_core();
    }

    /// Begins to serve connections, and to keep the store's place in its cluster. `addresses` are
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
        self.0.transport.stores().set_own_addresses(addresses);
        let admin = StoreAdmin::new(self.clone(), version, addresses.into());
        let places = limits.places.clone();
        let server = CoreServer::install(self, admin, limits);
        Tasks(self).start_table_count(places.clone());
        Tasks(self).start_cluster(self.clone().accept_all(listener, server, places));
    }
}

async fn open_peers(shard: &Shard, mut recovered: Vec<RecoveredRegion>) -> Result<(), ShardError> {
    // Applying a split again may need the uninitialized peer of a new region, on any core.
    // Peers without data are opened first.
    recovered.cold_sort_by_key(|region| (region.tree.applied().0, region.id));
    for region in recovered {
        let peer = shard.recover_peer(region, Past::Unknown).await?;
        shard.begin_peer(&peer);
    }
    Ok(())
}

/// The mailbox of a core that is starting. It keeps messages that are for later.
struct Early {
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
    /// The formats that the store has recorded.
    formats: FormatSet,
    /// What the store joins with.
    credentials: Credentials,
    waits_for_cluster: bool,
}

impl Early {
    fn new(receiver: mailbox::Receiver<Message>) -> Self {
        Self {
            receiver,
            set_aside: VecDeque::new(),
            stores: Vec::new(),
            found: Vec::new(),
            positions: LogPositions::default(),
            doubts: Doubts::default(),
            formats: FormatSet::NONE,
            credentials: Credentials::default(),
            waits_for_cluster: false,
        }
    }

    /// Returns the next message that `wanted` accepts. Keeps the others.
    async fn next<T>(&mut self, wanted: impl Fn(&StartMessage) -> Option<T>) -> T {
        let wanted = |message: &Message| match message {
            Message::Start(message) => wanted(message),
            _ => None,
        };
        for position in 0..self.set_aside.len() {
            if let Some(found) = wanted(&self.set_aside[position]) {
                self.set_aside.remove(position);
                return found;
            }
        }
        loop {
            let message = self.receiver.recv().await;
            match wanted(&message) {
                Some(found) => return found,
                None => self.set_aside.push_back(message),
            }
        }
    }

    /// Finds the owner of each region: the core whose log has its highest generation.
    async fn agree_on_owners(
        &mut self,
        sender: &mailbox::Sender<Message>,
        opening: &Opening,
        tombstones: &[Tombstone],
        orphans: &[Orphan],
    ) -> Result<(Owners, HashMap<RegionId, Tombstone>), ShardError> {
        let core = self.receiver.core();
        let mut own = Opened {
            core,
            positions: vec![(core, opening.log_position())],
            streams: held_by(core, opening),
            tombstones: tombstones.to_vec(),
            formats: FormatSet::recorded(opening.structures())?,
        };
        for orphan in orphans {
            own.positions.push((orphan.core, orphan.opening.log_position()));
            own.streams.extend(held_by(orphan.core, &orphan.opening));
            own.tombstones.extend(Structures::decode(orphan.opening.structures())?.tombstones);
        }
        for other in all_cores(sender).filter(|other| *other != core) {
            // At the start a mailbox is empty, so it has room.
            let opened = StartMessage::Opened(own.clone());
            let _ = sender.try_send(other, Message::Start(Box::new(opened)));
        }
        let mut held = vec![own];
        while held.len() < sender.cores() {
            let opened = self.next(|message| match message {
                StartMessage::Opened(opened) => Some(opened.clone()),
                StartMessage::Identity(..) => None,
            });
            held.push(opened.await);
        }
        held.cold_sort_by_key(|opened| opened.core);
        let mut best: HashMap<RegionId, (u64, CoreId)> = HashMap::default();
        let mut buried: HashMap<RegionId, Tombstone> = HashMap::default();
        for opened in held {
            self.formats = self.formats | opened.formats;
            for (core, position) in opened.positions {
                let place = usize::from(core.0);
                self.found.resize(self.found.len().max(place + 1), 0);
                self.found[place] = position;
            }
            for (region, generation, core) in opened.streams {
                let there = best.entry(region).or_insert((generation, core));
                if generation > there.0 {
                    *there = (generation, core);
                }
            }
            for tombstone in opened.tombstones {
                let there: &mut Tombstone = buried.entry(tombstone.region).or_default();
                *there = there.later(tombstone);
            }
        }
        // A move may have left a copy in an old log. If the region was removed from its new core,
        // the copy belongs to nobody.
        let is_buried = |region: &RegionId, generation: u64| {
            buried.get(region).is_some_and(|there| there.generation >= generation)
        };
        best.retain(|region, (generation, _)| !is_buried(region, *generation));
        Ok((best.into_iter().map(|(region, (_, core))| (region, core)).collect(), buried))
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
            let told = self.next(|message| match message {
                StartMessage::Identity(bytes, doubts) => Some((bytes.clone(), doubts.clone())),
                StartMessage::Opened(_) => None,
            });
            let (identity, doubts) = told.await;
            self.doubts = doubts;
            return Ok(Identity::decode(identity)?);
        }
        let identity = match kept {
            Some(kept) if kept.is_member() => kept,
            Some(_) if join.stores.is_empty() => return Err(ShardError::IsJoining),
            None if join.stores.is_empty() => return Err(ShardError::NoCluster),
            kept => {
                let (credentials, waits) = (&self.credentials, self.waits_for_cluster);
                let (identity, stores) =
                    join.enter(opening, kept, data_dir, credentials, waits).await?;
                self.stores = stores;
                identity
            }
        };
        let found = std::mem::take(&mut self.found);
        self.positions = log_positions::begin_life(data_dir, found, sender.cores()).await?;
        self.doubts.clone_from(&self.positions.doubts);
        for core in all_cores(sender).filter(|core| *core != own) {
            let identity = StartMessage::Identity(identity.encode(), self.doubts.clone());
            let _ = sender.try_send(core, Message::Start(Box::new(identity)));
        }
        Ok(identity)
    }
}

/// The core that owns each region.
type Owners = HashMap<RegionId, CoreId>;

/// The regions of a core's log, with their generations.
fn held_by(core: CoreId, opening: &Opening) -> Vec<(RegionId, u64, CoreId)> {
    opening.streams().into_iter().map(|(region, generation)| (region, generation, core)).collect()
}

fn all_cores(sender: &mailbox::Sender<Message>) -> impl Iterator<Item = CoreId> + use<> {
    let cores = u16::try_from(sender.cores()).expect("cores are counted in u16");
    (0..cores).map(CoreId)
}
