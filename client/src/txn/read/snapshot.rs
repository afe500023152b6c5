//! Reads of a snapshot.

use super::TxnRange;
use crate::call::{Admitted, Beginning, NewWork, Retry};
use crate::routing::{Entry, Failure};
use crate::txn::batches::Lone;
use crate::txn::gateway::ServerTxn;
use crate::txn::{Failures, Read, TxnClient, TxnOptions};
use crate::{ClientError, Error};
use bytes::Bytes;
use futures_channel::oneshot;
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pinion_capnp::client::scope::Scope;
use pinion_capnp::interface::{Call, Method};
use pinion_capnp::txn::{Found, GetKeys, Header, InRegion, TxnKv};
use pinion_runtime::{Instant, boxed, compiled_once};
use pinion_txn::Key;
use pinion_txn::read::{Fate, KnownTransactions};
use pinion_types::{Refusal, Timestamp, TxnRefusal};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// Calls of one read under way at most.
const CALLS_MAX: usize = 16;
/// Keys that one call reads at most. Calls read fewer if a store refuses the values' size.
const KEYS_AT_ONCE: usize = 64;

/// Which state is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum At {
    /// The state of now.
    Now,
    /// The state as it was this long ago. Refused if the cluster cannot tell when that was, because
    /// it was down for long since then, or started with a wrong clock.
    Age(Duration),
    /// The state at a timestamp that was issued.
    Timestamp(Timestamp),
}

/// What a scan is over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnScan {
    /// The first key.
    pub start: Vec<u8>,
    /// The first key after the range; empty for the end of all keys.
    pub end: Vec<u8>,
    /// Pairs at most.
    pub limit: usize,
}

/// The state of all transactional keys at one timestamp.
pub struct Snapshot {
    txns: TxnClient,
    /// A transaction moves it forward when it locks a key that has changed.
    pub(in crate::txn) read_ts: Cell<Timestamp>,
    /// How long a read may take, where there is no `deadline`.
    timeout: Duration,
    /// When all reads must have ended.
    pub(in crate::txn) deadline: Option<Instant>,
    lock_wait: Duration,
    from_replicas: Cell<bool>,
    reads_next_alone: Cell<bool>,
    /// Whether a leader has worked for it. Its further calls then go before new work.
    pub(in crate::txn) has_begun: Cell<bool>,
    pub(in crate::txn) beginning: Beginning,
    /// What was learned about transactions whose locks were in the way.
    known: RefCell<KnownTransactions>,
    /// The store's half of the transaction that has this snapshot, if a store runs that.
    pub(in crate::txn) server_txn: Option<Box<ServerTxn>>,
}

impl TxnClient {
    /// The snapshot at a timestamp that is issued.
    pub(crate) fn snapshot_at_issued(&self, read_ts: Timestamp) -> Snapshot {
        let options = TxnOptions { timeout: self.calls.timeout(), ..TxnOptions::default() };
        Snapshot::new(self.clone(), read_ts, &options)
    }

    /// Finishes a transaction's read that batches have handed back.
    pub(crate) async fn finish_read(&self, read: Read, failures: Failures) -> Result<Read, Error> {
        let Read { timeout, lock_wait, .. } = read;
        let options = TxnOptions { timeout, lock_wait, ..TxnOptions::default() };
        let mut snapshot = Snapshot::new(self.clone(), read.at, &options);
        snapshot.deadline = read.deadline;
        snapshot.beginning = Beginning::Transaction;
        let mut retry = snapshot.retry();
        retry.deadline = read.ends_at.unwrap_or(retry.deadline);
        if failures.0.is_empty() && pinion_runtime::now() >= retry.deadline {
            return Err(Error::timed_out(timeout));
        }
        snapshot.find_rest((read, failures), retry, Admitted::default()).await
    }

    /// Reads without writing.
    pub(crate) async fn snapshot(&self, at: At) -> Result<Snapshot, Error> {
        let read_ts = match at {
            At::Now => self.timestamp().await?,
            At::Age(age) => self.timestamp_ago(age).await?,
            At::Timestamp(ts) => {
                // A store would believe a timestamp of the next second.
                let latest = self.timestamp().await?;
                if ts > latest {
                    return Err(Error::from_txn(TxnRefusal::FromFuture(latest)));
                }
                ts
            }
        };
        if read_ts == Timestamp::ZERO {
            return Err(
                Refusal::invalid("the requested time is before the first transaction").into()
            );
        }
        Ok(self.snapshot_at_issued(read_ts))
    }
}

