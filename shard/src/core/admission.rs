//! Admission: the calls in progress on a core are bounded, by number and by bytes. A core that has
//! reached a bound answers `serverBusy` at once instead of queueing the call.

use crate::options::AdmissionLimits;
use std::cell::Cell;
use std::rc::Rc;

/// Counts the calls in progress on a core.
#[derive(Debug)]
pub(crate) struct Admission {
    limits: Cell<AdmissionLimits>,
    calls: Cell<usize>,
    bytes: Cell<usize>,
    /// The calls since the core began.
    admitted: Cell<u64>,
}

/// A call that was admitted. It counts until this is dropped.
#[derive(Debug)]
pub(crate) struct Admitted {
    admission: Rc<Admission>,
    calls: usize,
    bytes: usize,
}

impl Admission {
    /// A counter without calls.
    pub(crate) fn new(limits: AdmissionLimits) -> Rc<Self> {
        let limits = Cell::new(limits);
        Rc::new(Self { limits, calls: Cell::new(0), bytes: Cell::new(0), admitted: Cell::new(0) })
    }

    pub(crate) fn limits(&self) -> AdmissionLimits {
        self.limits.get()
    }

    /// Changes the bounds for further calls.
    pub(crate) fn set_limits(&self, limits: AdmissionLimits) {
        self.limits.set(limits);
    }

    /// Admits a call of `bytes`. Returns `None` if the core is busy.
    pub(crate) fn admit(self: &Rc<Self>, bytes: usize) -> Option<Admitted> {
        self.admit_within(bytes, 1)
    }

    /// The same, with so many times the bounds.
    pub(crate) fn admit_within(self: &Rc<Self>, bytes: usize, times: usize) -> Option<Admitted> {
        self.count(bytes, times).then(|| Admitted { admission: self.clone(), calls: 1, bytes })
    }

    /// Counts a call, if it is within so many times the bounds.
    #[inline]
    fn count(&self, bytes: usize, times: usize) -> bool {
        let calls = self.calls.get() + 1;
        let total = self.bytes.get() + bytes;
        if calls > self.limits().calls_max.saturating_mul(times)
            || total > self.limits().bytes_max.saturating_mul(times)
        {
            return false;
        }
        self.calls.set(calls);
        self.bytes.set(total);
        self.admitted.set(self.admitted.get() + 1);
        true
    }

    /// Whether less than half of both bounds is taken.
    pub(crate) fn is_below_half(&self) -> bool {
        2 * self.calls.get() < self.limits().calls_max
            && 2 * self.bytes.get() < self.limits().bytes_max
    }

    /// Whether more than half of either bound is taken.
    pub(crate) fn is_half_full(&self) -> bool {
        self.calls.get() > self.limits().calls_max / 2
            || self.bytes.get() > self.limits().bytes_max / 2
    }

    /// The calls in progress.
    pub(crate) fn calls(&self) -> usize {
        self.calls.get()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// How many calls were admitted since the core began.
    pub(crate) fn admitted(&self) -> u64 {
        self.admitted.get()
    }
}

impl Admitted {
    /// Admits one more call, within so many times the bounds. It counts until this is dropped.
    #[inline]
    pub(crate) fn add(&mut self, bytes: usize, times: usize) -> bool {
        let is_admitted = self.admission.count(bytes, times);
        if is_admitted {
            self.calls += 1;
            self.bytes += bytes;
        }
        is_admitted
    }

    /// Moves one of the calls, of `bytes`, to an admission of its own.
    pub(crate) fn split_off(&mut self, bytes: usize) -> Self {
        let part = Self {
            admission: self.admission.clone(),
            calls: self.calls.min(1),
            bytes: self.bytes.min(bytes),
        };
        self.calls -= part.calls;
        self.bytes -= part.bytes;
        part
    }

    /// Gives back all but `bytes` of the call's memory.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        let freed = self.bytes.saturating_sub(bytes);
        self.bytes -= freed;
        self.admission.bytes.update(|total| total - freed);
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        self.admission.calls.set(self.admission.calls.get() - self.calls);
        self.admission.bytes.set(self.admission.bytes.get() - self.bytes);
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
