//! Lets a connection read a large message once the core has [granted](super::super::uploads) its
//! memory. A refused message is answered at once, and its bytes are dropped as they come.

use super::{Answered, Connection, ConnectionError, ReceiveBuffer, Rule, Task};
use crate::serve::admission::cost::{self, Kind};
use crate::serve::exports::Target;
use crate::serve::uploads::{Announced, Decision, SMALL_BYTES_MAX, Uploads};
use crate::server_txn::Transaction;
use capnp::any_pointer::Reader;
use capnp_rpc::rpc_capnp::{exception, message};
use futures_util::io::{AsyncRead, AsyncWrite};
use pinion_capnp::generated::txn_capnp::{atomic_write_request, prewrite_request};
use pinion_capnp::interface::{Interface as _, Method};
use pinion_capnp::methods::{RAW, RAW_EACH};
use pinion_capnp::raw::OperationBatch;
use pinion_capnp::txn::{
    AtomicWrite, BatchRollback, CheckSecondaryLocks, CommandBatch, Commit, GetBatch, Prewrite,
    PrewriteComputed, Refresh, ResolveLock, TxnKv, UnlockKeys,
};
use pinion_capnp::{LinkHello, Refusal, rpc};
use pinion_runtime::Instant;
use std::pin::Pin;
use std::task::{Context, Waker};
use std::time::Duration;

/// The methods whose messages carry the small calls of many callers.
const BATCHES: [(u64, u16); 3] = [
    (RAW, RAW_EACH),
    (TxnKv::ID, <CommandBatch as Method<TxnKv>>::NUMBER),
    (TxnKv::ID, <GetBatch as Method<TxnKv>>::NUMBER),
];
const BATCH_BYTES_MAX: usize = OperationBatch::BYTES_MAX + SMALL_BYTES_MAX;
/// The methods of `TxnKv` that bring a transaction with locks to its end, and may name many keys.
const ENDINGS: [u16; 6] = [
    <Refresh as Method<TxnKv>>::NUMBER,
    <Commit as Method<TxnKv>>::NUMBER,
    <BatchRollback as Method<TxnKv>>::NUMBER,
    <CheckSecondaryLocks as Method<TxnKv>>::NUMBER,
    <ResolveLock as Method<TxnKv>>::NUMBER,
    <UnlockKeys as Method<TxnKv>>::NUMBER,
];

/// What a connection does with its first message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    /// It handles the message if that is whole.
    Go,
    Wait,
    /// It goes on with the message after it.
    Skip,
}

