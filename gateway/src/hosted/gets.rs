//! Gets of a few keys as rows of lists, and the gets of snapshots. A get that a list does not
//! answer takes the way of all [reads](crate::read).

use super::{Limit, Responder, Shared, holding, shape_of_keys};
use crate::origin::{Kind, Origin, SMALL_BYTES_MAX, read_lane};
use crate::room::{FREE_BYTES_MAX, Kept};
use pinion_capnp::client::scope::Scope;
use pinion_capnp::txn::hosted::{Reply, Source};
use pinion_client::{Cluster, Error, Read, Snapshot, Timestamp};
use pinion_runtime::{Instant, spawn};
use pinion_shard::core::forwarding::{self, Permit, WaitsFor};
use pinion_txn::Key;
use std::rc::Rc;

/// A call of `Txn.get`, without its keys.
#[derive(Clone, Copy)]
pub(super) struct SnapshotGet {
    pub(super) source: Source,
    pub(super) has_all_keys: bool,
    pub(super) limit: Limit,
}

/// The snapshot of a get.
#[derive(Clone, Copy)]
enum Taken {
    /// The caller's, or that of now if it is 0.
    Asked(Timestamp),
    /// One that is issued, and whether a list has skipped the get.
    Issued(Timestamp, bool),
}

impl Shared {
    /// Whether the connection's last answer for so many keys would have fitted a list.
    pub(super) fn expects_small_answer(&self, keys: usize) -> bool {
        Origin::of(&self.room).last_answer_bytes(Kind::of_keys(keys)) <= SMALL_BYTES_MAX
    }

    /// Answers a read from lists. `end` gets what is left to do, if anything.
    pub(super) fn list_read(
        self: &Rc<Self>,
        cluster: &Cluster,
        read: Read,
        responder: Responder,
        end: impl FnOnce(Option<(Read, Responder)>) + 'static,
    ) {
        let bytes: usize = read.keys().map(holding::of_key).sum();
        let leader = read.keys().next().and_then(|key| cluster.known_leader(key.stored()));
        let waits_for: WaitsFor = WaitsFor::Leader(leader.map(|(store, _)| store));
        let Ok(permit) = Permit::new(&self.shard, bytes, waits_for) else {
            return end(Some((read, responder)));
        };
        let session: Rc<Self> = self.clone();
        let answer = move |mut read: Read, _| {
            drop(permit);
            if !read.is_complete() {
                return end(Some((read, responder)));
            }
            let reply: Reply = Reply::Found(read.take_found(), read.read_ts());
            let Ok(kept) = session.take_room(read.keys().len(), reply.size_bytes()) else {
                return end(Some((read, responder)));
            };
            forwarding::count(&session.shard);
            responder.send_with(reply, kept, &session.room);
            end(None);
        };
        Scope::new(read_lane(&self.room, bytes)).enter(|| cluster.list_read(read, answer));
    }

    /// Takes room for an answer that needs any. Fails if there is none now.
    fn take_room(&self, keys: usize, bytes: usize) -> Result<Option<Kept>, ()> {
        let origin: Rc<Origin> = Origin::of(&self.room);
        origin.note_answer(Kind::of_keys(keys), bytes);
        if bytes <= FREE_BYTES_MAX {
            return Ok(None);
        }
        let core = self.gateway.of(&self.room).core_room(&self.shard);
        let mut reservation = core.reserve(&origin.room, &self.room);
        match reservation.try_grow(bytes) {
            true => Ok(Some(reservation.keep(bytes, origin.room.clone(), &self.room))),
            false => Err(()),
        }
    }

    /// Starts a get at a timestamp, or of now if that is 0.
    pub(super) fn get(
        self: Rc<Self>,
        (keys, at): (Vec<Key>, Timestamp),
        call: SnapshotGet,
        responder: Responder,
    ) {
        let may_list: bool = keys.len() <= Read::KEYS_MAX
            && !call.source.from_replica
            && self.expects_small_answer(keys.len());
        let cluster = self.gateway.of(&self.room).client.connected(&self.shard);
        let Some(cluster) = cluster.filter(|_| may_list) else {
            return self.get_alone(keys, Taken::Asked(at), call, responder);
        };
        let shared: Option<Timestamp> = match at {
            Timestamp::ZERO if self.needs_newest(call.source) => None,
            Timestamp::ZERO => return self.get_alone(keys, Taken::Asked(at), call, responder),
            at => Some(at).filter(|at| cluster.knows_as_issued(*at)),
        };
        if let Some(issued) = shared {
            return self.get_at(&cluster, (keys, issued), call, responder);
        }
        let Ok(permit) = forwarding::admit_listed(&self.shard, holding::of_keys(&keys)) else {
            return self.get_alone(keys, Taken::Asked(at), call, responder);
        };
        let deadline: Instant = call.limit.deadline;
        cluster.clone().list_timestamp(deadline, move |now: Option<Result<Timestamp, Error>>| {
            drop(permit);
            match now {
                Some(Ok(now)) if at <= now => {
                    let issued: Timestamp = if at == Timestamp::ZERO { now } else { at };
                    self.get_at(&cluster, (keys, issued), call, responder);
                }
                _ => self.get_alone(keys, Taken::Asked(at), call, responder),
            }
        });
    }

    fn get_at(
        self: Rc<Self>,
        cluster: &Cluster,
        (keys, issued): (Vec<Key>, Timestamp),
        call: SnapshotGet,
        responder: Responder,
    ) {
        // Later commits of the connection follow the snapshot.
        cluster.try_observe(issued);
        let read: Read = Read::new(keys, issued, call.limit.deadline);
        self.clone().list_read(cluster, read, responder, move |left| {
            if let Some((read, responder)) = left {
                let taken: Taken = Taken::Issued(issued, read.was_listed());
                self.get_alone(read.into_keys(), taken, call, responder);
            }
        });
    }

    fn get_alone(
        self: Rc<Self>,
        keys: Vec<Key>,
        at: Taken,
        call: SnapshotGet,
        responder: Responder,
    ) {
        spawn(async move {
            let get = async |deadline: Instant| {
                let snapshot: Snapshot = match at {
                    Taken::Asked(at) => {
                        self.snapshot(at, call.source, call.has_all_keys, deadline).await?
                    }
                    Taken::Issued(at, was_skipped) => {
                        let snapshot: Snapshot =
                            self.cluster(deadline).await?.snapshot_at_issued(at);
                        if was_skipped {
                            snapshot.read_next_alone();
                        }
                        snapshot.with_deadline(deadline)
                    }
                };
                Ok(Reply::Found(snapshot.versions(&keys).await?, snapshot.read_ts()))
            };
            self.read(responder, shape_of_keys(&keys), call.limit, get).await;
        });
    }
}
