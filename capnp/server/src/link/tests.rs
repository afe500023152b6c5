//! What a store says is what the other one hears; what is damaged is refused and never panics.

use super::*;
use crate::link::consensus::ENTRIES_MAX;
use bytes::Bytes;
use capnp::any_pointer;
use pinion_capnp::frame::ReceiveBuffer;
use pinion_capnp::hello::{KNOWN_FORMATS, read_hello, write_hello};
use pinion_raft::{ConfState, Entry, EntryKind, MessageKind, Snapshot, SnapshotMetadata};
use pinion_types::{Epoch, LogIndex, Peer, PeerId, PeerRole, Term};

const KINDS: [MessageKind; 14] = [
    MessageKind::Propose,
    MessageKind::Append,
    MessageKind::AppendResponse,
    MessageKind::Vote,
    MessageKind::VoteResponse,
    MessageKind::PreVote,
    MessageKind::PreVoteResponse,
    MessageKind::Snapshot,
    MessageKind::Heartbeat,
    MessageKind::HeartbeatResponse,
    MessageKind::TransferLeader,
    MessageKind::TimeoutNow,
    MessageKind::ReadIndex,
    MessageKind::ReadIndexResponse,
];
const ENTRY_KINDS: [EntryKind; 3] =
    [EntryKind::Normal, EntryKind::ConfChange, EntryKind::ConfChangeV2];
const ROLES: [PeerRole; 5] = [
    PeerRole::Voter,
    PeerRole::Learner,
    PeerRole::IncomingVoter,
    PeerRole::DemotingVoter,
    PeerRole::LeavingVoter,
];

/// splitmix64: a number for each step of a seed.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut x = self.0;
        x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        x ^ (x >> 31)
    }

    fn below(&mut self, limit: usize) -> usize {
        usize::try_from(self.next() % limit as u64).unwrap()
    }

    /// Any number, the small ones and the ends among them.
    fn number(&mut self) -> u64 {
        match self.below(4) {
            0 => 0,
            1 => u64::MAX,
            _ => self.next() >> self.below(64),
        }
    }

    fn bytes(&mut self, limit: usize) -> Vec<u8> {
        (0..self.below(limit)).map(|_| u8::try_from(self.below(256)).unwrap()).collect()
    }

    fn list<T>(&mut self, limit: usize, mut item: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..self.below(limit)).map(|_| item(self)).collect()
    }

    fn peer(&mut self) -> Peer {
        let role = ROLES[self.below(ROLES.len())];
        Peer { id: PeerId(self.number()), store: StoreId(self.number()), role }
    }

    fn entry(&mut self) -> Entry {
        Entry {
            term: Term(self.number()),
            index: LogIndex(self.number()),
            kind: ENTRY_KINDS[self.below(3)],
            data: self.bytes(300).into(),
        }
    }

    fn snapshot(&mut self) -> Snapshot {
        let mut peers = || self.list(5, |random| PeerId(random.number()));
        let conf_state = ConfState {
            voters: peers(),
            learners: peers(),
            voters_outgoing: peers(),
            learners_next: peers(),
            auto_leave: self.below(2) == 0,
        };
        let (index, term) = (LogIndex(self.number()), Term(self.number()));
        Snapshot {
            metadata: SnapshotMetadata { conf_state, index, term },
            data: self.bytes(100).into(),
        }
    }

    fn consensus(&mut self) -> Message {
        let from = PeerId(self.number());
        Message {
            kind: KINDS[self.below(KINDS.len())],
            reject: self.below(2) == 0,
            to: PeerId(from.0.wrapping_add(1 + self.next() % 9)),
            from,
            term: Term(self.number()),
            log_term: Term(self.number()),
            index: LogIndex(self.number()),
            commit: LogIndex(self.number()),
            reject_hint: LogIndex(self.number()),
            priority: self.number().cast_signed(),
            lease: self.number(),
            entries: self.list(6, Self::entry),
            snapshot: (self.below(3) == 0).then(|| Box::new(self.snapshot())),
            context: self.bytes(20).into(),
            ..Message::default()
        }
    }

    fn region_message(&mut self) -> RegionMessage {
        let gone = self.below(8) == 0;
        RegionMessage {
            region: RegionId(self.number()),
            epoch: Epoch { conf_ver: self.number(), version: self.number() },
            from: self.peer(),
            to: self.peer(),
            start: self.bytes(40),
            end: self.bytes(40),
            from_core: CoreId(u16::try_from(self.below(1 << 16)).unwrap()),
            gone,
            message: if gone { Message::default() } else { self.consensus() },
        }
    }

    fn key(&mut self) -> SnapshotKey {
        SnapshotKey {
            region: RegionId(self.number()),
            to: PeerId(self.number()),
            index: LogIndex(self.number()),
            term: Term(self.number()),
        }
    }

    fn offer(&mut self) -> SnapshotOffer {
        let snapshot = Some(Box::new(self.snapshot()));
        let message = Message {
            kind: MessageKind::Snapshot,
            entries: Vec::new(),
            snapshot,
            ..self.consensus()
        };
        SnapshotOffer {
            message: RegionMessage { gone: false, message, ..self.region_message() },
            description: self.bytes(100).into(),
            files: self.list(9, |random| (random.number(), random.number())),
        }
    }

    fn chunk(&mut self) -> SnapshotChunk {
        SnapshotChunk {
            key: self.key(),
            file: self.number(),
            offset: self.number(),
            crc32: u32::try_from(self.next() >> 32).unwrap(),
            data: self.bytes(1000).into(),
        }
    }
}

