//! Bounds on what reads hold in memory: reads from disk, raw scans, and large answers.
//!
//! A value that was read waits in memory until its call goes on, and a connection does not go on
//! with a call while its peer takes no answers. So such reads are done in tasks of their own, which
//! always go on, and only some at a time. The answer is then sent as between cores: if it is large,
//! only when the connection has space for it.

use pinion_capnp::raw::VALUES_BYTES_MAX;
use pinion_runtime::{Instant, Semaphore, SemaphorePermit, now};
use pinion_types::Refusal;
use std::cell::Cell;
use std::time::Duration;

pub(crate) use crate::replica::SMALL_ANSWER_BYTES_MAX;

/// Bytes that a core reads from disk at a time for calls. They are counted before their size is
/// known. Too small: cold reads wait for each other. Too large: memory.
pub(crate) const DISK_READS_BYTES_MAX: usize = 8 * VALUES_BYTES_MAX;
/// What the read of one key counts.
pub(crate) const GET_BYTES: usize = DISK_READS_BYTES_MAX / 64;
/// What the reads of a batch count.
pub(crate) const BATCH_BYTES: usize = VALUES_BYTES_MAX;
/// Bytes of versions and locks that one command reads at most: 256 of the largest versions fit. A
/// core's commands that read much hold about as many together, and twice as many at most.
pub(crate) const FACTS_BYTES_MAX: usize = 17 << 20;
/// Bytes of large answers that a core's batches hold while they write. Too small: such batches wait
/// for each other's writes. Too large: memory.
pub(crate) const HELD_ANSWERS_BYTES_MAX: usize = VALUES_BYTES_MAX;
/// What each key of a transactional read counts: its newest version, a past one, and a copy, if
/// its values are small.
const VERSIONS_BYTES: usize = 256 << 10;

/// Raw scans of a core that are under way in their connections, and in tasks. Each may hold a value
/// of the largest size twice. Too few: cold scans wait for each other.
const SCANS_IN_CONNECTIONS_MAX: usize = 4;
const SCANS_IN_TASKS_MAX: usize = 8;

/// The memory and the permits that a core's reads share.
#[derive(Default)]
pub(crate) struct ReadBudgets {
    /// Reads from disk that calls wait for.
    disk_reads: Semaphore<DISK_READS_BYTES_MAX>,
    held_answers: Semaphore<HELD_ANSWERS_BYTES_MAX>,
    facts: Semaphore<FACTS_BYTES_MAX>,
    /// The permits of raw scans. A connection may never give its permit back, so a scan that finds
    /// none there does not wait for one: it runs in a task.
    in_connections: Semaphore<SCANS_IN_CONNECTIONS_MAX>,
    in_tasks: Semaphore<SCANS_IN_TASKS_MAX>,
}

/// A raw call runs in its connection or in a task. That decides whether it may read from disk, and
/// how large an answer it may hold.
///
/// A call that needs more gives up before it has changed anything, and runs again.
pub(crate) struct Execution {
    mode: ExecutionMode,
    answer_bytes_max: usize,
    /// Bytes of a value that the call may answer with at once.
    value_bytes_max: usize,
    /// Set when the call gives up: the bytes of its answer, as far as they are known.
    needs: Cell<Option<usize>>,
}

#[derive(Clone, Copy)]
enum ExecutionMode {
    /// In a task of its own, until its deadline.
    Task(Option<Instant>),
    /// In its connection.
    Connection(Answer),
}

/// What becomes of the answer of a call.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The connection sends it.
    Sent,
    /// It is kept until the other parts of a larger call are done.
    Kept,
}

impl Execution {
    /// `limit` is the limit that the caller has set on the answer.
    pub(crate) fn in_connection(answer: Answer, limit: Option<usize>) -> Self {
        let value_bytes_max = limit.unwrap_or(usize::MAX);
        let answer_bytes_max = SMALL_ANSWER_BYTES_MAX.min(value_bytes_max);
        let mode = ExecutionMode::Connection(answer);
        Self { mode, answer_bytes_max, value_bytes_max, needs: Cell::new(None) }
    }

