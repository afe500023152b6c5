//! Watches for any executor, and for programs without one.

use super::{Blocking, Client, block_on};
use crate::error::catch_panic;
use crate::{Cluster, Error, Timestamp, WatchBatch, WatchFrom, WatchRange};
use futures_channel::oneshot;
use futures_util::future::{Either, select};
use pinion_capnp::watch::WAIT_MAX;
use std::pin::pin;

/// The watch that [`Client::watch`] returns, for any thread. Dropping it ends the watch.
pub struct SendWatcher {
    client: Client,
    /// The id of the cluster in which it has begun.
    cluster: u64,
    range: WatchRange,
    mark: Timestamp,
    position: Vec<u8>,
}

/// # Watches
impl Client {
    /// Begins to watch a range of raw or transactional keys. With [`WatchFrom::Now`], the watcher
    /// delivers every change that is made after this returns.
    ///
    /// # Errors
    /// [`InvalidArgument`](crate::ErrorKind::InvalidArgument) for a position of another range or
    /// cluster.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{ColumnFamily, EventKind, WatchFrom, WatchRange};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let range = WatchRange::raw(b"config/", b"config0");
    /// let mut watcher = client.watch(&range, WatchFrom::Now).await?;
    /// client.put(ColumnFamily::Default, b"config/mode", b"fast", None).await?;
    /// let batch = watcher.next().await?;
    /// assert_eq!(batch.events[0].kind, EventKind::Put("fast".into()));
    ///
    /// // Any client can go on from a position.
    /// client.delete(ColumnFamily::Default, b"config/mode").await?;
    /// let mut watcher = client.watch(&range, WatchFrom::Position(batch.position)).await?;
    /// assert_eq!(watcher.next().await?.events[0].kind, EventKind::Delete);
    /// # Ok(()) });
    /// ```
    pub async fn watch(&self, range: &WatchRange, from: WatchFrom) -> Result<SendWatcher, Error> {
        let (client, range) = (self.clone(), range.clone());
        self.run(move |cluster| async move {
            let watcher = cluster.watch(&range, from).await?;
            let mark = watcher.mark();
            Ok(SendWatcher {
                client,
                cluster: cluster.id(),
                range,
                mark,
                position: watcher.position(),
            })
        })
        .await
    }
}

impl Blocking<'_> {
    /// Begins to watch a range of keys; see [`Cluster::watch`](crate::Cluster::watch).
    #[inline]
    pub fn watch(&self, range: &WatchRange, from: WatchFrom) -> Result<SendWatcher, Error> {
        block_on(self.0.watch(range, from))
    }
}

impl SendWatcher {
    /// Waits for events, or for a later mark of transactional keys. Dropping the future loses no
    /// event.
    ///
    /// Transactional events may come out of order, and twice. [`Commits`](crate::Commits) makes
    /// whole transactions of them, in the order of their commits.
    ///
    /// # Errors
    /// - [`WatchLost`](crate::ErrorKind::WatchLost), [`TooOld`](crate::ErrorKind::TooOld): the
    ///   watch is too far behind. Begin a new one, and scan the range again.
    /// - [`TimedOut`](crate::ErrorKind::TimedOut): a region of the range has no leader. The watch
    ///   can go on.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{Changes, Commits, WatchFrom, WatchRange};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let mut watcher = client.watch(&WatchRange::txn(b"", b""), WatchFrom::Now).await?;
    /// client.atomic_write(Changes::default().put(b"alice", b"90").put(b"bob", b"110")).await?;
    ///
    /// let mut assembler = Commits::default();
    /// let mut commits = Vec::new();
    /// while commits.is_empty() {
    ///     commits = assembler.push(watcher.next().await?);
    /// }
    /// assert_eq!(commits[0].events.len(), 2);
    /// # Ok(()) });
    /// ```
    pub async fn next(&mut self) -> Result<WatchBatch, Error> {
        loop {
            let batch = self.poll().await?;
            self.position.clone_from(&batch.position);
            if std::mem::replace(&mut self.mark, batch.mark) < batch.mark
                || !batch.events.is_empty()
            {
                return Ok(batch);
            }
        }
    }

    /// Waits for a batch, which may be empty. Idle watches take no permits from other calls.
    async fn poll(&self) -> Result<WatchBatch, Error> {
        let range = self.range.clone();
        let from = WatchFrom::Position(self.position.clone());
        let (mut caller, answered) = oneshot::channel();
        let begun_in = self.cluster;
        let poll = async move |cluster: Cluster| {
            if cluster.id() != begun_in {
                return drop(caller.send(Err(Error::WatchLost)));
            }
            let batch =
                catch_panic(async { cluster.watch(&range, from).await?.poll(WAIT_MAX).await });
            if let Either::Left((batch, _)) = select(pin!(batch), caller.cancellation()).await {
                drop(caller.send(batch));
            }
        };
        self.client.spawn(poll).await;
        answered.await.map_err(|_| Error::Ended)?
    }

    /// The same, blocking the thread.
    #[inline]
    pub fn next_blocking(&mut self) -> Result<WatchBatch, Error> {
        block_on(self.next())
    }

    /// All transactional changes up to this timestamp were delivered, or precede the watch.
    pub fn mark(&self) -> Timestamp {
        self.mark
    }

    /// Another watch of the same range can go on from here.
    pub fn position(&self) -> &[u8] {
        &self.position
    }
}
