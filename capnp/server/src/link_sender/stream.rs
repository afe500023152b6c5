//! One connection of a link, from its hello to its end: batches go out, answers come in, and
//! silence is noticed.

use super::Shared;
use super::queue::{Receiver, receiver};
use crate::link::{Frame, LinkClient};
use pinion_capnp::ClientError;
use pinion_capnp::client::Pending;
use pinion_runtime::{Instant, TimeSlice, now, sleep};
use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

/// How a connection ended.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum End {
    /// While nothing was under way, as an idle connection does: nothing is lost, and there is no
    /// reason to wait before the next one.
    Idle,
    /// With messages under way, or before it was ever of use.
    Failed {
        /// Whether the other end had answered a batch before.
        was_useful: bool,
        /// What went wrong.
        error: ClientError,
    },
}

/// The connection.
pub(super) struct Stream<'s> {
    shared: &'s Shared,
    client: LinkClient,
    /// Batches that are not answered yet, the oldest first. The other end answers in order.
    flights: VecDeque<Flight>,
    /// Bytes of the urgent messages under way, and of the large ones.
    urgent_bytes: usize,
    large_bytes: usize,
    was_useful: bool,
    /// Why a batch was never answered.
    failure: Option<ClientError>,
    /// When the last answer came.
    heard: Instant,
    /// Until when messages may wait for others.
    waits_until: Option<Instant>,
    /// Wakes the task then.
    wait: Alarm,
    /// Wakes the task when silence may have lasted too long.
    silence: Alarm,
}

/// Wakes a task at a deadline that may move to later.
#[derive(Default)]
struct Alarm(Option<Pin<Box<dyn Future<Output = ()>>>>);

impl Alarm {
    /// Sees to it that the task is woken at `deadline`, which is later than `now`, or before. The
    /// timer may stand at an earlier deadline: it is set anew when it goes off, not each time that
    /// the deadline moves.
    fn set(&mut self, context: &mut Context<'_>, now: Instant, deadline: Instant) {
        let timer =
            || -> Pin<Box<dyn Future<Output = ()>>> { Box::pin(sleep(deadline.since(now))) };
        if self.0.get_or_insert_with(timer).as_mut().poll(context).is_ready() {
            // The next iteration sets a new timer. Here `now` does not move on, and a very short
            // timer would be over again and again.
            self.0 = None;
            context.waker().wake_by_ref();
        }
    }
}

/// A batch that is under way.
struct Flight {
    pending: Pending,
    sent: Instant,
    urgent_bytes: usize,
    large_bytes: usize,
    receivers: Vec<Receiver>,
}

impl<'s> Stream<'s> {
    pub(super) fn new(shared: &'s Shared, client: LinkClient) -> Self {
        Self {
            shared,
            client,
            flights: VecDeque::new(),
            urgent_bytes: 0,
            large_bytes: 0,
            was_useful: false,
            failure: None,
            heard: now(),
            waits_until: None,
            wait: Alarm::default(),
            silence: Alarm::default(),
        }
    }

