//! What stores say to each other: messages of consensus, snapshots, ids.
//!
//! One core of a store has one link to another store and is its sending end; the other store
//! answers through [`LinkService`]. Messages may be lost and are then told about by the sender;
//! they arrive in their order, except that small ones that elections and leases hang on overtake
//! the large ones.

use crate::generated::link_capnp as schema;
use crate::services::service;
use consensus::{message_words, read_message, write_message};
use pinion_capnp::convert::refusal::{read_error, write_error};
use pinion_capnp::convert::region::{read_epoch, read_peer, write_epoch, write_peer};
use pinion_capnp::convert::{DecodeError, check_length, list_length};
use pinion_capnp::interface::{Answer, Call};
use pinion_capnp::limits::RequestLimits;
use pinion_capnp::txn::{GcBarrier, GetTimestamps, HoldCall, Issued, SafePointsReport};
use pinion_capnp::{LinkHello, Refusal, number_methods};
use pinion_raft::Message;
use pinion_types::{CoreId, Epoch, Peer, RegionId, StoreId, Timestamp};

mod access;
pub(crate) mod consensus;
mod features;
mod flush;
mod formats;
mod frame;
mod heartbeat;
mod measure;
mod merge;
mod read_index;
mod report;
mod snapshot;
mod spans;
mod terms;
pub use access::{AccessReply, AccessRequest};
pub use features::{AskFeatures, Features};
pub use flush::FlushRegion;
pub use formats::{AdoptFormats, ClusterFormats, RecordFormats};
pub use frame::{Frame, Liveness};
pub use heartbeat::{HEARTBEAT_REGIONS_MAX, HoldRegion};
pub use measure::Measure;
pub use merge::{MarkBorders, Merge, MergeFate, MergeStep, MergeStepKind};
pub use read_index::{ReadIndex, ReadIndexAt};
pub use report::{ReportAnswer, SendReport};
pub use snapshot::{
    ReceivedFiles, SnapshotAbort, SnapshotChunk, SnapshotDone, SnapshotKey, SnapshotOffer,
};
pub use spans::{AskSpans, SpansRecord};
pub use terms::{ConfirmTerms, Confirmed};

/// Expands the table of the methods of [`Link`]: see [`pinion_capnp::interface`].
macro_rules! link_methods {
    ($header:tt { $($rows:tt)* }) => {
        number_methods! { (Link, schema::link::Client) $($rows)* }
        service! { $header $($rows)* }
    };
}

link_methods! {
    {
        /// The calls that a store makes to another one. The core of the connection serves them.
        /// Dropping a future never undoes what it began.
        pub trait LinkService by LinkCall in self {
            /// Judges who opens a link; an error refuses it. See [`LinkHello::check`].
            fn hello(&self, hello: &LinkHello) -> Result<(), Refusal>;

            /// Judges the formats that the sender of a hello knows. Returns those that this store
            /// has recorded.
            fn compare_formats(&self, from: StoreId, known: u64) -> Result<u64, Refusal> {
                let _ = (from, known);
                Ok(0)
            }
        }
    }
    {
        /// Begins to receive a snapshot. The files that are there from an earlier try: the number
        /// of each, and how many bytes from its start.
        @1 snapshot_offer(SnapshotOffer);
        /// Takes part of an offered file, if its checksum is right.
        @2 snapshot_chunk(SnapshotChunk);
        /// Verifies an offered snapshot that was sent whole, and hands its message to the peer.
        @3 snapshot_done(SnapshotDone);
        /// Forgets an offered snapshot.
        @4 snapshot_abort(SnapshotAbort);
        /// The first of so many ids that were never given before.
        @5 allocate_ids(AllocateIds);
        /// Issues timestamps.
        @6 get_timestamps(LinkTimestamps);
        /// Takes a report of where no older transaction is left.
        @7 report_clean(CleanReport);
        /// Sets or removes a GC barrier.
        @8 set_gc_barrier(GcBarrier);
        /// Leaves a region alone that an administrator is about to change.
        @10 hold_region(HoldRegion);
        /// Takes messages, in their order, and their store's heartbeat. Never waits: a service
        /// drops the messages that it has no space for.
        @11 frame(Frame);
        /// Says which peers are still in their terms.
        @12 confirm_terms(ConfirmTerms);
        /// Takes a store's heartbeat, and says what the store is to do.
        @13 store_report(SendReport);
        /// Does a step of a merge.
        @14 merge_step(MergeStep);
        /// Notes whether borders between regions may go.
        @15 mark_borders(MarkBorders);
        /// Says which formats the store accepts.
        @16 features(AskFeatures);
        /// Says what a replica must apply before it reads at a timestamp.
        @17 read_index_at(ReadIndexAt);
        /// Reads the table of users, roles and tokens, or spends a join token.
        @18 access(AccessRequest);
        /// Says which timestamps belong to the cluster's history.
        @19 time_spans(AskSpans);
        /// Records the formats that the cluster has adopted.
        @20 record_formats(RecordFormats);
        /// Adopts formats, if the store leads the system region.
        @21 adopt_formats(AdoptFormats);
        /// Estimates the parts of some ranges that the store's own replicas hold.
        @22 measure(Measure);
        /// Flushes the store's replica of a region that is about to be split.
        @23 flush_region(FlushRegion);
        /// Takes, renews or releases a user's hold of a snapshot.
        @24 hold_snapshot(HoldCall);
    }
}

