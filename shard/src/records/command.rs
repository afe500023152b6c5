//! The entries of a region's log: the commands of one iteration of the core's loop, and an
//! administrator's changes.
//!
//! All entries begin with the same header. Integers are little-endian.
//!
//! | offset | bytes | what |
//! | --- | --- | --- |
//! | 0 | 1 | format, 1 |
//! | 1 | 1 | kind: 1 commands, 2 split, 3 compaction of the log, 4 change of members |
//! | 2 | 8 | stamp: the leader's time in ms since the Unix epoch; never decreases |
//! | 10 | 8 | the region's epoch when the entry was proposed: `version` |
//! | 18 | 8 | `conf_ver` |
//! | 26 | rest | the body |
//!
//! The body depends on the kind:
//! - commands: a sequence of `kind: u8, length: u32, body`. Kind 1 is a write batch
//!   (`pinion_engine::batch`). Kind 2 is a compare-and-swap: `family: u8, key, expected, new`. A
//!   key is `length: u32, bytes`. An optional value is `present: u8` and, after a 1, `length: u32,
//!   bytes`; `new` is in its envelope;
//! - split: `count: u32`, then for each new region `id: u64, number of peers: u32, their ids: u64
//!   each, split key`;
//! - compaction: `index: u64, term: u64`;
//! - change of members: `count: u32`, then for each peer of the change `id: u64, store: u64`. The
//!   entry itself is Raft's, and this is its context.
//!
//! [`merge`](super::merge) has the kinds 5 to 8.
//!
//! Effects that depend on the present state or on time (compare-and-swap, expiry) are decided when
//! the entry is applied, with the stamp, so that all replicas agree. An entry whose epoch does not
//! match the region's by then changes nothing: see [`Body::epoch_check`].

use bytes::{Buf, BufMut, Bytes, BytesMut};
use pinion_types::{
    ColumnFamily, Epoch, EpochCheck, LogIndex, PeerId, Region, RegionId, RegionStamp, StoreId, Term,
};
use thiserror::Error;

const FORMAT: u8 = 1;
const KIND_COMMANDS: u8 = 1;
const KIND_SPLIT: u8 = 2;
const KIND_COMPACT: u8 = 3;
const KIND_MEMBERS: u8 = 4;
const COMMAND_WRITE: u8 = 1;
const COMMAND_COMPARE_AND_SWAP: u8 = 2;

/// An entry that cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("a log entry of {len} bytes is damaged or of an unknown version: {what}")]
pub struct MalformedEntry {
    /// The entry's length in bytes.
    pub len: usize,
    /// What is wrong.
    pub what: &'static str,
}

/// The header of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The leader's time when it proposed, in milliseconds since the Unix epoch.
    pub stamp: RegionStamp,
    /// The region's epoch when it was proposed.
    pub epoch: Epoch,
}

impl Header {
    /// Whether the entry only tells raw watches that the keys of its batch were given up. No region
    /// has the version 0, so no replica of any release applies that batch.
    pub(crate) fn is_notice(self) -> bool {
        self.epoch.version == 0
    }
}

/// One change, with or without a condition. It is atomic by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// A write batch in its encoded form.
    Write(Bytes),
    /// A change of one key, made only if the key has the expected value.
    CompareAndSwap(CompareAndSwap),
}

/// A conditional change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompareAndSwap {
    /// The key's family.
    pub family: ColumnFamily,
    /// The stored key.
    pub key: Bytes,
    /// The value that the key must have; `None`: the key must be absent.
    pub expected: Option<Bytes>,
    /// The new value in its envelope; `None` deletes the key.
    pub new: Option<Bytes>,
}

/// A region that a split creates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewRegion {
    /// Its id.
    pub id: RegionId,
    /// The ids of its peers, in the order of the old region's peers.
    pub peers: Vec<PeerId>,
    /// Its first stored key.
    pub start: Vec<u8>,
}

impl NewRegion {
    /// Whether this region could be a part of `region`.
    pub fn fits(&self, region: &Region) -> bool {
        self.peers.len() == region.peers.len() && region.contains_exclusive(&self.start)
    }
}

/// The body of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// Commands in their order.
    Commands(Vec<Command>),
    /// A split. The region keeps the keys before the first new region. Each new region ends where
    /// the next begins.
    Split(Vec<NewRegion>),
    /// A compaction: the log up to this position is no longer needed.
    Compact(LogIndex, Term),
}

impl Body {
    /// The part of the region's epoch that must not have changed between the proposal and the
    /// application of the entry. If it has, the entry changes nothing.
    pub fn epoch_check(&self) -> EpochCheck {
        match self {
            Self::Commands(_) => EpochCheck::Version,
            Self::Split(_) => EpochCheck::Both,
            Self::Compact(..) => EpochCheck::Nothing,
        }
    }
}

