//! Counts and logs the connections that a core closes by its own decision.
//!
//! Each reason has its own budget of lines, so a flood of one kind hides no other. When a period
//! ends, one line says how many were left out. A line's detail may quote the peer, so it is escaped
//! and clipped.

use log::Level;
use pinion_capnp::frame::FrameError;
use pinion_capnp_server::{ConnectionError, Crowded};
use pinion_runtime::net::TcpStream;
use pinion_runtime::{Instant, now, sleep, spawn};
use std::cell::Cell;
use std::fmt;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

/// Lines for one reason in one period at most.
const LINES_MAX: u64 = 5;
const PERIOD: Duration = Duration::from_secs(10);
/// Bytes of a line's detail at most.
const DETAIL_BYTES_MAX: usize = 256;

/// Why a core has closed a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CloseReason {
    Administrator,
    Descriptors,
    Handshake,
    Idle,
    Memory,
    MessageTooLarge,
    NoLogin,
    Other,
    ProtocolError,
    Refused,
    SessionEnded,
    SlowReader,
    StalledUpload,
}

/// The other end of a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RemoteEnd {
    /// The address is unknown if the socket failed before it was asked.
    Socket(Option<SocketAddr>),
    /// The core's connection to itself.
    Pipe,
}

/// The closes of one core.
#[derive(Default)]
pub(crate) struct Closes {
    counters: [Rc<CloseCounter>; CloseReason::ALL.len()],
}

/// The closes for one reason.
#[derive(Default)]
struct CloseCounter {
    total: Cell<u64>,
    period_end: Cell<Instant>,
    /// Lines of this period.
    logged: Cell<u64>,
    /// Closes that no line has reported yet. While there are any, a task waits to report them.
    left_out: Cell<u64>,
}

impl CloseReason {
    /// The labels of the metric, in the order of the variants.
    const ALL: [(Self, &str); 13] = [
        (Self::Administrator, "administrator"),
        (Self::Descriptors, "descriptors"),
        (Self::Handshake, "handshake"),
        (Self::Idle, "idle"),
        (Self::Memory, "memory"),
        (Self::MessageTooLarge, "message_too_large"),
        (Self::NoLogin, "no_login"),
        (Self::Other, "other"),
        (Self::ProtocolError, "protocol_error"),
        (Self::Refused, "refused"),
        (Self::SessionEnded, "session_ended"),
        (Self::SlowReader, "slow_reader"),
        (Self::StalledUpload, "stalled_upload"),
    ];

    /// `None` if the peer or the network has ended the connection, or if the store stops.
    fn of(error: &ConnectionError, is_stopping: bool) -> Option<Self> {
        Some(match error {
            ConnectionError::Io(error) => {
                pinion_security::Error::within(error).map(|_| Self::ProtocolError)?
            }
            ConnectionError::Aborted(_) => return None,
            ConnectionError::Stopping if is_stopping => return None,
            // The peer gets the same `Abort` as from a store that stops.
            ConnectionError::Stopping => Self::SessionEnded,
            ConnectionError::Frame(FrameError::TooLarge { .. }) => Self::MessageTooLarge,
            ConnectionError::Frame(_) | ConnectionError::Protocol(_) => Self::ProtocolError,
            ConnectionError::Idle(_) => Self::Idle,
            ConnectionError::SlowReader(_) => Self::SlowReader,
            ConnectionError::Crowded(Crowded::Memory) => Self::Memory,
            ConnectionError::Crowded(Crowded::Descriptors) => Self::Descriptors,
            ConnectionError::NoLogin => Self::NoLogin,
            ConnectionError::Stalled(_) => Self::StalledUpload,
            ConnectionError::Closed => Self::Administrator,
            _ => Self::Other,
        })
    }

    fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    fn level(self) -> Level {
        match self {
            // Nothing is lost, and the stores of a healthy cluster leave connections idle too.
            Self::Idle => Level::Debug,
            Self::Administrator | Self::SessionEnded => Level::Info,
            _ => Level::Warn,
        }
    }
}

impl RemoteEnd {
    pub(crate) fn of(socket: &TcpStream) -> Self {
        Self::Socket(socket.peer_addr().ok())
    }
}

impl fmt::Display for RemoteEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(Some(address)) => address.fmt(f),
            Self::Socket(None) => f.write_str("an unknown address"),
            Self::Pipe => f.write_str("this core"),
        }
    }
}

impl Closes {
    /// Notes that a connection that was served has ended with an error.
    pub(crate) fn note_end(&self, remote: RemoteEnd, error: &ConnectionError, is_stopping: bool) {
        match CloseReason::of(error, is_stopping) {
            Some(reason @ CloseReason::SessionEnded) => {
                self.note(remote, reason, &"its rights have changed, or its identity has expired");
            }
            Some(reason) => self.note(remote, reason, error),
            None => log::debug!("the connection from {remote} ended: {}", printable(error)),
        }
    }

