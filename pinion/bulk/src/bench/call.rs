//! Turns requests into the calls of the client, and makes them on a connection.

use super::achieved::{Achieved, Found};
use super::plan::Plan;
use super::request::{Key, Request, Value};
use super::script::Drawn;
use super::shape::Kind;
use super::{Interface, thin, transaction};
use crate::options::bench::BenchOptions;
use pinion_client::{
    Atomicity, Changes, Cluster, Error, OperationResult, Operations, RawCall, RawReply, Scan,
    Snapshot, ThinClient, ThinTransaction, Timestamp,
};
use pinion_runtime::{Instant, boxed, now};
use pinion_types::ColumnFamily;
use std::cell::{Cell, RefCell};
use std::mem::take;
use std::rc::Rc;
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;
/// Keys that a connection reads to open its sockets.
const OPENING_KEYS: u64 = 32;

/// How the calls of a run are made.
pub(super) struct Mode {
    interface: Interface,
    batch: usize,
    in_one_call: bool,
    from_snapshot: bool,
    /// How long all tries of a transaction may take.
    pub(super) timeout: Duration,
    pub(super) is_serializable: bool,
    pub(super) scan_end: Vec<u8>,
    /// How long a raw call through a store is repeated. Only the load before a measurement does so.
    repeats_for: Option<Duration>,
}

impl Mode {
    pub(super) fn new(plan: &Plan) -> Self {
        Self {
            interface: plan.interface,
            batch: plan.options.batch,
            in_one_call: plan.options.one_call,
            from_snapshot: plan.options.snapshot,
            timeout: plan.options.call_timeout(),
            is_serializable: plan.options.serializable,
            scan_end: plan.key_range().1,
            repeats_for: plan.is_preload.then_some(plan.options.timeout),
        }
    }
}

/// A request, batch or transaction. The run records one latency for it.
pub(super) struct Call {
    pub(super) kind: Kind,
    /// The index of its name among the tags of the workload's shape.
    pub(super) tag: usize,
    pub(super) operations: u64,
    /// The operations that could find nothing.
    pub(super) reads: u64,
    /// The record to acknowledge to the generator after the answer.
    pub(super) inserts: Option<u64>,
    /// Requests that `work` has consumed, to be counted if the call is answered.
    achieved: Option<Box<Achieved>>,
    pub(super) work: Work,
}

/// What a call consists of.
pub(super) enum Work {
    /// One raw call, or the two of a read-modify-write.
    Raw(Request),
    RawBatch(Operations),
    Transaction(Vec<Request>),
    /// All or nothing, without a transaction.
    Changes(Changes),
    /// Gets of the connection's snapshot.
    Gets(Vec<Vec<u8>>),
    /// So many timestamps, in one call of the client.
    Timestamps(u32),
}

impl Work {
    /// The transaction of a script, if it is one.
    pub(super) fn scripted(&self) -> Option<&Drawn> {
        match self {
            Self::Transaction(requests) if let [Request::Scripted(drawn)] = &requests[..] => {
                Some(drawn)
            }
            _ => None,
        }
    }
}

impl Call {
    /// Returns `None` if there is no request.
    #[inline]
    pub(super) fn new(mut requests: impl Iterator<Item = Request>, mode: &Mode) -> Option<Self> {
        if mode.interface != Interface::Raw || mode.batch > 1 {
            return Self::of_several(requests, mode);
        }
        let request = requests.next()?;
        let kind = request.kind();
        let work = Work::Raw(request);
        Some(Self {
            kind,
            tag: kind.index(),
            operations: 1,
            reads: reads_of(kind),
            inserts: None,
            achieved: None,
            work,
        })
    }

    fn of_several(requests: impl Iterator<Item = Request>, mode: &Mode) -> Option<Self> {
        let mut operations = 0;
        let mut reads = 0;
        let mut achieved = Box::<Achieved>::default();
        let requests = requests.inspect(|request| {
            operations += 1;
            reads += match request {
                Request::Scripted(drawn) => drawn.reads(),
                other => reads_of(other.kind()),
            };
            achieved.note(request);
        });
        let mut requests = requests.peekable();
        let first = requests.peek()?.kind();
        let is_raw_batch = mode.interface == Interface::Raw;
        let work = if is_raw_batch {
            Work::RawBatch(raw_batch(requests, mode.batch))
        } else if first == Kind::Timestamp {
            Work::Timestamps(u32::try_from(requests.count()).unwrap_or(u32::MAX))
        } else if mode.from_snapshot {
            Work::Gets(requests.map(|request| request.key().to_vec()).collect())
        } else if mode.in_one_call {
            Work::Changes(transaction::changes(requests))
        } else {
            Work::Transaction(requests.collect())
        };
        let kind = match first {
            _ if is_raw_batch || operations > 1 => Kind::Batch,
            Kind::Add => Kind::Update,
            kind => kind,
        };
        let tag = work.scripted().map_or(kind.index(), |drawn| Kind::ALL.len() + drawn.index);
        Some(Self { kind, tag, operations, reads, inserts: None, achieved: Some(achieved), work })
    }