impl Snapshot {
    pub(crate) fn new(txns: TxnClient, read_ts: Timestamp, options: &TxnOptions) -> Self {
        // Later writes of this client commit above the snapshot, even if it has not been read yet.
        txns.inner.clocks.observe(read_ts);
        let (timeout, lock_wait) = (options.timeout, options.lock_wait);
        let read_ts = Cell::new(read_ts);
        Self {
            txns,
            read_ts,
            timeout,
            deadline: None,
            lock_wait,
            from_replicas: Cell::new(false),
            reads_next_alone: Cell::new(false),
            has_begun: Cell::new(false),
            beginning: Beginning::Read,
            known: RefCell::default(),
            server_txn: None,
        }
    }

    /// Whether followers answer the reads; by default leaders do. The results are the same. A read
    /// goes to the leader if the follower does not answer it, or meets a lock.
    pub fn set_from_replicas(&self, from_replicas: bool) {
        self.from_replicas.set(from_replicas);
    }

    /// The same for reads that other work needs to go on.
    pub(crate) fn for_begun_work(self) -> Self {
        self.has_begun.set(true);
        self
    }

    /// Whether its next call has to be admitted by a leader's window.
    pub(in crate::txn) fn is_new(&self) -> bool {
        !self.has_begun.get() && !self.from_replicas.get()
    }

    /// Waits until the leader of a stored key has capacity, unless the work has begun.
    pub(in crate::txn) async fn admit(
        &self,
        stored: &[u8],
        work: NewWork,
        retry: &Retry,
    ) -> Result<Admitted, Error> {
        let entry = self.is_new().then(|| self.txns.router().cache().find(stored));
        match entry.flatten() {
            Some(entry) => self.txns.calls.admit(&entry, work, retry).await,
            None => Ok(Admitted::default()),
        }
    }

    /// Notes the end of a read's try. Only the first one counts in the window, so a long wait for
    /// a lock or for a leader is not taken for load.
    pub(super) fn note_try(&self, is_answered: bool, admitted: &mut Admitted, retry: &Retry) {
        let admitted = std::mem::take(admitted);
        if is_answered {
            self.has_begun.set(true);
            admitted.answer(retry.time());
        }
    }

    /// Tries a read of a region once.
    pub(in crate::txn) async fn try_read<C: Clone, A>(
        &self,
        entry: &Rc<Entry>,
        retry: &Retry,
        command: C,
    ) -> Result<Result<A, TxnRefusal>, Failure>
    where
        InRegion<C>: Method<TxnKv> + Call<Answer = Result<A, TxnRefusal>>,
    {
        if self.from_replicas.get() {
            let call = InRegion { header: self.header(entry, retry), command: command.clone() };
            if let Some(answer) = Box::pin(self.txns.try_follower(entry, retry, call)).await {
                return Ok(Ok(answer));
            }
        }
        self.txns.try_txn(entry, retry, self.header(entry, retry), command).await
    }

    /// The same, all of whose reads together end at a deadline.
    #[must_use]
    pub fn with_deadline(self, deadline: Instant) -> Self {
        Self { deadline: Some(deadline), ..self }
    }

    /// The tries of one read, or of a commit that follows the reads.
    pub(in crate::txn) fn retry(&self) -> Retry {
        match self.deadline {
            Some(deadline) => Retry::until(self.timeout, deadline),
            None => Retry::new(self.timeout),
        }
    }

    pub(in crate::txn) fn txns(&self) -> &TxnClient {
        &self.txns
    }

    /// The snapshot's timestamp.
    pub fn read_ts(&self) -> Timestamp {
        self.read_ts.get()
    }

