//! Raw calls that are executed in a task: those of regions on other cores, and those that read from
//! disk. Their answers need room in the connection.

use super::raw::{Moved, size_bytes};
use super::route::RETRY_AFTER;
use crate::core::Shard;
use crate::core::disk_reads::{Execution, SMALL_ANSWER_BYTES_MAX};
use crate::core::mailbox::NoAnswer;
use pinion_capnp::server::AnswerRoom;
use pinion_capnp::{RawAnswer, RawCall, RawReply, RawRequest};
use pinion_types::{CoreId, Refusal, RegionId};

/// Room for an answer of unknown size that is taken if it is free.
pub(super) const ROOM_AT_FIRST: usize = 64 << 10;

/// The message in which the core of a region answers a call.
enum Sent {
    Answer(Result<RawAnswer, Moved>),
    /// The answer is not sent, because the connection has no room for so many bytes yet.
    TooLarge(usize),
}

impl Shard {
    /// Lets a core execute a call in a task. The size of what is read is known only there.
    /// If the answer is large, it is read again when the connection has room for it.
    pub(super) async fn execute_in_task(
        &self,
        core: CoreId,
        region: RegionId,
        request: &RawRequest,
        room: &AnswerRoom,
    ) -> Result<Result<RawAnswer, Moved>, Refusal> {
        let is_write = request.call.is_write();
        let (mut taken, charged) = match &request.call {
            // The connection was charged when the scan came. Its one last pair may be larger.
            RawCall::Scan(scan) => (None, scan.bytes_max),
            RawCall::Put { .. } | RawCall::Delete { .. } | RawCall::DeleteRange { .. } => (None, 0),
            _ => (room.try_take(ROOM_AT_FIRST), 0),
        };
        let mut bytes_max = match &taken {
            Some(_) => ROOM_AT_FIRST,
            None => charged + SMALL_ANSWER_BYTES_MAX,
        };
        // A write that waits there must not be bounded only by the cores that it may come from.
        let admits = is_write && core != self.0.core;
        loop {
            let request = request.clone();
            let sent = self.call(core, async move |shard| {
                let _under_way = shard.0.calls_of_others.enter();
                let admitted = admits.then(|| shard.0.admission.admit(size_bytes(&request.call)));
                if matches!(admitted, Some(None)) {
                    return Sent::Answer(Ok(Err(Refusal::ServerBusy { retry_after: RETRY_AFTER })));
                }
                // A canceled call frees its room in the connection, but this task keeps the answer
                // until the write is done. So the core bounds such answers too.
                let _held = match is_write && bytes_max > ROOM_AT_FIRST {
                    true => Some(shard.0.budgets.hold_answer(bytes_max).await),
                    false => None,
                };
                let execution = Execution::in_task(request.deadline, bytes_max);
                let answer = shard.execute_for(region, &request, &execution).await;
                match execution
                    .given_up()
                    .unwrap_or_else(|| answer.as_ref().map_or(0, answer_bytes))
                {
                    bytes if bytes > bytes_max => Sent::TooLarge(bytes),
                    _ => Sent::Answer(answer),
                }
            });
            // `shuttingDown` means that nothing was done. A core that has stopped may have proposed
            // the write.
            let refusal = if is_write { NoAnswer::for_write } else { NoAnswer::for_read };
            match sent.await.map_err(refusal)? {
                Sent::Answer(answer) => return Ok(answer),
                Sent::TooLarge(bytes) => {
                    drop(taken.take());
                    taken = Some(room.take_for_ready(bytes).await);
                    bytes_max = bytes;
                }
            }
        }
    }
}

/// Bytes of the values in an answer, if the call may be executed again for their sake. A batch that
/// writes has checked them before it wrote. The previous value of a swap is the expected one, for
/// which the connection was charged.
pub(super) fn answer_bytes(answer: &RawAnswer) -> usize {
    match answer {
        Ok(
            RawReply::Value(Some(value)) | RawReply::Swap { swapped: false, previous: Some(value) },
        ) => value.len(),
        Ok(RawReply::Page(page)) => page.pairs.size_bytes(),
        Ok(RawReply::Results(results)) => results.size_bytes(),
        _ => 0,
    }
}