/// The part of the epoch that a change of members depends on.
pub const MEMBERS_EPOCH_CHECK: EpochCheck = EpochCheck::ConfVer;

/// Combines the commands of one iteration into one entry.
#[derive(Default)]
pub(crate) struct CommandsBuilder {
    body: BytesMut,
    count: usize,
}

impl CommandsBuilder {
    /// Adds a write batch in its encoded form.
    pub(crate) fn write(&mut self, batch: &[u8]) {
        self.begin(COMMAND_WRITE, batch.len());
        self.body.put_slice(batch);
    }

    /// Adds a compare-and-swap.
    pub(crate) fn compare_and_swap(&mut self, command: &CompareAndSwap) {
        let optional_len =
            |value: &Option<Bytes>| value.as_ref().map_or(1, |value| 5 + value.len());
        let len = 1
            + 4
            + command.key.len()
            + optional_len(&command.expected)
            + optional_len(&command.new);
        self.begin(COMMAND_COMPARE_AND_SWAP, len);
        self.body.put_u8(command.family.as_byte());
        put_bytes(&mut self.body, &command.key);
        put_optional(&mut self.body, command.expected.as_deref());
        put_optional(&mut self.body, command.new.as_deref());
    }

    fn begin(&mut self, kind: u8, len: usize) {
        if self.body.is_empty() {
            self.body.reserve(HEADER_BYTES + COMMAND_HEADER_BYTES + len);
            // Space for the header. It is filled in when the stamp is known.
            self.body.put_bytes(0, HEADER_BYTES);
        }
        self.body.put_u8(kind);
        self.body
            .put_u32_le(u32::try_from(len).expect("a command is within the limits of admission"));
        self.count += 1;
    }

    /// The number of commands so far.
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// The number of bytes so far.
    pub(crate) fn byte_len(&self) -> usize {
        self.body.len()
    }

    /// Returns the entry. The builder is empty again.
    pub(crate) fn finish(&mut self, header: Header) -> Bytes {
        self.count = 0;
        let mut place = &mut self.body[..HEADER_BYTES];
        put_header(&mut place, KIND_COMMANDS, header);
        if self.body.len() > COPIED_BYTES_MAX {
            return std::mem::take(&mut self.body).freeze();
        }
        let entry = pinion_raft::copy_payload(&self.body);
        self.body.clear();
        entry
    }
}

/// An entry of up to so many bytes is copied, and its builder keeps the memory for the next one.
const COPIED_BYTES_MAX: usize = 16 << 10;
const HEADER_BYTES: usize = 26;
const COMMAND_HEADER_BYTES: usize = 5;

pub(super) fn put_header(to: &mut impl BufMut, kind: u8, header: Header) {
    to.put_u8(FORMAT);
    to.put_u8(kind);
    to.put_u64_le(header.stamp.ms());
    to.put_u64_le(header.epoch.version);
    to.put_u64_le(header.epoch.conf_ver);
}

pub(super) fn put_bytes(to: &mut BytesMut, bytes: &[u8]) {
    to.put_u32_le(
        u32::try_from(bytes.len()).expect("keys and values are within the limits of admission"),
    );
    to.put_slice(bytes);
}

fn put_optional(to: &mut BytesMut, bytes: Option<&[u8]>) {
    to.put_u8(u8::from(bytes.is_some()));
    if let Some(bytes) = bytes {
        put_bytes(to, bytes);
    }
}

/// An entry that splits a region.
pub(crate) fn encode_split(header: Header, new: &[NewRegion]) -> Bytes {
    let mut entry = BytesMut::new();
    put_header(&mut entry, KIND_SPLIT, header);
    entry.put_u32_le(u32::try_from(new.len()).expect("a split makes few regions"));
    for region in new {
        entry.put_u64_le(region.id.0);
        entry.put_u32_le(u32::try_from(region.peers.len()).expect("a region has few peers"));
        region.peers.iter().for_each(|peer| entry.put_u64_le(peer.0));
        put_bytes(&mut entry, &region.start);
    }
    entry.freeze()
}

/// An entry that compacts the log.
pub(crate) fn encode_compact(header: Header, index: LogIndex, term: Term) -> Bytes {
    let mut entry = BytesMut::new();
    put_header(&mut entry, KIND_COMPACT, header);
    entry.put_u64_le(index.0);
    entry.put_u64_le(term.0);
    entry.freeze()
}

/// The context of a change of members: the stores of the peers that it names.
pub(crate) fn encode_members(header: Header, peer_stores: &[(PeerId, StoreId)]) -> Bytes {
    let mut context = BytesMut::new();
    put_header(&mut context, KIND_MEMBERS, header);
    context.put_u32_le(u32::try_from(peer_stores.len()).expect("a change names few peers"));
    for (peer, store) in peer_stores {
        context.put_u64_le(peer.0);
        context.put_u64_le(store.0);
    }
    context.freeze()
}

