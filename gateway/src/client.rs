//! The gateway's client. It connects when the first call needs it.

use futures_util::lock::Mutex;
use pinion_client::{Cluster, Refusal};
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, now};
use pinion_shard::Shard;
use pinion_shard::cluster::own_client;
use std::cell::RefCell;
use std::time::Duration;

/// How long a call waits for the client to connect, unless its deadline is earlier.
const CONNECT_MAX: Duration = Duration::from_secs(10);
/// The answer to a call that has found no way to its leader. Nothing was done.
pub(crate) const NO_WAY: Refusal = Refusal::ServerBusy { retry_after: Duration::from_millis(100) };

#[derive(Default)]
pub(crate) struct LazyClient {
    cluster: RefCell<Option<Cluster>>,
    /// Held by the one call that connects.
    connecting: Mutex<()>,
}

impl LazyClient {
    /// A client whose calls end at the deadline, or after its default time.
    pub(crate) async fn until(
        &self,
        shard: &Shard,
        deadline: Option<Instant>,
    ) -> Result<Cluster, Refusal> {
        let left = || deadline.map(|deadline| deadline.since(now()));
        let cluster = match self.connected(shard) {
            Some(cluster) => cluster,
            None => {
                let patience = left().map_or(CONNECT_MAX, |left| left.min(CONNECT_MAX));
                timeout(patience, Box::pin(self.connect(shard))).await.flatten().ok_or(NO_WAY)?
            }
        };
        match left() {
            None => Ok(cluster),
            Some(Duration::ZERO) => Err(Refusal::TimedOut),
            Some(left) => Ok(cluster.with_timeout(left)),
        }
    }

    /// The cluster gets a new id when it goes on without a majority, and then needs a new client.
    fn connected(&self, shard: &Shard) -> Option<Cluster> {
        self.cluster.borrow().clone().filter(|cluster| cluster.id() == shard.cluster())
    }

    async fn connect(&self, shard: &Shard) -> Option<Cluster> {
        let _turn = self.connecting.lock().await;
        if self.connected(shard).is_none() {
            match own_client::connect(shard).await {
                Ok(cluster) => *self.cluster.borrow_mut() = Some(cluster),
                Err(error) => log::debug!("the gateway cannot connect: {error}"),
            }
        }
        self.connected(shard)
    }
}
