//! Transactions over all regions, with snapshot isolation or serializable, after Percolator.
//!
//! A [`Transaction`] reads one snapshot and its own writes, and keeps the writes until it commits.
//! A [`Snapshot`] reads without writing. The [`TxnClient`] makes both.
//!
//! | module | content |
//! | --- | --- |
//! | `route` | whether a call is routed, or left to a gateway |
//! | `timestamps`, `region` | one request to the oracle for all who wait; a call for one region |
//! | `admission` | when a transaction begins on an overloaded core |
//! | `read`, `write` | gets, scans and the read set; buffered changes and atomic writes |
//! | `commit`, `tries` | the paths of a commit and its outcome; running until it commits |
//! | `locks` | pessimistic locks, and resolving the locks of others |
//! | `batches` | one call for the same step of many small transactions |
//! | `leases` | the records of leases |
//! | `gateway` | transactions that a store runs for this client |
//! | `relay` | calls that a store makes for others |

mod admission;
mod batches;
mod commit;
mod gateway;
mod leases;
mod locks;
mod open_steps;
mod read;
mod region;
mod relay;
mod route;
mod timestamps;
mod tries;
mod write;

pub(crate) use admission::DeferredStart;
pub use batches::{Draft, Failures, Read};
pub use gateway::{ThinClient, ThinTransaction};
pub(crate) use leases::{
    LOOKUPS_MAX, Member, MemberPage, RecordVisibility, Source, check_count, key_of, parse_count,
};
pub(crate) use locks::WaitPolicy;
pub use locks::{Caller, TxnOutcome};
pub(crate) use open_steps::OpenSteps;
pub use read::{At, OpenScan, Snapshot, SnapshotHold, TxnRange, TxnScan, Version};
pub use relay::Relayed;
pub use tries::Footprint;
pub use write::Changes;
pub(crate) use write::{Size, check_size};

use crate::call::{Beginning, Calls};
use crate::routing::Router;
use crate::{Error, Operation, Timestamp};
use admission::{Entrance, Placeholder, Places};
use batches::{Cleanups, UnfinishedCommit};
use bytes::Bytes;
use leases::{Capacity, NamedLeases};
use locks::{KeyPauses, KeyQueues, PessimisticLocks, Renewals};
use pinion_txn::lease::record::Since;
use pinion_txn::read::Fate;
use pinion_txn::{Change, Condition, Key, ValueBuffer};
use read::{OpenScans, Replicas, TrackedReads};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::rc::Rc;
use std::time::Duration;
use timestamps::Clocks;
use tries::UsedKeys;

/// How transactions run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnOptions {
    /// Whether the transaction comes after everything that was committed before its commit began,
    /// by whomever. Default false: then this holds for what was committed before the transaction
    /// began, and for what its own client has seen. True costs one more round trip.
    pub strict: bool,
    /// How long all tries together may take. Default 10 s. Too short: transactions fail while a
    /// region elects a leader. Too long: a caller waits long for a cluster that is gone.
    pub timeout: Duration,
    /// How often [`Cluster::transact`](crate::Cluster::transact) runs a transaction at most. By
    /// default only the timeout ends the tries.
    pub tries_max: u32,
    /// How long a store lets a call wait for the lock of another transaction before the client asks
    /// what became of that one. Default 10 ms. Shorter: more questions. Longer: a reader waits
    /// longer for a transaction whose client is gone.
    pub lock_wait: Duration,
}

impl Default for TxnOptions {
    fn default() -> Self {
        Self {
            strict: false,
            timeout: Duration::from_secs(10),
            tries_max: u32::MAX,
            lock_wait: Duration::from_millis(10),
        }
    }
}

/// Begins transactions and snapshots, and has what they share.
#[derive(Clone)]
pub(crate) struct TxnClient {
    calls: Calls,
    inner: Rc<Inner>,
    /// They leave with the next prewrite, so a client with its own connections has its own.
    held_cleanups: Rc<Cleanups>,
    shown: RecordVisibility,
}

