//! Ends a reactor's sleep by a timerfd, because epoll's own timeout counts whole milliseconds.

use crate::Instant;
use mio::unix::SourceFd;
use mio::{Interest, Registry, Token};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Duration;

pub(super) struct Alarm {
    timer: OwnedFd,
    at: Instant,
}

impl Alarm {
    pub(super) fn new(registry: &Registry, token: Token) -> io::Result<Self> {
        let timer: OwnedFd = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?;
        registry.register(&mut SourceFd(&timer.as_raw_fd()), token, Interest::READABLE)?;
        Ok(Self { timer, at: Instant::default() })
    }

    /// Returns the timeout of a sleep that must end by `deadline`.
    pub(super) fn set(&mut self, deadline: Instant, now: Instant) -> io::Result<Option<Duration>> {
        // An alarm that rings too early is kept, because most timers are cancelled.
        if self.at <= now || deadline < self.at {
            let it_value = deadline.since(now).try_into().map_err(io::Error::other)?;
            let once = Itimerspec { it_interval: Timespec::default(), it_value };
            timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &once)?;
            self.at = deadline;
        }
        Ok(None)
    }
}
