//! Delayed acknowledgements of another store's Raft messages, like those of TCP (RFC 1122,
//! 4.2.3.2).
//!
//! The answer to a batch of messages only opens the sender's window and shows that the link lives.
//! No commit waits for it. Sent one by one, these answers would be half of all packets between
//! stores, and each would wake the other core.

use super::work::Task;
use crate::link::{LinkCall, region_message_words};
use pinion_runtime::{Instant, sleep};
use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

/// The time between two sends of acknowledgements: far below `LinkLimits::silence_max`, and
/// longer than the time between two heartbeats.
const SEND_EVERY: Duration = Duration::from_millis(250);
/// Bytes of messages that are acknowledged at once: far below the sender's windows.
const BYTES_MAX: usize = 128 << 10;

/// Decides when a connection sends its answers.
#[derive(Default)]
pub(super) struct Acknowledgements {
    /// Bytes of the batches since the last send.
    bytes: usize,
    /// Whether the connection ever carried another call. Then no answer waits.
    has_other_calls: bool,
    next_send: Instant,
    timer: Option<Pin<Box<dyn Future<Output = ()>>>>,
}

impl Acknowledgements {
    /// Notes a call of so many bytes.
    pub(super) fn note(&mut self, task: &Task, bytes: usize) {
        let call = if let Task::Link(call) = task { Some(&**call) } else { None };
        match call {
            // The sender's windows count what the messages would take without a frame.
            Some(LinkCall::Frame(frame)) => {
                let words: usize = frame.messages.iter().map(region_message_words).sum();
                self.bytes += bytes.max(words * 8);
            }
            _ => self.has_other_calls = true,
        }
    }

    /// Whether the answers that are ready wait for more. If so, the task is woken when they are
    /// due.
    pub(super) fn wait(&mut self, context: &mut Context<'_>, now: Instant) -> bool {
        if self.has_other_calls || self.bytes == 0 {
            return false;
        }
        if self.bytes < BYTES_MAX && now < self.next_send {
            let timer =
                self.timer.get_or_insert_with(|| Box::pin(sleep(self.next_send.since(now))));
            if timer.as_mut().poll(context).is_pending() {
                return true;
            }
        }
        *self = Self { next_send: now + SEND_EVERY, ..Self::default() };
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::link::{AllocateIds, Frame, RegionMessage};
    use pinion_runtime::{now, sim};
    use std::task::Poll;

    #[test]
    fn only_the_answers_to_few_messages_wait() {
        sim::run(sim::Config::new(1), |simulation| {
            simulation.block_on(async {
                let mut answers = Acknowledgements::default();
                let mut waits = async |call, bytes| {
                    let begun = now();
                    answers.note(&Task::Link(Box::new(call)), bytes);
                    let due = std::future::poll_fn(|context| match answers.wait(context, now()) {
                        true => Poll::Pending,
                        false => Poll::Ready(()),
                    });
                    due.await;
                    begun.elapsed() > SEND_EVERY / 2
                };
                let messages = || LinkCall::Frame(Frame::default());
                assert!(!waits(messages(), 100).await, "the first after a silence");
                assert!(waits(messages(), 100).await);
                assert!(!waits(messages(), BYTES_MAX).await);
                let frame = |count| {
                    let messages = vec![RegionMessage::default(); count];
                    LinkCall::Frame(Frame { messages, liveness: None })
                };
                assert!(waits(frame(10), 160).await);
                assert!(!waits(frame(1000), 16_000).await, "a third of the sender's window");
                assert!(!waits(LinkCall::AllocateIds(AllocateIds { count: 1 }), 100).await);
            });
        });
    }
}
