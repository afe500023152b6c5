//! Messages that wait to be sent: the urgent ones, and the large ones.
//!
//! Elections, leases and acknowledgements hang on small messages, which must not wait behind
//! megabytes of entries. Which queue a message is in depends on its kind alone, so that appends
//! stay in their order, and so do acknowledgements.

use crate::LinkLimits;
use crate::link::consensus::ENTRIES_MAX;
use crate::link::{MESSAGES_MAX, RegionMessage, region_message_words};
use pinion_raft::MessageKind;
use pinion_types::map::HashMap;
use pinion_types::{LogIndex, PeerId, RegionId, Term};
use std::collections::VecDeque;

/// Bytes of large messages that may join a batch of urgent ones: a call is only acted on when it
/// has come whole.
const JOINING_BYTES_MAX: usize = 64 << 10;
/// Entries of a message at most; together with as many as fit in a batch the receiver takes them.
const MESSAGE_ENTRIES_MAX: usize = ENTRIES_MAX as usize / 2;
/// How many of the last large messages are searched for one that a new append replaces.
const REPLACED_AMONG: usize = 8;
/// Leaders for which the last acknowledgement is remembered. With one more, all are forgotten.
const ACKNOWLEDGED_MAX: usize = 1024;
/// Bytes of urgent messages that may wait for each region: about four messages. One tick makes a
/// heartbeat for each region, and a fixed bound would drop those of the same regions every time.
const URGENT_BYTES_PER_REGION: usize = 1536;

/// Whom a message is for.
pub(super) type Receiver = (RegionId, PeerId);

/// The messages.
#[derive(Default)]
pub(super) struct Queue {
    urgent: ClassQueue,
    large: ClassQueue,
    /// What was last acknowledged to each leader.
    acknowledged: HashMap<Receiver, (Term, LogIndex)>,
    /// The number of regions that may send.
    pub(super) regions: usize,
    /// Whether the core's budget lets only one large message wait.
    pub(super) is_over_budget: bool,
}

/// One queue.
#[derive(Default)]
struct ClassQueue {
    messages: VecDeque<Queued>,
    bytes: usize,
    /// How many messages do not wait for others to go along with.
    hurried: usize,
}

struct Queued {
    message: RegionMessage,
    bytes: usize,
    is_hurried: bool,
}

/// What goes as one call.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) messages: Vec<RegionMessage>,
    /// Bytes of the urgent messages and of the large ones.
    pub(super) urgent_bytes: usize,
    pub(super) large_bytes: usize,
}

impl Queue {
    /// Puts a message in, or gives its receiver back when the queue is full.
    pub(super) fn push(
        &mut self,
        message: RegionMessage,
        limits: &LinkLimits,
    ) -> Result<(), Receiver> {
        let bytes = region_message_words(&message) * 8;
        let is_hurried = !is_empty_append(&message) && !self.repeats_acknowledgement(&message);
        let (class_queue, bytes_max) = if is_urgent(&message) {
            let of_regions = self.regions.saturating_mul(URGENT_BYTES_PER_REGION);
            (&mut self.urgent, limits.urgent_bytes_max.max(of_regions))
        } else {
            (&mut self.large, if self.is_over_budget { 0 } else { limits.queue_bytes_max })
        };
        let is_too_large =
            bytes > limits.message_bytes_max || message.message.entries.len() > MESSAGE_ENTRIES_MAX;
        let is_full = !class_queue.messages.is_empty() && class_queue.bytes + bytes > bytes_max;
        if is_too_large || is_full {
            return Err(receiver(&message));
        }
        class_queue.remove_replaced_by(&message);
        class_queue.hurried += usize::from(is_hurried);
        class_queue.bytes += bytes;
        class_queue.messages.push_back(Queued { message, bytes, is_hurried });
        Ok(())
    }

    /// Whether a message acknowledges what its leader was told already, as the response to an
    /// append without entries does. No commit waits for it.
    fn repeats_acknowledgement(&mut self, message: &RegionMessage) -> bool {
        let response = &message.message;
        if message.gone || response.kind != MessageKind::AppendResponse || response.reject {
            return false;
        }
        if self.acknowledged.len() == ACKNOWLEDGED_MAX {
            self.acknowledged.clear();
        }
        let position = (response.term, response.index);
        self.acknowledged.insert(receiver(message), position) == Some(position)
    }

    /// Takes what goes as one call, of the queues that may send. Empty when there is nothing.
    pub(super) fn take(
        &mut self,
        may_send_urgent: bool,
        may_send_large: bool,
        limits: &LinkLimits,
    ) -> Batch {
        let mut batch = Batch::default();
        let count_max = limits.batch_messages_max.min(MESSAGES_MAX as usize);
        batch
            .messages
            .reserve_exact(count_max.min(self.urgent.messages.len() + self.large.messages.len()));
        if may_send_urgent {
            batch.urgent_bytes =
                self.urgent.take(&mut batch.messages, count_max, limits.batch_bytes_max);
        }
        if may_send_large {
            let bytes_max =
                if batch.messages.is_empty() { limits.batch_bytes_max } else { JOINING_BYTES_MAX };
            batch.large_bytes = self.large.take(&mut batch.messages, count_max, bytes_max);
        }
        batch
    }

