//! A client that knows no regions and leaves all to one store, as those in other languages do.

use super::server_txn::outcome;
use super::{ServerTxn, committed, found, page};
use crate::call::Retry;
use crate::txn::{Changes, TxnRange, TxnScan};
use crate::{Credentials, Error, Timestamp};
use bytes::Bytes;
use pinion_capnp::admin::Info;
use pinion_capnp::client::RemoteHost;
use pinion_capnp::txn::server_txn::{Begin, Reply, Single, Source, Step};
use pinion_capnp::txn::{LeasedEdit, TxnPage};
use pinion_capnp::{Client as Connection, ClientError, RawCall, RawReply, RawRequest};
use pinion_runtime::{DeadlineTimer, now};
use pinion_txn::compute::{Edit, Operation};
use pinion_txn::{Change, Key, Mutation};
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// One connection to one store, which forwards calls and runs transactions. It tries nothing again.
/// Clones share it; runs on `pinion_runtime`.
#[derive(Clone)]
pub struct ThinClient {
    connection: Connection,
    host: RemoteHost,
    timer: DeadlineTimer,
    timeout: Duration,
}

/// A transaction that the store runs. Dropping it rolls it back.
pub struct ThinTransaction<'a> {
    client: &'a ThinClient,
    server_txn: Box<ServerTxn>,
    /// Changes that leave with the next read, or with the commit.
    unsent: RefCell<Vec<LeasedEdit>>,
    /// The scans that have begun since the last change. The store does not know them yet.
    new_scans: RefCell<Vec<Weak<Scan>>>,
    latest_scan_id: Cell<u32>,
}

/// A scan under way.
struct Scan {
    start: Vec<u8>,
    end: Vec<u8>,
    /// Its id, once the store has to know it.
    id: Cell<Option<u32>>,
}

impl ThinClient {
    /// Connects to a store. That, each call and each transaction may take `timeout`.
    pub async fn connect(address: SocketAddr, timeout: Duration) -> Result<Self, Error> {
        Self::connect_with(address, timeout, &Credentials::default()).await
    }

    /// The same with certificates or a token.
    pub async fn connect_with(
        address: SocketAddr,
        timeout: Duration,
        credentials: &Credentials,
    ) -> Result<Self, Error> {
        let timer = DeadlineTimer::default();
        let connect = async {
            let connection = Connection::connect_with(address, credentials).await?;
            // A store may deny the question. The next call then says why.
            if let Ok(info) = connection.ask(&Info).await {
                connection.accept_store(&info)?;
            }
            Ok(Self { host: connection.host().await?, connection, timer: timer.clone(), timeout })
        };
        let connected = timer.until(now() + timeout, connect).await;
        let connected = connected.unwrap_or(Err(ClientError::TimedOut(timeout)));
        connected.map_err(|last| Error::Unreachable { addresses: vec![address], last })
    }

    /// Does a raw call.
    pub async fn call(&self, call: RawCall) -> Result<RawReply, Error> {
        self.wait(call.is_write(), self.connection.call(&RawRequest::new(call))).await
    }

    /// Changes keys of any regions if all conditions hold. Returns the timestamp of the commit.
    pub async fn atomic_write(&self, changes: Changes) -> Result<Timestamp, Error> {
        let call = changes.given().map_or_else(Single::AtomicEdit, Single::AtomicWrite);
        outcome(Ok(self.wait(true, self.host.call(call)).await?), true).map(committed)
    }

    /// The values of up to 256 keys at a timestamp, or at a new one, and that timestamp.
    pub async fn read(
        &self,
        keys: &[Vec<u8>],
        at: Option<Timestamp>,
    ) -> Result<(Vec<Option<Bytes>>, Timestamp), Error> {
        let call = Single::Get(keys_of(keys), at.unwrap_or(Timestamp::ZERO), Source::default());
        let (found, read_ts) =
            found(outcome(Ok(self.wait(false, self.host.call(call)).await?), false)?);
        Ok((found.into_iter().map(|found| found.value).collect(), read_ts))
    }

    /// Begins a transaction, without a round trip of its own.
    pub fn begin(&self) -> Result<ThinTransaction<'_>, Error> {
        self.begin_with(|_| {})
    }

    /// The same, with options that `choose` sets.
    pub fn begin_with(
        &self,
        choose: impl FnOnce(&mut Begin),
    ) -> Result<ThinTransaction<'_>, Error> {
        let mut options = Begin::within(self.timeout);
        choose(&mut options);
        let server_txn = ServerTxn::open((&self.connection, &self.host), &self.timer, options)
            .map_err(Error::Failed)?;
        Ok(ThinTransaction {
            client: self,
            server_txn: Box::new(server_txn),
            unsent: RefCell::default(),
            new_scans: RefCell::default(),
            latest_scan_id: Cell::new(0),
        })
    }

    async fn wait<T>(
        &self,
        is_write: bool,
        call: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, Error> {
        if self.connection.is_closed() {
            return Err(Error::Failed(ClientError::Closed("the call was not sent".to_owned())));
        }
        let answer = self.timer.until(now() + self.timeout, call).await;
        answer.unwrap_or(Err(ClientError::TimedOut(self.timeout))).map_err(|error| match error {
            last @ ClientError::TimedOut(after) if !is_write => Error::TimedOut { after, last },
            error => Error::from_sent(error, is_write),
        })
    }
}