#[derive(Default)]
struct Inner {
    clocks: Clocks,
    /// How many tasks are removing what finished transactions and dropped leases have left.
    cleanups: Cell<usize>,
    replicas: Replicas,
    key_queues: KeyQueues,
    key_pauses: KeyPauses,
    renewals: Rc<Renewals>,
    places: Places,
    placeholder: Placeholder,
    /// Since when the cluster keeps leases, once that is known.
    leases_since: Cell<Option<Since>>,
    lease_capacity: Capacity,
    /// Whether the cluster is known to have adopted the marks of locks.
    has_lock_marks: Cell<bool>,
}

impl TxnClient {
    pub(crate) fn new(calls: Calls) -> Self {
        let shown = RecordVisibility::Ordinary;
        Self { calls, inner: Rc::default(), held_cleanups: Rc::default(), shown }
    }

    fn with_calls(&self, calls: Calls) -> Self {
        let held_cleanups = self.held_cleanups.clone();
        Self { calls, inner: self.inner.clone(), held_cleanups, shown: self.shown }
    }

    pub(crate) fn with_timeout(&self, call_timeout: Duration) -> Self {
        self.with_calls(self.calls.with_timeout(call_timeout))
    }

    pub(crate) fn with_own_connections(&self) -> Self {
        Self { held_cleanups: Rc::default(), ..self.with_calls(self.calls.with_own_connections()) }
    }

    /// The same client, with its own options, on the connections of `other`.
    pub(crate) fn with_connections_of(&self, other: &Calls) -> Self {
        self.with_calls(other.with_options(self.calls.options().clone()))
    }

    #[inline]
    pub(crate) fn calls(&self) -> &Calls {
        &self.calls
    }

    #[inline]
    pub(crate) fn router(&self) -> &Router {
        self.calls.router()
    }

    /// Counts background work for which [`Self::finish_cleanups`] waits.
    pub(crate) fn begin_cleanup(&self) {
        self.inner.cleanups.update(|count| count + 1);
    }

    pub(crate) fn end_cleanup(&self) {
        self.inner.cleanups.update(|count| count - 1);
    }

    /// A transaction that has done nothing.
    fn transaction_at(&self, start_ts: Timestamp, options: TxnOptions) -> Transaction {
        let mut snapshot = Snapshot::new(self.clone(), start_ts, &options);
        snapshot.beginning = Beginning::Transaction;
        let arrived = pinion_runtime::now();
        Transaction {
            start_ts: Cell::new(start_ts),
            begun: Cell::new(arrived),
            arrived,
            wait_policy: WaitPolicy::default(),
            has_next_try: false,
            entrance: Entrance::default(),
            leasing: NamedLeases::default(),
            snapshot,
            options,
            writes: RefCell::default(),
            scans: RefCell::default(),
            conditions: RefCell::default(),
            values: RefCell::default(),
            size: Cell::default(),
            seen: RefCell::default(),
            computed: RefCell::default(),
            is_serializable: Cell::new(false),
            is_bulk: Cell::new(false),
            has_lease_records: Cell::new(false),
            locking: PessimisticLocks::default(),
            footprint: RefCell::default(),
            unfinished: RefCell::default(),
            open_steps: OpenSteps::default(),
        }
    }
}

/// A transaction on the client's thread. It reads the snapshot of its beginning and its own writes.
/// Most programs want [`SendTransaction`](crate::SendTransaction).
///
/// If the future of a get, a scan or a lock is dropped before its end, the commit fails with
/// [`Error::StepDropped`].
pub struct Transaction {
    /// Its admission may replace it.
    start_ts: Cell<Timestamp>,
    /// When that was asked for, and when its program began the transaction.
    begun: Cell<pinion_runtime::Instant>,
    arrived: pinion_runtime::Instant,
    wait_policy: WaitPolicy,
    /// Whether it surely runs again if it gives way.
    has_next_try: bool,
    entrance: Entrance,
    leasing: NamedLeases,
    snapshot: Snapshot,
    options: TxnOptions,
    /// What it does to keys.
    writes: RefCell<BTreeMap<Key, Change>>,
    /// The undo log that shows each open scan the writes as they were when it began.
    scans: RefCell<OpenScans>,
    /// What must hold of some of these keys when it commits.
    conditions: RefCell<BTreeMap<Key, Condition>>,
    /// The memory of the values in `writes`.
    values: RefCell<ValueBuffer>,
    size: Cell<Size>,
    /// What it has read, to find out whether others have changed it.
    seen: RefCell<TrackedReads>,
    /// What the store is to compute. Each of these keys has a check in `writes`.
    computed: RefCell<BTreeMap<Key, Vec<Operation>>>,
    is_serializable: Cell<bool>,
    /// Whether a one-phase commit may have any size.
    is_bulk: Cell<bool>,
    /// Whether its commit has checked the caller's keys, and added the records of its leases.
    has_lease_records: Cell<bool>,
    locking: PessimisticLocks,
    /// What earlier tries have used, and a commit that has failed.
    footprint: RefCell<UsedKeys>,
    /// The commit that a batch has begun for its draft.
    unfinished: RefCell<Option<Box<UnfinishedCommit>>>,
    open_steps: OpenSteps,
}

