//! The checker: when a key, a token or a lease may end, by the simulator's true time.
//!
//! - Nothing ends before its time has passed since its request was sent.
//! - Nothing that a caller has seen ended is there again later.
//! - While the cluster is [calm](super::faults::Conditions), no key or token outlives its time.

use super::SECOND;
use std::time::Duration;

/// Stores take times that differ by less than this for the same.
pub(super) const NOISE: Duration = SECOND;

/// A store that answers late, as after a pause, leaves its clock in doubt by the round trip.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(5);

/// When a call was sent and answered, since the Unix epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) sent: Duration,
    pub(super) answered: Duration,
    /// Whether the cluster was calm all that time.
    pub(super) is_calm: bool,
    /// How far the clock was ahead that a store may have taken for the right one.
    pub(super) doubt: Duration,
}

/// What is known about the end of one key, token or lease.
#[derive(Clone, Debug)]
pub(super) struct Life {
    name: String,
    pub(super) made: Call,
    earliest_end: Duration,
    /// A lease has none, because it counts only the time for which the cluster runs.
    latest_end: Option<Duration>,
    noise: Duration,
    /// When a caller was first told that it has ended.
    ended: Option<Duration>,
}

impl Life {
    /// The life of a key or a token. In doubt, its time may begin at the latest clock.
    pub(super) fn by_cluster_time(name: String, made: Call, ttl: Duration) -> Self {
        let doubt = if made.is_calm { Duration::ZERO } else { made.doubt + ROUND_TRIP_MAX };
        let latest_end = Some(made.answered + ttl + doubt);
        Self { name, made, earliest_end: made.sent + ttl, latest_end, noise: NOISE, ended: None }
    }

    pub(super) fn of_lease(name: String, made: Call, ttl: Duration) -> Self {
        Self { latest_end: None, noise: Duration::ZERO, ..Self::by_cluster_time(name, made, ttl) }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.ended.is_some()
    }

    /// Notes a successful renewal.
    pub(super) fn renew(&mut self, call: Call, ttl: Duration) {
        self.earliest_end = self.earliest_end.max(call.sent + ttl);
    }

    /// Judges an answer. Returns whether it is the first one that tells of the end.
    #[track_caller]
    pub(super) fn observe(&mut self, call: Call, is_there: bool, place: &str) -> bool {
        if call.sent < self.made.answered {
            return false;
        }
        if let Some(fault) = self.fault(call, is_there) {
            panic!("{} {fault} {place}: {call:?} of {self:?}", self.name);
        }
        let is_first = !is_there && self.ended.is_none();
        if is_first {
            self.ended = Some(call.answered);
        }
        is_first
    }

    fn fault(&self, call: Call, is_there: bool) -> Option<&'static str> {
        let is_past = |end: Duration| call.sent > end + self.noise;
        if !is_there {
            (call.answered + self.noise < self.earliest_end).then_some("has ended early")
        } else if self.ended.is_some_and(is_past) {
            Some("has returned")
        } else {
            (call.is_calm && self.latest_end.is_some_and(is_past)).then_some("has not ended")
        }
    }

    /// Judges the time of expiry of a copy, which is known to lie in a range.
    #[track_caller]
    pub(super) fn check_copy(&self, from: Duration, to: Duration, place: &str) {
        let name = &self.name;
        assert!(to + NOISE >= self.earliest_end, "{name} ends early {place}, at {to:?}: {self:?}");
        assert!(
            self.latest_end.is_none_or(|end| from <= end + NOISE),
            "{name} outlives its time {place}, until {from:?}: {self:?}"
        );
    }
}

#[test]
fn an_early_end_a_return_and_a_late_end_are_found() {
    let at = |second: u32, is_calm| {
        let time = second * SECOND;
        Call { sent: time, answered: time, is_calm, doubt: Duration::ZERO }
    };
    let mut life = Life::by_cluster_time("key".into(), at(0, true), 10 * SECOND);
    assert_eq!(life.fault(at(8, false), false), Some("has ended early"));
    assert_eq!(life.fault(at(12, true), true), Some("has not ended"));
    assert_eq!(life.fault(at(12, false), true), None);
    assert!(life.observe(at(10, false), false, "here"));
    assert_eq!(life.fault(at(12, false), true), Some("has returned"));
}