/// A connection to a core of another store.
pub type LinkClient = pinion_capnp::client::LinkConnection<Link>;

/// Names the interface `Link`.
#[derive(Clone, Copy, Debug)]
pub struct Link;

/// The service of a store that takes no links.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoLinks;

impl LinkService for NoLinks {
    fn hello(&self, _: &LinkHello) -> Result<(), Refusal> {
        Err(Refusal::invalid("this store runs alone"))
    }
}

/// Bytes of a message between two stores at most.
pub(crate) const MESSAGE_BYTES_MAX: usize = pinion_capnp::ENTRY_BYTES_MAX + (8 << 20);
/// Messages of a batch at most: 16,384. More would let a small batch take much memory; fewer would
/// cut an iteration of a core with very many regions into several calls.
pub(crate) const MESSAGES_MAX: u32 = 1 << 14;
/// Words of a region's message, all that has a length of its own aside.
const ENVELOPE_WORDS: usize = 24;

/// Asks for timestamps, for all who wait for one on a core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkTimestamps(pub GetTimestamps);

impl Call for LinkTimestamps {
    type Params = schema::link::get_timestamps_params::Owned;
    type Answer = Issued;

    fn write(&self, mut params: schema::link::get_timestamps_params::Builder<'_>) {
        params.set_count(self.0.count);
    }

    fn read(
        params: schema::link::get_timestamps_params::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(Self(GetTimestamps::checked(params.get_count())?))
    }
}

/// Ranges of a report at most.
pub const CLEAN_RANGES_MAX: usize = 1000;

/// Says where no older transaction is left.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CleanReport {
    /// No transaction that began before this timestamp has a lock in the ranges, or will have one.
    pub up_to: Timestamp,
    /// Ranges of stored keys, `[start, end)`; an empty end is that of all keys.
    pub ranges: Vec<(Vec<u8>, Vec<u8>)>,
    /// The sender, and what its wall clock shows, in milliseconds since the Unix epoch. `None` for
    /// a question that is no store's report.
    pub clock: Option<(StoreId, pinion_types::WallTime)>,
}

impl Call for CleanReport {
    type Params = schema::clean_report::Owned;
    type Answer = SafePointsReport;

    fn write(&self, mut params: schema::clean_report::Builder<'_>) {
        params.set_up_to(self.up_to.0);
        if let Some((store, clock)) = self.clock {
            params.set_store_id(store.0);
            params.set_clock_ms(clock.ms());
        }
        let mut list = params.init_ranges(list_length(self.ranges.len()));
        for (index, (start, end)) in (0..).zip(&self.ranges) {
            let mut range = list.reborrow().get(index);
            range.set_start(start);
            range.set_end(end);
        }
    }

    fn read(
        params: schema::clean_report::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let list = params.get_ranges()?;
        let limit = u32::try_from(CLEAN_RANGES_MAX).unwrap_or(u32::MAX);
        check_length("the number of ranges", list.len(), limit)?;
        let mut ranges = Vec::new();
        for range in list {
            ranges.push((range.get_start()?.to_vec(), range.get_end()?.to_vec()));
        }
        let clock = match (params.get_store_id(), params.get_clock_ms()) {
            (0, _) | (_, 0) => None,
            (store, clock_ms) => Some((StoreId(store), pinion_types::WallTime::from_ms(clock_ms))),
        };
        Ok(Self { up_to: Timestamp(params.get_up_to()), ranges, clock })
    }

