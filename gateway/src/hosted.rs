//! Hosted transactions: the interface `Txn` for one connection.
//!
//! - `transaction`: the task that runs a transaction's steps in their order;
//! - `holding`: the bound on the memory of open transactions.
//!
//! All work runs in tasks. A connection does not poll its calls while its peer takes no answers,
//! and a commit must neither pause with its locks nor end with its connection.

mod holding;
mod transaction;

use crate::client::{CALL_TIMEOUT_MAX, TIMEOUT};
use crate::{Gateway, refusal};
use futures_util::future::{Either, select};
use holding::Holdings;
use pinion_capnp::server::{AnswerRoom, TakenRoom};
use pinion_capnp::txn::hosted::{Answer, Begin, Host, Promise, Reply, Single, Source, Transaction};
use pinion_capnp::txn::{Failure, ScanKeys};
use pinion_client::security::Rights;
use pinion_client::{At, Cluster, Error, Refusal, Snapshot, Timestamp, TxnRange, TxnRefusal};
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::{Instant, now, spawn};
use pinion_shard::Shard;
use pinion_shard::core::forwarding;
use pinion_txn::Mutation;
use pinion_txn::compute::Edit;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// How long a transaction may take, whatever its caller asks for.
const TIMEOUT_MAX: Duration = Duration::from_mins(10);
/// Bytes that the deletion of a page of keys is admitted with.
const PAGE_BYTES_EXPECTED: usize = 64 << 10;

/// What the calls of one connection share.
pub(crate) struct Session(Rc<Shared>);

struct Shared {
    gateway: Gateway,
    shard: Shard,
    room: AnswerRoom,
    holdings: Holdings,
}

/// The way back to a call's connection. A large answer keeps its room until it is written.
struct Responder(oneshot::Sender<(Answer, Option<TakenRoom>)>);

impl Session {
    pub(crate) fn new(gateway: Gateway, shard: Shard, room: AnswerRoom) -> Self {
        let holdings = Holdings::new(room.clone(), gateway.message_bytes_max);
        Self(Rc::new(Shared { gateway, shard, room, holdings }))
    }
}

impl Host for Session {
    fn begin(&self, options: Begin, rights: Rc<Rights>) -> (Rc<dyn Transaction>, Promise) {
        let (responder, begun) = Responder::new();
        (Rc::new(transaction::start(self.0.clone(), options, rights, responder)), begun)
    }

    fn call(&self, call: Single, timeout: Option<Duration>) -> Promise {
        let timeout = timeout.map(|timeout| timeout.min(CALL_TIMEOUT_MAX));
        let (session, deadline) = (self.0.clone(), deadline_after(timeout));
        let (responder, promise) = Responder::new();
        match call {
            Single::Get(keys, at, source) => drop(spawn(async move {
                let get = async {
                    let snapshot = session.snapshot(at, source, deadline).await?;
                    Ok(Reply::Found(snapshot.versions(&keys).await?, snapshot.read_ts()))
                };
                session.read(responder, holding::of_keys(&keys), deadline, get).await;
            })),
            Single::Scan(scan, source) => drop(spawn(async move {
                let page = async {
                    let snapshot = session.snapshot(scan.read_ts, source, deadline).await?;
                    Ok(Reply::Page(snapshot.scan_page(&range_of(&scan)).await?, snapshot.read_ts()))
                };
                session.read(responder, holding::of_range(&scan), deadline, page).await;
            })),
            Single::AtomicWrite(mutations) => drop(spawn(async move {
                responder.send(session.atomic_write(&edits_of(mutations), deadline).await);
            })),
            Single::AtomicEdit(edits) => drop(spawn(async move {
                responder.send(session.atomic_write(&edits, deadline).await);
            })),
            Single::DeleteRange(start, end) => drop(spawn(async move {
                responder.send(session.delete_page(&start, &end, deadline).await);
            })),
            _ => responder.send(Err(unknown_call())),
        }
        promise
    }
}

impl Shared {
    async fn cluster(&self, deadline: Instant) -> Result<Cluster, Refusal> {
        self.gateway.client.get(&self.shard, Some(deadline)).await
    }

