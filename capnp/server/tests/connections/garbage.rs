//! What an adversary may send, as a client and as another store: valid messages with damaged bytes,
//! in pieces of any size. Nothing of it may panic, hang, or cost more than its connection.
//!
//! `PINION_WIRE_SECONDS` says for how long to go on. What `cargo xtask fuzz wire` has found to lead
//! somewhere new is in corpus/, and is played again.

#![expect(clippy::disallowed_methods, reason = "the corpus is files of the tree, read by no core")]

pub(crate) mod play;

use crate::memory::Memory;
use crate::receiver::{CLUSTER, RECEIVER, Receiver};
use capnp::traits::HasTypeId;
use capnp_rpc::rpc_capnp::message;
use pinion_capnp::generated::pinion_capnp::pinion;
use pinion_capnp::generated::pinion_capnp::pinion::link_hello;
use pinion_capnp::generated::raw_capnp::{batch_request, put_request, raw, scan_request};
use pinion_capnp::interface::Call as _;
use pinion_capnp::{Limits, RawCall, RawRequest};
use pinion_capnp_server::generated::link_capnp::link;
use pinion_capnp_server::link::{Frame, RegionMessage};
use pinion_capnp_server::{CallContext, Origin, Pool, RawService, serve};
use pinion_raft::{Entry, Message, MessageKind};
use pinion_runtime::executor::block_on;
use pinion_types::{ColumnFamily, PeerId};
use play::Recorded;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

/// Rounds at least.
const ROUNDS: u64 = 20_000;

/// splitmix64: a number for each step of a seed.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut x = self.0;
        x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((x ^ (x >> 31)) % limit as u64).unwrap_or(0)
    }
}

