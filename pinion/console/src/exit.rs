//! What a process of `pinion` answers to its caller.

/// Not found, or not swapped.
pub const NOT_FOUND: u8 = 1;
/// A salvage is done, and has met a loss, a doubt or a guess.
pub const LOSS: u8 = 1;
/// A list is printed, but lacks a part.
pub const INCOMPLETE: u8 = 1;
/// Wrong usage.
pub const USAGE: u8 = 2;
/// An error from the server, or of this process.
pub const ERROR: u8 = 3;
/// Another transaction was in the way, and nothing was changed.
pub const AGAIN: u8 = 4;
/// Nobody knows whether a write was done.
pub const UNKNOWN: u8 = 5;
