//! Decides when a call that meets expired locks resolves those of a whole region, and how many.

/// Locks that a call's first sweep lists. Each further one lists four times as many, up to a bound.
const LOCKS_MIN: usize = 16;
const LOCKS_MAX: usize = 1024;
/// Locks that a call resolves one by one after a sweep that has used up its time.
const LOCKS_AFTER_DELAY: u16 = 16;

/// When a call sweeps, and how much.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sweeps {
    /// Expired locks that the call resolves one by one before its next sweep.
    single: u16,
    count: u8,
}

impl Default for Sweeps {
    fn default() -> Self {
        Self { single: 1, count: 0 }
    }
}

impl Sweeps {
    /// The call has met an expired lock. Returns how many locks it should list, if any.
    pub(crate) fn next(&mut self) -> Option<usize> {
        if self.single > 0 {
            self.single -= 1;
            return None;
        }
        let locks = LOCKS_MIN << (2 * self.count);
        self.count += u8::from(locks < LOCKS_MAX);
        Some(locks)
    }

    /// Notes that a sweep has used up its time, so that the call first goes on lock by lock.
    pub(crate) fn postpone(&mut self) {
        self.single = LOCKS_AFTER_DELAY;
    }
}
