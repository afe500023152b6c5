//! Server-side transactions: the interface `Txn` for one connection.
//!
//! - `handle`: the connection's end of a transaction;
//! - `taskless`: its usual steps as parts of batches; `expiries`: its deadline meanwhile;
//! - `transaction`: the task that runs all other steps in their order;
//! - `atomic_write`: a transaction that is one call;
//! - `gets`: its small reads; `snapshots`: those without a transaction;
//! - `scans`: its scans that go on after a write;
//! - `holds`: snapshots that outlast the retention;
//! - `responder`: the way back to a call's connection;
//! - `admission`: when it begins on an overloaded core;
//! - `caller`: whether its caller is silent, crowded or gone;
//! - `reserved`: timestamps for the starts of later transactions; `reservations`: those of reads;
//! - `timing`: the metrics, and the lines about slow calls;
//! - `memory`: the bound on the memory of open transactions; `large`: who gets it first;
//! - `reads`: the memory in which they track their reads.
//!
//! No work runs in a call's future. A connection does not poll its calls while its peer takes no
//! answers, and a commit must neither pause with its locks nor end with its connection.

mod admission;
mod atomic_write;
mod caller;
mod expiries;
mod gets;
mod handle;
mod holds;
mod large;
mod memory;
mod reads;
mod reservations;
mod reserved;
mod responder;
mod scans;
mod snapshots;
mod taskless;
mod timing;
mod transaction;

pub(crate) use reservations::Reservations;

use crate::core::slow_calls::ForwardTimer;
use crate::frontend::gateway::client::{CALL_TIMEOUT_MAX, TIMEOUT, extension_of};
use crate::frontend::gateway::forwarding;
use crate::frontend::gateway::origin::{commit_class, read_class};
use crate::frontend::gateway::read::{ForwardedRead, ReadAttempt, Shape};
use crate::frontend::gateway::{Gateway, refusal};
use caller::TxnCaller;
use expiries::Expiries;
use futures_util::future::{Either, select};
use memory::SessionMemory;
use pinion_capnp::client::scope::{Scope, TrafficClass};
use pinion_capnp::txn::server_txn::{Begin, Reply, ServerTxnResult, Single, Source};
use pinion_capnp::txn::{Failure, LeasedEdit, Leases, ScanKeys};
use pinion_capnp_server::CallContext;
use pinion_capnp_server::server_txn::{Host, Promise, Transaction};
use pinion_client::{At, Cluster, Error, Refusal, Snapshot, Timestamp, TxnRange, TxnRefusal};
use pinion_runtime::{Instant, now, spawn};
use pinion_security::Rights;
use pinion_txn::compute::Edit;
use pinion_txn::lease::wait_queue::QueueCall;
use pinion_txn::lease::{LeaseAction, LeaseCall};
use pinion_txn::{Key, Mutation};
use reserved::Reserved;
use responder::Responder;
use snapshots::GetOptions;
use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// How long a transaction may take, whatever its caller asks for.
const TIMEOUT_MAX: Duration = Duration::from_mins(10);
/// Bytes that the deletion of a page of keys is admitted with.
const PAGE_BYTES_EXPECTED: usize = 64 << 10;
/// Bytes of a page of leased keys at most. The records that are read for it take as many.
const LEASED_KEYS_BYTES_MAX: usize = 1 << 20;
/// Bytes that a call about leases or about a name is admitted with.
const QUESTION_BYTES: usize = 1 << 10;

/// What the calls of one connection share.
pub(crate) struct TxnSession(Rc<SessionState>);

struct SessionState {
    gateway: Gateway,
    call_context: CallContext,
    memory: SessionMemory,
    reserved: Reserved,
    /// How many tries of its transactions have ended.
    ends: Cell<u64>,
    /// How many transactions and atomic writes it has had.
    callers: Cell<u64>,
    expiries: Rc<Expiries>,
}

/// When a read ends.
#[derive(Clone, Copy)]
struct ReadDeadline {
    deadline: Instant,
    /// See [`ForwardedRead::extension`].
    extension: Duration,
}

impl TxnSession {
    pub(crate) fn new(gateway: Gateway, call_context: CallContext) -> Self {
        let memory = SessionMemory::new(gateway.message_bytes_max());
        Self(Rc::new(SessionState {
            gateway,
            call_context,
            memory,
            reserved: Reserved::default(),
            ends: Cell::new(0),
            callers: Cell::new(0),
            expiries: Rc::default(),
        }))
    }
}

