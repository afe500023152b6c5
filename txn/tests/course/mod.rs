//! The rows of projects 4A, 4B and 4C of the course that this project grew from, each a test of the
//! row's name.
//!
//! They check facts and not a layout: where the course looks for a value in the family `default` at
//! the start timestamp, a test here asks for the value of the lock. Three rows differ on purpose,
//! and say why.

#![expect(clippy::unwrap_used, reason = "a test's helpers panic as the test does")]

mod commands;
mod loader;
mod others;
mod records;
mod support;
