//! Refuses new work as it arrives at an overloaded core.
//!
//! A window alone refuses a waiter when its time is nearly over. Its client has then sent a whole
//! timeout's worth of further calls, and each refusal costs the core a part of what the work would.
//! An early refusal lets the client pause before it sends them.
//!
//! Shedding begins when a queue has had waiters for a while and is longer than their time allows,
//! or when a waiter misses its deadline. A burst that fits its time is thus served whole. From then
//! on, the queue takes only as many waiters as the core starts in a small part of their time.
//! Work with a far longer timeout than the refused work had is still judged by the first rule.

use super::{Started, Ticket, Window, Work};
use pinion_runtime::{DeadlineTimer, Instant, now, random_u64};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// A queue is judged when it has had waiters for one part in so many of a timeout. Sooner: the core
/// is still reading a burst, and its rate says nothing. Later: a flood's refusals come too late.
const JUDGED_AFTER_PART: u32 = 4;
/// While the core sheds, work waits for one part in so many of its timeout.
const WAIT_PART: u32 = 6;
/// A pause is a timeout, and up to so many percent more.
const PAUSE_SPREAD_PERCENT: u32 = 50;
/// It sheds for so many timeouts after its last refusal, by when paused clients have come back.
const SHEDS_FOR_TIMEOUTS: u32 = 2;
/// The rate of starts is that of about so long a time with waiters.
const RATE_OVER: Duration = Duration::from_secs(1);

/// A core's window, and the rule for who may wait before it.
#[derive(Default)]
pub struct Shedder {
    window: Rc<Window>,
    rate: Cell<StartRate>,
    /// Since when the queue has had waiters.
    queued_since: Cell<Instant>,
    sheds_until: Cell<Instant>,
    /// The longest timeout among the work that it has refused since it began to shed.
    refused_timeout: Cell<Duration>,
}

/// The shedder's decision about new work.
pub enum Arrival {
    /// It may start.
    Started(Started),
    /// It has to [wait](Shedder::wait).
    Queued(Ticket),
    /// It would end too late.
    Refused,
}

/// How quickly the queue has lately moved. Only the time in which it had waiters counts.
#[derive(Clone, Copy, Default)]
struct StartRate {
    starts: u32,
    time: Duration,
    last_start: Instant,
}

impl Shedder {
    /// The window in which started work counts.
    #[inline]
    pub fn window(&self) -> &Window {
        &self.window
    }

    /// Judges new work for a queue. Each connection should have its own queue.
    #[inline]
    pub fn arrive(&self, queue: impl FnOnce() -> u64, work: Work) -> Arrival {
        match self.window.try_start(work.calls) {
            Some(started) => Arrival::Started(started),
            None => self.join(queue(), work),
        }
    }

    /// Waits until queued work may start. Returns `None` if it cannot meet its deadline.
    pub async fn wait(&self, ticket: Ticket, timer: &DeadlineTimer) -> Option<Started> {
        let Ticket { work, joined, .. } = ticket;
        let started = ticket.wait(timer).await;
        match started {
            Some(_) => self.rate.update(|rate| rate.with_start(self.queued_since.get(), now())),
            None => self.note_refusal(work.deadline.since(joined), now()),
        }
        started
    }

    /// The pause to ask for when work with this timeout is refused. Clients know an overload by its
    /// length. It varies, or all clients would come back together.
    pub fn pause(timeout: Duration) -> Duration {
        let percent = random_u64() % u64::from(PAUSE_SPREAD_PERCENT + 1);
        timeout + timeout * u32::try_from(percent).unwrap_or_default() / 100
    }

    fn join(&self, queue: u64, work: Work) -> Arrival {
        let now = now();
        let timeout = work.deadline.since(now);
        let ahead = self.window.queues.borrow().ahead_of(queue);
        if ahead == 0 {
            self.queued_since.set(now);
        }
        let wait_max = if self.sheds(timeout, now) {
            Some(timeout / WAIT_PART)
        } else {
            (now.since(self.queued_since.get()) >= timeout / JUDGED_AFTER_PART).then_some(timeout)
        };
        if wait_max.is_some_and(|wait| ahead > self.starts_within(wait, now)) {
            self.note_refusal(timeout, now);
            return Arrival::Refused;
        }
        Arrival::Queued(self.window.clone().join(queue, work))
    }

    /// About how many waiters start within a time.
    fn starts_within(&self, wait: Duration, now: Instant) -> usize {
        // The time since the last start counts too, so a queue that stands still has a low rate.
        let StartRate { starts, time, .. } =
            self.rate.get().with_start(self.queued_since.get(), now);
        let count = (u128::from(starts) * wait.as_micros()).checked_div(time.as_micros());
        count.and_then(|count| usize::try_from(count).ok()).unwrap_or(usize::MAX)
    }

    /// Whether it sheds work with this timeout.
    fn sheds(&self, timeout: Duration, now: Instant) -> bool {
        now < self.sheds_until.get() && timeout <= 2 * self.refused_timeout.get()
    }

    fn note_refusal(&self, timeout: Duration, now: Instant) {
        // The excess waiters would give way one by one, and their clients would hear of it late.
        if !self.sheds(timeout, now) {
            let count = self.starts_within(timeout / WAIT_PART, now);
            self.window.queues.borrow_mut().trim(count, now + timeout);
            self.refused_timeout.set(timeout);
        }
        self.refused_timeout.update(|longest| longest.max(timeout));
        self.sheds_until.update(|until| until.max(now + timeout * SHEDS_FOR_TIMEOUTS));
    }
}

impl StartRate {
    /// Adds a start from a queue that has had waiters since then.
    fn with_start(self, queued_since: Instant, now: Instant) -> Self {
        let mut rate = self;
        while rate.time > RATE_OVER {
            rate.starts /= 2;
            rate.time /= 2;
        }
        let time = rate.time + now.since(queued_since.max(self.last_start));
        Self { starts: rate.starts + 1, time, last_start: now }
    }
}