impl Host for TxnSession {
    fn begin(&self, options: Begin, rights: Rc<Rights>) -> (Rc<dyn Transaction>, Promise) {
        let (handle, begun) = self.0.clone().begin((options, rights), Vec::new());
        (Rc::new(handle), begun)
    }

    fn call(&self, call: Single, timeout: Option<Duration>, rights: &Rights) -> Promise {
        let (session, own) = (self.0.clone(), || Rc::new(rights.clone()));
        match call {
            Single::FirstGet(keys, mut options) => {
                options.timeout = timeout;
                session.first_get((options, own()), keys)
            }
            Single::Commit(mut commit) => {
                commit.options.timeout = timeout;
                session.commit_reserved(*commit, own())
            }
            call => self.start(call, timeout, rights.has_all_keys()),
        }
    }
}

/// Whether a call lists keys or leases, and so needs a budget for its answer.
fn has_long_answer(call: &LeaseCall) -> bool {
    use LeaseAction::{Describe, DescribeFrom, ListAfter};
    matches!(call.action, Describe(_) | DescribeFrom(..) | ListAfter(_))
}

impl TxnSession {
    /// Starts a call that is no part of a transaction.
    fn start(&self, call: Single, timeout: Option<Duration>, has_all_keys: bool) -> Promise {
        let timeout = timeout.map(|timeout| timeout.min(CALL_TIMEOUT_MAX));
        let session = self.0.clone();
        let deadline = ForwardTimer::arrival(&session.gateway.core) + time_for(timeout);
        let limit = ReadDeadline { deadline, extension: extension_of(timeout) };
        if let Single::Get(keys, at, source) = call {
            return session.get(keys, GetOptions { at, source, has_all_keys, limit });
        }
        let (responder, promise) = Responder::new(self.0.time_single(&call));
        let time = (timeout, deadline);
        match call {
            Single::Scan(scan, source) => drop(spawn(async move {
                let page = async |deadline| {
                    let snapshot =
                        session.snapshot(scan.read_ts, source, has_all_keys, deadline).await?;
                    let page = snapshot.scan_flat(&range_of(&scan)).await?;
                    Ok(Reply::FlatPage(Box::new(page), snapshot.read_ts()))
                };
                let start = Key::new(&scan.start);
                session.read(responder, shape_of_scan(&start, &scan), limit, page).await;
            })),
            Single::LeasedKeys(scan) => {
                drop(spawn(session.list_leased_keys(scan, has_all_keys, responder, limit)));
            }
            Single::AtomicWrite(mutations) => {
                session.write((edits_of(mutations), String::new()), responder, time);
            }
            Single::AtomicEdit(edits) => {
                session.write((without_leases(edits), String::new()), responder, time);
            }
            Single::AtomicLeased(edits, user) => session.write((edits, user), responder, time),
            Single::DeleteRange(start, end) => drop(spawn(async move {
                responder.send(session.delete_page(&start, &end, has_all_keys, deadline).await);
            })),
            Single::Lease(call) if has_long_answer(&call) => drop(spawn(async move {
                let ask = async |deadline| session.ask(Single::Lease(call.clone()), deadline).await;
                session.read(responder, Shape::of_scan(&[], 0, QUESTION_BYTES), limit, ask).await;
            })),
            Single::LockQueue(call) => {
                drop(spawn(session.wait_in_queue(*call, responder, deadline)));
            }
            // These have small answers, and must not wait for the budget of slow reads.
            _ => drop(spawn(async move {
                let is_keep_alive = matches!(
                    call,
                    Single::Lease(LeaseCall { action: LeaseAction::KeepAlive(_), .. })
                        | Single::Hold(_)
                );
                let traffic_class = if is_keep_alive {
                    TrafficClass::Light
                } else {
                    commit_class(Some(&session.call_context), 0)
                };
                let mut ask = Box::pin(async {
                    // Like the step of a lock's owner, a keep-alive must get past waiters that
                    // fill the core.
                    let _permit =
                        forwarding::admit_step(&session.gateway, QUESTION_BYTES, is_keep_alive)?;
                    session.ask(call, deadline).await
                });
                let ask = Scope::new(traffic_class).run(ask.as_mut());
                let answer = session.gateway.timer.until(deadline, ask).await;
                responder.send(
                    answer.unwrap_or(Err(Refusal::TimedOut.into())).map_err(refusal::of_server_txn),
                );
            })),
        }
        promise
    }
}

