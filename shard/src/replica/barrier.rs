//! Decides when a read may be answered from the tree. A leader with a lease answers at once.
//! Without a lease it asks the voters whether it still leads. The read waits until a quorum has
//! confirmed that, and until everything is applied that was committed when the leader asked.
//!
//! All reads that arrive within one iteration of the core share one such question. A follower asks
//! through its leader. If the caller accepts a state of a certain age, the follower uses the time
//! at which it last asked.
//!
//! With quorum reads a lease is not enough: see `reads::read_rounds`.

use super::{ClosedTimestamp, Peer};
use bytes::Bytes;
use pinion_raft::ReadState;
use pinion_runtime::Instant;
use pinion_runtime::mailbox::oneshot;
use pinion_types::{LogIndex, PeerId, Term};
use std::rc::Rc;
use std::time::Duration;

/// After this many ticks without an answer a question is dropped, and its readers ask again.
const PATIENCE_TICKS: u32 = 40;

type ReadSender = oneshot::Sender<()>;

/// Reads that wait. A reader whose sender is dropped has to ask again.
pub(super) struct WaitingReads {
    /// The number of the latest question to the voters.
    questions: u64,
    unasked: Vec<ReadSender>,
    /// Questions without an answer, oldest first.
    asked: Vec<ReadIndexRequest>,
    /// Reads whose index is known and not applied here yet, with the time of their question.
    waiting: Vec<(LogIndex, Instant, Vec<ReadSender>)>,
    /// The tree contains everything that was acknowledged before this time.
    fresh: Option<Instant>,
    pub(super) closed: Option<Rc<ClosedTimestamp>>,
}

struct ReadIndexRequest {
    number: u64,
    asked: Instant,
    ticks_left: u32,
    readers: Vec<ReadSender>,
}

impl WaitingReads {
    /// No reads. The numbers start at a random value. Otherwise an answer to an earlier incarnation
    /// of this peer, in the same store or on another core, could be taken for the answer to a later
    /// question.
    pub(super) fn new() -> Self {
        Self {
            questions: pinion_runtime::random_u64(),
            unasked: Vec::new(),
            asked: Vec::new(),
            waiting: Vec::new(),
            fresh: None,
            closed: None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unasked.is_empty() && self.asked.is_empty() && self.waiting.is_empty()
    }

    #[inline]
    pub(super) fn check_invariants(&self, applied: LogIndex) {
        assert!(
            self.waiting.iter().all(|(index, ..)| *index > applied),
            "no read waits for an entry that is applied"
        );
    }

    /// Time passes.
    pub(super) fn tick(&mut self) {
        for question in &mut self.asked {
            question.ticks_left -= 1;
        }
        self.asked.retain(|question| question.ticks_left > 0);
    }

    fn tell(readers: Vec<ReadSender>) {
        for reader in readers {
            // The reader may have gone; ignore the error.
            let _ = reader.send(());
        }
    }
}

impl Peer {
    /// Whether a read that begins now may be answered from the tree as it is.
    pub(crate) fn reads_at_once(&self) -> bool {
        self.note_read();
        self.is_readable()
    }

    /// The same for background work, which does not keep the region from hibernating.
    pub(crate) fn is_readable(&self) -> bool {
        !self.needs_quorum() && self.is_readable_by_lease()
    }

    /// Whether a read may be answered from the tree as it is, given that `follower` was in `term`
    /// after the read had begun. The two peers are then the quorum that a round would ask.
    pub(crate) fn is_confirmed_by(&self, follower: PeerId, term: Term) -> bool {
        term == self.term() && self.has_quorum_with(follower) && self.reads_if_confirmed()
    }

    /// Whether this peer and one other make a quorum.
    pub(crate) fn has_quorum_with(&self, other: PeerId) -> bool {
        self.region().has_quorum(|member| member.id == self.replica.id || member.id == other)
    }

    /// Whether a read that a quorum has confirmed already may be answered from the tree as it is.
    pub(crate) fn reads_if_confirmed(&self) -> bool {
        self.note_read();
        self.is_readable_by_lease()
    }

