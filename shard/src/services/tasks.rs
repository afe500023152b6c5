//! Raw calls that are executed in a task: those of regions on other cores, and those that read from
//! disk. Their answers need room in the connection.

use super::raw::Moved;
use crate::core::Shard;
use crate::core::disk_reads::Disk;
use crate::core::mailbox::NoAnswer;
use pinion_capnp::server::AnswerRoom;
use pinion_capnp::{RawAnswer, RawCall, RawReply, RawRequest};
use pinion_types::{CoreId, Refusal, RegionId};

/// Room for an answer of unknown size that is taken if it is free.
pub(super) const ROOM_AT_FIRST: usize = 64 << 10;
/// Bytes of an answer that another core may send without room for them.
pub(super) const SENT_AT_ONCE_MAX: usize = 16 << 10;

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
        // The connection was charged for a scan's answer when the scan came.
        let is_charged = is_write || matches!(request.call, RawCall::Scan(_));
        let mut taken = if is_charged { None } else { room.try_take(ROOM_AT_FIRST) };
        let mut bytes_max = match &taken {
            _ if is_charged => usize::MAX,
            Some(_) => ROOM_AT_FIRST,
            None => SENT_AT_ONCE_MAX,
        };
        loop {
            let request = request.clone();
            let sent = self.call(core, async move |shard| {
                let _under_way = shard.0.calls_of_others.enter();
                let disk = Disk::Allowed(request.deadline);
                let answer = shard.execute_for(region, &request, &disk).await;
                match answer.as_ref().map_or(0, answer_bytes) {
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
                    taken = Some(room.take(bytes).await);
                    bytes_max = bytes;
                }
            }
        }
    }
}

/// Bytes of the values in an answer.
fn answer_bytes(answer: &RawAnswer) -> usize {
    match answer {
        Ok(RawReply::Value(Some(value))) => value.len(),
        Ok(RawReply::Results(results)) => results.size_bytes(),
        _ => 0,
    }
}
