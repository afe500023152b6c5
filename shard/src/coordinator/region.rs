//! All that the coordinator sees of its store.

use crate::options::ShardLimits;
use crate::records::formats::FormatSet;
use crate::transport::Transport;
use bytes::Bytes;
use pinion_capnp::Page;
use pinion_capnp_server::link::{Merge, MergeFate, MergeStepKind};
use pinion_client::{Cluster, Error};
use pinion_engine::batch::WriteBatch;
use pinion_types::{Refusal, StoreId, StoreRecord, Timestamp};

pub(crate) type KeyRange = (Vec<u8>, Vec<u8>);

/// The system region during one term of its leader. A move to another core also ends the term.
/// After that, `confirm`, `read`, `swap` and `write` fail, even if the same core leads again.
pub(crate) trait SystemRegion: 'static {
    /// Whether the term lasts, as far as this core knows. Once false, it stays false.
    fn is_current(&self) -> bool;
    /// Whether the term lasts and the region accepts calls.
    fn serves(&self) -> bool;
    /// Waits for the end of the term.
    async fn ended(&self);
    /// The refusal that sends a caller to the present leader.
    fn not_leader(&self) -> Refusal;
    /// Succeeds only if no later coordinator had begun when this was called.
    async fn confirm(&self) -> Result<(), Refusal>;
    /// Tells the store that the oracle of this cluster will only reserve timestamps above `last`.
    fn note_reserved(&self, cluster: u64, last: Timestamp);
    /// Confirms the term, and reads a record.
    async fn read(&self, key: &[u8]) -> Result<Option<Bytes>, Refusal>;
    /// Reads at most so many records and bytes. It does not confirm the term.
    async fn scan(&self, range: KeyRange, pairs: usize, bytes: usize) -> Result<Page, Refusal>;
    /// Replaces or removes a record if it is the expected one. Returns whether it was.
    async fn swap(
        &self,
        key: Bytes,
        expected: Option<Bytes>,
        new: Option<Bytes>,
    ) -> Result<bool, Refusal>;
    /// Writes records without a condition.
    async fn write(&self, batch: WriteBatch) -> Result<(), Refusal>;

    fn transport(&self) -> &Transport;
    fn limits(&self) -> &ShardLimits;
    /// The lowest id to give out. It is 0 unless the cluster has gone on without a majority.
    fn id_floor(&self) -> u64;
    /// The same, but also above the regions that this store had at its start.
    fn first_unused_id(&self) -> u64;
    /// Whether this core has got a timestamp since its start, from any oracle.
    fn has_had_timestamp(&self) -> bool;
    /// Whether the disk has space beyond its reserve.
    fn accepts_writes(&self) -> bool;
    /// Records on this store that the cluster has adopted formats.
    async fn record_formats(&self, formats: FormatSet) -> Result<(), Refusal>;
    /// Updates this store's list of stores.
    fn learn_stores(&self, records: &[StoreRecord]);
    /// Updates this store's copy of the users.
    async fn refresh_access(&self) -> Result<(), Refusal>;
    /// Connects to the cluster as a client.
    async fn client(&self) -> Result<Cluster, Error>;
    /// Asks a store, which may be this one, for a step of a merge.
    async fn ask_merge(
        &self,
        store: StoreId,
        kind: MergeStepKind,
        merge: &Merge,
    ) -> Result<MergeFate, Refusal>;
}
