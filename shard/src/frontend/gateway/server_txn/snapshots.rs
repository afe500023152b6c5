//! `Txn.get`. The small gets of one loop iteration for one store are one read, of one snapshot that
//! is taken after all of them have arrived. A get that it does not answer takes the way of all
//! [reads](crate::frontend::gateway::read).

use super::{ReadDeadline, Responder, SessionState, memory, shape_of_keys};
use crate::frontend::gateway::forwarding::{ForwardPermit, WaitsFor};
use crate::frontend::gateway::origin::read_class;
use futures_util::future::lazy;
use pinion_capnp::client::scope::{Scope, TrafficClass};
use pinion_capnp::txn::KeysAt;
use pinion_capnp::txn::server_txn::{Reply, Source};
use pinion_capnp_server::server_txn::Promise;
use pinion_client::batcher::{Batch, Destination, Kind};
use pinion_client::{Cluster, Error, Read, StoreId, Timestamp};
use pinion_runtime::{Instant, spawn};
use pinion_txn::Key;
use pinion_types::CoreId;
use std::rc::Rc;

/// A call of `Txn.get`, without its keys.
#[derive(Clone, Copy)]
pub(super) struct GetOptions {
    /// 0 is the snapshot of now.
    pub(super) at: Timestamp,
    pub(super) source: Source,
    pub(super) has_all_keys: bool,
    pub(super) limit: ReadDeadline,
}

struct SnapshotGet {
    session: Rc<SessionState>,
    options: GetOptions,
    /// How many of its batch's keys are its own.
    count: usize,
    responder: Responder,
}

struct SnapshotGetBatch {
    traffic_class: TrafficClass,
    keys: Vec<Key>,
    gets: Vec<SnapshotGet>,
    /// The first deadline of the gets. The others fall back then.
    deadline: Instant,
    permit: ForwardPermit,
}

/// The snapshot that a batch has taken, and whether the leader has skipped the get.
type TakenSnapshot = Option<(Timestamp, bool)>;

impl SessionState {
    /// Starts a get.
    pub(super) fn get(self: Rc<Self>, keys: Vec<Key>, options: GetOptions) -> Promise {
        let client = self.gateway.client_of(&self.call_context);
        let known = |key: &Key| client.known_region(&self.gateway.core, key.stored());
        let first = keys.first().and_then(known);
        let region = first.map_or_else(|| self.region_of(keys.first()), |(_, it)| it.region);
        let (responder, promise) = Responder::new(Some(self.timer(false, region)));
        let leader = first.map(|(store, _)| store);
        let is_newest = options.at == Timestamp::ZERO;
        let may_batch = keys.len() <= Read::KEYS_MAX
            && !options.source.from_replica
            && (!is_newest || self.needs_newest(options.source))
            && self.expects_small_answer(keys.len());
        // A get must not wait for the leader of another one.
        let has_one_leader = || keys.iter().skip(1).all(|key| known(key).map(|it| it.0) == leader);
        let common_leader = leader.filter(|_| may_batch && is_newest && has_one_leader());
        let get = SnapshotGet { session: self.clone(), options, count: keys.len(), responder };
        match client.connected(&self.gateway.core).filter(|_| may_batch) {
            Some(cluster) => get.join(&cluster, keys, (leader, common_leader)),
            None => get.fall_back(keys, None),
        }
        promise
    }
}

impl Batch for SnapshotGetBatch {
    fn send(self, cluster: &Cluster, _: Destination) -> impl Future<Output = ()> {
        lazy(|_| self.take_snapshot(cluster))
    }
}

impl SnapshotGetBatch {
    fn push(&mut self, keys: Vec<Key>, get: SnapshotGet) {
        self.deadline = self.deadline.min(get.options.limit.deadline);
        self.keys.extend(keys);
        self.gets.push(get);
    }