    /// Whether there are messages, all of which may wait a little for others.
    pub(super) fn may_wait(&self) -> bool {
        self.urgent.hurried + self.large.hurried == 0 && !self.is_empty()
    }

    /// Empties the queue. Whom the messages were for.
    pub(super) fn clear(&mut self) -> Vec<Receiver> {
        let urgent = std::mem::take(&mut self.urgent);
        let large = std::mem::take(&mut self.large);
        self.acknowledged.clear();
        urgent
            .messages
            .iter()
            .chain(&large.messages)
            .map(|queued| receiver(&queued.message))
            .collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.urgent.messages.is_empty() && self.large.messages.is_empty()
    }

    /// Bytes of all messages.
    pub(super) fn bytes(&self) -> usize {
        self.urgent.bytes + self.large.bytes
    }
}

impl ClassQueue {
    /// Removes an append without entries if `new` is an append that says all that it says.
    fn remove_replaced_by(&mut self, new: &RegionMessage) {
        if self.hurried == self.messages.len()
            || new.gone
            || new.message.kind != MessageKind::Append
        {
            return;
        }
        let position = |of: &RegionMessage| (receiver(of), of.message.term, of.message.index);
        let is_replaced =
            |old: &Queued| is_empty_append(&old.message) && position(&old.message) == position(new);
        let from_end = self.messages.iter().rev().take(REPLACED_AMONG).position(is_replaced);
        if let Some(old) =
            from_end.and_then(|at| self.messages.remove(self.messages.len() - 1 - at))
        {
            self.bytes -= old.bytes;
        }
    }

    /// Moves messages to `batch` while they fit; the first of a batch always does. How many bytes
    /// they are.
    fn take(
        &mut self,
        batch: &mut Vec<RegionMessage>,
        count_max: usize,
        bytes_max: usize,
    ) -> usize {
        let mut taken = 0;
        while batch.len() < count_max {
            let fits = |bytes: usize| batch.is_empty() || taken + bytes <= bytes_max;
            let Some(queued) = self.messages.pop_front_if(|queued| fits(queued.bytes)) else {
                break;
            };
            taken += queued.bytes;
            self.hurried -= usize::from(queued.is_hurried);
            batch.push(queued.message);
        }
        self.bytes -= taken;
        taken
    }
}

/// Whom a message is for.
pub(super) fn receiver(message: &RegionMessage) -> Receiver {
    (message.region, message.to.id)
}

/// Whether a message is an append without entries. It tells a follower what is committed, as the
/// next append does too, or asks how far the follower's log goes. So it may wait for others.
fn is_empty_append(message: &RegionMessage) -> bool {
    let consensus = &message.message;
    !message.gone && consensus.kind == MessageKind::Append && consensus.entries.is_empty()
}