impl Transaction {
    /// The same transaction, whose reads and commit are not tried again after a deadline.
    #[must_use]
    pub fn with_deadline(self, deadline: pinion_runtime::Instant) -> Self {
        Self { snapshot: self.snapshot.with_deadline(deadline), ..self }
    }

    pub(crate) fn txns(&self) -> &TxnClient {
        self.snapshot.txns()
    }

    /// Fails if it has a deadline, and that has passed.
    pub(crate) fn check_deadline(&self) -> Result<(), Error> {
        match self.snapshot.deadline.is_some_and(|deadline| pinion_runtime::now() >= deadline) {
            true => Err(Error::timed_out(self.options.timeout)),
            false => Ok(()),
        }
    }

    /// Whether the commit fails if others have changed a key or a range that the transaction has
    /// read. By default only changes of the keys that it writes make it fail.
    ///
    /// Call it before the first read. If the reads were too many to track by then, a change of a
    /// key between them can fail the commit too.
    pub fn set_serializable(&self, is_serializable: bool) {
        self.seen.borrow_mut().set_keeps_all(is_serializable);
        self.is_serializable.set(is_serializable);
    }

    /// Whether followers answer its reads; see [`Snapshot::set_from_replicas`].
    pub fn set_from_replicas(&self, from_replicas: bool) {
        self.snapshot.set_from_replicas(from_replicas);
    }

    /// A key's value.
    pub fn get(&self, key: &[u8]) -> impl Future<Output = Result<Option<Bytes>, Error>> {
        self.open_steps.track(async move {
            let key = Key::new(key);
            if self.must_enter() {
                self.enter(Some(&key), self.locking.is_pessimistic()).await?;
            }
            if self.reads_slowly() {
                return Ok(Box::pin(self.versions(vec![key])).await?.remove(0).value);
            }
            match self.writes.borrow().get(&key) {
                Some(Change::Put(value)) => return Ok(Some(value.clone())),
                Some(Change::Delete) => return Ok(None),
                Some(Change::Check) | None => {}
            }
            let read_ts = self.read_ts();
            let value = self.snapshot.find_one(key.clone()).await?.value;
            if self.read_ts() != read_ts {
                return Ok(Box::pin(self.versions(vec![key])).await?.remove(0).value);
            }
            self.seen.borrow_mut().add_key(key);
            Ok(value)
        })
    }

    /// The values of several keys, in their order. Those of one region take one call.
    pub fn batch_get(
        &self,
        keys: &[Vec<u8>],
    ) -> impl Future<Output = Result<Vec<Option<Bytes>>, Error>> {
        self.open_steps.track(async move {
            let keys = keys.iter().map(|key| Key::new(key)).collect();
            self.snapshot.values_of(self.versions(keys).await?)
        })
    }

    /// The pairs of a range, in ascending order, up to `scan.limit`. They show the transaction's
    /// writes as they are at this call.
    pub fn scan(
        &self,
        scan: TxnScan,
    ) -> impl Future<Output = Result<Vec<(Vec<u8>, Bytes)>, Error>> {
        let open = self.begin_scan(&scan.start, &scan.end);
        self.open_steps.track(async move {
            let mut retry = self.snapshot.retry();
            let read = async |range: &TxnRange| {
                self.page(range, Some(&open), &mut retry).await.map(Into::into)
            };
            TxnRange::from(scan).collect(read).await
        })
    }