    /// Runs one iteration. Ready when the connection is over.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<End> {
        let now = now();
        let slice = TimeSlice::begin(now);
        loop {
            self.collect_answers(context, now);
            self.shared.note_in_flight(self.urgent_bytes + self.large_bytes);
            if self.client.is_closed() {
                return Poll::Ready(self.end_closed());
            }
            if self.poll_wait(context, now) || !self.send_batch(now) {
                break;
            }
            if slice.is_over() {
                context.waker().wake_by_ref();
                break;
            }
        }
        if self.poll_silence(context, now) {
            let silence_max = self.shared.limits.silence_max;
            return Poll::Ready(self.end(ClientError::TimedOut(silence_max)));
        }
        Poll::Pending
    }

    /// Takes the answers that came. Leaves the task to be woken by the next one.
    fn collect_answers(&mut self, context: &mut Context<'_>, now: Instant) {
        while let Some(flight) = self.flights.front_mut() {
            let Poll::Ready(reply) = Pin::new(&mut flight.pending).poll(context) else { return };
            let Some(flight) = self.flights.pop_front() else { return };
            self.urgent_bytes -= flight.urgent_bytes;
            self.large_bytes -= flight.large_bytes;
            match reply {
                Ok(_) => {
                    self.heard = now;
                    self.was_useful = true;
                }
                Err(error) => {
                    self.shared.lose(flight.receivers);
                    if self.client.is_closed() {
                        self.failure.get_or_insert(error);
                    } else {
                        // The other end refused this call alone: the batch is lost, the connection
                        // is not.
                        self.heard = now;
                        self.shared.note(error);
                    }
                }
            }
        }
    }

    /// Whether what there is to send waits a little longer for others.
    fn poll_wait(&mut self, context: &mut Context<'_>, now: Instant) -> bool {
        if !self.shared.may_wait() {
            self.waits_until = None;
            return false;
        }
        let until = *self.waits_until.get_or_insert(now + self.shared.limits.commit_delay);
        if now >= until {
            self.waits_until = None;
            return false;
        }
        self.wait.set(context, now, until);
        true
    }

    /// Sends a batch of what waits, if a window is open. Says whether there was anything.
    fn send_batch(&mut self, now: Instant) -> bool {
        let limits = &self.shared.limits;
        let may_send_urgent = self.urgent_bytes < limits.urgent_bytes_max;
        let may_send_large = self.large_bytes < limits.bytes_in_flight_max;
        let batch = self.shared.take(may_send_urgent, may_send_large);
        let liveness = self.shared.state.borrow_mut().liveness.take();
        if batch.messages.is_empty() && liveness.is_none() {
            return false;
        }
        let messages = batch.messages.len();
        let receivers: Vec<_> = batch.messages.iter().map(receiver).collect();
        match self.client.begin(&Frame { messages: batch.messages, liveness }) {
            Ok(pending) => {
                let (urgent_bytes, large_bytes) = (batch.urgent_bytes, batch.large_bytes);
                self.urgent_bytes += urgent_bytes;
                self.large_bytes += large_bytes;
                self.flights.push_back(Flight {
                    pending,
                    sent: now,
                    urgent_bytes,
                    large_bytes,
                    receivers,
                });
                self.shared.count_sent(messages, urgent_bytes + large_bytes);
            }
            Err(error) => {
                self.shared.lose(receivers);
                self.shared.note(error);
            }
        }
        true
    }

    /// Whether the other end has said nothing for too long, with a batch under way. Sees to it that
    /// the task is woken when that may be.
    fn poll_silence(&mut self, context: &mut Context<'_>, now: Instant) -> bool {
        let silence_max = self.shared.limits.silence_max;
        let Some(oldest) = self.flights.front() else { return false };
        let deadline = oldest.sent.max(self.heard) + silence_max;
        if now >= deadline {
            return true;
        }
        self.silence.set(context, now, deadline);
        false
    }

    /// The other end closed the connection, or the network did; by now every batch under way has
    /// its answer.
    fn end_closed(&mut self) -> End {
        match self.failure.take() {
            None if self.was_useful => End::Idle,
            None => self.end(ClientError::Closed("before it was of any use".into())),
            Some(error) => self.end(error),
        }
    }

    /// Counts what is under way as lost.
    pub(super) fn end(&mut self, error: ClientError) -> End {
        for flight in self.flights.drain(..) {
            self.shared.lose(flight.receivers);
        }
        End::Failed { was_useful: self.was_useful, error }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A real timer is over before its first poll then. The simulator's clock stands still.
    #[test]
    fn a_deadline_a_nanosecond_away_wakes_the_task_and_does_not_hold_the_core() {
        pinion_runtime::executor::block_on(async {
            let (mut alarm, mut is_set) = (Alarm::default(), false);
            std::future::poll_fn(|context| {
                if std::mem::replace(&mut is_set, true) {
                    return Poll::Ready(());
                }
                let now = now();
                alarm.set(context, now, now + std::time::Duration::from_nanos(1));
                Poll::Pending
            })
            .await;
        })
        .unwrap();
    }
}