    /// Whether every read needs the confirmation of a quorum.
    pub(crate) fn needs_quorum(&self) -> bool {
        self.roster.has_quorum_reads() && !self.is_alone()
    }

    /// Whether the tree has all acknowledged writes, provided that the clock has not stopped.
    pub(crate) fn is_readable_by_lease(&self) -> bool {
        // Another core may have the region already, and may know more.
        if self.is_silent() {
            return false;
        }
        if self.is_alone() {
            return true;
        }
        let lease = self.node.borrow().lease_read_index();
        lease.is_some_and(|index| index <= self.applied.get().0)
    }

    /// Whether the tree contains everything that was acknowledged until `age_max` ago.
    pub(crate) fn is_fresh(&self, age_max: Duration) -> bool {
        self.reads.borrow().fresh.is_some_and(|fresh| fresh.elapsed() <= age_max)
    }

    /// Asks a quorum to confirm the state. The receiver resolves when the tree contains everything
    /// that was acknowledged before this call. It is cancelled if leadership is lost or nobody
    /// answers. The caller has to queue the peer for an iteration.
    pub(crate) fn confirm_read(&self) -> oneshot::Receiver<()> {
        let (reader, confirmed) = oneshot::channel();
        self.reads.borrow_mut().unasked.push(reader);
        confirmed
    }

    /// Whether readers wait for the peer's next iteration.
    pub(super) fn has_unasked_reads(&self) -> bool {
        !self.reads.borrow().unasked.is_empty()
    }

    /// Sends one question for all reads that have arrived since the last iteration.
    pub(super) fn ask_reads(&self) {
        let mut reads = self.reads.borrow_mut();
        if reads.unasked.is_empty() {
            return;
        }
        reads.questions = reads.questions.wrapping_add(1);
        let (number, asked) = (reads.questions, pinion_runtime::now());
        let readers = std::mem::take(&mut reads.unasked);
        let context = Bytes::copy_from_slice(&number.to_le_bytes());
        // If the question cannot be sent, its readers are dropped and ask again. A follower's
        // question goes to its leader.
        if self.node.borrow_mut().read_index(context).is_ok() {
            reads.asked.push(ReadIndexRequest {
                number,
                asked,
                ticks_left: PATIENCE_TICKS,
                readers,
            });
        }
    }

    /// Takes the answers to earlier questions.
    pub(super) fn take_read_states(&self, states: impl Iterator<Item = ReadState>) {
        let mut reads = self.reads.borrow_mut();
        for ReadState { index, context } in states {
            let Ok(number) = <[u8; 8]>::try_from(&context[..]).map(u64::from_le_bytes) else {
                continue;
            };
            let Some(at) = reads.asked.iter().position(|question| question.number == number) else {
                continue;
            };
            let ReadIndexRequest { asked, readers, .. } = reads.asked.remove(at);
            if index <= self.applied.get().0 {
                reads.fresh = reads.fresh.max(Some(asked));
                WaitingReads::tell(readers);
            } else {
                reads.waiting.push((index, asked, readers));
            }
        }
    }

    /// Lets the reads continue whose index is applied now.
    pub(super) fn release_reads(&self) {
        let mut reads = self.reads.borrow_mut();
        if reads.waiting.is_empty() {
            return;
        }
        let applied = self.applied.get().0;
        let mut fresh = reads.fresh;
        for (_, asked, readers) in reads.waiting.extract_if(.., |(index, ..)| *index <= applied) {
            fresh = fresh.max(Some(asked));
            WaitingReads::tell(readers);
        }
        reads.fresh = fresh;
    }

    /// Drops all reads, because this peer will apply nothing more.
    pub(super) fn drop_all_reads(&self) {
        self.drop_reads();
        self.reads.borrow_mut().waiting.clear();
    }

    /// Drops the reads whose index is not known, because this peer no longer leads.
    pub(super) fn drop_reads(&self) {
        let mut reads = self.reads.borrow_mut();
        reads.unasked.clear();
        reads.asked.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_to_an_earlier_incarnation_belongs_to_no_question() {
        let numbers: std::collections::BTreeSet<_> =
            (0..100).map(|_| WaitingReads::new().questions).collect();
        assert_eq!(numbers.len(), 100);
    }
}
