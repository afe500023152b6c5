//! Admission: the calls in progress on a core are bounded, by number and by bytes. A core that has
//! reached a bound answers `serverBusy` at once instead of queueing the call.

use crate::options::AdmissionLimits;
use pinion_runtime::{Semaphore, SemaphorePermit};
use std::cell::Cell;

/// Counts the calls in progress on a core.
#[derive(Debug)]
pub(crate) struct Admission {
    calls: Semaphore,
    bytes: Semaphore,
    /// The calls since the core began.
    admitted: Cell<u64>,
}

/// Calls that were admitted. They count until this is dropped.
#[derive(Debug)]
pub(crate) struct Admitted {
    calls: SemaphorePermit,
    bytes: SemaphorePermit,
}

impl Admission {
    /// A counter without calls.
    pub(crate) fn new(limits: AdmissionLimits) -> Self {
        Self {
            calls: Semaphore::new(limits.calls_max),
            bytes: Semaphore::new(limits.bytes_max),
            admitted: Cell::new(0),
        }
    }

    pub(crate) fn limits(&self) -> AdmissionLimits {
        AdmissionLimits { calls_max: self.calls.capacity(), bytes_max: self.bytes.capacity() }
    }

    /// Changes the bounds for further calls.
    pub(crate) fn set_limits(&self, limits: AdmissionLimits) {
        self.calls.set_capacity(limits.calls_max);
        self.bytes.set_capacity(limits.bytes_max);
    }

    /// Admits a call of `bytes`. Returns `None` if the core is busy.
    pub(crate) fn admit(&self, bytes: usize) -> Option<Admitted> {
        self.admit_within(bytes, 1)
    }

    /// The same, with so many times the bounds.
    pub(crate) fn admit_within(&self, bytes: usize, times: usize) -> Option<Admitted> {
        let take = || Admitted { calls: self.calls.take(1), bytes: self.bytes.take(bytes) };
        self.count(bytes, times).then(take)
    }

    /// Adds one more call to `admitted`, within so many times the bounds.
    #[inline]
    pub(crate) fn add(&self, admitted: &Admitted, bytes: usize, times: usize) -> bool {
        let is_admitted = self.count(bytes, times);
        if is_admitted {
            admitted.calls.add(1);
            admitted.bytes.add(bytes);
        }
        is_admitted
    }

    /// Counts a call, if it is within so many times the bounds. Even a call that is alone must be.
    #[inline]
    fn count(&self, bytes: usize, times: usize) -> bool {
        let fits = |bound: &Semaphore, units: usize| {
            bound.taken() + units <= bound.capacity().saturating_mul(times)
        };
        let is_admitted = fits(&self.calls, 1) && fits(&self.bytes, bytes);
        self.admitted.update(|admitted| admitted + u64::from(is_admitted));
        is_admitted
    }

    /// Whether less than half of both bounds is taken.
    pub(crate) fn is_below_half(&self) -> bool {
        let is_below = |bound: &Semaphore| 2 * bound.taken() < bound.capacity();
        is_below(&self.calls) && is_below(&self.bytes)
    }

    /// Whether more than half of either bound is taken.
    pub(crate) fn is_half_full(&self) -> bool {
        let is_above = |bound: &Semaphore| bound.taken() > bound.capacity() / 2;
        is_above(&self.calls) || is_above(&self.bytes)
    }

    /// The calls in progress.
    pub(crate) fn calls(&self) -> usize {
        self.calls.taken()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.taken()
    }

    /// How many calls were admitted since the core began.
    pub(crate) fn admitted(&self) -> u64 {
        self.admitted.get()
    }
}

impl Admitted {
    /// Moves one of the calls, of `bytes`, to an admission of its own.
    pub(crate) fn split_off(&self, bytes: usize) -> Self {
        Self { calls: self.calls.split_off(1), bytes: self.bytes.split_off(bytes) }
    }

    /// Gives back all but `bytes` of the call's memory.
    pub(crate) fn shrink_to(&self, bytes: usize) {
        self.bytes.resize(self.bytes.units().min(bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_hold_and_are_given_back() {
        let admission = Admission::new(AdmissionLimits { calls_max: 2, bytes_max: 100 });
        let first = admission.admit(60).unwrap();
        assert!(admission.admit(41).is_none());
        let second = admission.admit(40).unwrap();
        assert!(admission.admit(0).is_none());
        drop((first, second));
        assert_eq!(admission.calls(), 0);
        assert!(admission.admit(100).is_some());
    }
}
