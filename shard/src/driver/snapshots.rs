//! Handing a received snapshot to Raft, and going on from it if Raft accepts it.

use crate::driver::Driver;
use crate::error::ShardError;
use crate::replica::{Peer, PeerWrite};
use pinion_capnp_server::link::SnapshotKey;
use pinion_types::Refusal;
use std::rc::Rc;

impl Driver {
    /// Another store has sent all files.
    pub(crate) async fn snapshot_is_whole(&self, key: SnapshotKey) -> Result<(), Refusal> {
        self.core
            .on_core_of(key.region, async move |driver: Driver| driver.is_whole(key).await)
            .await
    }

    async fn is_whole(&self, key: SnapshotKey) -> Result<(), Refusal> {
        let mut files = self.changes.snapshots().take_files(key)?;
        let finished = files.finish().await;
        self.changes.snapshots().put_back(key, files, finished.is_ok());
        finished.map_err(|error| ShardError::from(error).refusal())?;
        if let Some(message) = self.changes.snapshots().message_of(key) {
            self.receive_messages_here(vec![message]);
            // A snapshot that Raft does not accept is of no use.
            self.changes.snapshots().forget(key, self.core.regions());
        }
        Ok(())
    }

    /// Installs a snapshot that Raft has accepted: its files replace the peer's tree and log. Then
    /// the peer goes on.
    pub(crate) fn install_snapshot(&self, peer: &Rc<Peer>, persist: PeerWrite) {
        peer.begin_installing();
        let (driver, peer) = (self.clone(), peer.clone());
        pinion_runtime::spawn(async move {
            match driver.changes.install(&peer, &persist).await {
                // The peer was removed in the meantime. Its deletion waits for this.
                Ok(()) if peer.is_gone() => peer.finish_installing(),
                Ok(()) => {
                    peer.finish_installing();
                    driver.core.engine().log().wait_for_write_slot().await;
                    driver.persist(vec![(peer.clone(), persist)], &[]);
                    driver.apply(&peer);
                    driver.core.enqueue(&peer);
                }
                Err(error) => driver.core.fail(&error),
            }
        });
    }
}
