//! Bounds the calls in flight of an open loop.
//!
//! More calls help only while the thread waits for answers. Thousands of them overflow the
//! processor's cache, and each costs twice as much, so a busy thread would keep its backlog. So a
//! thread with many calls takes its answers before it starts further ones. Latency counts from when
//! a call was due, so this hides no delay.

/// So many calls start however busy the thread is. Fewer would share fewer messages, and save
/// nothing in the cache.
const CALLS_MIN: usize = 256;
/// Beyond those, so many start each time that the thread has nothing else to do.
const CALLS_PER_PAUSE: usize = 128;

pub(super) struct Window {
    calls_min: usize,
    calls_max: usize,
    /// The calls that may still start beyond `calls_min`.
    credit: usize,
}

impl Window {
    pub(super) fn new(calls_max: usize) -> Self {
        Self { calls_min: CALLS_MIN.min(calls_max), calls_max, credit: 0 }
    }

    /// A bound that does not depend on the thread's load.
    pub(super) fn fixed(calls: usize) -> Self {
        Self { calls_min: calls, ..Self::new(calls) }
    }

    pub(super) fn has_room(&self, in_flight: usize) -> bool {
        in_flight < self.calls_max
    }

    /// Whether one of the calls in flight may be followed by another as soon as it is answered.
    pub(super) fn keeps(&self, in_flight: usize) -> bool {
        in_flight <= self.calls_min
    }

    /// Whether a further call has to wait until the thread has taken its answers.
    pub(super) fn needs_pause(&self, in_flight: usize) -> bool {
        in_flight >= self.calls_min && self.credit == 0
    }

    /// Notes that the thread has had nothing to do.
    pub(super) fn note_pause(&mut self) {
        self.credit = CALLS_PER_PAUSE;
    }

    pub(super) fn note_start(&mut self) {
        self.credit = self.credit.saturating_sub(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts calls while it may, and returns how many are in flight then.
    fn fill(window: &mut Window, mut in_flight: usize) -> usize {
        while window.has_room(in_flight) && !window.needs_pause(in_flight) {
            window.note_start();
            in_flight += 1;
        }
        in_flight
    }

    #[test]
    fn only_a_thread_that_waits_gets_many_calls() {
        let mut window = Window::new(600);
        let mut in_flight = fill(&mut window, 0);
        assert!(in_flight == 256 && window.keeps(in_flight));
        for expected in [384, 512, 600] {
            window.note_pause();
            in_flight = fill(&mut window, in_flight);
            assert!(in_flight == expected && !window.keeps(in_flight));
        }
    }

    #[test]
    fn a_fixed_window_needs_no_pause() {
        assert_eq!(fill(&mut Window::fixed(5000), 0), 5000);
    }
}
