//! Queues of new work, which are served round robin.

use super::{SIZE_MIN, Work};
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::{DeadlineTimer, Instant, now};
use pinion_types::map::HashMap;
use std::collections::VecDeque;

/// A call leaves its queue when one part in so many of its time is left, so that its caller still
/// hears of the refusal.
const REFUSAL_PART: u32 = 16;
/// A transaction needs one part in so many of its time once it is admitted to an overloaded core.
pub const WAVE_PART: u32 = 6;

/// Named queues, whose waiters get a `T` when they start.
pub struct WaitQueues<T> {
    by_name: HashMap<u64, VecDeque<Waiter<T>>>,
    /// The names of the queues, in round-robin order. No queue is empty.
    rotation: VecDeque<u64>,
    len: usize,
    /// The first deadline among the `newest_count` newest waiters. A single one with much time must
    /// not make a whole burst give way.
    newest_deadline: Instant,
    newest_count: u64,
    /// The number and the first deadline of the waiters that have come after those.
    newer: Option<(u64, Instant)>,
}

/// The queue's end of waiting work. Dropping it refuses the work.
pub struct Waiter<T> {
    pub(super) work: Work,
    joined: Instant,
    sender: oneshot::Sender<T>,
}

/// The caller's end of it.
pub struct Ticket<T> {
    deadline: Instant,
    receiver: oneshot::Receiver<T>,
}

impl<T> Default for WaitQueues<T> {
    fn default() -> Self {
        Self::judged_by_newest(SIZE_MIN)
    }
}

impl<T> WaitQueues<T> {
    /// Queues whose waiters are compared with so many of the newest ones.
    pub fn judged_by_newest(newest_count: u64) -> Self {
        Self {
            newest_count,
            by_name: HashMap::default(),
            rotation: VecDeque::new(),
            len: 0,
            newest_deadline: Instant::default(),
            newer: None,
        }
    }

    /// Adds work to the end of a queue.
    pub fn push(&mut self, name: u64, work: Work) -> Ticket<T> {
        let (count, first) = self.newer.take().unwrap_or((0, work.deadline));
        let first = first.min(work.deadline);
        let count = count + work.calls;
        if count < self.newest_count {
            self.newer = Some((count, first));
        } else {
            self.newest_deadline = first;
        }
        let queue = self.by_name.entry(name).or_default();
        if queue.is_empty() {
            self.rotation.push_back(name);
        }
        let (sender, receiver) = oneshot::channel();
        queue.push_back(Waiter { work, joined: now(), sender });
        self.len += 1;
        Ticket { deadline: work.deadline, receiver }
    }

    /// The number of waiters. Some of them may have left.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The number of queues that have waiters.
    pub fn queue_count(&self) -> usize {
        self.rotation.len()
    }

    /// The deadline of the newest waiters.
    pub fn newest_deadline(&self) -> Instant {
        self.newest_deadline
    }

    /// Lowers that deadline. It may be of earlier waiters that had far more time, and have left.
    pub(super) fn forget_deadlines_after(&mut self, deadline: Instant) {
        self.newest_deadline = self.newest_deadline.min(deadline);
    }

    /// About how many waiters would start before a new one of this queue.
    pub fn ahead_of(&self, name: u64) -> usize {
        let own = self.by_name.get(&name).map_or(0, VecDeque::len);
        let others = self.rotation.len() - usize::from(own > 0);
        (own + others * (own + 1)).min(self.len)
    }

    /// Drops the oldest waiters of the longest queues, until about so many are left. Each queue
    /// keeps its newest one, and all waiters whose deadline is after `due`.
    pub fn trim(&mut self, count: usize, due: Instant) {
        let len_max = (count / self.rotation.len().max(1)).max(1);
        for name in &self.rotation {
            let Some(queue) = self.by_name.get_mut(name) else { continue };
            let mut excess = queue.len().saturating_sub(len_max);
            queue.retain(|waiter| {
                let is_dropped = excess > 0 && waiter.work.deadline <= due;
                excess -= usize::from(is_dropped);
                self.len -= usize::from(is_dropped);
                !is_dropped
            });
        }
    }

    /// Takes the next waiter that is still there and wanted, and drops those before it in their
    /// queues.
    pub fn take_next(&mut self, is_wanted: impl Fn(&Waiter<T>) -> bool) -> Option<Waiter<T>> {
        loop {
            let name = self.rotation.pop_front()?;
            let queue = self.by_name.get_mut(&name)?;
            let next = std::iter::from_fn(|| queue.pop_front())
                .inspect(|_| self.len -= 1)
                .find(|waiter| !waiter.sender.is_canceled() && is_wanted(waiter));
            if queue.is_empty() {
                self.by_name.remove(&name);
            } else {
                self.rotation.push_back(name);
            }
            if next.is_some() {
                return next;
            }
        }
    }

    /// Drops the waiters at the heads of the queues that have left.
    pub fn forget_left(&mut self) {
        self.rotation.retain(|name| {
            let Some(queue) = self.by_name.get_mut(name) else { return false };
            while queue.pop_front_if(|waiter| waiter.sender.is_canceled()).is_some() {
                self.len -= 1;
            }
            !queue.is_empty() || self.by_name.remove(name).is_none()
        });
    }
}

impl<T> Waiter<T> {
    /// The work that waits.
    pub fn work(&self) -> Work {
        self.work
    }

    /// Lets the work start.
    pub fn start(self, value: T) {
        drop(self.sender.send(value));
    }

    /// Whether a transaction is worth beginning on an overloaded core. With less than half of its
    /// time, it gives way to newer ones that have twice as much.
    pub fn has_time(&self, now: Instant, newest_deadline: Instant) -> bool {
        let time = self.work.deadline.since(self.joined);
        let needed = (time.min(newest_deadline.since(now)) / 2).max(time / WAVE_PART);
        self.work.deadline.since(now) >= needed
    }
}

impl<T> Ticket<T> {
    /// Waits until the work may start. Returns `None` if it cannot meet its deadline.
    pub async fn wait(self, timer: &DeadlineTimer) -> Option<T> {
        let left = self.deadline.since(now());
        self.wait_until(now() + left.saturating_sub(left / REFUSAL_PART), timer).await
    }

    /// The same until a given time.
    pub async fn wait_until(self, end: Instant, timer: &DeadlineTimer) -> Option<T> {
        timer.until(end, self.receiver).await?.ok()
    }
}