    /// All of its gets have asked for the same snapshot.
    fn take_snapshot(self, cluster: &Cluster) {
        let at = self.gets[0].options.at;
        if at != Timestamp::ZERO && cluster.knows_as_issued(at) {
            return self.read(cluster, at);
        }
        let own = cluster.clone();
        cluster.timestamp_in_batch(self.deadline, move |now| match now {
            Some(Ok(now)) if at == Timestamp::ZERO => self.read(&own, now),
            Some(Ok(now)) if at <= now => self.read(&own, at),
            _ => {
                let mut keys = self.keys.into_iter();
                for get in self.gets {
                    let own: Vec<Key> = keys.by_ref().take(get.count).collect();
                    get.fall_back(own, None);
                }
            }
        });
    }

    fn read(self, cluster: &Cluster, issued: Timestamp) {
        let Self { traffic_class, keys, gets, deadline, permit } = self;
        // Later commits of the connections follow the snapshot.
        cluster.try_observe(issued);
        let answer = move |mut read: Read, _| {
            drop(permit);
            let mut first: usize = 0;
            for get in gets {
                let own = first..first + get.count;
                first = own.end;
                let found = read.take_found_in(own.clone());
                let SnapshotGet { session, options, count, responder } = get;
                let Err(responder) = session.answer_found(found, issued, responder) else {
                    continue;
                };
                let keys: Vec<Key> = read.keys().skip(own.start).take(count).cloned().collect();
                SnapshotGet { session, options, count, responder }
                    .fall_back(keys, Some((issued, read.was_batched())));
            }
        };
        Scope::new(traffic_class)
            .enter(|| cluster.read_in_batches(Read::new(keys, issued, deadline), answer));
    }
}

impl SnapshotGet {
    /// Joins the batch of the store that leads all its keys. Without one, it is a batch by itself.
    fn join(
        self,
        cluster: &Cluster,
        keys: Vec<Key>,
        (leader, common_leader): (Option<StoreId>, Option<StoreId>),
    ) {
        let SessionState { gateway, call_context, .. } = &*self.session;
        let bytes = memory::of_keys(&keys);
        let traffic_class = read_class(call_context, bytes);
        let deadline = self.options.limit.deadline;
        let new = || {
            let permit = ForwardPermit::new(gateway, bytes, WaitsFor::Leader(leader)).ok()?;
            Some(SnapshotGetBatch { traffic_class, keys: vec![], gets: vec![], deadline, permit })
        };
        if let Some(store) = common_leader {
            let to = Destination { store, core: CoreId(0), traffic_class, kind: Kind::Snapshots };
            let takes = |it: &SnapshotGetBatch| it.keys.len() + keys.len() <= KeysAt::COUNT_MAX;
            if let Some(mut batch) = cluster.open_batch(to, takes, new)
                && (batch.gets.is_empty() || batch.permit.add(gateway, bytes))
            {
                return batch.push(keys, self);
            }
        }
        let Some(mut batch) = new() else { return self.fall_back(keys, None) };
        batch.push(keys, self);
        batch.take_snapshot(cluster);
    }

    fn fall_back(self, keys: Vec<Key>, taken: TakenSnapshot) {
        let Self {
            session,
            options: GetOptions { at, source, has_all_keys, limit },
            responder,
            ..
        } = self;
        spawn(async move {
            let get = async |deadline: Instant| {
                let snapshot = match taken {
                    None => session.snapshot(at, source, has_all_keys, deadline).await?,
                    Some((at, was_skipped)) => {
                        let snapshot = session.cluster(deadline).await?.snapshot_at_issued(at);
                        if was_skipped {
                            snapshot.read_next_alone();
                        }
                        snapshot.with_deadline(deadline)
                    }
                };
                Ok::<_, Error>(Reply::Found(snapshot.versions(&keys).await?, snapshot.read_ts()))
            };
            session.read(responder, shape_of_keys(&keys), limit, get).await;
        });
    }
}