impl ThinTransaction<'_> {
    /// The values of up to 256 keys, in their order.
    pub async fn get<const N: usize>(&self, keys: [&[u8]; N]) -> Result<[Option<Bytes>; N], Error> {
        let (found, _) = found(self.step(Step::Get(keys.map(Key::new).into())).await?);
        let found = <[_; N]>::try_from(found).map_err(|found| {
            Error::Failed(ClientError::Protocol(format!("{} results for {N} keys", found.len())))
        })?;
        Ok(found.map(|found| found.value))
    }

    /// Like [`Self::get`], for a number of keys that is not known in advance.
    pub async fn batch_get(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Bytes>>, Error> {
        self.step(Step::Get(keys_of(keys))).await.map(values)
    }

    /// Waits for the locks of up to 256 keys, and returns their newest values, in their order.
    pub async fn lock(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Bytes>>, Error> {
        self.step(Step::Lock(keys_of(keys))).await.map(values)
    }

    /// Like [`Self::lock`], with a limit for the wait; see
    /// [`Transaction::lock_within`](crate::Transaction::lock_within).
    pub async fn lock_within(
        &self,
        keys: &[Vec<u8>],
        limit: Duration,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        self.step(Step::LockWithin(keys_of(keys), limit)).await.map(values)
    }

    /// The pairs of a range, in ascending order, up to `scan.limit`. They show the transaction's
    /// writes as they are at this call.
    pub fn scan(
        &self,
        scan: TxnScan,
    ) -> impl Future<Output = Result<Vec<(Vec<u8>, Bytes)>, Error>> {
        let (start, end) = (scan.start.clone(), scan.end.clone());
        let open = Rc::new(Scan { start, end, id: Cell::new(None) });
        self.new_scans.borrow_mut().push(Rc::downgrade(&open));
        async move {
            if scan.limit == 0 {
                return Ok(Vec::new());
            }
            let read = async |range: &TxnRange| self.page_of(&open, range).await;
            let pairs = TxnRange::from(scan).collect(read).await;
            if let Some(id) = open.id.get() {
                self.server_txn.send(Vec::new(), &Step::EndScan(id));
            }
            pairs
        }
    }

    /// Gives a key a value. If the store refuses that, the next read or the commit fails.
    pub fn put(&self, key: &[u8], value: &[u8]) {
        let change = Change::Put(Bytes::copy_from_slice(value));
        self.edit(Edit::Given(Mutation::new(Key::new(key), change)));
    }

    /// Deletes a key. It fails like [`Self::put`].
    pub fn delete(&self, key: &[u8]) {
        self.edit(Edit::Given(Mutation::new(Key::new(key), Change::Delete)));
    }

    /// Demands that nobody else changes a key until the commit. It fails like [`Self::put`].
    pub fn check(&self, key: &[u8]) {
        self.edit(Edit::Given(Mutation::new(Key::new(key), Change::Check)));
    }

    /// Lets the store compute a key's value from its newest one. It fails like [`Self::put`].
    pub fn compute(&self, key: &[u8], operation: Operation) {
        self.edit(Edit::Computed(Key::new(key), operation, None));
    }

    /// Commits, and returns the timestamp of the commit.
    pub async fn commit(self) -> Result<Timestamp, Error> {
        self.try_commit().await
    }

    /// Commits. After an error that [is retryable](Error::is_retryable), [`Self::restart`] begins
    /// the next try.
    pub async fn try_commit(&self) -> Result<Timestamp, Error> {
        self.step(Step::Commit).await.map(committed)
    }

    /// Begins the next try, without a round trip of its own. The store first locks keys of the
    /// earlier tries. If that fails, the next read or the commit does.
    pub fn restart(&self) {
        self.unsent.take();
        self.server_txn.restart();
    }

    /// Buffers a change, after it has told the store of the scans that must not see it.
    fn edit(&self, edit: Edit) {
        for scan in self.new_scans.take().iter().filter_map(Weak::upgrade) {
            self.latest_scan_id.update(|id| id + 1);
            let id = self.latest_scan_id.get();
            let begin = Step::BeginScan(id, scan.start.clone(), scan.end.clone());
            scan.id.set(Some(id));
            self.server_txn.send(self.unsent.take(), &begin);
        }
        self.unsent.borrow_mut().push(edit.into());
    }

    async fn page_of(&self, scan: &Scan, range: &TxnRange) -> Result<TxnPage, Error> {
        let step = match scan.id.get() {
            Some(id) => Step::ContinueScan(id, Box::new(range.0.clone())),
            None => Step::Scan(range.0.clone()),
        };
        self.step(step).await.map(page)
    }

    async fn step(&self, step: Step) -> Result<Reply, Error> {
        self.server_txn.exchange(self.unsent.take(), &step, &Retry::new(self.client.timeout)).await
    }
}

fn keys_of(keys: &[Vec<u8>]) -> Vec<Key> {
    keys.iter().map(|key| Key::new(key)).collect()
}

fn values(reply: Reply) -> Vec<Option<Bytes>> {
    found(reply).0.into_iter().map(|found| found.value).collect()
}
