//! What a process of `pinion` answers to its caller.

/// Not found, or not swapped.
pub(crate) const NOT_FOUND: u8 = 1;
/// Wrong usage.
pub(crate) const USAGE: u8 = 2;
/// An error from the server, or of this process.
pub(crate) const ERROR: u8 = 3;
/// Another transaction was in the way, and nothing was changed.
pub(crate) const AGAIN: u8 = 4;
/// Nobody knows whether a write was done.
pub(crate) const UNKNOWN: u8 = 5;
