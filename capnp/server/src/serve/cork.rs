//! Answers to gets from disk, and to forwarded calls, share a packet.
//!
//! A send costs as much as a read from disk. Reads end one by one, so a pipelining client would
//! get a few answers at a time, and would send as few new gets. So while most of a connection's
//! gets are still under way, the answers wait until the core has looked at its disk once more. An
//! idle core does that at once. No answer waits twice, and none waits for a read to end.
//!
//! Calls that several stores answer would be divided further with each round trip. So while most of
//! them are at other stores, the answers wait for those, up to [`FORWARDED_WAIT_MAX`].

use pinion_runtime::sleep;
use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

/// Such a timer ends at the core's next look.
const NEXT_LOOK: Duration = Duration::from_micros(1);
/// Enough for a round trip and a sync within one site.
const FORWARDED_WAIT_MAX: Duration = Duration::from_millis(1);
/// With fewer forwarded calls than this, a wait would save few packets.
const FORWARDED_MIN: usize = 8;

/// Decides whether a connection's answers wait for those of its other gets.
#[derive(Default)]
pub(super) struct Cork {
    /// Whether the last ordinary call that was started is a raw get.
    pub(super) is_reading: bool,
    /// Answers since the last send.
    pub(super) answers: usize,
    /// Calls that other stores have yet to answer.
    pub(super) forwarded: usize,
    /// Gets of the queue that wait for the disk.
    pub(super) on_disk: usize,
    /// `None` until the first wait.
    timer: Option<Box<dyn Timer>>,
}

/// A timer that keeps its memory for the next wait.
trait Timer {
    /// Starts to wait, unless it does already. Returns whether the wait goes on.
    fn is_running(&mut self, wait: Duration, context: &mut Context<'_>) -> bool;

    fn stop(&mut self);
}

struct Sleeper<F> {
    start: fn(Duration) -> F,
    running: Pin<Box<Option<F>>>,
}

impl<F: Future> Timer for Sleeper<F> {
    fn is_running(&mut self, wait: Duration, context: &mut Context<'_>) -> bool {
        if self.running.is_none() {
            self.running.set(Some((self.start)(wait)));
        }
        self.running.as_mut().as_pin_mut().is_some_and(|timer| timer.poll(context).is_pending())
    }

    fn stop(&mut self) {
        self.running.set(None);
    }
}

impl Cork {
    /// Whether the answers wait, with so many calls under way. If so, the task is woken.
    pub(super) fn holds(&mut self, context: &mut Context<'_>, under_way: usize) -> bool {
        let (awaited, wait) = match self.forwarded {
            FORWARDED_MIN.. => (self.forwarded, FORWARDED_WAIT_MAX),
            _ if self.is_reading => (under_way + self.on_disk, NEXT_LOOK),
            _ => (self.on_disk, NEXT_LOOK),
        };
        if (1..=awaited).contains(&self.answers) {
            let new = || Box::new(Sleeper { start: sleep, running: Box::pin(None) }) as _;
            if self.timer.get_or_insert_with(new).is_running(wait, context) {
                return true;
            }
        }
        self.answers = 0;
        if let Some(timer) = &mut self.timer {
            timer.stop();
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_runtime::sim;
    use std::task::Poll;

    #[test]
    fn answers_wait_for_most_forwarded_calls_within_a_bound() {
        sim::run(sim::Config::new(1), |simulation| {
            simulation.block_on(async {
                let mut context = Context::from_waker(std::task::Waker::noop());
                let cork = |answers, forwarded| Cork { answers, forwarded, ..Cork::default() };
                assert!(!cork(1, FORWARDED_MIN - 1).holds(&mut context, 0));
                assert!(!cork(40, 20).holds(&mut context, 0));
                let mut waiting = cork(20, 40);
                assert!(waiting.holds(&mut context, 0));
                sleep(2 * FORWARDED_WAIT_MAX).await;
                assert!(!waiting.holds(&mut context, 0));
            });
        });
    }

    #[test]
    fn answers_wait_once_and_only_while_most_gets_are_under_way() {
        sim::run(sim::Config::new(1), |simulation| {
            simulation.block_on(async {
                let mut cork = Cork::default();
                let mut waits = async |is_reading, answers, under_way| {
                    cork.is_reading = is_reading;
                    cork.answers += answers;
                    let mut waits = 0;
                    let sent = std::future::poll_fn(|context| {
                        let holds = cork.holds(context, under_way);
                        waits += usize::from(holds);
                        if holds { Poll::Pending } else { Poll::Ready(()) }
                    });
                    sent.await;
                    waits
                };
                assert_eq!(waits(true, 3, 5).await, 1, "though no read ends");
                assert_eq!(waits(true, 0, 5).await, 0, "the rest of a send");
                assert_eq!(waits(true, 4, 4).await, 1);
                assert_eq!(waits(true, 250, 6).await, 0, "most came from memory");
                assert_eq!(waits(true, 1, 0).await, 0, "a lone caller");
                assert_eq!(waits(false, 3, 5).await, 0, "other calls");
            });
        });
    }
}
