//! kqueue's own timeout counts nanoseconds, so a reactor needs no timer.

#![expect(clippy::unnecessary_wraps, clippy::unused_self, reason = "the alarm of Linux has both")]

use crate::Instant;
use mio::{Registry, Token};
use std::io;
use std::time::Duration;

/// kqueue refuses a timeout of years.
const SLEEP_MAX: Duration = Duration::from_hours(1);

pub(super) struct Alarm;

impl Alarm {
    pub(super) fn new(_registry: &Registry, _token: Token) -> io::Result<Self> {
        Ok(Self)
    }

    /// Returns the timeout of a sleep that must end by `deadline`.
    pub(super) fn set(&mut self, deadline: Instant, now: Instant) -> io::Result<Option<Duration>> {
        Ok(Some(deadline.since(now).min(SLEEP_MAX)))
    }
}
