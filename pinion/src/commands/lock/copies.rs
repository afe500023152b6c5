//! Decides whether the command has got its own copy of a signal.
//!
//! The kernel does not say whether a signal was sent to a process or to its group. The set of its
//! recipients does:
//!
//! | Sender | Holder | Witness | Guard | The signal has reached |
//! | --- | --- | --- | --- | --- |
//! | `kill PID` | yes | | | nobody |
//! | `pkill -f pinion` | yes | | yes | nobody |
//! | the terminal, `kill %1` | yes | yes | | the group |
//! | `timeout` | twice | yes | | the group |
//! | systemd | yes | yes | yes | everybody |

use super::signals::{FIRST_QUEUED, STOPPING};
use libc::SIGCONT;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::time::Duration;

/// How long a signal waits for its other copies. `timeout` and systemd send them one by one.
pub(super) const GATHER_FOR: Duration = Duration::from_millis(50);
/// Signals that wait at most. Further ones are dropped.
pub(super) const WAITING_MAX: usize = 4096;

/// One of our three processes.
#[derive(Clone, Copy, Deserialize, PartialEq, Serialize)]
pub(super) enum Recipient {
    Holder,
    Witness,
    Guard,
}

/// The processes of the work that have got a signal from its sender.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub(super) enum Reached {
    Nobody,
    Group,
    Everybody,
}

/// The signals that wait for further copies, the oldest first.
#[derive(Default)]
pub(super) struct Copies(VecDeque<Sent>);

/// A signal with its recipients.
pub(super) struct Sent {
    pub(super) signal: i32,
    due: Duration,
    recipients: [bool; 3],
}

impl Copies {
    /// Adds a copy. The holder's copies must come before the witness's.
    pub(super) fn add(&mut self, signal: i32, recipient: Recipient, now: Duration) {
        let found = self.0.iter().position(|it| it.signal == signal && !it.went_to(recipient));
        let index = found.unwrap_or(self.0.len());
        if index == WAITING_MAX {
            return;
        }
        if found.is_none() {
            self.0.push_back(Sent { signal, due: now + GATHER_FOR, recipients: [false; 3] });
        }
        self.0[index].recipients[recipient as usize] = true;
        if recipient == Recipient::Witness && signal < FIRST_QUEUED {
            // Treat the waiting signals as the kernel treats pending ones.
            let mut position = 0;
            self.0.retain(|other| {
                let is_merged = position > index && other.signal == signal;
                let is_cancelled = position < index && are_opposed(signal, other.signal);
                position += 1;
                !is_merged && !is_cancelled
            });
        }
    }

    /// When the oldest signal has waited long enough.
    pub(super) fn next_due(&self) -> Option<Duration> {
        self.0.front().map(|sent| sent.due)
    }

    pub(super) fn take_due(&mut self, now: Duration) -> Option<Sent> {
        self.0.pop_front_if(|sent| sent.due <= now)
    }

    pub(super) fn contains(&self, signal: i32) -> bool {
        self.0.iter().any(|sent| sent.signal == signal)
    }
}

impl Sent {
    pub(super) fn went_to(&self, recipient: Recipient) -> bool {
        self.recipients[recipient as usize]
    }

    /// `None` if only the witness has got it.
    pub(super) fn reached(&self) -> Option<Reached> {
        match (self.went_to(Recipient::Witness), self.went_to(Recipient::Guard)) {
            (false, _) => Some(Reached::Nobody),
            (true, false) => self.went_to(Recipient::Holder).then_some(Reached::Group),
            (true, true) => Some(Reached::Everybody),
        }
    }
}

fn are_opposed(one: i32, other: i32) -> bool {
    (one == SIGCONT && STOPPING.contains(&other)) || (other == SIGCONT && STOPPING.contains(&one))
}