    /// Gives a key a value when the transaction commits.
    ///
    /// # Errors
    /// At once if the key, the value or the transaction is too large.
    pub fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.write(key, (value.len(), 0), |others| {
            Change::Put(match others {
                Some(others) => self.values.borrow_mut().copy(value, others),
                // A value that is replaced again and again must not fill shared memory.
                None => Bytes::copy_from_slice(value),
            })
        })
    }

    /// Deletes a key when the transaction commits.
    ///
    /// # Errors
    /// As [`Self::put`].
    pub fn delete(&self, key: &[u8]) -> Result<(), Error> {
        self.write(key, (0, 0), |_| Change::Delete)
    }

    /// Demands that nobody else changes a key between the transaction's snapshot and its commit.
    /// Two transactions that each read what the other writes could otherwise both commit. A key
    /// that the transaction writes has this anyway.
    ///
    /// # Errors
    /// As [`Self::put`].
    pub fn check(&self, key: &[u8]) -> Result<(), Error> {
        let is_written = self.writes.borrow().contains_key(&Key::new(key));
        if !is_written {
            self.write(key, (0, 0), |_| Change::Check)?;
        }
        self.note_checked(Key::new(key));
        Ok(())
    }

    /// Writes a value of `bytes`, and counts `more` besides. `change` gets the number of keys
    /// written so far, or `None` if this key is among them.
    fn write(
        &self,
        key: &[u8],
        (bytes, more): (usize, usize),
        change: impl FnOnce(Option<usize>) -> Change,
    ) -> Result<(), Error> {
        let mut writes = self.writes.borrow_mut();
        let count = writes.len();
        let entry = writes.entry(Key::new(key));
        let replaced = if let Entry::Occupied(it) = &entry { Some(it.get()) } else { None };
        let before = replaced.map(value_len);
        self.size.set(self.size.get().with_write(key, before, bytes)?.with_bytes(more)?);
        self.save_for_scans(entry.key(), replaced);
        self.computed.borrow_mut().remove(entry.key());
        self.leasing.detach(entry.key());
        entry.insert_entry(change(before.is_none().then_some(count)));
        Ok(())
    }

    /// Takes changes whose keys and sizes are checked already. A check replaces nothing.
    pub(crate) fn take_over(&self, changes: BTreeMap<Key, Change>) {
        let mut writes = self.writes.borrow_mut();
        for (key, change) in changes {
            let before = writes.get(&key).map(value_len);
            if before.is_some() && change == Change::Check {
                continue;
            }
            let (key_len, bytes) = (key.caller_key_inline().len(), value_len(&change));
            self.size.update(|size| size.unchecked(key_len, before, bytes));
            self.save_for_scans(&key, writes.get(&key));
            self.computed.borrow_mut().remove(&key);
            self.leasing.detach(&key);
            writes.insert(key, change);
        }
    }

    /// Counts a key as read, because the caller has checked it.
    pub(crate) fn note_checked(&self, key: Key) {
        if let Some(server_txn) = &self.snapshot.server_txn {
            server_txn.checked.borrow_mut().insert(key.clone());
        }
        self.seen.borrow_mut().add_key(key);
    }

    /// Gives the transaction up. Its pessimistic locks end in the background.
    pub fn rollback(self) {
        drop(self);
    }

    /// Whether keys of one region commit in one phase, however many they are. If a store does not
    /// take so much at once, the commit fails with `TooLarge`, and nothing is written.
    ///
    /// It is for loads. A one-phase commit logs each value once, and the other paths twice. Unlike
    /// an atomic write, it may be sent again when its answer is lost.
    #[doc(hidden)]
    pub fn set_bulk(&self, is_bulk: bool) {
        self.is_bulk.set(is_bulk);
    }
}

/// Whether a transaction may still commit.
fn is_alive(fate: Fate) -> bool {
    matches!(fate, Fate::NotUntil(ts) if ts < Timestamp::MAX)
}

fn value_len(change: &Change) -> usize {
    change.value().map_or(0, <[u8]>::len)
}