impl SessionState {
    async fn cluster(&self, deadline: Instant) -> Result<Cluster, Refusal> {
        self.gateway.client_of(&self.call_context).get(&self.gateway, Some(deadline)).await
    }

    async fn snapshot(
        &self,
        ts: Timestamp,
        source: Source,
        has_all_keys: bool,
        deadline: Instant,
    ) -> Result<Snapshot, Error> {
        let cluster = self.cluster(deadline).await?.with_timeout(deadline.since(now()));
        let cluster = if source.is_for_backup {
            cluster.with_lease_records()
        } else {
            for_caller(cluster, has_all_keys)
        };
        let snapshot = match ts {
            Timestamp::ZERO if self.needs_newest(source) => cluster.snapshot(At::Now).await?,
            Timestamp::ZERO => cluster.snapshot_within(source.age_max).await?,
            ts => cluster.snapshot(At::Timestamp(ts)).await?,
        };
        snapshot.set_from_replicas(source.from_replica);
        Ok(snapshot.with_deadline(deadline))
    }

    /// Whether a snapshot of now needs a timestamp of its own.
    fn needs_newest(&self, source: Source) -> bool {
        // A clock that has stopped understates the age of a shared timestamp.
        source.age_max.is_zero() || forwarding::has_quorum_reads(&self.gateway.core)
    }

    /// Does a call that its caller may send again.
    async fn ask(self: &Rc<Self>, call: Single, deadline: Instant) -> Result<Reply, Error> {
        let cluster = self.cluster(deadline).await?.with_timeout(deadline.since(now()));
        match call {
            Single::Reserve => self.reserved.issue(&cluster).await.map(Reply::Reserved),
            Single::Lease(call) => {
                let caller = TxnCaller::new(self.clone(), false);
                cluster.lease_call(Some(caller), call).await.map(Leases).map(Reply::Leases)
            }
            Single::Hold(call) => self.hold(&cluster, call).await.map(Reply::Held),
            Single::Outcome(start_ts, key) => {
                let outcome = cluster.commit_outcome(start_ts, &key.caller_key()).await?;
                outcome.map(Reply::Committed).ok_or(Error::Txn(TxnRefusal::RolledBack))
            }
            _ => Err(unknown_call().into()),
        }
    }

    /// Asks for the waiters of a lock. A call that waits holds nothing that other calls need.
    async fn wait_in_queue(
        self: Rc<Self>,
        mut call: QueueCall,
        mut responder: Responder,
        deadline: Instant,
    ) {
        call.wait = call.wait.min(deadline.since(now()) * 3 / 4);
        let ask = Box::pin(async {
            drop(forwarding::admit(&self.gateway, 0)?);
            let cluster = self.cluster(deadline).await?.with_timeout(deadline.since(now()));
            cluster.queue_call(call).await.map(Leases).map(Reply::Leases)
        });
        let answer = self.while_wanted(&mut responder, deadline, ask).await;
        responder.send(answer);
    }

    /// Answers with a page of leased keys. It is made before it asks for budget: a try of a read
    /// must have budget for all that leaders send, and they send the keys of all leases.
    async fn list_leased_keys(
        self: Rc<Self>,
        mut scan: ScanKeys,
        has_all_keys: bool,
        mut responder: Responder,
        limit: ReadDeadline,
    ) {
        scan.bytes_max = scan.bytes_max.min(LEASED_KEYS_BYTES_MAX);
        let list = Box::pin(async {
            let _permit = forwarding::admit(&self.gateway, 2 * LEASED_KEYS_BYTES_MAX)?;
            let source = Source::default();
            let snapshot =
                self.snapshot(scan.read_ts, source, has_all_keys, limit.deadline).await?;
            let page = snapshot.leased_keys(&range_of(&scan)).await?;
            Ok(Reply::Page(page, snapshot.read_ts()))
        });
        let reply = match self.while_wanted(&mut responder, limit.deadline, list).await {
            Ok(reply) => reply,
            Err(failure) => return responder.send(Err(failure)),
        };
        // The page counts as the call's bytes while it waits.
        let shape = Shape::of_scan(&[], scan.bytes_max, reply.size_bytes());
        self.read(responder, shape, limit, async |_| Ok(reply.clone())).await;
    }

