//! Watches for any executor, and for programs without one.

use super::{Blocking, Client, block_on};
use crate::{Error, Timestamp, WatchBatch, WatchFrom, WatchRange};
use pinion_capnp::watch::WAIT_MAX;

/// A [`Watcher`](crate::Watcher) for any thread. Dropping it ends the watch.
pub struct SendWatcher {
    client: Client,
    range: WatchRange,
    mark: Timestamp,
    position: Vec<u8>,
}

impl Client {
    /// Begins to watch a range of keys; see [`Cluster::watch`](crate::Cluster::watch).
    pub async fn watch(&self, range: &WatchRange, from: WatchFrom) -> Result<SendWatcher, Error> {
        let (client, range) = (self.clone(), range.clone());
        self.run(move |cluster| async move {
            let watcher = cluster.watch(&range, from).await?;
            Ok(SendWatcher { client, range, mark: watcher.mark(), position: watcher.position() })
        })
        .await
    }
}

impl Blocking<'_> {
    /// Begins to watch a range of keys; see [`Cluster::watch`](crate::Cluster::watch).
    pub fn watch(&self, range: &WatchRange, from: WatchFrom) -> Result<SendWatcher, Error> {
        block_on(self.0.watch(range, from))
    }
}

impl SendWatcher {
    /// Waits for events or a later mark; see [`Watcher::next`](crate::Watcher::next).
    pub async fn next(&mut self) -> Result<WatchBatch, Error> {
        loop {
            // The client's thread does a call to its end, so each call must have one.
            let (range, from) = (self.range.clone(), WatchFrom::Position(self.position.clone()));
            let batch = self.client.run(move |cluster| async move {
                cluster.watch(&range, from).await?.poll(WAIT_MAX).await
            });
            let batch = batch.await?;
            self.position.clone_from(&batch.position);
            if std::mem::replace(&mut self.mark, batch.mark) < batch.mark
                || !batch.events.is_empty()
            {
                return Ok(batch);
            }
        }
    }

    /// The same, blocking the thread.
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