    /// Adds the requests of an answered call to the counts of its run.
    #[inline]
    pub(super) fn count_in(&self, all: &mut Achieved) {
        match (&self.work, &self.achieved) {
            (_, Some(achieved)) => all.merge(achieved),
            (Work::Raw(request), None) => all.note(request),
            _ => {}
        }
    }
}

fn reads_of(kind: Kind) -> u64 {
    u64::from(kind.can_find_nothing() || kind == Kind::Scan)
}

fn raw_calls(request: &Request, mode: &Mode) -> Vec<RawCall> {
    let get = |key: &Key| RawCall::Get { family: FAMILY, key: key.to_vec() };
    let put = |key: &Key, value: &Value| RawCall::Put {
        family: FAMILY,
        key: key.to_vec(),
        value: value.bytes().to_vec(),
        ttl: value.ttl,
    };
    match request {
        Request::Read(key) => vec![get(key)],
        Request::Update(key, value) | Request::Insert(key, value) => vec![put(key, value)],
        Request::ReadModifyWrite(key, value) => vec![get(key), put(key, value)],
        Request::Delete(key) => vec![RawCall::Delete { family: FAMILY, key: key.to_vec() }],
        Request::Scan(key, limit) => {
            let (start, end, limit) = (key.to_vec(), mode.scan_end.clone(), *limit);
            vec![RawCall::Scan(Scan { family: FAMILY, start, end, limit, ..Scan::default() })]
        }
        Request::Transfer(..) | Request::Timestamp | Request::Add(_) | Request::Scripted(_) => {
            unreachable!("it is refused before")
        }
    }
}

fn raw_batch(requests: impl Iterator<Item = Request>, batch: usize) -> Operations {
    let mut operations = Operations::with_capacity(batch, batch * 128);
    for request in requests {
        match &request {
            Request::Read(key) => operations.get(FAMILY, key),
            Request::Update(key, value) | Request::Insert(key, value) => {
                operations.put(FAMILY, key, value.bytes(), value.ttl);
            }
            Request::Delete(key) => operations.delete(FAMILY, key),
            _ => unreachable!("it is refused before"),
        }
    }
    operations
}

/// One of `--connections`. Its calls go through `thin`, if there is one.
pub(super) struct Connection {
    client: Cluster,
    thin: Option<ThinClient>,
    snapshot: RefCell<Option<(Instant, Rc<Snapshot>)>>,
    /// When the snapshot of `thin` was taken, and its timestamp.
    thin_snapshot: Cell<Option<(Instant, Timestamp)>>,
}

impl Connection {
    pub(super) async fn new(client: &Cluster, options: &BenchOptions) -> anyhow::Result<Self> {
        let client = client.with_timeout(options.call_timeout());
        let thin = thin::connect(options).await?;
        Ok(Self { client, thin, snapshot: RefCell::default(), thin_snapshot: Cell::default() })
    }

    /// Reads absent keys all over the run's range. The client opens a socket with its first call to
    /// a core, and at a low rate those calls would make the 99th percentile.
    pub(super) async fn open_sockets(&self, plan: &Plan) {
        let near = |record| match plan.trace {
            Some(_) => plan.key_range().0,
            None => plan.keys.key(record).to_vec(),
        };
        let keys = (0..OPENING_KEYS).map(|record| [&near(record)[..], b"\0"].concat());
        let mut work = match plan.interface {
            _ if self.thin.is_some() => return,
            Interface::Raw => Work::RawBatch(raw_batch(keys.map(Key::Other).map(Request::Read), 1)),
            Interface::Txn => Work::Gets(keys.collect()),
        };
        // If this fails, the measured calls say why.
        let _ = self.make(&mut work, &Mode::new(plan), now(), &Cell::new(0)).await;
        self.snapshot.take();
    }

