//! The exit status of a command that prints what several stores have reported.

use pinion_console::exit;
use std::process::ExitCode;

/// The answers that have arrived. The function that has asked for them has warned of the others.
pub(crate) struct Listing<T> {
    pub(crate) found: T,
    pub(crate) is_complete: bool,
}

/// The status after a list is printed. Only a complete list gives 0.
pub(crate) fn status(is_complete: bool) -> ExitCode {
    if is_complete { ExitCode::SUCCESS } else { ExitCode::from(exit::INCOMPLETE) }
}