    /// Counts a close, and logs it if the budget allows.
    pub(crate) fn note(&self, remote: RemoteEnd, reason: CloseReason, detail: &dyn fmt::Display) {
        let counter = &self.counters[reason as usize];
        counter.total.update(|total| total + 1);
        let (level, name) = (reason.level(), reason.name());
        if !log::log_enabled!(level) {
            return;
        }
        if counter.take_line() {
            log::log!(level, "closed the connection from {remote} ({name}): {}", printable(detail));
        } else if counter.left_out.replace(counter.left_out.get() + 1) == 0 {
            spawn(counter.clone().report_left_out(reason));
        }
    }

    /// The label of each reason, and the number of closes for it since the start.
    pub(crate) fn totals(&self) -> impl Iterator<Item = (&'static str, u64)> {
        CloseReason::ALL
            .iter()
            .zip(&self.counters)
            .map(|((_, name), counter)| (*name, counter.total.get()))
    }
}

impl CloseCounter {
    /// Takes a line from the period's budget, if one is left.
    fn take_line(&self) -> bool {
        let now = now();
        if now >= self.period_end.get() {
            self.period_end.set(now + PERIOD);
            self.logged.set(0);
        }
        let has_line = self.logged.get() < LINES_MAX;
        self.logged.update(|logged| logged + u64::from(has_line));
        has_line
    }

    async fn report_left_out(self: Rc<Self>, reason: CloseReason) {
        sleep(self.period_end.get().since(now())).await;
        log::log!(
            reason.level(),
            "closed {} more connections ({}) in the last {PERIOD:?}, whose lines were left out",
            self.left_out.take(),
            reason.name()
        );
    }
}

/// Returns a text as one short line of ASCII.
fn printable(text: &dyn fmt::Display) -> String {
    let mut line = String::new();
    for character in text.to_string().chars() {
        if line.len() >= DETAIL_BYTES_MAX {
            line.push_str("...");
            break;
        }
        if character == ' ' || character.is_ascii_graphic() && character != '\\' {
            line.push(character);
        } else {
            line.extend(character.escape_default());
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_runtime::sim;
    use std::io;

    #[test]
    fn each_end_that_the_store_decides_is_counted_under_its_label() {
        let tls = pinion_security::Error::Tls("a record is damaged".to_owned());
        let cases: [(ConnectionError, _); 14] = [
            (io::Error::from(io::ErrorKind::ConnectionReset).into(), None),
            (ConnectionError::Aborted("bye".to_owned()), None),
            (io::Error::from(tls).into(), Some("protocol_error")),
            (ConnectionError::Protocol(String::new()), Some("protocol_error")),
            (FrameError::TooManySegments(600).into(), Some("protocol_error")),
            (FrameError::TooLarge { limit: 1, got: 2 }.into(), Some("message_too_large")),
            (ConnectionError::Idle(PERIOD), Some("idle")),
            (ConnectionError::SlowReader(PERIOD), Some("slow_reader")),
            (ConnectionError::Stalled(PERIOD), Some("stalled_upload")),
            (Crowded::Memory.into(), Some("memory")),
            (Crowded::Descriptors.into(), Some("descriptors")),
            (ConnectionError::Closed, Some("administrator")),
            (ConnectionError::NoLogin, Some("no_login")),
            (ConnectionError::Stopping, Some("session_ended")),
        ];
        sim::run(sim::Config::new(1), |simulation| {
            simulation.block_on(async move {
                for (error, label) in cases {
                    let closes = Closes::default();
                    closes.note_end(RemoteEnd::Pipe, &error, false);
                    let counted: Vec<_> = closes.totals().filter(|(_, total)| *total > 0).collect();
                    assert_eq!(counted, label.map(|label| (label, 1)).as_slice(), "{error}");
                }
            });
        });
        assert_eq!(CloseReason::of(&ConnectionError::Stopping, true), None);
        assert!(CloseReason::ALL.iter().all(|(reason, name)| reason.name() == *name));
    }

    #[test]
    fn each_period_has_a_new_budget() {
        sim::run(sim::Config::new(1), |simulation| {
            simulation.block_on(async {
                let counter = CloseCounter::default();
                for _ in 0..3 {
                    assert_eq!((0..100).filter(|_| counter.take_line()).count() as u64, LINES_MAX);
                    sleep(PERIOD / 2).await;
                    assert!(!counter.take_line());
                    sleep(PERIOD / 2).await;
                }
            });
        });
    }

    #[test]
    fn a_text_of_the_peer_stays_within_its_line() {
        assert_eq!(printable(&"it's\n\x1b[2J\\\u{202e}"), r"it's\n\u{1b}[2J\\\u{202e}");
        let long = printable(&"é".repeat(10_000));
        assert!(long.ends_with("...") && long.len() < DETAIL_BYTES_MAX + 16, "{long}");
    }
}