impl<S, F, M, J> Connection<S, F, M, J>
where
    S: AsyncRead + AsyncWrite + Unpin,
    F: Future<Output = Answered> + 'static,
    M: Fn(u32, Task) -> Pin<Box<F>>,
    J: Fn(&LinkHello, u64) -> Result<u64, Refusal>,
{
    /// Decides about a first message of `length` bytes, which may need a grant.
    #[cold]
    pub(super) fn admit_large(
        &mut self,
        receive: &mut ReceiveBuffer,
        length: usize,
        waker: &Waker,
        now: Instant,
    ) -> Result<Next, ConnectionError> {
        if self.exports.has_link() {
            return Ok(Next::Go);
        }
        let is_store = self.call_context.presence().caller().store().is_some();
        let new = || Box::new(Uploads::new(self.membership.grants(is_store).clone()));
        if !self.uploads.get_or_insert_with(new).has_upload() {
            if !receive.has_head(length) {
                return Ok(Next::Go);
            }
            let call = self.peek_call(receive, length);
            if !needs_grant(call.as_ref(), length) {
                return Ok(Next::Go);
            }
            if let Some(uploads) = &mut self.uploads {
                uploads.announce(length, call.map(|it| it.1), now);
            }
        }
        let Some(uploads) = &mut self.uploads else { return Ok(Next::Go) };
        let decision = uploads.decide(receive.len(), waker, now);
        let next = self.follow(decision, receive, length)?;
        if next == Next::Go && receive.len() < length {
            receive.reserve(length);
        } else if let (Next::Go, Some(uploads)) = (next, &mut self.uploads) {
            uploads.start(self.limits.message_bytes_max, now);
        }
        Ok(next)
    }

    /// The method and the call of the first message, if its head shows them.
    fn peek_call(
        &mut self,
        receive: &ReceiveBuffer,
        length: usize,
    ) -> Option<((u64, u16), Announced)> {
        let head = receive.head_reader(length);
        let message::Call(call) = head.get_root::<message::Reader<'_>>().ok()?.which().ok()? else {
            return None;
        };
        let call = call.ok()?;
        let method = (call.get_interface_id(), call.get_method_id());
        // Without its target, a refusal could not end its transaction or load.
        let target = self.target_of(call).ok()?.ok();
        let params = call.get_params().ok()?.get_content();
        let cost = Rule::of(method).and_then(|rule| cost::of(rule, method, params).ok()?);
        let of_txn_kv = txn_kv_timeout_ms(method, params);
        let timeout_ms = cost.map(|it| it.timeout_ms).or(of_txn_kv).filter(|it| *it > 0);
        let kind = cost.map(|it| it.kind);
        let announced = Announced {
            question: call.get_question_id(),
            target,
            kind,
            // The steps of a transaction may wait long for locks.
            is_paced: of_txn_kv.is_some() || matches!(kind, Some(Kind::Raw(_) | Kind::Single(_))),
            is_ending: method.0 == TxnKv::ID && ENDINGS.contains(&method.1),
            timeout: timeout_ms.map(|it| Duration::from_millis(it.into())),
        };
        Some((method, announced))
    }

    fn follow(
        &mut self,
        decision: Decision,
        receive: &mut ReceiveBuffer,
        length: usize,
    ) -> Result<Next, ConnectionError> {
        let (call, retry_after) = match decision {
            Decision::Read => return Ok(Next::Go),
            Decision::Wait => return Ok(Next::Wait),
            Decision::Stalled(time) => return Err(ConnectionError::Stalled(time)),
            Decision::Refuse(call, retry_after) => (call, retry_after),
        };
        self.check_question(call.question)?;
        let busy = Refusal::ServerBusy { retry_after };
        self.send.push(&match call.kind {
            Some(kind) => kind.refusal(call.question, &busy, &busy.to_string()),
            None => rpc::exception(call.question, exception::Type::Overloaded, &busy.to_string()),
        });
        match &call.target {
            Some(Target::Transaction(transaction)) => transaction.fail(busy),
            Some(Target::Loader(loader)) => loader.fail(busy),
            _ => {}
        }
        receive.discard(length);
        Ok(Next::Skip)
    }

    /// Notes that the socket has nothing to read.
    #[cold]
    pub(super) fn note_empty_socket(&mut self, now: Instant) -> Result<bool, ConnectionError> {
        let Some(uploads) = &mut self.uploads else { return Ok(false) };
        uploads.end_backlog(!self.receive.is_empty());
        self.judge_filling(now)
    }

    /// Refuses the first message if its grant is lost. Says whether it did.
    #[cold]
    pub(super) fn judge_filling(&mut self, now: Instant) -> Result<bool, ConnectionError> {
        let Some(uploads) = &mut self.uploads else { return Ok(false) };
        let decision = uploads.judge_filling(self.receive.len(), now);
        let Some(length) = self.receive.announced(usize::MAX)? else { return Ok(false) };
        let mut receive = std::mem::take(&mut self.receive);
        let next = self.follow(decision, &mut receive, length);
        self.receive = receive;
        Ok(next? == Next::Skip)
    }

    /// The bytes that the connection may read at once. While memory is short, it reads little more
    /// than the granted message, because the next one may have to wait in the buffer.
    #[cold]
    pub(super) fn read_bytes_max(&self) -> usize {
        let Some(uploads) = &self.uploads else { return usize::MAX };
        // The buffer of the last message could take all of the next one, which has no grant yet.
        let lacks_head = match self.receive.announced(usize::MAX) {
            Ok(Some(length)) => length > SMALL_BYTES_MAX && !self.receive.has_head(length),
            // A part of the header is there, unless a message is being discarded.
            _ => !self.receive.is_empty() && self.receive.missing_bytes() == 0,
        };
        if lacks_head {
            return SMALL_BYTES_MAX / 2;
        }
        if !(uploads.is_contended() || self.membership.is_pool_tight()) {
            return usize::MAX;
        }
        self.receive.missing_bytes() + SMALL_BYTES_MAX / 2
    }

    /// Counts a write of a transaction. Once it is large, even its small writes need grants.
    #[inline]
    pub(in crate::serve) fn count_write(&mut self, transaction: &dyn Transaction, bytes: usize) {
        if transaction.progress().is_some_and(|it| it.add_written(bytes) > SMALL_BYTES_MAX) {
            self.unchecked_bytes_max = 0;
        }
    }

    /// Frees the grants of what has ended, and sets the timer for the others.
    #[inline(never)]
    pub(super) fn review_uploads(&mut self, context: &mut Context<'_>, now: Instant) {
        let is_at_bound = self.is_at_bound();
        let Some(uploads) = &mut self.uploads else { return };
        uploads.sweep(|question| self.calls.contains(question), now);
        if is_at_bound {
            uploads.note_pause(now);
        }
        uploads.poll_timer(is_at_bound, context, now);
        // The buffer of an earlier message is no part of any grant.
        if uploads.is_waiting() {
            self.receive.fit();
        } else if !uploads.has_upload() {
            self.receive.trim();
        }
        if uploads.is_idle() {
            self.uploads = None;
            self.unchecked_bytes_max = SMALL_BYTES_MAX;
        }
    }
}

/// The timeout of a call, if it writes through `TxnKv`.
fn txn_kv_timeout_ms((interface, method): (u64, u16), params: Reader<'_>) -> Option<u32> {
    const PREWRITE: u16 = <Prewrite as Method<TxnKv>>::NUMBER;
    const COMPUTED: u16 = <PrewriteComputed as Method<TxnKv>>::NUMBER;
    const ATOMIC_WRITE: u16 = <AtomicWrite as Method<TxnKv>>::NUMBER;
    let header = match (interface == TxnKv::ID).then_some(method)? {
        PREWRITE | COMPUTED => params.get_as::<prewrite_request::Reader<'_>>().ok()?.get_header(),
        ATOMIC_WRITE => params.get_as::<atomic_write_request::Reader<'_>>().ok()?.get_header(),
        _ => return None,
    };
    Some(header.ok()?.get_timeout_ms())
}

fn needs_grant(call: Option<&((u64, u16), Announced)>, length: usize) -> bool {
    match call {
        Some((method, _)) if BATCHES.contains(method) => length > BATCH_BYTES_MAX,
        Some((
            _,
            Announced { target: Some(Target::Transaction(it)), kind: Some(Kind::Write), .. },
        )) if it.progress().is_some_and(|it| it.written_bytes() > SMALL_BYTES_MAX) => true,
        _ => length > SMALL_BYTES_MAX,
    }
}