/// Decodes the context of a change of members.
pub(crate) fn decode_members(
    context: &Bytes,
) -> Result<(Header, Vec<(PeerId, StoreId)>), MalformedEntry> {
    let mut reader = EntryDecoder { rest: context.clone(), len: context.len() };
    let (kind, header) = reader.header()?;
    if kind != KIND_MEMBERS {
        return Err(reader.malformed("not a change of members"));
    }
    let mut peer_stores = Vec::new();
    for _ in 0..reader.u32()? {
        peer_stores.push((PeerId(reader.u64()?), StoreId(reader.u64()?)));
    }
    reader.end()?;
    Ok((header, peer_stores))
}

/// Decodes an entry.
pub fn decode(entry: &Bytes) -> Result<(Header, Body), MalformedEntry> {
    let mut reader = EntryDecoder { rest: entry.clone(), len: entry.len() };
    let (kind, header) = reader.header()?;
    let body = match kind {
        KIND_COMMANDS => Body::Commands(decode_commands(&mut reader)?),
        KIND_SPLIT => Body::Split(decode_split(&mut reader)?),
        KIND_COMPACT => Body::Compact(LogIndex(reader.u64()?), Term(reader.u64()?)),
        _ => return Err(reader.malformed("unknown kind")),
    };
    reader.end()?;
    Ok((header, body))
}

/// Decodes an entry that consists of write batches, without allocating. Returns `None` for any
/// other entry; [`decode`] then tells what it is.
pub(crate) fn decode_writes(entry: &[u8]) -> Option<(Header, impl Iterator<Item = &[u8]>)> {
    let ([FORMAT, KIND_COMMANDS, fields @ ..], mut body) =
        entry.split_first_chunk::<HEADER_BYTES>()?
    else {
        return None;
    };
    let mut rest = body;
    while !rest.is_empty() {
        next_write(&mut rest)?;
    }
    let mut fields = fields.as_slice();
    let stamp = RegionStamp::from_ms(fields.get_u64_le());
    let epoch = Epoch { version: fields.get_u64_le(), conf_ver: fields.get_u64_le() };
    Some((Header { stamp, epoch }, std::iter::from_fn(move || next_write(&mut body))))
}

fn next_write<'a>(body: &mut &'a [u8]) -> Option<&'a [u8]> {
    let ([COMMAND_WRITE, len @ ..], rest) = body.split_first_chunk::<COMMAND_HEADER_BYTES>()?
    else {
        return None;
    };
    *body = rest;
    body.split_off(..usize::try_from(u32::from_le_bytes(*len)).ok()?)
}

fn decode_commands(reader: &mut EntryDecoder) -> Result<Vec<Command>, MalformedEntry> {
    let mut commands = Vec::new();
    while reader.rest.has_remaining() {
        let kind = reader.u8()?;
        let body = reader.bytes()?;
        commands.push(match kind {
            COMMAND_WRITE => Command::Write(body),
            COMMAND_COMPARE_AND_SWAP => {
                let mut inner = EntryDecoder { len: reader.len, rest: body };
                let family = ColumnFamily::from_byte(inner.u8()?)
                    .ok_or_else(|| reader.malformed("unknown family"))?;
                let (key, expected, new) = (inner.bytes()?, inner.optional()?, inner.optional()?);
                if inner.rest.has_remaining() {
                    return Err(reader.malformed("bytes after a command's end"));
                }
                Command::CompareAndSwap(CompareAndSwap { family, key, expected, new })
            }
            _ => return Err(reader.malformed("unknown command")),
        });
    }
    Ok(commands)
}

fn decode_split(reader: &mut EntryDecoder) -> Result<Vec<NewRegion>, MalformedEntry> {
    let count = reader.u32()?;
    let mut new = Vec::new();
    for _ in 0..count {
        let (id, mut peers) = (RegionId(reader.u64()?), Vec::new());
        for _ in 0..reader.u32()? {
            peers.push(PeerId(reader.u64()?));
        }
        new.push(NewRegion { id, peers, start: reader.bytes()?.to_vec() });
    }
    Ok(new)
}

/// Decodes an entry step by step. Checks every length before it reads.
pub(super) struct EntryDecoder {
    pub(super) rest: Bytes,
    pub(super) len: usize,
}

impl EntryDecoder {
    pub(super) fn malformed(&self, what: &'static str) -> MalformedEntry {
        MalformedEntry { len: self.len, what }
    }

