//! Receiving a snapshot. The files come first and are stored beside the tree. Then Raft gets the
//! snapshot's message and decides whether the files replace the peer's data.

use crate::cluster::message_checks::may_be_member;
use crate::core::Core;
use crate::error::ShardError;
use crate::records::meta::Meta;
use crate::region_changes::RegionChanges;
use crate::replica::locks::read_locks;
use crate::replica::{Peer, PeerWrite};
use pinion_capnp_server::link::{RegionMessage, SnapshotChunk, SnapshotKey, SnapshotOffer};
use pinion_engine::NewTree;
use pinion_types::Refusal;
use std::rc::Rc;
use std::time::Duration;

/// When the sender of another snapshot should come back.
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// How often to check whether a peer has applied its current entry, before a snapshot is installed.
const APPLYING_WAIT: Duration = Duration::from_millis(1);

impl RegionChanges {
    /// Another store offers a snapshot.
    pub(crate) async fn snapshot_offered(
        &self,
        offer: SnapshotOffer,
    ) -> Result<Vec<(u64, u64)>, Refusal> {
        let region = offer.message.region;
        self.core
            .on_core_of(region, async move |changes: RegionChanges| changes.offered(offer).await)
            .await
    }

    /// Another store sends part of a file.
    pub(crate) async fn snapshot_chunk_came(&self, chunk: SnapshotChunk) -> Result<(), Refusal> {
        let region = chunk.key.region;
        self.core
            .on_core_of(region, async move |changes: RegionChanges| changes.chunk_came(chunk).await)
            .await
    }

    /// The sender gives up. The files that are here will serve its next attempt.
    pub(crate) async fn snapshot_given_up(&self, key: SnapshotKey) {
        let forget = async move |changes: RegionChanges| {
            changes.snapshots.forget(key, changes.core.regions());
            Ok(())
        };
        // Nobody waits for the answer.
        drop(self.core.on_core_of(key.region, forget).await);
    }

    async fn offered(&self, offer: SnapshotOffer) -> Result<Vec<(u64, u64)>, Refusal> {
        let key = offer.key().ok_or_else(|| Refusal::invalid("an offer without a snapshot"))?;
        let SnapshotOffer { message, description, .. } = offer;
        let region = message.region;
        check_offered(&message)?;
        if !self.cluster.is_credible(&message) {
            return Err(Refusal::invalid("an offer that cannot be true"));
        }
        if message.to.store != self.core.store() {
            return Err(Refusal::StoreNotMatch {
                requested: message.to.store,
                actual: self.core.store(),
            });
        }
        let busy = Refusal::ServerBusy { retry_after: RETRY_AFTER };
        if self.core.regions().is_in_way_of(&message) {
            // The store has not applied a split yet, or the snapshot is older than a split that the
            // store has applied.
            return Err(busy);
        }
        let peer = self.core.peer(region).ok_or_else(|| busy.clone())?;
        if !may_be_member(&peer, &message) {
            return Err(Refusal::invalid(format!("the sender is no member of region {region}")));
        }
        if peer.peer().id != message.to.id || peer.is_silent() {
            return Err(Refusal::invalid(format!("region {region} has another peer here")));
        }
        if peer.is_installing() || !self.snapshots.free_slot(region, self.core.regions()) {
            return Err(busy);
        }
        // The next step reports a bad description or a failing disk.
        if self.core.engine().snapshot_lacks_space(&description).await.unwrap_or(false) {
            if self.core.engine().snapshot_fits_only_alone(&description).await.unwrap_or(false) {
                self.snapshots.note_cramped(key);
            }
            // A part of it would keep the disk full for all other regions.
            self.core.engine().discard_incoming(region).await;
            return Err(Refusal::DiskFull);
        }
        let files = self
            .core
            .engine()
            .receive_snapshot(region, &description)
            .await
            .map_err(|error| refusal_of(&self.core, error))?;
        if files.description().position() != (key.index, key.term) {
            return Err(Refusal::invalid(
                "an offer whose files are of another position than its message",
            ));
        }
        let progress = files.progress();
        self.snapshots.begin_receiving(key, message, files);
        Ok(progress)
    }

    async fn chunk_came(&self, chunk: SnapshotChunk) -> Result<(), Refusal> {
        self.snapshots.wait_until_next(&chunk).await?;
        let SnapshotChunk { key, file, offset, crc32, data } = chunk;
        let mut files = self.snapshots.take_files(key)?;
        let written = files.write(file, offset, data, crc32).await;
        self.snapshots.put_back(key, files, false);
        written.map_err(|error| refusal_of(&self.core, error))
    }

