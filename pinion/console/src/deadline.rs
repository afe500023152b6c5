//! Deadlines for the end of the process.
//!
//! A process that has decided to end may still wait for a disk, for a thread, or for the reader of
//! its last message. A deadline has its own thread, which ends the process with the status that it
//! would have had. No destructor runs then.

use crate::exit;
use crate::failure::warn_promptly;
use crate::signals::die_of;
use std::convert::Infallible;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// How long the last messages of a process wait for their reader.
pub const LAST_OUTPUT_MAX: Duration = Duration::from_secs(3);

/// The first termination that was decided. It replaces that of any deadline.
static DECIDED: OnceLock<Termination> = OnceLock::new();
/// The number of [`Unfinished`] values.
static UNFINISHED: AtomicUsize = AtomicUsize::new(0);

/// How a process ends.
#[derive(Clone, Copy)]
pub enum Termination {
    /// It exits with this status.
    Status(u8),
    /// It ends by this signal.
    Signal(i32),
}

/// Records how the process will end, even if a deadline for another reason comes first. Returns
/// whether this is the first such decision.
pub fn decide(termination: Termination) -> bool {
    DECIDED.set(termination).is_ok()
}

/// Ends the process as it was decided, or else with `termination`.
pub fn end_now(termination: Termination) -> ! {
    let status = match *DECIDED.get().unwrap_or(&termination) {
        Termination::Signal(signal) => die_of(signal),
        Termination::Status(0) if UNFINISHED.load(Ordering::Relaxed) > 0 => exit::ERROR,
        Termination::Status(status) => status,
    };
    signal_hook::low_level::exit(status.into())
}

/// Stands for work that may still fail. While one exists, no deadline reports a success.
#[must_use]
pub struct Unfinished(());

impl Unfinished {
    /// The work ends when the result is dropped.
    pub fn begin() -> Self {
        UNFINISHED.fetch_add(1, Ordering::Relaxed);
        Self(())
    }

    /// The work has failed, and stays unfinished.
    pub fn keep(self) {
        std::mem::forget(self);
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        UNFINISHED.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Ends the process at its time, unless it is dropped before.
#[must_use]
pub struct Deadline {
    _cancel: mpsc::Sender<Infallible>,
}

impl Deadline {
    /// Sets a deadline.
    pub fn after(time: Duration, termination: Termination) -> Self {
        Self::with_message(time, termination, None)
    }

    /// Sets a deadline that tries to print a message when it expires.
    pub fn with_message(time: Duration, termination: Termination, message: Option<String>) -> Self {
        let (cancel, cancelled) = mpsc::channel();
        let wait = move || {
            if cancelled.recv_timeout(time) == Err(RecvTimeoutError::Timeout) {
                if let Some(message) = message {
                    warn_promptly(message);
                }
                end_now(termination);
            }
        };
        // If no thread can start, the process must still get the chance to end by itself.
        drop(std::thread::Builder::new().name("deadline".to_owned()).spawn(wait));
        Self { _cancel: cancel }
    }

    /// Lets the deadline stand until the process ends.
    pub fn keep(self) {
        std::mem::forget(self);
    }
}