    /// The kind of the entry, and its header.
    pub(super) fn header(&mut self) -> Result<(u8, Header), MalformedEntry> {
        if self.u8()? != FORMAT {
            return Err(self.malformed("unknown format"));
        }
        let kind = self.u8()?;
        let stamp = RegionStamp::from_ms(self.u64()?);
        let epoch = Epoch { version: self.u64()?, conf_ver: self.u64()? };
        Ok((kind, Header { stamp, epoch }))
    }

    /// Checks that the entry has no more bytes.
    pub(super) fn end(&self) -> Result<(), MalformedEntry> {
        if self.rest.has_remaining() { Err(self.malformed("bytes after the end")) } else { Ok(()) }
    }

    fn u8(&mut self) -> Result<u8, MalformedEntry> {
        self.rest.try_get_u8().map_err(|_| self.malformed("too short"))
    }

    fn u32(&mut self) -> Result<u32, MalformedEntry> {
        self.rest.try_get_u32_le().map_err(|_| self.malformed("too short"))
    }

    pub(super) fn u64(&mut self) -> Result<u64, MalformedEntry> {
        self.rest.try_get_u64_le().map_err(|_| self.malformed("too short"))
    }

    pub(super) fn bytes(&mut self) -> Result<Bytes, MalformedEntry> {
        let len =
            usize::try_from(self.u32()?).map_err(|_| self.malformed("a length past memory"))?;
        if len > self.rest.remaining() {
            return Err(self.malformed("a length past the end"));
        }
        Ok(self.rest.split_to(len))
    }

    fn optional(&mut self) -> Result<Option<Bytes>, MalformedEntry> {
        match self.u8()? {
            0 => Ok(None),
            1 => self.bytes().map(Some),
            _ => Err(self.malformed("neither absent nor present")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_decoders_agree_on_cut_and_changed_entries() {
        let mut builder = CommandsBuilder::default();
        for batch in [&b"first"[..], b"", b"third"] {
            builder.write(batch);
        }
        let whole = builder.finish(Header {
            stamp: RegionStamp::from_ms(9),
            epoch: Epoch { version: 3, conf_ver: 4 },
        });
        for (offset, byte) in
            (0..whole.len()).flat_map(|offset| [0, 1, 2, 255].map(|it| (offset, it)))
        {
            let mut changed = whole.to_vec();
            changed[offset] = byte;
            for entry in [changed.into(), whole.slice(..offset)] {
                let write = |batch| Command::Write(Bytes::copy_from_slice(batch));
                let fast = decode_writes(&entry)
                    .map(|(header, writes)| (header, Body::Commands(writes.map(write).collect())));
                assert_eq!(fast, decode(&entry).ok(), "{entry:?}");
            }
        }
    }

    const HEADER: Header =
        Header { stamp: RegionStamp::from_ms(77), epoch: Epoch { conf_ver: 2, version: 9 } };

    fn commands() -> Bytes {
        let mut builder = CommandsBuilder::default();
        builder.write(b"batch");
        builder.compare_and_swap(&CompareAndSwap {
            family: ColumnFamily::Lock,
            key: Bytes::from_static(b"rk"),
            expected: None,
            new: Some(Bytes::from_static(b"\0v")),
        });
        assert_eq!(builder.count(), 2);
        builder.finish(HEADER)
    }

    #[test]
    fn entries_read_back() {
        let (header, body) = decode(&commands()).unwrap();
        assert_eq!(header, HEADER);
        let Body::Commands(commands) = body else { panic!("not commands") };
        assert_eq!(commands[0], Command::Write(Bytes::from_static(b"batch")));
        assert!(matches!(&commands[1], Command::CompareAndSwap(cas) if cas.expected.is_none()));

        let new = vec![NewRegion {
            id: RegionId(8),
            peers: vec![PeerId(9), PeerId(10)],
            start: b"rm".to_vec(),
        }];
        assert_eq!(decode(&encode_split(HEADER, &new)).unwrap().1, Body::Split(new));
        let peer_stores = vec![(PeerId(4), StoreId(2)), (PeerId(7), StoreId(3))];
        assert_eq!(
            decode_members(&encode_members(HEADER, &peer_stores)).unwrap(),
            (HEADER, peer_stores)
        );
        assert!(decode_members(&self::commands()).is_err());
        let compact = encode_compact(HEADER, LogIndex(4), Term(2));
        assert_eq!(decode(&compact).unwrap().1, Body::Compact(LogIndex(4), Term(2)));
    }

    #[test]
    fn no_cut_or_changed_entry_panics() {
        let entry = commands();
        for len in 0..entry.len() {
            let _ = decode(&entry.slice(..len));
        }
        for position in 0..entry.len() {
            let mut changed = entry.to_vec();
            changed[position] ^= 0xff;
            let _ = decode(&Bytes::from(changed));
        }
        assert!(decode(&entry.slice(..3)).is_err());
    }
}
