//! Reads whose answers need room in the connection.
//!
//! A connection does not go on with its calls while its peer takes no answers, so whatever a call
//! has read stays in memory. As for raw calls, a read that can be large runs in a task. If its
//! answer is large, it is read again when the connection has room for it.

use super::Effect;
use crate::core::Shard;
use crate::core::mailbox::NoAnswer;
use crate::services::tasks::{ROOM_AT_FIRST, SENT_AT_ONCE_MAX};
use pinion_capnp::TxnAnswer;
use pinion_capnp::server::AnswerRoom;
use pinion_capnp::txn::{Found, GetKeys, Header, InRegion, LockPage, ScanLocks, TxnCommand};
use pinion_types::{LockInfo, Refusal, TxnRefusal};

/// A read that does not know the size of its answer in advance.
pub(super) trait Read: TxnCommand<Answer: Send> + Send {
    /// Reads, on the core of the region.
    async fn run(&self, shard: &Shard, header: &Header) -> Result<Self::Answer, TxnRefusal>;

    /// Whether the read may wait for the disk while it holds a part of its answer.
    fn needs_task(&self) -> bool;

    /// Bytes of an answer, roughly.
    fn answer_bytes(answer: &Self::Answer) -> usize;
}

/// The message in which the core of a region answers a read.
enum Sent<C: Read> {
    Answer(C::Answer),
    /// The connection has no room for so many bytes yet, and gets its call back.
    TooLarge(usize, Box<InRegion<C>>),
}

impl Shard {
    /// Does a read on the core of its region.
    pub(super) async fn read_with_room<C: Read>(
        &self,
        mut call: InRegion<C>,
        room: &AnswerRoom,
    ) -> TxnAnswer<C::Answer> {
        let home = self.0.core;
        let deadline = call.header.timeout.map(|timeout| self.0.metrics.arrived() + timeout);
        let mut taken = room.try_take(ROOM_AT_FIRST);
        let mut bytes_max = if taken.is_some() { ROOM_AT_FIRST } else { SENT_AT_ONCE_MAX };
        loop {
            let sent =
                self.at_region(call, 0, Effect::Reads, async move |shard, header, command| {
                    let is_in_task = shard.0.core != home;
                    let call = InRegion { header, command };
                    if is_in_task || !call.command.needs_task() {
                        let bytes_max = if is_in_task { bytes_max } else { usize::MAX };
                        return shard.read_at_most(call, bytes_max).await;
                    }
                    let sent = shard.call(home, async move |shard| {
                        let _under_way = shard.0.calls_of_others.enter();
                        shard.read_at_most(call, bytes_max).await
                    });
                    sent.await.map_err(NoAnswer::for_read)?
                });
            match sent.await? {
                Ok(Sent::Answer(answer)) => return Ok(Ok(answer)),
                Ok(Sent::TooLarge(bytes, again)) => {
                    drop(taken.take());
                    let waited = match deadline {
                        Some(deadline) => self.0.watch.until(deadline, room.take(bytes)).await,
                        None => Some(room.take(bytes).await),
                    };
                    taken = Some(waited.ok_or(Refusal::TimedOut)?);
                    (call, bytes_max) = (*again, bytes);
                    call.header.timeout = deadline.map(|at| at.since(pinion_runtime::now()));
                }
                Err(refusal) => return Ok(Err(refusal)),
            }
        }
    }

    async fn read_at_most<C: Read>(
        &self,
        call: InRegion<C>,
        bytes_max: usize,
    ) -> Result<Sent<C>, TxnRefusal> {
        let answer = call.command.run(self, &call.header).await?;
        Ok(match C::answer_bytes(&answer) {
            // With some more room, an answer that grows all the time is not read for ever.
            bytes if bytes > bytes_max => Sent::TooLarge(bytes + bytes / 8, Box::new(call)),
            _ => Sent::Answer(answer),
        })
    }
}

impl Read for GetKeys {
    async fn run(&self, shard: &Shard, header: &Header) -> Result<Vec<Found>, TxnRefusal> {
        shard.txn_get(header, self).await
    }

    fn needs_task(&self) -> bool {
        self.keys.len() > 1
    }

    fn answer_bytes(answer: &Vec<Found>) -> usize {
        answer.iter().filter_map(|found| found.value.as_deref()).map(<[u8]>::len).sum()
    }
}

impl Read for ScanLocks {
    async fn run(&self, shard: &Shard, header: &Header) -> Result<LockPage, TxnRefusal> {
        shard.txn_locks(header, self).await
    }

    fn needs_task(&self) -> bool {
        false
    }

    fn answer_bytes(answer: &LockPage) -> usize {
        answer.locks.iter().map(lock_bytes).sum()
    }
}

/// Bytes of a lock in an answer.
pub(super) fn lock_bytes(lock: &LockInfo) -> usize {
    size_of::<LockInfo>() + lock.key.len() + lock.primary.len()
}