fn encoded(build: impl FnOnce(message::Builder<'_>)) -> Vec<u8> {
    let mut builder = capnp::message::Builder::new_default();
    build(builder.init_root());
    capnp::serialize::write_message_to_words(&builder)
}

fn call(
    question: u32,
    method: u16,
    build: impl FnOnce(capnp::any_pointer::Builder<'_>),
) -> Vec<u8> {
    call_on((1, raw::Client::TYPE_ID), question, method, build)
}

fn call_on(
    (export, interface): (u32, u64),
    question: u32,
    method: u16,
    build: impl FnOnce(capnp::any_pointer::Builder<'_>),
) -> Vec<u8> {
    encoded(|message| {
        let mut call = message.init_call();
        call.set_question_id(question);
        call.set_interface_id(interface);
        call.set_method_id(method);
        call.reborrow().init_target().set_imported_cap(export);
        build(call.init_params().get_content());
    })
}

fn hello() -> Vec<u8> {
    call_on((0, pinion::Client::TYPE_ID), 5, 2, |params| {
        let mut hello: link_hello::Builder<'_> = params.init_as();
        hello.set_cluster_id(CLUSTER);
        hello.set_from_store_id(1);
        hello.set_to_store_id(RECEIVER.0);
    })
}

fn frame() -> Vec<u8> {
    let entry = Entry { data: b"data".to_vec().into(), ..Entry::default() };
    let message = Message {
        kind: MessageKind::Append,
        to: PeerId(1),
        entries: vec![Entry::default(), entry],
        ..Message::default()
    };
    let messages = vec![RegionMessage { message, ..RegionMessage::default() }];
    call_on((3, link::Client::TYPE_ID), 6, 11, |params| {
        Frame { messages, liveness: None }.write(params.init_as());
    })
}

/// A conversation with one of each kind of message that a client sends.
fn conversation() -> Vec<Vec<u8>> {
    vec![
        encoded(|message| message.init_bootstrap().set_question_id(0)),
        call(1, 1, |params| {
            let mut put: put_request::Builder<'_> = params.init_as();
            put.set_key(b"key");
            put.set_value(&[7; 100]);
            put.init_context().set_region_id(1);
        }),
        call(2, 3, |params| {
            let mut operations = params.init_as::<batch_request::Builder<'_>>().init_operations(3);
            for index in 0..3 {
                let mut operation = operations.reborrow().get(index);
                operation.set_key(b"key");
                operation.set_put(b"value");
            }
        }),
        call(3, 8, |params| params.init_as::<scan_request::Builder<'_>>().set_limit(10)),
        call(4, 11, |_| {}),
        hello(),
        frame(),
        encoded(|message| message.init_finish().set_question_id(1)),
        encoded(|message| message.init_release().set_id(16)),
        encoded(|message| {
            let mut disembargo = message.init_disembargo();
            disembargo.reborrow().init_target().set_imported_cap(1);
            disembargo.init_context().set_sender_loopback(1);
        }),
        encoded(|message| message.init_provide().set_question_id(9)),
    ]
}

fn damaged(random: &mut Random, messages: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes: Vec<u8> = (0..=random.below(6))
        .flat_map(|_| messages[random.below(messages.len())].clone())
        .collect();
    for _ in 0..random.below(6) {
        let offset = random.below(bytes.len());
        bytes[offset] = match random.below(4) {
            0 => 0,
            1 => 0xff,
            2 => bytes[offset] ^ (1 << random.below(8)),
            _ => u8::try_from(random.below(256)).unwrap_or(0),
        };
    }
    if random.below(4) == 0 {
        bytes.truncate(random.below(bytes.len()) + 1);
    }
    bytes
}

fn goes_on_for() -> Duration {
    let seconds = std::env::var("PINION_WIRE_SECONDS").ok();
    Duration::from_secs(seconds.map_or(0, |text| text.parse().expect("a number of seconds")))
}

#[test]
fn what_the_fuzzer_has_kept_is_played_again() {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/connections/garbage/corpus");
    let (mut count, mut answered, greeted) = (0, 0, play::play(&[0]));
    for entry in std::fs::read_dir(&corpus).expect("the corpus is part of the tree") {
        let bytes = std::fs::read(entry.expect("it can be listed").path()).expect("it can be read");
        answered += usize::from(play::play(&bytes) > greeted);
        play::play_before_login(&bytes);
        count += 1;
    }
    assert!(count > 50, "most of the corpus is gone: {count} files");
    assert!(answered > 10, "the corpus leads nowhere: {answered} were answered");
}

#[test]
fn no_message_before_a_login_reaches_the_store() {
    let mut messages = conversation();
    for (question, method) in (10..).zip(0..10) {
        messages.push(call_on((0, pinion::Client::TYPE_ID), question, method, |params| {
            params.init_as::<pinion::enroll_params::Builder<'_>>().set_token("pinion_x");
        }));
    }
    let greeted = play::play_before_login(&[0]);
    let play =
        |seed| play::play_before_login(&[vec![9], damaged(&mut Random(seed), &messages)].concat());
    assert!((0..2000).filter(|seed| play(*seed) > greeted).count() > 1000);
}

#[test]
fn damaged_messages_end_their_connection_or_are_answered() {
    block_on(async {
        let memory = Memory::new();
        let receiver = Receiver::default();
        let services = receiver.services(memory.clone(), memory.clone());
        let limits = Rc::new(Limits { message_bytes_max: 1 << 16, ..Limits::default() });
        let messages = conversation();
        let pool = Pool::new(usize::MAX);
        let (mut closed, mut refused) = (0, 0);
        let begun = pinion_runtime::now();
        let mut seed = 0;
        while seed < ROUNDS || begun.elapsed() < goes_on_for() {
            seed += 1;
            let mut random = Random(seed);
            let bytes = [play::greeting(), damaged(&mut random, &messages)].concat();
            let stream = Recorded::new(bytes, 1 + random.below(1000));
            match serve(stream, Origin::default(), services.clone(), limits.clone(), &pool).await {
                Ok(()) => closed += 1,
                Err(_) => refused += 1,
            }
        }
        assert!(closed > seed / 10 && refused > seed / 10, "{closed} closed, {refused} refused");
        let get = RawCall::Get { family: ColumnFamily::Default, key: b"key".to_vec() };
        assert!(memory.call(RawRequest::new(get), CallContext::new(usize::MAX)).await.is_ok());
        assert_eq!(memory.running(), 0);
        assert_ne!(receiver.take_messages(), []);
    })
    .unwrap();
}