    fn words(&self) -> usize {
        self.ranges.iter().map(|(start, end)| (start.len() + end.len()) / 8 + 4).sum()
    }
}

/// The answer to a call that has nothing to return. A refusal is an exception.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Taken;

impl Answer for Taken {
    type Results = schema::link::frame_results::Owned;

    fn write(&self, _: schema::link::frame_results::Builder<'_>) {}

    fn read(
        _: schema::link::frame_results::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        Ok(Ok(Self))
    }
}

/// A message from a region's peer to another one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegionMessage {
    /// The region.
    pub region: RegionId,
    /// Its epoch, as the sender knows it.
    pub epoch: Epoch,
    /// The sender.
    pub from: Peer,
    /// The receiver.
    pub to: Peer,
    /// First stored key of the sender's range. Filled only in messages that may create the
    /// receiver's peer.
    pub start: Vec<u8>,
    /// First stored key after the sender's range; empty for no end. Filled as `start` is.
    pub end: Vec<u8>,
    /// The core that the sending peer is on.
    pub from_core: CoreId,
    /// Not a message of consensus: the receiver's peer `to` is no longer a member as of `epoch`,
    /// and its store is to delete it.
    pub gone: bool,
    /// The message of consensus, never one to a peer's own storage; empty, and not sent, with
    /// `gone`.
    pub message: pinion_raft::Message,
}

/// Words that a message will take, roughly and rather too many.
pub(crate) fn region_message_words(message: &RegionMessage) -> usize {
    let bounds = message.start.len() / 8 + message.end.len() / 8;
    ENVELOPE_WORDS + bounds + if message.gone { 0 } else { message_words(&message.message) }
}

fn write_region_message(mut builder: schema::region_message::Builder<'_>, message: &RegionMessage) {
    builder.set_region_id(message.region.0);
    builder.set_from_core(message.from_core.0);
    write_epoch(builder.reborrow().init_epoch(), message.epoch);
    write_peer(builder.reborrow().init_from(), message.from);
    write_peer(builder.reborrow().init_to(), message.to);
    if !message.start.is_empty() {
        builder.set_start(&message.start);
    }
    if !message.end.is_empty() {
        builder.set_end(&message.end);
    }
    if message.gone {
        builder.set_gone(());
    } else {
        write_message(builder.init_raft(), &message.message);
    }
}

fn read_region_message(
    reader: schema::region_message::Reader<'_>,
    entries_left: &mut u32,
) -> Result<RegionMessage, DecodeError> {
    let (gone, message) = match reader.which()? {
        schema::region_message::Gone(()) => (true, Message::default()),
        schema::region_message::Raft(message) => (false, read_message(message?, entries_left)?),
    };
    Ok(RegionMessage {
        region: RegionId(reader.get_region_id()),
        epoch: read_epoch(reader.get_epoch()?),
        from: read_peer(reader.get_from()?)?,
        to: read_peer(reader.get_to()?)?,
        start: reader.get_start()?.to_vec(),
        end: reader.get_end()?.to_vec(),
        from_core: CoreId(reader.get_from_core()),
        gone,
        message,
    })
}

/// Asks for ids that were never given before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AllocateIds {
    /// How many; at least one.
    pub count: u64,
}

impl Call for AllocateIds {
    type Params = schema::link::allocate_ids_params::Owned;
    type Answer = FirstId;

    fn write(&self, mut params: schema::link::allocate_ids_params::Builder<'_>) {
        params.set_count(self.count);
    }

    fn read(
        params: schema::link::allocate_ids_params::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        match params.get_count() {
            0 => Err(Refusal::invalid("no id is asked for").into()),
            count => Ok(Self { count }),
        }
    }
}

/// The first of the ids.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FirstId(pub u64);

impl Answer for FirstId {
    type Results = schema::ids_answer::Owned;

    fn write(&self, mut results: schema::ids_answer::Builder<'_>) {
        results.set_first(self.0);
    }

    fn write_refusal(refusal: &Refusal, results: schema::ids_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(results: schema::ids_answer::Reader<'_>) -> Result<Result<Self, Refusal>, DecodeError> {
        match results.which()? {
            schema::ids_answer::First(first) => Ok(Ok(Self(first))),
            schema::ids_answer::Error(error) => Ok(Err(read_error(error?)?)),
        }
    }
}

#[cfg(test)]
mod tests;