fn encoded(write: impl FnOnce(any_pointer::Builder<'_>)) -> Vec<u8> {
    let mut builder = capnp::message::Builder::new_default();
    write(builder.init_root());
    capnp::serialize::write_message_to_words(&builder)
}

fn encoded_call(call: &impl Call) -> Vec<u8> {
    encoded(|root| call.write(root.init_as()))
}

fn encoded_answer<A: Answer>(answer: &Result<A, Refusal>) -> Vec<u8> {
    encoded(|root| match answer {
        Ok(answer) => answer.write(root.init_as()),
        Err(refusal) => assert!(A::write_refusal(refusal, root.init_as())),
    })
}

/// Reads as a connection does; `None` when the bytes are no message.
fn decoded<T>(
    bytes: &[u8],
    read: impl FnOnce(any_pointer::Reader<'_>) -> Result<T, DecodeError>,
) -> Option<Result<T, DecodeError>> {
    let mut buffer = ReceiveBuffer::default();
    let mut rest = bytes;
    while !rest.is_empty() {
        let spare = buffer.spare();
        let count = spare.len().min(rest.len());
        spare[..count].copy_from_slice(&rest[..count]);
        buffer.filled(count);
        rest = &rest[count..];
    }
    let length = buffer.first(1 << 20).ok()??;
    let reader = buffer.reader(length).ok()?;
    Some(reader.get_root().map_err(DecodeError::from).and_then(read))
}

fn decoded_call<C: Call>(bytes: &[u8]) -> Option<Result<C, DecodeError>> {
    decoded(bytes, |root| C::read(root.get_as()?, &RequestLimits::default()))
}

fn decoded_answer<A: Answer>(bytes: &[u8]) -> Result<A, Refusal> {
    decoded(bytes, |root| A::read(root.get_as()?)).unwrap().unwrap()
}

fn refusal<T: std::fmt::Debug>(outcome: Option<Result<T, DecodeError>>) -> Refusal {
    match outcome {
        Some(Err(DecodeError::Refused(error))) => error,
        other => panic!("not refused: {other:?}"),
    }
}

fn encoded_message(message: &RegionMessage) -> Vec<u8> {
    encoded(|root| write_region_message(root.init_as(), message))
}

fn decoded_message(bytes: &[u8]) -> Option<Result<RegionMessage, DecodeError>> {
    let mut entries_left = ENTRIES_MAX;
    decoded(bytes, |root| read_region_message(root.get_as()?, &mut entries_left))
}

#[test]
fn every_message_survives_the_wire() {
    for seed in 0..2000 {
        let message = Random(seed).region_message();
        let bytes = encoded_message(&message);
        assert_eq!(decoded_message(&bytes).unwrap().unwrap(), message, "seed {seed}");
        let estimate = region_message_words(&message) + 8;
        assert!(estimate >= bytes.len() / 8, "seed {seed}: the estimate is too small");
    }
}

#[test]
fn everything_of_a_snapshot_survives_the_wire() {
    for seed in 0..100 {
        let mut random = Random(seed);
        let (offer, chunk, key) = (random.offer(), random.chunk(), random.key());
        assert_eq!(decoded_call::<SnapshotOffer>(&encoded_call(&offer)).unwrap().unwrap(), offer);
        assert_eq!(decoded_call::<SnapshotChunk>(&encoded_call(&chunk)).unwrap().unwrap(), chunk);
        let done = SnapshotDone(key);
        assert_eq!(decoded_call::<SnapshotDone>(&encoded_call(&done)).unwrap().unwrap(), done);
        for answer in [Ok(ReceivedFiles(offer.files)), Err(Refusal::DiskFull)] {
            assert_eq!(decoded_answer(&encoded_answer(&answer)), answer);
        }
        for answer in [Ok(FirstId(random.number())), Err(Refusal::ShuttingDown)] {
            assert_eq!(decoded_answer(&encoded_answer(&answer)), answer);
        }
    }
}

#[test]
fn a_hello_survives_the_wire() {
    let hello = LinkHello {
        cluster: u64::MAX,
        from: StoreId(1),
        from_core: CoreId(3),
        to: StoreId(2),
        addresses: vec!["10.0.0.1:20160".into(), "[::1]:20161".into()],
        known_formats: KNOWN_FORMATS,
    };
    let bytes = encoded(|root| write_hello(root.init_as(), &hello));
    assert_eq!(decoded(&bytes, |root| read_hello(root.get_as()?)).unwrap().unwrap(), hello);
}

#[test]
fn damaged_messages_are_refused_or_read_as_others() {
    let (mut refused, mut read) = (0, 0);
    for seed in 0..5000 {
        let mut random = Random(seed);
        let mut bytes = encoded_message(&random.region_message());
        for _ in 0..=random.below(6) {
            let offset = random.below(bytes.len());
            bytes[offset] = match random.below(3) {
                0 => 0xff,
                1 => bytes[offset] ^ (1 << random.below(8)),
                _ => u8::try_from(random.below(256)).unwrap(),
            };
        }
        if random.below(4) == 0 {
            bytes.truncate(random.below(bytes.len()) / 8 * 8);
        }
        let offer = decoded_call::<SnapshotOffer>(&bytes);
        let chunk = decoded_call::<SnapshotChunk>(&bytes);
        match (decoded_message(&bytes), offer, chunk) {
            (Some(Ok(_)), ..) => read += 1,
            _ => refused += 1,
        }
    }
    assert!(refused > 500 && read > 500, "{refused} refused, {read} read");
}

#[test]
fn what_a_peer_says_to_itself_is_refused() {
    let message = Message { to: PeerId(4), from: PeerId(4), ..Random(1).consensus() };
    let message = RegionMessage { gone: false, message, ..Random(2).region_message() };
    let error = refusal(decoded_message(&encoded_message(&message)));
    assert!(matches!(error, Refusal::InvalidArgument(_)), "{error}");
}

#[test]
fn a_kind_that_the_schema_does_not_have_is_malformed() {
    let message = RegionMessage { gone: false, ..Random(2).region_message() };
    // The kind is the first field of its struct, two bytes wide; 14 is the first number without a
    // meaning.
    let mut bytes = encoded_message(&message);
    let good = decoded_message(&bytes).unwrap().unwrap();
    let offsets: Vec<usize> = (0..bytes.len())
        .step_by(8)
        .filter(|&offset| {
            let before = bytes[offset];
            bytes[offset] = 14;
            let outcome = decoded_message(&bytes);
            bytes[offset] = before;
            matches!(outcome, Some(Err(DecodeError::Malformed(_))))
        })
        .collect();
    assert!(!offsets.is_empty(), "{good:?}");
}

#[test]
fn lists_over_their_bounds_are_refused() {
    let peers = vec![PeerId(1); 65];
    let conf_state = ConfState { learners: peers, ..ConfState::default() };
    let metadata = SnapshotMetadata { conf_state, ..SnapshotMetadata::default() };
    let snapshot = Some(Box::new(Snapshot { metadata, data: Bytes::new() }));
    let message = Message { snapshot, ..Random(1).consensus() };
    let message = RegionMessage { gone: false, message, ..Random(2).region_message() };
    let error = refusal(decoded_message(&encoded_message(&message)));
    assert!(matches!(error, Refusal::InvalidArgument(_)), "{error}");
}

#[test]
fn a_hello_that_was_not_meant_for_this_store_is_refused() {
    let hello = LinkHello { cluster: 7, from: StoreId(1), to: StoreId(2), ..LinkHello::default() };
    assert_eq!(hello.check(7, StoreId(2)), Ok(()));
    let refused = Refusal::ClusterNotMatch { requested: 7, actual: 8 };
    assert_eq!(hello.check(8, StoreId(2)), Err(refused));
    let refused = Refusal::StoreNotMatch { requested: StoreId(2), actual: StoreId(3) };
    assert_eq!(hello.check(7, StoreId(3)), Err(refused));
    let own = LinkHello { from: StoreId(2), ..hello };
    assert!(matches!(own.check(7, StoreId(2)), Err(Refusal::InvalidArgument(_))));
}
