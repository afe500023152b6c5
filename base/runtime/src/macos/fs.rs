//! Only a store has files, and it does not run on macOS.

/// Has no effect.
pub fn favour_small_io(_until: crate::Instant) {}