    async fn snapshot(
        &self,
        ts: Timestamp,
        source: Source,
        deadline: Instant,
    ) -> Result<Snapshot, Error> {
        let cluster = self.cluster(deadline).await?;
        let snapshot = match ts {
            Timestamp::ZERO if source.age_max.is_zero() => cluster.snapshot(At::Now).await?,
            Timestamp::ZERO => cluster.snapshot_within(source.age_max).await?,
            ts => cluster.snapshot(At::Timestamp(ts)).await?,
        };
        snapshot.set_from_replicas(source.from_replica);
        Ok(snapshot.with_deadline(deadline))
    }

    async fn atomic_write(&self, edits: &[Edit], deadline: Instant) -> Answer {
        let bytes = holding::of_edits(edits);
        self.holdings.check_size(bytes)?;
        let _permit = forwarding::admit(&self.shard, bytes)?;
        let cluster = self.cluster(deadline).await?;
        let written = cluster.edit_all(edits, deadline.since(now()), TIMEOUT).await;
        written.map(Reply::Committed).map_err(refusal::of_hosted).map_err(refusal::of_commit)
    }

    async fn delete_page(&self, start: &[u8], end: &[u8], deadline: Instant) -> Answer {
        let _permit = forwarding::admit(&self.shard, PAGE_BYTES_EXPECTED)?;
        let cluster = self.cluster(deadline).await?;
        let page = cluster.delete_txn_page(start, end, deadline.since(now())).await;
        let (deleted, resume) = page.map_err(refusal::of_hosted).map_err(refusal::of_commit)?;
        Ok(Reply::Deleted(deleted, resume))
    }

    /// Answers a read of `bytes`, once the connection has room for it. Returns its error.
    async fn read(
        &self,
        mut responder: Responder,
        bytes: usize,
        deadline: Instant,
        read: impl Future<Output = Result<Reply, Error>>,
    ) -> Option<Failure> {
        let admitted = pin!(async {
            let mut room = forwarding::room_for_answer(&self.room).await;
            let _permit = forwarding::admit(&self.shard, bytes)?;
            let reply = read.await?;
            room.resize(reply.size_bytes());
            Ok((reply, room))
        });
        match self.while_wanted(&mut responder, deadline, admitted).await {
            Ok((reply, room)) => {
                drop(responder.0.send((Ok(reply), Some(room))));
                None
            }
            Err(failure) => {
                responder.send(Err(failure.clone()));
                Some(failure)
            }
        }
    }

    /// Runs work that changes nothing, until the deadline or the end of the connection.
    async fn while_wanted<T>(
        &self,
        responder: &mut Responder,
        deadline: Instant,
        work: impl Future<Output = Result<T, Error>> + Unpin,
    ) -> Result<T, Failure> {
        match self.gateway.watch.until(deadline, select(work, responder.0.cancellation())).await {
            Some(Either::Left((outcome, _))) => outcome.map_err(refusal::of_hosted),
            Some(Either::Right(_)) => Err(TxnRefusal::RolledBack.into()),
            None => Err(Refusal::TimedOut.into()),
        }
    }
}

impl Responder {
    fn new() -> (Self, Promise) {
        let (sender, receiver) = oneshot::channel();
        // A task ends without an answer only with its core.
        let answer = async { receiver.await.map_err(|_| Refusal::Undetermined).map(|(it, _)| it)? };
        (Self(sender), Box::pin(answer))
    }

    fn send(self, answer: Answer) {
        // The connection may have ended.
        drop(self.0.send((answer, None)));
    }
}

fn deadline_after(timeout: Option<Duration>) -> Instant {
    now() + timeout.unwrap_or(TIMEOUT).min(TIMEOUT_MAX)
}

fn range_of(scan: &ScanKeys) -> TxnRange {
    let range = TxnRange::new(&scan.start, &scan.end).limit(scan.limit).bytes_max(scan.bytes_max);
    range.reverse(scan.is_reverse).keys_only(scan.keys_only)
}

fn edits_of(mutations: Vec<Mutation>) -> Vec<Edit> {
    mutations.into_iter().map(Edit::Given).collect()
}

fn unknown_call() -> Failure {
    Refusal::invalid("this store does not know the call").into()
}