    /// Puts the files in place. If the peer has been removed, nothing uses them.
    pub(crate) async fn install(
        &self,
        peer: &Rc<Peer>,
        persist: &PeerWrite,
    ) -> Result<(), ShardError> {
        while peer.is_applying() {
            pinion_runtime::sleep(APPLYING_WAIT).await;
        }
        if peer.is_gone() {
            return Ok(());
        }
        let id = peer.id();
        let snapshot = persist.snapshot().expect("the caller has seen it");
        let malformed = |source| ShardError::MalformedMeta { region: id, source };
        let (meta, merges) = Meta::decode_with(snapshot.data.clone()).map_err(malformed)?;
        let meta = Meta { own: peer.peer().id, ..meta };
        let found = self.snapshots.take_whole(id, snapshot.metadata.index);
        let files = found.ok_or_else(|| ShardError::Raft {
            region: id,
            what: "a snapshot was taken whose files are not here".to_owned(),
        })?;
        let new = NewTree::of_split(&meta.region, meta.encode_with(merges));
        let new = NewTree { generation: peer.generation(), ..new };
        let state = peer.hard_state();
        let hard_state = (state.term, state.vote.0, state.commit.max(snapshot.metadata.index));
        let is_over = || peer.is_gone() || self.core.shutdown().is_ending();
        let install =
            async || self.core.engine().install_snapshot(&files, new.clone(), hard_state).await;
        let what = format_args!("region {id}: installing its snapshot");
        let installed = self.core.engine().patience().wait_for(what, is_over, install).await;
        if peer.is_gone() {
            return Ok(());
        }
        let installed = installed?;
        log::info!(
            "core {}: region {id} goes on from a snapshot at {}",
            self.core.id(),
            snapshot.metadata.index
        );
        let position = (snapshot.metadata.index, snapshot.metadata.term);
        let locks = read_locks(&installed.tree, &meta.region).await?;
        peer.set_merge_state(merges);
        peer.restored(installed.tree, locks, meta, position);
        self.core.announce(peer);
        Ok(())
    }
}

/// The sender tries again after a refusal, so this store names a failure of its own files.
fn refusal_of(core: &Core, error: pinion_engine::Error) -> Refusal {
    core.engine().patience().report_failure("receiving a snapshot", &error);
    ShardError::from(error).refusal()
}

/// Refuses an offer whose message does not describe its region with the receiver as a member. Once
/// Raft has accepted the message, it would be too late.
fn check_offered(message: &RegionMessage) -> Result<(), Refusal> {
    let snapshot = message.message.snapshot.as_ref();
    let meta = snapshot.and_then(|snapshot| Meta::decode(snapshot.data.clone()).ok());
    let fits = |meta: &Meta| {
        meta.region.id == message.region
            && meta.region.peers.iter().any(|member| member.id == message.to.id)
    };
    match meta.is_some_and(|meta| fits(&meta)) {
        true => Ok(()),
        false => {
            Err(Refusal::invalid("an offer whose message is not of its region and its receiver"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_raft::Snapshot;
    use pinion_types::RegionStamp;
    use pinion_types::{LogIndex, Peer as Member, PeerId, Refusal, Region, RegionId};

    const REGION: RegionId = RegionId(5);
    const RECEIVER: PeerId = PeerId(7);

    /// An offer to the receiver of a snapshot of `region` with the member `member`.
    fn offered(region: RegionId, member: PeerId) -> RegionMessage {
        let peers = vec![Member { id: member, ..Member::default() }];
        let region = Region { id: region, peers, ..Region::default() };
        let meta = Meta {
            region,
            stamp: RegionStamp::default(),
            changed_at: LogIndex::default(),
            own: PeerId(1),
        };
        let snapshot = Snapshot { data: meta.encode(), ..Snapshot::default() };
        let mut message = RegionMessage {
            region: REGION,
            to: Member { id: RECEIVER, ..Member::default() },
            ..RegionMessage::default()
        };
        message.message.snapshot = Some(Box::new(snapshot));
        message
    }

    #[test]
    fn an_offer_of_something_else_is_refused_before_raft_hears_of_it() {
        assert_eq!(check_offered(&offered(REGION, RECEIVER)), Ok(()));
        let is_refused =
            |message| matches!(check_offered(&message), Err(Refusal::InvalidArgument(_)));
        assert!(is_refused(offered(RegionId(6), RECEIVER)), "another region's");
        assert!(
            is_refused(offered(REGION, PeerId(8))),
            "of a time in which the receiver was no member"
        );
        let mut torn = offered(REGION, RECEIVER);
        if let Some(snapshot) = &mut torn.message.snapshot {
            snapshot.data.truncate(9);
        }
        assert!(is_refused(torn), "not a description");
        assert!(
            is_refused(RegionMessage { region: REGION, ..RegionMessage::default() }),
            "no snapshot"
        );
    }
}