    pub(crate) fn in_task(deadline: Option<Instant>, answer_bytes_max: usize) -> Self {
        let mode = ExecutionMode::Task(deadline);
        Self { mode, answer_bytes_max, value_bytes_max: answer_bytes_max, needs: Cell::new(None) }
    }

    /// Gives up before the call copies a value that it may not answer with.
    pub(crate) fn check_value(&self, bytes: usize) -> Result<(), Refusal> {
        if bytes > self.value_bytes_max { Err(self.give_up(bytes)) } else { Ok(()) }
    }

    pub(crate) fn is_in_connection(&self) -> bool {
        matches!(self.mode, ExecutionMode::Connection(_))
    }

    /// If the call has given up, the bytes that its answer had by then.
    pub(crate) fn given_up(&self) -> Option<usize> {
        self.needs.get()
    }

    /// Gives up if the call may not hold an answer of this size while it waits.
    pub(crate) fn check_held(&self, bytes: usize) -> Result<(), Refusal> {
        if bytes > self.answer_bytes_max { Err(self.give_up(bytes)) } else { Ok(()) }
    }

    /// The same for an answer that is still growing. A task reads on, to learn the whole size.
    pub(crate) fn check_growing(&self, bytes: usize) -> Result<(), Refusal> {
        match self.mode {
            ExecutionMode::Connection(Answer::Kept) => self.check_held(bytes),
            _ => Ok(()),
        }
    }

    /// Waits for a permit in a task. Fails if the call has to run again there, or if its deadline
    /// has passed.
    async fn acquire<const CAPACITY: usize>(
        &self,
        budget: &Semaphore<CAPACITY>,
        units: usize,
    ) -> Result<SemaphorePermit, Refusal> {
        let ExecutionMode::Task(deadline) = self.mode else { return Err(self.give_up(0)) };
        let permit = budget.acquire_many(units).await;
        // The caller may have gone while this read waited.
        match deadline.is_some_and(|deadline| now() >= deadline) {
            true => Err(Refusal::TimedOut),
            false => Ok(permit),
        }
    }

    fn give_up(&self, bytes: usize) -> Refusal {
        self.needs.set(Some(bytes));
        Refusal::ServerBusy { retry_after: Duration::ZERO }
    }
}

impl ReadBudgets {
    /// Waits until a batch may hold a large answer while it writes.
    pub(crate) async fn hold_answer(&self, bytes: usize) -> SemaphorePermit {
        self.held_answers.acquire_many(bytes).await
    }

    /// Waits until a command of a transaction may hold so many bytes of versions and locks.
    pub(crate) async fn hold_facts(&self, bytes: usize) -> SemaphorePermit {
        self.facts.acquire_many(bytes).await
    }

    /// Waits until a call may read so many transactional keys. A read of one key takes no permit:
    /// it runs in its connection, which might never give the permit back.
    pub(crate) async fn permit_to_read_versions(&self, keys: usize) -> Option<SemaphorePermit> {
        match keys {
            0 | 1 => None,
            _ => Some(self.disk_reads.acquire_many(GET_BYTES.max(keys * VERSIONS_BYTES)).await),
        }
    }

    /// Waits until a task may read one record of a transactional key from disk.
    pub(crate) async fn permit_to_read_record(&self) -> SemaphorePermit {
        self.disk_reads.acquire_many(GET_BYTES).await
    }

    /// Waits until a call may read from disk. Fails if it has to be executed again in a task, or if
    /// its deadline has passed.
    pub(crate) async fn permit_to_read(
        &self,
        execution: &Execution,
        bytes: usize,
    ) -> Result<SemaphorePermit, Refusal> {
        execution.acquire(&self.disk_reads, bytes).await
    }

    /// The same for a raw scan.
    pub(crate) async fn permit_to_scan(
        &self,
        execution: &Execution,
    ) -> Result<SemaphorePermit, Refusal> {
        let Self { in_connections, in_tasks, .. } = self;
        if execution.is_in_connection()
            && let Some(permit) = in_connections.try_acquire()
        {
            return Ok(permit);
        }
        execution.acquire(in_tasks, 1).await
    }
}
