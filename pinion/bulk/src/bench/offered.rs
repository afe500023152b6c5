//! Counts the outcomes of a run with `--deadline`, which offers load without waiting.
//!
//! A call counts for the step in which it was sent, and its deadline counts from then. So a client
//! that falls behind offers less, and its lateness is not held against the stores.

use super::real;
use pinion_client::{ClientError, Error, ErrorKind, Refusal};
use serde_json::{Value, json};
use std::time::Duration;

/// How a call with a deadline has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Succeeded,
    /// It has succeeded after its deadline.
    Late,
    /// The stores were busy, and did nothing.
    Refused,
    /// Its time ran out, and nothing was done.
    TimedOut,
    /// A write may have been done.
    Unknown,
    /// It has failed for another reason than load.
    Failed,
}

impl Fate {
    /// All fates in their order, each with its name.
    pub(super) const ALL: [(Self, &str); 6] = [
        (Self::Succeeded, "succeeded"),
        (Self::Late, "late"),
        (Self::Refused, "refused"),
        (Self::TimedOut, "timed_out"),
        (Self::Unknown, "unknown"),
        (Self::Failed, "failed"),
    ];

    pub(super) fn of(error: Option<&Error>, is_late: bool) -> Self {
        let Some(error) = error else { return if is_late { Self::Late } else { Self::Succeeded } };
        match error.kind() {
            ErrorKind::Undetermined => Self::Unknown,
            _ if is_refused_for_load(error) => Self::Refused,
            // A conflict ends a transaction only when no time is left for another try.
            ErrorKind::TimedOut | ErrorKind::Conflict => Self::TimedOut,
            _ => Self::Failed,
        }
    }
}

/// The client repeats a refused call while it has time, so the last try of a timeout counts too.
fn is_refused_for_load(error: &Error) -> bool {
    match error {
        Error::Refused(refusal) => refusal.retry_after().is_some(),
        Error::LockWait(_) => true,
        Error::TimedOut { last, .. } | Error::Failed(last) => matches!(
            last,
            ClientError::Refused(Refusal::ServerBusy { .. } | Refusal::RateLimited { .. })
                | ClientError::Overloaded(_)
                | ClientError::RightsChanged
                | ClientError::TooManyCalls(_)
                | ClientError::NoRoom(_)
        ),
        _ => false,
    }
}

/// The operations of each [`Fate`].
#[derive(Clone, Copy, Default)]
pub(super) struct Offered([u64; Fate::ALL.len()]);

impl Offered {
    pub(super) fn note(&mut self, fate: Fate, operations: u64) {
        self.0[fate as usize] += operations;
    }

    pub(super) fn add(&mut self, other: Self) {
        for (fate, _) in Fate::ALL {
            self.note(fate, other.count(fate));
        }
    }

    pub(super) fn count(&self, fate: Fate) -> u64 {
        self.0[fate as usize]
    }

    /// Whether the stores have served the run, as far as its load allowed.
    pub(super) fn is_served(&self) -> bool {
        self.count(Fate::Failed) == 0 && self.count(Fate::Succeeded) > 0
    }

    /// The operations a second that were sent, and those that succeeded.
    pub(super) fn rates(&self, length: Duration) -> [f64; 2] {
        let seconds = length.as_secs_f64().max(f64::EPSILON);
        [self.0.iter().sum(), self.count(Fate::Succeeded)].map(|count| real(count) / seconds)
    }

    pub(super) fn json(&self, length: Duration) -> Value {
        let [offered, successes] = self.rates(length);
        let mut all = json!({ "offered_per_second": offered, "successes_per_second": successes });
        for (fate, name) in Fate::ALL {
            all[name] = self.count(fate).into();
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_result_has_its_fate() {
        let after = Duration::from_secs(1);
        let busy = Refusal::ServerBusy { retry_after: after };
        for (error, fate) in [
            (Error::Refused(busy.clone()), Fate::Refused),
            (Error::TimedOut { after, last: ClientError::Refused(busy) }, Fate::Refused),
            (Error::TimedOut { after, last: ClientError::TimedOut(after) }, Fate::TimedOut),
            (Error::Undetermined(ClientError::TimedOut(after)), Fate::Unknown),
            (Error::Refused(Refusal::DiskFull), Fate::Failed),
        ] {
            assert_eq!(Fate::of(Some(&error), true), fate, "{error}");
        }
        assert_eq!([false, true].map(|late| Fate::of(None, late)), [Fate::Succeeded, Fate::Late]);
    }
}