    /// Returns what the call has read, and counts the tries of a transaction.
    #[inline]
    pub(super) async fn make(
        &self,
        work: &mut Work,
        mode: &Mode,
        sent: Instant,
        tries: &Cell<u64>,
    ) -> Result<Found, Error> {
        let client = &self.client;
        match (&*work, &self.thin) {
            (Work::Raw(Request::Read(key)), None) => {
                let mut found = Found::default();
                found.note_read(client.get(FAMILY, key).await?.as_deref());
                Ok(found)
            }
            (Work::Raw(Request::Update(key, value) | Request::Insert(key, value)), None) => {
                client.put(FAMILY, key, value.bytes(), value.ttl).await.map(nothing)
            }
            (Work::Raw(Request::Delete(key)), None) => {
                client.delete(FAMILY, key).await.map(nothing)
            }
            // Each call in flight has this future, so its large part is boxed.
            _ => boxed(|| self.make_other(work, mode, sent, tries)).await,
        }
    }

    async fn make_other(
        &self,
        work: &mut Work,
        mode: &Mode,
        sent: Instant,
        tries: &Cell<u64>,
    ) -> Result<Found, Error> {
        let client = &self.client;
        match (work, &self.thin) {
            (Work::Raw(request), _) => self.make_raw(raw_calls(request, mode), mode).await,
            (Work::RawBatch(operations), _) => {
                let operations = take(operations);
                self.make_raw(
                    [RawCall::Batch { operations, atomicity: Atomicity::PerRegion }],
                    mode,
                )
                .await
            }
            (Work::Transaction(steps), Some(thin)) => {
                let work = async |attempt: &ThinTransaction<'_>| {
                    tries.update(|tries| tries + 1);
                    transaction::play(steps, attempt, mode).await
                };
                let is_serializable = transaction::is_serializable(steps, mode);
                Box::pin(thin::transact(thin, mode.timeout, is_serializable, work)).await
            }
            (Work::Transaction(steps), None) => {
                Box::pin(transaction::run(client, steps, mode, tries)).await
            }
            (Work::Changes(changes), Some(thin)) => {
                thin.atomic_write(take(changes)).await.map(nothing)
            }
            (Work::Changes(changes), None) => {
                Box::pin(client.atomic_write(take(changes))).await.map(nothing)
            }
            (Work::Timestamps(_), Some(thin)) => thin.read(&[], None).await.map(nothing),
            // A user with prefixes may ask for only one at a time.
            (Work::Timestamps(1), None) => client.timestamp().await.map(nothing),
            (Work::Timestamps(count), None) => client.timestamps(*count).await.map(nothing),
            (Work::Gets(keys), Some(thin)) => {
                thin::get(thin, &self.thin_snapshot, keys, sent).await
            }
            (Work::Gets(keys), None) => transaction::get(client, &self.snapshot, keys, sent).await,
        }
    }

    async fn make_raw(
        &self,
        calls: impl IntoIterator<Item = RawCall>,
        mode: &Mode,
    ) -> Result<Found, Error> {
        let mut found = Found::default();
        for call in calls {
            let is_write = call.is_write();
            let reply = match &self.thin {
                Some(thin) if let Some(time) = mode.repeats_for => {
                    Box::pin(thin::insist(thin, call, time)).await?
                }
                Some(thin) => thin.call(call).await?,
                None => self.client.call(call).await?,
            };
            note_reply(&mut found, &reply, is_write)?;
        }
        Ok(found)
    }
}

/// The result of a call that reads no key.
fn nothing<T>(_: T) -> Found {
    Found::default()
}

fn note_reply(found: &mut Found, reply: &RawReply, is_write: bool) -> Result<(), Error> {
    match reply {
        RawReply::Value(value) => found.note_read(value.as_deref()),
        RawReply::Page(page) => found.note_scan(page.pairs.iter()),
        RawReply::Results(results) => {
            if is_write {
                Error::check_writes(results)?;
            }
            for result in results.iter() {
                match result {
                    OperationResult::Error(error) => return Err(error.clone().into()),
                    OperationResult::NotFound => found.note_read(None),
                    OperationResult::Value(value) => found.note_read(Some(value)),
                    OperationResult::Done => {}
                }
            }
        }
        _ => {}
    }
    Ok(())
}
