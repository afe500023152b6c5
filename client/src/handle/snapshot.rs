//! A snapshot that any thread can read. It is only a timestamp: the client's thread keeps nothing
//! for it between reads, unless it renews a hold.

use super::{Client, ScanStream};
use crate::{At, Cluster, Error, Refusal, Snapshot, SnapshotHold, Timestamp, TxnRange};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;

/// The state of all transactional keys at one timestamp, for any thread and any executor. It can be
/// read until it is older than the cluster's retention, or longer if it is from
/// [`Client::hold_snapshot`].
#[derive(Clone)]
pub struct SendSnapshot {
    client: Client,
    /// The id of the cluster that has issued the timestamp.
    cluster: u64,
    read_ts: Timestamp,
    from_replicas: bool,
    /// The last clone releases it.
    hold: Option<Arc<SnapshotHold>>,
}

/// # Snapshots
impl Client {
    /// Takes a snapshot of all transactional keys, in the present or in the past. It needs no
    /// commit, and conflicts with nothing.
    ///
    /// # Errors
    /// [`TimedOut`](crate::ErrorKind::TimedOut) if the cluster issues no timestamp. The reads of a
    /// snapshot that is older than the retention, ten minutes by default, fail with
    /// [`TooOld`](crate::ErrorKind::TooOld).
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{At, Changes};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let earlier = client.atomic_write(Changes::default().put(b"price", b"10")).await?;
    /// client.atomic_write(Changes::default().put(b"price", b"12")).await?;
    ///
    /// let present = client.snapshot(At::Now).await?;
    /// assert_eq!(present.get(b"price").await?.unwrap(), "12");
    /// let past = client.snapshot(At::Timestamp(earlier)).await?;
    /// assert_eq!(past.get(b"price").await?.unwrap(), "10");
    /// # Ok(()) });
    /// ```
    pub async fn snapshot(&self, at: At) -> Result<SendSnapshot, Error> {
        let take = async move |it: Cluster| Ok((it.id(), it.snapshot(at).await?.read_ts()));
        let (cluster, read_ts) = self.run(take).await?;
        Ok(SendSnapshot::new(self, cluster, read_ts))
    }

    /// Takes a snapshot that stays readable beyond the retention, for a long scan. The client
    /// renews its *hold* until the snapshot, its clones and its scans are dropped. If the program
    /// dies, the hold ends within a minute.
    ///
    /// The hold also ends when the snapshot is an hour old, unless an administrator has raised the
    /// cluster's setting `hold_max`. Reads then fail with [`TooOld`](crate::ErrorKind::TooOld).
    ///
    /// # Errors
    /// - [`TooOld`](crate::ErrorKind::TooOld): the snapshot is too old already.
    /// - [`InvalidArgument`](crate::ErrorKind::InvalidArgument): the user has 1,000 holds, or the
    ///   cluster has 10,000.
    ///
    /// # Examples
    /// ```
    /// use futures_util::TryStreamExt;
    /// use pinion_client::{At, Changes, TxnRange};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// client.atomic_write(Changes::default().put(b"inode/1", b"root")).await?;
    /// let snapshot = client.hold_snapshot(At::Now).await?;
    /// let mut inodes = snapshot.scan(TxnRange::new(b"inode/", b"inode0"));
    /// while let Some((_, name)) = inodes.try_next().await? {
    ///     assert_eq!(name, "root");
    /// }
    /// # Ok(()) });
    /// ```
    pub async fn hold_snapshot(&self, at: At) -> Result<SendSnapshot, Error> {
        let snapshot = self.snapshot(at).await?;
        let (hold, renewer) = snapshot.clone().read(async |it| it.take_hold().await).await?;
        let client = self.clone();
        let renew = async move |cluster: Cluster| {
            renewer.run(cluster.txns().clone()).await;
            // The client's thread runs until the hold is released.
            drop(client);
        };
        self.spawn(renew).await;
        Ok(SendSnapshot { hold: Some(Arc::new(hold)), ..snapshot })
    }

    /// Takes a snapshot that is at most `age` old; see
    /// [`Cluster::snapshot_within`](crate::Cluster::snapshot_within).
    pub async fn snapshot_within(&self, age: Duration) -> Result<SendSnapshot, Error> {
        let take = async move |it: Cluster| Ok((it.id(), it.snapshot_within(age).await?.read_ts()));
        let (cluster, read_ts) = self.run(take).await?;
        Ok(SendSnapshot::new(self, cluster, read_ts))
    }
}

impl SendSnapshot {
    fn new(client: &Client, cluster: u64, read_ts: Timestamp) -> Self {
        Self { client: client.clone(), cluster, read_ts, from_replicas: false, hold: None }
    }

    /// The snapshot's timestamp.
    pub fn read_ts(&self) -> Timestamp {
        self.read_ts
    }

    /// Whether followers answer the reads; see [`Snapshot::set_from_replicas`].
    pub fn set_from_replicas(&mut self, from_replicas: bool) {
        self.from_replicas = from_replicas;
    }

    /// Returns the value of a key, or `None` if it is absent. [`Client::snapshot`] has the errors
    /// and an example.
    pub async fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let key = key.to_vec();
        self.clone().read(async move |snapshot| snapshot.get(&key).await).await
    }

    /// Returns the values of several keys, in their order.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{At, Changes};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// client.atomic_write(Changes::default().put(b"bob", b"100")).await?;
    /// let snapshot = client.snapshot(At::Now).await?;
    /// assert_eq!(snapshot.batch_get(&["alice", "bob"]).await?, [None, Some("100".into())]);
    /// # Ok(()) });
    /// ```
    pub async fn batch_get(&self, keys: &[impl AsRef<[u8]>]) -> Result<Vec<Option<Bytes>>, Error> {
        let keys = super::owned(keys);
        self.clone().read(async move |snapshot| snapshot.batch_get(&keys).await).await
    }

    /// Returns the pairs of a range as a stream. The call timeout applies to each page.
    ///
    /// # Examples
    /// ```
    /// use futures_util::TryStreamExt;
    /// use pinion_client::{At, Changes, TxnRange};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let snapshot = client.snapshot(At::Now).await?;
    /// client.atomic_write(Changes::default().put(b"later", b"unseen")).await?;
    /// let pairs: Vec<_> = snapshot.scan(TxnRange::new(b"", b"")).try_collect().await?;
    /// assert!(pairs.is_empty());
    /// # Ok(()) });
    /// ```
    pub fn scan(&self, range: impl Into<TxnRange>) -> ScanStream<'static> {
        let this = self.clone();
        ScanStream::of_txn(range.into(), move |range| {
            this.clone().read(async move |snapshot| snapshot.scan_page(&range).await)
        })
    }

    pub(super) async fn read<T: Send + 'static>(
        self,
        read: impl AsyncFnOnce(Snapshot) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let Self { client, cluster: requested, read_ts, from_replicas, hold: _hold } = self;
        let answer = client.run(move |cluster| async move {
            if cluster.id() != requested {
                return Err(Refusal::ClusterNotMatch { requested, actual: cluster.id() }.into());
            }
            let snapshot = cluster.snapshot_at_issued(read_ts);
            snapshot.set_from_replicas(from_replicas);
            read(snapshot).await
        });
        answer.await
    }
}
