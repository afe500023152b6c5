//! One connection's share of its user's buckets.
//!
//! A connection spends a portion without touching the shared words, and settles at the end of its
//! iteration. Between its iterations it keeps only its positions in the buckets' queues.
//!
//! The bytes of an answer are known too late to hold its call back. So each call pays in advance
//! for an answer like the recent ones, and the real answer corrects that.

use pinion_runtime::Instant;
use pinion_security::rates::{BURST_NS, Bucket, Buckets, PS_PER_NS, QueuePosition};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The advance for one answer at most. A call that waits long at the store keeps its advance.
const ADVANCE_PS_MAX: i64 = BURST_NS * PS_PER_NS;
/// Before a user's first answer, a call expects so many bytes, and at most a quarter of a burst.
const FIRST_ANSWER_BYTES: usize = 1 << 20;

pub(super) struct Credit {
    buckets: Arc<Buckets>,
    calls: Balance,
    bytes: Balance,
    /// The advance of the next call.
    expected_ps: i64,
    has_answers: bool,
    /// The calls without an answer, and the sum of their advances.
    unanswered: i64,
    advance_ps: i64,
    /// Whether a poll has got the overdraft since the connection last had credit. Its answers then
    /// count against the overdraft too.
    is_overdrawn: bool,
    /// The debt of others in spite of which the connection has got its last portion.
    passed_debt: Duration,
}

/// The connection's balance in one bucket.
struct Balance {
    price_ps: i64,
    /// Calls pass while this is positive. Without a limit it is always 1.
    left_ps: i64,
    position: Option<QueuePosition>,
    /// Whether a call was refused while the connection had this position.
    was_refused: bool,
}

impl Credit {
    pub(super) fn new(buckets: Arc<Buckets>) -> Self {
        let (calls, bytes) = (Balance::new(&buckets.calls), Balance::new(&buckets.bytes));
        let expected_ps = bytes.cost(FIRST_ANSWER_BYTES).min(ADVANCE_PS_MAX / 4);
        let (has_answers, unanswered, advance_ps) = (false, 0, 0);
        Self {
            buckets,
            calls,
            bytes,
            expected_ps,
            has_answers,
            unanswered,
            advance_ps,
            is_overdrawn: false,
            passed_debt: Duration::ZERO,
        }
    }

    pub(super) fn buckets(&self) -> &Arc<Buckets> {
        &self.buckets
    }

    /// Whether a call may pass now, whatever it costs. If not, the connection joins the queue.
    #[inline]
    pub(super) fn is_available(&mut self, now: Instant) -> bool {
        (self.calls.left_ps > 0 && self.bytes.left_ps > 0) || self.refill(now)
    }

    #[inline(never)]
    fn refill(&mut self, now: Instant) -> bool {
        self.calls.enqueue(&self.buckets.calls, now);
        self.bytes.enqueue(&self.buckets.bytes, now);
        if !self.wait(now).is_zero() {
            return false;
        }
        let Buckets { calls, bytes, .. } = &*self.buckets;
        self.passed_debt = self.calls.until_due(calls, now).max(self.bytes.until_due(bytes, now));
        self.calls.take_portion(&self.buckets.calls);
        self.bytes.take_portion(&self.buckets.bytes);
        self.is_overdrawn = false;
        if !self.has_answers
            && let Ok(bytes @ 1..) = usize::try_from(self.buckets.answer_bytes.load(Relaxed))
        {
            self.expected_ps = self.bytes.cost(bytes).min(ADVANCE_PS_MAX);
        }
        true
    }

    /// The time until the connection's positions are due.
    pub(super) fn wait(&self, now: Instant) -> Duration {
        self.calls.wait(&self.buckets.calls, now).max(self.bytes.wait(&self.buckets.bytes, now))
    }

    /// Keeps the connection's positions due for a retry, once the queue has passed them.
    pub(super) fn note_refusal(&mut self) {
        for account in [&mut self.calls, &mut self.bytes] {
            account.was_refused = account.position.is_some();
        }
    }

    /// The cost of a message that has got credit, or else that of the calls of other connections
    /// which have passed it. These may have passed many connections, so they count as two bursts at
    /// most.
    pub(super) fn passing_cost(&self, calls: usize, bytes: usize) -> Duration {
        let of_others = self.passed_debt.min(Duration::from_nanos(2 * BURST_NS.unsigned_abs()));
        self.time_for(calls, bytes).max(of_others)
    }

    /// Whether a poll of so many bytes may pass as a debt.
    pub(super) fn take_overdraft(&mut self, bytes: usize, now: Instant) -> bool {
        let is_granted = self.buckets.take_overdraft(self.time_with_answer(1, bytes), now);
        self.is_overdrawn |= is_granted;
        is_granted
    }

    /// The rate that makes the connection wait longer, with its unit.
    pub(super) fn tighter_rate(&self, now: Instant) -> (u64, &'static str) {
        let Buckets { calls, bytes, .. } = &*self.buckets;
        match bytes.rate() {
            Some(rate) if self.bytes.wait(bytes, now) == self.wait(now) => (rate, "bytes"),
            _ => (calls.rate().unwrap_or_default(), "calls"),
        }
    }

    /// The time in which the rates allow so much.
    pub(super) fn time_for(&self, calls: usize, bytes: usize) -> Duration {
        let cost_ps = self.calls.cost(calls).max(self.bytes.cost(bytes));
        Duration::from_nanos((cost_ps / PS_PER_NS).unsigned_abs())
    }

    /// The same for a message and the answer that it is expected to get.
    pub(super) fn time_with_answer(&self, calls: usize, bytes: usize) -> Duration {
        let answer = Duration::from_nanos((self.expected_ps / PS_PER_NS).unsigned_abs());
        self.time_for(calls, bytes).saturating_add(answer)
    }