fn is_urgent(message: &RegionMessage) -> bool {
    match message.message.kind {
        MessageKind::AppendResponse
        | MessageKind::Vote
        | MessageKind::VoteResponse
        | MessageKind::PreVote
        | MessageKind::PreVoteResponse
        | MessageKind::Heartbeat
        | MessageKind::HeartbeatResponse
        | MessageKind::TransferLeader
        | MessageKind::TimeoutNow
        | MessageKind::ReadIndex
        | MessageKind::ReadIndexResponse => true,
        MessageKind::Propose
        | MessageKind::Append
        | MessageKind::Snapshot
        | MessageKind::StorageAppend
        | MessageKind::StorageAppendResponse
        | MessageKind::StorageApply
        | MessageKind::StorageApplyResponse => message.gone,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_raft::{Entry, Message};

    fn message(kind: MessageKind, index: u64, bytes: usize) -> RegionMessage {
        let entries = vec![Entry { data: vec![0; bytes].into(), ..Entry::default() }];
        let message = Message { kind, index: LogIndex(index), entries, ..Message::default() };
        RegionMessage { message, ..RegionMessage::default() }
    }

    fn indexes(batch: &Batch) -> Vec<u64> {
        batch.messages.iter().map(|message| message.message.index.0).collect()
    }

    #[test]
    fn urgent_messages_go_first_and_large_ones_do_not_hold_them_up() {
        let mut queue = Queue::default();
        let limits = LinkLimits::default();
        queue.push(message(MessageKind::Append, 1, 1000), &limits).unwrap();
        queue.push(message(MessageKind::Append, 2, 100_000), &limits).unwrap();
        queue.push(message(MessageKind::Heartbeat, 3, 0), &limits).unwrap();
        queue.push(message(MessageKind::Append, 4, 0), &limits).unwrap();
        queue.push(message(MessageKind::AppendResponse, 5, 0), &limits).unwrap();
        assert_eq!(indexes(&queue.take(true, true, &limits)), [3, 5, 1]);
        assert_eq!(indexes(&queue.take(true, true, &limits)), [2, 4]);
        assert!(queue.is_empty() && queue.bytes() == 0);
    }

    #[test]
    fn an_append_replaces_one_without_entries_for_the_same_peer_and_index() {
        let (mut queue, limits) = (Queue::default(), LinkLimits::default());
        for (region, index, entries) in [(1, 5, 0), (2, 5, 0), (1, 4, 0), (1, 5, 1), (1, 5, 1)] {
            let mut append = message(MessageKind::Append, index, 10);
            append.region = RegionId(region);
            append.message.entries.truncate(entries);
            queue.push(append, &limits).unwrap();
        }
        let sent = queue.take(true, true, &limits).messages;
        let sent: Vec<_> = sent.iter().map(|sent| (sent.region.0, sent.message.index.0)).collect();
        assert_eq!(sent, [(2, 5), (1, 4), (1, 5), (1, 5)]);
        assert_eq!(queue.bytes(), 0);
    }

    #[test]
    fn only_a_repeated_acknowledgement_waits_for_other_messages() {
        let (mut queue, limits) = (Queue::default(), LinkLimits::default());
        let waits = [(5, false), (5, false), (5, true), (6, false)].map(|(index, reject)| {
            let mut response = message(MessageKind::AppendResponse, index, 0);
            response.message.reject = reject;
            queue.push(response, &limits).unwrap();
            let waits = queue.may_wait();
            assert_eq!(indexes(&queue.take(true, true, &limits)), [index]);
            waits
        });
        assert_eq!(waits, [false, true, false, false]);
    }

    #[test]
    fn a_closed_window_holds_back_its_own_queue_alone() {
        let mut queue = Queue::default();
        let limits = LinkLimits::default();
        queue.push(message(MessageKind::Append, 1, 0), &limits).unwrap();
        queue.push(message(MessageKind::Heartbeat, 2, 0), &limits).unwrap();
        assert_eq!(indexes(&queue.take(true, false, &limits)), [2]);
        assert_eq!(indexes(&queue.take(true, false, &limits)), []);
        assert_eq!(indexes(&queue.take(false, true, &limits)), [1]);
    }

    #[test]
    fn batches_keep_to_their_bounds_and_one_message_always_fits() {
        let mut queue = Queue::default();
        let limits =
            LinkLimits { batch_bytes_max: 5000, batch_messages_max: 3, ..LinkLimits::default() };
        queue.push(message(MessageKind::Append, 1, 9000), &limits).unwrap();
        for index in 2..=5 {
            queue.push(message(MessageKind::Append, index, 100), &limits).unwrap();
        }
        queue.push(message(MessageKind::Append, 6, 4900), &limits).unwrap();
        let batches = std::iter::from_fn(|| Some(queue.take(true, true, &limits)));
        let batches: Vec<_> = batches.take(4).map(|batch| indexes(&batch)).collect();
        assert_eq!(batches, [vec![1], vec![2, 3, 4], vec![5], vec![6]]);
    }

    #[test]
    fn a_heartbeat_and_a_response_of_each_region_fit_however_many_there_are() {
        let (mut queue, limits) =
            (Queue { regions: 10_000, ..Queue::default() }, LinkLimits::default());
        let kinds = [MessageKind::Heartbeat, MessageKind::HeartbeatResponse].into_iter().cycle();
        let fits = |kind: &MessageKind| queue.push(message(*kind, 0, 0), &limits).is_ok();
        let count = kinds.take(100_000).take_while(fits).count();
        assert!((20_000..100_000).contains(&count), "{count} messages");
    }

    #[test]
    fn a_message_that_does_not_fit_comes_back() {
        let mut queue = Queue::default();
        let limits = LinkLimits {
            queue_bytes_max: 10_000,
            urgent_bytes_max: 1000,
            message_bytes_max: 100_000,
            ..LinkLimits::default()
        };
        let fits =
            |queue: &mut Queue, kind, bytes| queue.push(message(kind, 0, bytes), &limits).is_ok();
        assert!(!fits(&mut queue, MessageKind::Append, 200_000), "over the bound of a message");
        assert!(fits(&mut queue, MessageKind::Append, 50_000), "the first always fits");
        assert!(!fits(&mut queue, MessageKind::Append, 0));
        assert!(fits(&mut queue, MessageKind::Heartbeat, 0), "urgent ones have room of their own");
        let more = (0..100).filter(|_| fits(&mut queue, MessageKind::Heartbeat, 0)).count();
        assert!(more < 4, "{more} more");
        let mut many = message(MessageKind::Append, 0, 0);
        many.message.entries = vec![Entry::default(); MESSAGE_ENTRIES_MAX + 1];
        let limits = LinkLimits::default();
        assert!(Queue::default().push(many, &limits).is_err(), "over the bound of entries");
        assert_eq!(queue.clear().len(), 2 + more);
        assert_eq!(queue.bytes(), 0);
    }
}
