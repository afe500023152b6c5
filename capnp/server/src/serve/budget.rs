//! The memory budget for large answers that come from another core of the store.
//!
//! The connection takes an answer only when its peer has taken those before it. Until then an
//! answer from another core would wait in memory, and a peer can ask for a thousand of them at
//! once. So a caller takes a permit before it fetches a large answer.

use pinion_runtime::{Semaphore, SemaphorePermit};

/// The memory budget for the answers of one connection, in bytes. One answer always fits.
#[derive(Debug)]
pub struct AnswerBudget {
    /// The answers of a known size.
    known: Semaphore,
    /// Those of them that are ready. Its capacity is the connection's allowance.
    ready: Semaphore,
    /// The estimates for answers of unknown size. They hold up no other answer.
    estimated: Semaphore,
    /// The bytes for which the core's pool charges the connection.
    charged: Semaphore,
}

/// The part of the budget that an answer of a known size holds until this is dropped.
#[derive(Debug)]
pub struct AnswerPermit {
    _known: SemaphorePermit,
    _charge: SemaphorePermit,
    _ready: Option<SemaphorePermit>,
}

impl AnswerBudget {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            known: Semaphore::new(bytes_max),
            ready: Semaphore::new(bytes_max),
            estimated: Semaphore::default(),
            charged: Semaphore::default(),
        }
    }

    /// Waits until `bytes` more bytes fit. Callers get permits in the order in which they came.
    pub async fn take(&self, bytes: usize) -> AnswerPermit {
        let known = self.known.acquire_many(bytes).await;
        AnswerPermit { _known: known, _charge: self.charge(bytes), _ready: None }
    }

    /// The same for an answer that waits for nothing but a permit. Such answers also keep to the
    /// connection's allowance. Others do not, since one that is stuck would hold up all.
    pub async fn take_for_ready(&self, bytes: usize) -> AnswerPermit {
        let ready = self.ready.acquire_many(bytes).await;
        AnswerPermit { _ready: Some(ready), ..self.take(bytes).await }
    }

    /// Takes a permit for an answer of at most `bytes` bytes, if they are spare and nobody waits.
    /// The call may wait long, so answers of a known size do not wait for it. Most answers are much
    /// smaller, so the connection is not charged for it.
    pub fn try_take_spare(&self, bytes: usize) -> Option<SemaphorePermit> {
        let is_spare =
            !self.ready.has_waiters() && self.known.is_free(self.estimated.taken(), bytes);
        is_spare.then(|| self.estimated.take(bytes))
    }

    /// Charges the connection for bytes that a call holds. This takes nothing from the budget,
    /// because the call may need that for the rest of its answer.
    #[inline]
    pub fn charge(&self, bytes: usize) -> SemaphorePermit {
        self.charged.take(bytes)
    }

    /// Bytes of answers that the connection may hold now.
    pub fn allowance(&self) -> usize {
        self.ready.capacity()
    }

    /// Callers that wait see the new allowance when the next answer leaves.
    #[inline]
    pub(super) fn set_allowance(&self, bytes_max: usize) {
        self.ready.set_capacity(bytes_max);
    }

    #[inline]
    pub(super) fn charged_bytes(&self) -> usize {
        self.charged.taken()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn only_answers_that_are_ready_share_the_allowance() {
        let budget = AnswerBudget::new(100);
        budget.set_allowance(10);
        let _stuck = budget.take(10).now_or_never().unwrap();
        let ready = budget.take_for_ready(20).now_or_never().unwrap();
        assert!(budget.take_for_ready(1).now_or_never().is_none());
        assert!(budget.take(10).now_or_never().is_some());
        drop(ready);
        assert!(budget.take_for_ready(1).now_or_never().is_some());
    }

    #[test]
    fn answers_wait_for_budget_and_a_single_one_never_does() {
        let budget = AnswerBudget::new(10);
        let large = budget.take(100).now_or_never().unwrap();
        assert!(budget.take(1).now_or_never().is_none());
        drop(large);
        let some = [budget.take(4), budget.take(6)].map(|taken| taken.now_or_never().unwrap());
        assert!(budget.take(1).now_or_never().is_none());
        assert_eq!(budget.charged_bytes(), 10);
        drop(some);
        assert_eq!(budget.charged_bytes(), 0);
    }

    #[test]
    fn calls_that_wait_with_spare_budget_hold_up_no_answer() {
        let budget = AnswerBudget::new(10);
        let stuck = budget.try_take_spare(10).unwrap();
        assert!(budget.try_take_spare(1).is_none());
        assert!(budget.take(100).now_or_never().is_some());
        drop(stuck);
        assert!(budget.try_take_spare(10).is_some());
    }

    #[test]
    fn small_answers_do_not_pass_a_large_one_that_waits() {
        let budget = AnswerBudget::new(10);
        let small = budget.take(1).now_or_never().unwrap();
        let mut large = Box::pin(budget.take(10));
        assert!((&mut large).now_or_never().is_none());
        assert!(budget.take(1).now_or_never().is_none() && budget.try_take_spare(1).is_none());
        drop(small);
        let taken = (&mut large).now_or_never().unwrap();
        assert!(budget.try_take_spare(1).is_none());
        drop(taken);
        assert!(budget.try_take_spare(1).is_some());
    }
}