    /// The bytes that the rates allow in a burst, or for each call if calls are rarer.
    pub(super) fn burst_bytes(&self) -> Option<usize> {
        let time_ps = self.calls.price_ps.max(BURST_NS * PS_PER_NS);
        usize::try_from(time_ps.checked_div(self.bytes.price_ps)?).ok()
    }

    /// Pays for a message of so many calls and bytes.
    #[inline]
    pub(super) fn pay(&mut self, calls: usize, bytes: usize) {
        self.calls.spend(self.calls.cost(calls));
        self.bytes.spend(self.bytes.cost(bytes).saturating_add(self.expected_ps));
        self.unanswered += 1;
        self.advance_ps += self.expected_ps;
    }

    /// Undoes the last payment, which was for one call.
    pub(super) fn undo(&mut self, bytes: usize) {
        self.refund_calls(1);
        self.bytes.spend(-self.bytes.cost(bytes).saturating_add(self.expected_ps));
        self.unanswered -= 1;
        self.advance_ps -= self.expected_ps;
    }

    pub(super) fn refund_calls(&mut self, calls: usize) {
        self.calls.spend(-self.calls.cost(calls));
    }

    /// Pays for so many answers, which have so many bytes together.
    pub(super) fn pay_answers(&mut self, count: usize, bytes: usize) {
        if self.bytes.price_ps == 0 || count == 0 {
            return;
        }
        let had_portion = self.bytes.left_ps > 0;
        self.bytes.spend(self.bytes.cost(bytes));
        if self.is_overdrawn {
            self.buckets.charge_overdraft(self.time_for(0, bytes));
        }
        self.keep_advances(self.unanswered - signed(count));
        // A refunded advance is no portion. It would let a call of any size bypass the queue.
        if !had_portion && self.bytes.left_ps > 0 {
            let unused_ps = std::mem::take(&mut self.bytes.left_ps);
            self.buckets.bytes.refund((unused_ps / PS_PER_NS).unsigned_abs());
        }
        let average_ps = self.bytes.cost(bytes / count).min(ADVANCE_PS_MAX);
        if std::mem::replace(&mut self.has_answers, true) {
            self.expected_ps = self.expected_ps.midpoint(average_ps);
        } else {
            self.expected_ps = average_ps;
            self.buckets.answer_bytes.store((bytes / count) as u64, Relaxed);
        }
    }

    /// Refunds the advances of all calls but so many.
    fn keep_advances(&mut self, calls: i64) {
        if self.unanswered > calls.max(0) {
            let kept_ps = self.advance_ps / self.unanswered * calls.max(0);
            self.bytes.spend(kept_ps - self.advance_ps);
            (self.unanswered, self.advance_ps) = (calls.max(0), kept_ps);
        }
    }

    /// Ends an iteration.
    pub(super) fn settle(&mut self, calls_in_flight: usize, now: Instant) {
        self.keep_advances(signed(calls_in_flight));
        self.calls.settle(&self.buckets.calls, now);
        self.bytes.settle(&self.buckets.bytes, now);
    }
}

impl Drop for Credit {
    fn drop(&mut self) {
        self.buckets.bytes.refund((self.advance_ps / PS_PER_NS).unsigned_abs());
        self.calls.leave_queue(&self.buckets.calls);
        self.bytes.leave_queue(&self.buckets.bytes);
    }
}

impl Balance {
    fn new(bucket: &Bucket) -> Self {
        let price_ps = bucket.price_ps();
        Self { price_ps, left_ps: (price_ps == 0).into(), position: None, was_refused: false }
    }

    #[inline]
    fn cost(&self, units: usize) -> i64 {
        self.price_ps.saturating_mul(signed(units))
    }

    #[inline]
    fn spend(&mut self, cost_ps: i64) {
        self.left_ps = self.left_ps.saturating_sub(cost_ps);
    }

    /// Takes a position if the balance is used up.
    fn enqueue(&mut self, bucket: &Bucket, now: Instant) {
        if self.left_ps <= 0 {
            self.settle(bucket, now);
            self.position.get_or_insert_with(|| bucket.enqueue(now));
        }
    }

    fn wait(&self, bucket: &Bucket, now: Instant) -> Duration {
        let is_passed = self.was_refused && self.position.is_some_and(|it| bucket.has_passed(it));
        if is_passed { Duration::ZERO } else { self.until_due(bucket, now) }
    }

    fn until_due(&self, bucket: &Bucket, now: Instant) -> Duration {
        let position = self.position.filter(|_| self.left_ps <= 0);
        position.map_or(Duration::ZERO, |position| bucket.wait_for(position, now))
    }

    fn take_portion(&mut self, bucket: &Bucket) {
        if self.left_ps <= 0 {
            if let Some(position) = self.position.take() {
                bucket.note_served(position);
            }
            self.was_refused = false;
            self.left_ps = bucket.portion_ns() * PS_PER_NS;
        }
    }

    fn settle(&mut self, bucket: &Bucket, now: Instant) {
        if self.price_ps == 0 {
            return;
        }
        match std::mem::take(&mut self.left_ps).div_euclid(PS_PER_NS) {
            0 => {}
            debt_ns @ ..0 => bucket.charge(debt_ns.unsigned_abs(), now),
            unused_ns => bucket.refund(unused_ns.unsigned_abs()),
        }
    }

    fn leave_queue(&self, bucket: &Bucket) {
        if self.position.is_some() {
            bucket.refund(bucket.portion_ns().unsigned_abs());
        }
    }
}

/// No count or size comes near 2^63.
#[inline]
fn signed(count: usize) -> i64 {
    (count as u64).cast_signed()
}
