//! Frames arrive as they were sent, and other bytes are refused without a panic.

use super::*;
use fastrand::Rng;

fn any_message(random: &mut Rng) -> RegionMessage {
    let mut numbers = random.fork();
    let mut number = || numbers.u64(..).checked_shr(numbers.u32(..100)).unwrap_or(0);
    let mut lengths = random.fork();
    let mut bytes = || vec![lengths.u8(..); lengths.usize(..600).saturating_sub(400)];
    let [from, to] = [0, 1].map(|odd| Peer {
        id: PeerId(number() & !1 | odd),
        store: StoreId(random.u64(..2)),
        ..Peer::default()
    });
    let kinds = [EntryKind::Normal, EntryKind::ConfChange, EntryKind::ConfChangeV2];
    let entry = |kind| Entry {
        term: Term(number()),
        index: LogIndex(number()),
        kind,
        data: bytes().into(),
    };
    let entries = kinds.into_iter().take(random.usize(..4)).map(entry).collect();
    let kind = random.choice([1, 2, 3, 4, 5, 6, 8, 9, 10, 11, 12, 13]).unwrap();
    let message = Message {
        kind: read_kind(schema::MessageKind::try_from(kind).unwrap()),
        reject: random.bool(),
        from: from.id,
        to: to.id,
        term: Term(number()),
        log_term: Term(number()),
        index: LogIndex(number()),
        commit: LogIndex(number()),
        reject_hint: LogIndex(number()),
        priority: number().cast_signed(),
        lease: number(),
        entries,
        context: bytes().into(),
        ..Message::default()
    };
    let gone = random.u8(..8) == 0;
    RegionMessage {
        region: RegionId(number()),
        epoch: Epoch { conf_ver: number(), version: number() },
        from,
        to,
        start: bytes(),
        end: bytes(),
        from_core: CoreId(random.u16(..2)),
        gone,
        message: if gone { Message::default() } else { message },
    }
}

/// The rows and payloads of a frame, and the frame that a receiver reads.
fn send(frame: &Frame) -> (Vec<u8>, Vec<u8>, Option<Frame>) {
    let mut builder = capnp::message::Builder::new_default();
    frame.write(builder.init_root());
    let reader: schema::frame::Reader<'_> = builder.get_root_as_reader().unwrap();
    let read = Frame::read(reader, &pinion_capnp::Limits::default().request).ok();
    (reader.get_rows().unwrap().to_vec(), reader.get_payloads().unwrap().to_vec(), read)
}

#[test]
fn a_frame_arrives_whole_or_is_refused() {
    for seed in 0..1000 {
        let mut random = Rng::with_seed(seed);
        let messages = (0..random.usize(1..8)).map(|_| any_message(&mut random)).collect();
        let liveness = Liveness { store: StoreId(2), incarnation: seed, epoch: !seed };
        let frame = Frame { messages, liveness: random.bool().then_some(liveness) };
        let (mut rows, payloads, read) = send(&frame);
        let entries = read.iter().flat_map(|it| &it.messages).flat_map(|it| &it.message.entries);
        // Slices of one buffer would follow each other in memory.
        let data: Vec<_> = entries.map(|it| &it.data).filter(|it| !it.is_empty()).collect();
        assert!(
            data.windows(2)
                .all(|it| it[0].is_unique() || it[0].as_ptr_range().end != it[1].as_ptr())
        );
        assert_eq!(read, Some(frame), "seed {seed}");
        assert!(read_rows(rows.split_last().unwrap().1, &payloads).is_err(), "seed {seed}");
        assert!(read_rows(&rows, &[&*payloads, &[0]].concat()).is_err(), "seed {seed}");

        *random.choice(&mut rows).unwrap() = random.u8(..);
        if let Ok(messages) = read_rows(&rows, &payloads) {
            let other = Frame { messages, liveness: None };
            assert_eq!(send(&other).2, Some(other), "seed {seed}");
        }
    }
}

fn of_kind(kind: MessageKind, count: usize) -> Frame {
    let [from, to] =
        [1, 2].map(|id| Peer { id: PeerId(900 + id), store: StoreId(id), ..Peer::default() });
    let (term, index) = (Term(6), LogIndex(10_000));
    let message = Message { kind, from: from.id, to: to.id, term, index, ..Message::default() };
    let message = RegionMessage { region: RegionId(900), from, to, message, ..Default::default() };
    Frame { messages: vec![message; count], liveness: None }
}

#[test]
fn an_acknowledgement_takes_16_bytes() {
    assert_eq!(send(&of_kind(MessageKind::AppendResponse, 100)).0.len(), 3 + 100 * 16);
}

#[test]
fn proposals_snapshots_and_too_many_rows_are_refused() {
    assert_eq!(send(&of_kind(MessageKind::Propose, 1)).2, None);
    assert_eq!(send(&of_kind(MessageKind::Snapshot, 1)).2, None);
    assert_eq!(send(&of_kind(MessageKind::Heartbeat, MESSAGES_MAX as usize + 1)).2, None);
}
