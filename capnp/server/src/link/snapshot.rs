//! The calls that carry a region's snapshot to another store.

use super::{
    RegionMessage, Taken, read_region_message, region_message_words, write_region_message,
};
use crate::generated::link_capnp as schema;
use bytes::Bytes;
use capnp::struct_list;
use pinion_capnp::Refusal;
use pinion_capnp::convert::refusal::{read_error, write_error};
use pinion_capnp::convert::{DecodeError, check_length, list_length, too_large};
use pinion_capnp::interface::{Answer, Call};
use pinion_capnp::limits::RequestLimits;
use pinion_raft::MessageKind;
use pinion_types::{LogIndex, Oversized, PeerId, RegionId, Term};

/// Bytes of a chunk's data at most: 4 MiB. Larger ones hold up what shares the connection and cost
/// more to send again; a chunk is a message, which [`pinion_capnp::Limits::message_bytes_max`]
/// bounds.
const SNAPSHOT_CHUNK_BYTES_MAX: usize = 4 << 20;
/// Files of a snapshot at most: 65,536. A snapshot with more is of a region that should have been
/// split long ago.
const FILES_MAX: u32 = 1 << 16;

/// A snapshot that is about to be sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotOffer {
    /// Its message of consensus is of the kind `Snapshot`, and the data of that is small.
    pub message: RegionMessage,
    /// What the receiver needs to make a tree of the files.
    pub description: Bytes,
    /// The files to come: number, and size in bytes.
    pub files: Vec<(u64, u64)>,
}

impl SnapshotOffer {
    /// The name of the snapshot on its way; `None` when the message carries none.
    pub fn key(&self) -> Option<SnapshotKey> {
        let snapshot = self.message.message.snapshot.as_ref()?;
        Some(SnapshotKey {
            region: self.message.region,
            to: self.message.to.id,
            index: snapshot.metadata.index,
            term: snapshot.metadata.term,
        })
    }
}

impl Call for SnapshotOffer {
    type Params = schema::snapshot_offer::Owned;
    type Answer = ReceivedFiles;

    fn write(&self, mut params: schema::snapshot_offer::Builder<'_>) {
        write_region_message(params.reborrow().init_message(), &self.message);
        params.set_description(&self.description);
        write_files(params.init_files(list_length(self.files.len())), &self.files);
    }

    fn read(
        params: schema::snapshot_offer::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let message = read_region_message(params.get_message()?, &mut 0)?;
        if message.message.kind != MessageKind::Snapshot || message.message.snapshot.is_none() {
            let text = "an offer of a snapshot without a snapshot's message";
            return Err(Refusal::invalid(text).into());
        }
        Ok(Self {
            message,
            description: Bytes::copy_from_slice(params.get_description()?),
            files: read_files(params.get_files()?)?,
        })
    }

    fn words(&self) -> usize {
        let message = region_message_words(&self.message);
        message + self.description.len() / 8 + 2 * self.files.len() + 8
    }
}

/// The files that an earlier try has left: the number of each, and how many bytes from its start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReceivedFiles(pub Vec<(u64, u64)>);

impl Answer for ReceivedFiles {
    type Results = schema::offer_answer::Owned;

    fn write(&self, results: schema::offer_answer::Builder<'_>) {
        write_files(results.init_there(list_length(self.0.len())), &self.0);
    }

    fn write_refusal(refusal: &Refusal, results: schema::offer_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::offer_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        match results.which()? {
            schema::offer_answer::There(files) => Ok(Ok(Self(read_files(files?)?))),
            schema::offer_answer::Error(error) => Ok(Err(read_error(error?)?)),
        }
    }

    fn words(&self) -> usize {
        2 * self.0.len()
    }
}

fn write_files(
    mut list: struct_list::Builder<'_, schema::snapshot_file::Owned>,
    files: &[(u64, u64)],
) {
    for (index, &(number, bytes)) in (0..).zip(files) {
        let mut file = list.reborrow().get(index);
        file.set_number(number);
        file.set_size_bytes(bytes);
    }
}

fn read_files(
    list: struct_list::Reader<'_, schema::snapshot_file::Owned>,
) -> Result<Vec<(u64, u64)>, DecodeError> {
    check_length("the number of a snapshot's files", list.len(), FILES_MAX)?;
    Ok(list.iter().map(|file| (file.get_number(), file.get_size_bytes())).collect())
}

/// Names one snapshot on its way to one peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SnapshotKey {
    /// The region.
    pub region: RegionId,
    /// The peer that it is for.
    pub to: PeerId,
    /// The last entry that it covers.
    pub index: LogIndex,
    /// That entry's term.
    pub term: Term,
}

fn write_key(mut builder: schema::snapshot_key::Builder<'_>, key: SnapshotKey) {
    builder.set_region_id(key.region.0);
    builder.set_to_peer_id(key.to.0);
    builder.set_index(key.index.0);
    builder.set_term(key.term.0);
}

fn read_key(reader: schema::snapshot_key::Reader<'_>) -> SnapshotKey {
    SnapshotKey {
        region: RegionId(reader.get_region_id()),
        to: PeerId(reader.get_to_peer_id()),
        index: LogIndex(reader.get_index()),
        term: Term(reader.get_term()),
    }
}

/// Part of a file of an offered snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotChunk {
    /// The snapshot.
    pub key: SnapshotKey,
    /// The file's number.
    pub file: u64,
    /// Where in the file the data begins, in bytes.
    pub offset: u64,
    /// The data's checksum, which the receiver checks: CRC-32 as in Ethernet and zlib.
    pub crc32: u32,
    /// The data has at most `SNAPSHOT_CHUNK_BYTES_MAX` bytes.
    pub data: Bytes,
}

impl Call for SnapshotChunk {
    type Params = schema::snapshot_chunk::Owned;
    type Answer = ();

    fn write(&self, mut params: schema::snapshot_chunk::Builder<'_>) {
        write_key(params.reborrow().init_key(), self.key);
        params.set_file(self.file);
        params.set_offset(self.offset);
        params.set_crc32(self.crc32);
        params.set_data(&self.data);
    }

    fn read(
        params: schema::snapshot_chunk::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let data = params.get_data()?;
        if data.len() > SNAPSHOT_CHUNK_BYTES_MAX {
            return Err(too_large(
                Oversized::other("a chunk's bytes"),
                SNAPSHOT_CHUNK_BYTES_MAX,
                data.len(),
            )
            .into());
        }
        Ok(Self {
            key: read_key(params.get_key()?),
            file: params.get_file(),
            offset: params.get_offset(),
            crc32: params.get_crc32(),
            data: Bytes::copy_from_slice(data),
        })
    }

    fn words(&self) -> usize {
        self.data.len() / 8
    }
}

/// Says that an offered snapshot was sent whole.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotDone(pub SnapshotKey);

impl Call for SnapshotDone {
    type Params = schema::snapshot_key::Owned;
    type Answer = ();

    fn write(&self, params: schema::snapshot_key::Builder<'_>) {
        write_key(params, self.0);
    }

    fn read(
        params: schema::snapshot_key::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(Self(read_key(params)))
    }
}

/// Takes the offer of a snapshot back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotAbort(pub SnapshotKey);

impl Call for SnapshotAbort {
    type Params = schema::snapshot_key::Owned;
    type Answer = Taken;

    fn write(&self, params: schema::snapshot_key::Builder<'_>) {
        write_key(params, self.0);
    }

    fn read(
        params: schema::snapshot_key::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(Self(read_key(params)))
    }
}
