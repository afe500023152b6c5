//! Runs the core's coordinators, and gives them their view of the store.

use crate::cluster::ClusterState;
use crate::cluster::led_region::LedRegion;
use crate::cluster::own_client;
use crate::coordinator::{KeyRange, SystemRegion};
use crate::options::ShardLimits;
use crate::records::command::CompareAndSwap;
use crate::records::formats::FormatSet;
use crate::records::value;
use crate::replica::{Proposal, ScanLimits};
use crate::transport::Transport;
use bytes::Bytes;
use pinion_capnp::{Page, RawReply};
use pinion_capnp_server::link::{Merge, MergeFate, MergeStepKind};
use pinion_client::{Cluster, Error};
use pinion_engine::batch::WriteBatch;
use pinion_types::{ColumnFamily, Refusal, StoreId, StoreRecord, Timestamp};
use std::rc::{Rc, Weak};

const FAMILY: ColumnFamily = ColumnFamily::Default;

/// Does the coordinator's background work whenever this core leads the system region.
pub(crate) async fn coordinate(cluster: ClusterState) {
    loop {
        match cluster.system_leader() {
            Some(peer) => Box::pin(cluster.coordinator(peer).run()).await,
            None => cluster.core.regions().roster().role_changed.wait().await,
        }
    }
}

impl LedRegion {
    fn check_term(&self) -> Result<(), Refusal> {
        if self.is_current() { Ok(()) } else { Err(self.not_leader()) }
    }

    async fn propose(&self, proposal: Proposal) -> Result<RawReply, Refusal> {
        self.check_term()?;
        self.cluster.proposer.propose_at_once(&self.peer, self.peer.basis(), proposal).await
    }
}

impl SystemRegion for LedRegion {
    fn is_current(&self) -> bool {
        let Self { cluster, peer, term } = self;
        let is_replaced = cluster.core.peer(peer.id()).is_some_and(|it| !Rc::ptr_eq(&it, peer));
        peer.term() == *term && peer.is_leader() && !peer.is_gone() && !is_replaced
    }

    fn serves(&self) -> bool {
        self.is_current() && self.peer.serves()
    }

    async fn ended(&self) {
        while self.is_current() {
            self.cluster.core.regions().roster().role_changed.notified().await;
        }
    }

    fn not_leader(&self) -> Refusal {
        self.peer.not_leader()
    }

    async fn confirm(&self) -> Result<(), Refusal> {
        self.cluster.reads.wait_until_readable(&self.peer).await?;
        self.check_term()
    }

    fn note_reserved(&self, cluster: u64, last: Timestamp) {
        self.cluster.reads.learn_issued(cluster, last);
    }

    async fn read(&self, key: &[u8]) -> Result<Option<Bytes>, Refusal> {
        self.confirm().await?;
        let found = self.peer.get(FAMILY, key).await.map_err(|error| error.refusal())?;
        Ok(found.map(|found| Bytes::copy_from_slice(&found)))
    }

    async fn scan(&self, range: KeyRange, pairs: usize, bytes: usize) -> Result<Page, Refusal> {
        let limits = ScanLimits {
            pairs,
            bytes,
            entries: None,
            keys_only: false,
            with_ttls: false,
            reverse: false,
            prefix_len: 0,
        };
        self.peer.scan(FAMILY, &range.0, &range.1, limits).await.map_err(|error| error.refusal())
    }

    async fn swap(
        &self,
        key: Bytes,
        expected: Option<Bytes>,
        new: Option<Bytes>,
    ) -> Result<bool, Refusal> {
        let new = new.map(|new| [&value::envelope(None)[..], &new].concat().into());
        let command = CompareAndSwap { family: FAMILY, key, expected, new };
        match self.propose(Proposal::CompareAndSwap(command)).await? {
            RawReply::Swap { swapped, .. } => Ok(swapped),
            _ => Err(Refusal::Internal("a swap was answered with something else".to_owned())),
        }
    }

    async fn write(&self, batch: WriteBatch) -> Result<(), Refusal> {
        self.propose(Proposal::Write(batch.into_bytes())).await.map(drop)
    }

    fn transport(&self) -> &Transport {
        self.cluster.core.transport()
    }

    fn limits(&self) -> &ShardLimits {
        self.cluster.core.limits()
    }

    fn id_floor(&self) -> u64 {
        self.cluster.ids.floor()
    }

    fn first_unused_id(&self) -> u64 {
        self.cluster.ids.first_unused()
    }

    fn has_had_timestamp(&self) -> bool {
        self.cluster.latest_timestamp().is_some()
    }

    fn accepts_writes(&self) -> bool {
        self.cluster.core.engine().check_writes().is_ok()
    }

    async fn record_formats(&self, formats: FormatSet) -> Result<(), Refusal> {
        self.cluster.formats().record(formats).await
    }

    fn learn_stores(&self, records: &[StoreRecord]) {
        self.cluster.learn_stores(records);
    }

    async fn refresh_access(&self) -> Result<(), Refusal> {
        super::access::refresh(&self.cluster.core).await
    }

    async fn client(&self) -> Result<Cluster, Error> {
        own_client::connect(&self.cluster).await
    }

    async fn ask_merge(
        &self,
        store: StoreId,
        kind: MergeStepKind,
        merge: &Merge,
    ) -> Result<MergeFate, Refusal> {
        let participant = self.cluster.merge_participant.get().and_then(Weak::upgrade);
        participant.ok_or(Refusal::ShuttingDown)?.ask(store, kind, merge).await
    }
}
