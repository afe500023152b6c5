//! A connection whose peer has said all that it will say.

use crate::memory::Memory;
use crate::receiver::Receiver;
use capnp::traits::HasTypeId as _;
use futures_util::io::{AsyncRead, AsyncWrite};
use pinion_capnp::Limits;
use pinion_capnp::admin::{Regions, Stores};
use pinion_capnp::generated::pinion_capnp::pinion;
use pinion_capnp_server::{AdminService as _, Origin, Pool, serve};
use pinion_runtime::sim;
use pinion_security::{Gate, Mode, Proof, Session};
use std::cell::Cell;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

/// A peer that has said all that it will say, and reads what comes.
pub(crate) struct Recorded {
    bytes: Vec<u8>,
    read: usize,
    /// Bytes that come at a time.
    piece: usize,
    /// Bytes that it was sent.
    taken: Rc<Cell<usize>>,
}

impl Recorded {
    pub(crate) fn new(bytes: Vec<u8>, piece: usize) -> Self {
        Self { bytes, read: 0, piece, taken: Rc::default() }
    }
}

impl AsyncRead for Recorded {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let rest = &self.bytes[self.read..];
        let count = rest.len().min(buffer.len()).min(self.piece);
        buffer[..count].copy_from_slice(&rest[..count]);
        self.read += count;
        Poll::Ready(Ok(count))
    }
}

impl AsyncWrite for Recorded {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.taken.set(self.taken.get() + buffer.len());
        Poll::Ready(Ok(buffer.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// The messages by which a client asks for the bootstrap object, `Raw` and `Admin`.
pub(crate) fn greeting() -> Vec<u8> {
    let message = |question: u32, method: Option<u16>| {
        let mut builder = capnp::message::Builder::new_default();
        let root = builder.init_root::<capnp_rpc::rpc_capnp::message::Builder<'_>>();
        match method {
            None => root.init_bootstrap().set_question_id(question),
            Some(method) => {
                let mut call = root.init_call();
                call.set_question_id(question);
                call.set_interface_id(pinion::Client::TYPE_ID);
                call.set_method_id(method);
                call.init_target().set_imported_cap(0);
            }
        }
        capnp::serialize::write_message_to_words(&builder)
    };
    [message(1 << 30, None), message(2 << 30, Some(0)), message(3 << 30, Some(1))].concat()
}

/// Serves a connection on which a greeting and these bytes come, in pieces as large as the first
/// one says, until it ends. Gives how many bytes were answered.
pub(crate) fn play(bytes: &[u8]) -> usize {
    play_as(bytes, false)
}

/// The same with TLS and without a certificate. No call may reach the store.
pub(crate) fn play_before_login(bytes: &[u8]) -> usize {
    play_as(bytes, true)
}

fn play_as(bytes: &[u8], is_anonymous: bool) -> usize {
    let Some((piece, bytes)) = bytes.split_first() else { return 0 };
    sim::run(sim::Config::new(1), |simulation| {
        simulation.block_on(async {
            let stream = Recorded::new([&greeting(), bytes].concat(), 1 + usize::from(*piece) * 8);
            let (memory, receiver) = (Memory::new(), Receiver::default());
            let services = receiver.services(memory.clone(), memory.clone());
            let limits = Limits { message_bytes_max: 1 << 16, ..Limits::default() };
            let (taken, pool) = (stream.taken.clone(), Pool::new(usize::MAX));
            let state = async || {
                let regions = memory.regions(Regions { start: Vec::new(), limit: 100 }).await;
                (regions, memory.stores(Stores).await)
            };
            let (before, session) = (state().await, is_anonymous.then(anonymous));
            // How it ends is the peer's business.
            let served = serve(
                stream,
                Origin { session, ..Origin::default() },
                services,
                limits.into(),
                &pool,
            );
            drop(served.await);
            assert_eq!(memory.running(), 0);
            if is_anonymous {
                assert!(memory.running_peak() == 0 && receiver.hellos().is_empty());
                assert_eq!(state().await, before);
            }
            taken.get()
        })
    })
}

pub(crate) fn anonymous() -> Session {
    let gate = Gate::default();
    gate.credentials().simulate(None, Mode::Tls);
    gate.confirm(None, pinion_runtime::now());
    Session::open(&gate, Proof::NONE, None).expect("anybody may connect")
}