    /// A key's value.
    pub async fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(self.find_one(Key::new(key)).await?.value)
    }

    /// Lets its next read make calls of its own, because a batch has skipped that read.
    #[doc(hidden)]
    pub fn read_next_alone(&self) {
        self.reads_next_alone.set(true);
    }

    /// The version of a key.
    pub(in crate::txn) async fn find_one(&self, key: Key) -> Result<Found, Error> {
        if self.uses_gateway() {
            return Ok(self.find_at_gateway(std::slice::from_ref(&key)).await?.remove(0));
        }
        Ok(self.find_few(vec![(key, None)]).await?.slots.remove(0).1.unwrap_or_default())
    }

    /// Finds the versions of a few keys, in batches with the gets of other callers.
    pub(in crate::txn) async fn find_few(
        &self,
        slots: Vec<(Key, Option<Found>)>,
    ) -> Result<Read, Error> {
        let retry = self.retry();
        let options = TxnOptions { timeout: self.timeout, ..TxnOptions::default() };
        let read = Read::of(slots, self.read_ts(), &options);
        let Some((first, _)) = read.slots.first() else { return Ok(read) };
        let mut admitted = self.admit(first.stored(), self.beginning.into(), &retry).await?;
        let mut listed = (read, Failures::default());
        if !self.from_replicas.get() && !self.reads_next_alone.take() {
            let (caller, ended) = oneshot::channel();
            let terms = (retry.deadline, Lone::HandedBack);
            self.txns.get_in_batches(listed.0, terms, move |listed| drop(caller.send(listed)));
            listed = ended.await.map_err(|_| Error::Ended)?;
        }
        if listed.0.is_complete() {
            self.note_try(true, &mut admitted, &retry);
            if !Scope::is_limited() {
                return Ok(listed.0);
            }
        }
        self.find_rest(listed, retry, admitted).await
    }

    /// Finds the versions that batches have not brought, and reserves memory for the others.
    #[compiled_once(?Send)]
    async fn find_rest(
        &self,
        (mut read, failures): (Read, Failures),
        retry: Retry,
        admitted: Admitted,
    ) -> Result<Read, Error> {
        let admitted = Cell::new(admitted);
        let find = async |(index, (key, slot)): (usize, &mut (Key, Option<Found>))| {
            let found: Result<Found, Error> = match slot.take() {
                Some(found) => {
                    Scope::hold(value_bytes([&found])).map(|()| found).map_err(Error::Failed)
                }
                None => {
                    let failed = failures.0.iter().find(|it| it.0 == index).map(|it| it.1.clone());
                    boxed(|| self.find_alone(key, retry.clone(), admitted.take(), failed)).await
                }
            };
            match found {
                // A gateway reserves memory for the answer only when it has the sizes of all
                // values.
                Err(error @ Error::Failed(ClientError::NoRoom(_))) => Ok(Err(error)),
                found => {
                    *slot = Some(found?);
                    Ok::<_, Error>(Ok(()))
                }
            }
        };
        let ends = try_join_all(read.slots.iter_mut().enumerate().map(find)).await?;
        ends.into_iter().collect::<Result<(), Error>>().map(|()| read)
    }

    /// The version of a key, by calls for it alone. `failed` is the failure of a shared call.
    async fn find_alone(
        &self,
        key: &Key,
        mut retry: Retry,
        mut admitted: Admitted,
        failed: Option<Failure>,
    ) -> Result<Found, Error> {
        if let Some(failure) = failed {
            admitted = Admitted::default();
            retry.after(failure).await?;
        }
        loop {
            let answer = match self.txns.router().locate(key.stored()).await {
                Ok(entry) => {
                    let get = GetKeys { keys: vec![key.clone()], read_ts: Some(self.read_ts()) };
                    self.try_read(&entry, &retry, get).await
                }
                Err(failure) => Err(failure),
            };
            self.note_try(answer.is_ok(), &mut admitted, &retry);
            match answer {
                Ok(Ok(found)) => return Ok(found.into_iter().next().unwrap_or_default()),
                Ok(Err(refusal)) => self.go_on_after(refusal, &mut retry).await?,
                Err(failure) => retry.after(failure).await?,
            }
        }
    }

    /// Lets its reads ignore the locks of a transaction that reads while it commits.
    pub(in crate::txn) fn pass_locks_of(&self, start_ts: Timestamp) {
        self.known.borrow_mut().add(start_ts, Fate::NotUntil(Timestamp::MAX));
    }

    /// The header of a read in a region.
    pub(in crate::txn) fn header(&self, entry: &Entry, retry: &Retry) -> Header {
        let mut header = self.txns.txn_header(entry, retry, self.lock_wait);
        header.known = self.known.borrow().clone();
        header
    }

    /// The values of several keys, in their order.
    pub async fn batch_get(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Bytes>>, Error> {
        let keys: Vec<Key> = keys.iter().map(|key| Key::new(key)).collect();
        self.values_of(self.versions(&keys).await?)
    }

    /// The answer of a `batch_get`, within its bound. A transaction's own writes do not count.
    pub(in crate::txn) fn values_of(&self, found: Vec<Found>) -> Result<Vec<Option<Bytes>>, Error> {
        let stored = found.iter().filter(|it| it.commit_ts != Timestamp::ZERO);
        let bytes: usize = stored.flat_map(|it| &it.value).map(Bytes::len).sum();
        self.txns.calls.read_budget().check_values(bytes)?;
        Ok(found.into_iter().map(|found| found.value).collect())
    }

    #[compiled_once(?Send)]
    pub(in crate::txn) async fn find_in_regions(&self, keys: &[Key]) -> Result<Vec<Found>, Error> {
        let mut retry = self.retry();
        let Some(first) = keys.first() else { return Ok(Vec::new()) };
        let mut admitted = self.admit(first.stored(), self.beginning.into(), &retry).await?;
        let mut found = if keys.len() <= CALLS_MAX * KEYS_AT_ONCE && !self.from_replicas.get() {
            self.txns.get_by_core(keys, self.read_ts(), &retry).await
        } else {
            vec![None; keys.len()]
        };
        let reservation = &self.txns.calls.read_budget().begin();
        reservation.add_values(value_bytes(found.iter().flatten()))?;
        let mut keys_at_once = KEYS_AT_ONCE;
        // A gateway reserves memory for the answer only when all regions have answered.
        let mut budget_error = None;
        while found.iter().any(Option::is_none) {
            let left =
                keys.iter().enumerate().filter(|(index, _)| found[*index].is_none()).collect();
            let parts = match self.txns.part_by_region(left, |(_, key)| key.stored()).await {
                Ok(parts) => parts,
                Err(failure) => {
                    admitted = Admitted::default();
                    retry.after(failure).await?;
                    continue;
                }
            };
            let parts = parts
                .iter()
                .flat_map(|(entry, part)| part.chunks(keys_at_once).map(move |it| (entry, it)));
            let calls = parts.map(|(entry, part)| {
                let keys = part.iter().map(|(_, key)| Key::clone(key)).collect();
                let get = GetKeys { keys, read_ts: Some(self.read_ts()) };
                // Each call judges by itself how long its answer takes.
                let retry = retry.clone();
                async move {
                    let answer = self.try_read(entry, &retry, get).await;
                    if let Ok(Ok(values)) = &answer {
                        reservation.add_values(value_bytes(values))?;
                    }
                    Ok::<_, Refusal>((part, answer))
                }
            });
            let calls: Vec<_> = calls.collect();
            let answers: Vec<_> =
                stream::iter(calls).buffer_unordered(CALLS_MAX).try_collect().await?;
            self.note_try(answers.iter().all(|(_, it)| it.is_ok()), &mut admitted, &retry);
            for (part, answer) in answers {
                let mut fill = |values: Vec<Found>| {
                    let mut values = values.into_iter();
                    for (index, _) in part {
                        found[*index] = Some(values.next().unwrap_or_default());
                    }
                };
                match answer {
                    Ok(Ok(values)) => fill(values),
                    Err(Failure::Final(error @ Error::Failed(ClientError::NoRoom(_)))) => {
                        budget_error = Some(error);
                        fill(Vec::new());
                    }
                    Err(Failure::Final(Error::Refused(Refusal::TooLarge { .. })))
                        if part.len() > 1 =>
                    {
                        keys_at_once = keys_at_once.min(part.len().div_ceil(4));
                    }
                    Ok(Err(refusal)) => self.go_on_after(refusal, &mut retry).await?,
                    Err(failure) => retry.after(failure).await?,
                }
            }
        }
        self.note_try(true, &mut admitted, &retry);
        budget_error
            .map_or_else(|| Ok(found.into_iter().map(Option::unwrap_or_default).collect()), Err)
    }

    /// The pairs of a range, in ascending order, up to `scan.limit`.
    pub async fn scan(&self, scan: TxnScan) -> Result<Vec<(Vec<u8>, Bytes)>, Error> {
        let mut retry = self.retry();
        let read = async |range: &TxnRange| self.page(range, &mut retry).await.map(Into::into);
        TxnRange::from(scan).collect(read).await
    }

    /// Finds a way past the lock that is in the way, or fails.
    #[compiled_once(?Send)]
    pub(in crate::txn) async fn go_on_after(
        &self,
        refusal: TxnRefusal,
        retry: &mut Retry,
    ) -> Result<(), Error> {
        let TxnRefusal::Locked(lock) = refusal else {
            let error = Error::from_txn(refusal);
            let is_step = matches!(self.beginning, Beginning::Transaction);
            return Err(if is_step { error.in_transaction() } else { error });
        };
        let fate = self.txns.get_past(&lock, Some(self.read_ts()), retry).await?;
        self.known.borrow_mut().add(lock.start_ts, fate);
        match fate {
            // Its commit is above the snapshot, or known.
            Fate::NotUntil(ts) if ts < self.read_ts() => self.txns.wait_for(&lock, retry).await,
            _ => Ok(()),
        }
    }
}

fn value_bytes<'a>(found: impl IntoIterator<Item = &'a Found>) -> usize {
    found.into_iter().filter_map(|found| found.value.as_ref()).map(Bytes::len).sum()
}
