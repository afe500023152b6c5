//! The socket between the holder and its helpers. Both helpers write to their end, and only the
//! guard reads from it. All three run the same file, so messages have no version.

use super::copies::{Reached, Recipient};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, Shutdown, SocketFlags, SocketType};
use rustix::time::{ClockId, clock_gettime};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

const MESSAGE_BYTES_MAX: usize = 256;

/// A message from the holder to the guard.
#[derive(Deserialize, Serialize)]
pub(super) enum Order {
    /// Replaces the previous deadline.
    Prolong(Deadline),
    Start {
        fence: u64,
        lease: String,
    },
    /// Sends a signal to the processes that it has not reached.
    Forward(i32, Reached),
    /// Answers [`Report::Ended`], after all signals that came before it.
    Finish,
    /// The lock is lost.
    Stop,
}

/// A message from a helper to the holder.
#[derive(Deserialize, Serialize)]
pub(super) enum Report {
    /// The command's process exists, and gets the signals of the group.
    Started,
    Signal(i32, Recipient),
    /// The deadline has come.
    Expiring,
    Ended(u8),
}

/// When the work gets SIGTERM and SIGKILL, by [`uptime`].
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(super) struct Deadline {
    pub(super) terminate_at: Duration,
    pub(super) kill_at: Duration,
}

/// One end of the socket.
pub(super) struct Channel(pub(super) OwnedFd);

impl Channel {
    pub(super) fn pair() -> io::Result<(Self, Self)> {
        let (near, far) = net::socketpair(
            AddressFamily::UNIX,
            SocketType::SEQPACKET,
            SocketFlags::CLOEXEC,
            None,
        )?;
        Ok((Self(near), Self(far)))
    }

    /// Sends a message. It does not allocate.
    pub(super) fn send(&self, message: &impl Serialize) {
        let mut bytes = [b' '; MESSAGE_BYTES_MAX];
        serde_json::to_writer(&mut bytes[..], message).expect("messages are short");
        // The other side may have died. The sender's main loop handles that.
        let _ = net::send(&self.0, bytes.trim_ascii_end(), SendFlags::NOSIGNAL);
    }

    /// Takes the next message if there is one. Fails if the other side has closed its end.
    pub(super) fn receive<T: DeserializeOwned>(&self) -> io::Result<Option<T>> {
        let mut bytes = [0; MESSAGE_BYTES_MAX];
        match net::recv(&self.0, &mut bytes, RecvFlags::DONTWAIT) {
            Ok((0, _)) => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok((length, _)) => Ok(Some(serde_json::from_slice(&bytes[..length])?)),
            Err(Errno::AGAIN) => Ok(None),
            // The kernel reports this once, before the other side's last messages.
            Err(Errno::CONNRESET) => self.receive(),
            Err(error) => Err(error.into()),
        }
    }

    /// Whether several messages can be sent without a wait.
    pub(super) fn is_writable(&self) -> bool {
        wait(&mut [PollFd::new(&self.0, PollFlags::OUT)], Some(Duration::ZERO))
    }

    /// Tells the other side that no more messages come.
    pub(super) fn close(&self) {
        let _ = net::shutdown(&self.0, Shutdown::Write);
    }
}

/// Waits until a descriptor is ready, and returns whether one is.
pub(super) fn wait(descriptors: &mut [PollFd], limit: Option<Duration>) -> bool {
    let limit = limit.and_then(|limit| Timespec::try_from(limit).ok());
    poll(descriptors, limit.as_ref()).is_ok_and(|ready| ready > 0)
}

/// A clock that all processes share, and that runs while the machine is suspended.
pub(super) fn uptime() -> Duration {
    clock_gettime(ClockId::Boottime).try_into().expect("the clock is not negative")
}
