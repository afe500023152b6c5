//! Turns the error of a command into a message and an exit status.

use crate::exit;
use crate::outlet::Outlet;
use std::fmt;
use std::io::{self, Write as _};
use std::process::ExitCode;
use std::sync::OnceLock;
use std::time::Duration;

/// Prints the messages of [`warn_promptly`].
static WARNINGS: OnceLock<Outlet> = OnceLock::new();

/// An error that chooses its exit status.
#[derive(Debug)]
pub struct Failure {
    /// The exit status.
    pub status: u8,
    /// The text for standard error.
    pub message: String,
}

impl Failure {
    /// A failure with this exit status and message.
    pub fn new(status: u8, message: impl Into<String>) -> Self {
        Self { status, message: message.into() }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

/// Prints the error, and returns the exit status.
pub fn report(error: &anyhow::Error) -> ExitCode {
    // A reader such as `head` has seen enough, which needs no message.
    if error.downcast_ref().map(io::Error::kind) != Some(io::ErrorKind::BrokenPipe) {
        warn(format_args!("{error:#}"));
    }
    ExitCode::from(status(error))
}

/// The exit status of an error.
pub fn status(error: &anyhow::Error) -> u8 {
    let is_unknown = error.downcast_ref().is_some_and(pinion_client::Error::is_undetermined);
    match error.downcast_ref::<Failure>() {
        Some(failure) => failure.status,
        None if is_unknown => exit::UNKNOWN,
        None => exit::ERROR,
    }
}

/// Prints a message to standard error. Unlike `eprintln!`, it does not panic if that is closed.
pub fn warn(message: impl fmt::Display) {
    let _ = writeln!(io::stderr(), "pinion: {message}");
}

/// Like [`warn`], for a command that must go on even if nobody reads standard error.
pub fn warn_promptly(message: impl fmt::Display) {
    let message = message.to_string();
    WARNINGS.get_or_init(Outlet::start).write(|| warn(message));
}

/// Waits until those messages are printed, for `limit` at most.
pub fn flush_warnings(limit: Duration) {
    if let Some(warnings) = WARNINGS.get() {
        warnings.flush(limit);
    }
}