    async fn delete_page(
        self: Rc<Self>,
        start: &[u8],
        end: &[u8],
        has_all_keys: bool,
        deadline: Instant,
    ) -> ServerTxnResult {
        let _permit = forwarding::admit(&self.gateway, PAGE_BYTES_EXPECTED)?;
        let cluster = for_caller(self.cluster(deadline).await?, has_all_keys);
        let caller = TxnCaller::new(self, false);
        let page =
            cluster.delete_txn_page_for(Some(caller), start, end, deadline.since(now())).await;
        let (deleted, resume) = page.map_err(refusal::of_server_txn).map_err(refusal::of_commit)?;
        Ok(Reply::Deleted(deleted, resume))
    }

    /// Answers a read that may be repeated, once its answer has budget. Returns its error.
    async fn read(
        &self,
        mut responder: Responder,
        shape: Shape<'_>,
        ReadDeadline { deadline, extension }: ReadDeadline,
        make_try: impl AsyncFn(Instant) -> Result<Reply, Error>,
    ) -> Option<Failure> {
        let Self { gateway, call_context, .. } = self;
        let client = gateway.client_of(call_context);
        let read = ForwardedRead {
            gateway,
            client,
            call_context,
            shape,
            deadline,
            extension,
            wanted: None,
        };
        let make_try = async |ReadAttempt { deadline, .. }| {
            let reply = gateway.timer.until(deadline, make_try(deadline)).await;
            reply.ok_or(Refusal::TimedOut)?
        };
        let reading = pin!(read.run(make_try, Reply::size_bytes));
        match self.while_wanted(&mut responder, deadline + extension, reading).await {
            Ok((reply, kept)) => {
                responder.send_with(reply, Some(kept), call_context);
                None
            }
            Err(failure) => {
                responder.send(Err(failure.clone()));
                Some(failure)
            }
        }
    }

    /// The scope of a step that takes locks, and may bring small values.
    fn lock_scope(&self, request_bytes: usize) -> Scope {
        Scope::new(read_class(&self.call_context, request_bytes))
    }

    /// Runs work that changes nothing, until the deadline or the end of the connection.
    async fn while_wanted<T>(
        &self,
        responder: &mut Responder,
        deadline: Instant,
        work: impl Future<Output = Result<T, Error>> + Unpin,
    ) -> Result<T, Failure> {
        match self.gateway.timer.until(deadline, select(work, responder.cancellation())).await {
            Some(Either::Left((outcome, _))) => outcome.map_err(refusal::of_server_txn),
            Some(Either::Right(_)) => Err(TxnRefusal::RolledBack.into()),
            None => Err(Refusal::TimedOut.into()),
        }
    }
}

/// The client that reads ranges for a caller.
pub(crate) fn for_caller(cluster: Cluster, has_all_keys: bool) -> Cluster {
    if has_all_keys { cluster } else { cluster.without_lease_prefix() }
}

fn shape_of_keys(keys: &[Key]) -> Shape<'_> {
    Shape::of_keys(keys.first().map_or(&[], Key::stored), keys.len(), memory::of_keys(keys))
}

fn shape_of_scan<'a>(start: &'a Key, scan: &ScanKeys) -> Shape<'a> {
    Shape::of_scan(start.stored(), scan.bytes_max, memory::of_range(scan))
}

/// The stored key of the first edit.
fn first_key(edits: &[LeasedEdit]) -> Option<&[u8]> {
    let (Edit::Given(Mutation { key, .. }) | Edit::Computed(key, ..)) =
        edits.first()?.edit.as_ref()?;
    Some(key.stored())
}

fn time_for(timeout: Option<Duration>) -> Duration {
    timeout.unwrap_or(TIMEOUT).min(TIMEOUT_MAX)
}

fn range_of(scan: &ScanKeys) -> TxnRange {
    let range = TxnRange::new(&scan.start, &scan.end).limit(scan.limit).bytes_max(scan.bytes_max);
    range.reverse(scan.is_reverse).keys_only(scan.keys_only)
}

fn edits_of(mutations: Vec<Mutation>) -> Vec<LeasedEdit> {
    without_leases(mutations.into_iter().map(Edit::Given))
}

fn without_leases(edits: impl IntoIterator<Item = Edit>) -> Vec<LeasedEdit> {
    edits.into_iter().map(LeasedEdit::from).collect()
}

fn unknown_call() -> Refusal {
    Refusal::invalid("this store does not know the call")
}
